/** Says what else works against the ranks in a task group, and what its owner can do about that. It is pure. */
import { CROSS_DATACENTERS_META_KEY } from "../../../agents/nomad/steering/move-keys.js";
import { quoteForShell } from "../../../base/text/shell-word.js";
import { isClearlyWorse, RANK } from "../ranks/rank.js";
import { alternativesTo, type GroupRanking } from "./allowed-nodes.js";
import type { ClientRank, RankedGroup, RankedJob } from "./ranked-job.js";

/** Returns the notes for a group that the ranks do steer. `usedIds` has the clients of its allocations that may move. */
export function rankNotes(allowed: readonly ClientRank[], ranking: GroupRanking, usedIds: readonly string[]): string[] {
  const { group, clients, isByDatacenter } = ranking;
  const used = clients.filter(({ id }) => usedIds.includes(id));
  const good = allowed.filter(({ rank }) => rank <= RANK.rest);
  const better = used.flatMap((own) =>
    alternativesTo(own, allowed, ranking).flatMap((other) =>
      isClearlyWorse(own.rank, other.rank) ? { own, other } : [],
    ),
  );
  const notes = [];
  if (allowed.length === 1) notes.push(`Only ${allowed[0]?.name ?? "one node"} can take this group.`);
  if (allowed.length === 0 && clients.length > 0) notes.push("No node with a rank can take this group.");
  if (good.length > 1 && good.every(({ rank }) => rank === good[0]?.rank))
    notes.push(`All ${good.length} good nodes that the job may use have the same rank, so none of them is preferred.`);
  if (better.length > 0)
    notes.push(
      ...group.ownRules.map((rule) => `The job's own ${rule} competes with IBRL's ranks when Nomad chooses a node.`),
    );
  const isBetterElsewhere =
    !isByDatacenter && better.some(({ own, other }) => own.rank !== RANK.poor && own.datacenter !== other.datacenter);
  if (isBetterElsewhere && followsWithoutCrossing(ranking)) notes.push(datacenterNote(group));
  return notes;
}

/** Says what to expect of the next moves, although nothing in the job file is wrong. */
export function moveOutlook(allowed: readonly ClientRank[], ranking: GroupRanking, readsConsul = false) {
  const { group, isByDatacenter } = ranking;
  const spansDatacenters = new Set(allowed.map(({ datacenter }) => datacenter)).size > 1;
  const staysInDatacenter = spansDatacenters && !isByDatacenter && followsWithoutCrossing(ranking);
  const moveNotes = staysInDatacenter ? [datacenterNote(group)] : [];
  const { mode, obstacle } = group.rebalancing;
  const moves = group.reasonNotToFollow === undefined || (mode !== undefined && obstacle === undefined);
  if (group.usesNomadRegistry && moves)
    moveNotes.push(
      "Nomad's registry lists a new allocation before it accepts connections, so callers need their own retries or health checks.",
    );
  if (group.hasUnreadChecks && moves) moveNotes.push(unreadChecksNote(readsConsul));
  return { staysInDatacenter, moveNotes };
}

function unreadChecksNote(readsConsul: boolean): string {
  return `This command cannot see all of the group's checks. ${serviceAccessAdvice(readsConsul)}`;
}

export function serviceAccessAdvice(readsConsul: boolean): string {
  const tokens =
    "tokens that may read the services. " + "For Consul, `hypercore acl render --role services` prints the ACL policy.";
  return `${readsConsul ? "Use" : "Add --consul, with"} ${tokens}`;
}

function followsWithoutCrossing({ group, isNear }: GroupRanking): boolean {
  const crosses = isNear ? !group.keepsDatacenter : group.crossesDatacenters;
  return group.reasonNotToFollow === undefined && !crosses;
}

function datacenterNote({ keepsDatacenter }: RankedGroup): string {
  return keepsDatacenter
    ? `Healthy allocations do not move to a better datacenter, because ${CROSS_DATACENTERS_META_KEY} is turned off.`
    : `Healthy allocations move to a better datacenter only with ${CROSS_DATACENTERS_META_KEY} = "true" in the job's meta.`;
}

/** Returns the notes that hold whatever the ranks are. */
export function jobFileNotes(
  { requirements, hasUnreadChecks, canCancelRanks }: RankedGroup,
  readsConsul = false,
): string[] {
  const notes = requirements
    .filter(({ excludedIds }) => excludedIds === undefined)
    .map(({ name }) => `This command cannot evaluate the job's ${name}, which might rule out some nodes.`);
  if (hasUnreadChecks) notes.push(unreadChecksNote(readsConsul));
  if (canCancelRanks)
    notes.push(
      "Warning: the job's own affinities can cancel the weights of the ranks exactly. Nomad before 1.10.2 then prefers the " +
        "worse nodes. Paste the output of `hypercore policy render POLICY` again, or change one weight by 1.",
    );
  return notes;
}

/** Returns what the group's deployment waits for, or undefined if it has no canaries. No allocation moves until then. */
export function deploymentWait(job: RankedJob, { canaries, copies, ownRules }: RankedGroup): string | undefined {
  if (canaries === undefined) return undefined;
  if (copies.filter(({ id }) => canaries.ids.includes(id)).length < canaries.wanted) {
    const limits = ownRules.filter((rule) => rule.startsWith("distinct_property"));
    const advice = limits.map((rule) => `The job's ${rule} counts canaries too, so it might need a higher value.`);
    return ["The deployment is waiting for a canary that is not running.", ...advice].join(" ");
  }
  return canaries.isAutoPromoted
    ? "The deployment is waiting for its canaries to become healthy."
    : `The deployment is waiting for promotion: \`nomad job promote ${jobArguments(job)}\`.`;
}

/** Returns the arguments that name the job in a `nomad job` command. */
export function jobArguments(job: Pick<RankedJob, "namespace" | "jobId">): string {
  return namespaceFlag(job) + quoteForShell(job.jobId);
}

export function namespaceFlag({ namespace }: Pick<RankedJob, "namespace">): string {
  return namespace === "default" ? "" : `-namespace=${namespace} `;
}
