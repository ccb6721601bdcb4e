/**
 * Builds the error for a decision in which no node satisfies the policies. It names the rules that each node breaks.
 */
import { groupByKey } from "../../base/group-by.js";
import { listText } from "../../base/text/figure-text.js";
import type { Decision, LeftOutNode, PolicyRole } from "../decide.js";
import { isBroken, type RuleResult } from "../evaluate/evaluator.js";
import { failureText } from "../wording.js";

/** Describes a broken rule, with the policy that it belongs to. */
export interface RuleFailure {
  role: PolicyRole;
  policy: string;
  result: RuleResult;
}

export class NoMatchError extends Error {
  override readonly name = "NoMatchError";
  readonly code = "no-match";
  readonly excludedNodes: ReturnType<typeof excludedNodes>;

  constructor(decision: Decision) {
    const excluded = excludedNodes(decision);
    const reasons = excluded.map(({ node, failures }) => ({
      node,
      reason: failures.map(({ result }) => failureText(result)).join("; "),
    }));
    const empty = excluded.length === 0 ? ": the cluster has no nodes" : "";
    const summary = `no node satisfies policy ${decision.policyNames.join(" and ")}; nothing is placed${empty}`;
    super([summary, ...linesByReason(reasons), ...tooFewNodesHints(decision)].join("\n"));
    this.excludedNodes = excluded;
  }
}

/** A message lists at most this many nodes for one reason, and counts the rest. */
const MAX_LISTED_NODES = 5;

/**
 * Groups nodes into one line per reason, such as `all 5 nodes: memory exhausted` or `node-1 and node-4: no driver
 * docker`.
 */
export function linesByReason(all: readonly LeftOutNode[], nodes = "nodes"): string[] {
  return [...groupByKey(all, ({ reason }) => reason)].map(([reason, group]) => {
    const names = group.map(({ node }) => node);
    if (names.length > 2 && names.length === all.length) return `all ${names.length} ${nodes}: ${reason}`;
    const more = names.length - MAX_LISTED_NODES;
    const shown = more > 0 ? [...names.slice(0, MAX_LISTED_NODES), `${more} more`] : names;
    return `${listText(shown)}: ${reason}`;
  });
}

/** Returns the decision if at least one node can be chosen, and throws NoMatchError otherwise. */
export function requireMatch(decision: Decision): Decision {
  if (decision.best(1).length > 0) return decision;
  throw new NoMatchError(decision);
}

/**
 * Returns a hint for each anti_affinity or spread rule that every node breaks, because only an additional node would
 * help.
 */
function tooFewNodesHints({ applied, table: { size } }: Decision): string[] {
  return applied.flatMap(({ evaluator: { policy }, evaluation: { violations } }) =>
    [["anti_affinity", policy?.antiAffinity] as const, ["spread", policy?.spread] as const].flatMap(([rule, copies]) =>
      copies?.by === "node" && size > 0 && violations.get(rule) === size
        ? [
            `${rule}: every node already runs the maximum number of allocations. Another allocation needs ${size + 1} nodes`,
          ]
        : [],
    ),
  );
}

/** Lists the excluded nodes, sorted by name, with the rules that each breaks. */
export function excludedNodes(decision: Decision): { node: string; failures: RuleFailure[] }[] {
  return decision
    .all()
    .filter(({ status }) => status === "excluded")
    .map(({ node }) => ({ node, failures: failuresOf(decision, node) }));
}

export function failuresOf(decision: Decision, node: string): RuleFailure[] {
  return decision.reasonsFor(node).flatMap(({ role, reasons }, i) => {
    const policy = decision.policyNames[i] ?? "";
    return reasons.rules.filter(isBroken).map((result) => ({ role, policy, result }));
  });
}
