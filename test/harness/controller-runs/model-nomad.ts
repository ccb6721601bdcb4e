/**
 * Models what Nomad's servers do with service jobs of one group: they place, reschedule, update and drain allocations.
 * The model has no canaries and no garbage collection. A failed deployment goes on once its allocations serve, as if
 * the user had run the job again.
 */
import { ranksInMeta } from "../../../src/features/steering/ranks/rank.js";
import { type Job, Scheduler } from "../generated-clusters/scheduler.js";
import { seededRandom } from "../seeded-random.js";
import type { ActiveFaults } from "./active-faults.js";
import { Allocation, MIGRATE } from "./allocation.js";
import { type JobSpec, MAX_COUNT, MINUTE_MS, type Scenario } from "./generate.js";
import type { Timeline } from "./timeline.js";

export const POLICY = "near-db";
export const UPDATE_DEADLINE_MS = 9 * MINUTE_MS;
const ALLOCATION_SIZE = 4;
const CLIENT_DOWN_AFTER_MS = 20_000;
/** These are Nomad's defaults. The delay doubles with each failure, and the scheduler avoids the last clients. */
const RESCHEDULE = { delayMs: 30_000, maxDelayMs: 60 * MINUTE_MS, rememberedClients: 5 };

export interface ModelClient {
  id: string;
  index: number;
  meta: Map<string, string>;
  modifyIndex: number;
  heartbeatAtMs: number;
  isDown: boolean;
  isEligible: boolean;
  isDraining: boolean;
  lastDrainAtMs?: number;
  eligibilityEvents: { isEligible: boolean; index: number; atMs: number }[];
}

export interface ModelJob {
  spec: JobSpec;
  count: number;
  version: number;
  /** No allocation of these versions starts. */
  brokenVersions: Set<number>;
  /** The list has the newest allocation with each index. */
  newest: (Allocation | undefined)[];
}

export class ModelNomad {
  readonly clients: readonly ModelClient[];
  readonly jobs: ModelJob[] = [];
  readonly allocations: Allocation[] = [];
  readonly #scheduler: Scheduler;

  constructor(
    scenario: Scenario,
    private readonly faults: ActiveFaults,
    private readonly timeline: Timeline,
  ) {
    this.clients = Array.from({ length: scenario.nodes }, (_, index) => ({
      id: uuid("c", index + 1),
      index,
      meta: new Map(),
      modifyIndex: 1,
      heartbeatAtMs: 0,
      isDown: false,
      isEligible: true,
      isDraining: false,
      eligibilityEvents: [],
    }));
    this.#scheduler = new Scheduler(scenario, this.#schedulerClients(), seededRandom(-scenario.seed));
  }

  register(spec: JobSpec): void {
    const job = { spec, count: spec.count, version: 0, brokenVersions: new Set<number>(), newest: [] };
    this.jobs.push(job);
    // The scheduler sizes its list at the first assignment, and the job can grow later.
    this.#scheduler.assign({ ...this.#request(job), count: MAX_COUNT }, 0, undefined);
  }

  scale(job: ModelJob, count: number): void {
    for (const one of job.newest.splice(count)) if (one !== undefined) this.stop(one);
    for (const one of this.live(job)) if (one.version === job.version) one.version += 1;
    if (job.brokenVersions.has(job.version)) job.brokenVersions.add(job.version + 1);
    Object.assign(job, { count, version: job.version + 1 });
  }

  stop(allocation: Allocation, status?: "lost"): void {
    if (allocation.isLive) this.#free(allocation);
    allocation.stop(this.timeline.nowMs, status);
  }

  changeClient(client: ModelClient, change: Partial<ModelClient>): void {
    Object.assign(client, change).modifyIndex += 1;
    this.#scheduler.clients = this.#schedulerClients();
  }

  live({ newest }: ModelJob): Allocation[] {
    return newest.filter((one): one is Allocation => one?.isLive === true);
  }

  jobOf({ placed }: Allocation): ModelJob {
    return this.jobs.find(({ spec }) => spec === placed.job) as ModelJob;
  }

  rankOf(client: number): number | undefined {
    return this.#scheduler.clients[client]?.rank;
  }

  /** Returns the clients that could take one more allocation. `distinct_hosts` does not count for another group. */
  feasible(job: ModelJob, { isSameGroup = true } = {}): number[] {
    return this.#scheduler.feasible(this.#request(isSameGroup ? job : { ...job, newest: [] }));
  }

