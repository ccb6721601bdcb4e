/**
 * Builds the list of nodes that this sidecar serves. The first request starts the cluster watch
 * (watch/cluster/on-demand-watch.ts) and waits for it. Beacons come from the registry. States are read here: all at first, and
 * then only those of nodes that have published something.
 *
 * If Consul does not respond, the last snapshot is served, or else this node and its probe peers.
 */
import { isOwnAgentFaulty } from "../../beacon/diagnosis/causes/agent-causes.js";
import { claimsOfUntimely } from "../../beacon/diagnosis/causes/clocks.js";
import { ClusterCache } from "../../beacon/quality/cluster-cache.js";
import { type LinkView, measuredLinks } from "../../beacon/quality/links.js";
import { CONTROLLER_NODE } from "../../beacon/records/consul-documents.js";
import { isNotInFuture } from "../../beacon/records/record.js";
import {
  hasVisibleValues,
  type NodeFault,
  type NodeView,
  type DependencyOutage,
} from "../../beacon/trust/node-view.js";
import type { PinStore } from "../../beacon/trust/pins.js";
import type { Registry, SidecarNodes } from "../../beacon/trust/registry.js";
import type { OnDemandWatch } from "../watch/cluster/on-demand-watch.js";
import type { PeerRecords } from "../watch/peer-records.js";
import type { Watcher } from "../watch/cluster/watcher.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { childController } from "../../runtime/child-signal.js";
import type { Clock } from "../../runtime/clock.js";
import type { Cadence } from "../self/cadence.js";
import type { Self } from "../self/self.js";
import type { CatalogNode } from "../../agents/consul/api.js";
import { forEachConcurrently } from "../../base/for-each-concurrently.js";
import { signedStateOf, type StateResult, type StateStore } from "../watch/records/state-store.js";
import type { PeerReach } from "../probe/thread/reach-history.js";
import type { ConsulHealth } from "../self/consul-health.js";
import type { FailedAgents } from "./failed-agents.js";
import { FormerStates } from "./former-states.js";
import { type ConsulReports, judgeLiveness } from "./liveness.js";
import { type MissingNode, serverNameAt, serversMissingFromQuorum } from "./missing-nodes.js";
import type { MissingReader } from "./missing-reader.js";
import { attachSilences, type SilenceReader } from "./silence-reader.js";

interface Snapshot {
  nodes: readonly CatalogNode[];
  /** Each entry of `nodes` that has left Consul's catalog, by name, with the reason. */
  removed: ReadonlyMap<string, NodeFault>;
  missing: readonly MissingNode[];
  /** The health of each sidecar at the time of the snapshot. */
  sidecars: SidecarNodes;
  atMs: number;
}

/**
 * A request for the list of nodes waits this long for Consul if there is an older snapshot to serve instead. Clients
 * time out after 10 s.
 */
const REFRESH_TIMEOUT_MS = 2_000;
const FIRST_READ_TIMEOUT_MS = 8_000;
const CUT_OFF_TIMEOUT_MS = 500;
/** A node that has left stays listed for this long, so that it can still be looked up by name. */
const REMOVED_NODE_TTL_MS = 600_000;

const NO_SNAPSHOT: Snapshot = {
  nodes: [],
  removed: new Map(),
  missing: [],
  sidecars: new Map(),
  atMs: Number.NEGATIVE_INFINITY,
};
/** If a larger share of the nodes has changed, one read of all states is cheaper than a read for each node. */
const MAX_CHANGED_SHARE = 1 / 3;
/** All states are also reread periodically, because a change made directly in KV does not show in the catalog. */
const MIN_FULL_READ_INTERVAL_MS = 5_000;
const FULL_READ_INTERVAL_PER_NODE_MS = 1_000;
const READ_CONCURRENCY = 8;
/** For this long after Consul reports a sidecar as down, its replies to the peers' probes can overrule that report. */
const SIDECAR_DOWN_GRACE_MS = 60_000;

