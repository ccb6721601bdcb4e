/**
 * A WebAssembly module as an Evaluator. Two rules always apply beside it: a node that is down or not verified is
 * excluded. A module has no mode and counts as `enforce`, also if a workload moves after a failure. If it fails
 * (WasmPolicyError), there is no decision, so no node is chosen. A lenient module passes a node with a low score.
 */
import { recordable } from "../../beacon/records/fields.js";
import { applyRules } from "../evaluate/apply-rules.js";
import { type Candidate, isVerified } from "../evaluate/candidate.js";
import {
  type Batch,
  type Evaluation,
  type Evaluator,
  type PolicyIdentity,
  type Reasons,
  recordableName,
  type TermStatement,
} from "../evaluate/evaluator.js";
import { ALIVE, mustHold, type Rule, VERIFIED } from "../evaluate/rules.js";

import { EQUAL_WITHIN_PPM } from "../file/policy.js";
import { FIGURES, type WasmCandidate, type WasmVerdict } from "./wasm-abi.js";
import { WasmHost, type WasmHostOptions } from "./wasm-host.js";
import type { WasmProfile } from "./wasm-module.js";
import { PPM } from "../../beacon/records/fields.js";

/** The module's score as a term, so that it is in decision records like that of a policy file. */
const TERM: TermStatement = { name: "module", unit: "score", weight: 1, unknown: "reject", best: PPM, worst: 0 };

export class WasmEvaluator implements Evaluator {
  readonly identity: PolicyIdentity;
  readonly policy = undefined;
  /** A module is too large for a decision record, which contains only its hash. */
  readonly file = undefined;
  readonly #host: WasmHost;

  /**
   * `name`: the one under which it is stored, or that of its file. Throws WasmPolicyError `refused`. Starts nothing.
   */
  constructor(module: Uint8Array, name: string, options: WasmHostOptions = {}) {
    this.#host = new WasmHost(module, options);
    this.identity = { name: recordableName(name), mode: "enforce", hash: this.#host.hash };
  }

  get profile(): WasmProfile {
    return this.#host.profile;
  }

  /** Rejects with WasmPolicyError. */
  async evaluate({ table, job }: Batch): Promise<Evaluation> {
    const verdicts = (await this.#host.evaluate(table.candidates.map(wasmCandidateOf))).map((verdict) => ({
      ...verdict,
      reason: recordable(verdict.reason),
    }));
    const said = (index: number): WasmVerdict => verdicts[index] as WasmVerdict;
    const passes: Rule = {
      statement: mustHold("module"),
      column: () => Float64Array.from(verdicts, ({ pass }) => Number(pass)),
      note: (_, index) => said(index).reason || undefined,
    };
    const applied = applyRules([ALIVE, VERIFIED, passes], this.identity.mode, table, job);
    const scores = Float64Array.from(verdicts, ({ scorePpm }) => scorePpm);
    return {
      ...applied,
      equalWithinPpm: EQUAL_WITHIN_PPM,
      preferences: [],
      scoresPpm: () => scores,
      reasonsFor: (index): Reasons => {
        const { scorePpm, reason } = said(index);
        return {
          rules: applied.resultsFor(index),
          terms: [{ term: TERM, value: scorePpm, score: scorePpm / PPM }],
          said: reason === "" ? [] : [reason],
        };
      },
    };
  }

  /** Ends the worker. Another evaluation would start a new one. */
  async close(): Promise<void> {
    await this.#host.close();
  }
}

function wasmCandidateOf(candidate: Candidate): WasmCandidate {
  const { node, datacenter, alive, latencyUs, latencyEstimated, capabilities = [] } = candidate;
  return {
    node,
    datacenter,
    verified: isVerified(candidate),
    alive,
    latencySource: latencyUs === undefined ? undefined : latencyEstimated ? "estimated" : "measured",
    ...Object.fromEntries(FIGURES.map((name) => [name, candidate[name]])),
    capabilities,
  };
}
