/**
 * Follows each client until its sidecar is trusted and the client has a rank. The rollout judges the sidecars and not
 * Nomad's deployment, which can wait for ever for a client that is gone.
 */
import { AgentError } from "../../../agents/agent-error.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import type { ClientDetails } from "../../../agents/nomad/admin/clients.js";
import type { TaskAllocation } from "../../../agents/nomad/admin/jobs.js";
import { clusterHealthOf } from "../../../beacon/diagnosis/verdict.js";
import { findingText } from "../../../beacon/diagnosis/wording.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import { leaderLockKey } from "../../../features/placement/leader/leader-lock.js";
import { parseRankStatuses } from "../../../features/steering/ranks/rank-status.js";
import { ownRanksInMeta } from "../../../features/steering/ranks/loans/mark.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Connections } from "../connections.js";
import type { HeldClients } from "../held-clients.js";
import { CONTROLLER_JOB, SIDECAR_JOB } from "../names.js";
import type { Plan } from "../plan/plan.js";
import { byReason } from "../plan/some-names.js";
import {
  type AwaitedVersions,
  readAwaitedVersions,
  requireVersions,
  type SubmittedIndexes,
} from "./awaited-versions.js";
import { type ClientState, isBroken, needsEvaluation, type Stage, stageOf } from "./stages.js";
import type { Supply } from "./supply.js";
import { TaskPhases } from "./task-phases.js";
import { readTaskProblem, STARTUP_EVENTS } from "./task-problem.js";

export interface RolloutDeps {
  connections: Connections;
  plan: Plan;
  supply: Supply;
  held: HeldClients;
  clock: Clock;
  /** Returns the nodes as the sidecars of the plan will judge them. */
  readNodes: (plan: Plan) => Promise<readonly NodeView[]>;
  /** The rollout ends if no client has advanced for this long. */
  timeoutMs: number;
  onProgress: (stages: readonly Stage[]) => void;
  /** The rollout reports a sidecar's problem once, while it still waits for that sidecar. */
  onProblem: (client: string, problem: string) => void;
  /** Called once, with a sentence that says where probes are blocked. */
  onClosedPort: (finding: string) => void;
  /** Called once for each obstacle, with the clients that have it at that time. */
  onObstacle: (clients: string, obstacle: string) => void;
}

export interface ClientProgress {
  client: ClientDetails;
  stage: Stage;
  state: ClientState;
  /** The reason for which only the operator can get the client past its stage. */
  obstacle: string | undefined;
}

export interface RolloutResult {
  clients: readonly ClientProgress[];
  /** The tasks of the controller job that should run, and do not. The allocation is absent if there is none. */
  missingTasks: readonly { group: string; allocation: TaskAllocation | undefined }[];
  /** True if clients still run an earlier version, and no deployment keeps a bad update from them. */
  canSpread: boolean;
}

const POLL_INTERVAL_MS = 2_000;
/** A poll reads all allocations and beacons, so a large cluster is polled less often. */
const POLL_INTERVAL_PER_CLIENT_MS = 20;
const VOLUMES_TIMEOUT_MS = 60_000;
const EVALUATION_INTERVAL_MS = 15_000;
/** If only broken clients hold up the rollout, they get this long to recover. */
const TIMEOUT_BESIDE_BROKEN_MS = 45_000;
/** A controller may wait only a minute for its upload, so a round of uploads must be shorter. */
const UPLOADS_PER_POLL = 12;
/** A task that has restarted within this time may crash again. */
const RECENT_RESTART_MS = 60_000;
const MAX_CONCURRENT_READS = 8;
/** How often the rollout reads the logs of sidecars that have started and are not healthy. */
const DIAGNOSIS_INTERVAL_MS = 15_000;
const MAX_DIAGNOSED_SIDECARS = 3;

export class Rollout {
  readonly #phases: TaskPhases;
  /** Each step counts once for each client or controller, so a crash loop is no progress. */
  readonly #stepsSeen = new Set<string>();
  readonly #ranked = new Map<string, ClientState["ranks"]>();
  /** The map counts the diagnoses that have found a problem on each client. */
  readonly #problemCounts = new Map<string, number>();
  readonly #reportedObstacles = new Set<string>();
  #evaluatedAtMs = 0;
  #diagnosedAtMs = 0;
  #hasReportedPort = false;

  constructor(private readonly deps: RolloutDeps) {
    this.#phases = new TaskPhases(deps.connections.nomad, deps.plan.choices.state === "sticky");
  }