export interface ClusterViewDeps {
  demand: Pick<OnDemandWatch, "keepAlive">;
  watcher: Pick<Watcher, "current" | "nodes" | "takeChanged">;
  peerRecords: Pick<PeerRecords, "records" | "members">;
  missingReader: Pick<MissingReader, "read">;
  registry: Registry;
  pins: PinStore;
  states: StateStore;
  silences?: Pick<SilenceReader, "current" | "refresh">;
  failedAgents?: Pick<FailedAgents, "mark">;
  clock: Clock;
  self: Pick<Self, "node" | "joined" | "newest" | "steppedDown"> & { cadence: Pick<Cadence, "catalogReadMs"> };
  consulHealth: Pick<ConsulHealth, "isCatalogCurrent" | "poll" | "outages" | "wroteAtMs">;
  reach: () => ReadonlyMap<string, PeerReach>;
  /** The signal aborts when the sidecar stops. */
  signal: AbortSignal;
  /** Gets the error of each failed read, and undefined for each successful one. */
  onRead: (error: unknown) => void;
  /** Gets the nodes that have left Consul's catalog since the previous read. */
  onRemoved: (nodes: readonly string[]) => void;
  /** Returns the nodes of other clusters, which are listed after the local ones. */
  federated?: (local: readonly NodeView[]) => NodeView[];
  warnings?: (() => string[]) | undefined;
  /** Returns the views with each node's reputation added. */
  score: (views: NodeView[]) => NodeView[];
}

export class ClusterView {
  /** Callers of `list` get the links and reputations of the nodes from this cache instead of computing them again. */
  readonly cache = new ClusterCache();
  #snapshot = NO_SNAPSHOT;
  readonly #formerStates = new FormerStates();
  /** Aborts when the read ends. The first read can last as long as an outage, and a promise would keep every waiter. */
  #pendingRead: AbortSignal | undefined;
  /** A listing has waited for the first read, and had to go on without it. */
  #isFirstReadOverdue = false;
  /** All states were last read at this monotonic time. */
  #fullReadAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: ClusterViewDeps) {}

  /** Lists all nodes, and starts the cluster watch if it is not running. Does not reject if Consul fails. */
  list(): Promise<NodeView[]> {
    this.deps.demand.keepAlive();
    return this.#list();
  }

