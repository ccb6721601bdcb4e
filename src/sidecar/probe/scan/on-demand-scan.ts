/**
 * Runs the scan that a user requests with `hypercore probe --scan`: all tests of one peer for 30 s, at twice the pace of
 * an examination. The link's estimator judges it, but starts empty. The result is not signed, and does not affect the
 * link's routine scans.
 */
import { type FlowPorts, judgeLoss } from "../../../beacon/diagnosis/detect/loss.js";
import type { PathTrace } from "../../../beacon/records/codecs/link-codec.js";
import type { LinkFault } from "../../../beacon/records/record.js";
import { median } from "../../../beacon/quality/statistics.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { Clock } from "../../../runtime/clock.js";
import { LinkScan } from "./link-scan.js";
import type { PacketSizes } from "./packet-sizes.js";
import type { PeerStalls } from "./peer-stalls.js";
import type { Handshake, ScanFlow, ScanNetwork, ScanTarget } from "./scan-network.js";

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

const SCAN_DURATION_MS = 30_000;
/** Each step sends at most one packet. */
const STEP_MS = 50;
/** The estimator compares new flows with the flow of the regular probes, which gets one of this many steps. */
const STEPS_PER_REGULAR_PROBE = 20;
/** Large packets are checked at these steps, which leaves the rest of the time to measure their loss. */
const CHECK_STEPS = [0, 30, 60, 90, 120];
/** The scan gives up on a peer that sends no reply for this long. */
const FIRST_REPLY_TIMEOUT_MS = 10_000;
/** If small probes lose more than this, all SYNs can be lost by chance. */
const MAX_LOSS_RATIO_FOR_TCP_TEST = 1 / 3;

/** Rejects if the scan's source ports cannot be opened. If the signal aborts, it resolves with the figures so far. */
export async function scanNow(target: ScanTarget, deps: OnDemandScanDeps): Promise<ScanFigures> {
  const { network, clock, signal } = deps;
  const tally = new ProbeTally(network, clock);
  let failure: Error | undefined;
  const scan = new LinkScan(target, { ...deps, network: tally, onResult: (error) => (failure ??= error) });
  const { estimator } = scan;
  // The estimator can take a chance run of dead flows for a change of the link, and then needs seconds to find them again.
  let deadPaths: LinkFault | undefined;
  const probeRegularFlow = async (atMs: number): Promise<void> => {
    const isAnswered = await tally.probe(target, { onStall: () => estimator.onPeerStall(atMs, clock.nowMs()) });
    if (isAnswered !== undefined) estimator.add({ kind: "regular", isLost: !isAnswered, isFast: false, atMs });
    deadPaths = estimator.judge(false).find(({ what }) => what === "dead-paths") ?? deadPaths;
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
    ...judge(scan, tally.figures(estimator.peerStalls), deadPaths),
  });
}

/** A test that the estimator has not decided yet has no result. */
function judge(
  { estimator, tcp, tcpFailure, ports }: LinkScan,
  { lostFirstProbes, ...counts }: ReturnType<ProbeTally["figures"]>,
  earlierPaths: LinkFault | undefined,
) {
  const faults = estimator.judge(false);
  const paths = faults.find(({ what }) => what === "dead-paths" || what === "lossy-paths") ?? earlierPaths;
  const blocksNewFlows = estimator.has("new-flows");
  const isHeavyLoss = counts.lost / counts.sent > MAX_LOSS_RATIO_FOR_TCP_TEST;
  const isTcpBlocked = (estimator.has("tcp") && !isHeavyLoss) || estimator.isSilent || blocksNewFlows;
  return {
    ...counts,
    // The estimator's own counts can begin anew during a scan, so the loss is judged from all probes.
    isLossy: judgeLoss(counts, { sent: 0, lost: 0 }) === "loss",
    blocksNewFlows,
    newFlowLossRatio: faults.find(({ what }) => what === "new-flows")?.shareRatio,
    badPaths: paths && badPathFigures(paths, Math.max(1, lostFirstProbes) / counts.newFlows),
    ...largePacketFigures(estimator.sizes),
    tcp: tcp === "blocked" && !isTcpBlocked ? "unknown" : tcp,
    tcpFailure: tcp === "blocked" && isTcpBlocked ? tcpFailure : undefined,
    ports: (paths?.what === "dead-paths" || counts.lost === counts.sent) && ports.length > 0 ? ports : undefined,
  };
}

/** The share of dead paths comes from the first probes of all flows, because the estimator may have kept only the last few. */
function badPathFigures({ what, shareRatio = 0, lossRatio = 0 }: LinkFault, firstProbeLossRatio: number) {
  return { shareRatio: what === "dead-paths" ? Math.min(1, firstProbeLossRatio / lossRatio) : shareRatio, lossRatio };
}

/** A scan is too short to find the size from which a partial loss begins, so it gives either a size or a share. */
function largePacketFigures({ fault, lossRatio, isInDoubt, passingBytes }: PacketSizes) {
  if (fault !== undefined && fault.shareRatio === undefined) return { packetBytes: fault.packetBytes };
  if (lossRatio !== undefined) return { largePacketLossRatio: lossRatio };
  return { packetBytes: isInDoubt ? undefined : passingBytes };
}

/** Passes all operations on to a network, and counts and times the small probes. */
class ProbeTally implements ScanNetwork {
  /** `rttUs` is undefined for a lost probe. */
  readonly #probes: { atMs: number; flow: ScanFlow | undefined; rttUs: number | undefined }[] = [];

  constructor(
    private readonly network: ScanNetwork,
    private readonly clock: Pick<Clock, "monoMs" | "nowMs">,
  ) {}

  get hasReply(): boolean {
    return this.#probes.some(({ rttUs }) => rttUs !== undefined);
  }

  openFlow: ScanNetwork["openFlow"] = (target) => this.network.openFlow(target);
  handshake: ScanNetwork["handshake"] = (to) => this.network.handshake(to);
  replaceRegularPort: ScanNetwork["replaceRegularPort"] = (target) => this.network.replaceRegularPort(target);

  probe: ScanNetwork["probe"] = async (target, probe) => {
    const [atMs, startMs] = [this.clock.nowMs(), this.clock.monoMs()];
    const isAnswered = await this.network.probe(target, probe);
    const { flow, bytes } = probe;
    if (isAnswered === undefined || bytes !== undefined) return isAnswered;
    this.#probes.push({ atMs, flow, rttUs: isAnswered ? (this.clock.monoMs() - startMs) * 1_000 : undefined });
    return isAnswered;
  };

  /** Leaves out the losses that a stall of the peer's sidecar explains. */
  figures(stalls: PeerStalls) {
    const counted = this.#probes.filter(({ atMs, rttUs }) => rttUs !== undefined || !stalls.includes(atMs));
    const answered = counted.filter(({ rttUs }) => rttUs !== undefined);
    const probesByFlow = Map.groupBy(
      counted.toSorted((a, b) => a.atMs - b.atMs),
      ({ flow }) => flow,
    );
    probesByFlow.delete(undefined);
    const flows = [...probesByFlow.values()];
    return {
      sent: counted.length,
      lost: counted.length - answered.length,
      newFlows: flows.length,
      answeredNewFlows: flows.filter((probes) => probes.some(({ rttUs }) => rttUs !== undefined)).length,
      lostFirstProbes: flows.filter(([first]) => first?.rttUs === undefined).length,
      rttUs: median(answered.map(({ rttUs }) => rttUs)),
    };
  }
}
