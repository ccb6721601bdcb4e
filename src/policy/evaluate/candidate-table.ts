/**
 * Candidates as columns of numbers. A rule or term reads one column from end to end, so ten thousand nodes take
 * microseconds. Unknown is -1 here, and only here, because no fact is negative.
 */
import { isRejected } from "../../beacon/trust/node-view.js";
import { type Candidate, isVerified } from "./candidate.js";
import type { PolicyInputs } from "./policy-inputs.js";

export type Column = Float64Array;
export const UNKNOWN = -1;

/** For each name a value of each candidate. */
export type Facts = Readonly<ReturnType<typeof factsOf>>;

export class CandidateTable {
  readonly size: number;
  readonly #columns = new Map<string, Column>();
  #facts: Facts | undefined;

  constructor(
    readonly candidates: readonly Candidate[],
    readonly inputs: PolicyInputs = { targets: [], copies: [], disputedLinks: false },
  ) {
    this.size = candidates.length;
  }

  /** Made together at the first use, because the first read of a candidate takes the most time. */
  get facts(): Facts {
    return (this.#facts ??= factsOf(this.candidates));
  }

  /** Any other value. The column is made at the first use and kept, so a `name` must always mean the same values. */
  column(name: string, valueOf: (candidate: Candidate) => number | undefined): Column {
    const held = this.#columns.get(name);
    if (held !== undefined) return held;
    const column = new Float64Array(this.size);
    for (let i = 0; i < this.size; i++) column[i] = valueOf(this.candidates[i] as Candidate) ?? UNKNOWN;
    this.#columns.set(name, column);
    return column;
  }
}

function factsOf(candidates: readonly Candidate[]) {
  const column = (): Column => new Float64Array(candidates.length);
  const facts = {
    /** These three are 1 or 0. The others are the candidate's. */
    alive: column(),
    verified: column(),
    notRejected: column(),
    latencyUs: column(),
    jitterUs: column(),
    lossPpm: column(),
    queueDepth: column(),
    priceMicroUsdPerGb: column(),
    reputationPpm: column(),
    declaredReputationPpm: column(),
    freeBandwidthKbit: column(),
    disputedLinks: column(),
  };
  for (let i = 0; i < candidates.length; i++) {
    const c = candidates[i] as Candidate;
    facts.alive[i] = c.alive === undefined ? UNKNOWN : Number(c.alive);
    facts.verified[i] = Number(isVerified(c));
    facts.notRejected[i] = Number(!isRejected(c.trust) && c.trust !== "federated");
    facts.latencyUs[i] = c.latencyUs ?? UNKNOWN;
    facts.jitterUs[i] = c.jitterUs ?? UNKNOWN;
    facts.lossPpm[i] = c.lossPpm ?? UNKNOWN;
    facts.queueDepth[i] = c.queueDepth ?? UNKNOWN;
    facts.priceMicroUsdPerGb[i] = c.priceMicroUsdPerGb ?? UNKNOWN;
    facts.reputationPpm[i] = c.reputationPpm ?? UNKNOWN;
    facts.declaredReputationPpm[i] = c.declaredReputationPpm ?? UNKNOWN;
    facts.freeBandwidthKbit[i] = c.freeBandwidthKbit ?? UNKNOWN;
    facts.disputedLinks[i] = c.disputedLinks ?? UNKNOWN;
  }
  return facts;
}
