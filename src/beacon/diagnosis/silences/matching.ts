/**
 * Decides which findings the silences cover. Faults are placed first and matched afterwards, so a silence never changes
 * which node is blamed, and never takes a neighbour's fault. Pure.
 */
import { isActive, type Silence } from "../../silence.js";
import type { NodeView } from "../../trust/node-view.js";
import { isWithinOneSide } from "../boundaries.js";
import { MAX_INTERRUPTION_MS } from "../detect/loss-window.js";
import { compareFindings, type FaultsByLink, type Finding, findingsOf, type SignedLinks } from "../findings.js";
import { endsOf, type LinkIssue, compareIssues } from "../link-issue.js";
import { type UnresponsiveHost, unresponsiveNodeFindings, outageFinding } from "../summary/members.js";
import type { Place } from "../places.js";
import { isWorseThan } from "./figures.js";
import { type Diagnosis, suspectsOf } from "../diagnosis.js";

export interface SilencedFinding extends Finding {
  silence: Silence;
  /** Present if the finding stands for a node that is unresponsive. */
  lost?: UnresponsiveHost;
}

/** A reader can heed only some of the silences that cover a finding. */
export type SilenceFilter = (silence: Silence, finding: Finding) => boolean;

/** Returns the silence that covers a finding. */
export type SilenceLookup = (finding: Finding) => Silence | undefined;

/** If several silences cover a finding, the one that says the most applies. */
const MODE_ORDER: readonly Silence["mode"][] = ["accepted", "silenced", "known"];

/** Work avoids a node whose fault is only silenced, and always a node that does not answer. */
export const countsForWork: SilenceFilter = ({ mode }, { kind }) =>
  mode === "known" || (mode === "accepted" && kind !== "no-answer");

export type NodeSilences = Pick<NodeView, "name" | "silences" | "knownUntilMs">;

/** Returns a lookup in the silences and `known` keys of the nodes. Each node has the silences that name it. */
export function silenceLookup(nodes: readonly NodeSilences[], nowMs: number, heeds?: SilenceFilter): SilenceLookup {
  const named = new Map<string, { silence: Silence; nodes: Set<string> }>();
  for (const { name, silences = [], knownUntilMs: untilMs = 0 } of nodes) {
    const known: Silence[] =
      untilMs > nowMs ? [{ id: `known/${name}`, mode: "known", target: { node: name }, untilMs, reason: "" }] : [];
    for (const silence of [...silences, ...known]) {
      if (!named.has(silence.id)) named.set(silence.id, { silence, nodes: new Set() });
      named.get(silence.id)?.nodes.add(name);
    }
  }
  const rank = ({ mode }: Silence): number => MODE_ORDER.indexOf(mode);
  const active = [...named.values()]
    .filter(({ silence }) => isActive(silence, nowMs))
    .sort((a, b) => rank(a.silence) - rank(b.silence) || (a.silence.id < b.silence.id ? -1 : 1));
  return (finding) =>
    active.find(
      ({ silence, nodes: names }) =>
        coversFault(silence, finding, nowMs) &&
        coversPlace(silence, names, finding) &&
        (heeds?.(silence, finding) ?? true),
    )?.silence;
}

function coversFault({ kind, upTo }: Silence, finding: Finding, nowMs: number): boolean {
  if (kind === "flapping" && finding.kind === "no-answer") return nowMs - (finding.sinceMs ?? 0) <= MAX_INTERRUPTION_MS;
  // Stored silences of `too-busy` can be meant for a lack of sockets, which once had that kind.
  if (kind === "too-busy" && finding.kind === "no-sockets") return true;
  return kind === undefined || (kind === finding.kind && !isWorseThan(finding, upTo));
}

/** Returns whether the place lies within the silence's target. `names` has the nodes that the target names. */
export function coversPlace({ target }: Pick<Silence, "target">, names: ReadonlySet<string>, place: Place): boolean {
  const { scope, nodes, sides = [] } = place;
  if ("cluster" in target) return true;
  if ("link" in target) return scope === "link" && target.link.every((node) => nodes.includes(node));
  if (scope === "host" || scope === "link") return nodes.some((node) => names.has(node));
  return sides.some((side) => side.nodes.every((node) => names.has(node) || !nodes.includes(node)));
}

export interface SortedFindings {
  /** No silence covers these findings. The worst is first. */
  findings: Finding[];
  silenced: SilencedFinding[];
  /** Returns whether a fault of a link belongs only to silenced findings. */
  isSilenced: (issue: LinkIssue) => boolean;
}

/**
 * Separates the silenced findings from the others. A node's finding explains faults of all kinds on its links, so those
 * that its silence does not cover are placed again, and become findings of their own.
 */
