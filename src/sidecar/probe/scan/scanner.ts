/**
 * Sets the pace of the scans of this node's links (link-scan.ts). This directory uses these terms:
 *
 *   slow pace     One packet every four seconds, which an idle link gets.
 *   doubt         A result that could begin, change or end a fault, but needs more probes (link-estimator.ts).
 *   examination   The fast pace of up to ten packets a second, for a link that has a doubt or whose peer asks for it.
 *                 Only two links are examined at once, in turns.
 *   sweep         An examination of this node's other links, whose peers are asked to scan back, two at a time. It
 *                 follows if several links are faulty or in doubt, because the cause may then be this node.
 */
import { mayContinue, type ScanResult, usualLossOf } from "../../../beacon/diagnosis/detect/loss.js";
import { MIN_INTERRUPTION_PROBES } from "../../../beacon/diagnosis/detect/loss-window.js";
import type { ProbeSample } from "../../../beacon/quality/statistics.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { Clock } from "../../../runtime/clock.js";
import { TokenBucket } from "../../../runtime/limits/token-bucket.js";
import { LinkScan } from "./link-scan.js";
import { PROBES_PER_REQUESTED_ROUND, type ScanNetwork, type ScanTarget } from "./scan-network.js";

export interface ScannerDeps {
  network: ScanNetwork;
  clock: Clock;
  random: () => number;
  /** Aborting this signal ends all scans. */
  signal?: AbortSignal;
  /** The time between two regular probes to one peer. */
  intervalMs: number;
  /** Runs after each attempt to open a flow. It gets the error if, for example, no source port was free. */
  onResult(error?: Error): void;
  /** Reports that the peer with this ID limits the rate, and gets only the slow pace for a day. */
  onRateLimit?(id: string): void;
}

/** All times are on the monotonic clock. */
interface ScannedLink {
  scan: LinkScan;
  /** The number of slow steps so far, which times the link's checks. They are counted during an examination too. */
  slowSteps: number;
  steppedAtMs: number;
  isExamined: boolean;
  examinedAtMs: number;
  /** Until this time, the peer or a sweep wants the link examined. */
  wantedUntilMs: number;
  askedAtMs: number;
  portChanges: TokenBucket;
  /** Until this time, a sweep examines the link. */
  sweptUntilMs: number;
  /** The end of the last rate limit that was reported, in Unix milliseconds. */
  limitedUntilMs: number;
  /** When the link's scan began, in Unix milliseconds. */
  addedAtMs: number;
}

/** The slow pace has one step for this many regular probes, but at most one in MIN_SLOW_STEP_MS. */
const REGULAR_PROBES_PER_SLOW_STEP = 4;
const MIN_SLOW_STEP_MS = 4_000;
/** This many links take their slow step together, because waking the thread costs more than a probe. */
const LINKS_PER_WAKE_UP = 3;
const SLOW_STEPS_PER_CHECK = 30;
/** These extra steps look for a good path until an interruption becomes an outage. Half of the paths can be dead. */
const STEPS_AT_INTERRUPTION = 10;
const FAST_STEP_MS = 100;
/** Even if a slow step is out of turn, it keeps this distance from the previous one. */
const MIN_FLOW_SPACING_MS = 500;
/**
 * The packets that a node may receive while its peers examine it without a sign of a fault, and those that each idle
 * link takes of them. One hiccup makes all peers examine a node, and that must not trip a limit of 100 packets a second.
 */
const CAUTIOUS_INPUT_PER_S = { total: 62, perIdleLink: 4 };
const MAX_EXAMINED_LINKS = 2;
const TURN_MS = 10_000;
const MAX_ASKED_PEERS = 2;
/**
 * A peer is asked for as many rounds as would lose EXPECTED_SWEEP_LOSSES to this node's faults, within these bounds of
 * 7 s and 30 s. If it loses a probe, it goes on by itself.
 */
const ASKED_ROUNDS = { min: 2, max: 9 };
const EXPECTED_SWEEP_LOSSES = 5;
const ROUND_MS = PROBES_PER_REQUESTED_ROUND * FAST_STEP_MS;
/** A peer's request is followed for at most this long, and at most once in MIN_REQUEST_INTERVAL_MS. */
const MAX_REQUEST_MS = 30_000;
const MIN_REQUEST_INTERVAL_MS = 60_000;
const MIN_SWEEP_INTERVAL_MS = 60_000;
const DOUBTFUL_LINKS_FOR_SWEEP = 3;
/** How often a link's regular probes may change their port. If half of the paths are dead, they need a few tries. */
const PORT_CHANGES = { perS: 1 / 600, burst: 4 };
/**
 * The budget for examinations earns this many probes for each regular probe, and saves up to MAX_BUDGET_PROBES. Hints
 * and requests leave a share of it to the signs of faults.
 */