  /** Creates the volumes, and uploads to the running sidecars, so that an update does not have to wait for either. */
  async prepareClients(): Promise<void> {
    const { plan, supply, clock } = this.deps;
    const deadlineMs = clock.monoMs() + VOLUMES_TIMEOUT_MS;
    await supply.createVolumes();
    while (plan.clients.wanted.some(({ id }) => supply.awaitsVolumes(id)) && clock.monoMs() < deadlineMs) {
      await clock.sleep(POLL_INTERVAL_MS);
      await supply.createVolumes();
    }
    if (plan.survey.ownsSidecarJob) await this.#uploadToHealthySidecars();
    await supply.announce();
  }

  /**
   * All uploads together can take an hour, so each round looks at its tasks again. With cgroup v1, `alloc exec` kills a
   * task that has outlived a restart of Nomad's agent. Such a client gets its upload when its new task waits for it.
   */
  async #uploadToHealthySidecars(): Promise<void> {
    const { connections, plan, supply, clock } = this.deps;
    const pending = new Set(plan.clients.capable.filter(({ hasCgroupV1 }) => !hasCgroupV1).map(({ id }) => id));
    for (;;) {
      const round = (await connections.nomad.taskAllocations(SIDECAR_JOB))
        .filter(({ clientId, isTaskRunning }) => isTaskRunning && pending.has(clientId))
        .slice(0, UPLOADS_PER_POLL);
      if (round.length === 0) return;
      for (const { clientId } of round) pending.delete(clientId);
      const steady = round.filter(({ restartedAtMs = -Infinity }) => clock.nowMs() - restartedAtMs > RECENT_RESTART_MS);
      await this.#phases.read(steady);
      await supply.upload(steady.filter((allocation) => this.#phases.of(allocation) === "healthy"));
    }
  }

  /** Call this method after the jobs were submitted. A failed call is repeated, unless the timeout has passed. */
  async follow(submitted: SubmittedIndexes = {}): Promise<RolloutResult> {
    const { connections, plan, clock, timeoutMs, onProgress } = this.deps;
    const versions = await readAwaitedVersions(connections.nomad, submitted);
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
        const isSettled = ({ stage, obstacle }: ClientProgress) => stage === "done" || obstacle !== undefined;
        if (result.clients.every(isSettled) && (result.missingTasks.length === 0 || !stages.includes("done")))
          return result;
        this.#reportObstacles(result.clients);
        this.#reportClosedPort(result.clients);
        const hasLastingProblem = await this.#diagnose(result.clients);
        // Without a deployment, each evaluation of the job carries the update to the next client.
        if (hasLastingProblem && result.canSpread && isFailedUpdate(plan, result)) return result;
        const progress = this.#stepsSeen.size;
        if (progress > best.progress) best = { progress, atMs: clock.monoMs() };
        else if (stalledMs > patienceMs(result, timeoutMs)) return result;
      }
      await clock.sleep(Math.max(POLL_INTERVAL_MS, POLL_INTERVAL_PER_CLIENT_MS * plan.clients.wanted.length));
    }
  }

  #reportObstacles(clients: readonly ClientProgress[]): void {
    const unreported = clients.flatMap(({ client: { name }, obstacle: reason }) =>
      reason === undefined || this.#reportedObstacles.has(reason) ? [] : { name, reason },
    );
    for (const [obstacle, names] of byReason(unreported)) {
      this.#reportedObstacles.add(obstacle);
      this.deps.onObstacle(names, obstacle);
    }
  }

  /** Rank 5 would prove nothing, because each client has it until its first measurements. */
  #reportClosedPort(clients: readonly ClientProgress[]): void {
    if (this.#hasReportedPort || !clients.some(({ stage }) => stage === "rank")) return;
    const nodes = clients.flatMap(({ state }) => state.view ?? []);
    const nowMs = this.deps.clock.nowMs();
    const { findings } = clusterHealthOf({ nodes, silent: [], nowMs });
    const finding = findings.find(({ kind }) => kind === "probe-port");
    if (finding === undefined) return;
    this.#hasReportedPort = true;
    this.deps.onClosedPort(findingText(finding));
  }

  /** Returns true if a sidecar has had a problem in two diagnoses. */
  async #diagnose(clients: readonly ClientProgress[]): Promise<boolean> {
    const { connections, clock, onProblem } = this.deps;
    if (clock.monoMs() - this.#diagnosedAtMs < DIAGNOSIS_INTERVAL_MS) return false;
    this.#diagnosedAtMs = clock.monoMs();
    let isLasting = false;
    for (const { client, state } of clients.filter(isStartingOrFailed).slice(0, MAX_DIAGNOSED_SIDECARS)) {
      const problem = state.allocation && (await readTaskProblem(connections.nomad, state.allocation));
      if (problem === undefined) continue;
      const count = (this.#problemCounts.get(client.id) ?? 0) + 1;
      this.#problemCounts.set(client.id, count);
      if (count === 2) onProblem(client.name, problem);
      isLasting ||= count >= 2;
    }
    return isLasting;
  }

  async #poll(versions: AwaitedVersions): Promise<RolloutResult> {
    const { connections, supply } = this.deps;
    const [ofSidecars = [], ofControllers = []] = await Promise.all(
      [SIDECAR_JOB, CONTROLLER_JOB].map((id) => connections.nomad.taskAllocations(id)),
    );
    await requireVersions(connections.nomad, versions);
    await supply.createVolumes();
    const sidecars = currentOf(ofSidecars, versions.sidecar);
    const controllers = currentOf(ofControllers, versions.controller);
    await this.#supplyTasks([...controllers, ...sidecars]);
    const earlier = ofSidecars.filter(({ jobVersion, hasEnded }) => jobVersion !== versions.sidecar && !hasEnded);
    const clients = await this.#readClients(sidecars, new Set(earlier.map(({ clientId }) => clientId)));
    this.#noteSteps(clients, [...controllers, ...sidecars]);
    const replaced = await this.#replaceLateTask(controllers);
    const missingTasks = this.#missingTasks(controllers.filter((allocation) => allocation !== replaced));
    // Nomad does not replace a task that has failed during a deployment after it was healthy, until the next evaluation.
    const hasFailedTask = missingTasks.some(({ allocation }) => allocation?.hasEnded === true);
    await this.#evaluate([
      ...(needsEvaluation(clients, earlier.length > 0) ? [SIDECAR_JOB] : []),
      ...(hasFailedTask ? [CONTROLLER_JOB] : []),
    ]);
    // The plan only predicts whether Nomad creates a deployment.
    const deployment = await connections.nomad.latestDeployment(SIDECAR_JOB);
    const isGuarded = deployment?.hasFailed === false && deployment.jobVersion === versions.sidecar;
    return { clients, missingTasks, canSpread: earlier.length > 0 && !isGuarded };
  }

  async #supplyTasks(allocations: readonly TaskAllocation[]): Promise<void> {
    const { supply } = this.deps;
    await this.#phases.read(allocations);
    for (const allocation of allocations) {
      const phase = this.#phases.of(allocation);
      if (phase === "unpacking" || phase === "starting" || phase === "healthy") supply.noteProgram(allocation.clientId);
    }
    await supply.upload(
      allocations.filter((allocation) => this.#phases.of(allocation) === "waiting"),
      UPLOADS_PER_POLL,
    );
    await supply.announce();
  }

  #noteSteps(clients: readonly ClientProgress[], allocations: readonly TaskAllocation[]): void {
    for (const { client, stage, state } of clients) {
      this.#stepsSeen.add(`${client.id} ${stage}`);
      if (state.hasProgram) this.#stepsSeen.add(`${client.id} uploaded`);
    }
    for (const allocation of allocations) {
      // Nomad moves a failing controller from client to client, which is no progress.
      const owner = allocation.group === "sidecar" ? allocation.clientId : allocation.name;
      const events = allocation.events.map(({ type }) => type).filter((type) => STARTUP_EVENTS.has(type));
      for (const step of [this.#phases.of(allocation) ?? "Received", ...events])
        this.#stepsSeen.add(`${owner} ${step}`);
    }
  }

  async #readClients(sidecars: readonly TaskAllocation[], outdated: ReadonlySet<string>): Promise<ClientProgress[]> {
    const { connections, plan, supply, held } = this.deps;
    const { nomad } = connections;
    const views = await this.deps.readNodes(plan);
    const unrankable = await this.#failingClients();
    const viewByNode = new Map(views.map((view) => [view.name, view]));
    const newest = new Map(sidecars.map((allocation) => [allocation.clientId, allocation]));
    const progressOf = (client: ClientDetails): ClientProgress => {
      const allocation = newest.get(client.id);
      const state = {
        allocation,
        runsEarlierVersion: outdated.has(client.id),
        hasVolumes: supply.hasVolumes(client.id),
        hasProgram: supply.hasProgram(client.id),
        phase: this.#phases.of(allocation),
        view: viewByNode.get(client.consulNode ?? ""),
        ranks: plan.expectsRanks && !unrankable.has(client.id) ? (this.#ranked.get(client.id) ?? []) : undefined,
      };
      const stage = stageOf(state);
      const obstacle = stage === "volumes" || stage === "program" ? supply.obstacles.get(client.id) : undefined;
      return { client, state, stage, obstacle };
    };
    const unranked = plan.clients.wanted.filter((client) => progressOf(client).stage === "rank");
    await forEachConcurrently(unranked, MAX_CONCURRENT_READS, async (client) => {
      const { id } = client;
      this.#ranked.set(id, ownRanksInMeta((await nomad.clientDetails(id))?.meta ?? new Map()));
      if (progressOf(client).stage === "rank" && (await held.isHeld(id))) unrankable.add(id);
    });
    return plan.clients.wanted.map(progressOf);
  }

  /** The leader gives rank 5 to a client on which users' allocations fail to start. No install can change that. */
  async #failingClients(): Promise<Set<string>> {
    const { consul, datacenter } = this.deps.connections;
    const { value: lock } = await consul.kvGet(leaderLockKey(datacenter));
    const statuses = lock?.session === undefined ? [] : parseRankStatuses(lock.value);
    return new Set(statuses.flatMap(({ failingClients = [] }) => failingClients.map(({ id }) => id)));
  }

  async #evaluate(jobIds: readonly string[]): Promise<void> {
    const { connections, clock } = this.deps;
    if (jobIds.length === 0 || clock.monoMs() - this.#evaluatedAtMs < EVALUATION_INTERVAL_MS) return;
    this.#evaluatedAtMs = clock.monoMs();
    for (const id of jobIds) await connections.nomad.volumes.evaluateJob(id);
  }

  /**
   * A controller that comes up after its `healthy_deadline`, as behind a slow upload, holds up its deployment for ever.
   * A longer deadline would hold up drains instead. Stops one such allocation and returns it, but only once per client.
   */
  async #replaceLateTask(allocations: readonly TaskAllocation[]): Promise<TaskAllocation | undefined> {
    const { connections } = this.deps;
    const stepOf = ({ clientId, group }: TaskAllocation) => `${clientId} ${group} replaced`;
    const late = allocations.find(
      (one) => one.isMarkedUnhealthy && this.#isUp(one) && !this.#stepsSeen.has(stepOf(one)),
    );
    if (late === undefined) return undefined;
    await connections.nomad.steering.stopAllocation(connections.namespace, late.id);
    this.#stepsSeen.add(stepOf(late));
    return late;
  }

  /** The task of the group `volumes` has no health check. */
  #isUp(allocation: TaskAllocation): boolean {
    const { isWanted, isTaskRunning, group } = allocation;
    return (
      isWanted && isTaskRunning && this.#phases.of(allocation) === (group === "controller" ? "healthy" : "starting")
    );
  }

  #missingTasks(allocations: readonly TaskAllocation[]): RolloutResult["missingTasks"] {
    const { plan } = this.deps;
    const counts = { controller: plan.controllers, volumes: plan.volumeTask === "none" ? 0 : 1 };
    const isUp = (one: TaskAllocation) => this.#isUp(one);
    return Object.entries(counts).flatMap(([group, count]) => {
      const ofGroup = allocations.filter((allocation) => allocation.group === group);
      return ofGroup.filter(isUp).length >= count ? [] : { group, allocation: ofGroup.findLast((one) => !isUp(one)) };
    });
  }
}

