/**
 * Tests the way to one Consul member. The sidecar's scan (link-scan.ts) chooses each packet and its estimator judges
 * them, with gossip pings in the place of probes. Without pings, TCP handshakes measure the loss.
 */
import { judgeLoss, smallestVisibleLoss } from "../../beacon/diagnosis/detect/loss.js";
import { evidenceOfMoreLoss, type LossCounts, lossRatioOf } from "../../beacon/diagnosis/detect/loss-window.js";
import { FAULT_CLASSIFICATION, type FaultFigures, type KindAndLevel } from "../../beacon/diagnosis/kinds.js";
import { isLossy } from "../../beacon/diagnosis/link-issue.js";
import { median } from "../../beacon/quality/statistics.js";
import type { Clock } from "../../runtime/clock.js";
import type { ProbeEndpoint } from "../../sidecar/probe/probe-settings.js";
import { LinkScan } from "../../sidecar/probe/scan/link-scan.js";
import type { ScanFlow, ScanNetwork } from "../../sidecar/probe/scan/scan-network.js";
import type { TcpResult } from "../../sidecar/self/tcp-test.js";
import { type PingResult, SOURCE_PORTS } from "./gossip/pinger.js";
import { FLOWS_FOR_SILENCE, PingCounts } from "./ping-counts.js";

export interface MemberTestDeps {
  /** The function is absent if the command lacks the gossip key. */
  ping: ((to: ProbeEndpoint, flow: number, bytes?: number) => Promise<PingResult>) | undefined;
  handshake(to: ProbeEndpoint): Promise<{ result: TcpResult; connectMs?: number | undefined }>;
  clock: Clock;
  random: () => number;
  /** Large pings have this size. */
  mtu: number;
}

export interface MemberFault extends KindAndLevel, FaultFigures {
  /** The duration of the longest interruption. */
  silentMs?: number;
}

/** The counts are of small pings, or of TCP handshakes. */
export interface MemberFigures extends LossCounts {
  rttUs: number | undefined;
  /** The number of source ports that got a reply. */
  paths: number;
  /** The size of the largest IP packet that passed. */
  packetBytes: number | undefined;
  tcp: TcpResult;
  /** The test would have named this loss in at least half of all cases. It is undefined if too few packets were sent. */
  visibleLossRatio: number | undefined;
  /** The worst fault comes first. */
  faults: MemberFault[];
  /** True if the test has seen signs of a fault that it could neither name nor dismiss. */
  isInDoubt: boolean;
  /** True if the member replies with a gossip key that the command lacks. */
  hasOtherKey: boolean;
}

/** A member whose ack carried gossip gets no ping for this time, so that its other copies reach the cluster. */
export const GOSSIP_PAUSE_MS = 2_000;
/**
 * After this many unanswered pings, each further one is followed by the same pause. A frozen agent answers its backlog
 * when it continues, and would spend the copies of its refutation on these acks.
 */
const MAX_UNANSWERED_PINGS = 3;
/** A member that does not answer gets one packet in this time. */
const SILENT_INTERVAL_MS = 4_000;
/** The estimator compares new flows with one lasting flow, which gets one of this many steps. */
const STEPS_PER_REGULAR_PING = 10;
/** TCP and large packets are tested again after this many steps. */
const STEPS_PER_CHECK = 25;
/** The kernel repeats a lost SYN after a second, so a slower handshake has lost a packet. */
const MIN_REPEATED_SYN_MS = 950;
/** At this log-likelihood ratio, large pings are lost more often than small ones, as in the sidecar's comparison. */
const EVIDENCE_FOR_SIZE = 10;
/** The estimator needs retries of about this many lost pings to tell bad paths from even loss. */
const MIN_LOSSES_TO_RULE_OUT_PATHS = 10;
/** One hiccup of a peer can cost two pings. */
const MIN_LOSSES_FOR_DOUBT = 3;
const NO_USUAL_LOSS = { sent: 0, lost: 0 };

export class MemberTest {
  /** The error that kept a ping from being sent. */
  failure: Error | undefined;
  readonly #scan: LinkScan;
  readonly #small = new PingCounts();
  readonly #large = { sent: 0, lost: 0 };
  readonly #rttsUs: number[] = [];
  readonly #answeredFlows = new Set<number>();
  readonly #flowNumbers = new WeakMap<ScanFlow, number>();
  readonly #flows = { opened: 0, regular: 0 };
  readonly #pausedUntilMs = { gossip: 0, unanswered: 0 };
  /** The number of pings since the last reply, also those that are under way. */
  #unanswered = 0;
  #steps = 0;
  #pauses = 0;
  #tcp: TcpResult = "unknown";
  #hasOtherKey = false;

