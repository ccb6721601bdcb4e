/** Says for each allocation of a user's job which nodes are better, why they are, and why the allocation is not there. It is pure. */
import type { MoveMode } from "../../../agents/nomad/steering/move-keys.js";
import { groupBy } from "../../../base/group-by.js";
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import { failuresOf } from "../../../policy/explain/no-match.js";
import { EQUALLY_GOOD_TEXT, reasonsRankedLower } from "../../../policy/explain/why.js";
import { amongOf, formatAmong } from "../../../policy/file/among.js";
import { hasTarget } from "../../../policy/file/policy.js";
import type { Target } from "../../placement/targets/target.js";
import type { RenderedBlocks } from "../planner/jobs/rendered-blocks.js";
import { isRebalancing } from "../planner/goals.js";
import type { StayReason } from "../moves/stay-reason.js";
import { rankByBands } from "../ranks/bands.js";
import { isClearlyWorse, RANK, type Rank } from "../ranks/rank.js";
import {
  isRankedByDatacenter,
  losesByZone,
  type RankDecision,
  type Standings,
  standingsOf,
} from "../ranks/standings.js";
import type { Sites } from "../sites/site-latencies.js";
import { allowedClients, alternativesTo, findMismatch, type GroupRanking } from "./allowed-nodes.js";
import { type FixContext, fixLines, renderCommand } from "./fix.js";
import { type FollowingInputs, followingOf, type GroupFollowing, healthyMoveFrom } from "./following.js";
import {
  balanceNote,
  balanceOf,
  gatheringNote,
  idleSpreadNote,
  onlySide,
  reasonToStayUneven,
  rebalancingNote,
  remoteWarning,
  spreadsOverSides,
} from "./gathering.js";
import { deploymentWait, jobFileNotes, moveOutlook, rankNotes } from "./group-notes.js";
import type { ClientRank, RankedGroup, RankedJob } from "./ranked-job.js";
import { rowOf } from "./row/group-row.js";
import type { NearnessInputs } from "./row/nearness.js";
import type { GroupRow, Reason } from "./row/row.js";
import { controllersFix } from "./warnings/controllers.js";
import type { KeyWarning } from "./warnings/key-warnings.js";

/** The JSON of `cluster explain` for a job. A group has one entry for each policy that it names. */
export interface JobExplanation {
  namespace: string;
  job: string;
  launchesJobs: boolean;
  groups: GroupExplanation[];
}

export interface GroupExplanation extends GroupRow, GroupFollowing {
  group: string;
  policy: string | null;
  /** The policy's targets as the leader has located them. */
  targets: readonly Target[];
  /** False if no placement leader keeps the ranks up to date. */
  areRanksCurrent: boolean;
  /** Why the best ranks do not mark the best nodes that the group may use. */
  reasonNotSteered: string | null;
  /** The lines that say how to fix `reasonNotSteered`. Each command is indented by two spaces. */
  cure: string[];
  /** What a deployment with canaries waits for. No allocation of the group moves until then. */
  deploymentWait: string | null;
  /** The lines that say what else works against the ranks. */
  notes: string[];
  /** The lines that say what to expect of the next moves. */
  moveNotes: string[];
  /** Present if the group runs in one zone or on one client, although it may use others. It includes the fix. */
  gatheringNote: string | null;
  /** The cause of the balance and its remedy, if no move of IBRL would help. */
  balanceNote: string | null;
  /** The `meta` keys that have no effect. Their texts are among the `warnings` too. */
  keyWarnings: readonly KeyWarning[];
  /** The value of ibrl_rebalance that applies to the group, also if it comes from following or from --rebalance. Null if it is not rebalanced. */
  rebalances: MoveMode | null;
  /** True if the job or the group has opted in with ibrl_rebalance itself. */
  asksToRebalance: boolean;
  /** True if a move would bring the group nearer to its own spreads, or relieve a crowded client. */
  isUneven: boolean;
  /** Why selecting the job would not even an uneven group out. */
  reasonToStayUneven: Reason | null;
  /** What is uneven, and what IBRL will do about it or what keeps it from that. */
  rebalancingNote: string | null;
  /** The same note, if one client runs half of the group while an equally good one runs none. */
  crowdingNote: string | null;
  /** The blocks of `policy render` that the group has. It is null without any. */
  blocks: RenderedBlocks | null;
  /** The command that prints today's blocks, if the group has outdated or mixed ones. */
  renderCommand: string | null;
  /** The services with a port but no check, if other services of the group have one. */
  uncheckedServices: readonly string[];
  /** The node that an allocation is leaving in a healthy move. The JSON omits it. */
  movingFrom: string | undefined;
  /** True if the group may run in several Nomad datacenters, but does not follow the ranks from one to another. */
  staysInDatacenter: boolean;
  /** The group's `count`. It is null unless the job is a running service. */
  count: number | null;
  /** Each line names a missing or an unhealthy allocation. */
  problems: readonly string[];
  /** Each line says why and until when the group's moves are paused. */
  pauses: readonly string[];
  copies: AllocationExplanation[];
}

