/**
 * Which node is to run a workload. Spawn and failover both ask here, and nowhere else. So this is the place to change
 * how a placement judges nodes: select() has them as they were published, before the policies rank them, and the
 * ranking after that. Each selection sees the ones before it, also those of other sidecars (reservations.ts).
 *
 * A node must be trusted, healthy in Consul and eligible in Nomad, and must satisfy the cluster's policy and the
 * request's.
 */
import { NAME_RULE } from "../../../beacon/records/record.js";
import { isTrusted, isInService, type NodeView } from "../../../beacon/trust/node-view.js";
import type { NodeRoom } from "../../../policy/evaluate/candidates.js";
import type { Decision, LeftOut, MoveReason } from "../../../policy/decide.js";
import type { SealedDecision } from "../../../policy/decision/decision-document.js";
import type { Evaluator, Limits } from "../../../policy/evaluate/evaluator.js";
import { byReason, NoMatchError, requireMatch } from "../../../policy/no-match.js";
import { warnedHosts } from "../../../policy/warned.js";
import { valueText } from "../../../policy/wording.js";
import { WasmPolicyError } from "../../../policy/wasm/wasm-host.js";
import { countedTraffic } from "./counted-traffic.js";
import type { Resources } from "../../../agents/nomad/api.js";
import { PlacementError } from "../placement-error.js";
import type { Budget, Parts } from "../parts.js";
import type { CopyStop } from "../job/client-stops.js";
import { nodeLoads, type NomadLoads } from "./node-loads.js";
import type { Driver } from "../job/reference.js";
import { Semaphore } from "../../../runtime/semaphore.js";

export interface SelectionRequest extends Resources {
  job: string;
  /** Outgoing kbit/s that it is to be promised. 0: it can run anywhere. */
  promisedKbit: number;
  /** Nothing is reserved, because the job will not be placed. */
  dryRun: boolean;
  /** `rank` after a failure: rules of the policies then only order the nodes. */
  limits?: Limits;
  move?: MoveReason;
  driver: Driver;
  /**
   * The policy of the request, beside the cluster's. It is closed after each use, so that no worker of a module waits
   * until the job has started.
   */
  policy?: Evaluator | undefined;
  /** Ports of the host that it needs. */
  hostPorts?: readonly number[];
  /** False for a node that ranks with the others but is not selected. Default: true. */
  mayTake?: (node: string) => boolean;
}

/** The node that was chosen for a job, and why. It is the same value until the job runs there. */
export interface Choice {
  node: NodeView;
  /** Of its Nomad client. */
  nomadNodeId: string;
  decision: Decision;
  /** The decision, signed. It must be kept before anything is done by it. */
  sealed: SealedDecision;
  /** How the client stops the workload if it loses the servers. Absent if a second copy may run. */
  stop?: CopyStop;
  /** Nomad has the job there. Otherwise it is only reserved. */
  isRegistered?: boolean;
}

/** What Nomad runs, and which hosts are bad, is read at most this often. What was placed since then is reserved. */
const LOADS_MS = 1_000;

export class NodeSelection {
  #nomad: { atMs: number; read: Promise<NomadLoads> } | undefined;
  #warned: { atMs: number; hosts: ReadonlyMap<string, string> } | undefined;
  /** Two queues, so that a failover does not wait behind spawns. */
  readonly #turns = { spawn: new Semaphore(1), move: new Semaphore(1) };

  constructor(
    private readonly deps: Pick<Parts, "nodes" | "nomad" | "reservations" | "decisions" | "stored" | "clock">,
  ) {}

