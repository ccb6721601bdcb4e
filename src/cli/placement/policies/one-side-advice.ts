/** Suggests --no-spread in a cluster of one site, for `policy put` and `policy render`. */
import type { RankStatus } from "../../../features/steering/ranks/rank-status.js";
import { hasTarget, type Policy } from "../../../policy/file/policy.js";

const ONE_SIDE_ADVICE =
  "IBRL does not see healthy clients both inside and outside the target's zone, so the spread treats all healthy " +
  "clients alike. If your cluster has only one site, render the blocks with --no-spread to prefer the nearest clients.";

/** Returns advice if the leader has written all ranks, and the spread has only one side to choose from. */
export function oneSideAdvice(policy: Policy | undefined, status: RankStatus | undefined): string | undefined {
  const isSettled = status?.problem === undefined && (status?.pendingClients ?? 0) === 0;
  return hasTarget(policy) && isSettled && status?.hasBothSides === false ? ONE_SIDE_ADVICE : undefined;
}
