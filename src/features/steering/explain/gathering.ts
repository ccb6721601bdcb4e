/** Says which allocations a spread keeps far from the target, and whether a group is gathered or uneven. It is pure. */
import { LOSS_TEXT } from "../../../agents/nomad/steering/selection.js";
import type { Decision } from "../../../policy/decide.js";
import { goalNamed } from "../planner/goals.js";
import { surplusSide } from "../planner/jobs/rendered-blocks.js";
import { isGood, RANK, type Side, sideAttribute } from "../ranks/rank.js";
import { otherRegionWarning } from "../sites/other-regions.js";
import type { Sites } from "../sites/site-latencies.js";
import type { GroupRanking } from "./allowed-nodes.js";
import { type FixContext, renderCommand } from "./fix.js";
import { namespaceFlag } from "./group-notes.js";
import { type Balance, NOT_PLANNED, type Reason } from "./row/row.js";
import type { ClientRank, RankedGroup } from "./ranked-job.js";

export interface GatheringContext extends FixContext {
  allowed: readonly ClientRank[];
  /** The trusted nodes' names by the IDs of their Nomad clients. */
  names: ReadonlyMap<string | undefined, string>;
  sites?: Sites;
  /** True if the leader may move the group's allocations to any zone. */
  followsAnywhere: boolean;
}

/** Returns the side that has too much of the group, or undefined if the group lacks the spread over the sides. */
export function balanceOf(ranking: GroupRanking): Side | "even" | undefined {
  if (!ranking.group.hasSideSpread) return undefined;
  const sides = usedClients(ranking).map(sideOf);
  return surplusSide(ranking.group.count ?? sides.length, sides) ?? "even";
}

/** Returns a note with its fix, if a complete service runs in one zone or on one client although it may use others. */
export function gatheringNote(ranking: GroupRanking, context: GatheringContext): string | undefined {
  const { names, sites } = context;
  const { count = 0 } = ranking.group;
  const used = usedClients(ranking);
  const [first] = used;
  if (first === undefined || count < 2 || used.length < count) return undefined;
  const nodeOf = (client: ClientRank) => names.get(client.id) ?? "";
  const isElsewhere = (other: ClientRank) =>
    sites?.isInOtherZone(nodeOf(other), nodeOf(first)) || (isGood(first.rank) && sideOf(other) !== sideOf(first));
  const good = context.allowed.filter(({ rank }) => isGood(rank));
  const zone = zoneOf(first, context);
  // Measured sites can put the clients of one Nomad datacenter on two sides.
  const isOnOneSide = new Set(used.flatMap((one) => sideOf(one) ?? [])).size < 2;
  const isInOneZone =
    zone !== undefined && isOnOneSide && used.every((one) => zoneOf(one, context) === zone) && good.some(isElsewhere);
  const isOnOneClient = used.every((one) => one === first) && good.some((other) => other !== first);
  // The note on rebalancing has the fix for a group whose blocks already ask for more.
  if ((!isInOneZone && !isOnOneClient) || ranking.group.rebalancing.uneven?.attribute !== undefined) return undefined;
  const place = isOnOneClient ? `on one client, ${nameOf(first, context)}` : `in one zone, ${zone}`;
  const hasBothSides = new Set(good.map(sideOf)).size > 1;
  const fix = hasBothSides ? fixBySides(ranking, context) : fixByOwnSpread(isInOneZone);
  return `All allocations run ${place}, which is a single point of failure. ${fix}`;
}

/** Says what is uneven, and what IBRL will do about it. `leadersReason` is why the leader has not moved an allocation yet. */
export function rebalancingNote({ job, group }: GroupRanking, leadersReason: string | undefined): string | undefined {
  const { mode, obstacle, uneven } = group.rebalancing;
  const isNamedForFollowing = group.hasOptedIn && obstacle === group.reasonNotToFollow;
  const refusal = obstacle && `IBRL does not rebalance the group.${isNamedForFollowing ? "" : ` ${obstacle}`}`;
  if (uneven === undefined) return (mode && !isNamedForFollowing ? refusal : undefined) ?? leadersReason;
  const what = goalNamed(uneven.goal)?.shortfall?.text(uneven, group.copies.length) ?? "The group is uneven.";
  if (mode !== undefined) return `${what} ${refusal ?? leadersReason ?? NOT_PLANNED.text}`;
  return `${what} ${reasonToStayUneven(group)?.text ?? selectionAdvice(`${job.namespace}/${job.jobId}`)}`;
}

/** Returns undefined if selecting the job would be enough to even the group out. */
export function reasonToStayUneven({ rebalancing }: RankedGroup): Reason | undefined {
  const { isTurnedOff, skipped, doubt, obstacle, obstacleCode: code = "job-file" } = rebalancing;
  const turnedOff = "Rebalancing is turned off for the group, by a key in its meta or by --rebalance-except.";
  if (isTurnedOff) return { code: "turned-off", text: turnedOff };
  return skipped ?? (obstacle === undefined ? doubt : { code, text: `IBRL would not move the group. ${obstacle}` });
}

export function selectionAdvice(job: string): string {
  return `To let IBRL even the group out, add ${job} to --rebalance of \`hypercore install\`. ${LOSS_TEXT}`;
}