export interface AllocationExplanation {
  allocationId: string;
  clientId: string;
  /** The name is null if no trusted sidecar runs beside the client. */
  node: string | null;
  /** Nomad's name for the client. */
  clientName: string;
  /** The zone of the node. Without zones, it is the Nomad datacenter. */
  zone: string;
  /** A rank shows the node's network fault only after a minute, and only if a good node can take work. */
  fault: string | null;
  rank: Rank | null;
  /** True if the client is new, and its rank is not from its own measurements yet. */
  isBorrowed: boolean;
  isCanary: boolean;
  /** Only the nodes that the group may use count. It is null if neither ranks nor scores compare them. */
  isOnBestNode: boolean | null;
  /** True if the group's spread wants the allocation outside the target's zone, although a better node exists. */
  isFarByDesign: boolean;
  /** `why` has the values in which the allocation's node is worse now. */
  betterNodes: { node: string; rank: Rank; isBorrowed: boolean; why: string[] }[];
  reasonToStay: string | null;
  /** The code of `reasonToStay` in moves/stay-reason.ts, if the reason is the leader's. */
  stayCode: string | null;
}

export interface ExplanationInputs extends FixContext, FollowingInputs, Pick<NearnessInputs, "nearClients"> {
  nodes: readonly NodeView[];
  /** The nodes' zones. Without them, no group counts as gathered in one. */
  sites?: Sites;
  /** True if the reader has its own connection to Consul. */
  readsConsul?: boolean;
  /** Keyed by policy, without those that could not be applied. */
  decisions: ReadonlyMap<string, RankDecision>;
  /** This reader cannot see the services of these policies, so its values might not explain the leader's ranks. */
  incomparable: readonly string[];
  /** The leader's targets by policy. */
  targets?: ReadonlyMap<string, readonly Target[]>;
  /** The network fault of each node that has one. */
  warned: ReadonlyMap<string, string>;
  /** For each client that has rank 5 because of failed starts, the map has the job that failed there. */
  failedJobs: ReadonlyMap<string, string>;
  /** The allocation of the controller that leads. */
  leaderAllocationId?: string | undefined;
  /** The leader keeps the ranks of these policies up to date. */
  currentPolicies: readonly string[];
}

/** Holds what the allocations of one group are compared with. */
interface Comparison {
  ranking: GroupRanking;
  allowed: readonly ClientRank[];
  /** The trusted nodes' names by the IDs of their Nomad clients. */
  names: ReadonlyMap<string | undefined, string>;
  decision: RankDecision | undefined;
  balance: ReturnType<typeof balanceOf>;
  isMismatched: boolean;
  /** After a mismatch, these ranks from the current scores replace those in Nomad. */
  ownRanks: ReadonlyMap<string, Rank> | undefined;
}

const MAX_BETTER_NODES = 5;
/** With these reasons, the leader has stopped trying to move an allocation. */
const GIVEN_UP = new Set<string | undefined>(["too-many-misses", "no-lasting-gain"] satisfies StayReason["code"][]);

