/** Counts a group's allocations near its policy's target, and says why they are too few. It does no I/O. */
import type { NodeView } from "../../../../beacon/trust/node-view.js";
import type { Target } from "../../../placement/targets/target.js";
import { reasonNotNear } from "../../planner/jobs/nearness.js";
import { isGood, RANK } from "../../ranks/rank.js";
import { type RankDecision, standingsOf } from "../../ranks/standings.js";
import { countNear, nearClientsOf, trueSidesOf } from "../../sites/true-sides.js";
import { allowedClients, type GroupRanking } from "../allowed-nodes.js";
import type { FollowingInputs } from "../following.js";
import type { Nearness, Reason } from "./row.js";

export interface NearnessInputs extends Pick<FollowingInputs, "stays"> {
  /** The result of nearClientsByPolicy(). */
  nearClients?: ReadonlyMap<string, ReadonlySet<string> | undefined>;
  /** The clients that have rank 5 because of failed starts, by ID. */
  failedJobs?: ReadonlyMap<string, string>;
}

/** What a reader has measured. `decisions` and `targets` are keyed by policy, and `warned` by node. */
interface Measurements {
  nodes: readonly NodeView[];
  decisions: ReadonlyMap<string, RankDecision>;
  targets: ReadonlyMap<string, readonly Target[]>;
  warned: ReadonlyMap<string, string>;
}

export interface Copy {
  allocationId: string;
  clientId: string;
  isCanary: boolean;
  isOnBestNode: boolean | null;
}

export interface JudgedNearness {
  nearness: Nearness;
  /** True if the group is known to be where its blocks ask. */
  isNear: boolean;
  /** Why it is not, if it should be. */
  away?: Reason | undefined;
}

export const FAILED_STARTS: Reason = {
  code: "failed-starts",
  text:
    "Allocations have failed to start near the database, so those clients have rank 5 for an hour. " +
    "`nomad job status JOB` lists the job's failed allocations.",
};

/** Finds the near clients as the placement leader does. `rankings` has each policy's clients. */
export function nearClientsByPolicy(
  rankings: ReadonlyMap<string, readonly { id: string }[]>,
  { nodes, decisions, targets, warned }: Measurements,
): Map<string, ReadonlySet<string> | undefined> {
  const names = new Map(nodes.map(({ name, state }) => [state?.record.nomadNodeId, name]));
  return new Map(
    decisions.entries().map(([policy, decision]) => {
      const clients = rankings.get(policy)?.map(({ id }) => ({ id, node: names.get(id) })) ?? [];
      const sides = trueSidesOf({ clients, nodes }, standingsOf(decision, warned), targets.get(policy) ?? []);
      return [policy, nearClientsOf(sides)];
    }),
  );
}

export function judgeNearness(ranking: GroupRanking, copies: readonly Copy[], inputs: NearnessInputs): JudgedNearness {
  const { group, clients } = ranking;
  const counted = copies.filter(({ isCanary }) => !isCanary);
  // A reader that cannot apply the policy, or locate its target, has only the sides that the leader last wrote.
  const near = inputs.nearClients?.get(ranking.policy) ?? nearInNomad(ranking);
  // If no client is outside the target's zone, only the ranks tell the clients apart.
  const isNear = ({ clientId, isOnBestNode }: Copy) => near?.has(clientId) ?? isOnBestNode === true;
  const isKnown = near !== undefined || (clients.length > 0 && counted.every((one) => one.isOnBestNode !== null));
  const { count, total } = countNear(copies, group.count ?? 0, isNear);
  const away = reasonNotNear({
    count: group.count ?? 0,
    hasSideSpread: group.hasSideSpread,
    members: counted.map((copy) => ({
      isNear: isNear(copy),
      isUnranked: (clients.find(({ id }) => id === copy.clientId)?.rank ?? RANK.noData) === RANK.noData,
      stayCode: inputs.stays.find(({ allocationId }) => allocationId === copy.allocationId)?.code,
    })),
    hasNearClient: !near || allowedClients(ranking).some(({ id, rank }) => near.has(id) && isGood(rank)),
  });
  // Without a client on each side, a group can be in its place on other than the best ranks.
  const applies = near === undefined ? isKnown && away?.code === "unranked-node" : near.size > 0;
  const nearness = { to: near ? "target" : "best", count: isKnown ? count : null, total } as const;
  const hasFailedStarts = allowedClients(ranking).some(({ id }) => near?.has(id) && inputs.failedJobs?.has(id));
  const reason = away?.code === "no-near-client" && hasFailedStarts ? FAILED_STARTS : away;
  return { nearness, isNear: isKnown && away === undefined, away: applies ? reason : undefined };
}

/** Returns undefined if Nomad shows no far client. */
function nearInNomad({ clients }: GroupRanking): ReadonlySet<string> | undefined {
  if (!clients.some(({ isFar }) => isFar)) return undefined;
  return new Set(clients.filter(({ rank, isFar }) => isGood(rank) && !isFar).map(({ id }) => id));
}
