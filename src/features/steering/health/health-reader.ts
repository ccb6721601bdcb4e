/** Reads the present results of allocations' checks from Consul or Nomad, and lets health.ts judge them. */
import { AgentError } from "../../../agents/agent-error.js";
import type { ConsulApi, NodeCheck } from "../../../agents/consul/api.js";
import { forEachConcurrently } from "../../../agents/for-each-concurrently.js";
import type { GroupAllocation, MovableJob, NomadEligibility } from "../../../agents/nomad/eligibility.js";
import type { DeclaredCheck } from "../../../agents/nomad/health.js";
import type { Clock } from "../../../runtime/clock.js";
import { ClientCache } from "../client-cache.js";
import { consulCheckProblem, type HealthProblem, nomadCheckProblem, type ProblemOf, taskProblem } from "./health.js";

export interface HealthReaderDeps {
  consul: Pick<ConsulApi, "nodeChecks">;
  nomad: Pick<NomadEligibility, "client" | "allocationChecks">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

/** Holds what the allocations of one job share while they are read. */
interface Reading {
  job: MovableJob;
  checksByClient: Map<string, Promise<readonly NodeCheck[] | undefined>>;
  signal: AbortSignal | undefined;
}

/** Even a group of several hundred allocations must be read within a few seconds. */
const MAX_CONCURRENT_READS = 16;
/** Nomad forwards the call to the allocation's client, which might be unreachable. */
const READ_TIMEOUT_MS = 3_000;

export class HealthReader {
  readonly #clients: ClientCache;

  constructor(private readonly deps: HealthReaderDeps) {
    this.#clients = new ClientCache(deps);
  }

  /** Judges live allocations of one job. A failed call makes its allocation `unreadable`. Rejects only if aborted. */
  async read(job: MovableJob, allocations: readonly GroupAllocation[], signal?: AbortSignal): Promise<ProblemOf> {
    const reading: Reading = { job, checksByClient: new Map(), signal };
    const problems = new Map<string, HealthProblem | undefined>();
    await forEachConcurrently(allocations, MAX_CONCURRENT_READS, async (allocation) => {
      problems.set(allocation.id, await this.#judge(allocation, reading));
    });
    return ({ id }) => (problems.has(id) ? problems.get(id) : { code: "unreadable", error: "it was not read" });
  }

  async #judge(allocation: GroupAllocation, reading: Reading): Promise<HealthProblem | undefined> {
    try {
      return (
        taskProblem(allocation, reading.job, this.deps.clock.nowMs()) ??
        (await this.#judgeInConsul(allocation, reading)) ??
        (await this.#judgeInNomad(allocation, reading))
      );
    } catch (error) {
      if (!(error instanceof AgentError) || reading.signal?.aborted === true) throw error;
      return { code: "unreadable", error: error.message };
    }
  }

  async #judgeInConsul({ id, clientId, group }: GroupAllocation, reading: Reading): Promise<HealthProblem | undefined> {
    const { job, checksByClient, signal } = reading;
    const declared = declaredChecks(job, group, "consul");
    if (declared.length === 0) return undefined;
    if (!checksByClient.has(clientId)) checksByClient.set(clientId, this.#readNodeChecks(clientId, signal));
    const onNode = await checksByClient.get(clientId);
    if (onNode !== undefined) return consulCheckProblem(id, declared, onNode);
    // The client reports its node as soon as it has found its Consul agent.
    this.#clients.forget(clientId);
    return { code: "unreadable", error: "its Nomad client reports no Consul node" };
  }

  /** A client's Consul node can have another name, and can be in another datacenter. */
  async #readNodeChecks(clientId: string, signal: AbortSignal | undefined): Promise<readonly NodeCheck[] | undefined> {
    const clientOf = await this.#clients.read([clientId], signal);
    const { consulNode, consulDatacenter: datacenter } = clientOf(clientId) ?? {};
    if (consulNode === undefined) return undefined;
    const options = { consistency: "default", timeoutMs: READ_TIMEOUT_MS, signal } as const;
    return this.deps.consul.nodeChecks(consulNode, datacenter === undefined ? options : { datacenter, ...options });
  }

  async #judgeInNomad({ id, group }: GroupAllocation, { job, signal }: Reading): Promise<HealthProblem | undefined> {
    const declared = declaredChecks(job, group, "nomad");
    if (declared.length === 0) return undefined;
    const results = await this.deps.nomad.allocationChecks(job.namespace, id, { timeoutMs: READ_TIMEOUT_MS, signal });
    return nomadCheckProblem(declared, results);
  }
}

function declaredChecks(job: MovableJob, group: string, provider: DeclaredCheck["provider"]): DeclaredCheck[] {
  return job.groups.get(group)?.health.checks.filter((check) => check.provider === provider) ?? [];
}
