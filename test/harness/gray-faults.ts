/**
 * Lists the gray failures that IBRL must detect, each with its simulation, its expected finding and its detection
 * deadline.
 */
import type { Finding } from "../../src/beacon/diagnosis/findings.js";
import { findingText } from "../../src/beacon/diagnosis/wording.js";
import { hostName, type Impairment, type Packet, SimulatedNetwork } from "./simulated-network.js";

export interface ExpectedFinding extends Pick<Finding, "kind" | "scope"> {
  /** The finding must have at least this level. */
  level: Finding["level"];
  /** This deadline applies to a cluster of 8 nodes. Other sizes get twice as long. */
  withinS: number;
}

export interface GrayFault extends ExpectedFinding {
  name: string;
  /** If set, the fault exists before the sidecars start. */
  isFromStart?: true;
  /** Injects the fault. The detection time is measured from when this resolves. */
  make(network: SimulatedNetwork, at: Site): void | Promise<void>;
}

/** Describes where in the simulated network a fault is injected. */
interface Site {
  /** Returns true if the packet passes through the faulty part of the network. */
  crosses(packet: Packet): boolean;
  host: number;
}

/** Faults are injected at this node, or on one of its links. */
const FAULTY_HOST = 3;
const WARM_UP_S = 180;

/**
 * Applies `fate` to each packet that crosses the site. `fate` returns an extra delay in ms, or undefined to drop the
 * packet.
 */
const impaired =
  (fate: (packet: Packet, network: SimulatedNetwork) => number | undefined): GrayFault["make"] =>
  (network, { crosses }) => {
    const before = network.impairment;
    network.impairment = (packet) => (crosses(packet) ? fate(packet, network) : before(packet));
  };
const dropped = (test: (packet: Packet, network: SimulatedNetwork) => boolean) =>
  impaired((packet, network) => (test(packet, network) ? undefined : 0));
const lossy = (percent: number) => dropped((_, { random }) => random() * 100 < percent);
const delayed = (ms: number) => impaired(() => ms);
/** Spreads flows over `paths` ECMP paths by hash, and drops `percent` of the packets on one path. */
const onePath = (paths: number, percent: number) =>
  dropped(({ from, to, sourcePort }, { random }) => {
    const hash = Math.imul(sourcePort + 65_536 * (from * 131 + to), 0x9e3779b1) >>> 16;
    return hash % paths === 0 && random() * 100 < percent;
  });
/** Drops `percent` of the packets to the faulty host whose flow has had no reply yet, as a nearly full table does. */
export const someNewFlows =
  (percent: number): GrayFault["make"] =>
  (network, site) => {
    const answeredPorts = new Map<number, number[]>();
    return dropped(({ isNewFlow, from, to, sourcePort }, { random }) => {
      const ports = answeredPorts.get(from) ?? [];
      if (!isNewFlow || to !== FAULTY_HOST || ports.includes(sourcePort)) return false;
      if (random() * 100 < percent) return true;
      answeredPorts.set(from, [...ports.slice(-200), sourcePort]);
      return false;
    })(network, site);
  };
/** Drops all packets for `deadS` out of every `everyS` seconds. Resolves after the second interruption. */
const flapping =
  (deadS: number, everyS: number): GrayFault["make"] =>
  async (network, site) => {
    const fromMs = network.time.monoMs();
    void dropped(() => (network.time.monoMs() - fromMs) % (everyS * 1_000) < deadS * 1_000)(network, site);
    await network.time.pass((everyS + deadS) * 1_000);
  };
const frozen =
  (seconds: number): GrayFault["make"] =>
  async (network, { host }) => {
    network.host(host).sidecar = "frozen";
    await network.time.pass(seconds * 1_000);
    network.host(host).sidecar = "running";
    network.host(host).stateFields.stalledAtMs = network.time.nowMs();
  };
/** Simulates CPU throttling: the sidecar runs for only `share` of each 100 ms, and reports that it stalls. */
const starved =
  (share: number): GrayFault["make"] =>
  (network, { host }) => {
    const waitMs = (): number => Math.max(0, 100 * (network.random() - share));
    const starving: Impairment = ({ to }) => (to === host ? waitMs() : 0);
    network.impairment = starving;
    network.host(host).timerDelayMs = () => (network.impairment === starving ? waitMs() : 0);
  };

const defineFault = (
  name: string,
  [kind, scope, level, withinS]: [ExpectedFinding["kind"], ExpectedFinding["scope"], ExpectedFinding["level"], number],
  make: GrayFault["make"],
): GrayFault => ({ name, kind, scope, level, withinS, make });

