/**
 * Models what Nomad's servers do with service jobs: they place, reschedule, update and drain allocations.
 * The model has no canaries and no garbage collection. A failed deployment goes on once its allocations work, as if
 * the user had run the job again.
 */
import { ranksInMeta } from "../../../src/features/steering/ranks/rank.js";
import { type Job, Scheduler } from "../generated-clusters/scheduler.js";
import { seededRandom } from "../seeded-random.js";
import type { ActiveFaults } from "./active-faults.js";
import { Allocation, MIGRATE } from "./allocation.js";
import { Deployment } from "./deployment.js";
import {
  ALLOCATION_SIZE,
  type GroupSpec,
  type JobSpec,
  MAX_COUNT,
  MINUTE_MS,
  type Scenario,
  zoneOf,
} from "./generate.js";
import type { Timeline } from "./timeline.js";

export const POLICY = "near-db";
export const UPDATE_DEADLINE_MS = 9 * MINUTE_MS;
const CLIENT_DOWN_AFTER_MS = 20_000;
const FAILOVER_HEARTBEAT_TTL_MS = 5 * MINUTE_MS;
/** Nomad's defaults. The delay doubles with each failure, and the scheduler avoids the last clients. */
const RESCHEDULE = { delayMs: 30_000, maxDelayMs: 60 * MINUTE_MS, rememberedClients: 5 };

export interface ModelClient {
  id: string;
  index: number;
  meta: Map<string, string>;
  createIndex: number;
  modifyIndex: number;
  /** True until the first machine of this name joins. */
  isSpare?: boolean;
  isOff?: boolean;
  heartbeatAtMs: number;
  isDown: boolean;
  isEligible: boolean;
  isDraining: boolean;
  lastDrainAtMs?: number;
  eligibilityEvents: { isEligible: boolean; index: number; atMs: number }[];
}

export interface ModelGroup {
  spec: GroupSpec;
  count: number;
  /** The job's version, which is the same in all of its groups. */
  version: number;
  /** No allocation of these versions starts. */
  brokenVersions: Set<number>;
  /** The newest allocation with each index. */
  newest: (Allocation | undefined)[];
}

export class ModelNomad {
  readonly clients: ModelClient[];
  readonly groups: ModelGroup[] = [];
  readonly allocations: Allocation[] = [];
  /** The latest deployment of each job. */
  readonly deployments = new Map<JobSpec, Deployment>();
  readonly #scheduler: Scheduler;
  #raftIndex = 1;
  #electedAtMs = -Infinity;

  constructor(
    private readonly scenario: Scenario,
    private readonly faults: ActiveFaults,
    private readonly timeline: Timeline,
  ) {
    this.clients = Array.from({ length: scenario.nodes }, (_, index) => createClient(uuid("c", index + 1), index, 1));
    if (scenario.zones) for (const { index, meta } of this.clients) meta.set("zone", this.zoneOf(index));
    this.#scheduler = this.#newScheduler();
  }

  zoneOf(client: number): string {
    return `zone-${zoneOf(client, this.scenario.zones?.count)}`;
  }

  /** Returns each group's clients if Nomad placed all groups now, without the blocks of IBRL. */
  placementsAlone(): Map<ModelGroup, readonly (number | undefined)[]> {
    const scheduler = this.#newScheduler();
    return new Map(
      this.groups.map((group) => {
        const job = {
          id: group.spec.name,
          count: group.count,
          size: ALLOCATION_SIZE,
          isRanked: false,
          datacenter: "*",
        };
        scheduler.deploy(job);
        return [group, scheduler.nodesOf(job)];
      }),
    );
  }

  register(spec: GroupSpec): void {
    const group = { spec, count: spec.count, version: 0, brokenVersions: new Set<number>(), newest: [] };
    this.groups.push(group);
    this.deployments.set(spec.job, new Deployment(this.timeline.nowMs));
    // The scheduler sizes its list at the first assignment, and the group can grow later.
    this.#scheduler.assign({ ...this.#request(group), count: Math.max(spec.count, MAX_COUNT) }, 0, undefined);
  }

  scale(group: ModelGroup, count: number): void {
    for (const one of group.newest.splice(count)) if (one !== undefined) this.stop(one);
    group.count = count;
    this.deploy(group.spec.job);
  }

  /** Begins a new version. It replaces the allocations of the `changed` group, and updates the others in place. */
  deploy(job: JobSpec, changed?: ModelGroup): Deployment {
    for (const group of this.groupsOf(job)) {
      const previous = group.version++;
      if (group === changed) continue;
      for (const one of this.live(group)) if (one.version === previous) one.version = group.version;
      if (group.brokenVersions.has(previous)) group.brokenVersions.add(group.version);
    }
    const deployment = new Deployment(this.timeline.nowMs);
    this.deployments.set(job, deployment);
    return deployment;
  }

  get jobs(): JobSpec[] {
    return [...this.deployments.keys()];
  }

  groupsOf(job: JobSpec): ModelGroup[] {
    return this.groups.filter(({ spec }) => spec.job === job);
  }