  /**
   * The best node, which is reserved for the job. Undefined: none is left that `mayTake` allows. Selects for one spawn
   * and one move at a time. Rejects with PlacementError `no-match`, with NomadError and with ConsulError.
   */
  select(request: SelectionRequest, { signal }: Pick<Budget, "signal">): Promise<Choice | undefined> {
    return this.#turns[request.move === undefined ? "spawn" : "move"].run(async () => {
      for (;;) {
        if (signal.aborted) throw new PlacementError("unavailable", "nobody waits for it any more");
        const result = await this.#select(request, signal);
        if (result !== "outdated") return result;
      }
    });
  }

  /** `outdated`: another sidecar has placed something meanwhile. */
  async #select(request: SelectionRequest, signal: AbortSignal): Promise<Choice | undefined | "outdated"> {
    const { job, driver, cpuMhz, memoryMb, promisedKbit, limits, move, hostPorts = [], mayTake = () => true } = request;
    const { views, nomad, reserved, loads } = await this.#read(request, signal);
    // Nomad does not know that the nodes of a local cluster are one host.
    const neighbour = nomad.work?.find(
      ({ jobId, loopbackPorts }) => jobId !== job && loopbackPorts.some((port) => hostPorts.includes(port)),
    );
    if (neighbour !== undefined)
      throw new PlacementError(
        "no-match",
        `${neighbour.jobId} has the same host port, and all nodes of this local cluster share one address. Use another port, or auto`,
      );
    const unable = (view: NodeView) => problemOf(view, driver, nomad.capacities);
    const full = ({ name }: NodeView) => lackOfBandwidth(promisedKbit, loads.get(name)?.freeBandwidthKbit);
    // After a failure, work that runs with less bandwidth is better than work that does not run.
    const isWaived = limits === "rank" && views.every((view) => (unable(view) ?? full(view)) !== undefined);
    const among = new Set<string>();
    const leftOut: LeftOut[] = [];
    for (const view of views) {
      const reason = unable(view) ?? (isWaived ? undefined : full(view));
      if (reason === undefined) among.add(view.name);
      else leftOut.push({ node: view.name, reason });
    }
    if (among.size === 0)
      throw new PlacementError(
        "no-match",
        `no node can run it: ${views.length === 0 ? "this sidecar knows no node yet" : byReason(leftOut).join("; ")}`,
      );
    const from = views.find(({ name }) => name === move?.from)?.beacon;
    const { stored, clock } = this.deps;
    const traffic =
      from && (await countedTraffic(stored, clock.nowMs(), job, { node: from.record.node, publicKey: from.key.hex }));
    let made;
    try {
      made = await this.deps.decisions.make(
        {
          nodes: views,
          among,
          mayTake,
          warned: this.#warnedOf(views),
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
    const best = decision.able().find(({ node }) => mayTake(node));
    const node = views.find(({ name }) => name === best?.node);
    const nomadNodeId = node?.state?.record.nomadNodeId;
    if (node === undefined || nomadNodeId === undefined) return undefined;
    const reservation = { job, node: node.name, cpuMhz, memoryMb, promisedKbit };
    return request.dryRun || (await reserved.add(reservation)) ? { node, nomadNodeId, decision, sealed } : "outdated";
  }

  /** All nodes, and what each runs and has free for this job. */
  async #read(asked: Pick<SelectionRequest, "job" | "promisedKbit">, signal: AbortSignal) {
    const [views, nomad, reserved] = await Promise.all([
      this.deps.nodes(),
      this.#readNomad(signal),
      this.deps.reservations.read(signal),
    ]);
    return { views, nomad, reserved, loads: nodeLoads(views, asked, nomad, reserved.all) };
  }

  /** With the sidecar's own token: all requests share the answer. */
  #readNomad(signal: AbortSignal): Promise<NomadLoads> {
    const { nomad, clock } = this.deps;
    if (this.#nomad === undefined || clock.monoMs() - this.#nomad.atMs >= LOADS_MS) {
      const read = Promise.all([
        nomad.capacities({ signal }),
        nomad.reservedWork({ signal }).catch(() => undefined),
      ]).then(([capacities, work]) => ({ capacities, work }));
      this.#nomad = { atMs: clock.monoMs(), read };
      read.catch(() => (this.#nomad = undefined));
    }
    return this.#nomad.read;
  }

  /** Joining all links takes long in a large cluster, so a burst of spawns shares the answer. */
  #warnedOf(nodes: readonly NodeView[]): ReadonlyMap<string, string> {
    const { clock } = this.deps;
    if (this.#warned === undefined || clock.monoMs() - this.#warned.atMs >= LOADS_MS)
      this.#warned = { atMs: clock.monoMs(), hosts: warnedHosts(nodes, clock.nowMs()) };
    return this.#warned.hosts;
  }

  /** What a spawn would go by now, for each node. Rejects with NomadError. */
  async rooms(signal: AbortSignal): Promise<NodeRoom[]> {
    const { views, nomad, loads } = await this.#read({ job: "", promisedKbit: 0 }, signal);
    return views.map((view) => ({
      node: view.name,
      problem: problemOf(view, undefined, nomad.capacities),
      load: loads.get(view.name) ?? { jobs: [] },
    }));
  }

  /** IDs of the Nomad clients that trusted nodes sign as theirs, by node name. */
  async clients(): Promise<ReadonlyMap<string, string>> {
    const views = await this.deps.nodes();
    return new Map(
      views.flatMap(({ name, trust, state }) =>
        !isTrusted(trust) || state?.record.nomadNodeId === undefined ? [] : [[name, state.record.nomadNodeId] as const],
      ),
    );
  }
}

function lackOfBandwidth(askedKbit: number, freeKbit: number | undefined): string | undefined {
  if (askedKbit === 0 || (freeKbit !== undefined && freeKbit >= askedKbit)) return undefined;
  const asked = valueText(askedKbit, "kbps");
  return freeKbit === undefined
    ? `its free bandwidth is unknown, and ${asked} are asked for`
    : `has ${valueText(freeKbit, "kbps")} of bandwidth left, and ${asked} are asked for`;
}

/** Why the node is not even a candidate; undefined if it is one. */
function problemOf(
  view: NodeView,
  driver: Driver | undefined,
  eligible: ReadonlyMap<string, unknown>,
): string | undefined {
  const { trust, beacon, state } = view;
  if (trust === "no-sidecar") return "has no sidecar";
  if (!isTrusted(trust)) return `not trusted (${trust})`;
  if (isInService(view) !== true) return "not healthy in Consul";
  if (beacon === undefined) return "has published no beacon";
  if (state === undefined) return "has published no node record";
  if (state.record.nomadNodeId === undefined) return "its node record names no Nomad client";
  if (!eligible.has(state.record.nomadNodeId)) return "its Nomad client is not ready, not eligible, or draining";
  return driver === undefined || beacon.record.capabilities.includes(driver) ? undefined : `no driver ${driver}`;
}
