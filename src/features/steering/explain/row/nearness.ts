/** Counts a group's allocations near its policy's target, and says why they are too few. It does no I/O. */
import type { NodeView } from "../../../../beacon/trust/node-view.js";
import { certainZonesOf, type Target } from "../../../placement/targets/target.js";
import { reasonNotNear } from "../../planner/jobs/nearness.js";
import { isGood, RANK } from "../../ranks/rank.js";
import type { Sites } from "../../sites/site-latencies.js";
import { allowedClients, type GroupRanking } from "../allowed-nodes.js";
import type { FollowingInputs } from "../following.js";
import type { Nearness, Reason } from "./row.js";

export interface NearnessInputs extends Pick<FollowingInputs, "stays"> {
  nodes: readonly NodeView[];
  sites?: Sites;
  targets?: ReadonlyMap<string, readonly Target[]>;
  /** The clients that have rank 5 because of failed starts, by ID. */
  failedJobs?: ReadonlyMap<string, string>;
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

export function judgeNearness(ranking: GroupRanking, copies: readonly Copy[], inputs: NearnessInputs): JudgedNearness {
  const { group, clients } = ranking;
  const counted = copies.filter(({ isCanary }) => !isCanary);
  const total = Math.max(counted.length, group.count ?? 0);
  const near = nearClients(ranking, inputs);
  // If no client is outside the target's zone, only the ranks tell the clients apart.
  const isNear = ({ clientId, isOnBestNode }: Copy) => near?.has(clientId) ?? isOnBestNode === true;
  const isKnown = near !== undefined || (clients.length > 0 && counted.every((one) => one.isOnBestNode !== null));
  const count = isKnown ? counted.filter(isNear).length : null;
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
  const nearness = { to: near ? "target" : "best", count, total } as const;
  const hasFailedStarts = allowedClients(ranking).some(({ id }) => near?.has(id) && inputs.failedJobs?.has(id));
  const reason = away?.code === "no-near-client" && hasFailedStarts ? FAILED_STARTS : away;
  return { nearness, isNear: isKnown && away === undefined, away: applies ? reason : undefined };
}

/** The zones come first, because the sides in Nomad lag behind a failover. Returns undefined if no client is far. */
function nearClients({ policy, clients }: GroupRanking, { nodes, sites, targets }: NearnessInputs) {
  const home = certainZonesOf(targets?.get(policy) ?? []);
  const located = nodes.flatMap(({ name, state }) => {
    const { nomadNodeId: id, zone = sites?.of(name)?.zone } = state?.record ?? {};
    return id === undefined || zone === undefined ? [] : { id, isNear: home.includes(zone) };
  });
  const inZone = located.filter(({ isNear }) => isNear);
  const hasFar = clients.some(({ isFar }) => isFar);
  if (inZone.length > 0 && inZone.length < located.length) return new Set(inZone.map(({ id }) => id));
  return hasFar ? new Set(clients.filter(({ rank, isFar }) => isGood(rank) && !isFar).map(({ id }) => id)) : undefined;
}
