/**
 * Formats a stored placement decision for `cluster explain` and `policy replay`: which sidecar decided, which policies
 * it applied, and the reasons for each node's rank.
 */
import { CONTROLLER_NODE } from "../../../beacon/records/consul-documents.js";
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import type { Decision, MoveReason } from "../../../policy/decide.js";
import { chosenCandidate, type DecisionRecord } from "../../../policy/decision/decision-record.js";
import type { Candidate } from "../../../policy/evaluate/candidate.js";
import type { RuleResult, ScoreTermResult, RuleOutcome } from "../../../policy/evaluate/evaluator.js";
import type { ReplayResult } from "../../../policy/decision/replay.js";
import { failureText, limitText, candidateValueText, valueText } from "../../../policy/wording.js";
import type { MoveCause } from "../../../features/pinned-workloads/metrics.js";
import type { WorkloadStatus } from "../../../features/pinned-workloads/workload-status.js";
import type { DecisionWithWorkload, VerifiedDecision } from "./stored-decision.js";
import { labelledLines, undefinedToNull, joinLines, pick } from "../../terminal/printable.js";
import { formatDuration, formatIsoTime } from "../../terminal/format-values.js";
import { rankedNodes } from "./ranking.js";
import { reasonsRankedLower, whyChosen } from "../../../policy/explain/why.js";

const RULE_RESULT_TEXTS: Readonly<Record<RuleOutcome, string>> = {
  pass: "passes",
  fail: "BROKEN",
  "unknown-passes": "unknown, passes",
  "unknown-fails": "unknown, BROKEN",
};

const MAX_OTHER_NODES_NAMED = 12;

/**
 * Summarizes why a workload is on its node. `signer` is the node that the decision names as its signer, if the cluster
 * has it.
 */
export function explanationText(
  { kept, workload }: DecisionWithWorkload,
  replayed: ReplayResult,
  signer: NodeView | undefined,
  nowMs = Date.now(),
): string {
  const { record } = kept.signed;
  const { passedOver = [] } = workload ?? {};
  const rejected = new Set(passedOver.map(({ node }) => node));
  const order = record.candidates.filter(({ status }) => status !== "excluded").map(({ facts: { node } }) => node);
  const chosenNode = workload?.node || order.find((node) => !rejected.has(node));
  const isOther = ({ node }: { node: string }) => node !== chosenNode && !rejected.has(node);
  const lacks = (decision: Decision) =>
    decision
      .all()
      .filter(isOther)
      .map(({ node }) => `  ${node}: ${reasonsRankedLower(decision, node, chosenNode).join("; ")}`);
  const others = [
    ...(replayed.ok ? lacks(replayed.decision) : []),
    ...record.leftOut.filter(isOther).map(({ node, reason }) => `  ${node}: ${reason}`),
  ];
  const more = others.length - MAX_OTHER_NODES_NAMED;
  const isVerified = checkSigner(kept, signer).believed === true && replayed.ok && replayed.same;
  return joinLines(
    workload === undefined
      ? `${record.job ?? "The workload"}: ${chosenNode === undefined ? "no node can run it" : `${chosenNode} ranked first`}.`
      : `${workload.id}${workload.name === undefined ? "" : ` (${workload.name})`} ${workloadStatusText(workload)}.`,
    workload?.moveWaits !== undefined && `It cannot move yet: ${workload.moveWaits}.`,
    chosenNode !== undefined &&
      replayed.ok &&
      `Why ${chosenNode}: ${whyChosen(replayed.decision, chosenNode, record.counts.eligible + record.counts.violating)}.`,
    record.move &&
      (record.move.from === workload?.node
        ? `Started again on ${workload.node}, after its Nomad client was replaced or had lost contact with the servers.`
        : `Moved ${moveReasonText(record.move)}.`),
    passedOver.map(({ node, reason }) => `Could not run on ${node}: ${reason}`),
    others.length > 0 && ["Other nodes:", ...others.slice(0, MAX_OTHER_NODES_NAMED)],
    more > 0 && `  and ${more} more`,
    `Decision ${kept.id}, made by ${record.node} at ${formatIsoTime(record.decidedAtMs)}. ` +
      `Its measurements are ${formatDuration(nowMs - record.decidedAtMs)} old. Add --verbose for the full record.`,
    !isVerified && [
      `It is signed with ${signerText(kept, signer)}.`,
      ...replayLines(replayed).map((line) => `Computed again: ${line}`),
    ],
  );
}

