/**
 * Reads this host's Nomad node and allocations. NOMAD_ADDR could point to a server or to another machine,
 * whose data must not be published as this node's. So the Nomad node must have this Consul node's name or, failing
 * that, this hostname.
 */
import type {
  NomadAgentSelf,
  NodeAllocation,
  NodeAllocations,
  NomadApi,
  NomadCallOptions,
  NomadNode,
} from "../../agents/nomad/api.js";
import type { Clock } from "../../runtime/clock.js";
import { BlockingQueryCache } from "../../runtime/blocking-query-cache.js";
import { measured, type Reading, awaitReading, unmeasured } from "./reading.js";

export type LocalNomadApi = Pick<NomadApi, "self" | "node" | "allocations">;

export interface LocalNodeNames {
  /** Absent while no Consul agent responds. */
  consulNode?: string;
  hostname: string;
}

export interface LocalNomadReadings {
  node: Reading<NomadNode>;
  /** The list includes allocations that have ended. */
  allocations: Reading<NodeAllocation[]>;
}

/** Rejects only if aborted. */
export async function readLocalNomad(
  nomad: LocalNomadApi,
  identity: LocalNodeNames,
  options: NomadCallOptions = {},
): Promise<LocalNomadReadings> {
  const self = await awaitReading(nomad.self(options));
  if (self.value === undefined) return { node: self, allocations: self };
  if (!self.value.isClient) return unmeasuredNomadReadings("nomad-not-a-client");

  const node = await awaitReading(nomad.node(self.value.nodeId, { ...options, stale: true }));
  if (node.value === undefined) return { node, allocations: node };
  if (!isThisNode(node.value, identity))
    return unmeasuredNomadReadings("nomad-other-node", `the agent's node is ${node.value.name}`);

  const allocations = await awaitReading(nomad.allocations(self.value.nodeId, options));
  return {
    node,
    allocations: allocations.value === undefined ? allocations : allocationsIfComplete(self.value, allocations.value),
  };
}

/**
 * Returns the allocations only if the list is complete. If the token lacks `read-job`, Nomad silently omits some, so
 * the list is compared with the Nomad client's own count. That count is read first, so that a newly placed allocation
 * does not look hidden.
 */
function allocationsIfComplete(
  self: NomadAgentSelf & { isClient: true },
  { value: shown, skipped }: NodeAllocations,
): Reading<NodeAllocation[]> {
  if (!self.aclEnabled || shown.length + skipped >= self.heldAllocations) return measured(shown);
  return unmeasured("nomad-allocations-hidden", `${self.heldAllocations} held, ${shown.length} shown`);
}

function isThisNode(node: NomadNode, identity: LocalNodeNames): boolean {
  const named = node.attributes.get("unique.consul.name");
  if (named !== undefined && identity.consulNode !== undefined) return named === identity.consulNode;
  return node.attributes.get("unique.hostname") === identity.hostname;
}

function unmeasuredNomadReadings(reason: string, detail?: string): LocalNomadReadings {
  const unknown = unmeasured(reason, detail);
  return { node: unknown, allocations: unknown };
}

/** The time for which the watched list of allocations can lag behind the client's count. */
const LIST_LAG_MS = 15_000;

/** Through a task's socket, even a request to the local agent costs the servers a check of the token and a heartbeat. */
const TASK_API_SELF_TTL_MS = 60_000;

const NEVER_ABORTED = new AbortController().signal;

/**
 * Caches the node, because every sidecar needs it every few seconds, and a blocking query keeps it current. The given
 * client already watches the allocations (own-allocations.ts).
 */
export class CachingNomad implements LocalNomadApi {
  #watch: { nodeId: string; node: BlockingQueryCache<NomadNode> } | undefined;
  #recentCounts: { held: number; atMs: number }[] = [];
  #lastSelf: { self: NomadAgentSelf & { isClient: true }; atMs: number } | undefined;

  constructor(
    private readonly nomad: LocalNomadApi,
    private readonly clock: Pick<Clock, "monoMs" | "sleep">,
    private readonly usesTaskApi = false,
  ) {}

  /** Reports the lowest recent count of allocations, so that one which the list still lacks does not look hidden. */
  async self(options?: NomadCallOptions): Promise<NomadAgentSelf> {
    const self = await this.#recentSelf(options);
    if (!self.isClient) return self;
    const atMs = this.clock.monoMs();
    const counts = [...this.#recentCounts, { held: self.heldAllocations, atMs }];
    this.#recentCounts = counts.filter((count) => atMs - count.atMs < LIST_LAG_MS);
    return { ...self, heldAllocations: Math.min(...counts.map(({ held }) => held)) };
  }

  node(nodeId: string, { signal = NEVER_ABORTED }: NomadCallOptions = {}): Promise<NomadNode> {
    if (this.#watch?.nodeId !== nodeId) {
      this.#watch?.node.forget();
      const query = async (options: NomadCallOptions) => {
        const value = await this.nomad.node(nodeId, { ...options, stale: true });
        return { value, index: value.index };
      };
      this.#watch = { nodeId, node: new BlockingQueryCache(query, this.clock, () => {}) };
    }
    return this.#watch.node.read(signal);
  }

  allocations(nodeId: string, options?: NomadCallOptions): Promise<NodeAllocations> {
    return this.nomad.allocations(nodeId, options);
  }

  /** Asks the agent at once if the watch of the allocations has failed, or if that list is shorter than the last count. */
  async #recentSelf(options: NomadCallOptions | undefined): Promise<NomadAgentSelf> {
    const last = this.#lastSelf;
    if (last !== undefined && this.clock.monoMs() - last.atMs < TASK_API_SELF_TTL_MS) {
      const { value: list } = await awaitReading(this.allocations(last.self.nodeId, options));
      if (list !== undefined && allocationsIfComplete(last.self, list).value !== undefined) return last.self;
    }
    this.#lastSelf = undefined;
    const self = await this.nomad.self(options);
    if (this.usesTaskApi && self.isClient && self.heartbeatOverdueMs === undefined)
      this.#lastSelf = { self, atMs: this.clock.monoMs() };
    return self;
  }
}
