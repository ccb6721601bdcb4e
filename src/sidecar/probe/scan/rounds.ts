/** A round is one small probe on each flow of a link. The rounds of all links share one rate and one daily budget. */
import type { Clock } from "../../../runtime/clock.js";
import { TokenBucket } from "../../../runtime/token-bucket.js";
import { NEW_FLOWS, type ScanNetwork, type ScanTarget } from "./scan-network.js";

export const ROUND_PROBES = NEW_FLOWS + 1;
/** No second has more than 200 probes of rounds. */
const ROUND_SPACING_MS = 200;
/** Bursts earn two probes for each steady one, and can save up one day of steady probes: three times those in all. */
const BURST_PROBES_PER_STEADY = 2;
const MAX_SAVED_PROBES = 90_000;
/** Long bursts leave this share of the budget to short ones, which confirm the worst faults. */
const RESERVED_SHARE = 0.1;
const DAY_S = 86_400;

export interface Round {
  /** Resolves with the first reply. Waiting for it keeps a peer that stands still from being flooded. */
  started: Promise<void>;
  /** For each flow, whether its probe got a reply. Undefined if the round says nothing about the network. */
  replies: Promise<boolean[] | undefined>;
}

export interface RoundsDeps {
  network: ScanNetwork;
  clock: Clock;
  random: () => number;
  /** Ends all waiting. */
  signal?: AbortSignal;
}

export class Rounds {
  #nextMs = 0;
  #budget: TokenBucket | undefined;
  #reserved = 0;

  constructor(private readonly deps: RoundsDeps) {}

  /** Sets the budget of bursts by how many steady probes the scanned links get. */
  setSteadyRate(probesPerS: number): void {
    if (probesPerS === 0) return;
    const perS = (BURST_PROBES_PER_STEADY * probesPerS) / ROUND_PROBES;
    const saved = Math.min(MAX_SAVED_PROBES, probesPerS * DAY_S) / ROUND_PROBES;
    (this.#budget ??= new TokenBucket(perS, saved)).setRate(perS, saved);
    this.#reserved = saved * RESERVED_SHARE;
  }

  /** Takes one round from the budget of bursts, if it has one. */
  tryBurst(isLong: boolean): boolean {
    return this.#budget?.tryTake(this.deps.clock.monoMs(), isLong ? this.#reserved : 0) === true;
  }

  /** Resolves when the round has been sent, which is when it is its turn. */
  async send(target: ScanTarget, askRounds = 0): Promise<Round> {
    const { network, clock, signal } = this.deps;
    const waitMs = Math.max(0, this.#nextMs - clock.monoMs());
    this.#nextMs = clock.monoMs() + waitMs + ROUND_SPACING_MS;
    if (waitMs > 0) await clock.sleep(waitMs, signal);
    const flows = this.#shuffledFlows();
    const probes = flows.map((flow) => ({ flow }));
    const { started, replies } = network.exchange(target, probes, askRounds);
    const byFlow = (found: boolean[]): boolean[] => flows.map((_, flow) => found[flows.indexOf(flow)] === true);
    return { started, replies: replies.then((found) => found && byFlow(found)) };
  }

  /** A full queue drops the end of a round. In a fixed order, that would look like a bad path. */
  #shuffledFlows(): number[] {
    const flows: number[] = [];
    for (let flow = 0; flow < ROUND_PROBES; flow += 1)
      flows.splice(Math.floor(this.deps.random() * (flow + 1)), 0, flow);
    return flows;
  }
}