  /**
   * Works like `list`, for people and their programs. Returns undefined while the sidecar is starting, because a part
   * of the cluster would pass for all of it. If an outage or a problem delays the start, that is reported instead.
   */
  async listIfStarted(): Promise<NodeView[] | undefined> {
    const nodes = await this.list();
    const { node, joined, newest, steppedDown } = this.deps.self;
    const lacksOwnRecord = newest === undefined && !steppedDown && node?.node !== CONTROLLER_NODE;
    const isStarting = lacksOwnRecord || (joined && this.#snapshot === NO_SNAPSHOT);
    return isStarting && this.outages().length === 0 ? undefined : nodes;
  }

  /** Lists all nodes if the cluster watch is already running, without keeping it alive. Otherwise returns undefined. */
  async peek(): Promise<NodeView[] | undefined> {
    return this.#snapshot === NO_SNAPSHOT ? undefined : this.#list();
  }

  async #list(): Promise<NodeView[]> {
    const { node: self, joined } = this.deps.self;
    if (self === undefined) return [];
    if (joined) await this.#refresh(self.datacenter);
    const { registry, pins, clock, reach, peerRecords } = this.deps;
    const { removed, missing } = this.#snapshot;
    const nodes =
      this.#snapshot === NO_SNAPSHOT ? peerRecords.records().map(({ record }) => record) : this.#snapshot.nodes;
    const others = joined ? nodes.filter(({ node }) => node !== self.node) : [];
    const { isCatalogCurrent, wroteAtMs } = this.deps.consulHealth;
    const views = buildNodeViews({
      own: self.node,
      nodes: self.node === CONTROLLER_NODE ? others : [self, ...others],
      removed,
      missing,
      isCatalogCurrent,
      reach: reach(),
      registry,
      pins,
      states: { get: (node) => this.#stateOf(node) },
      clock,
    });
    if (isCatalogCurrent) await this.deps.failedAgents?.mark(views);
    attachSilences(views, this.deps.silences?.current ?? [], this.#snapshot.nodes);
    const formerStates = this.#formerStates.update(views, clock.nowMs());
    const own = views.find(({ name }) => name === self.node);
    if (own !== undefined && formerStates.length > 0) own.formerStates = formerStates;
    if (own !== undefined && wroteAtMs !== undefined) own.wroteAtMs = wroteAtMs;
    const local = this.deps.score(views);
    const federated = this.deps.federated?.(local) ?? [];
    return federated.length === 0 ? local : [...local, ...federated];
  }

  /** The time since the nodes' states were last read. It is infinite before the first read. */
  get readAgeMs(): number {
    return this.deps.clock.monoMs() - this.#snapshot.atMs;
  }

  /** Drops the snapshot. Call it when the cluster watch stops. */
  forget(): void {
    this.#snapshot = NO_SNAPSHOT;
    this.#isFirstReadOverdue = false;
    this.#fullReadAtMs = Number.NEGATIVE_INFINITY;
  }

  outages(): DependencyOutage[] {
    const { consulHealth, peerRecords } = this.deps;
    return consulHealth.outages().map((outage) => {
      if (outage.source === "this-host" || outage.reason === "refused") return outage;
      const downServers = serversMissingFromQuorum(peerRecords.members);
      const leader = outage.leader && serverNameAt(outage.leader, peerRecords.members);
      return { ...(downServers.length > 0 && { downServers }), ...outage, ...(leader && { leader }) };
    });
  }

  warnings(): string[] {
    return this.deps.warnings?.() ?? [];
  }

  async #refresh(datacenter: string): Promise<void> {
    const { clock, self } = this.deps;
    if (clock.monoMs() - this.#snapshot.atMs < self.cadence.catalogReadMs) return;
    this.#pendingRead ??= this.#startRead(datacenter);
    const { consulHealth, signal } = this.deps;
    const isInVain = consulHealth.outages().some((outage) => this.#isFirstReadOverdue || isCutOff(outage));
    const firstWaitMs = isInVain ? CUT_OFF_TIMEOUT_MS : FIRST_READ_TIMEOUT_MS;
    const waitMs =
      this.#snapshot.atMs === Number.NEGATIVE_INFINITY
        ? firstWaitMs
        : consulHealth.isCatalogCurrent
          ? REFRESH_TIMEOUT_MS
          : 0;
    // Consul's health is polled in parallel, so that a request that times out can name the dependency that is down.
    void consulHealth.poll(signal);
    await clock.sleep(waitMs, this.#pendingRead);
    this.#isFirstReadOverdue = this.#snapshot === NO_SNAPSHOT;
  }

  #startRead(datacenter: string): AbortSignal {
    const { onRead } = this.deps;
    const ended = childController(undefined);
    void this.#read(datacenter)
      .then(() => onRead(undefined), onRead)
      .finally(() => {
        this.#pendingRead = undefined;
        ended.abort();
      });
    return ended.signal;
  }

  /** Returns a node's state. For this node it prefers the one in memory, which is newer and does not need Consul. */
  #stateOf(node: string): StateResult | undefined {
    const { states, self } = this.deps;
    const stored = states.get(node);
    if (node !== self.node?.node || self.newest === undefined || self.steppedDown) return stored;
    return omitUndefined({ ok: true as const, verified: self.newest.state, knownUntilMs: stored?.knownUntilMs });
  }

  async #read(datacenter: string): Promise<void> {
    const { watcher, states, silences, clock, registry, consulHealth, missingReader, signal } = this.deps;
    await Promise.all([watcher.current(), silences?.refresh(datacenter, signal)]);
    const listed = await watcher.nodes();
    const before = this.#snapshot;
    const options = { consistency: "stale" } as const;
    // Without a leader, it can be this node that is cut off from the servers.
    const missing = consulHealth.isCatalogCurrent
      ? await missingReader.read(listed, datacenter, { signal, ...options })
      : before.missing;
    const gone = unlistedNodes(missing, listed, datacenter);
    const nodes = [...listed, ...gone];
    const justGone = gone.filter(({ node }) => before.missing.every((known) => known.node !== node));
    const changed = new Set([...watcher.takeChanged(), ...justGone.map(({ node }) => node)]);
    const fullReadAtMs = this.#fullReadAtMs;
    // If this read fails, the next one reads all states.
    this.#fullReadAtMs = Number.NEGATIVE_INFINITY;
    const isIncremental =
      clock.monoMs() - fullReadAtMs <
        Math.max(MIN_FULL_READ_INTERVAL_MS, nodes.length * FULL_READ_INTERVAL_PER_NODE_MS) &&
      changed.size <= Math.max(1, nodes.length * MAX_CHANGED_SHARE);
    if (isIncremental)
      await forEachConcurrently(changed, READ_CONCURRENCY, (node) => states.readNode(node, datacenter, options));
    else await states.read(datacenter, { ...options, only: new Set(nodes.map(({ node }) => node)) });
    if (this.#snapshot !== before) return; // `forget` was called during the read.
    this.#fullReadAtMs = isIncremental ? fullReadAtMs : clock.monoMs();
    this.#snapshot = {
      ...this.#addRemovedNodes(
        listed,
        gone.filter((node) => isConfirmed(node, states)),
      ),
      missing,
      sidecars: registry.sidecars ?? new Map(),
      atMs: clock.monoMs(),
    };
  }

