/**
 * Asks the links what the findings do not say. A bad node shows on its links one by one, so a link's fault waits for a
 * finding on the node. And a fault can last although another finding has taken its place. Pure.
 */
import { BAD_LINK_LOSS_RATIO } from "../../beacon/diagnosis/detect/loss.js";
import { FAR_WORSE_FACTOR, sizeOf } from "../../beacon/diagnosis/evidence/link-state.js";
import { commonEndMs } from "../../beacon/diagnosis/evidence/network.js";
import { MIN_WITNESSES } from "../../beacon/diagnosis/faulty-nodes.js";
import type { Finding } from "../../beacon/diagnosis/findings.js";
import { FAULT_CLASSIFICATION, type FindingKind, KINDS } from "../../beacon/diagnosis/kinds.js";
import { isOutage, type LinkIssue, linkIssuesOf } from "../../beacon/diagnosis/link-issue.js";
import { type Client, isReached } from "../../beacon/diagnosis/reach/calls.js";
import type { PortsHint } from "../../beacon/diagnosis/reach/words.js";
import type { Incident } from "../../beacon/incidents/incident.js";
import { relationOf } from "../../beacon/incidents/relation.js";
import { LINK_WAIT_MS } from "../../beacon/incidents/waits.js";
import type { LinkView } from "../../beacon/quality/links.js";

/** The time that all links of a node need to confirm a loss is inversely proportional to it: 4 minutes at 2.5 %. */
const CONFIRMING_MS_AT_TOTAL_LOSS = 6_000;
/** A link that loses this share of its probes may not have been judged yet. */
const SUSPICIOUS_LOSS_RATIO = 0.002;
/** A place has recovered once this share of its links are free of its fault. The others can have another cause. */
const RECOVERED_LINKS_RATIO = 0.25;

export interface LinkEvidence {
  links: readonly Pick<LinkView, "a" | "b" | "lossRatio" | "fiveMinutes" | "fromA" | "fromB">[];
  /** The present findings of single links. */
  findings: readonly Finding[];
  /** The ends of this many links are confirming a fault. */
  undecided: number;
}

export function waitForNodeMs(finding: Finding, { links, findings, undecided }: LinkEvidence): number {
  const others = findings.filter((other) => other !== finding);
  const losesElsewhere = (minRatio: number): boolean =>
    finding.nodes.some((node) => {
      const rest = links.filter(
        ({ a, b }) => (a.name === node || b.name === node) && ![a, b].every(({ name }) => finding.nodes.includes(name)),
      );
      const lossy = rest.filter(
        ({ lossRatio = 0, fiveMinutes }) => Math.max(lossRatio, fiveMinutes?.lossRatio ?? 0) > minRatio,
      );
      return lossy.length > 0 && lossy.length * 2 >= rest.length;
    });
  const isLoss = finding.kind === "loss";
  if (isLoss && losesElsewhere(BAD_LINK_LOSS_RATIO)) {
    const confirmingMs = CONFIRMING_MS_AT_TOTAL_LOSS / (finding.worst?.lossRatio ?? 1);
    return Math.min(LINK_WAIT_MS.max, Math.max(LINK_WAIT_MS.long, confirmingMs));
  }
  // A node that drops large packets or TCP may be unable to publish, and its peers check both only every two minutes.
  if (KINDS[finding.kind].isTestedRarely) return LINK_WAIT_MS.check;
  // Behind a firewall, the links appear one by one as the sidecars start.
  if (finding.hint?.type === "never-worked") return LINK_WAIT_MS.long;
  const isShared = others.some(
    ({ kind, nodes }) => kind === finding.kind && nodes.some((node) => finding.nodes.includes(node)),
  );
  if (isShared || (isLoss && losesElsewhere(SUSPICIOUS_LOSS_RATIO))) return LINK_WAIT_MS.long;
  // A node scans its links in turn, so the others show nothing yet. This kind takes long to confirm.
  if (finding.kind === "some-paths") return LINK_WAIT_MS.scan;
  // The other links of a lossy node look clean until one of their ends publishes a new record.
  if (isLoss) return LINK_WAIT_MS.short;
  if (undecided > 0 || others.length > 0 || KINDS[finding.kind].test === "scan") return LINK_WAIT_MS.short;
  // Heavy loss can look like an outage at first.
  if (isOutage(finding) && losesElsewhere(SUSPICIOUS_LOSS_RATIO)) return LINK_WAIT_MS.short;
  // A node that returns from a short outage leaves one dead link, until that peer too has published the recovery.
  return isOutage(finding) && sharedItsOutage(finding, links) ? LINK_WAIT_MS.short : 0;
}

