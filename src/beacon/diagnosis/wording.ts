/** Puts findings into words for all outputs: what is wrong, the figures that show it, and what to do. Pure. */
import { percentText } from "../../base/text/figure-text.js";
import { agentWords } from "./causes/agent-causes.js";
import { clockWords } from "./causes/clocks.js";
import { BOTH_PORTS_TEXT, groupWords } from "./causes/closed-group.js";
import { ALL_OVERDUE_WORDS, newKeyWords, nomadClientWords, starvedWords } from "./causes/node-causes.js";
import { shortageWords } from "./causes/shortages.js";
import { busyText, type CauseWords, causesText, noCauseText, refusalsOf } from "./causes/words.js";
import type { Finding } from "./findings.js";
import { type FaultFigures, KINDS } from "./kinds.js";
import type { BoundarySide } from "./boundaries.js";
import type { LinkIssue } from "./link-issue.js";
import { isLocal, type Place } from "./places.js";
import { portsWords } from "./reach/words.js";
import { bridgeAdvice, lastHopText } from "./summary/hops.js";
import { failureToleranceText, gapWords } from "./summary/quorum.js";
import { unreachedServerAdvice } from "./summary/servers.js";

/** The text for one side of a boundary lists at most this many nodes. */
const MAX_LISTED_NODES = 3;

/** Returns a text such as `node-3`, `node-1 ↔ node-4`, `The connection between zone a and zone b` or `The whole network`. */
export function locationText({ scope, nodes, sides, worst }: Place & Pick<Finding, "worst">): string {
  if (sides !== undefined) return `The connection between ${sides.map(boundarySideText).join(" and ")}`;
  return scope === "cluster" ? "The whole network" : joinEnds(nodes, worst);
}

/** Returns `node-1 → node-4` if `linkIssueText` has a one-way figure for the issue, and else `node-1 ↔ node-4`. */
export function linkNameText(issue: LinkIssue): string {
  return joinEnds([issue.from.name, issue.to.name], issue);
}

/** The ends of a round trip are sorted, because their order would otherwise change by chance. */
function joinEnds(ends: readonly string[], issue: LinkIssue | undefined): string {
  return issue?.oneWayLossRatio === undefined ? ends.toSorted().join(" ↔ ") : ends.join(" → ");
}

/** Returns the stalled end of a link. A stall is a fault of a node, even if only one link shows it. */
export function stalledEndOf({ kind, scope, hint, worst }: Finding): string | undefined {
  if (kind !== "host-stalled" || scope !== "link") return undefined;
  return hint?.type === "stalled" ? hint.node : worst?.to.name;
}

/** Returns the node whose own traffic gives this finding's delay a grace period. */
export function busyNodeOf({ level, scope, hint }: Finding): string | undefined {
  return hint?.type === "busy" && level !== "bad" && isLocal({ scope }) ? hint.node : undefined;
}

/** Returns the words of a finding whose hint names its cause. They replace those of its kind. */
export function causeWordsOf(finding: Finding): CauseWords | undefined {
  const { hint, scope, kind } = finding;
  if (hint?.type === "clock") return clockWords(finding, hint);
  if (hint?.type === "group") return groupWords(kind, hint);
  if (hint?.type === "gap") return gapWords(hint);
  if (hint?.type === "new-key") return newKeyWords(locationText(finding));
  if (hint?.type === "nomad-client") return nomadClientWords(locationText(finding));
  if (hint?.type === "starved") return starvedWords(locationText(finding), hint.p95Us);
  if (hint?.type === "shortage") return shortageWords(locationText(finding), hint.cause);
  if (hint?.type === "target-host") return targetHostWords(finding, hint.service);
  if (hint?.type === "ports")
    return scope === "cluster"
      ? portsWords(hint, `${hint.count} nodes`, "these nodes")
      : portsWords(hint, locationText(finding));
  if (hint?.type === "all-overdue") return ALL_OVERDUE_WORDS;
  return hint?.type === "agent" ? agentWords(hint, scope === "cluster" ? "several nodes" : hint.node) : undefined;
}

function targetHostWords(finding: Finding, service: string): CauseWords {
  const { kind, links, worst } = finding;
  const node = locationText(finding);
  const share = worst?.kind === "loss" ? `about ${percentText(worst.lossRatio)}` : "all";
  const suspects = kind === "loss" ? "its network" : "its network and its firewall";
  return {
    text: `${node}, a host of ${service}, ${KINDS[kind].words.one}.`,
    past: `${node}, a host of ${service}, ${KINDS[kind].words.past}`,
    proof: `${links} sidecars lose ${share} of their TCP handshakes with its Consul agent's gossip port.`,
    cure: `Check ${node} first, especially ${suspects}. For more detail, install a sidecar there from the Debian package.`,
  };
}

/** Returns a sentence such as `node-3 drops large packets.` */
export function findingText(finding: Finding): string {
  const { kind, scope, hint } = finding;
  if (hint?.type === "busy" && busyNodeOf(finding) !== undefined) return busyText(hint.node, hint);
  if (kind === "probe-port" && scope === "cluster") return "No probe gets through.";
  if (kind === "nomad-servers" && scope === "cluster") return `Several nodes ${KINDS[kind].words.several}.`;
  return causeWordsOf(finding)?.text ?? `${subjectText(finding)} ${KINDS[kind].words.one}.`;
}

/** Returns the subject of a sentence about the finding. */
export function subjectText(finding: Finding): string {
  return busyNodeOf(finding) ?? stalledEndOf(finding) ?? locationText(finding);
}

/** Returns the figures of a link issue, such as `12 % loss` or `41 ms (usually 0.5 ms)`. */
export function linkIssueText(issue: FaultFigures & Pick<LinkIssue, "kind" | "oneWayLossRatio">): string {
  return KINDS[issue.kind].figuresText({ ...issue, lossRatio: issue.oneWayLossRatio ?? issue.lossRatio });
}

