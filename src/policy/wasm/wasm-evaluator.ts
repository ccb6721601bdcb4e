/**
 * Adapts a WebAssembly module to the Evaluator interface. Nodes that are down or not verified are always excluded,
 * whatever the module returns. A module always counts as `enforce`, even during failover; to be lenient, it passes a
 * node with a low score. If the module fails with WasmPolicyError, no node is chosen.
 */
import { applyRules } from "../evaluate/apply-rules.js";
import type { Candidate } from "../evaluate/candidate.js";
import {
  type EvaluationInput,
  type Evaluation,
  type Evaluator,
  type PolicyIdentity,
  type CandidateReasons,
  shortenPolicyName,
  type ScoreTermDescription,
} from "../evaluate/evaluator.js";
import { ALIVE_RULE, booleanRuleDescription, type Rule, VERIFIED_RULE } from "../evaluate/rules.js";

import { DEFAULT_SCORE_TOLERANCE_PPM } from "../file/policy.js";
import { NUMERIC_FIELDS, type WasmCandidate, type WasmVerdict } from "./wasm-abi.js";
import { WasmHost, type WasmHostOptions } from "./wasm-host.js";
import type { WasmProfile } from "./wasm-module.js";
import { PPM, sanitizeText } from "../../base/fields.js";

/**
 * A WebAssembly module's score is recorded as a score with one term, so that decision records have the same form as for
 * a policy file.
 */
const MODULE_SCORE_TERM: ScoreTermDescription = {
  name: "module",
  unit: "score",
  weight: 1,
  unknown: "reject",
  best: PPM,
  worst: 0,
};

export class WasmEvaluator implements Evaluator {
  readonly identity: PolicyIdentity;
  readonly policy = undefined;
  /** A module is too large for a decision record, which stores only its hash. */
  readonly file = undefined;
  readonly #host: WasmHost;

  /**
   * Checks the module without running it, and throws WasmPolicyError `refused` if it is not allowed. `name` is its
   * stored name or file name.
   */
  constructor(module: Uint8Array, name: string, options: WasmHostOptions = {}) {
    this.#host = new WasmHost(module, options);
    this.identity = { name: shortenPolicyName(name), mode: "enforce", hash: this.#host.hash };
  }

  get profile(): WasmProfile {
    return this.#host.profile;
  }

  /** Rejects with WasmPolicyError if the module fails. */
  async evaluate({ table, job }: EvaluationInput): Promise<Evaluation> {
    const batch = table.candidates.map((one, i) => wasmCandidateOf(one, table.facts.verified[i] === 1));
    const verdicts = (await this.#host.evaluate(batch)).map((verdict) => ({
      ...verdict,
      reason: sanitizeText(verdict.reason),
    }));
    const verdictAt = (index: number): WasmVerdict => verdicts[index] as WasmVerdict;
    const passes: Rule = {
      statement: booleanRuleDescription("module"),
      column: () => Float64Array.from(verdicts, ({ pass }) => Number(pass)),
      note: (_, index) => verdictAt(index).reason || undefined,
    };
    const applied = applyRules([ALIVE_RULE, VERIFIED_RULE, passes], this.identity.mode, table, job);
    const scores = Float64Array.from(verdicts, ({ scorePpm }) => scorePpm);
    return {
      ...applied,
      equalWithinPpm: DEFAULT_SCORE_TOLERANCE_PPM,
      preferences: [],
      scoresPpm: () => scores,
      reasonsFor: (index): CandidateReasons => {
        const { scorePpm, reason } = verdictAt(index);
        return {
          rules: applied.resultsFor(index),
          terms: [{ term: MODULE_SCORE_TERM, value: scorePpm, score: scorePpm / PPM }],
          said: reason === "" ? [] : [reason],
        };
      },
    };
  }

  /** Stops the worker thread. A later evaluation starts a new one. */
  async close(): Promise<void> {
    await this.#host.close();
  }
}

function wasmCandidateOf(candidate: Candidate, verified: boolean): WasmCandidate {
  const { node, datacenter, alive, latencyUs, latencyEstimated, capabilities = [] } = candidate;
  return {
    node,
    datacenter,
    verified,
    alive,
    latencySource: latencyUs === undefined ? undefined : latencyEstimated ? "estimated" : "measured",
    ...Object.fromEntries(NUMERIC_FIELDS.map((name) => [name, candidate[name]])),
    priceIsDefault: candidate.isDefaultPrice,
    capabilities,
  };
}
