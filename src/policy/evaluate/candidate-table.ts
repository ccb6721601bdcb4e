/**
 * Stores the candidates' values as columns of numbers. A rule or term scans one column, so ten thousand nodes take
 * microseconds. No real value is negative, so columns use -1 for an unknown value.
 */
import { isRejected } from "../../beacon/trust/node-view.js";
import { type Candidate, isVerified } from "./candidate.js";
import type { PolicyInputs } from "./policy-inputs.js";

export type Column = Float64Array;
export const UNKNOWN = -1;

/**
 * The standard columns hold the values that every policy can use, such as latency. Each has one entry per candidate.
 */
export type StandardColumns = Readonly<ReturnType<typeof buildStandardColumns>>;

export class CandidateTable {
  readonly size: number;
  readonly #columns = new Map<string, Column>();
  #standardColumns: StandardColumns | undefined;

  constructor(
    readonly candidates: readonly Candidate[],
    readonly inputs: PolicyInputs = { targets: [], copies: [], disputedLinks: false },
  ) {
    this.size = candidates.length;
  }

  /**
   * All standard columns are built in one pass on first use, because the first access to each candidate is the slow
   * part.
   */
  get facts(): StandardColumns {
    return (this.#standardColumns ??= buildStandardColumns(this.candidates, this.inputs));
  }

  /**
   * Returns a derived column. It is computed on first use and cached by `name`, so a name must always mean the same
   * values.
   */
  column(name: string, valueOf: (candidate: Candidate) => number | undefined): Column {
    const cached = this.#columns.get(name);
    if (cached !== undefined) return cached;
    const column = new Float64Array(this.size);
    for (let i = 0; i < this.size; i++) column[i] = valueOf(this.candidates[i] as Candidate) ?? UNKNOWN;
    this.#columns.set(name, column);
    return column;
  }
}

function buildStandardColumns(candidates: readonly Candidate[], { acceptsFederated = false }: PolicyInputs) {
  const column = (): Column => new Float64Array(candidates.length);
  const facts = {
    /**
     * The first three columns hold 1 for true and 0 for false. The others copy the candidate's field of the same name.
     */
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
    facts.verified[i] = Number(c.trust === "federated" ? acceptsFederated : isVerified(c));
    facts.notRejected[i] = Number(c.trust === "federated" ? acceptsFederated : !isRejected(c.trust));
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
