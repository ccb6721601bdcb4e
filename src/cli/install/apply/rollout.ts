/**
 * Submits the jobs, and follows each client until its sidecar is pinned and ranked. It judges the sidecars and not
 * Nomad's deployment, which can wait for ever for a client that is gone.
 */
import { AgentError } from "../../../agents/agent-error.js";
import { forEachConcurrently } from "../../../agents/for-each-concurrently.js";
import type { ClientDetails } from "../../../agents/nomad/admin/clients.js";
import type { TaskAllocation } from "../../../agents/nomad/admin/jobs.js";
import { ranksInMeta } from "../../../features/steering/ranks/rank.js";
import type { Clock } from "../../../runtime/clock.js";
import { readCluster } from "../../sources/consul-reader.js";
import type { Connections } from "../connections.js";
import { CONTROLLER_JOB, SIDECAR_JOB } from "../names.js";
import type { Plan } from "../plan/plan.js";
import { type ClientState, isBroken, needsEvaluation, type Stage, stageOf, STAGES } from "./stages.js";
import type { Supply } from "./supply.js";

export interface RolloutDeps {
  connections: Connections;
  plan: Plan;
  supply: Supply;
  clock: Pick<Clock, "monoMs" | "sleep">;
  /** The rollout ends if no client has advanced for this long. */
  timeoutMs: number;
  onProgress: (stages: readonly Stage[]) => void;
}

export interface ClientProgress {
  client: ClientDetails;
  stage: Stage;
  state: ClientState;
}

export interface RolloutResult {
  clients: readonly ClientProgress[];
  /** These tasks of the controller job should run, and do not. The allocation is absent if there is none. */
  missingTasks: readonly { group: string; allocation: TaskAllocation | undefined }[];
}

const POLL_INTERVAL_MS = 2_000;
/** A poll reads all allocations and beacons, so a large cluster is polled less often. */
const POLL_INTERVAL_PER_CLIENT_MS = 20;
const VOLUMES_TIMEOUT_MS = 60_000;
const EVALUATION_INTERVAL_MS = 15_000;
/** If a client is broken, the others get only this long without progress. */
const TIMEOUT_BESIDE_BROKEN_MS = 45_000;
/** A controller waits a minute for its upload, so a round of uploads must be shorter. */
const UPLOADS_PER_POLL = 8;
const MAX_CONCURRENT_READS = 8;

export class Rollout {
  readonly #passing = new Set<string>();
  readonly #ranked = new Map<string, ClientState["ranks"]>();
  #evaluatedAtMs = 0;

  constructor(private readonly deps: RolloutDeps) {}

  /** Creates the volumes, and uploads to the running sidecars, so that an update does not have to wait for either. */
  async prepareClients(): Promise<void> {
    const { plan, supply, clock } = this.deps;
    const deadlineMs = clock.monoMs() + VOLUMES_TIMEOUT_MS;
    await supply.createVolumes();
    while (!plan.clients.wanted.every(({ id }) => supply.hasVolumes(id)) && clock.monoMs() < deadlineMs) {
      await clock.sleep(POLL_INTERVAL_MS);
      await supply.createVolumes();
    }
    if (plan.survey.ownsSidecarJob) await supply.upload(plan.survey.allocations);
  }

