/** Says whether the cluster is calm enough to rebalance a group. No uneven group is worth a risk. It does no I/O. */
import { classOf, type StayReason } from "../../moves/stay-reason.js";
import { RANK, type RankedClient } from "../../ranks/rank.js";
import type { Candidate, ObservedJob } from "../candidates.js";
import type { ClientHealth } from "../client-health.js";
import { nameOf, rankOf } from "../jobs/movable-groups.js";
import { clientsOfJob } from "../reach.js";
import { isGuarded } from "../jobs/rendered-blocks.js";
import type { MoveDelays } from "../delays.js";
import type { Wait } from "../waits.js";

export interface Surroundings {
  observed: ObservedJob;
  /** The IDs of the clients that the group's constraints rule out. */
  excluded: ReadonlySet<string>;
  health: ClientHealth;
  delays: MoveDelays;
  monoMs: number;
}

/** With these reasons, an allocation lacks only its turn. */
const AWAITS_TURN = new Set<StayReason["code"]>(["queued", "too-many-replacements", "other-replacement"]);

/** Returns a reason if a more important move of the group is still to come, or one of any job waits for its turn. */
export function reasonToGiveWay({ group, isDryRun }: Candidate, allWaits: readonly Wait[]): StayReason | undefined {
  const goesFirst = ({ candidate, reason: { code } }: Wait) =>
    candidate.goal.urgency !== "rebalancing" &&
    candidate.choice.stay === undefined &&
    candidate.isDryRun === isDryRun &&
    (candidate.group === group ? classOf(code) === "transient" : AWAITS_TURN.has(code));
  return allWaits.some(goesFirst) ? { code: "other-moves-first" } : undefined;
}

/** Returns a reason if the group's ranks are in doubt, or a client that it may use is being drained or is faulty. */
export function reasonToAwaitCalm(candidate: Candidate, around: Surroundings): StayReason | undefined {
  const { allocation, group, policy } = candidate;
  const { observed, excluded, health, delays, monoMs } = around;
  if (observed.targetOf(policy) === undefined) return { code: "ranks-unknown" };
  const usedIds = new Set(observed.live.filter((one) => one.group === allocation.group).map((one) => one.clientId));
  if (observed.clients.some((client) => usedIds.has(client.id) && rankOf(client, policy) === undefined))
    return { code: "ranks-changing" };

  const usable = (all: readonly RankedClient[]) =>
    clientsOfJob(candidate, observed.job, all).filter(({ id }) => !excluded.has(id));
  const clients = usable(observed.clients);
  const draining = clients.find(({ isDraining }) => isDraining);
  if (draining !== undefined) return { code: "draining", node: nameOf(draining) };
  const drains = health
    .drains()
    .filter(({ client, seen }) => monoMs - seen.sinceMonoMs < delays.usualMs && usable([client]).length > 0);
  const [drain] = drains.sort((a, b) => b.seen.sinceMonoMs - a.seen.sinceMonoMs);
  if (drain !== undefined)
    return { code: "draining", node: nameOf(drain.client), untilMs: drain.seen.sinceMs + delays.usualMs };

  // The guard knows only the rank that Nomad shows, and a spread of the job's own outweighs it.
  const isPoor = ({ ranks }: Pick<RankedClient, "ranks">) => (ranks.get(policy) ?? RANK.noData) >= RANK.poor;
  const isRisk = (client: RankedClient) =>
    (health.isSuspect(client.id) || isPoor(client)) && !(isGuarded(group) && isPoor(client.held ?? client));
  const faulty = clients.find((client) => client.isSchedulable && isRisk(client));
  if (faulty !== undefined) return { code: "faulty-node", node: nameOf(faulty) };
  const isAffected = ({ id }: RankedClient) => health.hasSharedFaultSince(id, monoMs - delays.usualMs);
  return clients.some(isAffected) ? { code: "network-fault" } : undefined;
}
