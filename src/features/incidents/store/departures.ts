/**
 * Lets the writer tell a client that has departed from one that has failed. It signs off for a sidecar whose machine went
 * without a shutdown, so that no reader misses the node any more. ../README.md has the reasons.
 */
import type { Logger } from "pino";
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { ConsulConnection } from "../../../agents/consul/connect.js";
import { applyInOrder, deleteOperations } from "../../../agents/consul/kv-transactions.js";
import type { NomadConnection } from "../../../agents/nomad/connect.js";
import type { Fault } from "../../../beacon/diagnosis/summary/faults.js";
import { SERVICE_NAME } from "../../../beacon/records/consul-documents.js";
import { digestPrefix, parseDigests } from "../../../beacon/records/record-digest.js";
import type { NodeState } from "../../../beacon/records/record.js";
import { DAY_MS } from "../../../base/text/time-text.js";
import type { Clock } from "../../../runtime/clock.js";
import { readRoster } from "../../../sidecar/view/roster.js";
import type { Lease } from "../lease.js";
import { DrainLog } from "./drain-log.js";
import type { RosterKeeperDeps } from "./roster-keeper.js";
import type { Observation } from "../tracker.js";

/** A client that was purged by mistake, or that a restored snapshot lacks, registers again well within this time. */
const FORGOTTEN_AFTER_MS = 300_000;
/** By default, Nomad forgets a dead client after this time. `nomad system gc` does so at once, even during an outage. */
const GONE_AFTER_MS = DAY_MS;
/** While a node has been down for that long, the writer lists all of Nomad's clients at this interval. */
const LIST_INTERVAL_MS = 30_000;
/** The peers of a node that has returned sign the end of its outage within this time. */
const RECOVERY_MS = 60_000;
/** A Nomad without a leader delays a new writer's first incidents by at most this time. */
const CATCH_UP_TIMEOUT_MS = 2_000;

type Catalog = NonNullable<Awaited<ReturnType<RosterKeeperDeps["readCatalog"]>>>;
type Faults = Pick<Observation, "present" | "ended">;

export interface LastState {
  record: Pick<NodeState, "nodeId" | "nomadNodeId" | "issuedAtMs" | "validityMs" | "isDrained">;
  key: { hex: string };
}

export interface DeparturesDeps extends Pick<RosterKeeperDeps, "readCatalog"> {
  consul: Pick<
    ConsulConnection,
    "members" | "deregisterInCatalog" | "kvGet" | "kvKeys" | "kvPut" | "kvDelete" | "kvTxn"
  >;
  nomad: Pick<NomadConnection, "drainedClients" | "clients">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  logger: Pick<Logger, "info">;
  lease: Pick<Lease, "isHeld" | "term">;
  ownClientId: () => string | undefined;
  /** Returns the node's stored state if a trusted key has signed it, even if it has expired. */
  lastStateOf: (node: string) => LastState | undefined;
}

export class Departures {
  readonly #drains: DrainLog;
  /** The nodes that the last observation has found down after a drain. */
  #goneAfterDrain = new Set<string>();
  /** The monotonic time since which each list of Nomad has lacked a client, by the client's ID. */
  #unlistedSinceMs = new Map<string, number>();
  #listedAtMs = Number.NEGATIVE_INFINITY;
  /** The keys of the predecessors whose digests have been deleted. */
  #clearedKeys = new Set<string>();
  #caughtUpTerm: number | undefined;

  constructor(private readonly deps: DeparturesDeps) {
    this.#drains = new DrainLog({ ...deps, readClientIds: (signal) => this.#readClientIds(signal) });
  }

  /** Returns the faults that no drain explains. Rejects with ConsulError. */
  async unplanned({ present, ended }: Faults, datacenter: string, signal: AbortSignal): Promise<Faults> {
    await this.#drains.load(datacenter, signal);
    await this.#catchUp();
    const planned = present.filter((fault) => this.#isPlanned(fault));
    this.#goneAfterDrain = new Set(planned.filter(isNodeDown).flatMap(({ finding }) => finding.nodes));
    return {
      present: present.filter((fault) => !planned.includes(fault)),
      ended: ended.filter((fault) => !this.#drains.explains(fault, fault.sinceMs)),
    };
  }

  /** Does nothing unless this sidecar is the writer. Rejects with ConsulError or NomadError. */
  async round(signal: AbortSignal): Promise<void> {
    const { lease, readCatalog, lastStateOf } = this.deps;
    const catalog = lease.isHeld ? await readCatalog() : undefined;
    if (catalog === undefined) {
      this.#goneAfterDrain.clear();
      return this.#unlistedSinceMs.clear();
    }
    const clientIds = new Map<string, string>();
    for (const node of catalog.sidecars.keys()) {
      const clientId = lastStateOf(node)?.record.nomadNodeId;
      if (clientId !== undefined) clientIds.set(node, clientId);
    }
    if (clientIds.size === 0) return;
    await this.#drains.update(catalog.datacenter, clientIds, signal);
    const failed = new Map([...clientIds].filter(([node]) => catalog.sidecars.get(node)?.what === "node-down"));
    const drained = [...failed.keys()].filter((node) => this.#goneAfterDrain.has(node));
    const forgotten = await this.#findForgotten(failed, clientIds, signal);
    await this.#signOff(new Set([...drained, ...forgotten]), catalog.datacenter, signal);
    await this.#clearPredecessors(catalog, signal);
  }

  /**
   * The former writer may have vanished before it could store its own drain. A new writer gets the catalog only with its
   * first observation, so its next regular round would come too late for the first incidents.
   */
  async #catchUp(): Promise<void> {
    const { term } = this.deps.lease;
    if (term === this.#caughtUpTerm) return;
    this.#caughtUpTerm = term;
    // The regular rounds log a failure, and try again.
    await this.round(AbortSignal.timeout(CATCH_UP_TIMEOUT_MS)).catch(() => {});
  }

  /** If the node has stayed, as behind a new firewall, its outage counts once the node is eligible again or an hour is over. */
  #isPlanned(fault: Fault): boolean {
    const sinceMs = this.#beginningOf(fault);
    const untilMs = isNodeDown(fault) ? sinceMs : Math.max(sinceMs, this.deps.clock.nowMs() - RECOVERY_MS);
    return this.#drains.explains(fault, sinceMs, untilMs);
  }

  /** A new writer may not know when an old outage began. It began before the node's last state expired. */
  #beginningOf({ finding: { sinceMs, nodes } }: Fault): number {
    if (sinceMs !== undefined) return sinceMs;
    const states = nodes.flatMap((node) => this.deps.lastStateOf(node)?.record ?? []);
    return Math.min(this.deps.clock.nowMs(), ...states.map(({ issuedAtMs, validityMs }) => issuedAtMs + validityMs));
  }

  /** Servers that have lost their data do not list the writer's own client either. */
  async #readClientIds(signal: AbortSignal): Promise<Set<string> | undefined> {
    const ownId = this.deps.ownClientId();
    if (ownId === undefined) return undefined;
    const ids = new Set((await this.deps.nomad.clients({ signal })).map(({ id }) => id));
    return ids.has(ownId) ? ids : undefined;
  }

