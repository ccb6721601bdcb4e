/**
 * Decides when this node's links are scanned (link-scan.ts): every two minutes, and at once if steady probes are lost,
 * if Consul reports the peer as failed, or if the peer asks for it.
 *
 * A new fault on one link puts all of the node's links in doubt. The scanner then sweeps them: it scans each one and
 * asks each peer to scan back. Within seconds the diagnosis knows which links share the fault, and has a second
 * signature for it.
 */
import type { ScanResult } from "../../../beacon/diagnosis/detect/loss.js";
import type { ProbeSample } from "../../../beacon/quality/statistics.js";
import { LinkScan } from "./link-scan.js";
import { PROBES_PER_ROUND, RoundScheduler, type RoundSchedulerDeps } from "./round-scheduler.js";
import { MAX_REQUESTED_SCAN_ROUNDS, type ScanTarget, STEADY_FLOW } from "./scan-network.js";

export interface ScannerDeps extends RoundSchedulerDeps {
  /** This is the time between two regular probes to one peer. */
  intervalMs: number;
  /** Runs after each scan. It gets the error if the scan could not run, for example because no source port was free. */
  onResult(error?: Error): void;
}

interface ScannedLink {
  scan: LinkScan;
  /** This controller aborts the link's running scans when the peer stops being a target. */
  ending: AbortController;
  isChecking: boolean;
  isBursting: boolean;
  /** The monotonic time at which an extra check is due, ahead of the routine one. It is Infinity if none is wanted. */
  dueMs: number;
  /** The delay before a check is retried. It doubles while the peer is unresponsive. */
  retryMs: number;
  /**
   * The next check asks the peer to scan the link from its side with this many rounds of probes. The field is absent
   * for a routine check.
   */
  askRounds?: number;
  /** When the peer last asked for a scan, on the monotonic clock. */
  askedAtMs: number;
  /** The field is true while the link is being scanned because one of this node's links has a new fault. */
  isSwept: boolean;
  lostInRow: number;
}

/** With this many regular probes between two routine checks, the checks add less than 50 % to a link's traffic. */
const REGULAR_PROBES_BETWEEN_CHECKS = 120;
const MIN_CHECK_INTERVAL_MS = 120_000;
const FIRST_RETRY_MS = 5_000;
/**
 * At most this often, a node scans all its links after a new fault (a sweep), or scans one link at the peer's request.
 */
const SWEEP_INTERVAL_MS = 30_000;
/**
 * A scan of all links after a new fault (a sweep) sends enough probes that the suspected loss would lose this many on
 * each link, and EXPECTED_SWEEP_LOSSES_TOTAL on all links together.
 */
const EXPECTED_SWEEP_LOSSES_PER_LINK = 5;
const EXPECTED_SWEEP_LOSSES_TOTAL = 30;
/** The request that a peer scan the link from its side is sent three times, since the link might lose packets. */
const SCAN_BACK_REQUEST_PROBES = [{ flow: STEADY_FLOW }, { flow: STEADY_FLOW }, { flow: STEADY_FLOW }];
/** This many lost regular probes in a row are an interruption. The link is checked when one starts and when it ends. */
const MIN_INTERRUPTION_PROBES = 3;

export class Scanner {
  /** The round scheduler is public, so that on-demand scans share its rate limit. */
  readonly rounds: RoundScheduler;
  readonly #links = new Map<string, ScannedLink>();
  readonly #checkIntervalMs: number;
  #inboundOnlyPeers: readonly ScanTarget[] = [];
  #nextRoutineCheckMs: number;
  #allLinksScannedAtMs = -Infinity;

  constructor(private readonly deps: ScannerDeps) {
    this.rounds = new RoundScheduler(deps);
    this.#checkIntervalMs = Math.max(MIN_CHECK_INTERVAL_MS, REGULAR_PROBES_BETWEEN_CHECKS * deps.intervalMs);
    this.#nextRoutineCheckMs = deps.clock.monoMs() + this.#checkIntervalMs * (0.5 + deps.random() / 2);
  }

