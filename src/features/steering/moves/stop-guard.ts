/**
 * Makes the last check before a mark and before a stop. It reads whether the stop would restart other jobs, whether the
 * rest of the group serves, and whether the group is being updated.
 */
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import type { Clock } from "../../../runtime/clock.js";
import type { HealthOf, Rotation } from "../health/health.js";
import type { HealthReader } from "../health/health-reader.js";
import type { Served } from "../ledger.js";
import { type ProposedStop, reasonToStay } from "./allocation-rules.js";
import { CALLER_NOTICE_MS, waitAfterMarkMs } from "./marks/mark-rules.js";
import { stalledUpdate } from "./stalled-update.js";
import type { StayReason, Verdict } from "./stay-reason.js";

export interface StopGuardDeps {
  nomad: Pick<NomadSteering, "allocations" | "deployingGroups">;
  health: HealthReader;
  /** Implemented by dependent-jobs.ts. */
  dependents: { obstacles(job: MovableJob, group: string, signal: AbortSignal): Promise<StayReason[]> };
  clock: Pick<Clock, "monoMs">;
}

/** A slow write or a paused process can come between the reading of a group's health and a mark or a stop. */
export const MAX_READING_AGE_MS = 5_000;

/** Says how an allocation leaves Consul's rotation before its stop. */
export interface MarkPlan extends Rotation {
  waitMs: number;
  isOnFaultyNode: boolean;
  /** True if the stop is allowed only because of the mark. */
  isNeeded: boolean;
  readAtMs: number;
  /** The group's live allocations, and the names of their services. */
  members: readonly GroupAllocation[];
  services: readonly string[];
  /** Reads the group again, and judges the same stop without a look at other jobs. Rejects with NomadError. */
  judgeAgain: (signal: AbortSignal) => Promise<Verdict<SafeStop>>;
}

export interface SafeStop {
  /** The monotonic time at which the reading began. */
  readAtMs: number;
  served: Served | undefined;
  /** Absent if the allocation is stopped without a mark. */
  mark?: MarkPlan | undefined;
}

interface GroupReading {
  live: readonly GroupAllocation[];
  healthOf: HealthOf;
  /** The reason why the job's update holds the group back. */
  update: StayReason | undefined;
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
    // This comes first, because it can take seconds, which would outdate a reading of health.
    const restart = await this.reasonInRestarts(stop, signal);
    return restart === undefined ? this.#judgeInGroup(stop, signal) : { stay: restart };
  }

  async #judgeInGroup(stop: ProposedStop, signal: AbortSignal): Promise<Verdict<SafeStop>> {
    const { group } = stop.allocation;
    const reading = this.#byGroup.get(group) ?? (await this.#read(group, signal));
    this.#byGroup.set(group, reading);
    const stay = reading.update ?? reasonToStay(stop, this.job, reading.live, reading.healthOf);
    if (stay !== undefined) return { stay };
    // A marked sibling counts as healthy, but gets no requests.
    if (reading.live.some((one) => one.id !== stop.allocation.id && reading.healthOf(one).rotation?.hasMark))
      return { stay: { code: "queued" } };
    const marking = this.#planMark(stop, reading);
    if (marking.stay !== undefined) return marking;
    const instances = reading
      .healthOf(stop.allocation)
      .instances?.map(({ key, service, level }) => ({ key, service, level }));
    return { readAtMs: reading.readAtMs, served: instances && { jobVersion: this.job.version, instances }, ...marking };
  }

  /** Returns a reason if the stop would restart other jobs or groups. Rejects with NomadError. */
  async reasonInRestarts(stop: ProposedStop, signal: AbortSignal): Promise<StayReason | undefined> {
    if (stop.acceptsRisks) return undefined;
    const reasons = await this.deps.dependents.obstacles(this.job, stop.allocation.group, signal);
    return reasons.find(({ code }) => stop.isOptional || code !== "unknown-lookup");
  }

  /**
   * Returns a reason if the group is being deployed, or if the job's update has stalled. That tells whether `old-version`
   * will end by itself. `allocations` has those of all groups. Rejects with NomadError.
   */
  async reasonInUpdate(
    group: string,
    allocations: readonly GroupAllocation[],
    signal: AbortSignal,
  ): Promise<StayReason | undefined> {
    const { job } = this;
    const deploying = await this.deps.nomad.deployingGroups(job, { signal });
    // A stop reopens a group that a deployment has finished. If its deadline has passed, Nomad fails the whole deployment.
    const wait = deploying.all.includes(group) ? ({ code: "deploying" } as const) : undefined;
    return stalledUpdate({ job, allocations, deploying }, group) ?? wait;
  }

  #planMark(stop: ProposedStop, { live: members, healthOf, readAtMs }: GroupReading): Verdict<Pick<SafeStop, "mark">> {
    const { allocation, isOnFaultyNode, acceptsRisks, mayMark } = stop;
    const group = this.job.groups.get(allocation.group);
    const waitMs = group && mayMark ? waitAfterMarkMs(group) : 0;
    if (waitMs === 0) return {};
    // The whole time is left only if a service has no delay of its own.
    const isNeeded = !acceptsRisks && waitMs === CALLER_NOTICE_MS;
    const { rotation } = healthOf(allocation);
    if (rotation === undefined)
      return isNeeded ? { stay: { code: "mark-failed", error: "Its services cannot be read." } } : {};
    const judgeAgain = (signal: AbortSignal) => new StopGuard(this.deps, this.job).#judgeInGroup(stop, signal);
    const services = [...new Set(members.flatMap((one) => healthOf(one).instances ?? []).map((one) => one.service))];
    return { mark: { waitMs, isOnFaultyNode, isNeeded, readAtMs, members, services, judgeAgain, ...rotation } };
  }

  /** The allocations are listed again, because the plans since the last list can take seconds. */
  async #read(group: string, signal: AbortSignal): Promise<GroupReading> {
    const { nomad, health, clock } = this.deps;
    const readAtMs = clock.monoMs();
    const allocations = await nomad.allocations(this.job, { signal });
    const live = allocations.filter((one) => one.isLive && one.group === group);
    const healthOf = await health.read(this.job, live, signal);
    return { live, healthOf, update: await this.reasonInUpdate(group, allocations, signal), readAtMs };
  }
}
