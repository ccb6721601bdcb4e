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
