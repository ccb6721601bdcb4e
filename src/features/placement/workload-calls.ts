/**
 * Implements Spawn, Stop, Logs and Workloads for the API: resolves an ID to its job, and enforces the call's deadline.
 */
import { isTrusted, isInService } from "../../beacon/trust/node-view.js";
import { JOB_PREFIX, readMeta, WORKLOAD_NAME } from "../../agents/nomad/job-meta.js";
import type { JobAllocation, NomadJob } from "../../agents/nomad/api.js";
import { PlacementError, placementErrorOf } from "./placement-error.js";
import type { NodeRoom } from "../../policy/evaluate/candidates.js";
import { OneAtATime } from "./choose/stored-records.js";
import type { SpawnOrder } from "./spawn-order.js";
import { isWrong, notRunning, statusOf, type WorkloadStatus } from "./workload-status.js";
import type { LogPart, LogQuery, Spawned, WorkloadCall, WorkloadNode, Workloads } from "./workloads.js";
import { followLogs, readLogs } from "./log-reading.js";
import type { Placer } from "./placer.js";
import { type Budget, type Parts, withBudget } from "./parts.js";
import { readWithoutNode } from "./move/leader-lock.js";

/** A node advertises this capability if its sidecar runs with --enable-placement. */
export const PLACER_CAPABILITY = "placer";
/** This timeout applies to reading a list of all workloads or nodes. Several callers can share one such read. */
const LIST_MS = 10_000;
const DEFAULT_BUDGET_MS = 60_000;
/** Work ends this long before the caller's deadline, so that the response still arrives in time. */
const ANSWER_MS = 300;
/** The pattern matches the beginning of an allocation ID, as Nomad's command line shows it. */
const ALLOCATION_PREFIX = /^[0-9a-f]{8}(?:-[0-9a-f-]{0,27})?$/;

export class WorkloadCalls implements Workloads {
  readonly #lists = new OneAtATime<WorkloadStatus[]>();
  readonly #rooms = new OneAtATime<NodeRoom[]>();

  constructor(
    private readonly deps: Pick<
      Parts,
      "consul" | "nomad" | "self" | "locks" | "selection" | "nodes" | "clock" | "leftOut"
    >,
    private readonly placer: Placer | undefined,
  ) {}

  spawn(order: SpawnOrder, call: WorkloadCall): Promise<Spawned> {
    return this.#within(call, async (budget) => (await this.#requirePlacer()).spawn(order, budget));
  }

