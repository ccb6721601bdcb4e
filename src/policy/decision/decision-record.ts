/**
 * Defines the record of a decision, which is signed and stored. It contains all that a replay needs to produce the same
 * bytes: the policies, and each candidate's values with the result of each rule and term.
 */
import { type Candidate, CANDIDATE_CODEC } from "../evaluate/candidate.js";
import type { Decision } from "../decide.js";
import { RULES_VERSION_CODEC } from "../first-format.js";
import {
  type LimitMode,
  POLICY_ROLES,
  type CandidateStatus,
  type ScoreTermResult,
  STATUS_NAMES,
  RULE_OUTCOMES,
} from "../evaluate/evaluator.js";
import type { PolicyInputs } from "../evaluate/policy-inputs.js";
import type { CandidateTable } from "../evaluate/candidate-table.js";
import { hasDependability } from "../evaluate/scoring.js";
import type { LinkTarget } from "../file/policy.js";
import {
  converted,
  bytes,
  type Field,
  nonEmpty,
  flag,
  hex,
  int,
  list,
  trueOrAbsent,
  message,
  name,
  type RecordOf,
  numericEnum,
  optional,
  PPM,
  ratio,
  text,
  time,
  stringEnum,
} from "../../base/fields.js";
import { HASH_BYTES } from "../../base/merkle.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { UNITS } from "../file/values.js";

/** Summarizes a candidate whose full entry does not fit into the record. */
export interface BriefCandidate {
  /** The ID is the first 8 bytes of the node's public key in hex, or zeros for a node without a key. */
  beaconId: string;
  status: CandidateStatus;
  /** The name of the first rule that the candidate broke, if any. */
  broken?: string | undefined;
}

/**
 * The newest version of the decision algorithm. A decision records the oldest version, from 2 on, that computes
 * it, so that earlier releases can replay it if possible. Version 3 can compare prices by ratio, and version 4 can
 * substitute a price for an unset one, and score uptime. Version 5 can score the internet's price.
 *
 * In version 2, a node's latency, jitter and loss come from its links, nodes with warnings are avoided, and free
 * bandwidth counts only if it is requested. Version 1 (first-format.ts) differs only in the values that it records,
 * so the same code replays both. A change that computes differently from the same values must raise this number and
 * keep the old computation.
 */
export const DECISION_RULES_VERSION = 5;
const SUBSTITUTE_PRICE_RULES_VERSION = 4;
const RATIO_PRICES_RULES_VERSION = 3;
export const LINEAR_PRICES_RULES_VERSION = 2;

/** At most this many ruled-out nodes are recorded, to keep the record small. */
const MAX_LEFT_OUT_NODES = 100;

/** A record of this size, as base64 in its JSON document, stays below Consul's limit of 512 KiB for a KV value. */
export const MAX_DECISION_BYTES = 320 * 1024;
const MAX_CANDIDATES = 1_000_000;
const MAX_RECORDED_SCORE_PPM = 1e13;

const optionalInt = optional(int());
const textListCodec = list(text);

/** Returns a codec for a choice of two values. On the wire it is a boolean, and true means `yes`. */
function booleanChoice<const A, const B extends string>(no: A, yes: B, field: string): Field<A | B> {
  return {
    wire: field,
    ...converted(
      flag,
      (isSet): A | B => (isSet ? yes : no),
      (value) => value === yes,
    ),
  };
}

const ruleCodec = message({
  name: text,
  unit: stringEnum(UNITS),
  sense: booleanChoice("max", "min", "minimum"),
  limit: int(),
  unknown: booleanChoice("reject", "neutral", "unknown_passes"),
});
const scoreTermCodec = message({
  name: text,
  unit: stringEnum(UNITS),
  weight: ratio("weight_ppm", Number.MAX_SAFE_INTEGER),
  unknown: booleanChoice("reject", "neutral", "unknown_neutral"),
  /** This term of the score is 1 at the value `best`, and 0 at the value `worst`. */
  best: optionalInt,
  worst: optionalInt,
});
const policyCodec = message({
  role: numericEnum(POLICY_ROLES),
  name: text,
  mode: booleanChoice("enforce", "permissive", "permissive"),
  hash: hex(HASH_BYTES),
  /** The policy file's bytes. They are absent for a WebAssembly module, which is too large to record. */
  file: nonEmpty(bytes(0, MAX_DECISION_BYTES)),
  rules: list(ruleCodec),
  terms: list(scoreTermCodec),
});

const policyInputsCodec: Field<PolicyInputs> = message({
  targets: list(
    converted(
      message({ node: nonEmpty(text), service: text }),
      ({ node, service }): LinkTarget => (node === undefined ? { service } : { node }),
      (target) => ({ service: "", ...target }),
    ),
  ),
  copies: list(
    message({ by: stringEnum(["node", "datacenter", "link"]), jobs: textListCodec, nearerThanUs: optionalInt }),
  ),
  disputedLinks: flag,
  unrated: trueOrAbsent,
  substitutePriceMicroUsdPerGb: { ...optionalInt, wire: "substitute_price_microusd_per_gb" },
});