const STATUS_PHRASES: Record<WorkloadStatus["status"], string> = {
  running: "runs on",
  starting: "starts on",
  waiting: "waits. It was placed on",
  failed: "failed on",
  lost: "was lost with",
  ended: "ended on",
  stopped: "was stopped on",
};

/** Returns a text such as `runs on node-1` or `failed on node-1: task main: ended with exit code 1`. */
export function workloadStatusText({ status, node, reason }: WorkloadStatus): string {
  return `${STATUS_PHRASES[status]} ${node}${reason === "" || status === "running" ? "" : `: ${reason}`}`;
}

/**
 * Renders a decision in full. `signer` is the node that the record names as its signer. It is undefined if the cluster
 * was not queried or has no such node.
 */
export function decisionDetailsText(kept: VerifiedDecision, replayed: ReplayResult, signer?: NodeView): string {
  const { record, key } = kept.signed;
  const { eligible, violating, excluded } = record.counts;
  const [replay, ...differences] = replayLines(replayed);
  const ofJob = record.job === undefined ? "" : `, for job ${record.job}`;
  const first = chosenCandidate(record)?.facts.node ?? "no node";
  return joinLines(
    `Decision ${kept.id}`,
    labelledLines(12, {
      "  decided": `${formatIsoTime(record.decidedAtMs)} by ${record.node} in ${record.datacenter}${ofJob}`,
      "  moved": record.move && moveReasonText(record.move),
      "  signed": `by key ${key.hex}: ${signerText(kept, signer)}`,
      "  policy": record.policies.map(({ role, name, mode, hash }) => `${name} (${role}'s, ${mode}), sha256 ${hash}`),
      "  verdict": `${eligible} eligible, ${violating} violating, ${excluded} excluded; ${first} is first`,
      "  replay": replay,
    }),
    differences.map((line) => `            ${line}`),
    replayed.ok ? reasonLines(replayed.decision) : recordedRuleLines(record),
    record.rest && [
      "",
      `To save space, the record omits the reasons for ${eligible + violating + excluded - record.candidates.length} more nodes.`,
    ],
  );
}

const MOVE_CAUSE_TEXTS: Readonly<Record<string, string>> = {
  failed: "the workload failed there",
  stopped: "the workload was stopped there",
  unplaced: "Nomad did not start it",
  "node-left": "the node left Consul",
  "node-failed": "the node failed in Consul",
  policy: "the node broke the policy",
  rebalance: "another node stayed better for as long as the policy requires",
} satisfies Record<MoveCause, string>;

function moveReasonText({ from, cause, broken, brokenForMs }: MoveReason): string {
  const rules = broken.length === 0 ? "" : `: ${broken.join("; ")}`;
  const time = brokenForMs === undefined ? "" : ` for ${(brokenForMs / 1_000).toFixed(1)} s`;
  return `away from ${from}: ${MOVE_CAUSE_TEXTS[cause] ?? cause}${time}${rules}`;
}

/** Builds the JSON output. Its `document` field holds the KV value, so that `policy replay` can read this output. */
export function decisionDocument(kept: VerifiedDecision, replayed: ReplayResult, signer?: NodeView): object {
  const { record, key, beaconId } = kept.signed;
  const { move, rest } = record;
  return {
    ...undefinedToNull({
      schemaVersion: 1,
      id: kept.id,
      verified: true,
      signedBy: { publicKey: key.hex, beaconId, node: record.node, ...checkSigner(kept, signer) },
      decidedAtMs: record.decidedAtMs,
      datacenter: record.datacenter,
      job: record.job,
      rules: record.rules,
      leftOut: record.leftOut,
      move: move && pick(move, "from", "cause", "broken", "brokenForMs"),
      policies: record.policies.map((policy) => pick(policy, "role", "name", "mode", "hash")),
      counts: record.counts,
      chosen: chosenCandidate(record)?.facts.node,
      replay: {
        same: replayed.ok ? replayed.same : undefined,
        differences: replayed.ok ? replayed.differences : [],
        reason: replayed.ok ? undefined : replayed.reason,
      },
    }),
    nodes: replayed.ok
      ? rankedNodes(replayed.decision)
      : record.candidates.map(({ facts: { node, publicKey = null }, status, scorePpm }) => ({
          node,
          publicKey,
          status,
          scorePpm,
        })),
    rest: rest === undefined ? null : pick(rest, "hash", "brief"),
    document: kept.document,
  };
}

