/**
 * Implements Spawn, Stop, Logs and Workloads for the API: resolves an ID to its job, and enforces the call's deadline.
 */
import type { ConsulApi } from "../../agents/consul/api.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { JOB_PREFIX, decodeJobMeta, WORKLOAD_NAME } from "../../agents/nomad/job-meta.js";
import type { JobAllocation, NomadJob, NomadJobs } from "../../agents/nomad/api.js";
import type { Clock } from "../../runtime/clock.js";
import type { LeftOutItems } from "../../sidecar/self/left-out.js";
import { hasControllerNode } from "../../sidecar/self/controller-sessions.js";
import type { Self } from "../../sidecar/self/self.js";
import type { NodeSelection } from "./choose/node-selection.js";
import type { JobLocks } from "./job/job-locks.js";
import { PlacementError, toPlacementError } from "../placement/placement-error.js";
import type { NodeAvailability } from "../../policy/evaluate/candidates.js";
import { SharedReadQueue } from "../placement/stored-records.js";
import type { SpawnSpec } from "./spawn-order.js";
import { needsAttention, listWorkloadsNotRunning, workloadStatusOf, type WorkloadStatus } from "./workload-status.js";
import type { LogPart, LogQuery, SpawnResult, WorkloadCallOptions, WorkloadNode, Workloads } from "./workloads.js";
import { followLogs, readLogs } from "./log-reading.js";
import type { Placer } from "./placer.js";
import { type Deadline, withDeadline } from "./deadline.js";
import { readBlockedMoves } from "../placement/leader/leader-lock.js";
import { isPlacer } from "../placement/leader/placers.js";

/** The timeout for reading a list of all workloads or nodes. Several callers can share one such read. */
const LIST_TIMEOUT_MS = 10_000;
/** The status of a running workload comes from Nomad, so an outage of Consul must not hold it up for long. */
const WAITING_MOVE_TIMEOUT_MS = 1_000;
const DEFAULT_CALL_TIMEOUT_MS = 60_000;
/** A handler gives up this long before the caller's deadline, so that its response still arrives in time. */
const RESPONSE_MARGIN_MS = 300;
/** The pattern matches the beginning of an allocation ID, as Nomad's command line shows it. */
const ALLOCATION_PREFIX = /^[0-9a-f]{8}(?:-[0-9a-f-]{0,27})?$/;
const CONTROLLER_ADVICE =
  "The controller can start and stop workloads, but listens only on its own host. Run the command in its task: " +
  "`nomad alloc exec -group controller -job hypercore-ibrl-controller /local/hypercore cluster ...`. " +
  "Before Nomad 1.10, name its allocation instead of the group and job";

export interface WorkloadCallsDeps {
  /** The placer is undefined if this sidecar runs without --enable-placement. */
  placer: Pick<Placer, "spawn"> | undefined;
  consul: Pick<ConsulApi, "kvGet" | "nodeEntry">;
  nomad: Pick<NomadJobs, "job" | "jobs" | "jobAllocations" | "allocationsOf" | "allocationsByPrefix" | "stop" | "logs">;
  self: Pick<Self, "nodeRef">;
  locks: Pick<JobLocks, "hold">;
  selection: Pick<NodeSelection, "freeCapacity">;
  /** Lists the nodes of this cluster, without those of federated clusters. */
  nodes: () => Promise<NodeView[]>;
  clock: Pick<Clock, "nowMs">;
  leftOut: Pick<LeftOutItems, "add">;
}

export class WorkloadCalls implements Workloads {
  readonly #statusReads = new SharedReadQueue<WorkloadStatus[]>();
  readonly #capacityReads = new SharedReadQueue<NodeAvailability[]>();

  constructor(private readonly deps: WorkloadCallsDeps) {}

  spawn(order: SpawnSpec, call: WorkloadCallOptions): Promise<SpawnResult> {
    return this.#withCallDeadline(call, async (deadline) => (await this.#requirePlacer()).spawn(order, deadline));
  }

