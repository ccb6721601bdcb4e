/**
 * Decides when the links of this host are scanned (link-scan.ts): each one every two minutes, and at once if a steady
 * probe is lost, if Consul calls the peer failed, or if the peer asks for it.
 *
 * A new fault on one link puts all links of the host in doubt. The scanner then sweeps them, and asks each peer to scan
 * back. So the diagnosis has what it needs within seconds: which links share the fault, and a second signature for it.
 */
import type { ScanResult } from "../../../beacon/diagnosis/fault-log.js";
import type { ProbeSample } from "../../../beacon/quality/statistics.js";
import { LinkScan } from "./link-scan.js";
import { ROUND_PROBES, Rounds, type RoundsDeps } from "./rounds.js";
import { MAX_ASKED_ROUNDS, type ScanTarget, STEADY_FLOW } from "./scan-network.js";

export interface ScannerDeps extends RoundsDeps {
  /** Between two steady probes to one peer. */
  intervalMs: number;
  /** Called after each scan, with the error if it could not run, for example because no source port was free. */
  onResult(error?: Error): void;
}

interface Link {
  scan: LinkScan;
  /** Aborts when the link is dropped. */
  ending: AbortController;
  isChecking: boolean;
  isBursting: boolean;
  /** A check is wanted at this time, before the next routine one. Monotonic, as all times here. */
  dueMs: number;
  /** The wait before the next such check, which doubles while the peer is silent. */
  retryMs: number;
  /** What the next check asks of the peer. Absent if neither a sweep nor the peer wants it. */
  askRounds?: number;
  askedAtMs: number;
  /** It is part of a sweep that is not over. */
  isSwept: boolean;
  lostInRow: number;
}

/** With so many steady probes between two checks, the checks add less than half to a link's bytes. */
const PROBES_PER_CHECK = 120;
const MIN_CHECK_INTERVAL_MS = 120_000;
const FIRST_RETRY_MS = 5_000;
/** A host sweeps, and scans back for one peer, at most this often. */
const SWEEP_INTERVAL_MS = 30_000;
/** A sweep would show so many lost probes on a link with the suspected loss, and so many on all links together. */
const SWEEP_LOSSES_PER_LINK = 5;
const SWEEP_LOSSES = 30;
/** The request to scan back is sent three times, since the link may lose packets. */
const ASKING_PROBES = [{ flow: STEADY_FLOW }, { flow: STEADY_FLOW }, { flow: STEADY_FLOW }];
/** After so many lost steady probes in a row, the next reply is the end of an interruption. */
const INTERRUPTION_PROBES = 3;

export class Scanner {
  /** A scan that a user asks for shares their rate. */
  readonly rounds: Rounds;
  readonly #links = new Map<string, Link>();
  readonly #checkIntervalMs: number;
  #callers: readonly ScanTarget[] = [];
  #routineMs: number;
  #sweptAtMs = -Infinity;

  constructor(private readonly deps: ScannerDeps) {
    this.rounds = new Rounds(deps);
    this.#checkIntervalMs = Math.max(MIN_CHECK_INTERVAL_MS, PROBES_PER_CHECK * deps.intervalMs);
    this.#routineMs = deps.clock.monoMs() + this.#checkIntervalMs * (0.5 + deps.random() / 2);
  }

  /**
   * The scans of targets that are still at the same address go on. `callers`: peers that probe this host and are no
   * targets, as in a large cluster. A sweep asks them to scan back too.
   */
  setTargets(targets: readonly ScanTarget[], callers: readonly ScanTarget[] = []): void {
    this.#callers = callers;
    for (const [id, { scan, ending }] of this.#links) {
      const { address, port } = scan.target;
      if (targets.some((target) => target.id === id && target.address === address && target.port === port)) continue;
      ending.abort();
      this.#links.delete(id);
    }
    for (const target of targets) {
      const link = this.#links.get(target.id) ?? this.#add(target);
      const before = link.scan.target;
      if (before.isFailed !== target.isFailed || before.mtu !== target.mtu) this.#checkSoon(link, 0);
      link.scan.target = target;
    }
    this.rounds.setSteadyRate((targets.length * 1_000) / this.deps.intervalMs);
  }

  /** Takes note of a steady probe. */
  sampled(id: string, { outcome, sequence, sentAtMs }: ProbeSample): void {
    const link = this.#links.get(id);
    if (link === undefined || outcome === "late" || outcome === "duplicate") return;
    const { scan, lostInRow } = link;
    const isLost = outcome === "lost";
    link.lostInRow = isLost ? lostInRow + 1 : 0;
    // An interruption counts as one lost probe, however long it is.
    if (!scan.hasBadPaths && link.lostInRow <= 1) scan.loss.add(1, Number(isLost), sentAtMs);
    const hasTurned = isLost ? link.lostInRow === INTERRUPTION_PROBES : lostInRow >= INTERRUPTION_PROBES;
    if (hasTurned || (sequence === 0 && !isLost)) this.#checkSoon(link);
    this.#advance(link);
  }

  /** The peer asks this host to scan back: a check, and with more than one round a trial of that length. */
  asked(id: string, rounds: number): void {
    const link = this.#links.get(id);
    const nowMs = this.deps.clock.monoMs();
    if (link === undefined || nowMs - link.askedAtMs < SWEEP_INTERVAL_MS) return;
    link.askedAtMs = nowMs;
    this.#examine(link, rounds, 0);
  }

