/** Makes a group's row from the job that was read and the leader's documents. It does no I/O. */
import { DRY_RUN } from "../../../../agents/nomad/steering/move-keys.js";
import { jobKey } from "../../../../agents/nomad/job-name.js";
import type { NodeView } from "../../../../beacon/trust/node-view.js";
import { canEvict, isRebalancing } from "../../planner/goals.js";
import type { GroupRanking } from "../allowed-nodes.js";
import { failedMoveOf, type FollowingInputs, healthyMoveFrom, permissionIn, refusalText } from "../following.js";
import { type Copy, type JudgedNearness, judgeNearness, type NearnessInputs } from "./nearness.js";
import { type Balance, type GroupRow, type MoveState, moveStateOf, type Reason } from "./row.js";

/** The parts of a GroupExplanation that the row sums up. */
interface Explained {
  copies: readonly (Copy & { isFarByDesign: boolean })[];
  hasOptedIn: boolean;
  reasonNotSteered: string | null;
  areRanksCurrent: boolean;
}

type RowInputs = FollowingInputs & NearnessInputs & { nodes: readonly NodeView[] };

const NO_LEADER = { code: "no-leader", text: "There is no placement leader. `hypercore cluster leader` says why." };
const STILL_ELIGIBLE = {
  code: "still-eligible",
  text:
    "An allocation runs on a faulty node, and leaves once IBRL has made that node ineligible, two minutes into the fault. " +
    "If the node stays eligible, `hypercore cluster faults` says why.",
};

export function rowOf(ranking: GroupRanking, explained: Explained, all: RowInputs): GroupRow {
  const { group } = ranking;
  const copies = new Map(explained.copies.map((one) => [one.allocationId, one]));
  // A reason not to move nearer is outdated once the allocation is where the spread wants it.
  const applies = ({ allocationId, goal }: FollowingInputs["stays"][number]) =>
    copies.has(allocationId) && (isRebalancing(goal) || !copies.get(allocationId)?.isFarByDesign);
  const inputs = { ...all, stays: all.stays.filter(applies) };
  const balance = (group.count ?? 0) > 1 ? (group.balance ?? balanceByLeader(ranking, inputs)) : null;
  const isInstalled = !inputs.isLeaderless || inputs.nodes.length > 0;
  const judged = ranking.policy === "" ? undefined : judgeNearness(ranking, explained.copies, all);
  return {
    places: group.places,
    balance,
    nearness: judged?.nearness ?? null,
    state: isInstalled ? stateOf(ranking, explained, inputs, { balance, ...judged }) : null,
  };
}

/** The leader reports only the groups that it would even out. */
function balanceByLeader({ job, group }: GroupRanking, { stays, moves = [] }: FollowingInputs): Balance {
  const ofGroup = moves.filter((move) => jobKey(move) === jobKey(job) && move.group === group.name);
  return [...stays, ...ofGroup].some(({ goal }) => isRebalancing(goal)) ? "uneven" : "unknown";
}

function stateOf(
  ranking: GroupRanking,
  explained: Explained,
  inputs: FollowingInputs,
  { balance, away, isNear }: Pick<GroupRow, "balance"> & Partial<JudgedNearness>,
): MoveState | null {
  const { job, group, policy } = ranking;
  const { mode: rebalanceMode, isTurnedOff, skipped } = group.rebalancing;
  // The key for following is meant for the groups with a policy, unless the job has none.
  const lacksBlocks = rebalanceMode === undefined && job.groups.every(({ policies }) => policies.length === 0);
  const follows = explained.hasOptedIn && (policy !== "" || lacksBlocks);
  const modes = [rebalanceMode, follows ? (group.isDryRun ? DRY_RUN : "true") : undefined] as const;
  const mode = modes.includes("true") ? "true" : modes.find(Boolean);
  // Only the leader knows which jobs are selected.
  if (mode === undefined && inputs.isLeaderless) return null;
  const state = moveStateOf({
    mode,
    // A group that only follows is not expected to move for its own spreads.
    balance: rebalanceMode === undefined && group.rebalancing.uneven ? null : balance,
    isTurnedOff: isTurnedOff || group.obstacleCode === "opted-out",
    obstacle: obstacleInJob(ranking, follows) ?? obstacleInCluster(ranking, explained, inputs),
    hold: holdOf(ranking) ?? holdOnFaultyNode(ranking, inputs),
    away: follows ? away : undefined,
    isNear: !follows || isNear !== false,
    failure: failureOf(ranking, inputs),
    stays: inputs.stays,
    isMoving: healthyMoveFrom(job, group, inputs) !== undefined,
    isPaused: inputs.pauses.length > 0,
  });
  return state.code === "not-selected" && skipped ? { ...state, reason: skipped } : state;
}

function obstacleInJob({ group }: GroupRanking, follows: boolean): Reason | undefined {
  const [code = "job-file", text] = follows
    ? [group.obstacleCode, group.reasonNotToFollow]
    : [group.rebalancing.obstacleCode, group.rebalancing.obstacle];
  return text === undefined ? undefined : { code, text };
}

function obstacleInCluster(
  { job, policy }: GroupRanking,
  { reasonNotSteered, areRanksCurrent, hasOptedIn }: Explained,
  inputs: FollowingInputs,
): Reason | undefined {
  if (inputs.isLeaderless) return NO_LEADER;
  const permission = permissionIn(job, inputs);
  const refusal = permission && refusalText(permission);
  if (refusal) return { code: permission.permission ? "no-permission" : "call-failed", text: refusal };
  if (policy === "") return undefined;
  if (hasOptedIn && reasonNotSteered !== null) return { code: "ranks-mismatch", text: reasonNotSteered };
  return areRanksCurrent ? undefined : { code: "ranks-frozen", text: `The ranks of ${policy} are frozen.` };
}

function failureOf({ job, group }: GroupRanking, inputs: FollowingInputs): Reason | undefined {
  const move = failedMoveOf({ ...job, group: group.name }, inputs);
  if (move === undefined) return undefined;
  const failed = `IBRL moved an allocation off ${move.node}, and its replacement has failed.`;
  return { code: "move-failed", text: [failed, ...group.problems].join(" ") };
}

function holdOf({ group }: GroupRanking): Reason | undefined {
  if (group.isDeploying || group.canaries) return { code: "deploying", text: "The job's deployment must end first." };
  return group.problems.length > 0 ? { code: "unhealthy", text: group.problems.join(" ") } : undefined;
}

/** The leader stores a reason only once the node is ineligible. */
function holdOnFaultyNode({ group }: GroupRanking, inputs: FollowingInputs): Reason | undefined {
  const { isEligibilityOn, badClientIds = [], stays } = inputs;
  if (!isEligibilityOn || !group.rebalancing.leavesIneligible) return undefined;
  const isOnBadClient = group.copies.some(({ clientId }) => badClientIds.includes(clientId));
  return isOnBadClient && !stays.some(({ goal }) => canEvict(goal)) ? STILL_ELIGIBLE : undefined;
}
