/**
 * Selects the node for a workload. Spawn and failover both call select(), so this is the one place to change how
 * placement judges nodes, before or after the policies rank them. Each selection takes earlier ones into account,
 * including those of other sidecars (reservations.ts).
 *
 * A node must be trusted, healthy in Consul and eligible in Nomad, and must satisfy the cluster's policy and the
 * request's.
 */
import pLimit from "p-limit";
import type { ClusterCache } from "../../../beacon/quality/cluster-cache.js";
import { NAME_RULE } from "../../../beacon/records/record.js";
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import type { NodeAvailability } from "../../../policy/evaluate/candidates.js";
import type { Decision, LeftOutNode, MoveReason, WarnedNodes } from "../../../policy/decide.js";
import type { SealedDecision } from "../../../policy/decision/decision-document.js";
import type { Evaluator, LimitMode } from "../../../policy/evaluate/evaluator.js";
import { linesByReason, NoMatchError, requireMatch } from "../../../policy/explain/no-match.js";
import { warningsByCause } from "../../../policy/node-warnings.js";
import { valueText } from "../../../policy/wording.js";
import { WasmPolicyError } from "../../../policy/wasm/wasm-host.js";
import type { Clock } from "../../../runtime/clock.js";
import { readMeasuredTraffic } from "./measured-traffic.js";
import type { Resources, NomadJobs } from "../../../agents/nomad/api.js";
import { PlacementError } from "../../placement/placement-error.js";
import type { Deadline } from "../deadline.js";
import type { StopOnDisconnect } from "../job/client-stops.js";
import type { Decisions } from "../../placement/policies/decisions.js";
import {
  availabilityOf,
  exclusionReason,
  nodeLoads,
  type NomadResourceUsage,
  readResourceUsage,
} from "./node-loads.js";
import type { Driver } from "../job/reference.js";
import type { ReservationStore } from "./reservations.js";
import type { StoredTraffic } from "../../placement/stored-records.js";

export interface SelectionRequest extends Resources {
  job: string;
  /** The outgoing bandwidth to reserve for the job, in kbit/s. 0 reserves none. */
  promisedKbit: number;
  /** A dry run reserves nothing, because the job will not be placed. */
  dryRun: boolean;
  /** A failover passes `rank`, which turns the policies' limits into preferences. */
  limits?: LimitMode;
  move?: MoveReason;
  driver: Driver;
  /**
   * The request's policy applies in addition to the cluster's. It is closed after each use, so that the worker thread
   * of a WebAssembly policy does not idle until the job has started.
   */
  policy?: Evaluator | undefined;
  /** The job needs these static ports on the host. */
  hostPorts?: readonly number[];
  /**
   * Returns false for a node that should appear in the ranking but must not be selected. By default, every node is
   * allowed.
   */
  mayTake?: (node: string) => boolean;
}

/**
 * Describes the node that was chosen for a job, and the decision behind it. Later steps of the placement set `stop` and
 * `isRegistered`.
 */
export interface NodeChoice {
  node: NodeView;
  /** The ID of the node's Nomad client. */
  nomadNodeId: string;
  decision: Decision;
  /** The signed decision must be stored in KV before anything acts on it. */
  sealed: SealedDecision;
  /**
   * How the Nomad client stops the workload if it loses contact with Nomad's servers. It is absent if the workload may
   * run twice during a move.
   */
  stop?: StopOnDisconnect;
  /** True once Nomad has the job for this node. Until then the node is only reserved. */
  isRegistered?: boolean;
}

/**
 * Nomad's allocations and the list of faulty nodes are cached for this long. Placements made in the meantime still
 * count, through their reservations in KV.
 */
const CACHE_TTL_MS = 1_000;

export interface NodeSelectionDeps {
  /** Lists the nodes of this cluster, without those of federated clusters. */
  nodes: () => Promise<NodeView[]>;
  cache?: ClusterCache;
  nomad: Pick<NomadJobs, "capacities" | "reservedWork">;
  reservations: Pick<ReservationStore, "read">;
  decisions: Pick<Decisions, "make">;
  stored: StoredTraffic;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

export class NodeSelection {
  #nomadLoadsCache: { atMs: number; read: Promise<NomadResourceUsage> } | undefined;
  #warnedNodesCache: { atMs: number; hosts: WarnedNodes } | undefined;
  /** Spawns and moves have separate mutexes, so that a failover does not wait behind spawns. */
  readonly #mutexes = { spawn: pLimit(1), move: pLimit(1) };

  constructor(private readonly deps: NodeSelectionDeps) {}

