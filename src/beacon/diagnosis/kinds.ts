/**
 * Declares each kind of finding once: its levels, the test that it needs, what explains it away, and its words.
 * A rule that holds only for some kinds, such as outages, stands with the code that applies it. Pure.
 */
import { bytesText, percentText, timeText } from "../../base/text/figure-text.js";
import type { CounterReport, FaultCode, LinkFault } from "../records/record.js";
import { isTableCounter } from "./causes/sources.js";

/** A kind is worse than the later ones of the same level, because it can cause them. */
export const FINDING_KINDS = [
  "some-paths",
  "probe-port",
  "no-answer",
  "new-flows",
  "host-stalled",
  "loss",
  "large-packets",
  "consul-port",
  "tcp",
  "workload-ports",
  "flapping",
  "slow",
  "late-tail",
  "disputed",
  "not-publishing",
  "nomad-servers",
  "no-sockets",
  "too-busy",
] as const;
export type FindingKind = (typeof FINDING_KINDS)[number];

/** `bad` raises an alarm. `degraded` is a warning, and work avoids the node only if it is starved. */
export const FAULT_LEVELS = ["bad", "degraded"] as const;
export type FaultLevel = (typeof FAULT_LEVELS)[number];

/** The label values of the metric `hypercore_ibrl_link_fault`, worst first. */
export const BASIC_LINK_FAULTS = ["no-answer", "loss", "slow"] as const;
/** The coarse class of a kind, for the JSON field `what`. */
export type BasicKind = (typeof BASIC_LINK_FAULTS)[number] | "disputed";

export type FaultFigures = Omit<LinkFault, "what" | "sinceMs" | "lossRatio"> & { lossRatio: number };

interface AdviceContext {
  /** The phrase that names the finding's place, as in `of node-3` or `between them`. */
  where: string;
  /** The one node to look at. It is absent if the finding concerns many nodes. */
  node: string | undefined;
  scope: "link" | "host" | "boundary" | "cluster";
  worst: FaultFigures | undefined;
  /** The nodes at the place have signed these reports. */
  counters?: readonly CounterReport[];
}

interface Kind {
  /** A node signs these codes for the kind's levels. A kind without codes is derived by the reader. */
  codes: Partial<Record<FaultLevel, FaultCode>>;
  /**
   * A link without the fault is evidence against it only if the link has had this test: the regular `probes`, a
   * `baseline` from before the fault, or a `scan`.
   */
  test: "probes" | "baseline" | "scan";
  /** The test takes this long on a link at rest, so a link is no evidence against a fault that is younger. */
  testMs?: number;
  /** True if a link repeats the test only every two minutes, so that the fault's times are approximate. */
  isTestedRarely?: true;
  /** A fault of one of these kinds explains this one away on the same link. */
  explainedBy: readonly FindingKind[];
  /** Returns a number that grows in proportion to the fault. Without it, all faults of the kind are equally large. */
  sizeOf?(fault: FaultFigures): number;
  basicKind: BasicKind;
  /** The verb phrases that follow one subject, several subjects, and a fault that has ended. `short` is for tables. */
  words: { one: string; several: string; past: string; short: string };
  /** Returns a text such as `12 % loss`. */
  figuresText(fault: FaultFigures): string;
  /** Without a cure, the advice only says where to look. */
  cure?(context: AdviceContext): string;
}

/** A link without replies cannot show any other fault, so what else is signed for it is out of date. */
const DEAD_LINK = ["no-answer", "probe-port"] as const;

const words = (one: string, several: string, past: string, short = one) => ({ one, several, past, short });
const delayText = ({ rttUs = 0, usualUs = 0 }: FaultFigures): string =>
  `${timeText(rttUs)} (usually ${timeText(usualUs)})`;
const tcpText = ({ isStalled, isRejected }: FaultFigures): string =>
  isStalled === true
    ? "TCP connects, but then hangs"
    : `UDP works, but ${isRejected === true ? "a firewall rejects TCP" : "TCP does not"}`;
const cutOffWords = (service: string) => {
  const cutOff = `cut off from ${service}'s servers`;
  return words(`is up, but ${cutOff}`, `are up, but ${cutOff}`, `was ${cutOff}`, `cut off from ${service}`);
};

/** A full connection table stops new flows of TCP too, and its own node counts each one that it drops. */
function newFlowsCure({ where, scope, worst, counters = [] }: AdviceContext): string {
  if (worst?.isRejected === true) return `A firewall rejects new connections: check the firewall rules ${where}.`;
  const hasTableDropped = counters.some(({ causes }) => causes.some(({ counter }) => isTableCounter(counter)));
  const isTableCounted = counters.length > 0 && counters.every(({ read }) => read.some(isTableCounter));
  if (!hasTableDropped && worst?.newTcpPasses === true)
    return `New TCP connections work: open the probe port (UDP 8862 by default) in the firewall ${where}.`;
  if (!hasTableDropped && isTableCounted)
    return `Look for a rule that drops new connections in the firewalls ${where}, then check the connection tables of any firewalls on the path.`;
  return (
    `Check the connection table ${scope === "host" ? where : `of the firewalls ${where}`}: it may be full (nf_conntrack_max). ` +
    "Then look for a firewall rule that rejects new connections."
  );
}