const BUDGET_PER_REGULAR_PROBE = 2;
const MAX_BUDGET_PROBES = 90_000;
const RESERVED_BUDGET_PROBES = 9_000;

function hasFailedCheck({ scan }: ScannedLink): boolean {
  return scan.estimator.has("large-packets", "tcp");
}

/**
 * Returns whether the scan has neither confirmed nor ruled out the bad paths that an earlier scan found. Ruling them
 * out takes up to hundreds of flows, for which the slow pace would need half an hour.
 */
function hasUnconfirmedPathFault({ scan: { target, estimator }, addedAtMs }: ScannedLink): boolean {
  // While all new flows fail, more of them cannot decide anything.
  if (target.pathFault === undefined || estimator.has("new-flows")) return false;
  const passed = { sinceMs: addedAtMs, ...estimator.passed };
  return mayContinue(target.pathFault, { passed, found: [...estimator.found] });
}

export class Scanner {
  readonly #links = new Map<string, ScannedLink>();
  readonly #budget = new TokenBucket(0, MAX_BUDGET_PROBES);
  #callers: readonly ScanTarget[] = [];
  #isSlowPaceRunning = false;
  #reservations = 0;
  #reservedId: string | undefined;
  /** These peers are still to be asked to scan back, and those that were asked scan until these times. */
  #toAsk: ScanTarget[] = [];
  #asked: { scan: LinkScan | undefined; forMs: number; untilMs: number }[] = [];
  #sweptAtMs = -Infinity;

  constructor(private readonly deps: ScannerDeps) {}