  constructor(
    private readonly gossip: ProbeEndpoint,
    private readonly deps: MemberTestDeps,
  ) {
    const network: ScanNetwork = {
      openFlow: () => Promise.resolve(this.#openFlow()),
      probe: (_target, { flow, bytes }) => this.#ping(flow && this.#flowNumbers.get(flow), bytes),
      handshake: async () => (await this.#handshake()).result,
      replaceRegularPort: () => Promise.resolve(),
    };
    const target = {
      ...gossip,
      gossip,
      mtu: deps.mtu,
      id: "",
      key: new Uint8Array(),
      isFailed: false,
    };
    this.#scan = new LinkScan(target, { network, clock: deps.clock, random: deps.random });
  }

  /** The member must get no packet before this time on the monotonic clock. */
  get pausedUntilMs(): number {
    return Math.max(this.#pausedUntilMs.gossip, this.#pausedUntilMs.unanswered);
  }

  /** Returns 2 while more packets can name a fault, 1 while they only refine its figures, and 0 if they add nothing. */
  get need(): number {
    const { estimator } = this.#scan;
    const { lost } = this.#small.counts;
    if (this.#small.isSilent || this.#hasOtherKey) return 0;
    if (estimator.sizes.fault === undefined && this.#areLargePingsSuspect) return 2;
    if (estimator.has("dead-paths", "lossy-paths")) return 1;
    if (lost < 2 || !isLossy(lossRatioOf(this.#small.counts))) return Math.min(1, lost + this.#large.lost);
    const isLossNamed = this.#hasLoss && lost >= MIN_LOSSES_TO_RULE_OUT_PATHS && !estimator.arePathsSuspect;
    return isLossNamed ? 1 : 2;
  }

  get hasFault(): boolean {
    return this.#faults().length > 0;
  }

  /** Sends at most one packet, and resolves when its fate is counted. It never rejects. */
  async step(isExtra: boolean): Promise<void> {
    const { clock, ping } = this.deps;
    const { estimator } = this.#scan;
    const step = (this.#steps += 1);
    if (this.#small.isSilent) this.#pausedUntilMs.unanswered = clock.monoMs() + SILENT_INTERVAL_MS;
    if (ping === undefined) return this.#measureByTcp();
    if (this.#unanswered >= MAX_UNANSWERED_PINGS) return this.#awaitReply();
    if (step % STEPS_PER_CHECK === 1) this.#scan.check(step === 1);
    if (step % STEPS_PER_REGULAR_PING === 0) {
      const atMs = clock.nowMs();
      const isAnswered = await this.#ping();
      if (isAnswered !== undefined) estimator.add({ kind: "regular", isLost: !isAnswered, isFast: false, atMs });
    } else await this.#scan.step(isExtra && step % 2 === 0 ? "on-demand" : "slow");
    estimator.judge(false);
  }

  figures(): MemberFigures {
    const faults = this.#faults();
    const { sizes } = this.#scan.estimator;
    const { sent, lost } = this.#small.counts;
    return {
      ...this.#small.counts,
      rttUs: median(this.#rttsUs),
      paths: this.#answeredFlows.size,
      packetBytes: sizes.fault === undefined && this.#areLargePingsSuspect ? undefined : sizes.passingBytes,
      tcp: this.#tcp,
      // A member that loses a packet becomes a suspect, and gets at least twice as many unless gossip pauses them.
      visibleLossRatio:
        sent < FLOWS_FOR_SILENCE ? undefined : smallestVisibleLoss(2 * sent - Math.min(sent, this.#pauses)),
      faults,
      isInDoubt: faults.length === 0 && this.need === 2 && (lost >= MIN_LOSSES_FOR_DOUBT || this.#areLargePingsSuspect),
      hasOtherKey: this.#hasOtherKey,
    };
  }

  /** As in `probe --scan`, loss is judged from all small packets, because the estimator's counts can begin anew. */
  get #hasLoss(): boolean {
    return this.#rttsUs.length > 0 && judgeLoss(this.#small.counts, NO_USUAL_LOSS) === "loss";
  }

  get #areLargePingsSuspect(): boolean {
    return evidenceOfMoreLoss(this.#large, this.#small.counts) >= EVIDENCE_FOR_SIZE / 2;
  }

  #faults(): MemberFault[] {
    const [{ counts: small, interruptions }, large] = [this.#small, this.#large];
    const { estimator } = this.#scan;
    if (this.#hasOtherKey && this.#rttsUs.length === 0) return [];
    if (this.#small.isSilent) {
      const isOnlyUdp = this.deps.ping !== undefined && this.#tcp === "connected";
      return [{ kind: isOnlyUdp ? "consul-port" : "no-answer", level: "bad", lossRatio: 1 }];
    }
    const lossRatio = lossRatioOf(small);
    const faults = this.#scan.faults
      .filter(({ what }) => what !== "loss" && what !== "slight-loss")
      .map(({ what, ...figures }): MemberFault => ({
        ...FAULT_CLASSIFICATION[what],
        lossRatio,
        ...figures,
      }));
    if (this.#hasLoss && !estimator.has("dead-paths", "lossy-paths", "new-flows"))
      faults.unshift({ kind: "loss", level: "bad", lossRatio });
    // Only suspects get enough pings to find the size, so the others have only a share.
    if (!estimator.has("large-packets") && evidenceOfMoreLoss(large, small) >= 2 * EVIDENCE_FOR_SIZE)
      faults.push({ kind: "large-packets", level: "bad", lossRatio, shareRatio: lossRatioOf(large) });
    if (interruptions.length === 0) return faults;
    const silentMs = Math.max(...interruptions.map(({ durationMs }) => durationMs));
    const classification = FAULT_CLASSIFICATION[interruptions.length === 1 ? "interruption" : "flapping"];
    return [...faults, { ...classification, lossRatio, interruptions: interruptions.length, silentMs }];
  }

  /** Asks the lasting flow first, because the unanswered pings may have been too large, or taken a dead path. */
  async #awaitReply(): Promise<void> {
    if (!this.#small.isSilent) this.#pausedUntilMs.unanswered = this.deps.clock.monoMs() + GOSSIP_PAUSE_MS;
    if (this.#small.isSilent && this.#steps % 2 === 0) await this.#handshake();
    else await this.#ping(this.#unanswered === MAX_UNANSWERED_PINGS ? undefined : this.#flows.opened++ % SOURCE_PORTS);
  }

  #openFlow(): ScanFlow {
    const flow = { close: () => {} };
    this.#flowNumbers.set(flow, this.#flows.opened++ % SOURCE_PORTS);
    return flow;
  }

  async #ping(newFlow?: number, bytes?: number): Promise<boolean | undefined> {
    const flow = newFlow ?? this.#flows.regular;
    this.#unanswered += 1;
    const result = await this.deps
      .ping?.(this.gossip, flow, bytes)
      .catch((error: Error) => void (this.failure = error));
    if (result === undefined) return undefined;
    if (result !== "lost") this.#unanswered = this.#pausedUntilMs.unanswered = 0;
    // An unreadable ack may carry gossip too.
    if (result === "unreadable" || (result !== "lost" && result.hasGossip)) {
      this.#pausedUntilMs.gossip = this.deps.clock.monoMs() + GOSSIP_PAUSE_MS;
      this.#pauses += 1;
    }
    if (result === "unreadable") return void (this.#hasOtherKey = true);
    const rttUs = result === "lost" ? undefined : result.rttUs;
    if (bytes === undefined) this.#countSmall(flow, rttUs);
    else if (bytes === this.deps.mtu) {
      this.#large.sent += 1;
      this.#large.lost += Number(rttUs === undefined);
    }
    if (rttUs === undefined) return false;
    // Large pings use the lasting flow, which therefore must not take a dead path.
    if (this.#answeredFlows.size === 0) this.#flows.regular = flow;
    this.#answeredFlows.add(flow);
    return true;
  }

  async #handshake(): ReturnType<MemberTestDeps["handshake"]> {
    const handshake = await this.deps.handshake(this.gossip);
    const { result } = handshake;
    // One failed handshake proves nothing about a member that answers.
    const isChance = result !== "connected" && this.#tcp === "connected" && !this.#small.isSilent;
    if (result !== "unknown" && (!isChance || this.#scan.estimator.has("tcp"))) this.#tcp = result;
    return handshake;
  }

  async #measureByTcp(): Promise<void> {
    const { result, connectMs = Infinity } = await this.#handshake();
    const isAnswered = result !== "hung" && connectMs < MIN_REPEATED_SYN_MS;
    if (result !== "unknown") this.#countSmall(this.#flows.opened++, isAnswered ? connectMs * 1_000 : undefined);
  }

  #countSmall(flow: number, rttUs: number | undefined): void {
    this.#small.add(flow, rttUs === undefined, this.deps.clock.monoMs());
    if (rttUs !== undefined) this.#rttsUs.push(rttUs);
  }
}
