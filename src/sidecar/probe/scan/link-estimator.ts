/**
 * Estimates the state of one link from sliding counts of its probes, and says whether more probes would help. Each
 * `judge` derives all faults afresh, so none outlasts its evidence. It does no I/O and reads no clock.
 *
 *   loss           Small probes, both regular and of the scan, are lost (loss.ts).
 *   bad paths      Flows that lost a probe lose more on a retry than other flows. Switches choose paths by the ports.
 *   new flows      The first probes of flows are lost, while flows with a reply lose nothing (new-flows.ts).
 *   large packets  Large probes are lost more often than small ones (packet-sizes.ts).
 *   TCP            Handshakes fail, while probes pass.
 */
import {
  BAD_LINK_LOSS_RATIO,
  type EarlierLoss,
  exceedsLoss,
  judgeLoss,
  MIN_LOSSES_FOR_FAULT,
  MIN_PROBES_FOR_USUAL_LOSS,
  RECOVERED_LOSS_RATIO,
  type ScanResult,
} from "../../../beacon/diagnosis/detect/loss.js";
import {
  EVIDENCE_FOR_DOUBT,
  evidenceOfMoreLoss,
  InterruptionFilter,
  type LossCounts,
  lossRatioOf,
  LossWindow,
  MIN_INTERRUPTION_PROBES,
} from "../../../beacon/diagnosis/detect/loss-window.js";
import type { FaultCode, LinkFault } from "../../../beacon/records/record.js";
import { Comparison } from "./comparison.js";
import { type FlowHistory, NewFlows } from "./new-flows.js";
import { PacketSizes } from "./packet-sizes.js";
import { PeerStalls } from "./peer-stalls.js";
import { RateLimitGuard } from "./rate-limit-guard.js";
import { Run } from "./run.js";
import type { Handshake } from "./scan-network.js";

export interface SmallProbe {
  /** A flow of the scan has a `first` probe and some `later` ones. A `retry` uses a flow that has lost a probe. */
  kind: "regular" | "first" | "later" | "retry";
  /** The default is `answered`, as for the regular probes. */
  history?: FlowHistory;
  isLost: boolean;
  /** The probe was sent at this time, in Unix milliseconds. */
  atMs: number;
  isFast: boolean;
  /** True if the probe was sent between retries. */
  isControl?: boolean;
}

/** The most probes over which loss is measured. A loss of 0.1 % loses eight, and an idle link needs under two hours. */
export const LOSS_WINDOW_PROBES = 8_000;
/**
 * The suspicion of loss is a CUSUM: each lost probe adds 1, and each probe subtracts twice the usual loss, but at least
 * this drift. On a clean network, one lost probe is thus followed by 1,000 fast ones, or by four minutes of waiting.
 */
const MIN_SUSPICION_DRIFT = { fast: 0.0004, slow: 0.0013 };
/** The highest loss that counts as usual. It is assumed until the node's links have been measured. */
const MAX_USUAL_LOSS_RATIO = 0.003;
/** The suspicion from which a link has each kind of doubt. A sign needs more than the two probes that a hiccup can cost. */
const SUSPICION = { hint: 0.6, sign: 2.7, max: 4 };
/** Loss is named only after this many scan probes, which can show that only some paths have it. */
const MIN_PROBES_TO_RULE_OUT_PATHS = 40;
const MIN_RETRIES_FOR_BAD_PATHS = 20;
/** The comparison of paths begins anew this many scan probes after the last lost retry. */
const PROBES_TO_DISMISS_PATHS = 150;
/** Paths with at least this loss count as dead, and stay so down to the second ratio. */
export const DEAD_PATH_LOSS_RATIO = { begin: 0.5, end: 0.4 };
/** If lossy paths cost the whole link more than this, the link is bad and the fault is `loss`. */
const MAX_LOSSY_PATHS_MEAN_LOSS_RATIO = 0.04;
/** The heaviest loss whose end is examined. The slow pace shows the end of a heavier one within a minute. */
const MAX_EXAMINED_LOSS_RATIO = 0.15;
/** Below this loss, a link that cannot be examined ends its fault on less evidence. It would otherwise need many minutes. */
const SLOW_TO_END_LOSS_RATIO = 0.03;
/** The fault `new-flows` needs this many failed flows in a row, and ends after the second number has passed. */
const NEW_FLOWS = { failedToBegin: 24, passedToEnd: 3, failedForDoubt: 2 };
/** If only a share of the flows fails, a run of passing ones that is this unlikely ends the doubt, or the fault. */
const PASSING_RUN_CHANCE = { doubt: 0.01, end: 1e-6 };
/** This many first probes that are lost at the slow pace start an examination. */
const SLOW_FLOW_LOSSES_FOR_DOUBT = 2;
/** This many of them show that the loss is real, and does not come from a rate limit that the scan has tripped. */
const SLOW_FLOW_LOSSES_TO_CONFIRM = 3;
const BLOCKED_HANDSHAKES_FOR_FAULT = 8;
/** The most loss at which failed handshakes count as a fault of TCP. With more, they can all fail by chance. */
const MAX_LOSS_RATIO_FOR_TCP_FAULT = 0.2;
/** The regular flow is stuck if it has lost this many probes in a row, while that many new flows have passed. */
const STUCK_FLOW = { lost: 6, passedFlows: 2 };
/** The lost regular probes that mean silence, if other flows have passed. The scan needs that long to try several more. */
const SILENT_PROBES_ON_DEAD_FLOW = 24;