export function explainJob(job: RankedJob, inputs: ExplanationInputs): JobExplanation {
  const groups = job.groups.flatMap((group) =>
    (group.policies.length === 0 ? [""] : group.policies).map((policy) => {
      const decision = inputs.decisions.get(policy);
      const clients = job.rankings.find((ranking) => ranking.policy === policy)?.clients ?? [];
      const isByDatacenter = decision !== undefined && isRankedByDatacenter(decision);
      const file = decision?.applied.at(-1)?.evaluator.policy;
      const isCopyable = file?.version === 2;
      const maySpread = decision === undefined || hasTarget(file);
      const isNear = maySpread && (decision !== undefined || Boolean(inputs.targets?.get(policy)?.length));
      const among = amongOf(file);
      return explainGroup(
        { job, group, policy, clients, isByDatacenter, among, isCopyable, maySpread, isNear },
        inputs,
      );
    }),
  );
  return { namespace: job.namespace, job: job.jobId, launchesJobs: job.isParent, groups };
}

function explainGroup(ranking: GroupRanking, all: ExplanationInputs): GroupExplanation {
  const inputs = { ...all, stays: all.stays.filter(({ goal }) => !isRebalancing(goal)) };
  const { job, group, policy } = ranking;
  const { readsConsul } = inputs;
  const allowed = allowedClients(ranking);
  const mismatch = allowed.length === 0 ? undefined : findMismatch(allowed, ranking);
  const names = new Map(
    inputs.nodes.filter(({ trust }) => isTrusted(trust)).map(({ name, state }) => [state?.record.nomadNodeId, name]),
  );
  const decision = inputs.incomparable.includes(policy) ? undefined : inputs.decisions.get(policy);
  const ownRanks = mismatch && decision && rankAmong(allowed, ranking, standingsOf(decision, inputs.warned), names);
  const balance = balanceOf(ranking);
  const comparison = { ranking, balance, allowed, names, decision, ownRanks, isMismatched: mismatch !== undefined };
  // If the group may use only one node, other ranks would change nothing, so no fix is offered.
  const fixable = allowed.length > 1 ? mismatch : undefined;
  const copies = group.copies.map((one) => explainAllocation(one, comparison, inputs));
  const movable = copies.filter(({ isFarByDesign }) => !isFarByDesign);
  const usedIds = movable.map(({ clientId }) => clientId);
  const stays = inputs.stays.filter((stay) => movable.some(({ allocationId }) => allocationId === stay.allocationId));
  const following = followingOf(job, group, { ...inputs, stays });
  const outlook = moveOutlook(allowed, ranking, readsConsul);
  const followsAnywhere = following.follows && !outlook.staysInDatacenter && !ranking.isByDatacenter;
  const gathering = { ...inputs, allowed, names, followsAnywhere };
  const spread = spreadsOverSides(ranking) && onlySide(ranking, gathering) === undefined;
  const { blocks = null } = group;
  const { mode, hasKey, uneven } = group.rebalancing;
  const evening = all.stays.find(
    (one) => isRebalancing(one.goal) && group.copies.some(({ id }) => id === one.allocationId),
  );
  const ofControllers = controllersFix(job, group, inputs.leaderAllocationId);
  const gathered = ofControllers ?? gatheringNote(ranking, gathering) ?? null;
  // A gathered group that has not opted in gets one fix.
  const note = (gathered && !mode ? undefined : rebalancingNote(ranking, evening?.reason)) ?? null;
  // Another warning has the commands for a group with several policies.
  const isOutdated = blocks === "mixed" && group.policies.length === 1;
  const steering = {
    areRanksCurrent: inputs.currentPolicies.includes(policy),
    reasonNotSteered: fixable?.reason ?? null,
  };
  return {
    group: group.name,
    policy: policy || null,
    ...rowOf(ranking, { ...following, ...steering, copies }, all),
    ...following,
    warnings: following.warnings.concat(remoteWarning(ranking, inputs.decisions.get(policy), gathering) ?? []),
    ...steering,
    cure: fixable === undefined ? [] : fixLines(fixable, ranking, spread, inputs),
    deploymentWait: deploymentWait(job, group) ?? null,
    notes: [
      ...(fixable === undefined ? rankNotes(allowed, ranking, usedIds) : []),
      ...jobFileNotes(group, readsConsul),
    ],
    ...outlook,
    moveNotes: outlook.moveNotes.concat(idleSpreadNote(ranking, gathering) ?? []),
    gatheringNote: gathered,
    balanceNote: balanceNote(group) ?? null,
    keyWarnings: group.keyWarnings,
    rebalances: mode ?? null,
    asksToRebalance: mode !== undefined && hasKey === true,
    isUneven: uneven !== undefined,
    reasonToStayUneven: ofControllers
      ? { code: "ibrl-job", text: ofControllers }
      : ((uneven && reasonToStayUneven(group)) ?? null),
    rebalancingNote: note,
    crowdingNote: group.balance === "crowded" ? note : null,
    blocks,
    renderCommand: isOutdated ? renderCommand(ranking, { spread }, inputs) : null,
    uncheckedServices: group.uncheckedServices,
    movingFrom: healthyMoveFrom(job, group, inputs),
    count: group.count ?? null,
    problems: group.problems,
    targets: inputs.targets?.get(policy) ?? [],
    pauses: group.reasonNotToFollow === undefined || mode !== undefined ? inputs.pauses : [],
    copies,
  };
}