/**
 * Returns "about ", to put before a time or a duration, if the fault has no exact ones. That is so if its test is rare,
 * and for a lack of CPU, which is judged by a whole minute.
 */
export function aboutText({ kind, hint }: Pick<Finding, "kind" | "hint">): string {
  return KINDS[kind].isTestedRarely || hint?.type === "starved" ? "about " : "";
}

/** The advice on a second fault says "too" in place of "first". */
export type AdviceOrder = "first" | "too";

interface AdviceOptions {
  /** The phrase that names the node or link, or several with the same fault. Without it, a link's ends are "them". */
  subject?: string | undefined;
  order?: AdviceOrder;
}

/** Returns the advice that tells an operator what to do about a finding. */
export function adviceText(finding: Finding, options: AdviceOptions = {}): string {
  if (finding.isClearing)
    return `The fault of ${options.subject ?? finding.nodes[0]} seems to have ended. Wait a few minutes, until all links have confirmed that.`;
  const hops = (finding.traces ?? []).flatMap((trace) => lastHopText(trace.node, trace) ?? []);
  // The route of one node does not explain a fault that is placed elsewhere.
  const bridge = finding.traces?.find((trace) => trace.bridge && finding.nodes.includes(trace.node))?.bridge;
  const sentences = bridge ? [...hops, bridgeAdvice(bridge)] : [adviceWithoutHops(finding, options), ...hops];
  return causeWordsOf(finding)?.cure ?? sentences.join(" ");
}

function adviceWithoutHops(finding: Finding, options: AdviceOptions): string {
  const { kind, hint, counters = [] } = finding;
  const refusals = causesText(refusalsOf(counters));
  if (refusals !== undefined) return refusals;
  const [causes, advice] = [causesText(counters), adviceWithoutCounters(finding, options)];
  // Other counters cannot explain the faults of a sidecar or of its probes.
  if (kind === "host-stalled" || kind === "probe-port") return advice;
  if (causes === undefined) return hint === undefined ? `${advice} ${noCauseText(counters) ?? ""}`.trimEnd() : advice;
  // A cause says where to look better than the general advice for a node or link does.
  const isGeneral = hint === undefined && KINDS[kind].cure === undefined && isLocal(finding);
  return isGeneral ? causes : `${causes} ${advice}`;
}

function adviceWithoutCounters(finding: Finding, { subject, order = "first" }: AdviceOptions): string {
  const { kind, scope, level, nodes, worst, hint, counters = [] } = finding;
  if (hint?.type === "busy" && !isLocal(finding))
    return `${busyText(hint.node, hint)} The delay began with that traffic, so check whether it fills an uplink that the other nodes share.`;
  if (hint?.type === "busy")
    return level === "bad"
      ? `${busyText(hint.node, hint)} Limit this traffic. IBRL tolerates delay from heavy traffic for only ten minutes, once an hour.`
      : `No action is needed if this traffic on ${hint.node} is expected. After ten minutes, IBRL reports the delay as a fault.`;
  if (hint?.type === "gap") return gapWords(hint).cure;
  if (hint?.type === "quorum")
    return `${failureToleranceText(nodes, hint.failureTolerance)} Start that server, or add another one.`;
  if (hint?.type === "server") return unreachedServerAdvice("Nomad", hint);
  if (hint?.type === "unknown-sender")
    return `Probes reach ${hint.node} from ${hint.address}, which is not a cluster node. Configure that NAT gateway to preserve source addresses.`;
  if (hint?.type === "replies-blocked")
    return "Probes arrive, but their replies do not. Allow UDP from the probe port (8862 by default) too: see --probe-source-ports.";
  const host = subject ?? nodes[0];
  const ofLink = subject === undefined ? "between them" : `of ${subject}`;
  const [where, whereToLook] = (
    {
      host: [`of ${host}`, `Check ${host} ${order}.`],
      link: [ofLink, `Check the path ${ofLink}: cables, switches, routes.`],
      boundary: [
        "between the groups",
        "Check the uplinks and routes between these groups. The nodes themselves are fine.",
      ],
      cluster: ["of the network", "Check what all links have in common: switches, routes, uplinks."],
    } as const
  )[scope];
  if (hint?.type === "no-peers")
    return `Check the clock and the sidecar's log ${where}: that sidecar is not sending any probes either.`;
  if (hint?.type === "never-worked")
    return `No probe has ever succeeded, so check the firewall ${where} before cables and routes: open ${BOTH_PORTS_TEXT}.`;
  const node =
    (hint?.type === "stalled" ? hint.node : undefined) ??
    (scope === "host" ? host : scope === "link" ? worst?.to.name : undefined);
  const cure = KINDS[kind].cure?.({ where, node, scope, worst, counters });
  return cure ?? (hint === undefined ? whereToLook : `Check the CPU load of ${node} first: its sidecar stalls.`);
}

function boundarySideText({ label, nodes }: BoundarySide): string {
  if (label !== undefined) return labelText(label.type, label.name);
  const more = nodes.length - MAX_LISTED_NODES + 1;
  return `(${more > 1 ? `${nodes.slice(0, MAX_LISTED_NODES - 1).join(", ")} and ${more} more` : nodes.join(", ")})`;
}

export const STALLED_NODE_NOTE =
  "The sidecar stalls, so it publishes no latency or loss in Consul's tags and Nomad's metadata. Check this node's CPU load.";

/** Returns `zone c` for the name `c`, and does not repeat the word for a name such as `zone-c`. */
export function labelText(type: string, name: string): string {
  return name.toLowerCase().startsWith(type.toLowerCase()) ? name : `${type} ${name}`;
}