function replayLines(replayed: ReplayResult): string[] {
  if (!replayed.ok) return [`not possible: ${replayed.reason}`];
  return replayed.same
    ? ["the same result"]
    : ["DIFFERENT RESULT: the policies and values in the record do not lead to this decision", ...replayed.differences];
}

/**
 * Checks whether the record was signed with the trusted node's current key or one that it rotated from. Both fields are
 * null if `signer` is unknown.
 */
function checkSigner({ signed }: VerifiedDecision, signer: NodeView | undefined) {
  if (signer === undefined) return { believed: null, trust: null };
  const keys = [signer.beacon?.key.hex, ...(signer.rotations ?? []).map(({ oldKey }) => oldKey)];
  return { believed: isTrusted(signer.trust) && keys.includes(signed.key.hex), trust: signer.trust };
}

function signerText(kept: VerifiedDecision, signer: NodeView | undefined): string {
  const { believed, trust } = checkSigner(kept, signer);
  const { node } = kept.signed.record;
  if (node === CONTROLLER_NODE)
    return "a key that claims to belong to a controller. That cannot be verified, because controllers' keys are not pinned";
  return believed === null
    ? `not compared with the key of ${node}`
    : `${believed ? "the" : "NOT the trusted"} key of ${node} (${trust})`;
}

function reasonLines(decision: Decision): string[] {
  return decision
    .all()
    .flatMap(({ place, candidate, status, scorePpm }) => [
      "",
      `${place === undefined ? "-" : `${place}.`} ${statusText(candidate, status, scorePpm)}`,
      ...decision
        .reasonsFor(candidate.node)
        .flatMap(({ role, reasons: { rules, terms, said = [] } }) => [
          ...rules.map((result) => `    rule  ${role}  ${ruleText(result, candidate)}`),
          ...terms.map((result) => `    term  ${role}  ${scoringTermText(result, candidate)}`),
          ...said.map((line) => `    said  ${role}  ${line}`),
        ]),
      `    from  beacon ${candidate.beaconHash ?? "none"}, state ${candidate.stateHash ?? "none"}`,
    ]);
}

function statusText({ node }: Candidate, status: string, scorePpm: number): string {
  return `${node}: ${status}${status === "excluded" ? "" : `, score ${(scorePpm / 1_000_000).toFixed(6)}`}`;
}

function ruleText(result: RuleResult, of: Candidate): string {
  const { rule, value, verdict } = result;
  const found =
    verdict === "fail"
      ? failureText(result)
      : `${rule.name}: ${candidateValueText(rule, value, of)} (${limitText(rule)})`;
  return `${found}: ${RULE_RESULT_TEXTS[verdict]}`;
}

function scoringTermText({ term, value, score }: ScoreTermResult, of: Candidate): string {
  const { name, unit, weight, best, worst } = term;
  const scale =
    best === undefined || worst === undefined
      ? ""
      : `, 1 at ${valueText(best, unit)} and 0 at ${valueText(worst, unit)}${term.scale === "ratio" ? ", by ratio" : ""}`;
  return `${name}: ${candidateValueText(term, value, of)} scores ${score.toFixed(6)}, weight ${weight}${scale}`;
}

/** Lists only the recorded result of each rule. It is the fallback if the decision cannot be replayed. */
function recordedRuleLines({ candidates, policies }: DecisionRecord): string[] {
  const names = policies.flatMap(({ role, rules }) => rules.map(({ name }) => `${role}  ${name}`));
  return candidates.flatMap((candidate) => [
    "",
    statusText(candidate.facts, candidate.status, candidate.scorePpm),
    ...candidate.verdicts.map((verdict, i) => `    rule  ${names[i] ?? ""}: ${RULE_RESULT_TEXTS[verdict]}`),
  ]);
}