  stop(id: string, call: WorkloadCallOptions): Promise<WorkloadNode> {
    const { nomad, locks } = this.deps;
    return this.#withCallDeadline(call, async (deadline) => {
      await this.#requirePlacer();
      const { job, allocation } = await this.#findJob(id, deadline);
      if (!job.stopped) await locks.hold(job.id, deadline, (lockedDeadline) => nomad.stop(job.id, lockedDeadline));
      return allocation === undefined
        ? { id: "", address: "", name: "" }
        : this.#describeNode(decodeJobMeta(job.meta)?.placed?.node ?? allocation.nodeName);
    });
  }

  logs(query: LogQuery, call: WorkloadCallOptions): Promise<LogPart[]> {
    return this.#withCallDeadline(call, async (deadline) =>
      readLogs(this.deps.nomad, await this.#findAllocation(query.id, deadline), query, deadline),
    );
  }

  async *follow(query: LogQuery, call: WorkloadCallOptions): AsyncGenerator<LogPart> {
    const allocation = await this.#withCallDeadline(call, (deadline) => this.#findAllocation(query.id, deadline));
    const { signal = new AbortController().signal, nomadToken: token } = call;
    try {
      yield* followLogs(this.deps.nomad, allocation, query, { signal, token });
    } catch (error) {
      throw toPlacementError(error);
    }
  }

  status(id: string | undefined, call: WorkloadCallOptions): Promise<WorkloadStatus[]> {
    const { consul, self } = this.deps;
    const withReasons = async (all: WorkloadStatus[]): Promise<WorkloadStatus[]> => {
      if (all.length === 0) return all;
      const reasons = await readBlockedMoves(consul, self.nodeRef?.datacenter ?? "", {
        signal: AbortSignal.timeout(all.some(needsAttention) ? LIST_TIMEOUT_MS : WAITING_MOVE_TIMEOUT_MS),
      });
      return all.map((one) => {
        const moveWaits = reasons.get(one.id);
        if (moveWaits === undefined) return one;
        if (needsAttention(one)) return { ...one, reason: `${one.reason}. It cannot move yet: ${moveWaits}` };
        return one.status === "running" ? { ...one, moveWaits } : one;
      });
    };
    return this.#withCallDeadline(call, async (deadline) => {
      if (id === undefined)
        return this.#statusReads.read(
          "",
          async () =>
            withReasons(await listWorkloadsNotRunning(this.deps, { signal: AbortSignal.timeout(LIST_TIMEOUT_MS) })),
          deadline.signal,
        );
      const found = await this.#findJob(id, deadline).catch((error: unknown) => {
        if (error instanceof PlacementError && error.code === "not-found") return undefined;
        throw error;
      });
      return found === undefined ? [] : withReasons([workloadStatusOf(found.job, found.allocations) ?? []].flat());
    });
  }

  /**
   * Returns each node's free capacity. Concurrent callers share one read, because it is expensive and anybody can
   * request it.
   */
  rooms(call: WorkloadCallOptions): Promise<NodeAvailability[]> {
    const read = () => this.deps.selection.freeCapacity(AbortSignal.timeout(LIST_TIMEOUT_MS));
    return this.#withCallDeadline(call, ({ signal }) => this.#capacityReads.read("", read, signal));
  }

  /** Runs `act` within the call's deadline, and converts errors of Nomad and Consul to PlacementError. */
  #withCallDeadline<T>(
    { signal, deadlineMs, nomadToken: token }: WorkloadCallOptions,
    act: (deadline: Deadline) => Promise<T>,
  ) {
    const nowMs = () => this.deps.clock.nowMs();
    const endMs = (deadlineMs ?? nowMs() + DEFAULT_CALL_TIMEOUT_MS) - RESPONSE_MARGIN_MS;
    return withDeadline(signal, endMs, nowMs, (deadline) => act({ ...deadline, token }), toPlacementError);
  }

  async #requirePlacer(): Promise<Pick<Placer, "spawn">> {
    if (this.deps.placer !== undefined) return this.deps.placer;
    throw new PlacementError(
      "not-a-placer",
      `this sidecar runs without --enable-placement, so it cannot start or stop workloads. ${await this.#placerAdvice()}`,
    );
  }

  async #placerAdvice(): Promise<string> {
    const placers = (await this.deps.nodes()).filter(isPlacer);
    if (placers.length > 0)
      return `Use one of these nodes' sidecars: ${placers.map(({ name, address }) => `${name} (${address})`).join(", ")}`;
    const hasController = await hasControllerNode(this.deps.consul).catch(() => false);
    return hasController ? CONTROLLER_ADVICE : "No sidecar in the cluster has that setting";
  }

  async #findAllocation(id: string, deadline: Deadline): Promise<JobAllocation> {
    const { allocation, job } = await this.#findJob(id, deadline);
    if (allocation === undefined) throw new PlacementError("not-found", `workload ${job.id} has no allocation yet`);
    return allocation;
  }

  /**
   * Resolves a job ID, a workload name or an allocation ID prefix. `allocation` is the one named, or the job's newest.
   */
  async #findJob(
    id: string,
    deadline: Deadline,
  ): Promise<{ job: NomadJob; allocations: readonly JobAllocation[]; allocation: JobAllocation | undefined }> {
    const { nomad } = this.deps;
    const named = ALLOCATION_PREFIX.test(id) ? await nomad.allocationsByPrefix(id.slice(0, 8), deadline) : [];
    const matching = named.filter((allocation) => allocation.id.startsWith(id));
    if (matching.length > 1)
      throw new PlacementError("not-found", `${id} matches ${matching.length} allocation IDs. Use more characters`);
    const [only] = matching;
    const jobId = only?.jobId ?? (WORKLOAD_NAME.test(id) ? await this.#findJobIdByName(id, deadline) : id);
    const job = jobId.startsWith(JOB_PREFIX) ? await nomad.job(jobId, deadline) : null;
    if (job === null || decodeJobMeta(job.meta) === undefined)
      throw new PlacementError("not-found", `IBRL has not placed a workload ${JSON.stringify(id)}`);
    const { value: allocations } = await nomad.jobAllocations(job.id, deadline);
    const found = only === undefined ? allocations[0] : allocations.find(({ id: each }) => each === only.id);
    return { job, allocations, allocation: found && { ...found, tasks: sortTasks(found.tasks, job.tasks) } };
  }

  /**
   * Returns the ID of the job with this name, or "" if there is none. A running job takes precedence over stopped ones.
   */
  async #findJobIdByName(name: string, deadline: Deadline): Promise<string> {
    const named = (await this.deps.nomad.jobs(JOB_PREFIX, deadline)).value.filter((job) => job.name === name);
    const active = named.filter(({ stopped }) => !stopped);
    const [only, ...others] = active.length === 0 ? named : active;
    if (others.length > 0)
      throw new PlacementError(
        "invalid",
        `${others.length + 1} workloads have the name ${name}. Use an ID: ${[only, ...others].map((job) => job?.id).join(", ")}`,
      );
    return only?.id ?? "";
  }

  async #describeNode(name: string): Promise<WorkloadNode> {
    const view = (await this.deps.nodes()).find((node) => node.name === name);
    return { id: view?.id ?? "", address: view?.address ?? "", name };
  }
}

/** Sorts the tasks as the job lists them, because Nomad returns them in a different order each time. */
function sortTasks(tasks: JobAllocation["tasks"], names: readonly string[]): JobAllocation["tasks"] {
  return new Map([...tasks].sort(([a], [b]) => names.indexOf(a) - names.indexOf(b)));
}
