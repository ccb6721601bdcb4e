/** Puts findings into words for all outputs: what is wrong, the figures that show it, and what to do. Pure. */
import type { Finding } from "./findings.js";
import type { FindingKind } from "./kinds.js";
import type { FaultLocation, BoundarySide } from "./places.js";
import type { LinkIssue } from "./link-issue.js";

interface FindingKindPhrases {
  verbs: readonly [one: string, several: string];
  /** This verb phrase describes a fault that has ended. */
  past: string;
  /** This short form is used in table columns. */
  short: string;
}

const kindPhrases = (one: string, several: string, past: string, short = one): FindingKindPhrases => ({
  verbs: [one, several],
  past,
  short,
});

export const KIND_WORDS: Readonly<Record<FindingKind, FindingKindPhrases>> = {
  "no-answer": kindPhrases("does not answer", "do not answer", "did not answer", "no answer"),
  "probe-port": kindPhrases("cannot be probed", "cannot be probed", "could not be probed", "probes blocked"),
  loss: kindPhrases("loses packets", "lose packets", "lost packets"),
  slow: kindPhrases("is slow", "are slow", "was slow", "slow"),
  flapping: kindPhrases("fails again and again", "fail again and again", "failed again and again", "flapping"),
  "late-tail": kindPhrases("delays some packets", "delay some packets", "delayed some packets", "late packets"),
  "large-packets": kindPhrases("drops large packets", "drop large packets", "dropped large packets"),
  "some-paths": kindPhrases("has a bad path", "have bad paths", "had a bad path", "bad path"),
  "new-flows": kindPhrases("takes no new flows", "take no new flows", "took no new flows", "no new flows"),
  tcp: kindPhrases("drops TCP", "drop TCP", "dropped TCP"),
  "consul-port": kindPhrases(
    "blocks Consul's gossip",
    "block Consul's gossip",
    "blocked Consul's gossip",
    "gossip blocked",
  ),
  "host-stalled": kindPhrases("stalls", "stall", "stalled"),
  disputed: kindPhrases(
    "measures what others contradict",
    "measure what others contradict",
    "was disputed",
    "contradicted",
  ),
};

/** The text for one side of a boundary lists at most this many nodes. */
const MAX_LISTED_NODES = 3;

/** Returns a text such as `node-3`, `node-1 → node-4`, `The line between zone a and zone b` or `The whole network`. */
export function locationText({ scope, nodes, sides }: Pick<FaultLocation, "scope" | "nodes" | "sides">): string {
  if (sides !== undefined) return `The line between ${sides.map(boundarySideText).join(" and ")}`;
  return scope === "cluster" ? "The whole network" : nodes.join(" → ");
}

/** Returns a sentence such as `node-3 drops large packets.` */
export function findingText(finding: Finding): string {
  const { kind, scope, hint, worst } = finding;
  if (kind === "probe-port" && scope === "cluster") return "No probe gets through.";
  // A stall is a fault of a node, so the text names the stalled end instead of the link.
  const stalled =
    kind === "host-stalled" && scope === "link" ? (hint?.type === "stalled" ? hint.node : worst?.to.name) : undefined;
  return `${stalled ?? locationText(finding)} ${KIND_WORDS[kind].verbs[0]}.`;
}

/** Returns the figures of a link issue, such as `12 % loss` or `41 ms (usually 0.5 ms)`. */
export function linkIssueText(issue: Omit<LinkIssue, "from" | "to" | "signers" | "what" | "level">): string {
  const { kind, lossRatio, rttUs = 0, usualUs = 0, shareRatio = 0, packetBytes = 0, interruptions = 0 } = issue;
  switch (kind) {
    case "no-answer":
      return "no answer";
    case "probe-port":
      return "no reply to probes, while TCP passes";
    case "loss":
      return `${percentText(lossRatio)} loss`;
    case "slow":
      return `${timeText(rttUs)} (usually ${timeText(usualUs)})`;
    case "flapping":
      return `${interruptions} interruptions`;
    case "late-tail":
      return `${percentText(shareRatio)} of the round trips take ${timeText(rttUs)} (usually ${timeText(usualUs)})`;
    case "large-packets":
      return `no packet above ${bytesText(packetBytes)} passes`;
    case "some-paths":
      return `${percentText(shareRatio)} of the flows ${lossRatio > 0.9 ? "fail" : `have ${percentText(lossRatio)} loss`}`;
    case "new-flows":
      return "old flows pass and new ones do not";
    case "tcp":
    case "consul-port":
      return "UDP passes and TCP does not";
    case "host-stalled":
      return `probes waited for ${Math.round(rttUs / 1e6)} s`;
    case "disputed":
      return "its two hosts sign different things of the same packets";
  }
}