export const KINDS: Readonly<Record<FindingKind, Kind>> = {
  "some-paths": {
    codes: { bad: "dead-paths", degraded: "lossy-paths" },
    test: "scan",
    // Each end tries 15 paths in this time.
    testMs: 60_000,
    explainedBy: [],
    sizeOf: ({ lossRatio }) => lossRatio,
    basicKind: "loss",
    words: words("has a bad path", "have bad paths", "had a bad path", "bad path"),
    figuresText: ({ shareRatio = 0, lossRatio }) =>
      `${percentText(shareRatio)} of the flows ${lossRatio > 0.9 ? "fail" : `have ${percentText(lossRatio)} loss`}`,
    cure: ({ where }) => `Check the bond or the equal-cost routes ${where}: one of the parallel paths is faulty.`,
  },
  "probe-port": {
    codes: {},
    test: "probes",
    // Dead paths let other flows pass, and this fault is signed only while no flow does.
    explainedBy: [],
    basicKind: "no-answer",
    words: words("cannot be probed", "cannot be probed", "could not be probed", "probes blocked"),
    figuresText: () => "no reply to probes, although TCP works",
    cure: ({ where, scope }) =>
      `Open the probe port (UDP 8862 by default) ${scope === "cluster" ? "between all nodes" : `in the firewall ${where}`}.`,
  },
  "no-answer": {
    // An interruption has already ended when it is signed, so it appears only in the history.
    codes: { bad: "no-answer", degraded: "interruption" },
    test: "probes",
    explainedBy: ["some-paths", "probe-port"],
    basicKind: "no-answer",
    words: words("does not answer", "do not answer", "did not answer", "no answer"),
    figuresText: () => "no answer",
  },
  "new-flows": {
    codes: { bad: "new-flows" },
    test: "scan",
    explainedBy: DEAD_LINK,
    basicKind: "loss",
    words: words("drops new connections", "drop new connections", "dropped new connections", "no new flows"),
    figuresText: ({ shareRatio }) =>
      `existing flows work, but ${shareRatio === undefined ? "" : `${percentText(shareRatio)} of the `}new ones fail`,
    cure: newFlowsCure,
  },
  "host-stalled": {
    codes: { degraded: "host-stalled" },
    test: "probes",
    explainedBy: DEAD_LINK,
    basicKind: "slow",
    words: words("stalls", "stall", "stalled"),
    figuresText: ({ rttUs = 0 }) => `probes waited for ${Math.round(rttUs / 1e6)} s`,
    cure: ({ node }) =>
      node === undefined
        ? "A stall is not a network problem: check the CPU load of these nodes, and of the machine that hosts them."
        : `A stall is not a network problem: check the CPU load and CPU quota of ${node}, and whether it is swapping or was paused.`,
  },
  loss: {
    codes: { bad: "loss", degraded: "slight-loss" },
    test: "probes",
    explainedBy: ["some-paths", ...DEAD_LINK],
    sizeOf: ({ lossRatio }) => lossRatio,
    basicKind: "loss",
    words: words("loses packets", "lose packets", "lost packets"),
    figuresText: ({ lossRatio }) => `${percentText(lossRatio)} loss`,
  },
  "large-packets": {
    codes: { bad: "large-packets" },
    test: "scan",
    isTestedRarely: true,
    explainedBy: DEAD_LINK,
    basicKind: "loss",
    words: words("drops large packets", "drop large packets", "dropped large packets"),
    figuresText: ({ packetBytes, shareRatio }) =>
      shareRatio === undefined
        ? `packets over ${bytesText(packetBytes ?? 0)} are lost`
        : `${percentText(shareRatio)} of the large packets are lost`,
    cure: ({ where, worst }) =>
      worst?.shareRatio === undefined
        ? `Check the MTU of the tunnels and switch ports ${where}, or lower the nodes' MTU to ${worst?.packetBytes}.`
        : `Check the cables, optics and offloads ${where}, and whether one of several parallel paths has a smaller MTU.`,
  },
  "consul-port": {
    codes: {},
    test: "scan",
    isTestedRarely: true,
    explainedBy: DEAD_LINK,
    basicKind: "loss",
    words: words("blocks Consul's gossip", "block Consul's gossip", "blocked Consul's gossip", "gossip blocked"),
    figuresText: tcpText,
    cure: ({ where }) =>
      `Open the gossip port (8301 by default) for TCP and UDP in the firewall ${where}. You do not need to restart Consul.`,
  },
  tcp: {
    codes: { bad: "tcp" },
    test: "scan",
    isTestedRarely: true,
    explainedBy: ["new-flows", ...DEAD_LINK],
    basicKind: "loss",
    words: words("drops TCP", "drop TCP", "dropped TCP"),
    figuresText: tcpText,
    cure: ({ where, worst }) =>
      worst?.isStalled === true
        ? `Look for a stateful firewall that sees only one direction of the traffic ${where}, as on an asymmetric route.`
        : `Check the firewall rules ${where}: Consul needs TCP on its gossip port (8301 by default).` +
          (worst?.isRejected ? "" : " Also check that `consul members` shows the right addresses."),
  },
  // reach/words.ts has the words for each cause. These remain for a stored incident that has lost its details.
  "workload-ports": {
    codes: {},
    test: "scan",
    explainedBy: [],
    basicKind: "no-answer",
    words: words(
      "has unreachable workloads",
      "have unreachable workloads",
      "had unreachable workloads",
      "ports closed",
    ),
    figuresText: () => "its workloads' ports do not answer",
  },
  flapping: {
    codes: { bad: "flapping" },
    test: "probes",
    explainedBy: ["some-paths", ...DEAD_LINK],
    basicKind: "loss",
    words: words("is flapping", "are flapping", "flapped", "flapping"),
    figuresText: ({ interruptions = 0 }) => `${interruptions} interruptions`,
  },
  slow: {
    codes: { bad: "slow", degraded: "slight-delay" },
    test: "baseline",
    explainedBy: DEAD_LINK,
    sizeOf: ({ rttUs = 0, usualUs = 0 }) => rttUs - usualUs,
    basicKind: "slow",
    words: words("is slow", "are slow", "was slow", "slow"),
    figuresText: delayText,
  },
  "late-tail": {
    codes: { degraded: "late-tail" },
    test: "probes",
    explainedBy: DEAD_LINK,
    basicKind: "slow",
    words: words("delays some packets", "delay some packets", "delayed some packets", "late packets"),
    figuresText: (fault) => `${percentText(fault.shareRatio ?? 0)} of the round trips take ${delayText(fault)}`,
    cure: ({ where }) => `Look for a full queue on the path ${where}, or for a busy CPU.`,
  },
  disputed: {
    codes: {},
    test: "probes",
    explainedBy: DEAD_LINK,
    basicKind: "disputed",
    words: words("has disputed measurements", "have disputed measurements", "was disputed", "contradicted"),
    figuresText: () => "the two nodes report different results for the same probes",
  },
  "not-publishing": {
    codes: {},
    test: "probes",
    explainedBy: [],
    basicKind: "no-answer",
    words: cutOffWords("Consul"),
    figuresText: () => "no new results in Consul",
    cure: ({ node }) =>
      `Check the connection from ${node} to Consul's servers (TCP 8300 by default), then its sidecar's Consul token, log and clock.`,
  },
  "nomad-servers": {
    codes: {},
    test: "probes",
    explainedBy: [],
    basicKind: "no-answer",
    words: cutOffWords("Nomad"),
    figuresText: () => "no heartbeat",
  },
  "no-sockets": {
    codes: {},
    test: "probes",
    explainedBy: [],
    basicKind: "slow",
    words: words("cannot open sockets", "cannot open sockets", "could not open sockets", "no sockets"),
    figuresText: () => "no free ports or file descriptors",
  },
  "too-busy": {
    codes: {},
    test: "probes",
    explainedBy: [],
    basicKind: "slow",
    words: words("is too busy to measure reliably", "are too busy to measure reliably", "was too busy", "too busy"),
    figuresText: () => "its sidecar stalls",
    cure: ({ node }) => `Check the CPU load of ${node}, and the values in \`hypercore cluster links\`.`,
  },
};

export interface KindAndLevel {
  kind: FindingKind;
  level: FaultLevel;
}

/** Maps each signed code to the kind and level that declare it. */
export const FAULT_CLASSIFICATION = Object.fromEntries(
  FINDING_KINDS.flatMap((kind) => Object.entries(KINDS[kind].codes).map(([level, code]) => [code, { kind, level }])),
) as Readonly<Record<FaultCode, KindAndLevel>>;

/** Sorts the worst first: by level, and then by kind. */
export function compareKinds(a: KindAndLevel, b: KindAndLevel): number {
  if (a.level !== b.level) return a.level === "bad" ? -1 : 1;
  return a.kind === b.kind ? 0 : FINDING_KINDS.indexOf(a.kind) - FINDING_KINDS.indexOf(b.kind);
}
