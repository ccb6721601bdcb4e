/**
 * Reads this host's Nomad node, allocations and evaluations. NOMAD_ADDR could point to a server or to another machine,
 * whose data must not be published as this node's. So the Nomad node must have this Consul node's name or, failing
 * that, this hostname.
 */
import type {
  NomadAgentSelf,
  NodeAllocation,
  NomadApi,
  NomadCallOptions,
  NomadEvaluation,
  NomadNode,
} from "../../agents/nomad/api.js";
import type { Clock } from "../../runtime/clock.js";
import { BlockingQueryCache } from "../../runtime/blocking-query-cache.js";
import { measured, type Reading, awaitReading, unmeasured } from "./reading.js";

export type LocalNomadApi = Pick<NomadApi, "self" | "node" | "allocations" | "waitingEvaluations">;

type AllocationList = Awaited<ReturnType<NomadApi["allocations"]>>;

export interface LocalNodeNames {
  /** The field is absent while no Consul agent responds. */
  consulNode?: string;
  hostname: string;
}

export interface LocalNomadReadings {
  node: Reading<NomadNode>;
  /** The list includes allocations that have ended. */
  allocations: Reading<NodeAllocation[]>;
  /** The list has the blocked and pending evaluations for this node. */
  evaluations: Reading<NomadEvaluation[]>;
}

/** Rejects only if aborted. */
export async function readLocalNomad(
  nomad: LocalNomadApi,
  identity: LocalNodeNames,
  options: NomadCallOptions = {},
): Promise<LocalNomadReadings> {
  const self = await awaitReading(nomad.self(options));
  if (self.value === undefined) return { node: self, allocations: self, evaluations: self };
  if (!self.value.isClient) return unmeasuredNomadReadings("nomad-not-a-client");

  const node = await awaitReading(nomad.node(self.value.nodeId, { ...options, stale: true }));
  if (node.value === undefined) return { node, allocations: node, evaluations: node };
  if (!isThisNode(node.value, identity))
    return unmeasuredNomadReadings("nomad-other-node", `the agent's node is ${node.value.name}`);

  const [allocations, evaluations] = await Promise.all([
    awaitReading(nomad.allocations(self.value.nodeId, options)),
    awaitReading(nomad.waitingEvaluations(self.value.nodeId, options)),
  ]);
  return {
    node,
    allocations: allocations.value === undefined ? allocations : allocationsIfComplete(self.value, allocations.value),
    evaluations,
  };
}

/**
 * Returns the allocations only if the list is complete. If the token lacks `read-job`, Nomad silently omits some, so
 * the list is compared with the Nomad client's own count. That count is read first, so that a newly placed allocation
 * does not look hidden.
 */
function allocationsIfComplete(
  self: NomadAgentSelf & { isClient: true },
  { value: shown, skipped = 0 }: AllocationList,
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
  return { node: unknown, allocations: unknown, evaluations: unknown };
}

/** An empty list of evaluations is cached this long, because Nomad's servers scan all evaluations to find a node's. */
const NO_EVALUATIONS_TTL_MS = 60_000;

const NEVER_ABORTED = new AbortController().signal;

interface NodeWatches {
  nodeId: string;
  node: BlockingQueryCache<NomadNode>;
  allocations: BlockingQueryCache<AllocationList>;
  /** The node was last found to have no waiting evaluations at this monotonic time. */
  noEvaluationsAtMs?: number;
}

/**
 * Caches the reads that go to Nomad's servers, because every node makes them every few seconds. Blocking queries keep
 * the cache current. The local client is asked each time, and a change in its allocation count drops the cached list.
 */
export class CachingNomad implements LocalNomadApi {
  #watches: NodeWatches | undefined;
  #lastAllocationCount: number | undefined;

  constructor(
    private readonly nomad: LocalNomadApi,
    private readonly clock: Pick<Clock, "monoMs" | "sleep">,
  ) {}

  async self(options?: NomadCallOptions): Promise<NomadAgentSelf> {
    const self = await this.nomad.self(options);
    const held = self.isClient ? self.heldAllocations : undefined;
    if (held !== this.#lastAllocationCount) this.#watches?.allocations.forget();
    this.#lastAllocationCount = held;
    return self;
  }

  node(nodeId: string, { signal = NEVER_ABORTED }: NomadCallOptions = {}): Promise<NomadNode> {
    return this.#ensureWatches(nodeId).node.read(signal);
  }

  allocations(nodeId: string, { signal = NEVER_ABORTED }: NomadCallOptions = {}): Promise<AllocationList> {
    return this.#ensureWatches(nodeId).allocations.read(signal);
  }

  async waitingEvaluations(nodeId: string, options?: NomadCallOptions): Promise<NomadEvaluation[]> {
    const watches = this.#ensureWatches(nodeId);
    if (this.clock.monoMs() - (watches.noEvaluationsAtMs ?? Number.NEGATIVE_INFINITY) < NO_EVALUATIONS_TTL_MS)
      return [];
    const waiting = await this.nomad.waitingEvaluations(nodeId, options);
    if (waiting.length === 0) watches.noEvaluationsAtMs = this.clock.monoMs();
    return waiting;
  }

  #ensureWatches(nodeId: string): NodeWatches {
    if (this.#watches?.nodeId === nodeId) return this.#watches;
    this.#watches?.node.forget();
    this.#watches?.allocations.forget();
    const watch = <T extends { index: string }>(query: (options: NomadCallOptions) => Promise<T>) =>
      new BlockingQueryCache(
        async (options) => {
          const value = await query(options);
          return { value, index: value.index };
        },
        this.clock,
        () => {},
      );
    return (this.#watches = {
      nodeId,
      node: watch((options) => this.nomad.node(nodeId, { ...options, stale: true })),
      allocations: watch((options) => this.nomad.allocations(nodeId, options)),
    });
  }
}