  /** Both maps have the client IDs by node name. */
  async #findForgotten(
    failed: ReadonlyMap<string, string>,
    all: ReadonlyMap<string, string>,
    signal: AbortSignal,
  ): Promise<string[]> {
    const monoMs = this.deps.clock.monoMs();
    const longGone = [...failed].filter(([node]) => this.#isLongGone(node));
    if (longGone.length === 0) this.#unlistedSinceMs.clear();
    if (longGone.length === 0 || monoMs - this.#listedAtMs < LIST_INTERVAL_MS) return [];
    this.#listedAtMs = monoMs;
    const listed = await this.#readClientIds(signal);
    if (listed === undefined) return [];
    const unlisted = longGone.filter(([, id]) => !listed.has(id));
    this.#unlistedSinceMs = new Map(unlisted.map(([, id]) => [id, this.#unlistedSinceMs.get(id) ?? monoMs]));
    // A live client that Nomad does not list belongs to another Nomad cluster or region, and so could the failed ones.
    if ([...all].some(([node, id]) => !failed.has(node) && !listed.has(id))) return [];
    return unlisted
      .filter(([, id]) => monoMs - (this.#unlistedSinceMs.get(id) ?? monoMs) >= FORGOTTEN_AFTER_MS)
      .map(([node]) => node);
  }

  #isLongGone(node: string): boolean {
    const state = this.deps.lastStateOf(node);
    return state !== undefined && this.deps.clock.nowMs() - state.record.issuedAtMs >= GONE_AFTER_MS;
  }

  /** If such a node returns after all, its agent and its sidecar write everything again. */
  async #signOff(nodes: ReadonlySet<string>, datacenter: string, signal: AbortSignal): Promise<void> {
    const { consul, logger, lastStateOf } = this.deps;
    if (nodes.size === 0) return;
    const members = new Map((await consul.members({ signal })).map((member) => [member.name, member]));
    const roster = await readRoster(consul, datacenter, { signal });
    for (const node of nodes) {
      const [state, member] = [lastStateOf(node), members.get(node)];
      // An agent never learns of a member that had failed before it joined. Only the catalog has that node's failure then.
      const isFailedClient = member
        ? member.status === "failed" && member.serverId === undefined
        : roster?.servers.every((server) => server.node !== node);
      if (state === undefined || !isFailedClient) continue;
      await this.#deleteDigests(node, state, signal);
      await consul.deregisterInCatalog(node, SERVICE_NAME, { signal });
      logger.info({ departed: node }, "deregistered the sidecar of a client that has left the cluster");
    }
  }

  /** A new machine under a vanished one's name would seem to have a sidecar, so the watchdog would not report it. */
  async #clearPredecessors({ nodes, sidecars }: Catalog, signal: AbortSignal): Promise<void> {
    const cleared = new Set<string>();
    for (const { node, nodeId } of nodes) {
      const state = sidecars.has(node) ? undefined : this.deps.lastStateOf(node);
      if (state === undefined || state.record.nodeId === nodeId) continue;
      if (!this.#clearedKeys.has(state.key.hex)) await this.#deleteDigests(node, state, signal);
      cleared.add(state.key.hex);
    }
    this.#clearedKeys = cleared;
  }

  /** Peers probe a node while it has a digest. A token for one node may not delete those of others. */
  async #deleteDigests(node: string, { key }: LastState, signal: AbortSignal): Promise<void> {
    const { consul } = this.deps;
    const { value: names } = await consul.kvKeys(digestPrefix(node), { signal });
    const notOfSuccessor = names.filter((name) => key.hex.startsWith(parseDigests([name]).get(node)?.keyId ?? ""));
    await undefinedOnError("permission", applyInOrder(consul, deleteOperations(notOfSuccessor), { signal }));
  }
}

function isNodeDown({ condition }: Fault): boolean {
  return condition === "down" || condition === "cut-off";
}