  /**
   * Selects the best node and reserves it for the job. Resolves with undefined if `mayTake` allows none of the matching
   * nodes. Rejects with PlacementError `no-match`, NomadError or ConsulError.
   */
  select(request: SelectionRequest, { signal }: Pick<Deadline, "signal">): Promise<NodeChoice | undefined> {
    return this.#mutexes[request.move === undefined ? "spawn" : "move"](async () => {
      for (;;) {
        if (signal.aborted)
          throw new PlacementError("unavailable", "the request was cancelled or timed out before a node was selected");
        const result = await this.#trySelect(request, signal);
        if (result !== "outdated") return result;
      }
    });
  }

  /**
   * Resolves with `outdated` if another sidecar has made a reservation in the meantime, so the caller must try again.
   */
  async #trySelect(request: SelectionRequest, signal: AbortSignal): Promise<NodeChoice | undefined | "outdated"> {
    const { job, driver, cpuMhz, memoryMb, promisedKbit, limits, move, hostPorts = [], mayTake = () => true } = request;
    const { views, nomad, reserved } = await this.#readCluster(signal);
    const loads = nodeLoads(views, request, nomad, reserved.all);
    // The nodes of a local test cluster share one host and its ports, so Nomad cannot detect their port conflicts.
    const portConflict = nomad.work?.find(
      ({ jobId, loopbackPorts }) => jobId !== job && loopbackPorts.some((port) => hostPorts.includes(port)),
    );
    if (portConflict !== undefined)
      throw new PlacementError(
        "no-match",
        `${portConflict.jobId} has the same host port, and all nodes of this local cluster share one address. Use another port, or auto`,
      );
    const unable = (view: NodeView) => exclusionReason(view, driver, nomad.capacities);
    const full = ({ name }: NodeView) => describeBandwidthShortage(promisedKbit, loads.get(name)?.freeBandwidthKbit);
    // In a failover the bandwidth requirement is waived if no node meets it: running slowly is better than not running.
    const isWaived = limits === "rank" && views.every((view) => (unable(view) ?? full(view)) !== undefined);
    const among = new Set<string>();
    const leftOut: LeftOutNode[] = [];
    for (const view of views) {
      const reason = unable(view) ?? (isWaived ? undefined : full(view));
      if (reason === undefined) among.add(view.name);
      else leftOut.push({ node: view.name, reason });
    }
    if (among.size === 0)
      throw new PlacementError(
        "no-match",
        `no node can run it: ${views.length === 0 ? "this sidecar has not discovered any nodes yet" : linesByReason(leftOut).join("; ")}`,
      );
    const from = views.find(({ name }) => name === move?.from)?.beacon;
    const { stored, clock } = this.deps;
    const traffic =
      from &&
      (await readMeasuredTraffic(stored, clock.nowMs(), job, { node: from.record.node, publicKey: from.key.hex }));
    let made;
    try {
      made = await this.deps.decisions.make(
        {
          nodes: views,
          among,
          mayTake,
          warned: this.#warnedNodes(views),
          spawn: request.policy,
          loads,
          request: { job, limits, move, leftOut: leftOut.filter(({ node }) => NAME_RULE.test(node)), traffic },
        },
        { signal },
      );
      requireMatch(made.decision);
    } catch (error) {
      // If a policy module fails, no node satisfies it.
      if (!(error instanceof NoMatchError || error instanceof WasmPolicyError)) throw error;
      throw new PlacementError("no-match", error.message, { cause: error });
    } finally {
      await request.policy?.close?.();
    }
    const { decision, sealed } = made;
    const best = decision.usable().find(({ node }) => mayTake(node));
    const node = views.find(({ name }) => name === best?.node);
    const nomadNodeId = node?.state?.record.nomadNodeId;
    if (node === undefined || nomadNodeId === undefined) return undefined;
    const reservation = { job, node: node.name, cpuMhz, memoryMb, promisedKbit };
    return request.dryRun || (await reserved.add(reservation)) ? { node, nomadNodeId, decision, sealed } : "outdated";
  }

  async #readCluster(signal: AbortSignal) {
    const [views, nomad, reserved] = await Promise.all([
      this.deps.nodes(),
      this.#readNomadLoads(signal),
      this.deps.reservations.read(signal),
    ]);
    return { views, nomad, reserved };
  }

  /** Reads with the sidecar's own Nomad token, because all requests share the cached result. */
  #readNomadLoads(signal: AbortSignal): Promise<NomadResourceUsage> {
    const { nomad, clock } = this.deps;
    if (this.#nomadLoadsCache === undefined || clock.monoMs() - this.#nomadLoadsCache.atMs >= CACHE_TTL_MS) {
      const read = readResourceUsage(nomad, signal);
      this.#nomadLoadsCache = { atMs: clock.monoMs(), read };
      read.catch(() => (this.#nomadLoadsCache = undefined));
    }
    return this.#nomadLoadsCache.read;
  }

  /** The result is cached, because the diagnosis is slow in a large cluster. */
  #warnedNodes(nodes: readonly NodeView[]): WarnedNodes {
    const { clock } = this.deps;
    if (this.#warnedNodesCache === undefined || clock.monoMs() - this.#warnedNodesCache.atMs >= CACHE_TTL_MS)
      this.#warnedNodesCache = {
        atMs: clock.monoMs(),
        hosts: warningsByCause(nodes, clock.nowMs(), this.deps.cache),
      };
    return this.#warnedNodesCache.hosts;
  }

  /** Returns each node's load and availability as a spawn would see them now. Rejects with NomadError. */
  async freeCapacity(signal: AbortSignal): Promise<NodeAvailability[]> {
    const { views, nomad, reserved } = await this.#readCluster(signal);
    return availabilityOf(views, nomad, reserved.all);
  }

  /** Returns, by node name, the Nomad client ID that each trusted node reports in its signed record. */
  async nomadClientIds(): Promise<ReadonlyMap<string, string>> {
    const views = await this.deps.nodes();
    return new Map(
      views.flatMap(({ name, trust, state }) =>
        !isTrusted(trust) || state?.record.nomadNodeId === undefined ? [] : [[name, state.record.nomadNodeId] as const],
      ),
    );
  }
}

function describeBandwidthShortage(requestedKbit: number, freeKbit: number | undefined): string | undefined {
  if (requestedKbit === 0 || (freeKbit !== undefined && freeKbit >= requestedKbit)) return undefined;
  const requested = valueText(requestedKbit, "kbps");
  return freeKbit === undefined
    ? `its free bandwidth is unknown, and the workload requests ${requested}`
    : `has ${valueText(freeKbit, "kbps")} of bandwidth left, and the workload requests ${requested}`;
}
