/**
 * A decision as it is signed and kept. It contains everything that is needed to compute it again, to the same bytes:
 * the policies, and each candidate's values with the result of each rule and term.
 */
import { type Candidate, CANDIDATE } from "../evaluate/candidate.js";
import type { Decision } from "../decide.js";
import { type Limits, ROLES, type Status, STATUS_NAMES, VERDICTS } from "../evaluate/evaluator.js";
import type { PolicyInputs } from "../evaluate/policy-inputs.js";
import type { LinkTarget } from "../file/policy.js";
import {
  as,
  bytes,
  type Field,
  filled,
  flag,
  hex,
  int,
  list,
  mark,
  MAX_U32,
  message,
  name,
  type Of,
  oneOf,
  optional,
  PPM,
  ratio,
  text,
  time,
  word,
} from "../../beacon/records/fields.js";
import { HASH_BYTES } from "../../beacon/merkle.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import { UNITS } from "../file/values.js";

/** A candidate whose complete entry does not fit. */
export interface BriefCandidate {
  /** Hex of the first 8 bytes of the key; zeros for a node without one. */
  beaconId: string;
  status: Status;
  /** Name of the first broken rule. */
  broken?: string | undefined;
}

/**
 * The version of the rules by which decisions are made here. 1, the first release's: a host's latency, jitter and loss
 * are its own word, and its free bandwidth always counts. 2: they come from its links, hosts that others warn of are
 * left out, and bandwidth counts if it is asked for. All of that is in the record's values, so each version computes
 * the decisions of the other again. A change that needs other computations on the same values must keep the old ones
 * too, by this number.
 */
export const RULES = 2;

/** The record must stay small. */
const MAX_LEFT_OUT = 100;

/** As base64 in its JSON document, it stays below Consul's limit of 512 KiB for a value in KV. */
export const MAX_BYTES = 320 * 1024;
const MAX_CANDIDATES = 1_000_000;
const MAX_SCORE = 1e13;

const known = optional(int());
const texts = list(text);

/** Two words, of which the second is a true on the wire. */
function either<const A, const B extends string>(no: A, yes: B, field: string): Field<A | B> {
  return {
    wire: field,
    ...as(
      flag,
      (isSet): A | B => (isSet ? yes : no),
      (value) => value === yes,
    ),
  };
}

const rule = message({
  name: text,
  unit: word(UNITS),
  sense: either("max", "min", "minimum"),
  limit: int(),
  unknown: either("reject", "neutral", "unknown_passes"),
});
const term = message({
  name: text,
  unit: word(UNITS),
  weight: ratio("weight_ppm", Number.MAX_SAFE_INTEGER),
  unknown: either("reject", "neutral", "unknown_neutral"),
  /** The values that score 1 and 0. */
  best: known,
  worst: known,
});
const policy = message({
  role: oneOf(ROLES),
  name: text,
  mode: either("enforce", "permissive", "permissive"),
  hash: hex(HASH_BYTES),
  /** Absent for a module, which is too large. */
  file: filled(bytes(0, MAX_BYTES)),
  rules: list(rule),
  terms: list(term),
});

const inputs: Field<PolicyInputs> = message({
  targets: list(
    as(
      message({ node: filled(text), service: text }),
      ({ node, service }): LinkTarget => (node === undefined ? { service } : { node }),
      (target) => ({ service: "", ...target }),
    ),
  ),
  copies: list(message({ by: word(["node", "datacenter", "link"]), jobs: texts, nearerThanUs: known })),
  disputedLinks: flag,
  unrated: mark,
});

const verdicts = list(oneOf(VERDICTS, 0));
export const RECORDED_CANDIDATE = message({
  facts: { ...CANDIDATE, wire: "" },
  status: oneOf(STATUS_NAMES, 0),
  scorePpm: int(MAX_SCORE),
  /** For each rule of each policy, as a byte. */
  verdicts: {
    read: (codes) => verdicts.read([...((codes ?? []) as Uint8Array)]),
    write: (all) => Uint8Array.from(verdicts.write(all) as number[]),
  } as typeof verdicts,
  /** For each term of each policy. */
  termScoresPpm: list(int(PPM)),
  said: texts,
});

const count = int(MAX_CANDIDATES);
export const DECISION_FIELDS = {
  /** Absent on the wire: 1. */
  rules: as(
    int(MAX_U32),
    (version) => version || 1,
    (version) => (version === 1 ? 0 : version),
  ),
  node: name,
  datacenter: name,
  decidedAtMs: time,
  job: filled(text),
  limits: either(undefined, "rank", "limits_rank") as Field<Limits | undefined>,
  move: optional(message({ from: name, cause: text, broken: texts, brokenForMs: known })),
  leftOut: list(message({ node: name, reason: text })),
  policies: list(policy, 2),
  inputs: { ...inputs, wire: "" },
  candidates: list(RECORDED_CANDIDATE),
  counts: { ...message({ eligible: count, violating: count, excluded: count }), wire: "" },
  /** Ranking.bestValues. */
  bestValues: list(int()),
};
export interface DecisionRecord extends Of<typeof DECISION_FIELDS> {
  /** Of a record that was shortened (decision-codec.ts). */
  rest?: { brief: readonly BriefCandidate[]; hash: string };
}

export type RecordedPolicy = DecisionRecord["policies"][number];
export type RecordedCandidate = DecisionRecord["candidates"][number];

export interface Decider {
  node: string;
  datacenter: string;
}

/** The complete record. It can be too large; then fitRecord() (decision-codec.ts) shortens it. */
export function recordOf(decision: Decision, decider: Decider): DecisionRecord {
  const { table, applied, ranking, request } = decision;
  const order = [...ranking.order()];
  const shown = order[0] === undefined ? undefined : decision.reasonsAt(order[0]);
  return omitUndefined({
    rules: RULES,
    ...decider,
    decidedAtMs: decision.nowMs,
    job: request.job,
    limits: request.limits,
    move: request.move,
    leftOut: (request.leftOut ?? []).slice(0, MAX_LEFT_OUT),
    policies: applied.map(({ role, evaluator: { identity, file } }, i) => ({
      role,
      ...identity,
      ...(file && { file: file.bytes }),
      // Statements are the same for every candidate.
      rules: shown?.[i]?.reasons.rules.map(({ rule }) => rule) ?? [],
      terms: shown?.[i]?.reasons.terms.map(({ term }) => term) ?? [],
    })),
    inputs: table.inputs,
    candidates: order.map((index) => {
      const reasons = decision.reasonsAt(index).map((of) => of.reasons);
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

/** The first candidate; undefined if all were excluded. */
export function chosenOf({ candidates }: DecisionRecord): RecordedCandidate | undefined {
  const [first] = candidates;
  return first === undefined || first.status === "excluded" ? undefined : first;
}
