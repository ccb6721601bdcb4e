/**
 * Formats a policy decision for `policy rank` (a table of nodes), `cluster route` (ordered addresses) and `cluster
 * why-not` (what would have to change for one node). The JSON has raw values with units, and unknown values are null.
 */
import type { Decision, RankedNode } from "../../../policy/decide.js";
import type { Candidate } from "../../../policy/evaluate/candidate.js";
import { isBroken, type RuleResult, STATUS_NAMES } from "../../../policy/evaluate/evaluator.js";
import { formatHostPort } from "../../../api/guard/bind-address.js";
import { excludedNodes, failuresOf } from "../../../policy/explain/no-match.js";
import { rankingRows } from "../../../policy/explain/ranking-rows.js";
import type { Route } from "../../../policy/route.js";
import type { WinningChange, WhyNotResult } from "../../../policy/explain/why-not.js";
import { failureText, candidateValueText, valueText } from "../../../policy/wording.js";
import { areEquallyGood, reasonsRankedLower } from "../../../policy/explain/why.js";
import { formatDuration, formatIsoTime, pluralize } from "../../terminal/format-values.js";
import { type Columns, layOutTable, type TableOptions } from "../../terminal/columns.js";
import { undefinedToNull, joinLines, pick, printable } from "../../terminal/printable.js";

const COLUMNS: Columns<object> = {
  place: {},
  node: { isLeftAligned: true, shrinkOrder: 1 },
  status: { isLeftAligned: true },
  score: {},
};

/** Renders the table without a trailing newline. A terminal gets what each node lacks, and a pipe all its values. */
export function rankingTable(decision: Decision, options: TableOptions): string {
  const isPipe = options.columns === Infinity;
  const reasonsOf = ({ candidate }: RankedNode) => reasonsText(decision, candidate);
  const rows = rankingRows(decision, isPipe ? reasonsOf : undefined);
  const policies = decision.applied
    .map(
      ({ role, evaluator: { identity } }) =>
        `${printable(identity.name)} (${role === "cluster" ? "cluster's, " : ""}${identity.mode})`,
    )
    .join(" and ");
  const leftOut = decision.request.leftOut?.length ?? 0;
  const counts = [
    ...STATUS_NAMES.map((status) => `${decision.count(status)} ${status}`),
    ...(leftOut > 0 ? [`${leftOut} left out`] : []),
  ].join(", ");
  const why = { heading: isPipe ? "WHY" : "WHAT IT LACKS", isLeftAligned: true, shrinkOrder: 2, wraps: true } as const;
  return [
    `Policy ${policies}: ${counts}`,
    "",
    ...layOutTable({ ...COLUMNS, why }, rows, options).lines.map((line) => line.trimEnd()),
    ...federationNotes(decision),
  ].join("\n");
}

function federationNotes(decision: Decision): string[] {
  const federated = decision.table.candidates.filter(({ trust }) => trust === "federated");
  if (federated.length === 0) return [];
  const isRefused = federated.some(({ node }) =>
    failuresOf(decision, node).some(({ result }) => result.note === "federated"),
  );
  return [
    "A federated node's latency is measured within its own cluster, and does not include the latency between the clusters.",
    ...(isRefused ? ["To count federated nodes as verified, use `policy rank --federated`."] : []),
  ];
}

/** Returns the addresses, best first, such as `10.0.0.1:8080 10.0.0.2:8080`. The line is empty if there are none. */
export function routeLine({ instances }: Route): string {
  return instances.map(({ address, port }) => printable(formatHostPort({ host: address, port }))).join(" ");
}

/** Builds the JSON output of `cluster route`. A client can balance its load over the instances with `asGoodAsFirst`. */
export function routeDocument(service: string, { instances, decision }: Route) {
  return {
    schemaVersion: 1,
    service,
    policies: appliedPoliciesJson(decision),
    instances: instances.map((instance) => ({
      ...pick(instance, "node", "id", "address", "port", "status", "scorePpm"),
      asGoodAsFirst:
        !instance.isStarved && areEquallyGood(decision, instance.node, instances[0]?.node ?? instance.node),
    })),
    /** Lists the nodes that the policy excluded, with the rules that each one failed. */
    turnedAway: excludedNodes(decision).map(({ node, failures }) => ({
      node,
      failures: failures.map(({ policy, result }) => ({ policy, rule: result.rule.name, said: failureText(result) })),
    })),
    /** Lists the nodes that have an instance but were skipped because of a network fault, with the reason. */
    leftOut: (decision.request.leftOut ?? []).filter(({ node }) => !instances.some((one) => one.node === node)),
  };
}

export function rankingDocument(decision: Decision): object {
  return {
    schemaVersion: 1,
    policies: appliedPoliciesJson(decision),
    nodes: rankedNodes(decision),
    notes: federationNotes(decision),
    leftOut: decision.request.leftOut ?? [],
  };
}

