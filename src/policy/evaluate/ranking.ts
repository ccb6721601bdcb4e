/**
 * Orders the candidates of a decision. Two candidates are compared by these keys, and the first difference decides:
 *
 *   status → number of broken rules → score → the policy's preferences → free CPU, memory and bandwidth
 *   → number of workloads → a hash of job and node
 *
 * Scores and preferences are compared in steps from the best value, so that a small difference does not decide. The
 * hash gives each job a different order of tied nodes, and is the same on every machine.
 */
import { indicesWithBestStatus, boundsOf } from "./apply-rules.js";
import type { Candidate } from "./candidate.js";
import type { CandidateTable } from "./candidate-table.js";
import { type SortCriterion, type Evaluation, STATUS_CODES } from "./evaluator.js";
import { compareStrings } from "../../base/fields.js";

/** Free capacity is compared in steps of 10 %. */
const FREE_CAPACITY_STEP_PPM = 100_000;

interface SortLevel {
  name: string;
  /** Returns the sort key of the candidate at this index. The smaller key comes first. */
  key: (index: number) => number;
}

export interface RankingInput {
  table: CandidateTable;
  /** Each candidate's worst status under any of the policies. */
  statuses: Uint8Array;
  /** The number of rules that each candidate broke. */
  broken: Uint8Array;
  /** The scores and the `prefer` tie-breakers come from this policy's evaluation. */
  scored: Evaluation;
  job: string | undefined;
  /**
   * A replay passes the recorded best score and best tie-breaker values. Otherwise they are computed over the
   * candidates.
   */
  bestValues?: readonly number[] | undefined;
}

export class Ranking {
  readonly statuses: Uint8Array;
  /**
   * The best score among the candidates, followed by the best value of each of the policy's `prefer` tie-breakers. An
   * entry is 0 if all values are unknown.
   */
  readonly bestValues: readonly number[];
  readonly #candidates: readonly Candidate[];
  readonly #score: SortCriterion;
  readonly #sortLevels: readonly SortLevel[];
  readonly #tieBreakSeed: number;
  /** The tie-breaker hashes are computed on demand. An entry is 0 until then. */
  readonly #hashes: Uint32Array;

