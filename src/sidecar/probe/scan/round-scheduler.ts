/**
 * Paces the rounds of scans. A round is one small probe from each of 33 source ports (flows) to one peer. The rounds of
 * all links share one rate limit and one daily budget.
 */
import type { Clock } from "../../../runtime/clock.js";
import { TokenBucket } from "../../../runtime/token-bucket.js";
import { SCAN_FLOW_COUNT, type ScanNetwork, type ScanTarget } from "./scan-network.js";

export const PROBES_PER_ROUND = SCAN_FLOW_COUNT + 1;
/** This spacing keeps the rounds of all links below 200 probes per second. */
const ROUND_SPACING_MS = 200;
/**
 * The token bucket for bursts of scan probes earns this many probes for each regular probe. It can also hold one day's
 * number of regular probes, so a day's bursts are at most three times the regular traffic.
 */
const BURST_PROBES_PER_REGULAR_PROBE = 2;
const MAX_BURST_BUDGET_PROBES = 90_000;
/** Long bursts of scan probes leave this share of the daily budget to short ones, which confirm the worst faults. */
const SHORT_BURST_BUDGET_SHARE = 0.1;
const DAY_S = 86_400;

export interface Round {
  /** Resolves with the first reply. Waiting for it keeps a stalled peer from being flooded. */
  started: Promise<void>;
  /**
   * Says for each flow whether its probe got a reply. It is undefined if a sidecar's rate limit or a bandwidth test
   * spoiled the round.
   */
  replies: Promise<boolean[] | undefined>;
}

export interface RoundSchedulerDeps {
  network: ScanNetwork;
  clock: Clock;
  random: () => number;
  /** Aborting this signal ends every wait for the rate limit. */
  signal?: AbortSignal;
}

export class RoundScheduler {
  #nextRoundMs = 0;
  #burstBudget: TokenBucket | undefined;
  #roundsReservedForShortBursts = 0;

  constructor(private readonly deps: RoundSchedulerDeps) {}

  /** Sizes the token bucket for bursts of scan probes from the rate of regular probes on the scanned links. */
  setSteadyRate(probesPerS: number): void {
    if (probesPerS === 0) return;
    const perS = (BURST_PROBES_PER_REGULAR_PROBE * probesPerS) / PROBES_PER_ROUND;
    const saved = Math.min(MAX_BURST_BUDGET_PROBES, probesPerS * DAY_S) / PROBES_PER_ROUND;
    (this.#burstBudget ??= new TokenBucket(perS, saved)).setRate(perS, saved);
    this.#roundsReservedForShortBursts = saved * SHORT_BURST_BUDGET_SHARE;
  }

  /** Takes one round from the budget for bursts, and returns false if none is left. */
  tryTakeBurstRound(isLong: boolean): boolean {
    return (
      this.#burstBudget?.tryTake(this.deps.clock.monoMs(), isLong ? this.#roundsReservedForShortBursts : 0) === true
    );
  }

  /** Waits for the shared rate limit, sends one round, and resolves without waiting for the replies. */
  async send(target: ScanTarget, askRounds = 0): Promise<Round> {
    const { network, clock, signal } = this.deps;
    const waitMs = Math.max(0, this.#nextRoundMs - clock.monoMs());
    this.#nextRoundMs = clock.monoMs() + waitMs + ROUND_SPACING_MS;
    if (waitMs > 0) await clock.sleep(waitMs, signal);
    const flows = this.#shuffledFlows();
    const probes = flows.map((flow) => ({ flow }));
    const { started, replies } = network.exchange(target, probes, askRounds);
    const byFlow = (found: boolean[]): boolean[] => flows.map((_, flow) => found[flows.indexOf(flow)] === true);
    return { started, replies: replies.then((found) => found && byFlow(found)) };
  }

  /**
   * Shuffles the order of a round's flows, because a full queue drops the last probes. In a fixed order, the same flows
   * would always lose, which looks like a bad path.
   */
  #shuffledFlows(): number[] {
    const flows: number[] = [];
    for (let flow = 0; flow < PROBES_PER_ROUND; flow += 1)
      flows.splice(Math.floor(this.deps.random() * (flow + 1)), 0, flow);
    return flows;
  }
}