function appliedPoliciesJson({ applied }: Decision): object[] {
  return applied.map(({ role, evaluator: { identity } }) => ({ role, ...identity }));
}

/** Returns each node's rank, with the value and result of every rule and scoring term. */
export function rankedNodes(decision: Decision): object[] {
  return decision.all().map(({ place, sharedPlace, candidate, status, scorePpm }) => ({
    ...undefinedToNull({
      place,
      sharedPlace,
      node: candidate.node,
      publicKey: candidate.publicKey,
      status,
      scorePpm: status === "excluded" ? undefined : scorePpm,
      beaconHash: candidate.beaconHash,
      stateHash: candidate.stateHash,
    }),
    reasons: decision.reasonsFor(candidate.node).map(({ role, reasons }) => ({
      role,
      rules: reasons.rules.map(ruleJson),
      terms: reasons.terms.map(({ term, value, score }) => ({ ...term, value: value ?? null, score })),
      said: reasons.said ?? [],
    })),
  }));
}

function ruleJson({ rule, value, verdict, note }: RuleResult): object {
  return { ...rule, ...undefinedToNull({ value, verdict, note }) };
}

export function whyNotDocument({ standing, first, failures, placeIfMet, changes, said }: WhyNotResult): object {
  const { candidate, place, status, scorePpm } = standing;
  return undefinedToNull({
    schemaVersion: 1,
    node: candidate.node,
    publicKey: candidate.publicKey,
    place,
    status,
    scorePpm: status === "excluded" ? undefined : scorePpm,
    first: first?.node,
    failures: failures.map(({ role, policy, result }) => ({ role, policy, ...ruleJson(result) })),
    placeIfMet,
    changes: changes.map(({ from, ...change }) => ({ ...change, from })),
    said,
  });
}

/** Explains what would have to change for the node to rank first. */
export function whyNotText(
  { standing, first, failures, placeIfMet, changes }: WhyNotResult,
  decision: Decision,
): string {
  const { place, node } = standing;
  const leader = first?.node;
  const isFirst = place === 1;
  return joinLines(
    isFirst
      ? `${node} is first.`
      : place === undefined
        ? `${node} is excluded. ${leader === undefined ? "So are all other nodes" : `${leader} is first`}.`
        : `${node} is number ${place}. ${leader ?? "no node"} is first.`,
    !isFirst && reasonsRankedLower(decision, node, leader).map((line) => `  ${line}`),
    // Only a module knows what would satisfy it.
    failures.length > 0 &&
      !failures.some(({ result }) => result.rule.name === "module") &&
      (placeIfMet === undefined
        ? "Even if the node met these rules, it would break another rule."
        : `If the node's values were exactly at these limits, it would be number ${placeIfMet}.`),
    changes.map(winningChangeText),
    changes.length === 0 &&
      placeIfMet !== undefined &&
      placeIfMet > 1 &&
      "Improving any one measurement would not be enough to rank the node first.",
  );
}

/** Says how old the values of a stored decision are. */
export function storedValuesText({ nowMs: decidedAtMs }: Decision, nowMs: number): string {
  return (
    `These values were stored ${formatDuration(nowMs - decidedAtMs)} ago, at ${formatIsoTime(decidedAtMs)}. ` +
    "For current values, use --policy instead."
  );
}

function winningChangeText({ fact, unit, from, to, higherIsBetter, orBetter }: WinningChange): string {
  const limit =
    from !== undefined && Math.abs(from - to) === 1
      ? `${higherIsBetter ? "above" : "below"} that`
      : `at ${valueText(to, unit)}${orBetter ? ` or ${higherIsBetter ? "more" : "less"}` : ""}`;
  return `  ${fact} is ${valueText(from, unit)}; ${limit} it would be first.`;
}

/** Lists the rules that the node fails or, if it fails none, its scoring terms. */
function reasonsText(decision: Decision, candidate: Candidate): string {
  const reasons = decision.reasonsFor(candidate.node);
  const broken = reasons.flatMap(({ reasons: { rules } }) => rules.filter(isBroken).map(failureText));
  const terms = (reasons.at(-1)?.reasons.terms ?? []).map(
    ({ term, value, score }) => `${term.name} ${candidateValueText(term, value, candidate)} (${score.toFixed(2)})`,
  );
  return (broken.length > 0 ? broken : [...terms, ...freeCapacityText(candidate)]).join("; ");
}

/**
 * Describes the free capacity, which breaks ties between equal scores. It is known only through a sidecar with Nomad.
 */
function freeCapacityText({ freeCpuPpm, freeMemoryPpm, workloadCount }: Candidate): string[] {
  if (freeCpuPpm === undefined || freeMemoryPpm === undefined) return [];
  const [cpu, memory] = [freeCpuPpm, freeMemoryPpm].map((ppm) => `${Math.round(ppm / 10_000)}%`);
  return [`free: ${cpu} CPU, ${memory} memory; ${pluralize(workloadCount ?? 0, "workload")}`];
}