  /** Starts the checks that are due. The owner calls it every few seconds. */
  tick(): void {
    const nowMs = this.deps.clock.monoMs();
    // All links are checked together, so that they share one set of source ports.
    const isRoutine = nowMs >= this.#routineMs;
    if (isRoutine) this.#routineMs = nowMs + this.#checkIntervalMs;
    for (const link of this.#links.values()) {
      if (isRoutine) link.dueMs = 0;
      this.#advance(link);
    }
  }

  /** By the ID of the target. */
  results(): Map<string, ScanResult> {
    const results = new Map<string, ScanResult>();
    for (const [id, { scan, isBursting }] of this.#links) results.set(id, { isBursting, ...scan.result() });
    // A sweep that finds nothing must not take a good verdict back.
    if (![...results.values()].some(({ faults }) => faults.length > 0)) return results;
    for (const [id, result] of results) if (this.#links.get(id)?.isSwept === true) result.isUndecided = true;
    return results;
  }

  #add(target: ScanTarget): Link {
    const { network, clock } = this.deps;
    const ending = new AbortController();
    const link: Link = {
      scan: new LinkScan(target, {
        network,
        clock,
        rounds: this.rounds,
        signal: ending.signal,
        onSuspicion: (lossRatio) => this.#sweep(lossRatio),
      }),
      ending,
      isChecking: false,
      isBursting: false,
      // The first reply of the peer brings the first check forward.
      dueMs: clock.monoMs() + 2 * FIRST_RETRY_MS,
      retryMs: FIRST_RETRY_MS,
      askedAtMs: -Infinity,
      isSwept: false,
      lostInRow: 0,
    };
    this.#links.set(target.id, link);
    return link;
  }

  #sweep(lossRatio: number | undefined): void {
    const nowMs = this.deps.clock.monoMs();
    if (nowMs - this.#sweptAtMs < SWEEP_INTERVAL_MS) return;
    this.#sweptAtMs = nowMs;
    const losses = Math.max(SWEEP_LOSSES_PER_LINK, SWEEP_LOSSES / Math.max(1, this.#links.size - 1));
    const needed = lossRatio === undefined ? 1 : Math.max(2, Math.ceil(losses / lossRatio / ROUND_PROBES));
    const rounds = Math.min(needed, MAX_ASKED_ROUNDS);
    for (const link of this.#links.values()) {
      link.isSwept = true;
      this.#examine(link, rounds, rounds);
    }
    for (const caller of this.#callers) this.deps.network.exchange(caller, ASKING_PROBES, rounds);
  }

  #examine(link: Link, rounds: number, askRounds: number): void {
    const { scan } = link;
    // A burst ends with the finding: a loss that is known is not tried again.
    if (rounds > 1 && !scan.hasBadPaths && scan.loss.fault === undefined)
      scan.loss.beginTrial(rounds * ROUND_PROBES, this.deps.clock.nowMs());
    this.#checkSoon(link, askRounds);
  }

  #checkSoon(link: Link, askRounds?: number): void {
    link.dueMs = 0;
    link.retryMs = FIRST_RETRY_MS;
    if (askRounds !== undefined) link.askRounds = Math.max(askRounds, link.askRounds ?? 0);
    this.#advance(link);
  }

  #advance(link: Link): void {
    if (!link.isChecking && this.deps.clock.monoMs() >= link.dueMs) void this.#check(link);
    const { needsProbes, mayBeOver } = link.scan.loss;
    if (!link.isBursting && (needsProbes || (mayBeOver && link.lostInRow === 0))) void this.#burst(link);
  }

  async #check(link: Link): Promise<void> {
    const { askRounds } = link;
    delete link.askRounds;
    link.isChecking = true;
    link.dueMs = Infinity;
    const outcome = await this.#withFlows(link, () => link.scan.check(askRounds ?? 0, askRounds !== undefined));
    link.isChecking = false;
    if (outcome !== "done") link.dueMs = Math.min(link.dueMs, this.deps.clock.monoMs() + link.retryMs);
    link.retryMs = outcome === "done" ? FIRST_RETRY_MS : 2 * link.retryMs;
    if (!link.ending.signal.aborted) this.#advance(link);
    this.#settle();
  }

  async #burst(link: Link): Promise<void> {
    link.isBursting = true;
    await this.#withFlows(link, () => link.scan.burst());
    link.isBursting = false;
    this.#settle();
  }

  /** Never rejects. */
  async #withFlows<T>({ scan }: Link, run: () => Promise<T>): Promise<T | undefined> {
    try {
      const result = await this.deps.network.withFlows(scan.target, run);
      this.deps.onResult();
      return result;
    } catch (error) {
      this.deps.onResult(error as Error);
      return undefined;
    }
  }

  /** A slight loss shows only beside the other links, so the trials end together, after the last burst. */
  #settle(): void {
    const links = [...this.#links.values()];
    if (!links.some(({ isBursting }) => isBursting)) {
      const counts = links.map(({ scan }) => scan.loss.counts);
      for (const [at, { scan }] of links.entries()) scan.loss.conclude(counts.toSpliced(at, 1));
    }
    for (const link of links) link.isSwept &&= link.isChecking || link.scan.loss.isOnTrial;
  }
}