export const GRAY_FAULTS: readonly GrayFault[] = [
  defineFault("a host is silent", ["no-answer", "host", "bad", 30], lossy(100)),
  defineFault("a link is silent", ["no-answer", "link", "bad", 30], lossy(100)),
  defineFault("a host loses 10 %", ["loss", "host", "bad", 60], lossy(10)),
  defineFault("a link loses 10 %", ["loss", "link", "bad", 60], lossy(10)),
  defineFault("a host takes 30 ms more", ["slow", "host", "bad", 30], delayed(30)),
  defineFault("a link takes 30 ms more", ["slow", "link", "bad", 30], delayed(30)),
  defineFault("a host loses 1 %", ["loss", "host", "bad", 600], lossy(1)),
  defineFault("a host loses 0.5 %", ["loss", "host", "degraded", 360], lossy(0.5)),
  defineFault("a host loses 0.1 %", ["loss", "host", "degraded", 1800], lossy(0.1)),
  defineFault("a link is dead for 8 s every 150 s", ["flapping", "link", "bad", 30], flapping(8, 150)),
  defineFault("a link is dead for 8 s every 10 min", ["flapping", "link", "bad", 30], flapping(8, 600)),
  defineFault("a host's 0.3 ms become 4 ms", ["slow", "host", "degraded", 90], delayed(3.7)),
  defineFault(
    "one reply in five of a host is 100 ms late",
    ["late-tail", "host", "degraded", 120],
    impaired((_, { random }) => (random() < 0.2 ? 100 : 0)),
  ),
  defineFault(
    "a host drops packets above 1,400 bytes",
    ["large-packets", "host", "bad", 180],
    dropped(({ bytes }) => bytes > 1_400),
  ),
  defineFault("one of a host's 8 paths is dead", ["some-paths", "host", "bad", 180], onePath(8, 100)),
  defineFault("one of a host's 8 paths loses 20 %", ["some-paths", "host", "degraded", 600], onePath(8, 20)),
  defineFault(
    "a host takes no new flows",
    ["new-flows", "host", "bad", 180],
    dropped(({ isNewFlow, to }) => isNewFlow && to === FAULTY_HOST),
  ),
  defineFault(
    "a link drops TCP",
    ["tcp", "link", "bad", 180],
    dropped(({ protocol }) => protocol === "tcp"),
  ),
  defineFault(
    "a host's gossip port is blocked",
    ["consul-port", "host", "bad", 60],
    dropped(({ protocol }) => protocol !== "probe"),
  ),
  defineFault("the line between two halves loses 15 %", ["loss", "boundary", "bad", 120], lossy(15)),
  defineFault("the whole switch loses 15 %", ["loss", "cluster", "bad", 150], lossy(15)),
  {
    ...defineFault(
      "the probe port is closed everywhere",
      ["probe-port", "cluster", "bad", 60],
      dropped(({ protocol }) => protocol === "probe"),
    ),
    isFromStart: true,
  },
  defineFault("a host freezes for 20 s", ["host-stalled", "host", "degraded", 60], frozen(20)),
  defineFault("a sidecar gets 40 % of each 100 ms", ["host-stalled", "host", "degraded", 60], starved(0.4)),
  defineFault("a host drops 30 % of its new flows", ["new-flows", "host", "bad", 180], someNewFlows(30)),
];

/** These faults have the same kinds as GRAY_FAULTS, but other magnitudes and locations. */
export const OTHER_FAULTS: readonly GrayFault[] = [
  defineFault("a link loses 2 %", ["loss", "link", "bad", 240], lossy(2)),
  defineFault("a host loses 40 %", ["loss", "host", "bad", 60], lossy(40)),
  defineFault("a host is dead for 5 s every minute", ["flapping", "host", "bad", 30], flapping(5, 60)),
  defineFault("a link's 0.3 ms become 6 ms", ["slow", "link", "degraded", 90], delayed(5.7)),
  defineFault("the line between two halves takes 20 ms more", ["slow", "boundary", "bad", 90], delayed(20)),
  defineFault(
    "the line between two halves drops packets above 1,280 bytes",
    ["large-packets", "boundary", "bad", 180],
    dropped(({ bytes }) => bytes > 1_280),
  ),
  defineFault("one of a link's 4 paths is dead", ["some-paths", "link", "bad", 180], onePath(4, 100)),
  defineFault("one of the whole switch's 2 paths is dead", ["some-paths", "cluster", "bad", 180], onePath(2, 100)),
  defineFault(
    "a host's probe port is closed",
    ["probe-port", "host", "bad", 60],
    dropped(({ protocol, to }) => protocol === "probe" && to === FAULTY_HOST),
  ),
  defineFault("a sidecar gets 25 % of each 100 ms", ["host-stalled", "host", "degraded", 90], starved(0.25)),
  defineFault("a host drops 55 % of its new flows", ["new-flows", "host", "bad", 90], someNewFlows(55)),
];