export class LinkEstimator {
  /** The small probes since the link's loss rate last changed, without retries and interruptions. */
  readonly counts = new LossWindow(LOSS_WINDOW_PROBES);
  readonly passed = { probes: 0, flows: 0, largeProbes: 0, handshakes: 0 };
  /** Every fault that `judge` has ever returned. */
  readonly found = new Set<FaultCode>();
  readonly sizes = new PacketSizes();
  readonly newFlows = new NewFlows();
  readonly guard = new RateLimitGuard();
  readonly peerStalls = new PeerStalls();
  /** The result of the last `judge`. */
  faults: readonly LinkFault[] = [];
  /** The time of the newest regular probe that was lost. */
  regularLostAtMs = -Infinity;
  /** The usual loss of the node's links (`usualLossOf`), which the owner keeps up to date. */
  usual: LossCounts = { sent: 0, lost: 0 };
  readonly #streams = { regular: new InterruptionFilter(this.counts), scan: new InterruptionFilter(this.counts) };
  readonly #paths = new Comparison();
  readonly #runs = { probes: new Run(), regular: new Run(), flows: new Run(), handshakes: new Run() };
  /** The scan's failures wait here for the next reply, and are dropped if the peer was silent or stalled instead. */
  #unconfirmed: { atMs: number; count: () => void }[] = [];
  /** The end of the last silence. A probe that was sent before it can time out after it, and does not count. */
  #silentUntilMs = 0;
  #regularLostSinceReply = MIN_INTERRUPTION_PROBES;
  #flowsPassedSinceRegularReply = 0;
  #repliedAtMs = { any: 0, fast: -Infinity };
  #suspicion = 0;
  #scanProbes = { sinceSuspicion: 0, sinceLostRetry: Infinity };

  /** True if the peer has not replied yet, or has stopped replying. */
  get isSilent(): boolean {
    const isOnlyRegularDown = this.#flowsPassedSinceRegularReply > 0;
    return this.#regularLostSinceReply >= (isOnlyRegularDown ? SILENT_PROBES_ON_DEAD_FLOW : MIN_INTERRUPTION_PROBES);
  }