  /**
   * Returns the nodes in the catalog together with those that have recently left it. Those in `dead` are down, and
   * any other counts as removed.
   */
  #addRemovedNodes(listed: readonly CatalogNode[], dead: readonly CatalogNode[]): Pick<Snapshot, "nodes" | "removed"> {
    const { nodes, removed: before, sidecars } = this.#snapshot;
    const nowMs = this.deps.clock.nowMs();
    const present = new Set([...listed, ...dead].map(({ node }) => node));
    const left = nodes.filter(({ node }) => !present.has(node));
    const faultOf = (node: string, now: NodeFault): [string, NodeFault] => {
      const known = before.get(node) ?? sidecars.get(node);
      return [node, known?.what === now.what ? known : now];
    };
    const removed = new Map([
      ...dead.map(({ node }) => faultOf(node, { what: "node-down" })),
      ...left.map(({ node }) => faultOf(node, { what: "removed", sinceMs: nowMs })),
    ]);
    const newlyRemoved = nodes.filter(({ node }) => removed.has(node) && !before.has(node));
    if (newlyRemoved.length > 0) this.deps.onRemoved(newlyRemoved.map(({ node }) => node));
    const shown = left.filter(({ node }) => {
      const { sinceMs = 0 } = removed.get(node) ?? {};
      return nowMs - sinceMs < REMOVED_NODE_TTL_MS && isNotInFuture(sinceMs, nowMs);
    });
    return { nodes: [...listed, ...dead, ...shown], removed };
  }
}

/**
 * `buildNodeViews` combines this information on the cluster into one view for each node. Both the sidecar and the CLI
 * supply it.
 */