  stop(allocation: Allocation, status?: "lost"): void {
    if (allocation.isLive) this.#free(allocation);
    allocation.stop(this.timeline.nowMs, status);
  }

  changeClient(client: ModelClient, change: Partial<ModelClient>): void {
    Object.assign(client, change).modifyIndex = ++this.#raftIndex;
    this.#scheduler.clients = this.#schedulerClients();
  }

  /** A new leader of Nomad grants every ready client five minutes, even a dead one. */
  holdElection(): void {
    this.#electedAtMs = this.timeline.nowMs;
    this.timeline.add("nomad", "elects a leader");
  }

  /** Purges a client that is down, and registers another machine under its name. */
  replaceClient(index: number, id: string, meta: Map<string, string>): ModelClient {
    for (const one of this.allocations) if (one.isLive && one.placed.client === index) this.stop(one, "lost");
    const client = (this.clients[index] = createClient(id, index, ++this.#raftIndex));
    this.changeClient(client, { meta });
    return client;
  }

  live({ newest }: ModelGroup): Allocation[] {
    return newest.filter((one): one is Allocation => one?.isLive === true);
  }

  groupOf({ placed }: Allocation): ModelGroup {
    return this.groups.find(({ spec }) => spec === placed.group) as ModelGroup;
  }

  rankOf(client: number): number | undefined {
    return this.#scheduler.clients[client]?.rank;
  }

  sideOf(client: number): string | undefined {
    return this.#scheduler.clients[client]?.side;
  }

  /** Returns the clients that could take one more allocation. `distinct_hosts` does not count for another group. */
  feasible(group: ModelGroup, { isSameGroup = true } = {}): number[] {
    return this.#scheduler.feasible(this.#request(isSameGroup ? group : { ...group, newest: [] }));
  }

  /** Returns the clients that would have the highest score for the replacement of a live allocation. */
  likelyReplacements(allocation: Allocation): number[] {
    const group = this.groupOf(allocation);
    const request = this.#request({ ...group, newest: group.newest.filter((one) => one !== allocation) });
    this.#free(allocation);
    const scores = new Map(this.#scheduler.feasible(request).map((one) => [one, this.#scheduler.score(request, one)]));
    this.#scheduler.assign(request, allocation.placed.index, allocation.placed.client);
    return [...scores.keys()].filter((client) => scores.get(client) === Math.max(...scores.values()));
  }

  /** Call this once a second. */
  advance(): void {
    for (const group of this.groups) for (const one of this.live(group)) this.#run(one, group);
    if (this.faults.has("no Nomad leader")) return;
    for (const client of this.clients) this.#checkHeartbeat(client);
    for (const group of this.groups) this.reconcile(group);
    for (const [job, deployment] of this.deployments) if (deployment.status === "running") this.#watch(job, deployment);
  }

  reconcile(group: ModelGroup): void {
    const clientOf = ({ placed }: Allocation) => this.clients[placed.client] as ModelClient;
    for (const one of this.live(group)) if (clientOf(one).isDown) this.stop(one, "lost");
    // Drains and deployments replace one allocation at a time.
    const live = this.live(group);
    if (live.length === group.count && live.every(({ isMarkedHealthy }) => isMarkedHealthy !== undefined)) {
      const isPaused = this.deployments.get(group.spec.job)?.status === "paused";
      const mayUpdate = !isPaused && live.every(({ version, isHealthy }) => version !== group.version || isHealthy);
      const leaving = live.find((one) => clientOf(one).isDraining || (mayUpdate && one.version !== group.version));
      if (leaving !== undefined) this.stop(leaving);
    }
    for (let index = 0; index < group.count; index++) if (this.#needsPlacement(group, index)) this.#place(group, index);
  }

  #watch(job: JobSpec, deployment: Deployment): void {
    const groups = this.groupsOf(job).map((group) => ({
      name: group.spec.name,
      count: group.count,
      healthy: this.live(group).filter((one) => one.version === group.version && one.isMarkedHealthy).length,
    }));
    deployment.advance(groups, this.timeline.nowMs);
    if (!deployment.isActive) this.timeline.add("nomad", `the deployment of ${job.id} ends as ${deployment.status}`);
  }

  #run(allocation: Allocation, group: ModelGroup): void {
    const { faults, timeline } = this;
    const wasHealthy = allocation.isHealthy;
    allocation.advance(timeline.nowMs, {
      isOnDeadNode: faults.isDead(allocation.placed.client),
      cannotStart:
        faults.has("nothing starts anywhere") ||
        faults.has("nothing starts on a node", allocation.placed.client) ||
        faults.has("nothing starts far away", allocation.placed.client) ||
        group.brokenVersions.has(allocation.version),
      crashes: faults.has("crashing tasks", allocation) || faults.has("new allocations crash", allocation),
      hasBrokenProxy: faults.has("broken proxies", allocation),
      isToldToRestart: faults.has("ordered restarts", allocation),
      failsChecks:
        faults.has("failing checks", allocation) ||
        faults.has("new allocations fail ignored checks", allocation) ||
        faults.has("new allocations fail their checks", allocation),
    });
    if (allocation.status === "failed") {
      this.#free(allocation);
      timeline.add("nomad", `${allocation.label} has failed`);
    } else if (wasHealthy !== allocation.isHealthy)
      timeline.add("nomad", `${allocation.label} ${wasHealthy ? "is no longer healthy" : "is healthy"}`);
  }

  #checkHeartbeat(client: ModelClient): void {
    const { nowMs } = this.timeline;
    const isSilent =
      client.isOff || this.faults.isDead(client.index) || this.faults.has("dead Nomad agent", client.index);
    if (!isSilent) client.heartbeatAtMs = nowMs;
    const hasGrace = client.heartbeatAtMs <= this.#electedAtMs && nowMs - this.#electedAtMs < FAILOVER_HEARTBEAT_TTL_MS;
    if (hasGrace && !client.isDown) return;
    const isDown = nowMs - client.heartbeatAtMs >= CLIENT_DOWN_AFTER_MS;
    if (isDown !== client.isDown) this.changeClient(client, { isDown });
  }

  #needsPlacement(group: ModelGroup, index: number): boolean {
    const last = group.newest[index];
    if (last?.failedAtMs === undefined) return last?.isLive !== true;
    const delayMs = Math.min(RESCHEDULE.delayMs * 2 ** (last.failedOn.length - 1), RESCHEDULE.maxDelayMs);
    return last.version !== group.version || this.timeline.nowMs - last.failedAtMs >= delayMs;
  }