  /** Call it after the jobs were submitted. A failed call is repeated, unless the timeout has passed. */
  async follow(): Promise<RolloutResult> {
    const { plan, clock, timeoutMs, onProgress } = this.deps;
    const versions = await this.#jobVersions();
    this.#evaluatedAtMs = clock.monoMs();
    let best = { progress: -1, atMs: clock.monoMs() };
    for (;;) {
      const stalledMs = clock.monoMs() - best.atMs;
      const result = await this.#poll(versions).catch((error: unknown) => {
        if (!(error instanceof AgentError && error.transient) || stalledMs > timeoutMs) throw error;
      });
      if (result !== undefined) {
        const stages = result.clients.map(({ stage }) => stage);
        onProgress(stages);
        if (stages.every((stage) => stage === "done") && result.missingTasks.length === 0) return result;
        const progress = stages.reduce((sum, stage) => sum + STAGES.indexOf(stage), this.#passing.size);
        if (progress > best.progress) best = { progress, atMs: clock.monoMs() };
        else if (stalledMs > patienceMs(result.clients, timeoutMs)) return result;
      }
      await clock.sleep(Math.max(POLL_INTERVAL_MS, POLL_INTERVAL_PER_CLIENT_MS * plan.clients.wanted.length));
    }
  }

  async #jobVersions() {
    const { nomad } = this.deps.connections;
    const [sidecar, controller] = await Promise.all([SIDECAR_JOB, CONTROLLER_JOB].map((id) => nomad.submittedJob(id)));
    return { sidecar: sidecar?.version, controller: controller?.version };
  }

  async #poll(versions: Readonly<Record<"sidecar" | "controller", number | undefined>>): Promise<RolloutResult> {
    const { connections, supply } = this.deps;
    const [ofSidecars = [], ofControllers = []] = await Promise.all(
      [SIDECAR_JOB, CONTROLLER_JOB].map((id) => connections.nomad.taskAllocations(id)),
    );
    await supply.createVolumes();
    await supply.upload([...ofControllers, ...ofSidecars], UPLOADS_PER_POLL);
    const sidecars = currentOf(ofSidecars, versions.sidecar);
    const controllers = currentOf(ofControllers, versions.controller);
    await this.#readChecks([...sidecars, ...controllers.filter(({ group }) => group === "controller")]);
    const clients = await this.#readClients(sidecars);
    const isUpdating = ofSidecars.some(({ jobVersion, hasEnded }) => jobVersion !== versions.sidecar && !hasEnded);
    const missingTasks = this.#missingTasks(controllers);
    // Nomad does not replace a task that has failed during a deployment after it was healthy, until the next evaluation.
    const hasFailedTask = missingTasks.some(({ allocation }) => allocation?.hasEnded === true);
    await this.#evaluate([
      ...(needsEvaluation(clients, isUpdating) ? [SIDECAR_JOB] : []),
      ...(hasFailedTask ? [CONTROLLER_JOB] : []),
    ]);
    return { clients, missingTasks };
  }

  async #readChecks(allocations: readonly TaskAllocation[]): Promise<void> {
    const unknown = allocations.filter(({ id, isTaskRunning }) => isTaskRunning && !this.#passing.has(id));
    await forEachConcurrently(unknown, MAX_CONCURRENT_READS, async ({ id }) => {
      // Nomad forwards this call to the client, which may have just gone.
      if (await this.deps.connections.nomad.passesChecks(id).catch(() => false)) this.#passing.add(id);
    });
  }

  async #readClients(sidecars: readonly TaskAllocation[]): Promise<ClientProgress[]> {
    const { connections, plan, supply } = this.deps;
    const { consul, nomad, datacenter } = connections;
    const operators = new Set(plan.parsed.operatorKeys.flatMap((keys) => keys.toLowerCase().split(/[, ]+/)));
    const views = await readCluster(consul, { datacenter, trust: { mode: "first-use", operators } });
    const viewByNode = new Map(views.map((view) => [view.name, view]));
    const newest = new Map(sidecars.map((allocation) => [allocation.clientId, allocation]));
    const progressOf = (client: ClientDetails): ClientProgress => {
      const allocation = newest.get(client.id);
      const state = {
        allocation,
        hasVolumes: supply.hasVolumes(client.id),
        hasProgram: supply.hasProgram(client.id),
        passesChecks: this.#passing.has(allocation?.id ?? ""),
        view: viewByNode.get(client.consulNode ?? ""),
        ranks: plan.expectsRanks ? (this.#ranked.get(client.id) ?? []) : undefined,
      };
      return { client, state, stage: stageOf(state) };
    };
    const unranked = plan.clients.wanted.filter((client) => progressOf(client).stage === "rank");
    await forEachConcurrently(unranked, MAX_CONCURRENT_READS, async ({ id }) => {
      this.#ranked.set(id, [...ranksInMeta((await nomad.clientDetails(id))?.meta ?? new Map()).values()]);
    });
    return plan.clients.wanted.map(progressOf);
  }

  async #evaluate(jobIds: readonly string[]): Promise<void> {
    const { connections, clock } = this.deps;
    if (jobIds.length === 0 || clock.monoMs() - this.#evaluatedAtMs < EVALUATION_INTERVAL_MS) return;
    this.#evaluatedAtMs = clock.monoMs();
    for (const id of jobIds) await connections.nomad.volumes.evaluateJob(id);
  }

  #missingTasks(allocations: readonly TaskAllocation[]): RolloutResult["missingTasks"] {
    const { plan, supply } = this.deps;
    const counts = { controller: plan.controllers, volumes: plan.volumeTask === "none" ? 0 : 1 };
    const isUp = ({ id, clientId, group, isWanted, isTaskRunning }: TaskAllocation) =>
      isWanted && isTaskRunning && (group === "controller" ? this.#passing.has(id) : supply.hasProgram(clientId));
    return Object.entries(counts).flatMap(([group, count]) => {
      const ofGroup = allocations.filter((allocation) => allocation.group === group);
      return ofGroup.filter(isUp).length >= count ? [] : { group, allocation: ofGroup.findLast((one) => !isUp(one)) };
    });
  }
}

/** A rank can take a minute without any sign of progress, so a client that waits for one gets the whole time. */
function patienceMs(clients: readonly ClientProgress[], timeoutMs: number): number {
  const hasBroken = clients.some(({ stage, state }) => stage !== "done" && isBroken(state));
  const awaitsRank = clients.some(({ stage }) => stage === "rank");
  return hasBroken && !awaitsRank ? Math.min(timeoutMs, TIMEOUT_BESIDE_BROKEN_MS) : timeoutMs;
}

/** Returns the allocations of this version of the job, the oldest first. */
function currentOf(allocations: readonly TaskAllocation[], version: number | undefined): TaskAllocation[] {
  return allocations.filter(({ jobVersion }) => jobVersion === version).sort((a, b) => a.index - b.index);
}