  stop(id: string, call: WorkloadCall): Promise<WorkloadNode> {
    const { nomad, locks } = this.deps;
    return this.#within(call, async (budget) => {
      await this.#requirePlacer();
      const { job, allocation } = await this.#find(id, budget);
      if (!job.stopped) await locks.hold(job.id, budget, (at) => nomad.stop(job.id, at));
      return allocation === undefined
        ? { id: "", address: "", name: "" }
        : this.#node(readMeta(job.meta)?.placed?.node ?? allocation.nodeName);
    });
  }

  logs(query: LogQuery, call: WorkloadCall): Promise<LogPart[]> {
    return this.#within(call, async (budget) =>
      readLogs(this.deps.nomad, await this.#allocation(query.id, budget), query, budget),
    );
  }

  async *follow(query: LogQuery, call: WorkloadCall): AsyncGenerator<LogPart> {
    const allocation = await this.#within(call, (budget) => this.#allocation(query.id, budget));
    const { signal = new AbortController().signal, nomadToken: token } = call;
    try {
      yield* followLogs(this.deps.nomad, allocation, query, { signal, token });
    } catch (error) {
      throw placementErrorOf(error);
    }
  }

  status(id: string | undefined, call: WorkloadCall): Promise<WorkloadStatus[]> {
    const withReasons = async (all: WorkloadStatus[]): Promise<WorkloadStatus[]> => {
      if (all.every(({ status }) => status === "running")) return all;
      const reasons = await readWithoutNode(this.deps, { signal: AbortSignal.timeout(LIST_MS) });
      return all.map((one) => {
        const why = isWrong(one) ? reasons.get(one.id) : undefined;
        return why === undefined ? one : { ...one, reason: `${one.reason}. It does not move: ${why}` };
      });
    };
    return this.#within(call, async (budget) => {
      if (id === undefined)
        return this.#lists.ask(
          "",
          async () => withReasons(await notRunning(this.deps, { signal: AbortSignal.timeout(LIST_MS) })),
          budget.signal,
        );
      const found = await this.#find(id, budget).catch((error: unknown) => {
        if (error instanceof PlacementError && error.code === "not-found") return undefined;
        throw error;
      });
      return found === undefined ? [] : withReasons([statusOf(found.job, found.allocations) ?? []].flat());
    });
  }

  /** Concurrent callers share one read, because it is expensive and anybody can request it. */
  rooms(call: WorkloadCall): Promise<NodeRoom[]> {
    const read = () => this.deps.selection.rooms(AbortSignal.timeout(LIST_MS));
    return this.#within(call, ({ signal }) => this.#rooms.ask("", read, signal));
  }

  /** Runs `act` within the call's deadline, and converts errors of Nomad and Consul to PlacementError. */
  #within<T>({ signal, deadlineMs, nomadToken: token }: WorkloadCall, act: (budget: Budget) => Promise<T>) {
    const nowMs = () => this.deps.clock.nowMs();
    const endMs = (deadlineMs ?? nowMs() + DEFAULT_BUDGET_MS) - ANSWER_MS;
    return withBudget(signal, endMs, nowMs, (budget) => act({ ...budget, token }), placementErrorOf);
  }

  async #requirePlacer(): Promise<Placer> {
    if (this.placer !== undefined) return this.placer;
    const placers = (await this.deps.nodes()).filter(
      (view) =>
        isTrusted(view.trust) &&
        isInService(view) === true &&
        view.beacon?.record.capabilities.includes(PLACER_CAPABILITY) === true,
    );
    const others =
      placers.length === 0
        ? "No sidecar in the cluster runs with it"
        : `Use one of these nodes' sidecars: ${placers.map(({ name, address }) => `${name} (${address})`).join(", ")}`;
    throw new PlacementError(
      "not-a-placer",
      `this sidecar runs without --enable-placement, so it cannot start or stop workloads. ${others}`,
    );
  }

  async #allocation(id: string, budget: Budget): Promise<JobAllocation> {
    const { allocation, job } = await this.#find(id, budget);
    if (allocation === undefined) throw new PlacementError("not-found", `workload ${job.id} has no allocation yet`);
    return allocation;
  }

  /**
   * Resolves a job ID, a workload name or an allocation ID prefix. `allocation` is the one named, or the job's newest.
   */
  async #find(
    id: string,
    budget: Budget,
  ): Promise<{ job: NomadJob; allocations: readonly JobAllocation[]; allocation: JobAllocation | undefined }> {
    const { nomad } = this.deps;
    const named = ALLOCATION_PREFIX.test(id) ? await nomad.allocationsByPrefix(id.slice(0, 8), budget) : [];
    const matching = named.filter((allocation) => allocation.id.startsWith(id));
    if (matching.length > 1)
      throw new PlacementError(
        "not-found",
        `${id} is the beginning of ${matching.length} allocation IDs. Use more characters`,
      );
    const [only] = matching;
    const jobId = only?.jobId ?? (WORKLOAD_NAME.test(id) ? await this.#named(id, budget) : id);
    const job = jobId.startsWith(JOB_PREFIX) ? await nomad.job(jobId, budget) : null;
    if (job === null || readMeta(job.meta) === undefined)
      throw new PlacementError("not-found", `no workload ${JSON.stringify(id)} was placed here`);
    const { value: allocations } = await nomad.jobAllocations(job.id, budget);
    const found = only === undefined ? allocations[0] : allocations.find(({ id: each }) => each === only.id);
    return { job, allocations, allocation: found && { ...found, tasks: inOrder(found.tasks, job.tasks) } };
  }

  /**
   * Returns the ID of the job with this name, or "" if there is none. A running job takes precedence over stopped ones.
   */
  async #named(name: string, budget: Budget): Promise<string> {
    const named = (await this.deps.nomad.jobs(JOB_PREFIX, budget)).value.filter((job) => job.name === name);
    const active = named.filter(({ stopped }) => !stopped);
    const [only, ...others] = active.length === 0 ? named : active;
    if (others.length > 0)
      throw new PlacementError(
        "invalid",
        `${others.length + 1} workloads have the name ${name}. Use an ID: ${[only, ...others].map((job) => job?.id).join(", ")}`,
      );
    return only?.id ?? "";
  }

  async #node(name: string): Promise<WorkloadNode> {
    const view = (await this.deps.nodes()).find((node) => node.name === name);
    return { id: view?.id ?? "", address: view?.address ?? "", name };
  }
}

/** Sorts the tasks as the job lists them, because Nomad returns them in a different order each time. */
function inOrder(tasks: JobAllocation["tasks"], names: readonly string[]): JobAllocation["tasks"] {
  return new Map([...tasks].sort(([a], [b]) => names.indexOf(a) - names.indexOf(b)));
}