/** Returns whether another link of one of the two ends has recovered from an outage since this link's began. */
function sharedItsOutage({ nodes, sinceMs = Infinity }: Finding, links: LinkEvidence["links"]): boolean {
  return links
    .filter(({ a, b }) => nodes.includes(a.name) !== nodes.includes(b.name))
    .flatMap(({ fromA, fromB }) => [...(fromA?.report.faults ?? []), ...(fromB?.report.faults ?? [])])
    .some(({ what, untilMs = 0 }) => what === "no-answer" && untilMs > sinceMs);
}

/** The status is `unknown` if no link can show the fault. */
export type FaultStatus = "ongoing" | "ended" | "unknown";

/** A fault is ongoing while the links at the incident's place have a fault of its family, level and size. */
export function statusOnLinks(incident: Incident, links: readonly LinkView[]): FaultStatus {
  const { finding, level } = incident;
  const isAlike = (issue: LinkIssue): boolean =>
    (issue.level === "bad" || level !== "bad") &&
    isOfFamily(issue.kind, incident) &&
    (issue.kind !== finding.worst?.kind || sizeOf(issue) * FAR_WORSE_FACTOR > sizeOf(finding.worst));
  const own = links.filter((link) => isAt(finding, link));
  const recovered = own.filter((link) => !linkIssuesOf(link, {}).some(isAlike));
  if (own.length === 0) return "unknown";
  return recovered.length < own.length * RECOVERED_LINKS_RATIO ? "ongoing" : "ended";
}

/**
 * Takes a fault of the workloads' ports that the diagnosis no longer shows. It has ended if its ports are reached, and is
 * ongoing while new ports await their results.
 */
export function statusOnPorts({ scope, nodes }: Finding, hint: PortsHint, all: readonly Client[]): FaultStatus {
  const statuses = all
    .filter(({ node, offer }) => (scope === "cluster" ? offer.group === hint.group : nodes.includes(node)))
    .flatMap((client): FaultStatus[] => {
      const { hostPort, containerPorts } = client.offer;
      const kind = hint.cause === "forwarding" || hostPort === undefined ? "container" : "host";
      if (kind === "container" && containerPorts === undefined) return [];
      const calls = client.calls[kind];
      return [calls.some(isReached) ? "ended" : calls.length < MIN_WITNESSES ? "ongoing" : "unknown"];
    });
  const isMost = (status: FaultStatus) => statuses.filter((one) => one === status).length * 2 > statuses.length;
  return isMost("ended") ? "ended" : isMost("ongoing") ? "ongoing" : "unknown";
}

/**
 * Returns when the links at the incident's place recovered, if enough of them have. The signed history has that end
 * only once all have.
 */
export function endOnLinks(incident: Incident, links: readonly LinkView[]): number | undefined {
  const own = links.filter((link) => isAt(incident.finding, link));
  const endOf = (end: LinkView["fromA"]): number[] => {
    // A report has its active faults first, and then the most recently ended ones.
    const last = end?.report.faults?.find(({ what }) => isOfFamily(FAULT_CLASSIFICATION[what].kind, incident));
    const { untilMs = 0, isCutShort } = last ?? {};
    return untilMs > incident.lastSinceMs && isCutShort !== true ? [untilMs] : [];
  };
  const recovered = own.map(({ fromA, fromB }) => [fromA, fromB].flatMap(endOf)).filter((ends) => ends.length > 0);
  const isEnough = recovered.length > 0 && recovered.length >= own.length * RECOVERED_LINKS_RATIO;
  return isEnough ? commonEndMs(recovered.flat(), incident.finding.kind) : undefined;
}

function isOfFamily(kind: FindingKind, incident: Incident): boolean {
  return relationOf({ finding: { ...incident.finding, kind } }, incident) === "same";
}

export function isAt({ scope, nodes, sides }: Finding, { a, b }: LinkView): boolean {
  const inside = sides?.[0].nodes ?? nodes;
  if (scope === "link") return inside.includes(a.name) && inside.includes(b.name);
  return scope === "cluster" || inside.includes(a.name) !== inside.includes(b.name);
}