/** Returns the ranks that the group's clients would have if the leader compared only the `allowed` ones. */
function rankAmong(
  allowed: readonly ClientRank[],
  { clients, group, isByDatacenter }: GroupRanking,
  { byNode, tolerancePpm }: Standings,
  names: Comparison["names"],
): Map<string, Rank> {
  const allowedIds = new Set(allowed.map(({ id }) => id));
  const usedIds = new Set(group.copies.map(({ clientId }) => clientId));
  const contenders = clients
    .filter(({ id }) => allowedIds.has(id) || usedIds.has(id))
    .map(({ id, datacenter }) => {
      const standing = byNode.get(names.get(id) ?? "") ?? ({ state: "noData", scorePpm: 0 } as const);
      return { id, datacenter, isSchedulable: allowedIds.has(id), rank: undefined, ...standing };
    });
  const scopes = groupBy(contenders, ({ datacenter }) => isByDatacenter && datacenter);
  return new Map(scopes.flatMap((scope) => [...rankByBands(scope, tolerancePpm)]));
}

function explainAllocation(
  { id: allocationId, clientId, clientName, zone }: RankedGroup["copies"][number],
  comparison: Comparison,
  { warned, stays, failedJobs, sites }: ExplanationInputs,
): AllocationExplanation {
  const { ranking, names, decision, ownRanks, isMismatched } = comparison;
  const own = ranking.clients.find(({ id }) => id === clientId);
  const node = names.get(clientId) ?? null;
  const fault = warned.get(node ?? "") ?? null;
  const better = own === undefined ? [] : betterClients(own, comparison);
  const isBest = (ownRanks?.get(clientId) ?? own?.rank) === RANK.best && fault === null;
  const isLeftOut = ownRanks === undefined && node !== null && own?.rank === RANK.noData && ranking.among.length > 0;
  const leftOutText = `it has missing measurements, or does not match ${formatAmong(ranking.among)}`;
  const failedJob = own?.rank === RANK.noData ? failedJobs.get(clientId) : undefined;
  const whyWorseThan = (other: string, isOtherBorrowed: boolean) => {
    if (failedJob !== undefined) return [`allocations of job ${failedJob} failed to start on it`];
    if (isLeftOut) return [leftOutText];
    // A client with a borrowed rank has no measurements to compare yet.
    return own?.isBorrowed ? [] : whyWorse(node, other, isOtherBorrowed ? undefined : decision, warned);
  };
  const stay = stays.find((one) => one.allocationId === allocationId);
  const shownStay = own && reasonToStay(own, stay, comparison);
  return {
    allocationId,
    clientId,
    node,
    clientName: own?.name ?? clientName,
    zone: sites?.of(node ?? "")?.zone ?? zone,
    fault,
    rank: own?.rank ?? null,
    isBorrowed: own?.isBorrowed === true,
    isCanary: ranking.group.canaries?.ids.includes(allocationId) === true,
    isOnBestNode: isMismatched && ownRanks === undefined ? null : isBest,
    isFarByDesign:
      own !== undefined && !isBest && fault === null && !GIVEN_UP.has(stay?.code) && isWantedFar(own, comparison),
    betterNodes: better.map(({ id, name, rank, isBorrowed = false }) => {
      const other = names.get(id) ?? name ?? id;
      return { node: other, rank, isBorrowed, why: whyWorseThan(other, isBorrowed) };
    }),
    reasonToStay: shownStay?.reason ?? null,
    stayCode: shownStay?.code ?? null,
  };
}