export interface Outcome {
  /** The expected finding became the only finding after this many seconds. Absent if the deadline passed first. */
  seconds?: number;
  /** True if it remained the only finding during the next minute, and its start time never moved later. */
  isSteady: boolean;
  /** These unexpected findings appeared in the meantime. A link finding of the expected kind does not count. */
  wrong: string[];
  /** These findings blamed a node that was not at fault. */
  blamed: string[];
  network: SimulatedNetwork;
}

const POLL_INTERVAL_S = 2;
const STEADY_CHECK_S = 60;

/** Injects a fault into a simulated cluster and watches the findings. `prepare` is called before the sidecars start. */
export async function runGrayFault(
  fault: GrayFault,
  size: number,
  seed: number,
  prepare: (network: SimulatedNetwork) => void = () => {},
): Promise<Outcome> {
  const network = new SimulatedNetwork(size, seed);
  const { site, nodes } = siteOf(fault.scope, network);
  prepare(network);
  if (!fault.isFromStart) await network.time.pass((WARM_UP_S + 120 * network.random()) * 1_000);
  await fault.make(network, site);
  const [wrong, blamed] = [new Set<string>(), new Set<string>()];
  const poll = async (): Promise<Finding | undefined> => {
    await network.time.pass(POLL_INTERVAL_S * 1_000);
    const { findings } = network.verdict();
    for (const finding of findings) {
      if (finding.kind !== fault.kind || (finding.scope !== fault.scope && finding.scope !== "link"))
        wrong.add(`${finding.kind}, ${finding.scope}`);
      if (finding.scope === "host" && (fault.scope !== "host" || finding.nodes[0] !== nodes?.[0]))
        blamed.add(findingText(finding));
    }
    return findings.length === 1 && isExpected(findings[0] as Finding, fault, nodes) ? findings[0] : undefined;
  };
  const outcome = (more: Partial<Outcome>): Outcome => ({
    isSteady: false,
    wrong: [...wrong],
    blamed: [...blamed],
    network,
    ...more,
  });
  for (let seconds = POLL_INTERVAL_S; seconds <= fault.withinS * (size === 8 ? 1 : 2); seconds += POLL_INTERVAL_S) {
    const found = await poll();
    if (found === undefined) continue;
    let isSteady = true;
    for (let more = 0; more < STEADY_CHECK_S; more += POLL_INTERVAL_S)
      if (((await poll())?.sinceMs ?? Infinity) > (found.sinceMs ?? Infinity)) isSteady = false;
    return outcome({ seconds, isSteady });
  }
  return outcome({});
}

export function isExpected(
  { kind, scope, level, nodes }: Pick<Finding, "kind" | "scope" | "level" | "nodes">,
  expected: ExpectedFinding,
  names?: readonly string[],
): boolean {
  const isNamed = names === undefined || nodes.toSorted().join() === names.toSorted().join();
  return kind === expected.kind && scope === expected.scope && (level === "bad" || level === expected.level) && isNamed;
}

function siteOf(scope: Finding["scope"], network: SimulatedNetwork): { site: Site; nodes?: string[] } {
  const [peer = 1] = network.host(FAULTY_HOST).peers;
  const half = network.hosts.length / 2;
  const at = (crosses: Site["crosses"], ...hosts: number[]) => ({
    site: { crosses, host: FAULTY_HOST },
    ...(hosts.length > 0 && { nodes: hosts.map(hostName) }),
  });
  const touches = (host: number, { from, to }: Packet): boolean => from === host || to === host;
  return {
    host: at((packet) => touches(FAULTY_HOST, packet), FAULTY_HOST),
    link: at((packet) => touches(FAULTY_HOST, packet) && touches(peer, packet), FAULTY_HOST, peer),
    boundary: at(({ from, to }) => from <= half !== to <= half),
    cluster: at(() => true),
  }[scope];
}

/** Returns an impairment that gives all links a constant background loss and jitter. */
export function backgroundNoise(network: SimulatedNetwork, percent = 0.3, jitterMs = 5): Impairment {
  return () => (network.random() * 100 < percent ? undefined : 2 * jitterMs * network.random());
}
