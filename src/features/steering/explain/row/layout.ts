/** Says where a group runs, and whether that is even. It knows nothing of the nodes' health, and does no I/O. */
import { ZONE_ATTRIBUTES } from "../../../../agents/nomad/decode.js";
import type { MovableGroup, MovableJob } from "../../../../agents/nomad/steering/jobs.js";
import { omitUndefined } from "../../../../base/omit-undefined.js";
import type { NodeView } from "../../../../beacon/trust/node-view.js";
import { NO_POLICY, policiesOf } from "../../planner/jobs/movable-groups.js";
import type { Unevenness } from "../../planner/goals.js";
import { isGood, isRankOrSide, RANK, type RankedClient, type Side } from "../../ranks/rank.js";
import type { ClientRank } from "../ranked-job.js";
import { type BalanceInputs, judgeBalance, type JudgedBalance, ownSpreadsIn } from "./balance.js";
import { type Place, placesOf } from "./row.js";

export interface LayoutInputs {
  job: MovableJob;
  groupName: string;
  group: MovableGroup;
  /** The live allocations of all of the job's groups. */
  live: BalanceInputs["live"];
  isDeploying: boolean;
  /** The result of clientsByPolicy() for the group's first policy. */
  clients: ReadonlyMap<string, RankedClient>;
  /** The IDs of the clients that take work and that the group may use. */
  allowedIds: readonly string[];
  /** Needed for each client without a sidecar, and for all of them if needsProperties() says so. */
  propertiesOf: (clientId: string) => ReadonlyMap<string, string> | undefined;
  sidecarOf: (clientId: string) => NodeView | undefined;
}

const CLIENT_ID = "${node.unique.id}";
const DATACENTER = "${node.datacenter}";
const ZONE_LABELS = ["${meta.zone}", ...ZONE_ATTRIBUTES.map((name) => `\${attr.${name}}`), DATACENTER];

/** Returns true if the group's own blocks name more than Nomad's list of clients has. */
export function needsProperties({ spreads, affinities, distinctProperties }: MovableGroup): boolean {
  return [...spreads, ...affinities, ...distinctProperties].some(
    ({ attribute }) => ![CLIENT_ID, DATACENTER].includes(attribute) && !isRankOrSide(attribute),
  );
}

/** Joins all clients with those that have a rank by the policy, in the form that the leader's measures take. */
export function clientsByPolicy(all: readonly ClientRank[], policy: string, ranked: readonly ClientRank[]) {
  const rankedById = new Map(ranked.map((one) => [one.id, one]));
  const join = (client: ClientRank): RankedClient => {
    const own = rankedById.get(client.id);
    const ranks = new Map(own && [[policy, own.isBorrowed ? RANK.noData : own.rank]]);
    const sides = new Map<string, Side>(isGood(ranks.get(policy)) ? [[policy, own?.isFar ? "far" : "near"]] : []);
    return { node: undefined, ranks, confirmedSides: sides, ...client };
  };
  return new Map(all.map((client) => [client.id, join(client)]));
}

/** Returns the fields of a RankedGroup, and the move for its `rebalancing`. */
export function layoutOf(given: LayoutInputs) {
  const { job, group, live, clients, propertiesOf, sidecarOf } = given;
  const valuesOf = (id: string) => (attribute: string) => {
    if (attribute === CLIENT_ID) return id;
    return attribute === DATACENTER ? clients.get(id)?.datacenter : propertiesOf(id)?.get(attribute);
  };
  const zoneOf = (id: string) => sidecarOf(id)?.state?.record.zone ?? ZONE_LABELS.map(valuesOf(id)).find(Boolean) ?? "";
  const nameOf = (id: string) => sidecarOf(id)?.name ?? valuesOf(id)("${node.unique.name}") ?? id.slice(0, 8);
  const named = (end: Unevenness["from"]) =>
    (end.value ?? end.clientId) === end.clientId ? { ...end, value: nameOf(end.clientId) } : end;
  const known = (ids: readonly string[]) => ids.flatMap((id) => clients.get(id) ?? []);

  const members = live.filter((one) => one.group === given.groupName);
  const [policy = NO_POLICY] = policiesOf(group);
  const layout = {
    group,
    policy,
    used: known(members.map((one) => one.clientId)),
    avoided: new Set<string>(),
    valuesOf,
  };
  const hasBalance = job.isService && !job.isStopped && group.count > 1;
  const inputs = { job, layout, live, allowed: hasBalance ? known(given.allowedIds) : [], zoneOf };
  const judged = hasBalance ? balanceOf(inputs, given.isDeploying) : undefined;
  const { balance, attribute, uneven } = judged ?? {};
  const move: Unevenness | undefined = uneven && { ...uneven, from: named(uneven.from), to: named(uneven.to) };
  return {
    copies: members.map(({ id, clientId }) => ({ id, clientId, clientName: nameOf(clientId), zone: zoneOf(clientId) })),
    places: countByPlace(inputs, judged, nameOf),
    ...omitUndefined({ balance, unmetSpread: attribute }),
    uneven: move,
  };
}

function balanceOf(inputs: BalanceInputs, isDeploying: boolean): JudgedBalance {
  const { group, used } = inputs.layout;
  if (isDeploying) return { balance: "deploying" };
  if (used.length !== group.count) return { balance: "incomplete" };
  return policiesOf(group).length > 1 ? { balance: "unknown" } : judgeBalance(inputs);
}

/** Counts the allocations by the attribute that shows the balance: that of a spread, or else by zone, or else by node. */
function countByPlace(
  { layout: { group, used, valuesOf }, allowed, zoneOf }: BalanceInputs,
  judged: JudgedBalance | undefined,
  nameOf: (clientId: string) => string,
): Place[] {
  const countBy = (placeOf: (clientId: string) => string | undefined) =>
    placesOf(
      used.flatMap(({ id }) => placeOf(id) ?? []),
      allowed.flatMap(({ id }) => placeOf(id) ?? []),
    );
  const attributes = ownSpreadsIn(group).map((spread) => spread.attribute);
  const shown = [judged?.attribute ?? [], attributes.filter((one) => !one.includes("unique.")), attributes]
    .flat()
    .find((one) => used.every(({ id }) => valuesOf(id)(one) !== undefined));
  if ((judged?.uneven && judged.attribute === undefined) || shown === CLIENT_ID) return countBy(nameOf);
  if (shown !== undefined) return countBy((id) => valuesOf(id)(shown));
  const zones = countBy(zoneOf);
  return zones.length > 1 || judged === undefined ? zones : countBy(nameOf);
}