  /**
   * Replaces the targets, and keeps the scans of those whose address is unchanged. `callers` are peers that probe this
   * node without being targets, as in a large cluster. A sweep asks them too.
   */
  setTargets(targets: readonly ScanTarget[], callers: readonly ScanTarget[] = []): void {
    this.#callers = callers;
    for (const [id, { scan }] of this.#links) {
      const { address, port } = scan.target;
      if (targets.some((target) => target.id === id && target.address === address && target.port === port)) continue;
      scan.close();
      this.#links.delete(id);
    }
    for (const target of targets) {
      const { scan } = this.#links.get(target.id) ?? this.#addLink(target);
      const before = scan.target;
      scan.target = target;
      if (before.isFailed !== target.isFailed || before.mtu !== target.mtu) scan.check(before.mtu !== target.mtu);
    }
    this.#budget.setRate((BUDGET_PER_REGULAR_PROBE * targets.length * 1_000) / this.deps.intervalMs, MAX_BUDGET_PROBES);
    if (!this.#isSlowPaceRunning) void this.#runSlowPace();
  }

  /** Counts the outcome of a regular probe. */
  onSample(id: string, { outcome, sentAtMs }: ProbeSample): void {
    const link = this.#links.get(id);
    if (link === undefined || outcome === "late" || outcome === "duplicate") return;
    const { scan } = link;
    const { estimator } = scan;
    estimator.add({ kind: "regular", isLost: outcome === "lost", atMs: sentAtMs, isFast: false });
    // New flows show whether only the regular flow is down, and a handshake whether the host is up.
    const { regularLostInRow: lostInRow } = estimator;
    const isEarly = lostInRow < MIN_INTERRUPTION_PROBES + STEPS_AT_INTERRUPTION;
    if (estimator.isRegularFlowDown && (isEarly || !estimator.isSilent)) this.#stepSlowly(link);
    if (lostInRow === MIN_INTERRUPTION_PROBES) scan.check();
    if (outcome === "lost" || estimator.doubt !== undefined) this.#judge(link);
  }

  /** Notes that the regular probe from `sentAtMs` has waited for the peer's sidecar until now (peer-stalls.ts). */
  onPeerStall(id: string, sentAtMs: number): void {
    this.#links.get(id)?.scan.estimator.onPeerStall(sentAtMs, this.deps.clock.nowMs());
  }

  /** Handles a peer's request that this node examine their link. The peer is not trusted to ask for little. */
  onScanRequest(id: string, rounds: number): void {
    const link = this.#links.get(id);
    const nowMs = this.deps.clock.monoMs();
    if (link === undefined || nowMs - link.askedAtMs < MIN_REQUEST_INTERVAL_MS) return;
    link.askedAtMs = nowMs;
    this.#want(link, Math.min(MAX_REQUEST_MS, rounds * ROUND_MS));
  }

  /** Stops all examinations, and all scan probes to this peer, until the returned function is called. */
  reserve(id: string): () => void {
    this.#reservations += 1;
    this.#reservedId = id;
    return () => {
      if ((this.#reservations -= 1) === 0) this.#reservedId = undefined;
    };
  }

  /** Compares the links with each other, and continues a sweep. The owner calls it every few seconds. */
  tick(): void {
    const links = [...this.#links.values()];
    const usual = usualLossOf(links.map(({ scan }) => scan.estimator.counts));
    for (const link of links) {
      link.scan.estimator.usual = usual;
      this.#judge(link);
    }
    const doubtful = links.filter(({ scan }) => scan.estimator.doubt && scan.estimator.faults.length === 0);
    // Losses of one moment are a hiccup, after which the peers examine this node anyway.
    const timesMs = doubtful.flatMap(({ scan }) => scan.estimator.counts.tails().at(-1)?.sinceMs ?? []);
    const isLasting = Math.max(...timesMs) - Math.min(...timesMs) > MIN_SLOW_STEP_MS;
    if (doubtful.length >= DOUBTFUL_LINKS_FOR_SWEEP && isLasting) this.#sweep();
  }

  /** Returns each link's scan result, keyed by target ID. */
  results(): Map<string, ScanResult> {
    // Only a fault makes links undecided, so that a false alarm leaves the cluster's health at good.
    const hasFault = this.#faultyLinks().length > 0;
    const resultOf = (link: ScannedLink): ScanResult => {
      const { estimator, faults, coverage, tcpPasses, target } = link.scan;
      const { counts, passed, passingSinceMs } = estimator;
      const isInDoubt = estimator.doubt === "sign" || estimator.guard.isPaused;
      const isSwept = this.deps.clock.monoMs() < link.sweptUntilMs || this.#toAsk.some(({ id }) => id === target.id);
      const isWaiting = (isInDoubt || isSwept) && !this.#isLimited(link);
      return omitUndefined({
        faults,
        coverage,
        ports: estimator.isRegularFlowDown || estimator.has("dead-paths") ? link.scan.ports : undefined,
        counts: { sent: counts.sent, lost: counts.lost },
        passed: { sinceMs: link.addedAtMs, ...passed },
        passingSinceMs,
        repliedAtMs: estimator.repliedAtMs,
        otherFlowWorkedAtMs: link.scan.otherFlowWorkedAtMs,
        found: [...estimator.found],
        tcpPasses: tcpPasses && estimator.isSilent,
        isInDoubt,
        isUndecided: (hasFault && faults.length === 0 && isWaiting) || undefined,
      });
    };
    return new Map([...this.#links].map(([id, link]) => [id, resultOf(link)]));
  }

  #addLink(target: ScanTarget): ScannedLink {
    const link: ScannedLink = {
      scan: new LinkScan(target, this.deps),
      slowSteps: Math.floor((this.deps.random() * SLOW_STEPS_PER_CHECK) / 2),
      steppedAtMs: -Infinity,
      isExamined: false,
      examinedAtMs: -Infinity,
      wantedUntilMs: -Infinity,
      askedAtMs: -Infinity,
      portChanges: new TokenBucket(PORT_CHANGES.perS, PORT_CHANGES.burst),
      sweptUntilMs: -Infinity,
      limitedUntilMs: 0,
      addedAtMs: this.deps.clock.nowMs(),
    };
    this.#links.set(target.id, link);
    return link;
  }

  /** Steps through the links in small groups. The pauses are random, so that the sidecars of a cluster never align. */
  async #runSlowPace(): Promise<void> {
    const { clock, random, signal, intervalMs } = this.deps;
    const stepMs = Math.max(MIN_SLOW_STEP_MS, REGULAR_PROBES_PER_SLOW_STEP * intervalMs);
    this.#isSlowPaceRunning = true;
    for (let group = 0, isFirst = true; this.#links.size > 0 && signal?.aborted !== true; isFirst = false) {
      const groups = Math.ceil(this.#links.size / LINKS_PER_WAKE_UP);
      await clock.sleep(
        isFirst ? (random() * MIN_SLOW_STEP_MS) / groups : (stepMs / groups) * (0.9 + random() / 5),
        signal,
      );
      group = (group + 1) % groups;
      for (const link of [...this.#links.values()].filter((_, at) => at % groups === group)) {
        if ((link.slowSteps += 1) % SLOW_STEPS_PER_CHECK === 0) link.scan.check();
        this.#stepSlowly(link);
      }
    }
    this.#isSlowPaceRunning = false;
  }

  #stepSlowly(link: ScannedLink): void {
    const isExamined = link.isExamined && !link.scan.estimator.guard.isPaused;
    const nowMs = this.deps.clock.monoMs();
    if (isExamined || link.scan.target.id === this.#reservedId || nowMs - link.steppedAtMs < MIN_FLOW_SPACING_MS)
      return;
    link.steppedAtMs = nowMs;
    void link.scan.step("slow");
  }

  /** Updates the link's faults, and acts on what has changed. */
  #judge(link: ScannedLink): void {
    const { estimator, target } = link.scan;
    const { clock, network } = this.deps;
    const [hadFault, hadFailedCheck] = [estimator.faults.length > 0, hasFailedCheck(link)];
    if (estimator.judge(!this.#isLimited(link)).length > 0 && !hadFault) {
      const faulty = this.#faultyLinks().length;
      // A handshake shows whether a firewall rejects the new flows.
      if (estimator.has("new-flows")) link.scan.check();
      if (faulty === 1) this.#toAsk = [target, ...this.#toAsk.filter(({ id }) => id !== target.id)];
      if (faulty === 2) this.#sweep();
    }
    // The other links would show a loss by themselves, but large packets and TCP only at their next check.
    if (!hadFailedCheck && hasFailedCheck(link) && [...this.#links.values()].filter(hasFailedCheck).length === 1)
      this.#sweep();
    estimator.guard.expectsBadPath = hasUnconfirmedPathFault(link);
    if (estimator.guard.limitedUntilMs > link.limitedUntilMs) {
      link.limitedUntilMs = estimator.guard.limitedUntilMs;
      this.deps.onRateLimit?.(target.id);
    }
    if (estimator.isRegularFlowStuck && link.portChanges.tryTake(clock.monoMs())) {
      estimator.onNewRegularFlow();
      network.replaceRegularPort(target).catch(this.deps.onResult);
    }
    if (!link.isExamined && this.#isWanted(link)) this.#startExaminations();
    if (this.#toAsk.length > 0) this.#askPeers();
  }

  #want(link: ScannedLink, forMs: number): void {
    link.wantedUntilMs = Math.max(link.wantedUntilMs, this.deps.clock.monoMs() + forMs);
    link.scan.check(true);
    this.#startExaminations();
  }

  #isLimited({ scan }: ScannedLink): boolean {
    return this.deps.clock.nowMs() < scan.estimator.guard.limitedUntilMs;
  }

  #isWanted(link: ScannedLink): boolean {
    const { estimator, target } = link.scan;
    const isWanted =
      estimator.doubt !== undefined || this.deps.clock.monoMs() < link.wantedUntilMs || hasUnconfirmedPathFault(link);
    const isPossible = !estimator.isSilent && !estimator.guard.isPaused && !this.#isLimited(link);
    return isWanted && isPossible && this.#reservations === 0 && this.#links.get(target.id) === link;
  }

  /** Gives the free turns to the links that have waited longest. A link that may have a new fault comes first. */
  #startExaminations(): void {
    const links = [...this.#links.values()];
    const isUrgent = ({ scan: { estimator } }: ScannedLink): number =>
      Number(estimator.doubt === "sign" && estimator.faults.length === 0);
    const free = MAX_EXAMINED_LINKS - links.filter(({ isExamined }) => isExamined).length;
    const waiting = links.filter((link) => !link.isExamined && this.#isWanted(link));
    waiting.sort((a, b) => isUrgent(b) - isUrgent(a) || a.examinedAtMs - b.examinedAtMs || 0);
    for (const link of waiting.slice(0, Math.max(0, free))) void this.#examine(link);
  }

  async #examine(link: ScannedLink): Promise<void> {
    const { clock, signal } = this.deps;
    const { estimator } = link.scan;
    const endMs = (link.examinedAtMs = clock.monoMs()) + TURN_MS;
    link.isExamined = true;
    let hasBudget = true;
    while (hasBudget) {
      await clock.sleep(link.steppedAtMs + this.#stepMs(link) - clock.monoMs(), signal);
      if (clock.monoMs() >= endMs || !this.#isWanted(link) || signal?.aborted === true) break;
      hasBudget = this.#budget.tryTake(clock.monoMs(), estimator.doubt === "sign" ? 0 : RESERVED_BUDGET_PROBES);
      link.steppedAtMs = clock.monoMs();
      if (hasBudget) void link.scan.step("fast");
    }
    // A paused link keeps its turn, so that the examination of a third link does not trip the same rate limit.
    const isHeld = (): boolean => estimator.guard.isPaused && !estimator.isSilent && this.#faultyLinks().length === 0;
    const wasHeld = isHeld();
    while (isHeld() && this.#links.get(link.scan.target.id) === link && signal?.aborted !== true)
      await clock.sleep(1_000, signal);
    if (wasHeld && estimator.counts.lost === 0) this.#calm();
    link.isExamined = false;
    if (hasBudget && signal?.aborted !== true) this.#startExaminations();
  }

  #stepMs({ scan, wantedUntilMs }: ScannedLink): number {
    const isAsked = this.deps.clock.monoMs() < wantedUntilMs;
    if (isAsked || scan.estimator.doubt === "sign") return FAST_STEP_MS;
    const perS = CAUTIOUS_INPUT_PER_S.total / this.#links.size - CAUTIOUS_INPUT_PER_S.perIdleLink;
    return Math.max(FAST_STEP_MS, 1_000 / Math.max(1, perS));
  }

  /** Drops all suspicions and requests, because a rate limit of this node may have caused them. */
  #calm(): void {
    this.#toAsk = [];
    for (const link of this.#links.values()) {
      link.scan.estimator.calm();
      link.wantedUntilMs = -Infinity;
    }
  }

  #faultyLinks(): ScannedLink[] {
    return [...this.#links.values()].filter(({ scan }) => scan.estimator.faults.length > 0);
  }

  #sweep(): void {
    const nowMs = this.deps.clock.monoMs();
    if (this.#toAsk.length > MAX_ASKED_PEERS || nowMs - this.#sweptAtMs < MIN_SWEEP_INTERVAL_MS) return;
    this.#sweptAtMs = nowMs;
    const scans = [...this.#links.values()].map(({ scan }) => scan);
    const others = scans.filter(({ estimator }) => estimator.faults.length === 0).map(({ target }) => target);
    this.#toAsk.push(...[...others, ...this.#callers].filter(({ id }) => this.#toAsk.every((each) => each.id !== id)));
  }

  #askPeers(): void {
    const { clock, network } = this.deps;
    const links = [...this.#links.values()];
    if (links.some(({ scan }) => scan.estimator.guard.isPaused) && this.#faultyLinks().length === 0) return;
    const faults = links.flatMap(({ scan }) => scan.estimator.faults);
    const worst = Math.max(0, ...faults.map(({ lossRatio = 1, shareRatio = 1 }) => lossRatio * shareRatio));
    const needed = Math.ceil(EXPECTED_SWEEP_LOSSES / worst / PROBES_PER_REQUESTED_ROUND);
    const askRounds = Math.max(ASKED_ROUNDS.min, Math.min(ASKED_ROUNDS.max, needed));
    const forMs = askRounds * ROUND_MS;
    // A request rides on the link's next probes, so the peer's time begins only when one of them has arrived.
    for (const ask of this.#asked)
      if (ask.scan?.isAsking === true && this.#links.get(ask.scan.target.id)?.scan === ask.scan)
        ask.untilMs = clock.monoMs() + ask.forMs;
    this.#asked = this.#asked.filter(({ untilMs }) => untilMs + MIN_SLOW_STEP_MS > clock.monoMs());
    while (this.#asked.length < MAX_ASKED_PEERS && this.#toAsk.length > 0) {
      const target = this.#toAsk.shift() as ScanTarget;
      const link = this.#links.get(target.id);
      if (link !== undefined && (this.#isLimited(link) || link.scan.estimator.isSilent)) continue;
      this.#asked.push({ scan: link?.scan, forMs, untilMs: clock.monoMs() + forMs });
      if (link !== undefined && link.scan.estimator.faults.length === 0) {
        link.sweptUntilMs = clock.monoMs() + forMs;
        this.#want(link, forMs);
      }
      if (link !== undefined) link.scan.ask(askRounds);
      else void this.#askCaller(() => network.probe(target, { askRounds }));
    }
  }

  async #askCaller(ask: () => Promise<boolean | undefined>): Promise<void> {
    for (let attempt = 0; attempt < 3; attempt += 1) if ((await ask()) !== false) return;
  }
}