  /**
   * Replaces the targets, and keeps the scans of those whose address is unchanged. `callers` are peers that probe this
   * node without being targets, as in a large cluster. After a new fault, they too are asked to scan their link to this
   * node.
   */
  setTargets(targets: readonly ScanTarget[], callers: readonly ScanTarget[] = []): void {
    this.#inboundOnlyPeers = callers;
    for (const [id, { scan, ending }] of this.#links) {
      const { address, port } = scan.target;
      if (targets.some((target) => target.id === id && target.address === address && target.port === port)) continue;
      ending.abort();
      this.#links.delete(id);
    }
    for (const target of targets) {
      const link = this.#links.get(target.id) ?? this.#addLink(target);
      const before = link.scan.target;
      if (before.isFailed !== target.isFailed || before.mtu !== target.mtu) this.#checkSoon(link, 0);
      link.scan.target = target;
    }
    this.rounds.setSteadyRate((targets.length * 1_000) / this.deps.intervalMs);
  }

  /** Counts the outcome of a regular probe, and starts a scan of the link if the outcome calls for one. */
  onSample(id: string, { outcome, sequence, sentAtMs }: ProbeSample): void {
    const link = this.#links.get(id);
    if (link === undefined || outcome === "late" || outcome === "duplicate") return;
    const { scan, lostInRow } = link;
    const isLost = outcome === "lost";
    link.lostInRow = isLost ? lostInRow + 1 : 0;
    // An interruption counts as one lost probe, however long it is.
    if (!scan.hasBadPaths && link.lostInRow <= 1) scan.loss.add(1, Number(isLost), sentAtMs);
    const hasChanged = isLost ? link.lostInRow === MIN_INTERRUPTION_PROBES : lostInRow >= MIN_INTERRUPTION_PROBES;
    if (hasChanged || (sequence === 0 && !isLost)) this.#checkSoon(link);
    this.#startDueScans(link);
  }

  /**
   * Handles a peer's request that this node scan their link. It checks the link, and if `rounds` is more than 1 also
   * measures its loss with that many rounds of probes.
   */
  onScanRequest(id: string, rounds: number): void {
    const link = this.#links.get(id);
    const nowMs = this.deps.clock.monoMs();
    if (link === undefined || nowMs - link.askedAtMs < SWEEP_INTERVAL_MS) return;
    link.askedAtMs = nowMs;
    this.#scheduleScan(link, rounds, 0);
  }

  /** Starts the checks that are due. The owner calls it every few seconds. */
  tick(): void {
    const nowMs = this.deps.clock.monoMs();
    // All links are checked together, so that they share one set of source ports.
    const isRoutine = nowMs >= this.#nextRoutineCheckMs;
    if (isRoutine) this.#nextRoutineCheckMs = nowMs + this.#checkIntervalMs;
    for (const link of this.#links.values()) {
      if (isRoutine) link.dueMs = 0;
      this.#startDueScans(link);
    }
  }

