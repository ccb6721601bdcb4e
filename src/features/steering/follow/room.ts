/**
 * Asks Nomad whether a copy's replacement would find a better node. Nomad scores only a random sample of the nodes that
 * have room, so in a large cluster one better node with room is not enough.
 */
import type { MovableJob, NomadEligibility } from "../../../agents/nomad/eligibility.js";
import type { Clock } from "../../../runtime/clock.js";
import { jobKey } from "../moves/job-turns.js";
import { NOMAD_SAMPLE_SIZE } from "../ranks/bands.js";
import type { RankedCopy } from "./follow-rules.js";

export interface RoomDeps {
  nomad: Pick<NomadEligibility, "planCopies">;
  clock: Pick<Clock, "monoMs">;
}

export interface RoomQuestion {
  job: MovableJob;
  copy: RankedCopy;
  /** These are the IDs of the better clients. */
  targets: readonly string[];
  /** The job's pool and datacenters have this many clients that take work. */
  reachable: number;
}

/** A healthy copy is stopped only if the sample contains a better node with at least this probability. */
const MIN_HIT_PROBABILITY = 0.8;
/** A plan for more copies than the sample has nodes is costly for Nomad's leader, so it is repeated only after this time. */
const SAMPLING_TTL_MS = 900_000;

/** Returns how many of the `reachable` nodes must be better and have room. */
export function betterNodesNeeded(reachable: number): number {
  if (reachable <= NOMAD_SAMPLE_SIZE) return 1;
  return Math.ceil(Math.log(1 - MIN_HIT_PROBABILITY) / Math.log(1 - NOMAD_SAMPLE_SIZE / reachable));
}

export class Room {
  readonly #samplingByGroup = new Map<string, { isSampled: boolean; atMonoMs: number }>();

  constructor(private readonly deps: RoomDeps) {}

  /** Returns why the copy should stay, or undefined if there is enough room. Rejects with NomadError. */
  async reasonToStay(question: RoomQuestion, signal: AbortSignal): Promise<string | undefined> {
    const { job, copy, targets, reachable } = question;
    const plan = (count: number) =>
      this.deps.nomad.planCopies(job, { group: copy.allocation.group, count, clientIds: targets }, { signal });
    const obstacles = await plan(1);
    if (obstacles.length > 0) return `No better node has room for it: ${obstacles.join(", ")}.`;
    const needed = copy.isOnFaultyNode ? 1 : betterNodesNeeded(reachable);
    const hasEnough = needed === 1 || (needed <= targets.length && (await plan(needed)).length === 0);
    if (hasEnough || !(await this.#isSampled(question, signal))) return undefined;
    return `Fewer than ${needed} better nodes have room for it. Nomad scores only ${NOMAD_SAMPLE_SIZE} nodes, and could miss them.`;
  }

  /** Returns false if constraints and full nodes leave so few nodes that Nomad scores them all. */
  async #isSampled({ job, copy }: RoomQuestion, signal: AbortSignal): Promise<boolean> {
    const { nomad, clock } = this.deps;
    for (const [key, { atMonoMs }] of this.#samplingByGroup)
      if (clock.monoMs() - atMonoMs >= SAMPLING_TTL_MS) this.#samplingByGroup.delete(key);
    const { group } = copy.allocation;
    const key = JSON.stringify([jobKey(job), job.version, group]);
    const known = this.#samplingByGroup.get(key);
    if (known !== undefined) return known.isSampled;
    const obstacles = await nomad.planCopies(job, { group, count: NOMAD_SAMPLE_SIZE + 1 }, { signal });
    this.#samplingByGroup.set(key, { isSampled: obstacles.length === 0, atMonoMs: clock.monoMs() });
    return obstacles.length === 0;
  }
}
