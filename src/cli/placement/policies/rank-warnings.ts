/** Words the warnings of `policy render`. */
import type { RankStatus } from "../../../features/steering/ranks/rank-status.js";
import type { Policy } from "../../../policy/file/policy.js";

/** `status` is undefined if there is no placement leader, or if it does not rank by the policy. */
export function rankStatusWarnings(name: string, status: RankStatus | undefined): readonly string[] {
  const notWritten = `The ranks of ${name} are not being written.`;
  if (status === undefined)
    return [
      `${notWritten} Run a controller or placers, and add ${name} to --nomad-policies, where * matches only stored policies. ` +
        "If you have done that, look in their logs for a missing permission.",
    ];
  return status.problem === undefined
    ? status.warnings
    : [`${notWritten} The placement leader says: ${status.problem}`];
}

/** Says why the block of --spread would leave a job in one zone. A WebAssembly module has no target. */
export function spreadWarnings(policy: Policy | undefined, status: RankStatus | undefined): string[] {
  if (status?.hasBothSides === true) return [];
  const problem = "The clients do not show both sides, near and far, so the job can still gather in one zone.";
  if (policy === undefined || policy.links.length === 0)
    return [`${problem} Only a policy with a target has sides. Use a spread over your zones instead.`];
  // Another warning gives the reason.
  if (status === undefined || status.problem !== undefined) return [problem];
  return status.hasBothSides === undefined
    ? [`${problem} Update the placement leader, which writes the sides since release 0.12.`]
    : [`${problem} The spread needs healthy clients in the target's zone, and others that are known to be outside it.`];
}

/** All jobs share one rank, so it cannot express what depends on a job. A WebAssembly module has no such rules. */
export function unsharedRuleWarnings(policy: Policy | undefined): string[] {
  if (policy === undefined) return [];
  const { antiAffinity, spread, limits, rebalance } = policy;
  return [
    antiAffinity && "Ranks ignore rules.anti_affinity. Use Nomad's distinct_hosts or distinct_property.",
    spread && "Ranks ignore rules.spread. Use Nomad's spread block.",
    limits.freeBandwidthKbit !== undefined && "Ranks apply rules.min_bandwidth_mbit, but reserve no bandwidth.",
    rebalance &&
      'Ranks ignore rebalance. To move running allocations, put ibrl_follow_ranks = "true" in the job\'s meta.',
  ].filter((warning) => typeof warning === "string");
}