  constructor({ table, statuses, broken, scored, job, bestValues }: RankingInput) {
    this.statuses = statuses;
    this.#candidates = table.candidates;
    this.#tieBreakSeed = fnv1a(`${job ?? ""} `, 0x811c9dc5);
    this.#hashes = new Uint32Array(table.size);
    this.#score = { name: "score", values: scored.scoresPpm(), sense: "max", equalWithin: scored.equalWithinPpm };
    const criteria = [this.#score, ...scored.preferences];
    const counted = indicesWithBestStatus(statuses);
    this.bestValues = bestValues ?? criteria.map(({ values, sense }) => boundsOf(values, counted)?.[sense] ?? 0);
    this.#sortLevels = [
      { name: "status", key: (i) => statuses[i] as number },
      { name: "broken rules", key: (i) => broken[i] as number },
      ...criteria.map((criterion, i) => ({
        name: criterion.name,
        key: stepsFromBestKey(this.bestValues[i] ?? 0, criterion),
      })),
      { name: "free capacity", key: (i) => -freeCapacitySteps(this.#candidateAt(i)) },
      { name: "workloads", key: (i) => workloadCountOf(this.#candidateAt(i)) },
      { name: "hash", key: (i) => this.#tieBreakHash(i) },
    ];
  }

  scorePpm(index: number): number {
    return this.#score.values[index] ?? 0;
  }

  /** Returns the score rounded to the policy's tolerance, so that tied candidates get the same number. */
  comparedPpm(index: number): number {
    const best = this.bestValues[0] ?? 0;
    const step = Math.max(1, this.#score.equalWithin);
    return best - Math.floor((best - this.scorePpm(index)) / step) * step;
  }

  /** Returns the indices of the best `count` candidates that are not excluded, without sorting the rest. */
  best(count: number): number[] {
    const { statuses } = this;
    const { values, equalWithin } = this.#score;
    const selected: number[] = [];
    // Once `count` candidates are selected, another one must rank above the last of them. Comparing its score with
    // `minScore` rejects most candidates faster than comparing all sort keys.
    let keys: readonly number[] | undefined;
    let minScore = -Infinity;
    for (let i = 0; i < statuses.length; i++) {
      if (
        (values[i] as number) < minScore ||
        statuses[i] === STATUS_CODES.excluded ||
        (keys !== undefined && this.#ranksBelow(i, keys))
      )
        continue;
      let at = selected.length;
      while (at > 0 && this.#compare(i, selected[at - 1] as number) < 0) at -= 1;
      selected.splice(at, 0, i);
      if (selected.length > count) selected.pop();
      const last = selected[count - 1];
      if (last === undefined) continue;
      keys = this.#sortLevels.map(({ key }) => key(last));
      if (statuses[last] === STATUS_CODES.eligible) minScore = (values[last] as number) - Math.max(1, equalWithin);
    }
    return selected;
  }

  /** Returns the indices of all candidates in rank order. Excluded candidates come last, sorted by name. */
  order(): Uint32Array {
    return Uint32Array.from({ length: this.statuses.length }, (_, i) => i).sort((a, b) => this.#compare(a, b));
  }

  /**
   * Names the key that orders two candidates: "status", "broken rules", "score", the name of a preference, "free
   * capacity", "workloads", "hash" or "name".
   */
  decidedBy(a: number, b: number): string {
    return this.#sortLevels.find(({ key }) => key(a) !== key(b))?.name ?? "name";
  }

  /** Returns true if the candidate ranks below a candidate with these sort keys. A tie in all keys returns false. */
  #ranksBelow(index: number, keys: readonly number[]): boolean {
    for (let level = 0; level < keys.length; level++) {
      const difference = (this.#sortLevels[level] as SortLevel).key(index) - (keys[level] as number);
      if (difference !== 0) return difference > 0;
    }
    return false;
  }

  #compare(a: number, b: number): number {
    if (this.statuses[a] !== STATUS_CODES.excluded || this.statuses[b] !== STATUS_CODES.excluded) {
      for (const { key } of this.#sortLevels) {
        const difference = key(a) - key(b);
        if (difference !== 0) return difference;
      }
    }
    return compareStrings(nameOf(this.#candidateAt(a)), nameOf(this.#candidateAt(b))) || a - b;
  }

  #candidateAt(index: number): Candidate {
    return this.#candidates[index] as Candidate;
  }

  #tieBreakHash(index: number): number {
    return (this.#hashes[index] ||= finalizeHash(fnv1a(this.#candidateAt(index).node, this.#tieBreakSeed)));
  }
}

/** Returns a sort key that counts whole steps from the best value. Unknown values sort last. */
function stepsFromBestKey(best: number, { values, sense, equalWithin }: SortCriterion): SortLevel["key"] {
  const [sign, step] = [sense === "max" ? 1 : -1, Math.max(1, equalWithin)];
  return (index) => {
    const value = values[index] as number;
    return value < 0 ? Number.MAX_SAFE_INTEGER : Math.floor((sign * (best - value)) / step);
  };
}

/**
 * Returns the free share of the node's scarcest resource, in steps of 10 %. Returns -1 if free CPU and memory are
 * unknown, as they are unless a job is being placed.
 */
function freeCapacitySteps({ freeCpuPpm, freeMemoryPpm, freeBandwidthPpm }: Candidate): number {
  if (freeCpuPpm === undefined && freeMemoryPpm === undefined) return -1;
  const free = Math.min(freeCpuPpm ?? Infinity, freeMemoryPpm ?? Infinity, freeBandwidthPpm ?? Infinity);
  return Math.floor(free / FREE_CAPACITY_STEP_PPM);
}

function workloadCountOf({ workloadCount }: Candidate): number {
  return workloadCount ?? Number.MAX_SAFE_INTEGER;
}

function nameOf({ node, datacenter }: Candidate): string {
  return `${node} ${datacenter}`;
}

/** Computes the FNV-1a hash over the text's UTF-16 code units. */
function fnv1a(text: string, seed: number): number {
  let value = seed;
  for (let i = 0; i < text.length; i++) value = Math.imul(value ^ text.charCodeAt(i), 0x01000193);
  return value;
}

/** Applies the finalizer of MurmurHash3. Without it, similar names would have similar hashes. */
function finalizeHash(value: number): number {
  let bits = Math.imul(value ^ (value >>> 16), 0x85ebca6b);
  bits = Math.imul(bits ^ (bits >>> 13), 0xc2b2ae35);
  return (bits ^ (bits >>> 16)) >>> 0;
}