function isStartingOrFailed({ state: { phase, allocation } }: ClientProgress): boolean {
  return phase === "starting" || (allocation?.hasEnded === true && allocation.isWanted);
}

export function hasHealthySidecar({ clients }: RolloutResult): boolean {
  return clients.some(({ state }) => state.phase === "healthy" && state.allocation?.isTaskRunning === true);
}

/** Returns true if no sidecar of an update is healthy. A first install is not an update. */
export function isFailedUpdate({ survey }: Plan, result: RolloutResult): boolean {
  return survey.ownsSidecarJob && !hasHealthySidecar(result);
}

/** A client that is only slow gets the whole timeout, even beside a broken one. */
function patienceMs({ clients }: RolloutResult, timeoutMs: number): number {
  const started = clients.filter(
    ({ stage, state, obstacle }) => stage !== "done" && (state.allocation ?? obstacle) !== undefined,
  );
  const areAllBroken =
    started.length > 0 && started.every(({ state, obstacle }) => obstacle !== undefined || isBroken(state));
  return areAllBroken ? Math.min(timeoutMs, TIMEOUT_BESIDE_BROKEN_MS) : timeoutMs;
}

/** Returns the allocations of this version of the job, the oldest first. */
function currentOf(allocations: readonly TaskAllocation[], version: number | undefined): TaskAllocation[] {
  return allocations.filter(({ jobVersion }) => jobVersion === version).sort((a, b) => a.index - b.index);
}
