/**
 * Makes the last check before a stop. It reads whether the stop would restart other jobs, whether the rest of the group
 * serves, and whether the group is being updated.
 */
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import type { Clock } from "../../../runtime/clock.js";
import type { HealthOf } from "../health/health.js";
import type { HealthReader } from "../health/health-reader.js";
import type { Served } from "../ledger.js";
import { type ProposedStop, reasonToStay } from "./allocation-rules.js";
import type { DependentJobs } from "./dependent-jobs.js";
import type { Verdict } from "./stay-reason.js";

export interface StopGuardDeps {
  nomad: Pick<NomadSteering, "allocations" | "deployingGroups">;
  health: HealthReader;
  dependents: Pick<DependentJobs, "obstacles">;
  clock: Pick<Clock, "monoMs">;
}

export interface SafeStop {
  /** The monotonic time at which the reading began. */
  readAtMs: number;
  served: Served | undefined;
}

interface GroupReading {
  live: readonly GroupAllocation[];
  healthOf: HealthOf;
  isDeploying: boolean;
  readAtMs: number;
}

/** A guard reads each group once, so use it for only one check of its job. */
export class StopGuard {
  readonly #byGroup = new Map<string, GroupReading>();

  constructor(
    private readonly deps: StopGuardDeps,
    private readonly job: MovableJob,
  ) {}

  /** Rejects with NomadError. */
  async judge(stop: ProposedStop, signal: AbortSignal): Promise<Verdict<SafeStop>> {
    const { group } = stop.allocation;
    // This comes first, because it can take seconds, which would outdate a reading of health.
    const [restart] = stop.isOnFaultyNode ? [] : await this.deps.dependents.obstacles(this.job, group, signal);
    if (restart !== undefined) return { stay: restart };
    const reading = this.#byGroup.get(group) ?? (await this.#read(group, signal));
    this.#byGroup.set(group, reading);
    // A stop reopens a group that a deployment has finished. If its deadline has passed, Nomad fails the whole deployment.
    if (reading.isDeploying) return { stay: { code: "deploying" } };
    const stay = reasonToStay(stop, this.job, reading.live, reading.healthOf);
    if (stay !== undefined) return { stay };
    const instances = reading
      .healthOf(stop.allocation)
      .instances?.map(({ key, service, level }) => ({ key, service, level }));
    return { readAtMs: reading.readAtMs, served: instances && { jobVersion: this.job.version, instances } };
  }

  /** The allocations are listed again, because the plans since the last list can take seconds. */
  async #read(group: string, signal: AbortSignal): Promise<GroupReading> {
    const { nomad, health, clock } = this.deps;
    const readAtMs = clock.monoMs();
    const live = (await nomad.allocations(this.job, { signal })).filter((one) => one.isLive && one.group === group);
    const healthOf = await health.read(this.job, live, signal);
    const deploying = await nomad.deployingGroups(this.job, { signal });
    return { live, healthOf, isDeploying: deploying.includes(group), readAtMs };
  }
}
