/** Says for each copy of a user's job which nodes are better, why they are, and why the copy is not there. It is pure. */
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import type { Decision } from "../../../policy/decide.js";
import { failuresOf } from "../../../policy/explain/no-match.js";
import { EQUALLY_GOOD_TEXT, reasonsRankedLower } from "../../../policy/explain/why.js";
import type { Following } from "../ledger.js";
import { RANK, type Rank } from "../ranks/rank.js";
import { isRankedByDatacenter } from "../ranks/standings.js";
import { alternativesTo, groupNotes, type GroupRanking } from "./group-notes.js";
import type { ClientRank, RankedJob } from "./ranked-job.js";

/** This is the JSON of `cluster explain` for a job. A group has one entry for each policy that it names. */
export interface JobExplanation {
  namespace: string;
  job: string;
  launchesJobs: boolean;
  groups: GroupExplanation[];
}

export interface GroupExplanation {
  group: string;
  policy: string | null;
  follows: boolean;
  reasonNotToFollow: string | null;
  /** This is false if no placement leader keeps the ranks up to date. */
  areRanksCurrent: boolean;
  /** These lines say what keeps the ranks from steering the group. */
  notes: string[];
  copies: CopyExplanation[];
}

export interface CopyExplanation {
  allocationId: string;
  clientId: string;
  /** The name is null if no trusted sidecar runs beside the client. */
  node: string | null;
  /** This is Nomad's name for the client. */
  clientName: string | null;
  /** A rank shows the node's network fault only after a minute, and only if a good node can take work. */
  fault: string | null;
  rank: Rank | null;
  /** `why` has the values in which the copy's node is worse now. */
  betterNodes: { node: string; rank: Rank; why: string[] }[];
  reasonToStay: string | null;
}

export interface ExplanationInputs {
  nodes: readonly NodeView[];
  /** The map is keyed by policy, and lacks those that could not be applied. */
  decisions: ReadonlyMap<string, Decision>;
  /** This reader cannot see the services of these policies, so its values would not explain the leader's ranks. */
  incomparable: readonly string[];
  /** The map has the network fault of each node that has one. */
  warned: ReadonlyMap<string, string>;
  stays: Following["stays"];
  /** The leader keeps the ranks of these policies up to date. */
  currentPolicies: readonly string[];
}

const MAX_BETTER_NODES = 5;

export function explainJob(job: RankedJob, inputs: ExplanationInputs): JobExplanation {
  const names = new Map(
    inputs.nodes.filter(({ trust }) => isTrusted(trust)).map(({ name, state }) => [state?.record.nomadNodeId, name]),
  );
  const rankingBy = (policy: string): GroupRanking => {
    const decision = inputs.decisions.get(policy);
    const clients = job.rankings.find((ranking) => ranking.policy === policy)?.clients ?? [];
    return { job, policy, clients, isByDatacenter: decision !== undefined && isRankedByDatacenter(decision) };
  };
  const explainCopy = (allocationId: string, clientId: string, ranking: GroupRanking): CopyExplanation => {
    const own = ranking.clients.find(({ id }) => id === clientId);
    const node = names.get(clientId) ?? null;
    const decision = inputs.incomparable.includes(ranking.policy) ? undefined : inputs.decisions.get(ranking.policy);
    const betterNodes = (own === undefined ? [] : bestAbove(own, ranking)).map(({ id, name, rank }) => {
      const other = names.get(id) ?? name ?? id;
      return { node: other, rank, why: whyWorse(node, other, decision, inputs.warned) };
    });
    const fault = inputs.warned.get(node ?? "") ?? null;
    const reasonToStay =
      own?.rank === RANK.noData
        ? "Nothing is moved off a node without data."
        : (inputs.stays.find((stay) => stay.allocationId === allocationId)?.reason ?? null);
    return {
      allocationId,
      clientId,
      node,
      clientName: own?.name ?? null,
      fault,
      rank: own?.rank ?? null,
      betterNodes,
      reasonToStay,
    };
  };
  const groups = job.groups.flatMap((group) =>
    (group.policies.length === 0 ? [null] : group.policies).map((policy) => {
      const ranking = rankingBy(policy ?? "");
      return {
        group: group.name,
        policy,
        follows: group.reasonNotToFollow === undefined,
        reasonNotToFollow: group.reasonNotToFollow ?? null,
        areRanksCurrent: inputs.currentPolicies.includes(ranking.policy),
        notes: groupNotes(group, ranking),
        copies: group.copies.map(({ id, clientId }) => explainCopy(id, clientId, ranking)),
      };
    }),
  );
  return { namespace: job.namespace, job: job.jobId, launchesJobs: job.isParent, groups };
}

function bestAbove(own: ClientRank, ranking: GroupRanking): ClientRank[] {
  return alternativesTo(own, ranking)
    .filter(({ rank }) => rank < Math.min(own.rank, RANK.noData))
    .slice(0, MAX_BETTER_NODES);
}

function whyWorse(
  node: string | null,
  other: string,
  decision: Decision | undefined,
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
  return isWorseNow ? reasons : ["only by earlier values, not by the current ones"];
}
