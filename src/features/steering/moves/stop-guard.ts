/** Makes the last check before a stop: it reads whether the rest of the allocation's group serves now. */
import type { GroupAllocation, MovableJob, NomadEligibility } from "../../../agents/nomad/eligibility.js";
import type { Clock } from "../../../runtime/clock.js";
import type { ProblemOf } from "../health/health.js";
import type { HealthReader } from "../health/health-reader.js";
import { type ProposedStop, reasonToStay } from "./allocation-rules.js";

export interface StopGuardDeps {
  nomad: Pick<NomadEligibility, "allocations">;
  health: HealthReader;
  clock: Pick<Clock, "monoMs">;
}

/** A stop is safe by a reading that began at the monotonic time `readAtMs`. */
export type StopVerdict = { isSafe: true; readAtMs: number } | { isSafe: false; reason: string };

interface GroupReading {
  live: readonly GroupAllocation[];
  problemOf: ProblemOf;
  readAtMs: number;
}

/** A slow write or a paused process can come between the reading and the stop. The stop is skipped after this time. */
export const MAX_READING_AGE_MS = 5_000;

/** A guard reads each group once, so use it for only one check of its job. */
export class StopGuard {
  readonly #byGroup = new Map<string, GroupReading>();

  constructor(
    private readonly deps: StopGuardDeps,
    private readonly job: MovableJob,
  ) {}

  /** Rejects with NomadError. */
  async judge(stop: ProposedStop, signal: AbortSignal): Promise<StopVerdict> {
    const { group } = stop.allocation;
    const reading = this.#byGroup.get(group) ?? (await this.#read(group, signal));
    this.#byGroup.set(group, reading);
    const reason = reasonToStay(stop, this.job, reading.live, reading.problemOf);
    return reason === undefined ? { isSafe: true, readAtMs: reading.readAtMs } : { isSafe: false, reason };
  }

  /** The allocations are listed again, because the plans since the last list can take seconds. */
  async #read(group: string, signal: AbortSignal): Promise<GroupReading> {
    const { nomad, health, clock } = this.deps;
    const readAtMs = clock.monoMs();
    const live = (await nomad.allocations(this.job, { signal })).filter((one) => one.isLive && one.group === group);
    return { live, problemOf: await health.read(this.job, live, signal), readAtMs };
  }
}