const ruleOutcomesCodec = list(numericEnum(RULE_OUTCOMES, 0));
export const RECORDED_CANDIDATE_CODEC = message({
  facts: { ...CANDIDATE_CODEC, wire: "" },
  status: numericEnum(STATUS_NAMES, 0),
  scorePpm: int(MAX_RECORDED_SCORE_PPM),
  /** One outcome for each rule of each policy. On the wire, each takes one byte. */
  verdicts: {
    read: (codes) => ruleOutcomesCodec.read([...((codes ?? []) as Uint8Array)]),
    write: (all) => Uint8Array.from(ruleOutcomesCodec.write(all) as number[]),
  } as typeof ruleOutcomesCodec,
  /** One unweighted score for each score term, such as latency or price, of each policy. */
  termScoresPpm: list(int(PPM)),
  said: textListCodec,
});

const candidateCountCodec = int(MAX_CANDIDATES);
export const DECISION_FIELDS = {
  /** The version of the decision algorithm. */
  rules: RULES_VERSION_CODEC,
  node: name,
  datacenter: name,
  decidedAtMs: time,
  job: nonEmpty(text),
  limits: booleanChoice(undefined, "rank", "limits_rank") as Field<LimitMode | undefined>,
  move: optional(message({ from: name, cause: text, broken: textListCodec, brokenForMs: optionalInt })),
  leftOut: list(message({ node: name, reason: text })),
  policies: list(policyCodec, 2),
  inputs: { ...policyInputsCodec, wire: "" },
  candidates: list(RECORDED_CANDIDATE_CODEC),
  counts: {
    ...message({ eligible: candidateCountCodec, violating: candidateCountCodec, excluded: candidateCountCodec }),
    wire: "",
  },
  /** The best score among the candidates, followed by the best value of each of the policy's `prefer` tie-breakers. */
  bestValues: list(int()),
};
export interface DecisionRecord extends RecordOf<typeof DECISION_FIELDS> {
  /**
   * Present only if the record was shortened to fit into KV. It summarizes and hashes the dropped candidates
   * (decision-codec.ts).
   */
  rest?: { brief: readonly BriefCandidate[]; hash: string };
}

export type RecordedPolicy = DecisionRecord["policies"][number];
export type RecordedCandidate = DecisionRecord["candidates"][number];

export interface Decider {
  node: string;
  datacenter: string;
}

/** Builds the full record of a decision. If it is too large to store, shortenRecordToFit() shortens it. */
export function buildDecisionRecord(decision: Decision, decider: Decider): DecisionRecord {
  const { table, applied, ranking, request } = decision;
  const order = [...ranking.order()];
  const shown = order[0] === undefined ? undefined : decision.reasonsByIndex(order[0]);
  const usesRatio = shown?.some(({ reasons }) => reasons.terms.some(({ term }) => term.scale === "ratio"));
  return omitUndefined({
    rules: oldestRulesVersion(table, usesRatio === true),
    ...decider,
    decidedAtMs: decision.nowMs,
    job: request.job,
    limits: request.limits,
    move: request.move,
    leftOut: (request.leftOut ?? []).slice(0, MAX_LEFT_OUT_NODES),
    policies: applied.map(({ role, evaluator: { identity, file } }, i) => ({
      role,
      ...identity,
      ...(file && { file: file.bytes }),
      // The descriptions of rules and score terms are the same for every candidate, so the first candidate's are used.
      rules: shown?.[i]?.reasons.rules.map(({ rule }) => rule) ?? [],
      terms: shown?.[i]?.reasons.terms.map(recordedTerm) ?? [],
    })),
    inputs: table.inputs,
    candidates: order.map((index) => {
      const reasons = decision.reasonsByIndex(index).map((of) => of.reasons);
      return {
        facts: table.candidates[index] as Candidate,
        status: STATUS_NAMES[ranking.statuses[index] as 0 | 1 | 2],
        scorePpm: ranking.scorePpm(index),
        verdicts: reasons.flatMap(({ rules }) => rules.map(({ verdict }) => verdict)),
        termScoresPpm: reasons.flatMap(({ terms }) => terms.map(({ score }) => Math.round(score * PPM))),
        said: reasons.flatMap(({ said }) => said ?? []),
      };
    }),
    bestValues: ranking.bestValues,
    counts: {
      eligible: decision.count("eligible"),
      violating: decision.count("violating"),
      excluded: decision.count("excluded"),
    },
  });
}

function oldestRulesVersion(table: CandidateTable, usesRatio: boolean): number {
  if (table.candidates.some((one) => one.internetPriceMicroUsdPerGb !== undefined)) return DECISION_RULES_VERSION;
  if (table.inputs.substitutePriceMicroUsdPerGb !== undefined || hasDependability(table))
    return SUBSTITUTE_PRICE_RULES_VERSION;
  return usesRatio ? RATIO_PRICES_RULES_VERSION : LINEAR_PRICES_RULES_VERSION;
}

/** The kind of scale is not recorded, because it follows from the policy and the record's version. */
function recordedTerm({ term }: ScoreTermResult): RecordedPolicy["terms"][number] {
  const { scale: _, ...recorded } = term;
  return recorded;
}

/** Returns the best candidate, or undefined if all were excluded. */
export function chosenCandidate({ candidates }: DecisionRecord): RecordedCandidate | undefined {
  const [first] = candidates;
  return first === undefined || first.status === "excluded" ? undefined : first;
}