  /** Returns the clients that would have the highest score for the replacement of a live allocation. */
  likelyReplacements(allocation: Allocation): number[] {
    const job = this.jobOf(allocation);
    const request = this.#request({ ...job, newest: job.newest.filter((one) => one !== allocation) });
    this.#free(allocation);
    const scores = new Map(this.#scheduler.feasible(request).map((one) => [one, this.#scheduler.score(request, one)]));
    this.#scheduler.assign(request, allocation.placed.index, allocation.placed.client);
    return [...scores.keys()].filter((client) => scores.get(client) === Math.max(...scores.values()));
  }

  /** Call this once a second. */
  advance(): void {
    for (const job of this.jobs) for (const one of this.live(job)) this.#run(one, job);
    if (this.faults.has("no Nomad leader")) return;
    for (const client of this.clients) this.#checkHeartbeat(client);
    for (const job of this.jobs) this.reconcile(job);
  }

  reconcile(job: ModelJob): void {
    const clientOf = ({ placed }: Allocation) => this.clients[placed.client] as ModelClient;
    for (const one of this.live(job)) if (clientOf(one).isDown) this.stop(one, "lost");
    // Drains and deployments replace one allocation at a time.
    const live = this.live(job);
    if (live.length === job.count && live.every(({ isMarkedHealthy }) => isMarkedHealthy !== undefined)) {
      const mayUpdate = live.every(({ version, serves }) => version !== job.version || serves);
      const leaving = live.find((one) => clientOf(one).isDraining || (mayUpdate && one.version !== job.version));
      if (leaving !== undefined) this.stop(leaving);
    }
    for (let index = 0; index < job.count; index++) if (this.#needsPlacement(job, index)) this.#place(job, index);
  }

  #run(allocation: Allocation, job: ModelJob): void {
    const { faults, timeline } = this;
    const served = allocation.serves;
    allocation.advance(timeline.nowMs, {
      cannotStart:
        faults.has("nothing starts anywhere") ||
        faults.has("nothing starts on a node", allocation.placed.client) ||
        job.brokenVersions.has(allocation.version),
      crashes: faults.has("crashing tasks", allocation) || faults.has("new allocations crash", allocation),
      failsChecks:
        faults.has("failing checks", allocation) || faults.has("new allocations fail their checks", allocation),
    });
    if (allocation.status === "failed") {
      this.#free(allocation);
      timeline.add("nomad", `${allocation.label} has failed`);
    } else if (served !== allocation.serves)
      timeline.add("nomad", `${allocation.label} ${served ? "no longer serves" : "serves"}`);
  }

  #checkHeartbeat(client: ModelClient): void {
    const { nowMs } = this.timeline;
    if (!this.faults.has("dead Nomad agent", client.index)) client.heartbeatAtMs = nowMs;
    const isDown = nowMs - client.heartbeatAtMs >= CLIENT_DOWN_AFTER_MS;
    if (isDown !== client.isDown) this.changeClient(client, { isDown });
  }

  #needsPlacement(job: ModelJob, index: number): boolean {
    const last = job.newest[index];
    if (last?.failedAtMs === undefined) return last?.isLive !== true;
    const delayMs = Math.min(RESCHEDULE.delayMs * 2 ** (last.failedOn.length - 1), RESCHEDULE.maxDelayMs);
    return last.version !== job.version || this.timeline.nowMs - last.failedAtMs >= delayMs;
  }

  #place(job: ModelJob, index: number): void {
    const { spec, version } = job;
    const previous = job.newest[index];
    const request = {
      ...this.#request(job),
      failedOn: previous?.failedOn.slice(0, RESCHEDULE.rememberedClients) ?? [],
    };
    this.#scheduler.replace(request, index);
    const client = this.#scheduler.nodesOf(request)[index];
    if (client === undefined) return;
    const update = { minHealthyTimeMs: spec.minHealthyTimeMs, healthyDeadlineMs: UPDATE_DEADLINE_MS };
    const allocation = new Allocation({
      id: uuid("a", this.allocations.length + 1),
      job: spec,
      index,
      client,
      version,
      createdAtMs: this.timeline.nowMs,
      previous,
      healthRule: previous?.version === version ? MIGRATE : update,
    });
    if (previous !== undefined) {
      previous.next = allocation;
      this.stop(previous);
    }
    job.newest[index] = allocation;
    this.allocations.push(allocation);
    this.faults.addVictim("new allocations crash", allocation);
    if (spec.checks !== "none") this.faults.addVictim("new allocations fail their checks", allocation);
    this.timeline.add("nomad", `${allocation.label} is placed, in version ${version}`);
  }

  #free(allocation: Allocation): void {
    this.#scheduler.assign(this.#request(this.jobOf(allocation)), allocation.placed.index, undefined);
  }

  #request(job: ModelJob): Job {
    const taken = job.spec.hasDistinctHosts ? this.live(job).map(({ placed }) => placed.client) : [];
    const nodes = new Set([...this.clients.keys()].filter((client) => !taken.includes(client)));
    return { id: job.spec.id, count: job.count, size: ALLOCATION_SIZE, isRanked: true, datacenter: "*", nodes };
  }

  #schedulerClients() {
    return this.clients.map(({ isDown, isEligible, meta }) => ({
      datacenter: "dc1",
      isDown: isDown || !isEligible,
      rank: ranksInMeta(meta).get(POLICY),
    }));
  }
}

function uuid(prefix: string, serial: number): string {
  return `${prefix}${String(serial).padStart(7, "0")}-0000-4000-8000-000000000000`;
}
