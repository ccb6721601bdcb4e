/** Says how long a move waits after its reason has appeared. It does no I/O. */
import type { StayReason } from "../moves/stay-reason.js";
import type { TargetState } from "../ranks/target-moves.js";
import type { Candidate, ObservedJob } from "./candidates.js";
import type { ClientHealth, Health } from "./client-health.js";
import { isSingle, nameOf, type MovableAllocation } from "./jobs/movable-groups.js";
import type { Since, Wait, Waits } from "./waits.js";

/** An allocation moves after a better node has existed for this long. */
export interface MoveDelays {
  usualMs: number;
  afterFailoverMs: number;
  /**
   * True if moves wait until a flapping target is stable, and the time that a DNS name took to settle counts toward the
   * delay. It is false with an explicit --nomad-follow-after.
   */
  awaitsRest: boolean;
}

export interface Timing {
  observed: ObservedJob;
  waits: Pick<Waits, "of">;
  health: Pick<ClientHealth, "healthOf">;
  delays: MoveDelays;
  monoMs: number;
}

/** Together with the ranks' hold-down of one minute, this matches the two minutes of --nomad-eligibility. */
const MAX_WAIT_ON_FAULTY_NODE_MS = 60_000;
/** A DNS name has pointed to its new zone for this long when the leader accepts the failover. */
const DNS_SETTLED_FOR_MS = 30_000;
/** Each recent fault after the first doubles the time for which a client must be healthy, up to this limit. */
const MAX_PROOF_MS = 3_600_000;

export function usualWaitMs({ isOnFaultyNode }: MovableAllocation, { usualMs }: MoveDelays): number {
  return isOnFaultyNode ? Math.min(usualMs, MAX_WAIT_ON_FAULTY_NODE_MS) : usualMs;
}

/** A single allocation is down during its move, so it waits longer for a database that might return. */
function waitMs(movable: MovableAllocation, target: TargetState | undefined, delays: MoveDelays): number {
  const isQuick = target?.isFollowedQuickly === true && !isSingle(movable);
  const servedMs = target?.dnsName !== undefined && delays.awaitsRest ? DNS_SETTLED_FOR_MS : 0;
  return Math.min(usualWaitMs(movable, delays), isQuick ? delays.afterFailoverMs - servedMs : Infinity);
}

/** Returns the time at which a client will have been healthy for long enough. */
export function provenAt({ sinceMonoMs, sinceMs, faults }: Health, { usualMs }: MoveDelays): Since {
  const proofMs = Math.max(usualMs, Math.min(usualMs * 2 ** (faults - 1), MAX_PROOF_MS));
  return { sinceMonoMs: sinceMonoMs + proofMs, sinceMs: sinceMs + proofMs };
}

/** Returns a reason until the wait of the allocation's goal is over. `targets` has the IDs of the clients that it would move to. */
export function reasonToWait(wait: Wait, targets: readonly string[], timing: Timing): StayReason | undefined {
  const { observed, waits, health, delays, monoMs } = timing;
  const { goal, policy } = wait.candidate;
  if (goal.skipsWait) return undefined;
  if (goal.wait === "allocation") {
    const forMs = waitMs(wait.candidate, observed.targetOf(policy), delays);
    return monoMs - wait.sinceMonoMs >= forMs ? undefined : { code: "waiting", untilMs: wait.sinceMs + forMs };
  }
  const waited = groupWaitEnd(waitsOfGroup(wait.candidate, waits.of(observed.job)), delays);
  const proofOf = (id: string) => ({ id, ...provenAt(health.healthOf(id, policy), delays) });
  const {
    sinceMonoMs,
    sinceMs: untilMs,
    id,
  } = later<Since & { id?: string }>(waited, targets.map(proofOf).reduce(earlier));
  if (sinceMonoMs <= monoMs) return undefined;
  if (goal.wait === "most-targets") {
    const client = observed.clients.find((one) => one.id === id);
    return { code: "waiting-to-rebalance", untilMs, node: client && nameOf(client) };
  }
  const firstHealthy = targets.map((one) => health.healthOf(one, policy)).reduce(earlier);
  const isProlonged = untilMs > Math.max(waited.sinceMs, firstHealthy.sinceMs + delays.usualMs);
  return { code: "waiting-to-spread", untilMs, isProlonged };
}

export function waitsOfGroup({ group, goal }: Candidate, ofJob: readonly Wait[]): Wait[] {
  return ofJob.filter(({ candidate }) => candidate.group === group && candidate.goal.wait === goal.wait);
}

/** A group's waits share one start, so that a newer allocation on the most crowded client can go first. */
export function groupWaitEnd(ofGroup: readonly Since[], delays: MoveDelays): Since {
  return provenAt({ ...ofGroup.reduce(earlier), faults: 0 }, delays);
}

const earlier = <T extends Since>(a: T, b: T) => (b.sinceMonoMs < a.sinceMonoMs ? b : a);
const later = <T extends Since>(a: T, b: T) => (b.sinceMonoMs > a.sinceMonoMs ? b : a);
