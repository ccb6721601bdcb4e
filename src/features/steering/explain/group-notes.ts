/** Says what keeps the ranks from steering a task group, and what its owner can do about that. It is pure. */
import { CROSS_DATACENTERS_META_KEY } from "../../../agents/nomad/eligibility.js";
import { allowsDatacenter } from "../../../agents/nomad/placement-rules.js";
import { RANK_BY_DATACENTER_TAG } from "../../../policy/file/policy-fields.js";
import { isClearlyWorse, RANK } from "../ranks/rank.js";
import type { ClientRank, RankedJob } from "./ranked-job.js";

export interface GroupRanking {
  job: RankedJob;
  policy: string;
  /** The best client comes first. */
  clients: readonly ClientRank[];
  isByDatacenter: boolean;
}

/** Returns the clients that take work, that the job may use, and whose ranks can be compared with that of `own`. */
export function alternativesTo(own: ClientRank, { job, clients, isByDatacenter }: GroupRanking): ClientRank[] {
  const datacenters = isByDatacenter && own.rank < RANK.poor ? [own.datacenter] : (job.datacenters ?? ["*"]);
  return clients.filter(
    (one) => one.isSchedulable && one.pool === own.pool && allowsDatacenter(datacenters, one.datacenter),
  );
}

export function groupNotes(group: RankedJob["groups"][number], ranking: GroupRanking): string[] {
  const { job, policy, clients, isByDatacenter } = ranking;
  const used = clients.filter(({ id }) => group.copies.some(({ clientId }) => clientId === id));
  const good = clients.filter(
    ({ isSchedulable, pool, rank }) => isSchedulable && pool === used[0]?.pool && rank <= RANK.rest,
  );
  const allowed = good.filter(({ datacenter }) => allowsDatacenter(job.datacenters ?? ["*"], datacenter));
  const better = used.flatMap((own) =>
    alternativesTo(own, ranking).flatMap((other) => (isClearlyWorse(own.rank, other.rank) ? { own, other } : [])),
  );
  const notes = [];
  if (allowed.length > 1 && allowed.every(({ rank }) => rank === allowed[0]?.rank))
    notes.push(
      `All ${allowed.length} good nodes in the job's datacenters tie, so the ranks do not choose between them.`,
    );
  if (!isByDatacenter && good[0] !== undefined && good[0].rank !== allowed[0]?.rank)
    notes.push(
      `The job's datacenters leave out the best nodes, such as those in ${good[0].datacenter}.`,
      "To prefer the best nodes within each datacenter, for all jobs with this policy, run:",
      `  hypercore policy get ${policy} | jq '.tags += ["${RANK_BY_DATACENTER_TAG}"]' > policy.json`,
      "  hypercore policy put policy.json",
    );
  if (better.length > 0) notes.push(...group.ownRules.map((rule) => `The job's own ${rule} competes with the ranks.`));
  const isBetterElsewhere =
    !isByDatacenter && better.some(({ own, other }) => own.rank !== RANK.poor && own.datacenter !== other.datacenter);
  if (isBetterElsewhere && !job.crossesDatacenters && group.reasonNotToFollow === undefined)
    notes.push(
      `Healthy copies leave for a better datacenter only with ${CROSS_DATACENTERS_META_KEY} = "true" in the job's meta.`,
    );
  return notes;
}