export interface NodeViewSources extends Omit<ConsulReports, "sidecars"> {
  nodes: readonly CatalogNode[];
  /** The results of the local node's probes, keyed by the peer's public key. */
  reach?: ReadonlyMap<string, PeerReach>;
  registry: Registry;
  pins: Pick<PinStore, "rotationsOf">;
  states: Pick<StateStore, "get">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

/** Returns the missing nodes that Consul's catalog does not have. It drops a dead server after about 10 s. */
export function unlistedNodes(missing: readonly MissingNode[], listed: readonly CatalogNode[], datacenter: string) {
  return missing
    .filter(({ node }) => listed.every((other) => other.node !== node))
    .map((node) => ({ datacenter, ...node }));
}

/** The roster alone does not make a client count as down. Its own state must be in KV, even if it has expired. */
export function isConfirmed({ node, fault }: MissingNode, states: Pick<StateStore, "get">): boolean {
  return fault.failureTolerance !== undefined || states.get(node) !== undefined;
}

/** Returns true if waiting for a read is in vain. Servers without a leader still serve stale reads. */
function isCutOff(outage: DependencyOutage): boolean {
  const isUnresponsive = outage.reason === "no-answer" && outage.source !== "consul-catalog";
  return isOwnAgentFaulty(outage) || (isUnresponsive && outage.forMs > FIRST_READ_TIMEOUT_MS);
}

/** Returns one view for each Consul node, sorted by name. */
export function buildNodeViews(inputs: NodeViewSources): NodeView[] {
  const views = [...inputs.nodes].sort((a, b) => (a.node < b.node ? -1 : 1)).map((node) => buildNodeView(node, inputs));
  const repliesHere = (node: string) => reachOf(node, inputs)?.answeredAtMs !== undefined;
  preferProbeReplies(views, inputs.clock.nowMs(), repliesHere);
  return views;
}

function reachOf(node: string, { registry, states, reach }: NodeViewSources): PeerReach | undefined {
  const state = states.get(node);
  const { key } = registry.byNode(node)?.verified ?? (state?.ok === true ? state.verified : {});
  return key && reach?.get(key.hex);
}

function buildNodeView(node: CatalogNode, inputs: NodeViewSources): NodeView {
  const state = inputs.states.get(node.node);
  const view: NodeView = {
    name: node.node,
    id: node.nodeId,
    address: node.address,
    datacenter: node.datacenter,
    ...inputs.registry.trustOf(node.node, inputs.clock.monoMs(), state),
  };
  if (state?.knownUntilMs !== undefined) view.knownUntilMs = state.knownUntilMs;
  const entry = inputs.registry.byNode(node.node);
  const reports = { sidecars: inputs.registry.sidecars, ...inputs };
  const liveness = judgeLiveness(node.node, reports, reachOf(node.node, inputs));
  Object.assign(view, liveness, node.node === inputs.own && { alive: true });
  if (view.fault !== undefined && hasLeftAsPlanned(view.fault, state, inputs.registry))
    view.fault = { ...view.fault, isMaintenance: true, isDrained: true };
  const signed = state?.ok === true && view.trust !== "expired" ? undefined : signedStateOf(state);
  const untimely = signed && inputs.registry.knowsKey(signed) ? signed.record : undefined;
  const claims = untimely === undefined ? [] : claimsOfUntimely(untimely, inputs.clock.nowMs());
  if (claims.length > 0) view.untimelyClaims = claims;
  const presumedZone = untimely?.zone ?? node.nodeMeta?.["zone"];
  if (presumedZone) view.presumedZone = presumedZone;
  if (entry === undefined || !hasVisibleValues(view.trust)) return view;
  view.beacon = entry.verified;
  const rotations = inputs.pins.rotationsOf(node.node, node.datacenter);
  if (rotations.at(-1)?.newKey === entry.verified.key.hex) view.rotations = rotations;
  if (state?.ok === true && state.verified.key.hex === entry.verified.key.hex) view.state = state.verified;
  return view;
}

/** The state of a drained node that was switched off expires, and still says why the node is gone. */
function hasLeftAsPlanned(fault: NodeFault, state: StateResult | undefined, registry: Registry): boolean {
  const signed = signedStateOf(state);
  if (signed?.record.isDrained !== true || fault.failureTolerance !== undefined) return false;
  return ["node-down", "agent-down", "sidecar-down"].includes(fault.what) && registry.knowsKey(signed);
}

/**
 * Downgrades "sidecar-down" to "unhealthy" in its first minute if the sidecar still replies to all peers' probes. A
 * Consul agent that has stalled needs a moment to see its sidecar's TTL pass again. With ACLs, the death of a server
 * stalls the agents that used it, so a reader that has not seen the check fail counts the minute from that death.
 * The peers' reports expire while Consul has no quorum, so a reply to the reader's own probes counts as well.
 */
export function preferProbeReplies(
  views: readonly NodeView[],
  nowMs: number,
  repliesHere: (node: string) => boolean = () => false,
): void {
  let links: readonly LinkView[] | undefined;
  const deadServers = views.filter(({ fault }) => fault?.failureTolerance !== undefined);
  const serverDiedAtMs = Math.max(0, ...deadServers.map(({ fault }) => fault?.sinceMs ?? nowMs));
  for (const view of views) {
    const { name, fault } = view;
    if (fault?.what !== "sidecar-down" || fault.isSilent) continue;
    if (nowMs - (fault.sinceMs ?? serverDiedAtMs) > SIDECAR_DOWN_GRACE_MS) continue;
    links ??= measuredLinks(views, nowMs);
    const reports = links.flatMap(({ a, b, fromA, fromB }) =>
      a.name === name ? (fromB?.report ?? []) : b.name === name ? (fromA?.report ?? []) : [],
    );
    const reportedFaults = reports.flatMap(({ sent, faults }) => (sent > 0 && faults !== undefined ? [faults] : []));
    const isSilent = reportedFaults.flat().some(({ what, untilMs }) => what === "no-answer" && untilMs === undefined);
    if ((reportedFaults.length > 0 || repliesHere(name)) && !isSilent) view.fault = { ...fault, what: "unhealthy" };
  }
}