  #place(group: ModelGroup, index: number): void {
    const { spec, version } = group;
    const previous = group.newest[index];
    const request = {
      ...this.#request(group),
      ...(spec.startsGathered && version === 0 && previous === undefined && { hasSpread: false }),
      failedOn: previous?.failedOn.slice(0, RESCHEDULE.rememberedClients) ?? [],
    };
    this.#scheduler.replace(request, index);
    const client = this.#scheduler.nodesOf(request)[index];
    if (client === undefined) {
      if (spec.pinnedTo !== undefined && !this.deployments.get(spec.job)?.isActive)
        this.deployments.set(spec.job, new Deployment(this.timeline.nowMs, spec.name));
      return;
    }
    const update = { minHealthyTimeMs: spec.minHealthyTimeMs, healthyDeadlineMs: UPDATE_DEADLINE_MS };
    const allocation = new Allocation({
      id: uuid("a", this.allocations.length + 1),
      group: spec,
      index,
      client,
      clientId: this.clients[client]!.id,
      version,
      createdAtMs: this.timeline.nowMs,
      previous,
      healthRule: previous?.version === version ? MIGRATE : update,
    });
    if (previous !== undefined) {
      previous.next = allocation;
      this.stop(previous);
    }
    group.newest[index] = allocation;
    this.allocations.push(allocation);
    this.faults.addVictim("ordered restarts", allocation);
    this.faults.addVictim("new allocations crash", allocation);
    if (spec.onUpdate === "ignore") this.faults.addVictim("new allocations fail ignored checks", allocation);
    if (spec.checks !== "none") this.faults.addVictim("new allocations fail their checks", allocation);
    this.timeline.add("nomad", `${allocation.label} is placed, in version ${version}`);
  }

  #free(allocation: Allocation): void {
    this.#scheduler.assign(this.#request(this.groupOf(allocation)), allocation.placed.index, undefined);
  }

  #request(group: ModelGroup): Job {
    const taken = group.spec.hasDistinctHosts ? this.live(group).map(({ placed }) => placed.client) : [];
    const allowed = group.spec.pinnedTo === undefined ? [...this.clients.keys()] : [group.spec.pinnedTo];
    const nodes = new Set(allowed.filter((client) => !taken.includes(client)));
    const { name: id, hasSpread, hasGuard, hasNoPolicy, ownSpread } = group.spec;
    return {
      id,
      count: group.count,
      size: ALLOCATION_SIZE,
      isRanked: !hasNoPolicy,
      ownSpread,
      hasSpread,
      hasGuard,
      datacenter: "*",
      nodes,
    };
  }

  #newScheduler(): Scheduler {
    const { scenario } = this;
    const scheduler = new Scheduler(scenario, this.#schedulerClients(), seededRandom(-scenario.seed));
    for (const [client, size] of scenario.loads?.entries() ?? [])
      scheduler.assign({ id: `load-${client}`, count: 1, size, isRanked: false, datacenter: "*" }, 0, client);
    return scheduler;
  }

  #schedulerClients() {
    return this.clients.map(({ isDown, isEligible, meta }) => ({
      datacenter: "dc1",
      zone: meta.get("zone"),
      isDown: isDown || !isEligible,
      rank: ranksInMeta(meta).get(POLICY),
      side: meta.get(`unique.ibrl.side.${POLICY}`),
    }));
  }
}

function createClient(id: string, index: number, createIndex: number): ModelClient {
  const state = { heartbeatAtMs: 0, isDown: false, isEligible: true, isDraining: false, eligibilityEvents: [] };
  return { id, index, meta: new Map(), createIndex, modifyIndex: createIndex, ...state };
}

export function uuid(prefix: string, serial: number): string {
  return `${prefix}${String(serial).padStart(7, "0")}-0000-4000-8000-000000000000`;
}