/** Returns the advice that tells an operator what to do about a finding. */
export function adviceText(finding: Finding): string {
  const { kind, scope, nodes, worst, hint } = finding;
  const [node = ""] = nodes;
  const where = { host: `of ${node}`, link: "between them", boundary: "on that line", cluster: "of the network" }[
    scope
  ];
  const stalled = hint?.type === "stalled" ? hint.node : scope === "host" ? node : worst?.to.name;
  switch (kind) {
    case "large-packets":
      return `Look at the MTU of the tunnels and switch ports ${where}, or lower the hosts' MTU to ${worst?.packetBytes}.`;
    case "some-paths":
      return `Look at the bond or the equal-cost routes ${where}: one member is bad.`;
    case "new-flows":
      return `Look at the connection table ${scope === "host" ? where : `of the firewalls ${where}`}: it may be full (nf_conntrack_max).`;
    case "tcp":
      return `Look at the firewall rules ${where}: Consul needs TCP on its gossip port (8301 by default).`;
    case "consul-port":
      return `Its agent needs no restart: open the gossip port (8301 by default) for TCP and UDP in the firewall ${where}.`;
    case "probe-port":
      return probePortAdvice(finding, where);
    case "host-stalled":
      return scope === "host" || scope === "link"
        ? `It is not the network: look at the processor of ${stalled}, its CPU quota, and whether it swaps or was paused.`
        : "It is not the network: look at the processors of these hosts, and at the machine that runs them.";
    case "late-tail":
      return `Look for a full queue on the path ${where}, or for a busy processor.`;
    default:
      if (hint?.type === "stalled") return `Look at the processor of ${stalled} first: its sidecar stalls.`;
      return {
        host: `Look at ${node} first.`,
        link: "Look at the path between them: cables, switches, routes.",
        boundary: "Look at the uplinks and routes between these groups. Their hosts are not at fault.",
        cluster: "Look at what all links have in common: switches, routes, uplinks.",
      }[scope];
  }
}

function probePortAdvice({ scope, hint }: Finding, where: string): string {
  if (hint?.type === "unknown-sender")
    return `Probes reach ${hint.node} from ${hint.address}, which is no host of the cluster. Let that gateway keep the source addresses.`;
  if (hint?.type === "replies-blocked")
    return "Probes arrive and replies do not. Allow UDP from the probe port (8862 by default) too: see --probe-source-ports.";
  return `Open the probe port (UDP 8862 by default) ${scope === "cluster" ? "between all hosts" : `in the firewall ${where}`}.`;
}

function boundarySideText({ label, nodes }: BoundarySide): string {
  if (label !== undefined) return `${label.type} ${label.name}`;
  const more = nodes.length - MAX_LISTED_NODES + 1;
  return `(${more > 1 ? `${nodes.slice(0, MAX_LISTED_NODES - 1).join(", ")} and ${more} more` : nodes.join(", ")})`;
}

export function percentText(ratio: number): string {
  return `${roundForDisplay(ratio * 100)} %`;
}

export function timeText(us: number): string {
  return `${roundForDisplay(us / 1_000)} ms`;
}

export function bytesText(bytes: number): string {
  return `${bytes.toLocaleString("en-US")} bytes`;
}

/** Rounds for display. Two significant digits are enough to see what is wrong. */
function roundForDisplay(value: number): number {
  return value >= 10 ? Math.round(value) : Number(value.toPrecision(value < 1 ? 1 : 2));
}