  get passingSinceMs(): ScanResult["passingSinceMs"] {
    const [{ probes, handshakes }, { run }] = [this.#runs, this.sizes];
    return { probes: probes.passingSinceMs, largeProbes: run.passingSinceMs, handshakes: handshakes.passingSinceMs };
  }

  get repliedAtMs(): number {
    return this.#repliedAtMs.any;
  }

  get regularLostInRow(): number {
    return this.#runs.regular.failed;
  }

  get isRegularFlowDown(): boolean {
    return this.#runs.regular.failed >= MIN_INTERRUPTION_PROBES;
  }

  /** True if only the flow of the regular probes is dropped, as by a stale entry of a firewall. */
  get isRegularFlowStuck(): boolean {
    const isStuck =
      this.#runs.regular.failed >= STUCK_FLOW.lost && this.#flowsPassedSinceRegularReply >= STUCK_FLOW.passedFlows;
    return isStuck && !this.isSilent && !this.has("loss");
  }

  get areNewFlowsFailing(): boolean {
    return this.#runs.flows.failed > NEW_FLOWS.failedForDoubt;
  }

  /** True while flows that lost a probe are worth retrying. */
  get arePathsSuspect(): boolean {
    return this.#hasBadPaths || this.#arePathsInDoubt;
  }

  get isTcpInDoubt(): boolean {
    const isExplained = this.arePathsSuspect || this.areNewFlowsFailing || this.guard.isPaused;
    const isLossy = lossRatioOf(this.counts) > MAX_LOSS_RATIO_FOR_TCP_FAULT;
    return this.#runs.handshakes.failed > 0 && !this.has("tcp") && !isExplained && !isLossy;
  }

  /**
   * Says whether more probes would help. A `hint` is a loss that a hiccup could explain. A `sign` is anything that can
   * begin, change or end a fault.
   */
  get doubt(): "hint" | "sign" | undefined {
    if (this.isSilent) return undefined;
    const { flows } = this.#runs;
    // A partial failure ends at the slow pace, because a rate limit would prolong it at the fast one.
    if (this.has("new-flows")) return flows.passed > 0 && this.#failingShareRatio === undefined ? "sign" : undefined;
    const isSign =
      flows.failed >= NEW_FLOWS.failedForDoubt ||
      this.isTcpInDoubt ||
      (this.newFlows.slowPaceLosses >= SLOW_FLOW_LOSSES_FOR_DOUBT &&
        this.#chanceOfPassingFlows >= PASSING_RUN_CHANCE.doubt) ||
      (this.isRegularFlowDown ? !this.#hasBadPaths : this.sizes.isInDoubt) ||
      (this.#hasBadPaths ? this.#arePathsChanging : this.#arePathsInDoubt || this.#isLossChanging) ||
      this.#suspicion >= SUSPICION.sign;
    if (isSign) return "sign";
    const isClean =
      2 * this.#usualRatio(2) < MIN_SUSPICION_DRIFT.fast && lossRatioOf(this.usual) < MAX_USUAL_LOSS_RATIO;
    return isClean && this.#suspicion > SUSPICION.hint ? "hint" : undefined;
  }

  has(...codes: FaultCode[]): boolean {
    return this.faults.some(({ what }) => codes.includes(what));
  }

  /** Begins with an earlier scan's counts. Their losses are spread evenly, so that they show no change of the rate. */
  resume({ sent, lost, sinceMs, fault }: EarlierLoss): void {
    for (let probe = Math.max(0, sent - LOSS_WINDOW_PROBES); probe < sent; probe += 1)
      this.counts.add((probe * lost + (sent >> 1)) % sent < lost, sinceMs);
    if (fault !== undefined) this.faults = [fault];
  }

  /** Counts a small probe. The probes of the scan must be added in the order in which they were sent. */
  add(probe: SmallProbe): void {
    const { kind, isLost, isFast, atMs } = probe;
    if (kind !== "regular") return this.#confirm(isLost, isFast, atMs, () => this.#count(probe));
    this.#runs.regular.add(isLost, atMs);
    if (!this.isRegularFlowDown) this.#flowsPassedSinceRegularReply = 0;
    if (isLost) [this.#regularLostSinceReply, this.regularLostAtMs] = [this.#regularLostSinceReply + 1, atMs];
    else this.addReply(atMs);
    this.#count(probe);
  }

  /** Notes that the peer is not silent, without counting a probe. */
  addReply(atMs: number): void {
    this.#confirm(false, false, atMs, () => {});
  }

  /** Counts a probe that `sizes.next` has asked for. */
  addSized(bytes: number, isLost: boolean, atMs: number): void {
    if (!isLost && bytes > 0) this.passed.largeProbes += 1;
    // A bad link also loses large probes, which is no reason to send more of them.
    if (isLost && this.has("loss") && !this.sizes.isInDoubt && this.sizes.fault === undefined) return;
    this.#confirm(isLost, false, atMs, () => this.sizes.add(bytes, isLost, atMs));
  }

  addHandshake(result: Handshake, atMs: number): void {
    const count = (): void => this.#runs.handshakes.add(result === "blocked", atMs);
    if (result === "blocked") return this.#confirm(true, false, atMs, count);
    if (result === "unknown") return;
    this.passed.handshakes += 1;
    count();
  }

  /**
   * Takes back the losses that a stall of the peer's sidecar explains. Call it before counting the reply that shows
   * the stall, whose probe was sent at `sentAtMs`.
   */
  onPeerStall(sentAtMs: number, nowMs: number): void {
    this.peerStalls.add(sentAtMs, nowMs);
    this.#streams.regular.forget(this.peerStalls.includes);
    this.guard.forget(this.peerStalls.includes);
    // The peer has not banned this node, even if it fell silent at the fast pace.
    if (this.isSilent) this.#repliedAtMs.fast = -Infinity;
  }

  /** Notes that the regular probes have moved to another flow. */
  onNewRegularFlow(): void {
    this.#runs.regular.failed = MIN_INTERRUPTION_PROBES;
  }

  /** Drops the suspicion of loss, because the scans of this node may have caused it. */
  calm(): void {
    this.#suspicion = 0;
  }

  /**
   * Derives the link's faults from the counts. If `canExamine` is true, a loss waits for the scan probes that tell it
   * from bad paths. Otherwise a small one ends on less evidence, because no examination can supply more.
   */
  judge(canExamine = true): readonly LinkFault[] {
    this.counts.followChange(
      !canExamine && this.has("loss", "slight-loss") && lossRatioOf(this.counts) < SLOW_TO_END_LOSS_RATIO,
    );
    this.sizes.judge();
    const found = this.#judgeNewFlows() ?? [this.#judgePaths() ?? this.#judgeLoss(canExamine), this.#judgeTcp()];
    if (this.sizes.fault !== undefined) found.push({ what: "large-packets", ...this.sizes.fault });
    this.faults = found.flatMap((fault) => {
      if (fault === undefined) return [];
      this.found.add(fault.what);
      const known = this.faults.find(({ what }) => what === fault.what);
      return { ...fault, sinceMs: known?.sinceMs ?? fault.sinceMs };
    });
    // A suspicion ends when the window has dropped the lost probes that raised it.
    this.#suspicion = Math.min(this.#suspicion, this.counts.lost);
    return this.faults;
  }

  #confirm(hasFailed: boolean, isFast: boolean, atMs: number, count: () => void): void {
    if (hasFailed) {
      if (!this.isSilent && atMs >= this.#silentUntilMs) this.#unconfirmed.push({ atMs, count });
      return;
    }
    const replied = this.#repliedAtMs;
    if (this.isSilent) {
      this.#unconfirmed = [];
      this.#silentUntilMs = atMs;
      // A peer that fell silent at the fast pace may have banned this node.
      if (replied.any - replied.fast < 2_000) this.guard.suspectLimit(atMs);
      replied.fast = -Infinity;
      this.calm();
    }
    replied.any = atMs;
    if (isFast && !this.isRegularFlowDown) replied.fast = atMs;
    this.#regularLostSinceReply = 0;
    for (const earlier of this.#unconfirmed.splice(0)) if (!this.peerStalls.includes(earlier.atMs)) earlier.count();
    count();
  }

  #count(probe: SmallProbe): void {
    const { kind, history = "answered", isLost, isFast, isControl, atMs } = probe;
    const [isRegular, isRetry] = [kind === "regular", kind === "retry"];
    const isOutage = isRegular && this.isRegularFlowDown;
    const isKnownToLose =
      this.#hasBadPaths || this.has("loss", "slight-loss") || this.counts.lost > MIN_LOSSES_FOR_FAULT;
    const isPartial = this.#failingShareRatio !== undefined;
    // The loss of such a probe is the known fault, and neither a loss of the link nor a rate limit.
    const isExplained = isPartial && (history === "fresh" || history === "unanswered");
    if (!isOutage && !this.#hasBadPaths) this.newFlows.add({ history, isLost, isFast, atMs }, isPartial);
    if (history === "fresh" && isLost && !isFast && this.newFlows.slowPaceLosses >= SLOW_FLOW_LOSSES_TO_CONFIRM)
      this.guard.confirm(atMs);
    if (!isOutage && !isExplained && this.guard.add({ isLost, isFast, isRetry, atMs }, isKnownToLose)) {
      this.counts.clear();
      if (!isPartial) this.newFlows.clear();
      this.calm();
    }
    if (!isRegular) this.#scanProbes.sinceSuspicion = this.#suspicion > 0 ? this.#scanProbes.sinceSuspicion + 1 : 0;
    if (!isRegular) this.#scanProbes.sinceLostRetry = isRetry && isLost ? 0 : this.#scanProbes.sinceLostRetry + 1;
    this.#runs.probes.add(isLost, atMs);
    if (isRetry) return this.#paths.tested.add(isLost, atMs);
    if (isControl === true) this.#paths.controls.add(isLost, atMs);
    if (kind === "first") this.#runs.flows.add(isLost, atMs);
    if (!isLost) this.passed.probes += 1;
    if (!isLost && kind === "first") this.passed.flows += 1;
    if (!isLost && kind === "first" && this.isRegularFlowDown) this.#flowsPassedSinceRegularReply += 1;
    // The regular probes take one path, which says nothing about a link whose paths differ.
    if ((isRegular && this.#hasBadPaths) || isExplained) return;
    const losses = this.#streams[isRegular ? "regular" : "scan"].add(isLost, atMs);
    const drift = Math.max(2 * this.#usualRatio(1), MIN_SUSPICION_DRIFT[isFast ? "fast" : "slow"]);
    const isKnown = this.has("loss", "slight-loss") || this.#hasBadPaths;
    this.#suspicion = isKnown ? 0 : Math.min(SUSPICION.max, Math.max(0, this.#suspicion + losses - drift));
  }

  /** Returns a lower confidence bound, so that a few lost probes do not become usual. */
  #usualRatio(deviations: number): number {
    const { sent, lost } = this.usual;
    if (sent < MIN_PROBES_FOR_USUAL_LOSS) return MAX_USUAL_LOSS_RATIO;
    return Math.min(MAX_USUAL_LOSS_RATIO, Math.max(0, lost - deviations * Math.sqrt(lost)) / Math.max(1, sent));
  }

  /** Undefined unless the link has the fault `new-flows`, and some new flows pass. */
  get #failingShareRatio(): number | undefined {
    return this.faults.find(({ what }) => what === "new-flows")?.shareRatio;
  }

  /** The probability that the newest flows would all have passed during the fault `new-flows`. */
  get #chanceOfPassingFlows(): number {
    const hasFault = this.has("new-flows");
    const shareRatio = hasFault ? (this.#failingShareRatio ?? 1) : this.newFlows.shareRatio;
    return (1 - shareRatio) ** this.#runs.flows.passed;
  }

  get #hasBadPaths(): boolean {
    return this.has("dead-paths", "lossy-paths");
  }

  get #arePathsInDoubt(): boolean {
    const { tested, isSuspicious } = this.#paths;
    // The first retries have too few controls, so they are compared with all probes of the link.
    const isEarly = tested.sent < 3 * MIN_RETRIES_FOR_BAD_PATHS;
    return isSuspicious || (isEarly && evidenceOfMoreLoss(tested, this.counts) >= EVIDENCE_FOR_DOUBT);
  }

  get #arePathsChanging(): boolean {
    const { trend } = this.#paths.tested;
    return this.has("dead-paths") ? trend === "falling" : trend !== undefined || this.counts.trend === "rising";
  }

  get #isLossChanging(): boolean {
    const { sent, lost, trend, isFull } = this.counts;
    const canBeGood = (lost - 2 * Math.sqrt(lost)) / sent < RECOVERED_LOSS_RATIO && !isFull;
    if (this.has("loss")) return canBeGood || (trend === "falling" && lost / sent < MAX_EXAMINED_LOSS_RATIO);
    const canBeBad = lost >= MIN_LOSSES_FOR_FAULT && (lost + 2 * Math.sqrt(lost)) / sent >= BAD_LINK_LOSS_RATIO;
    return (canBeBad && !isFull) || (this.has("slight-loss") && trend !== undefined);
  }

  #judgeNewFlows(): (LinkFault | undefined)[] | undefined {
    const { failed, passed, sinceMs } = this.#runs.flows;
    const { newFlows } = this;
    const [hadFault, wasPartial] = [this.has("new-flows"), this.#failingShareRatio !== undefined];
    const hasEnded = passed >= NEW_FLOWS.passedToEnd && this.#chanceOfPassingFlows < PASSING_RUN_CHANCE.end;
    if ((hadFault && hasEnded) || this.#hasBadPaths) newFlows.clear();
    const canBegin = !this.isRegularFlowDown && !this.guard.isPaused;
    const isPartial = wasPartial
      ? !newFlows.isRefuted
      : canBegin &&
        newFlows.isProven &&
        !this.#arePathsInDoubt &&
        this.#chanceOfPassingFlows >= PASSING_RUN_CHANCE.doubt;
    if (isPartial && !wasPartial) {
      this.counts.clear();
      this.calm();
    }
    if (isPartial)
      return [{ what: "new-flows", sinceMs: newFlows.sinceMs ?? sinceMs, shareRatio: newFlows.shareRatio }];
    const isTotal = hadFault && !wasPartial ? !hasEnded : canBegin && failed >= NEW_FLOWS.failedToBegin;
    return isTotal ? [{ what: "new-flows", sinceMs }] : undefined;
  }

  #judgePaths(): LinkFault | undefined {
    const { tested, controls } = this.#paths;
    if (this.#scanProbes.sinceLostRetry > PROBES_TO_DISMISS_PATHS)
      for (const stale of [tested, controls]) stale.clear();
    if (!this.#paths.judge(this.#hasBadPaths)) {
      // The losses of repaired paths must not linger as a loss of the whole link.
      if (this.#hasBadPaths && lossRatioOf(tested) < lossRatioOf(this.counts)) this.counts.clear();
      return undefined;
    }
    const isEarly = tested.sent < MIN_RETRIES_FOR_BAD_PATHS || this.guard.isPaused || this.areNewFlowsFailing;
    if (isEarly && !this.#hasBadPaths) return undefined;
    const lossRatio = lossRatioOf(tested);
    const isDead = lossRatio >= DEAD_PATH_LOSS_RATIO[this.has("dead-paths") ? "end" : "begin"];
    if (!isDead && exceedsLoss(controls, MAX_LOSSY_PATHS_MEAN_LOSS_RATIO, this.has("loss"), 1e-3)) return undefined;
    const shareRatio = Math.min(1, Math.max(1, controls.lost) / controls.sent / lossRatio);
    return { what: isDead ? "dead-paths" : "lossy-paths", sinceMs: tested.sinceMs ?? 0, shareRatio, lossRatio };
  }

  #judgeLoss(canExamine: boolean): LinkFault | undefined {
    const { counts } = this;
    const before = this.faults.find(({ what }) => what.endsWith("loss") || what.endsWith("paths"));
    const what = judgeLoss(counts, this.usual, before?.what);
    if (what === undefined) return undefined;
    const fault = { what, sinceMs: counts.sinceMs ?? 0, lossRatio: lossRatioOf(counts) };
    if (what === before?.what || before?.what === "loss") return fault;
    const arePathsOpen = this.#arePathsInDoubt || this.#scanProbes.sinceSuspicion < MIN_PROBES_TO_RULE_OUT_PATHS;
    const isEarly =
      this.guard.isPaused ||
      counts.trend === "falling" ||
      this.areNewFlowsFailing ||
      (canExamine && this.newFlows.isSuspected) ||
      (before === undefined && canExamine && arePathsOpen && this.#suspicion > 0);
    return !isEarly ? fault : before?.what === "slight-loss" ? before : undefined;
  }

  #judgeTcp(): LinkFault | undefined {
    const { failed, sinceMs } = this.#runs.handshakes;
    const isFound = failed >= BLOCKED_HANDSHAKES_FOR_FAULT && (this.has("tcp") || this.isTcpInDoubt);
    return isFound ? { what: "tcp", sinceMs } : undefined;
  }
}
