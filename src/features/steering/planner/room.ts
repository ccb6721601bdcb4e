/**
 * Asks Nomad whether an allocation's replacement would find a better node. Nomad scores only a random sample of the nodes that
 * have room, so in a large cluster one better node with room is not enough.
 */
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import type { Clock } from "../../../runtime/clock.js";
import { jobKey } from "../../../agents/nomad/job-name.js";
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

/** Returns how many of the `reachable` nodes must be better and have room. */
export function betterNodesNeeded(reachable: number): number {
  if (reachable <= NOMAD_SAMPLE_SIZE) return 1;
  return Math.ceil(Math.log(1 - MIN_HIT_PROBABILITY) / Math.log(1 - NOMAD_SAMPLE_SIZE / reachable));
}

export class Room {
  readonly #samplingByGroup = new Map<string, { isSampled: boolean; atMonoMs: number }>();

  constructor(private readonly deps: RoomDeps) {}

  /** Returns why the allocation should stay, or undefined if there is enough room. Rejects with NomadError. */
  async reasonToStay(question: RoomQuestion, signal: AbortSignal): Promise<StayReason | undefined> {
    const { job, candidate, targets, reachable } = question;
    const plan = (count: number) =>
      this.deps.nomad.planAllocations(
        job,
        { group: candidate.allocation.group, count, clientIds: targets.map(({ id }) => id) },
        { signal },
      );
    const obstacles = await plan(1);
    if (obstacles.length > 0)
      return {
        code: candidate.goal.noRoom,
        nodes: targets.map(nameOf).sort(),
        needs: candidate.group.needs,
        obstacles,
      };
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
