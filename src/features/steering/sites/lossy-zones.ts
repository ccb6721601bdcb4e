/** Finds the boundaries that lose packets, and the zone that a policy's jobs should leave because of one. It is pure. */
import { formatSinceUtc } from "../../../base/text/time-text.js";
import type { BoundarySide } from "../../../beacon/diagnosis/boundaries.js";
import { FAULT_MERGE_WINDOW_MS } from "../../../beacon/diagnosis/detect/fault-log.js";
import type { Finding } from "../../../beacon/diagnosis/findings.js";
import type { FindingKind } from "../../../beacon/diagnosis/kinds.js";
import { healthForWorkOf, linkIssueLookup } from "../../../beacon/diagnosis/verdict.js";
import { labelText, linkIssueText, locationText } from "../../../beacon/diagnosis/wording.js";
import type { LinkView } from "../../../beacon/quality/links.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";

/** Heavy loss shows as each of these by turns. */
const LOSS_KINDS: readonly FindingKind[] = ["loss", "some-paths", "flapping"];

export interface LossyBoundary {
  /** A clause that names both sides, the loss and its start. */
  fault: string;
  /** Present if one side is a single zone, and the other side has zones that reach each other well. */
  zone?: LossyZone;
}

interface LossyZone {
  name: string;
  nodes: ReadonlySet<string>;
  /** The zones on the other side that reach at least one more of them well. */
  healthyZones: ReadonlySet<string>;
}

/** Each node's label or Nomad datacenter. A guessed zone does not count, because the node may be in none. */
type Zones = ReadonlyMap<string, string | undefined>;

/** As for a single node, a loss counts for two minutes after its end, and an accepted one does not count. */
export function findLossyBoundaries(
  nodes: readonly NodeView[],
  links: readonly LinkView[],
  zones: Zones,
  nowMs: number,
): LossyBoundary[] {
  if (!links.some(({ fromA, fromB }) => fromA?.report.faults?.length || fromB?.report.faults?.length)) return [];
  const health = healthForWorkOf({ nodes, links, silent: [], nowMs, badAfterMs: nowMs - FAULT_MERGE_WINDOW_MS });
  const issueOf = linkIssueLookup({ bad: health.bad, degraded: [] });
  const reachWell = (one: string, other: string): boolean => {
    const isAcross = ({ a, b }: LinkView) =>
      [one, other].every((zone) => zones.get(a.name) === zone || zones.get(b.name) === zone);
    const across = links.filter(isAcross);
    return across.filter((link) => issueOf(link) === undefined).length * 2 > across.length;
  };
  return health.findings.flatMap((finding) => {
    const { level, kind, sides } = finding;
    if (sides === undefined || level !== "bad" || !LOSS_KINDS.includes(kind)) return [];
    const [small, large] = [withZones(sides[0], zones), withZones(sides[1], zones)];
    // The smaller side need not be the faulty one.
    const [inner, outer] = small.zones.length <= large.zones.length ? [small, large] : [large, small];
    const [name, second] = inner.zones;
    const members = [...zones].flatMap(([node, zone]) => (zone === name ? node : []));
    // The sides need not cover the cluster, but a few nodes do not stand for their zone.
    const isWholeZone =
      name !== undefined &&
      second === undefined &&
      !outer.zones.includes(name) &&
      inner.nodes.length * 2 >= members.length;
    if (!isWholeZone || outer.zones.length === 0) return { fault: faultText(finding, nowMs) };
    const place = `the connection between ${labelText("zone", name)} and ${outerText(outer.zones)}`;
    const healthy = outer.zones.filter((one) => outer.zones.some((other) => other !== one && reachWell(one, other)));
    const zone = { name, nodes: new Set([...members, ...inner.nodes]), healthyZones: new Set(healthy) };
    return { fault: faultText(finding, nowMs, place), ...(healthy.length > 0 && { zone }) };
  });
}

/**
 * Returns the nodes that reach the target only across a lossy boundary. `targetNodes` run the target or stand in for it,
 * and must not be empty. `zoneOf` can guess.
 */
export function nodesBehindLoss(
  boundaries: readonly LossyBoundary[],
  targetNodes: readonly string[],
  zoneOf: (node: string) => string | undefined,
): Set<string> {
  const excludesTarget = ({ nodes, healthyZones }: LossyZone) =>
    targetNodes.every((node) => !nodes.has(node) && healthyZones.has(zoneOf(node) ?? ""));
  return new Set(boundaries.flatMap(({ zone }) => (zone !== undefined && excludesTarget(zone) ? [...zone.nodes] : [])));
}

function withZones({ nodes }: BoundarySide, zones: Zones) {
  return { nodes, zones: [...new Set(nodes.flatMap((node) => zones.get(node) ?? []))].sort() };
}

function outerText(zones: readonly string[]): string {
  return zones.length === 1 ? labelText("zone", zones[0] as string) : `the other zones (${zones.join(", ")})`;
}

function faultText(finding: Finding, nowMs: number, place = locationText(finding).replace("The", "the")): string {
  const { worst, sinceMs } = finding;
  const since = sinceMs === undefined ? "" : ` ${formatSinceUtc(sinceMs, nowMs)}`;
  return `${place} has lost packets${since}${worst === undefined ? "" : ` (${linkIssueText(worst)})`}`;
}
