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
import { WatchedList } from "../../runtime/watched-list.js";
import { measured, type Reading, readingOf, unmeasured } from "./reading.js";

export type LocalCalls = Pick<NomadApi, "self" | "node" | "allocations" | "waitingEvaluations">;

type AllocationList = Awaited<ReturnType<NomadApi["allocations"]>>;

export interface LocalIdentity {
  /** The field is absent while no Consul agent responds. */
  consulNode?: string;
  hostname: string;
}

export interface LocalNomad {
  node: Reading<NomadNode>;
  /** The list includes allocations that have ended. */
  allocations: Reading<NodeAllocation[]>;
  /** The list has the blocked and pending evaluations for this node. */
  evaluations: Reading<NomadEvaluation[]>;
}

/** Rejects only if aborted. */
export async function readLocalNomad(
  nomad: LocalCalls,
  identity: LocalIdentity,
  options: NomadCallOptions = {},
): Promise<LocalNomad> {
  const self = await readingOf(nomad.self(options));
  if (self.value === undefined) return { node: self, allocations: self, evaluations: self };
  if (!self.value.isClient) return neither("nomad-not-a-client");

  const node = await readingOf(nomad.node(self.value.nodeId, { ...options, stale: true }));
  if (node.value === undefined) return { node, allocations: node, evaluations: node };
  if (!isThisNode(node.value, identity)) return neither("nomad-other-node", `the agent's node is ${node.value.name}`);

  const [allocations, evaluations] = await Promise.all([
    readingOf(nomad.allocations(self.value.nodeId, options)),
    readingOf(nomad.waitingEvaluations(self.value.nodeId, options)),
  ]);
  return {
    node,
    allocations: allocations.value === undefined ? allocations : complete(self.value, allocations.value),
    evaluations,
  };
}

/**
 * Returns the allocations only if the list is complete. Without `read-job`, Nomad silently omits some, which shows in
 * the client's own count. That count is read first, so that a newly placed allocation does not look hidden.
 */
function complete(
  self: NomadAgentSelf & { isClient: true },
  { value: shown, skipped = 0 }: AllocationList,
): Reading<NodeAllocation[]> {
  if (!self.aclEnabled || shown.length + skipped >= self.heldAllocations) return measured(shown);
  return unmeasured("nomad-allocations-hidden", `${self.heldAllocations} held, ${shown.length} shown`);
}

function isThisNode(node: NomadNode, identity: LocalIdentity): boolean {
  const named = node.attributes.get("unique.consul.name");
  if (named !== undefined && identity.consulNode !== undefined) return named === identity.consulNode;
  return node.attributes.get("unique.hostname") === identity.hostname;
}

function neither(reason: string, detail?: string): LocalNomad {
  const unknown = unmeasured(reason, detail);
  return { node: unknown, allocations: unknown, evaluations: unknown };
}

/** An empty list of evaluations is cached this long, because Nomad's servers scan all evaluations to find a node's. */
const EVALUATIONS_MS = 60_000;

const UNENDING = new AbortController().signal;

interface Followed {
  nodeId: string;
  node: WatchedList<NomadNode>;
  allocations: WatchedList<AllocationList>;
  /** The node was last found to have no waiting evaluations at this monotonic time. */
  noneWaitedAtMs?: number;
}

/**
 * Caches the reads that go to Nomad's servers, because every node makes them every few seconds. Blocking queries keep
 * the cache current. The local client is asked each time, and a change in its allocation count drops the cached list.
 */
export class SparingNomad implements LocalCalls {
  #followed: Followed | undefined;
  #heldAllocations: number | undefined;

  constructor(
    private readonly nomad: LocalCalls,
    private readonly clock: Pick<Clock, "monoMs" | "sleep">,
  ) {}

  async self(options?: NomadCallOptions): Promise<NomadAgentSelf> {
    const self = await this.nomad.self(options);
    const held = self.isClient ? self.heldAllocations : undefined;
    if (held !== this.#heldAllocations) this.#followed?.allocations.forget();
    this.#heldAllocations = held;
    return self;
  }

  node(nodeId: string, { signal = UNENDING }: NomadCallOptions = {}): Promise<NomadNode> {
    return this.#follow(nodeId).node.read(signal);
  }

  allocations(nodeId: string, { signal = UNENDING }: NomadCallOptions = {}): Promise<AllocationList> {
    return this.#follow(nodeId).allocations.read(signal);
  }

  async waitingEvaluations(nodeId: string, options?: NomadCallOptions): Promise<NomadEvaluation[]> {
    const followed = this.#follow(nodeId);
    if (this.clock.monoMs() - (followed.noneWaitedAtMs ?? Number.NEGATIVE_INFINITY) < EVALUATIONS_MS) return [];
    const waiting = await this.nomad.waitingEvaluations(nodeId, options);
    if (waiting.length === 0) followed.noneWaitedAtMs = this.clock.monoMs();
    return waiting;
  }

  #follow(nodeId: string): Followed {
    if (this.#followed?.nodeId === nodeId) return this.#followed;
    this.#followed?.node.forget();
    this.#followed?.allocations.forget();
    const follow = <T extends { index: string }>(ask: (options: NomadCallOptions) => Promise<T>) =>
      new WatchedList(
        async (options) => {
          const value = await ask(options);
          return { value, index: value.index };
        },
        this.clock,
        () => {},
      );
    return (this.#followed = {
      nodeId,
      node: follow((options) => this.nomad.node(nodeId, { ...options, stale: true })),
      allocations: follow((options) => this.nomad.allocations(nodeId, options)),
    });
  }
}