/** Returns the cause and the remedy, if only a change of the job file or of the clients would even the group out. */
export function balanceNote({ balance, unmetSpread = "the zones", policies }: RankedGroup): string | undefined {
  const spread = `The spread over ${unmetSpread}`;
  const zoneSpread =
    policies.length === 0
      ? "add a spread block over the attribute that has your zones, such as ${meta.zone} or ${node.datacenter}"
      : "use the blocks of `hypercore policy render POLICY --spread`";
  const notes: Partial<Record<Balance, string>> = {
    "missing-label": `${spread} has no effect on clients that lack this attribute. Correct its name, or set it on each client.`,
    conflict: `${spread} is not met, and any move toward it would go against another spread. Remove one of the two, or add clients.`,
    restricted:
      `${spread} is not met, but an affinity or constraint of the job is against any move toward it. ` +
      "An affinity with an operator such as regexp counts as against, because IBRL does not evaluate it.",
    "nowhere-to-spread": `${spread} needs clients in another place. Check that these are ready and eligible, and that the job may use them.`,
    "one-zone": `All allocations run in one zone, which is a single point of failure. If that is not intended, ${zoneSpread}.`,
  };
  return balance && notes[balance];
}

/** Includes a spread over the sides that differs from the rendered one. */
export function spreadsOverSides({ group, policy }: GroupRanking): boolean {
  return group.hasSideSpread || group.ownRules.includes(`spread on ${sideAttribute(policy)}`);
}

/** Returns the side of the group's good clients if they are all on one, unless an outage might explain that. */
export function onlySide(ranking: GroupRanking, context: GatheringContext): Side | undefined {
  const { allowed, sites } = context;
  const good = allowed.filter(({ rank }) => isGood(rank));
  const [side, otherSide] = new Set(good.map(sideOf));
  if (!spreadsOverSides(ranking) || (ranking.group.count ?? 0) < 2 || otherSide !== undefined) return undefined;
  const goodZones = new Set(good.map((client) => zoneOf(client, context)));
  const hasFaultyZone = allowed.some((client) => client.rank === RANK.poor && !goodZones.has(zoneOf(client, context)));
  return sites?.hasLostZone || hasFaultyZone ? undefined : side;
}

/** Returns a note if the group has the spread over the sides, but may use only one side. */
export function idleSpreadNote(ranking: GroupRanking, context: GatheringContext): string | undefined {
  const side = onlySide(ranking, context);
  if (side === undefined) return undefined;
  const cause =
    side === "far"
      ? "No healthy client that the group may use is in the target's zone."
      : "No healthy client that the group may use is known to be outside the target's zone.";
  const advice =
    ranking.group.blocks === "spread"
      ? "The job's affinity and spread blocks therefore treat all of these clients alike. " +
        "Replace those blocks in the job file with the output of " +
        `\`${renderCommand(ranking, { spread: false }, context)}\`.`
      : "The job's spread therefore has no effect, and all allocations can end up in one zone.";
  const labels =
    "If you do have several zones, give each client a zone label or run `hypercore install " +
    "--zone-from-datacenter` instead.";
  return [cause, advice, ...(side === "near" ? [labels] : [])].join(" ");
}

/** Returns a warning if the group's spread can send allocations to another region than the target's. */
export function remoteWarning(
  ranking: GroupRanking,
  decision: Decision | undefined,
  context: GatheringContext,
): string | undefined {
  if (!ranking.group.hasSideSpread || decision === undefined || onlySide(ranking, context) === "far") return undefined;
  const good = context.allowed.filter(({ rank }) => isGood(rank));
  return otherRegionWarning(decision, new Set(good.map((client) => nameOf(client, context))));
}

function fixBySides(ranking: GroupRanking, context: GatheringContext): string {
  const { hasSideSpread, blocks } = ranking.group;
  const move = context.followsAnywhere ? "IBRL moves some of the allocations once that is safe." : stopAdvice(ranking);
  if (hasSideSpread)
    return blocks === "mixed"
      ? "First replace the job's affinity and spread blocks, which come from different versions " +
          `or options of \`policy render\`. ${move}`
      : move;
  if (spreadsOverSides(ranking)) return stopAdvice(ranking);
  const render = renderCommand(ranking, { spread: true }, context);
  return (
    "To use other zones too, replace the policy's affinity and spread blocks in the job file with the " +
    `output of \`${render}\`, and run the job. ${move}`
  );
}

function fixByOwnSpread(hasOtherZones: boolean): string {
  const attribute = hasOtherZones
    ? "the attribute that has your zones, such as ${meta.zone} or ${node.datacenter}"
    : "${node.unique.id}";
  return `To prevent that, run the job with a spread block over ${attribute}.`;
}

function stopAdvice({ job, group }: GroupRanking): string {
  const stop = `nomad alloc stop ${namespaceFlag(job)}${withoutCanaries(group)[0]?.id.slice(0, 8)}`;
  return (
    "A spread affects only new allocations, so stop up to half of the old ones, " +
    `one at a time, for example with \`${stop}\`.`
  );
}

function nameOf({ id, name }: ClientRank, { names }: GatheringContext): string {
  return names.get(id) ?? name ?? id;
}

function zoneOf(client: ClientRank | undefined, { names, sites }: GatheringContext): string | undefined {
  return client && sites?.of(names.get(client.id) ?? "")?.zone;
}

/** Returns the client of each allocation, or undefined for one without a rank. */
function usedClients({ group, clients }: GroupRanking): (ClientRank | undefined)[] {
  return withoutCanaries(group).map(({ clientId }) => clients.find(({ id }) => id === clientId));
}

function withoutCanaries({ copies, canaries }: RankedGroup) {
  return copies.filter(({ id }) => !canaries?.ids.includes(id));
}

function sideOf(client: ClientRank | undefined): Side | undefined {
  if (!isGood(client?.rank)) return undefined;
  return client?.isFar ? "far" : "near";
}