export function applySilences(
  found: readonly Finding[],
  { faults, ...signed }: SignedLinks & { faults: FaultsByLink },
  silenceOf: SilenceLookup,
): SortedFindings {
  const findings: Finding[] = [];
  const silenced: SilencedFinding[] = [];
  let isSilenced: SortedFindings["isSilenced"] = () => false;
  for (let next = found; next.length > 0;) {
    const silencedBefore = silenced.length;
    for (const finding of next) {
      const silence = silenceOf(finding);
      if (silence === undefined) findings.push(finding);
      else silenced.push({ silence, ...finding });
    }
    if (silenced.length === silencedBefore) break;
    const [loudAt, silencedAt] = [findingsAtLink(findings), findingsAtLink(silenced)];
    const isCovered = (issue: LinkIssue): boolean => silencedAt(issue).some((finding) => coversIssue(finding, issue));
    const isTold = (issue: LinkIssue): boolean => loudAt(issue).some((finding) => explains(finding, issue));
    isSilenced = (issue) => isCovered(issue) && !isTold(issue);
    const hidden = [...faults].flatMap(([link, issues]) => {
      const [worst, ...others] = issues.filter((one) => silencedAt(one).length > 0 && !isCovered(one) && !isTold(one));
      return worst === undefined ? [] : [[link, [worst, ...others]] as const];
    });
    next = findingsOf(signed, new Map(hidden));
  }
  return { findings: findings.sort(compareFindings), silenced: silenced.sort(compareFindings), isSilenced };
}

/** Each link is held against the figure, because a finding's worst link is the one with most loss, not most delay. */
function coversIssue({ silence, kind, worst }: SilencedFinding, issue: LinkIssue): boolean {
  return (
    silence.kind === undefined || (worst?.kind === issue.kind && !isWorseThan({ kind, worst: issue }, silence.upTo))
  );
}

/** Returns whether the finding, whose place has the fault's link, stands for that fault. */
function explains({ scope, level, worst }: Finding, issue: LinkIssue): boolean {
  return (level === "bad" || issue.level === level) && (scope === "host" || worst?.kind === issue.kind);
}

/** Returns a lookup of the findings whose place has a link. It is indexed, because thousands of links can be faulty. */
function findingsAtLink<F extends Finding>(findings: readonly F[]): (issue: LinkIssue) => F[] {
  const byNode = new Map<string | undefined, F[]>();
  for (const finding of findings.filter(({ worst }) => worst !== undefined))
    for (const node of finding.scope === "cluster" ? [undefined] : finding.nodes)
      byNode.set(node, [...(byNode.get(node) ?? []), finding]);
  return (issue) => {
    const ends = endsOf(issue);
    const hasLink = ({ scope, nodes, sides }: F): boolean =>
      // A boundary's nodes lack one that is blamed itself, although that node's links can cross the boundary too.
      scope === "link" ? ends.every((node) => nodes.includes(node)) : !isWithinOneSide(ends, sides);
    return [...new Set([undefined, ...ends].flatMap((node) => byNode.get(node) ?? []))].filter(hasLink);
  };
}

export interface Silenced {
  /**
   * A silence or a `known` key covers these findings. They are in none of the other lists, and do not affect the
   * state.
   */
  silenced: readonly SilencedFinding[];
  /** The worst fault of each link whose faults are all silenced. Such a link is not bad or degraded. */
  silencedLinks: readonly LinkIssue[];
}

/** Takes what the silences cover out of the diagnosis of the cluster. Pure. */
export function withoutSilenced(whole: Diagnosis, silenceOf: SilenceLookup, nowMs: number): Diagnosis & Silenced {
  const { present, links, faults } = whole;
  const ofLinks = whole.findings.filter(
    ({ scope, hint, nodes: [node = ""] }) =>
      scope !== "host" || present.has(node) || hint?.type === "agent" || hint?.type === "target-host",
  );
  const { findings, silenced, isSilenced } = applySilences(
    ofLinks,
    { links, nodes: present, nowMs, faults },
    silenceOf,
  );
  const missed: UnresponsiveHost[] = [];
  for (const lost of whole.missed) {
    // To a silence, a node that is down and one whose agent or sidecar is down all have the kind `no-answer`.
    const outage = outageFinding(lost, lost.sinceMs ?? lost.silentSinceMs);
    // A silence of loss must not hide that Consul has lost the node. Only a blocked gossip port says that itself.
    const silence = (lost.cause?.kind === "consul-port" ? silenceOf(lost.cause) : undefined) ?? silenceOf(outage);
    if (silence === undefined) missed.push(lost);
    else silenced.push({ silence, lost, ...(lost.cause ?? outage) });
  }
  if (silenced.length === 0) return { silenced, silencedLinks: [], ...whole };
  const issues = [...faults.values()].flatMap((all) => all.find((one) => !isSilenced(one)) ?? []).sort(compareIssues);
  return {
    ...whole,
    missed,
    findings: [...missed.flatMap(unresponsiveNodeFindings), ...findings].sort(compareFindings),
    suspects: suspectsOf(findings, present),
    bad: issues.filter(({ level }) => level === "bad"),
    degraded: issues.filter(({ level }) => level === "degraded"),
    silenced: silenced.sort(compareFindings),
    silencedLinks: [...faults.values()].flatMap((all) => (all.every(isSilenced) ? all[0] : [])).sort(compareIssues),
  };
}
