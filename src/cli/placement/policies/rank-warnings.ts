/** Words the warnings of `policy render`. */
import type { RankStatus } from "../../../features/steering/ranks/rank-status.js";
import { hasTarget, type Policy } from "../../../policy/file/policy.js";

const ONE_SIDE_ADVICE =
  "IBRL does not see healthy clients both inside and outside the target's zone, so the spread treats all healthy " +
  "clients alike. If your cluster has only one site, render the blocks with --no-spread to prefer the nearest clients.";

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

/** Returns advice if the leader has written all ranks, and the spread has only one side to choose from. */
export function oneSideAdvice(policy: Policy | undefined, status: RankStatus | undefined): string | undefined {
  const isSettled = status?.problem === undefined && (status?.pendingClients ?? 0) === 0;
  return hasTarget(policy) && isSettled && status?.hasBothSides === false ? ONE_SIDE_ADVICE : undefined;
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
