/**
 * Asks Nomad whether an allocation's replacement would find a better node. Nomad scores only a random sample of the nodes that
 * have room, so in a large cluster one better node with room is not enough.
 */
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import type { Clock } from "../../../runtime/clock.js";
import { jobKey } from "../../../agents/nomad/job-name.js";
import { failedCall, isTimeout } from "../moves/stay.js";
import type { StayReason } from "../moves/stay-reason.js";
import { NOMAD_SAMPLE_SIZE } from "../ranks/bands.js";
import type { RankedClient } from "../ranks/rank.js";
import type { Candidate } from "./candidates.js";
import { nameOf } from "./jobs/movable-groups.js";

export interface RoomDeps {
  nomad: Pick<NomadSteering, "planAllocations">;
  clock: Pick<Clock, "monoMs">;
}

export interface RoomQuestion {
  job: MovableJob;
  candidate: Candidate;
  targets: readonly RankedClient[];
  /** The job's pool and datacenters have this many clients that take work. */
  reachable: number;
}

/** A healthy allocation is stopped only if the sample contains a better node with at least this probability. */
const MIN_HIT_PROBABILITY = 0.8;
/** A plan for more allocations than the sample has nodes is costly for Nomad's leader, so it is repeated only after this time. */
const SAMPLING_TTL_MS = 900_000;
/** An optional move plans again only after this time, unless it has a new target. An urgent one plans in each check. */
const SHORTAGE_TTL_MS = 300_000;

/** Returns how many of the `reachable` nodes must be better and have room. */
export function betterNodesNeeded(reachable: number): number {
  if (reachable <= NOMAD_SAMPLE_SIZE) return 1;
  return Math.ceil(Math.log(1 - MIN_HIT_PROBABILITY) / Math.log(1 - NOMAD_SAMPLE_SIZE / reachable));
}

/** Nomad had no room for a group on these clients, or did not respond in time. */
interface Shortage {
  clientIds: ReadonlySet<string>;
  reason: StayReason;
  atMonoMs: number;
}

export class Room {
  readonly #samplingByGroup = new Map<string, { isSampled: boolean; atMonoMs: number }>();
  /** By the group's object, which a change of the job replaces. */
  readonly #shortages = new WeakMap<Candidate["group"], Shortage[]>();

  constructor(private readonly deps: RoomDeps) {}

  /** Returns why the allocation should stay, or undefined if there is enough room. Rejects with NomadError. */
  async reasonToStay(question: RoomQuestion, signal: AbortSignal): Promise<StayReason | undefined> {
    const { clock } = this.deps;
    const { job, candidate, targets } = question;
    if (candidate.goal.urgency === "urgent") return this.#plan(question, signal);
    const recent = (this.#shortages.get(candidate.group) ?? []).filter(
      ({ atMonoMs }) => clock.monoMs() - atMonoMs < SHORTAGE_TTL_MS,
    );
    const known = recent.find(({ clientIds }) => targets.every(({ id }) => clientIds.has(id)))?.reason;
    if (known !== undefined) return "obstacles" in known ? noRoom(question, known.obstacles) : known;
    const remember = (reason: StayReason) => {
      const clientIds = new Set(targets.map(({ id }) => id));
      this.#shortages.set(candidate.group, [...recent, { clientIds, reason, atMonoMs: clock.monoMs() }]);
      return reason;
    };
    try {
      const reason = await this.#plan(question, signal);
      return reason && remember(reason);
    } catch (error) {
      if (isTimeout(error)) remember(failedCall(job, error));
      throw error;
    }
  }

  async #plan(question: RoomQuestion, signal: AbortSignal): Promise<StayReason | undefined> {
    const { job, candidate, targets, reachable } = question;
    const plan = (count: number) =>
      this.deps.nomad.planAllocations(
        job,
        { group: candidate.allocation.group, count, clientIds: targets.map(({ id }) => id) },
        { signal },
      );
    const obstacles = await plan(1);
    if (obstacles.length > 0) return noRoom(question, obstacles);
    const needed = candidate.isOnFaultyNode ? 1 : betterNodesNeeded(reachable);
    const hasEnough = needed === 1 || (needed <= targets.length && (await plan(needed)).length === 0);
    if (hasEnough || !(await this.#isSampled(question, signal))) return undefined;
    return { code: "too-few-better-nodes", needed, sampled: NOMAD_SAMPLE_SIZE };
  }

  /** Returns false if constraints and full nodes leave so few nodes that Nomad scores them all. */
  async #isSampled({ job, candidate }: RoomQuestion, signal: AbortSignal): Promise<boolean> {
    const { nomad, clock } = this.deps;
    for (const [key, { atMonoMs }] of this.#samplingByGroup)
      if (clock.monoMs() - atMonoMs >= SAMPLING_TTL_MS) this.#samplingByGroup.delete(key);
    const { group } = candidate.allocation;
    const key = JSON.stringify([jobKey(job), job.version, group]);
    const known = this.#samplingByGroup.get(key);
    if (known !== undefined) return known.isSampled;
    const obstacles = await nomad.planAllocations(job, { group, count: NOMAD_SAMPLE_SIZE + 1 }, { signal });
    this.#samplingByGroup.set(key, { isSampled: obstacles.length === 0, atMonoMs: clock.monoMs() });
    return obstacles.length === 0;
  }
}

function noRoom({ candidate: { goal, group }, targets }: RoomQuestion, obstacles: readonly string[]): StayReason {
  return { code: goal.noRoom, nodes: targets.map(nameOf).sort(), needs: group.needs, obstacles };
}