  /** Returns each link's scan result, keyed by target ID. */
  results(): Map<string, ScanResult> {
    const results = new Map<string, ScanResult>();
    for (const [id, { scan, isBursting }] of this.#links) results.set(id, { isBursting, ...scan.result() });
    // Links that are still being scanned count as undecided only if some link has a fault, so that a false alarm leaves
    // the cluster's health at good.
    if (![...results.values()].some(({ faults }) => faults.length > 0)) return results;
    for (const [id, result] of results) if (this.#links.get(id)?.isSwept === true) result.isUndecided = true;
    return results;
  }

  #addLink(target: ScanTarget): ScannedLink {
    const { network, clock } = this.deps;
    const ending = new AbortController();
    const link: ScannedLink = {
      scan: new LinkScan(target, {
        network,
        clock,
        rounds: this.rounds,
        signal: ending.signal,
        onSuspicion: (lossRatio) => this.#scanAllLinks(lossRatio),
      }),
      ending,
      isChecking: false,
      isBursting: false,
      // The first check is due at this time, or earlier when the peer first replies.
      dueMs: clock.monoMs() + 2 * FIRST_RETRY_MS,
      retryMs: FIRST_RETRY_MS,
      askedAtMs: -Infinity,
      isSwept: false,
      lostInRow: 0,
    };
    this.#links.set(target.id, link);
    return link;
  }

  #scanAllLinks(lossRatio: number | undefined): void {
    const nowMs = this.deps.clock.monoMs();
    if (nowMs - this.#allLinksScannedAtMs < SWEEP_INTERVAL_MS) return;
    this.#allLinksScannedAtMs = nowMs;
    const losses = Math.max(
      EXPECTED_SWEEP_LOSSES_PER_LINK,
      EXPECTED_SWEEP_LOSSES_TOTAL / Math.max(1, this.#links.size - 1),
    );
    const needed = lossRatio === undefined ? 1 : Math.max(2, Math.ceil(losses / lossRatio / PROBES_PER_ROUND));
    const rounds = Math.min(needed, MAX_REQUESTED_SCAN_ROUNDS);
    for (const link of this.#links.values()) {
      link.isSwept = true;
      this.#scheduleScan(link, rounds, rounds);
    }
    for (const caller of this.#inboundOnlyPeers) this.deps.network.exchange(caller, SCAN_BACK_REQUEST_PROBES, rounds);
  }

  #scheduleScan(link: ScannedLink, rounds: number, askRounds: number): void {
    const { scan } = link;
    // A link that already has a loss fault needs no new measurement of its loss.
    if (rounds > 1 && !scan.hasBadPaths && scan.loss.fault === undefined)
      scan.loss.beginTrial(rounds * PROBES_PER_ROUND, this.deps.clock.nowMs());
    this.#checkSoon(link, askRounds);
  }

  #checkSoon(link: ScannedLink, askRounds?: number): void {
    link.dueMs = 0;
    link.retryMs = FIRST_RETRY_MS;
    if (askRounds !== undefined) link.askRounds = Math.max(askRounds, link.askRounds ?? 0);
    this.#startDueScans(link);
  }

  #startDueScans(link: ScannedLink): void {
    if (!link.isChecking && this.deps.clock.monoMs() >= link.dueMs) void this.#checkLink(link);
    const { needsProbes, seemsRecovered } = link.scan.loss;
    if (!link.isBursting && (needsProbes || (seemsRecovered && link.lostInRow === 0))) void this.#sendProbeBurst(link);
  }

  async #checkLink(link: ScannedLink): Promise<void> {
    const { askRounds } = link;
    delete link.askRounds;
    link.isChecking = true;
    link.dueMs = Infinity;
    const outcome = await this.#withFlows(link, () => link.scan.check(askRounds ?? 0, askRounds !== undefined));
    link.isChecking = false;
    if (outcome !== "done") link.dueMs = Math.min(link.dueMs, this.deps.clock.monoMs() + link.retryMs);
    link.retryMs = outcome === "done" ? FIRST_RETRY_MS : 2 * link.retryMs;
    if (!link.ending.signal.aborted) this.#startDueScans(link);
    this.#concludeLossTrials();
  }

  async #sendProbeBurst(link: ScannedLink): Promise<void> {
    link.isBursting = true;
    await this.#withFlows(link, () => link.scan.burst());
    link.isBursting = false;
    this.#concludeLossTrials();
  }

  /**
   * Runs a scan with its extra source ports open. It never rejects: an error goes to `onResult`, and the result is
   * undefined.
   */
  async #withFlows<T>({ scan }: ScannedLink, run: () => Promise<T>): Promise<T | undefined> {
    try {
      const result = await this.deps.network.withFlows(scan.target, run);
      this.deps.onResult();
      return result;
    } catch (error) {
      this.deps.onResult(error as Error);
      return undefined;
    }
  }

  /**
   * Ends the loss measurements (trials) of all links together after the last burst of probes, because a slight loss
   * shows only in comparison with the other links.
   */
  #concludeLossTrials(): void {
    const links = [...this.#links.values()];
    if (!links.some(({ isBursting }) => isBursting)) {
      const counts = links.map(({ scan }) => scan.loss.counts);
      for (const [at, { scan }] of links.entries()) scan.loss.concludeTrial(counts.toSpliced(at, 1));
    }
    for (const link of links) link.isSwept &&= link.isChecking || link.scan.loss.isMeasuringLoss;
  }
}
