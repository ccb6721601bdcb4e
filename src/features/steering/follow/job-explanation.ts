/** Says for each copy of a user's job which nodes are better, why they are, and why the copy is not there. It is pure. */
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import type { Decision } from "../../../policy/decide.js";
import { reasonsRankedLower } from "../../../policy/why.js";
import type { Following } from "../ledger.js";
import { RANK, type Rank } from "../ranks/rank.js";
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
  copies: CopyExplanation[];
}

export interface CopyExplanation {
  allocationId: string;
  clientId: string;
  /** The name is null if no trusted sidecar runs beside the client. */
  node: string | null;
  rank: Rank | null;
  /** `why` has the values in which the copy's node is worse now. */
  betterNodes: { node: string; rank: Rank; why: string[] }[];
  reasonToStay: string | null;
}

export interface ExplanationInputs {
  nodes: readonly NodeView[];
  /** The map is keyed by policy, and lacks those that could not be applied. */
  decisions: ReadonlyMap<string, Decision>;
  /** The map has the network fault of each node that has one. */
  warned: ReadonlyMap<string, string>;
  stays: Following["stays"];
}

const MAX_BETTER_NODES = 5;

export function explainJob(job: RankedJob, inputs: ExplanationInputs): JobExplanation {
  const names = new Map(
    inputs.nodes.filter(({ trust }) => isTrusted(trust)).map(({ name, state }) => [state?.record.nomadNodeId, name]),
  );
  const explainCopy = (allocationId: string, clientId: string, policy: string | null): CopyExplanation => {
    const clients = job.rankings.find((ranking) => ranking.policy === policy)?.clients ?? [];
    const own = clients.find(({ id }) => id === clientId);
    const node = names.get(clientId) ?? null;
    const betterNodes = (own === undefined ? [] : bestAbove(own, clients)).map(({ id, rank }) => {
      const other = names.get(id) ?? id;
      return { node: other, rank, why: whyWorse(node, other, inputs.decisions.get(policy ?? ""), inputs.warned) };
    });
    const reasonToStay =
      own?.rank === RANK.noData
        ? "Nothing is moved off a node without data."
        : (inputs.stays.find((stay) => stay.allocationId === allocationId)?.reason ?? null);
    return { allocationId, clientId, node, rank: own?.rank ?? null, betterNodes, reasonToStay };
  };
  const groups = job.groups.flatMap(({ name, policies, reasonNotToFollow = null, copies }) =>
    (policies.length === 0 ? [null] : policies).map((policy) => ({
      group: name,
      policy,
      follows: reasonNotToFollow === null,
      reasonNotToFollow,
      copies: copies.map(({ id, clientId }) => explainCopy(id, clientId, policy)),
    })),
  );
  return { namespace: job.namespace, job: job.jobId, launchesJobs: job.isParent, groups };
}

/** `clients` has the best first. Ranks compare only within a node pool and datacenter. */
function bestAbove(own: ClientRank, clients: readonly ClientRank[]): ClientRank[] {
  return clients
    .filter(({ pool, datacenter }) => pool === own.pool && datacenter === own.datacenter)
    .filter(({ rank, isSchedulable }) => isSchedulable && rank < Math.min(own.rank, RANK.noData))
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
  const isCompared = decision?.indexOf(node) !== undefined && decision.indexOf(other) !== undefined;
  return isCompared ? reasonsRankedLower(decision, node, other) : [];
}
