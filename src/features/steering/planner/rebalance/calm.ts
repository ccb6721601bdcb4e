/**
 * Says whether the cluster is calm enough to rebalance a group. Rebalancing is optional, so it waits while anything that
 * touches the group is unsettled. It does no I/O.
 */
import { groupBy } from "../../../../base/group-by.js";
import { classOf, type StayReason } from "../../moves/stay-reason.js";
import { RANK, type RankedClient } from "../../ranks/rank.js";
import type { Candidate, ObservedJob } from "../candidates.js";
import type { ClientHealth } from "../client-health.js";
import { nameOf, rankOf } from "../jobs/movable-groups.js";
import { clientsOfJob } from "../reach.js";
import { isKeptOff } from "../jobs/rendered-blocks.js";
import { groupWaitEnd, type MoveDelays, provenAt } from "../delays.js";
import type { Wait } from "../waits.js";

export interface Surroundings {
  observed: ObservedJob;
  /** The IDs of the clients that the group's constraints rule out. */
  excluded: ReadonlySet<string>;
  /** The waits of the group's allocations to be rebalanced. */
  waits: readonly Wait[];
  health: ClientHealth;
  delays: MoveDelays;
  monoMs: number;
}

/** Something that makes a client a poor destination, or shows that the cluster is changing. */
interface Disturbance {
  client: RankedClient;
  /** The monotonic time at which it stops counting. */
  endMs: number;
  reason: StayReason;
}

/** With these reasons, an allocation lacks only its turn. */
const AWAITS_TURN = new Set<StayReason["code"]>(["queued", "too-many-replacements", "other-replacement", "first-move"]);

/** Returns a reason if a more important move of the group is still to come, or one of any job waits for its turn. */
export function reasonToGiveWay({ group, isDryRun }: Candidate, allWaits: readonly Wait[]): StayReason | undefined {
  const goesFirst = ({ candidate, reason: { code } }: Wait) =>
    candidate.goal.urgency !== "rebalancing" &&
    candidate.choice.stay === undefined &&
    candidate.isDryRun === isDryRun &&
    (candidate.group === group ? classOf(code) === "transient" : AWAITS_TURN.has(code));
  return allWaits.some(goesFirst) ? { code: "other-moves-first" } : undefined;
}

/**
 * Returns a reason if the group's ranks are in doubt, or if Nomad could choose a faulty client. Any other disturbance counts
 * only if it touches a client that runs the group, or a tenth of those that it may use. A large cluster always has one.
 */
export function reasonToAwaitCalm(candidate: Candidate, around: Surroundings): StayReason | undefined {
  const { allocation, group, policy } = candidate;
  const { observed, excluded, health, monoMs } = around;
  if (observed.targetOf(policy) === undefined) return { code: "ranks-unknown" };
  const usedIds = new Set(observed.live.filter((one) => one.group === allocation.group).map((one) => one.clientId));
  if (observed.clients.some((client) => usedIds.has(client.id) && rankOf(client, policy) === undefined))
    return { code: "ranks-changing" };

  const usable = (all: readonly RankedClient[]) =>
    clientsOfJob(candidate, observed.job, all).filter(({ id }) => !excluded.has(id));
  const clients = usable(observed.clients);
  const isPoor = ({ ranks }: RankedClient) => (ranks.get(policy) ?? RANK.noData) >= RANK.poor;
  const choosable = clients.filter((one) => one.isSchedulable && !isKeptOff(one, group, policy));
  const used = clients.filter(({ id }) => usedIds.has(id));
  const faulty =
    used.find(({ id }) => health.isFaulty(id)) ?? choosable.find((one) => health.isFaulty(one.id) || isPoor(one));
  if (faulty !== undefined) return { code: "faulty-node", node: nameOf(faulty), runsGroup: usedIds.has(faulty.id) };

  const disturbances = [
    ...drainsOf(clients, around).filter(({ client }) => usable([client]).length > 0),
    ...[...choosable, ...used].filter(({ id }) => health.isSuspect(id)).map(unjudged),
    ...clients.flatMap((client) => sharedFaultOf(client, around)),
    ...unprovenOf(clients, policy, around),
  ];
  const lasting = disturbances
    .filter(({ endMs }) => endMs > monoMs)
    .sort((a, b) => Number(a.endMs < b.endMs) - Number(a.endMs > b.endMs));
  const lastOfEach = groupBy(lasting, ({ client }) => client.id).map(([last]) => last);
  // The reason is the disturbance with whose end the group may move.
  const tenth = Math.ceil(clients.length / 10);
  return lastOfEach.find(({ client }, index) => usedIds.has(client.id) || index + 1 >= tenth)?.reason;
}

/** Includes the clients that were purged after their drain. */
function drainsOf(clients: readonly RankedClient[], { health, delays }: Surroundings): Disturbance[] {
  const draining = clients.filter(({ isDraining }) => isDraining);
  return [
    ...draining.map((client): Disturbance => ({
      client,
      endMs: Infinity,
      reason: { code: "draining", node: nameOf(client) },
    })),
    ...health.drains().map(({ client, seen }): Disturbance => ({
      client,
      endMs: seen.sinceMonoMs + delays.usualMs,
      reason: { code: "draining", node: nameOf(client), untilMs: seen.sinceMs + delays.usualMs },
    })),
  ];
}

function unjudged(client: RankedClient): Disturbance {
  return { client, endMs: Infinity, reason: { code: "unmeasured-node", node: nameOf(client) } };
}

function sharedFaultOf(client: RankedClient, { health, delays }: Surroundings): Disturbance | [] {
  const fault = health.sharedFaultOf(client.id);
  if (fault === undefined) return [];
  const { seen, isOngoing } = fault;
  const end = isOngoing ? {} : { untilMs: seen.sinceMs + delays.usualMs };
  return { client, endMs: seen.sinceMonoMs + delays.usualMs, reason: { code: "network-fault", ...end } };
}

/**
 * One proven target is not enough, because Nomad prefers the emptiest zone, which is often the one that has just returned.
 * Nomad does not know which goal a stop serves, so it can choose the target of any of the group's allocations.
 */
function unprovenOf(clients: readonly RankedClient[], policy: string, around: Surroundings): Disturbance[] {
  const { waits, health, delays } = around;
  const targets = new Set(
    waits.flatMap(({ candidate: { choice } }) => (choice.stay === undefined ? choice.targets : [])),
  );
  const waitEndMs = groupWaitEnd(waits, delays).sinceMonoMs;
  return clients.flatMap((client): Disturbance | [] => {
    const { sinceMonoMs: endMs, sinceMs: untilMs } = provenAt(health.healthOf(client.id, policy), delays);
    if (!targets.has(client.id) || endMs <= waitEndMs) return [];
    if (health.isTooBusy(client.id)) return { client, endMs, reason: { code: "busy-node", node: nameOf(client) } };
    return { client, endMs, reason: { code: "waiting-to-rebalance", untilMs, node: nameOf(client) } };
  });
}
