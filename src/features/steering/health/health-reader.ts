/** Reads the present state of allocations' services from Consul or Nomad, and joins it with that of their tasks. */
import { AgentError } from "../../../agents/agent-error.js";
import type { ConsulApi } from "../../../agents/consul/api.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import type { DeclaredService } from "../../../agents/nomad/steering/health.js";
import type { Clock } from "../../../runtime/clock.js";
import { ClientCache } from "../client-cache.js";
import type { Health, HealthOf } from "./health.js";
import { RecentPrimaries } from "./recent-primaries.js";
import { consulHealth, type ConsulNode, nomadHealth, type RegistryHealth } from "./registries.js";
import { expectedTasks, taskProblem } from "./tasks.js";

export interface HealthReaderDeps {
  consul: Pick<ConsulApi, "nodeChecks" | "nodeServices">;
  nomad: Pick<NomadSteering, "client" | "allocationChecks" | "registrations">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

/** Holds what the allocations of one job share while they are read. */
interface Reading {
  job: MovableJob;
  nodesByClient: Map<string, Promise<ConsulNode | undefined>>;
  registeredInNomad?: ReturnType<NomadSteering["registrations"]>;
  signal: AbortSignal | undefined;
}

/** Even a group of several hundred allocations must be read within a few seconds. */
const MAX_CONCURRENT_READS = 16;
/** Nomad forwards the call to the allocation's client, which might be unreachable. */
const READ_TIMEOUT_MS = 3_000;
const NOT_READ: Health = { problem: { code: "unreadable", error: "it was not read" }, instances: undefined };

export class HealthReader {
  readonly #clients: ClientCache;
  readonly #primaries: RecentPrimaries;

  constructor(private readonly deps: HealthReaderDeps) {
    this.#clients = new ClientCache(deps);
    this.#primaries = new RecentPrimaries(deps.clock);
  }

  /** Judges live allocations of one job. A failed call makes its allocation `unreadable`. Rejects only if aborted. */
  async read(job: MovableJob, allocations: readonly GroupAllocation[], signal?: AbortSignal): Promise<HealthOf> {
    const reading: Reading = { job, nodesByClient: new Map(), signal };
    const byId = new Map<string, Health>();
    await forEachConcurrently(allocations, MAX_CONCURRENT_READS, async (allocation) => {
      byId.set(allocation.id, await this.#judge(allocation, reading));
    });
    return ({ id }) => byId.get(id) ?? NOT_READ;
  }

  async #judge(allocation: GroupAllocation, reading: Reading): Promise<Health> {
    const { job } = reading;
    const rules = job.groups.get(allocation.group)?.health;
    if (rules === undefined || allocation.jobVersion !== job.version)
      return { problem: { code: "other-version" }, instances: undefined };
    const inTasks = taskProblem(allocation, rules, this.deps.clock.nowMs());
    const declared = [rules, ...expectedTasks(allocation, rules)].flatMap(({ services }) => services);
    const { failure, gap, rotation, ...registry } = await this.#readRegistry(allocation, declared, reading);
    const instances = registry.instances.map((one) => this.#primaries.observe(allocation.id, one));
    return {
      // `task-settling` is good enough to end a move, so a failing check or a missing service takes precedence over it.
      problem: inTasks?.code === "task-settling" ? (failure ?? gap ?? inTasks) : (inTasks ?? failure ?? gap),
      // If a task is down, missing services are expected, because Nomad deregisters them. The list is then complete.
      instances: gap === undefined || inTasks?.code === "task-down" ? instances : undefined,
      rotation,
    };
  }

  /** Nomad requires all services of a group to have the same provider. */
  async #readRegistry(
    allocation: GroupAllocation,
    declared: readonly DeclaredService[],
    reading: Reading,
  ): Promise<RegistryHealth> {
    if (declared.length === 0) return { instances: [] };
    try {
      return declared.some(({ provider }) => provider === "consul")
        ? await this.#readConsul(allocation, declared, reading)
        : await this.#readNomad(allocation, declared, reading);
    } catch (error) {
      if (!(error instanceof AgentError) || reading.signal?.aborted === true) throw error;
      return unreadable(error.message);
    }
  }

  async #readConsul(
    { id, clientId }: GroupAllocation,
    declared: readonly DeclaredService[],
    { nodesByClient, signal }: Reading,
  ) {
    if (!nodesByClient.has(clientId)) nodesByClient.set(clientId, this.#readConsulNode(clientId, signal));
    const node = await nodesByClient.get(clientId);
    if (node !== undefined) return consulHealth(id, declared, node);
    // The client reports its node as soon as it has found its Consul agent.
    this.#clients.forget(clientId);
    return unreadable("its Nomad client reports no Consul node");
  }

  /** A client's Consul node can have another name, and can be in another datacenter. */
  async #readConsulNode(clientId: string, signal: AbortSignal | undefined): Promise<ConsulNode | undefined> {
    const { consul } = this.deps;
    const clientOf = await this.#clients.read([clientId], signal);
    const { consulNode, consulDatacenter: datacenter } = clientOf(clientId) ?? {};
    if (consulNode === undefined) return undefined;
    const options = {
      consistency: "default",
      timeoutMs: READ_TIMEOUT_MS,
      signal,
      ...(datacenter !== undefined && { datacenter }),
    } as const;
    const [services, checks] = await Promise.all([
      consul.nodeServices(consulNode, options),
      consul.nodeChecks(consulNode, options),
    ]);
    return { name: consulNode, services, checks };
  }

  async #readNomad({ id }: GroupAllocation, declared: readonly DeclaredService[], reading: Reading) {
    const { nomad } = this.deps;
    const { job, signal } = reading;
    const options = { timeoutMs: READ_TIMEOUT_MS, signal };
    reading.registeredInNomad ??= nomad.registrations(job, options);
    const registrations = (await reading.registeredInNomad).filter(({ allocationId }) => allocationId === id);
    const hasChecks = declared.some(({ checks }) => checks.length > 0);
    const results = hasChecks ? await nomad.allocationChecks(job.namespace, id, options) : [];
    return nomadHealth(declared, results, registrations);
  }
}

function unreadable(error: string): RegistryHealth {
  return { instances: [], gap: { code: "unreadable", error } };
}