function isWantedFar(own: ClientRank, { balance }: Comparison): boolean {
  return own.isFar === true && (balance === "even" || balance === "near");
}

/** If the ranks do not fit the group, only its best nodes are named. */
function betterClients(own: ClientRank, { allowed, ranking, ownRanks }: Comparison): ClientRank[] {
  const isBetter = ({ id, rank }: ClientRank) =>
    ownRanks === undefined
      ? rank < Math.min(own.rank, RANK.noData)
      : ownRanks.get(id) === RANK.best && ownRanks.get(own.id) !== RANK.best;
  return alternativesTo(own, allowed, ranking).filter(isBetter).slice(0, MAX_BETTER_NODES);
}

type WordedStay = { reason: string; code?: string | undefined };

function reasonToStay(
  own: ClientRank,
  leadersReason: WordedStay | undefined,
  comparison: Comparison,
): WordedStay | undefined {
  const { ranking, allowed, isMismatched, balance } = comparison;
  if (ranking.group.canaries !== undefined) return undefined;
  if (own.rank === RANK.noData)
    return isMismatched ? undefined : { reason: "IBRL does not move allocations off a node with rank 5 (no data)." };
  if (balance === "near" && leadersReason !== undefined) return leadersReason;
  // The leader learns of constraints only from its plan, so it also waits for nodes that the allocation can never reach.
  const worstTarget = isMismatched && own.rank < RANK.poor ? RANK.runnerUp : RANK.rest;
  const targets = allowed.filter(({ rank }) => rank <= worstTarget && isClearlyWorse(own.rank, rank));
  if (targets.length === 0) return undefined;
  if (own.isBorrowed) return { reason: "IBRL does not move allocations off a new node while its rank is provisional." };
  return targets.every(({ isBorrowed }) => isBorrowed)
    ? {
        reason:
          "All better nodes are new, and IBRL does not move allocations to them while their ranks are provisional.",
      }
    : leadersReason;
}

function whyWorse(
  node: string | null,
  other: string,
  decision: RankDecision | undefined,
  warned: ReadonlyMap<string, string>,
): string[] {
  if (node === null) return ["it has no sidecar"];
  const fault = warned.get(node);
  if (fault !== undefined) return [fault];
  const [own, better] = [node, other].map((name) => decision?.indexOf(name));
  if (decision === undefined || own === undefined || better === undefined) return [];
  const reasons = reasonsRankedLower(decision, node, other);
  if (failuresOf(decision, node).length > 0) return reasons;
  // Nomad's ranks lag behind the values, as in the minute after a failover.
  const isWorseNow =
    decision.ranking.scorePpm(own) < decision.ranking.scorePpm(better) && !reasons[0]?.startsWith(EQUALLY_GOOD_TEXT);
  if (isWorseNow) return reasons;
  if (losesByZone(decision, node) && !losesByZone(decision, other))
    return ["it is outside the zone of the policy's target"];
  return ["its rank has not caught up with the latest measurements"];
}
