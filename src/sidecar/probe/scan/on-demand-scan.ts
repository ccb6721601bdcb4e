/**
 * Runs the scan that a user requests with `hypercore probe --scan`: all tests of one peer for 30 s, at twice the pace of
 * an examination. An estimator that starts empty chooses the packets, and judges large packets and TCP. The small probes
 * are explained together at the end (flow-explanation.ts). The result is not signed, and does not affect the link's
 * routine scans.
 */
import { type FlowPorts, judgeLoss } from "../../../beacon/diagnosis/detect/loss.js";
import type { PathTrace } from "../../../beacon/records/codecs/link-codec.js";
import { median } from "../../../beacon/quality/statistics.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { Clock } from "../../../runtime/clock.js";
import { explainFlows, type FlowProbe } from "./flow-explanation.js";
import { DEAD_PATH_LOSS_RATIO } from "./link-estimator.js";
import { LinkScan } from "./link-scan.js";
import type { PacketSizes } from "./packet-sizes.js";
import type { PeerStalls } from "./peer-stalls.js";
import type { Handshake, ScanNetwork, ScanTarget } from "./scan-network.js";

export interface ScanFigures {
  /** The counts of small probes on all flows (source ports). */
  sent: number;
  lost: number;
  /** The scan probed this many flows beside that of the regular probes, and this many of them got a reply. */
  newFlows: number;
  answeredNewFlows: number;
  /** The median round trip. Unless it is exact, it is an upper bound that includes both hosts' waits for a CPU. */
  rttUs?: number;
  /** True if the round trip comes from the timestamps of both kernels. */
  isExact?: true;
  /** Whether the loss is too high to be chance on a good link. */
  isLossy: boolean;
  /** Whether new flows fail while the flow of the regular probes passes. If only a share of them fails, it is given. */
  blocksNewFlows: boolean;
  newFlowLossRatio?: number;
  /** The share of the flows that take a bad path, and their loss. Absent if all flows lose about the same. */
  badPaths?: { shareRatio: number; lossRatio: number };
  /**
   * `mtu` is the size of the largest IP packet that was tried, and `packetBytes` that of the largest one that passed.
   */
  mtu: number;
  packetBytes?: number;
  /** If large packets are lost only in part, this is their loss, and `packetBytes` is absent. */
  largePacketLossRatio?: number;
  /**
   * The result of a TCP handshake with the peer's gossip port. `tcpPort` is absent if the sidecar does not know that
   * port.
   */
  tcp: Handshake;
  tcpPort?: number;
  /** If `tcp` is `blocked`, this can say how. */
  tcpFailure?: "rejected" | "stalled";
  /** Present if the link or some of its paths are dead. It stays in the sidecar, which makes `trace`. */
  ports?: FlowPorts;
  trace?: PathTrace;
  /** The scan began at this time in Unix milliseconds, from this address. */
  startedAtMs?: number;
  sourceAddress?: string;
}

export interface OnDemandScanDeps {
  network: ScanNetwork;
  clock: Clock;
  random?: () => number;
  signal: AbortSignal;
}

interface TimedProbe extends FlowProbe {
  atMs: number;
  /** The time until the reply or the timeout. */
  elapsedUs: number;
}

const SCAN_DURATION_MS = 30_000;
/** Each step sends at most one packet. */
const STEP_MS = 50;
/** New flows are compared with the flow of the regular probes, which gets one of this many steps. */
const STEPS_PER_REGULAR_PROBE = 20;
/** Large packets are checked at these steps, which leaves the rest of the time to measure their loss. */
const CHECK_STEPS = [0, 30, 60, 90, 120];
/** The scan gives up on a peer that sends no reply for this long. */
const FIRST_REPLY_TIMEOUT_MS = 10_000;
/** The most loss at which TCP is judged. With more, all SYNs can be lost by chance. */
const MAX_LOSS_RATIO_FOR_TCP_TEST = 1 / 3;

/** Rejects if the scan's source ports cannot be opened. If the signal aborts, it resolves with the figures so far. */
export async function scanNow(target: ScanTarget, deps: OnDemandScanDeps): Promise<ScanFigures> {
  const { network, clock, signal } = deps;
  const tally = new ProbeTally(network, clock);
  let failure: Error | undefined;
  const scan = new LinkScan(target, { ...deps, network: tally, onResult: (error) => (failure ??= error) });
  const { estimator } = scan;
  const probeRegularFlow = async (atMs: number): Promise<void> => {
    const isAnswered = await tally.probe(target, { onStall: () => estimator.onPeerStall(atMs, clock.nowMs()) });
    if (isAnswered !== undefined) estimator.add({ kind: "regular", isLost: !isAnswered, isFast: false, atMs });
    estimator.judge(false);
  };
  const startMs = clock.monoMs();
  const isOver = (): boolean =>
    clock.monoMs() - startMs >= (tally.hasReply ? SCAN_DURATION_MS : FIRST_REPLY_TIMEOUT_MS);
  const steps: Promise<void>[] = [];
  while (!isOver() && !signal.aborted && failure === undefined) {
    if (CHECK_STEPS.includes(steps.length)) scan.check(true);
    steps.push(steps.length % STEPS_PER_REGULAR_PROBE === 0 ? probeRegularFlow(clock.nowMs()) : scan.step("on-demand"));
    await clock.sleep(STEP_MS, signal);
  }
  await Promise.all(steps);
  scan.close();
  if (failure !== undefined) throw failure;
  return omitUndefined({
    mtu: target.mtu,
    tcpPort: target.gossip?.port,
    ...judge(scan, tally.probesWithout(estimator.peerStalls)),
  });
}

