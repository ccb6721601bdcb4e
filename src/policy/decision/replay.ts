/**
 * Recomputes a decision from its record. The same values and policies must give the same bytes. If the record was
 * shortened to fit into KV, only the candidates with full entries are replayed, using the recorded score ranges.
 */
import { CandidateTable } from "../evaluate/candidate-table.js";
import { decideAmong, type Decision, type RecordedScoreRanges, type Policies } from "../decide.js";
import { DECISION } from "./decision-codec.js";
import {
  type DecisionRecord,
  type RecordedPolicy,
  buildDecisionRecord,
  DECISION_RULES_VERSION,
  LINEAR_PRICES_RULES_VERSION,
} from "./decision-record.js";
import { readEarlierPolicy } from "../first-format.js";
import type { Evaluator } from "../evaluate/evaluator.js";
import { JsonEvaluator } from "../evaluate/json-evaluator.js";
import { readPolicy } from "../file/policy-file.js";

export type ReplayResult =
  | { ok: true; decision: Decision; same: boolean; differences: readonly string[] }
  /** The replay fails if a policy of the record is missing or invalid, or if the record is from a newer algorithm. */
  | { ok: false; reason: string };

/** Finds a WebAssembly module by its hash, because records do not contain modules. */
type ModuleLookup = (policy: RecordedPolicy) => Promise<Evaluator | undefined>;

/**
 * Replays a decision. If the result differs, it also tries the policy parser of release 0.1, which might have made the
 * record.
 */
export async function replay(
  record: DecisionRecord,
  moduleOf: ModuleLookup = async () => undefined,
): Promise<ReplayResult> {
  const current = await replayWithParser(readPolicy, record, moduleOf);
  if (current.ok && current.same) return current;
  const earlier = await replayWithParser(readEarlierPolicy, record, moduleOf);
  return earlier.ok && earlier.same ? earlier : current;
}

async function replayWithParser(
  read: typeof readPolicy,
  record: DecisionRecord,
  moduleOf: ModuleLookup,
): Promise<ReplayResult> {
  if (record.rules > DECISION_RULES_VERSION)
    return {
      ok: false,
      reason: `it was made by version ${record.rules} of the decision rules, but this program supports only version ${DECISION_RULES_VERSION}. Use a newer release`,
    };
  const policies: Policies = {};
  for (const policy of record.policies) {
    const evaluator = policy.file === undefined ? await moduleOf(policy) : evaluatorOf(read(policy.file));
    if (evaluator === undefined)
      return { ok: false, reason: `policy ${policy.name} (${policy.hash}) is missing or not valid` };
    if (evaluator.identity.hash !== policy.hash)
      return {
        ok: false,
        reason: `policy ${policy.name} has the hash ${evaluator.identity.hash}, but the record has ${policy.hash}`,
      };
    policies[policy.role] = evaluator;
  }
  const candidates = record.candidates.map(({ facts }) => facts);
  const linearPrices = record.rules <= LINEAR_PRICES_RULES_VERSION;
  const table = new CandidateTable(candidates, { ...record.inputs, linearPrices });
  const decision = await decideAmong(
    table,
    policies,
    record,
    record.decidedAtMs,
    record.rest === undefined ? undefined : { scales: recordedScoreRanges(record), bestValues: record.bestValues },
  );
  const { rest, counts } = record;
  const recomputed = {
    ...buildDecisionRecord(decision, { node: record.node, datacenter: record.datacenter }),
    rules: record.rules,
  };
  // A record that was shortened to fit into KV lacks some candidates, so its totals and summaries are copied.
  const whole: DecisionRecord = rest === undefined ? recomputed : { ...recomputed, rest, counts };
  const same = Buffer.compare(DECISION.encode(whole), DECISION.encode(record)) === 0;
  return { ok: true, decision, same, differences: same ? [] : describeDifferences(record, whole) };
}

function evaluatorOf(read: ReturnType<typeof readPolicy>): Evaluator | undefined {
  return read.ok ? new JsonEvaluator(read.file) : undefined;
}

function recordedScoreRanges(record: DecisionRecord): RecordedScoreRanges["scales"] {
  return Object.fromEntries(
    record.policies.map(({ role, terms }) => [
      role,
      new Map(
        terms.flatMap(({ name, best, worst }) =>
          best === undefined || worst === undefined ? [] : [[name, { best, worst }] as const],
        ),
      ),
    ]),
  );
}

function describeDifferences(record: DecisionRecord, recomputed: DecisionRecord): string[] {
  const compare = (what: string, a: unknown, b: unknown): string[] =>
    JSON.stringify(a) === JSON.stringify(b)
      ? []
      : [`${what}: the record has ${JSON.stringify(a)}, the replay ${JSON.stringify(b)}`];
  const orderOf = ({ candidates }: DecisionRecord) => candidates.map(({ facts }) => facts.node);
  const rulesOf = ({ policies }: DecisionRecord) => policies.map(({ rules, terms }) => ({ rules, terms }));
  return [
    ...compare("counts", record.counts, recomputed.counts),
    ...compare("order", orderOf(record), orderOf(recomputed)),
    ...record.candidates.flatMap((candidate) => {
      const { node } = candidate.facts;
      const other = recomputed.candidates.find(({ facts }) => facts.node === node);
      return compare(node, { ...candidate, facts: undefined }, other && { ...other, facts: undefined });
    }),
    ...compare("rules and terms", rulesOf(record), rulesOf(recomputed)),
  ];
}
