/**
 * Decides where a workload may go once move-rules.ts has decided that it must move, and says why it stays if no node
 * takes it. job-move.ts has the effects.
 */
import type { PassedOverNode } from "../../../agents/nomad/job-meta.js";
import type { MoveReason } from "../../../policy/decide.js";
import type { MoveDecision, MoveTargets } from "./move-rules.js";
import type { PolicyViolations } from "./policy-violations.js";
import type { RebalanceTarget, RebalanceTargets } from "./rebalance-targets.js";

/** Describes a move that must happen now. */
export interface DueMove extends Extract<MoveDecision, { state: "move" }> {
  from: string;
  mayGoTo: MoveTargets;
}

/** Holds what the leader has observed about the workload's policies (policy-watch.ts). */
interface PolicyResults {
  violations?: Pick<PolicyViolations, "violationOf" | "isStableTarget">;
  targets?: Pick<RebalanceTargets, "targetFor">;
}

export interface MovePlan {
  /** The signed decision states this reason. */
  reason: MoveReason;
  limits: "hard" | "rank";
  mayTake: (node: string) => boolean;
  /** A rebalance can go only to this target. */
  target: RebalanceTarget | undefined;
}

export function planMove({ from, cause, tried, mayGoTo }: DueMove, results: PolicyResults = {}): MovePlan {
  const violations = cause === "policy" ? results.violations : undefined;
  const target = cause === "rebalance" ? results.targets?.targetFor(from) : undefined;
  const isRunning = cause === "policy" || cause === "rebalance";
  const isInScope = (node: string) => (node === from ? mayGoTo !== "other-nodes" : mayGoTo !== "same-node");
  const isStable = (node: string) => violations?.isStableTarget(node) ?? true;
  const isTarget = (node: string) => target === undefined || target.to === node;
  return {
    reason: { from, cause, broken: [], ...violations?.violationOf(from) },
    // A workload that is down may move to a node that breaks its policy's limits. A running workload waits for a node
    // that satisfies them.
    limits: isRunning ? "hard" : "rank",
    mayTake: (node) => !tried.includes(node) && isInScope(node) && isStable(node) && isTarget(node),
    target,
  };
}

/** Holds the result of a search that found no node. */
export interface FailedSearch {
  /** The message of the error that ended the search, if there was one. */
  error: string | undefined;
  rejected: readonly PassedOverNode[];
}

export interface NoMove {
  state: "waits-for-node" | "failed-everywhere" | "no-node";
  /** Users see this text as the reason why the workload does not move. */
  text: string;
}

export function whyNoMove({ from, tried, mayGoTo }: DueMove, { error, rejected }: FailedSearch): NoMove {
  if (mayGoTo === "same-node")
    return { state: "waits-for-node", text: `it is waiting for ${from}, which lost contact with Nomad's servers` };
  if (error !== undefined) return { state: "no-node", text: error };
  if (rejected.length > 0)
    return { state: "no-node", text: rejected.map(({ node, reason }) => `${node}: ${reason}`).join("; ") };
  if (tried.length > 0) return { state: "failed-everywhere", text: "it failed on every node that can run it" };
  return { state: "no-node", text: "no other node can run it" };
}