/** A test that the estimator has not decided yet has no result. */
function judge({ estimator, tcp, tcpFailure, ports }: LinkScan, probes: readonly TimedProbe[]) {
  estimator.judge(false);
  const found = explainFlows(probes);
  const counts = countProbes(probes);
  const paths = found.what === "bad-paths" ? { shareRatio: found.shareRatio, lossRatio: found.lossRatio } : undefined;
  const blocksNewFlows = found.what === "new-flows";
  const hasDeadFlows =
    found.what === "silence" || (paths !== undefined && paths.lossRatio >= DEAD_PATH_LOSS_RATIO.begin);
  const isHeavyLoss = counts.lost / counts.sent > MAX_LOSS_RATIO_FOR_TCP_TEST;
  const isTcpBlocked = (estimator.has("tcp") && !isHeavyLoss) || estimator.isSilent || blocksNewFlows;
  return {
    ...counts,
    isLossy: judgeLoss(counts, { sent: 0, lost: 0 }) === "loss",
    blocksNewFlows,
    newFlowLossRatio: blocksNewFlows ? found.shareRatio : undefined,
    badPaths: paths,
    ...largePacketFigures(estimator.sizes),
    tcp: tcp === "blocked" && !isTcpBlocked ? "unknown" : tcp,
    tcpFailure: tcp === "blocked" && isTcpBlocked ? tcpFailure : undefined,
    ports: hasDeadFlows && ports.length > 0 ? ports : undefined,
  };
}

function countProbes(probes: readonly TimedProbe[]) {
  const answered = probes.filter(({ isLost }) => !isLost);
  const newFlowsIn = (some: readonly TimedProbe[]): number => new Set(some.flatMap(({ flow }) => flow ?? [])).size;
  return {
    sent: probes.length,
    lost: probes.length - answered.length,
    newFlows: newFlowsIn(probes),
    answeredNewFlows: newFlowsIn(answered),
    rttUs: median(answered.map(({ elapsedUs }) => elapsedUs)),
  };
}

/** A scan is too short to find the size from which a partial loss begins, so it gives either a size or a share. */
function largePacketFigures({ fault, lossRatio, isInDoubt, passingBytes }: PacketSizes) {
  if (fault !== undefined && fault.shareRatio === undefined) return { packetBytes: fault.packetBytes };
  if (lossRatio !== undefined) return { largePacketLossRatio: lossRatio };
  return { packetBytes: isInDoubt ? undefined : passingBytes };
}

/** Passes all operations on to a network, and counts and times the small probes. */
class ProbeTally implements ScanNetwork {
  readonly #probes: TimedProbe[] = [];

  constructor(
    private readonly network: ScanNetwork,
    private readonly clock: Pick<Clock, "monoMs" | "nowMs">,
  ) {}

  get hasReply(): boolean {
    return this.#probes.some(({ isLost }) => !isLost);
  }

  openFlow: ScanNetwork["openFlow"] = (target) => this.network.openFlow(target);
  handshake: ScanNetwork["handshake"] = (to) => this.network.handshake(to);
  replaceRegularPort: ScanNetwork["replaceRegularPort"] = (target) => this.network.replaceRegularPort(target);

  probe: ScanNetwork["probe"] = async (target, probe) => {
    const [atMs, startMs] = [this.clock.nowMs(), this.clock.monoMs()];
    const isAnswered = await this.network.probe(target, probe);
    const { flow, bytes } = probe;
    if (isAnswered === undefined || bytes !== undefined) return isAnswered;
    this.#probes.push({ atMs, flow, isLost: !isAnswered, elapsedUs: (this.clock.monoMs() - startMs) * 1_000 });
    return isAnswered;
  };

  /** Returns the probes in the order of sending, without the losses that a stall of the peer's sidecar explains. */
  probesWithout(stalls: PeerStalls): TimedProbe[] {
    return this.#probes.filter(({ atMs, isLost }) => !isLost || !stalls.includes(atMs)).sort((a, b) => a.atMs - b.atMs);
  }
}
