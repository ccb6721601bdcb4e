/** Words the warnings of `policy render`. */
import type { RankStatus } from "../../../features/steering/ranks/rank-status.js";
import type { Policy } from "../../../policy/file/policy.js";

/** `status` is undefined if there is no placement leader, or if it does not rank by the policy. */
export function rankStatusWarnings(name: string, status: RankStatus | undefined): readonly string[] {
  const notWritten = `The ranks of ${name} are not being written.`;
  if (status === undefined)
    return [
      `${notWritten} Run a controller, or sidecars with --enable-placement, ` +
        `and add ${name} to --nomad-policies, where * matches only stored policies. ` +
        "If you have done that, check their logs for a missing permission.",
    ];
  return status.problem === undefined
    ? status.warnings
    : [`${notWritten} The placement leader says: ${status.problem}`];
}

export const SPREAD_NEEDS_SIDES =
  "--spread works only if there are healthy clients both inside and outside the " + "zone of the policy's target.";

export interface SpreadCheck {
  /** True if the output gets the blocks of --spread. */
  spread: boolean;
  warnings: string[];
}

export function withoutSpread(reason: string): SpreadCheck {
  return { spread: false, warnings: [`--spread was ignored, because ${reason}`] };
}

/** Without both sides, the blocks of --spread would prefer no node. A WebAssembly module has no target. */
export function checkSpread(policy: Policy | undefined, status: RankStatus | undefined): SpreadCheck {
  if (policy === undefined || policy.links.length === 0)
    return withoutSpread(
      "the policy has no target, such as a database. " + "To use several zones, add your own spread block to the job.",
    );
  if (status?.hasBothSides === true) return { spread: true, warnings: [] };
  // The leader cannot tell before it has written the ranks.
  if (status === undefined || status.problem !== undefined || (status.pendingClients ?? 0) > 0)
    return { spread: true, warnings: [SPREAD_NEEDS_SIDES] };
  if (status.hasBothSides === undefined) {
    const update = "--spread also needs a placement leader that runs release 0.12 or later, so update the leader.";
    return { spread: true, warnings: [`${SPREAD_NEEDS_SIDES} ${update}`] };
  }
  return withoutSpread(
    "IBRL does not see healthy clients both inside and outside the target's zone. " +
      "Run this command again once there are such clients.",
  );
}

/** All jobs share one rank, so it cannot express what depends on a job. A WebAssembly module has no such rules. */
export function unsharedRuleWarnings(policy: Policy | undefined): string[] {
  if (policy === undefined) return [];
  const { antiAffinity, spread, limits, rebalance } = policy;
  return [
    antiAffinity &&
      "The policy's rules.anti_affinity has no effect on the clients' ranks. " +
        "Use Nomad's distinct_hosts or distinct_property.",
    spread && "The policy's rules.spread has no effect on the clients' ranks. Use Nomad's spread block.",
    limits.freeBandwidthKbit !== undefined &&
      "The policy's rules.min_bandwidth_mbit affects the clients' ranks, " +
        "but no bandwidth is reserved for the job.",
    rebalance &&
      "The policy's rebalance field has no effect on your own Nomad jobs. " +
        'To move running allocations, put ibrl_follow_ranks = "true" in the job\'s meta.',
  ].filter((warning) => typeof warning === "string");
}
