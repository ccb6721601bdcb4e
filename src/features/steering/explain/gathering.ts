/** Says which allocations a spread keeps far from the target, and whether a group can fail all at once. It is pure. */
import { quoteForShell } from "../../../base/text/shell-word.js";
import { surplusSide } from "../follow/sides.js";
import { isGood, type Side } from "../ranks/rank.js";
import type { Sites } from "../sites/site-latencies.js";
import type { GroupRanking } from "./allowed-nodes.js";
import { namespaceFlag } from "./group-notes.js";
import type { ClientRank, RankedGroup } from "./ranked-job.js";

export interface GatheringContext {
  allowed: readonly ClientRank[];
  /** The trusted nodes' names by the IDs of their Nomad clients. */
  names: ReadonlyMap<string | undefined, string>;
  sites: Sites | undefined;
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
  const nodeOf = (client: ClientRank | undefined) => names.get(client?.id ?? "") ?? "";
  const zoneOf = (client: ClientRank | undefined) => sites?.of(nodeOf(client))?.zone;
  const isElsewhere = (other: ClientRank) =>
    sites?.isInOtherZone(nodeOf(other), nodeOf(first)) || (isGood(first.rank) && sideOf(other) !== sideOf(first));
  const good = context.allowed.filter(({ rank }) => isGood(rank));
  const zone = zoneOf(first);
  const isInOneZone = zone !== undefined && used.every((one) => zoneOf(one) === zone) && good.some(isElsewhere);
  const isOnOneClient = used.every((one) => one === first) && good.some((other) => other !== first);
  if (!isInOneZone && !isOnOneClient) return undefined;
  const place = isOnOneClient ? `on one client, ${nodeOf(first) || first.name}` : `in one zone, ${zone}`;
  const hasBothSides = new Set(good.map(sideOf)).size > 1;
  const fix = hasBothSides ? fixBySides(ranking, context) : fixByOwnSpread(ranking, isInOneZone);
  return `All allocations run ${place}, and would fail with it. ${fix}`;
}

/** Returns a note if the group has the spread over the sides, but may use only one side. */
export function idleSpreadNote({ group }: GroupRanking, { allowed, sites }: GatheringContext): string | undefined {
  const sides = new Set(allowed.flatMap((client) => sideOf(client) ?? []));
  if (!group.hasSideSpread || (group.count ?? 0) < 2 || sides.size !== 1 || sites?.hasLostZone) return undefined;
  const cause = sides.has("far")
    ? "is in the target's zone"
    : "is known to be outside the target's zone. If you have several zones, label them or run " +
      "`hypercore install --zone-from-datacenter`";
  return `The job's spread has no effect, so the group can gather in one zone. No healthy client that it may use ${cause}.`;
}

function fixBySides(ranking: GroupRanking, { followsAnywhere }: GatheringContext): string {
  const move = followsAnywhere ? "IBRL moves some of them once that is safe." : stopAdvice(ranking);
  const render = `hypercore policy render ${quoteForShell(ranking.policy)} --spread`;
  return ranking.group.hasSideSpread
    ? move
    : `To use other zones too, add the spread block that \`${render}\` prints, and run the job. ${move}`;
}

function fixByOwnSpread(ranking: GroupRanking, hasOtherZones: boolean): string {
  const attribute = hasOtherZones
    ? "the attribute that has your zones, such as ${meta.zone} or ${node.datacenter}"
    : "${node.unique.id}";
  return `To prevent that, run the job with a spread block over ${attribute}. ${stopAdvice(ranking)}`;
}

function stopAdvice({ job, group }: GroupRanking): string {
  const stop = `nomad alloc stop ${namespaceFlag(job)}${withoutCanaries(group)[0]?.id.slice(0, 8)}`;
  return `A spread places only new allocations, so stop up to half of the old ones, one at a time, as with \`${stop}\`.`;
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
