/**
 * The cluster as this sidecar shows it. The first question makes the watcher read it (watch/audience.ts), and waits for
 * that. Beacons come from the registry, which the watcher fills. States come from their store, which is fed here: all at
 * first, then those of the nodes that wrote something. If Consul does not answer, the last answer is shown; without any,
 * this node and its peers are. `sources` names what does not answer.
 */
import { ClusterCache } from "../../beacon/quality/cluster-cache.js";
import { type LinkView, measuredLinks } from "../../beacon/quality/links.js";
import { isPast } from "../../beacon/records/record.js";
import { isShown, type NodeFault, type NodeView, type DependencyOutage } from "../../beacon/trust/node-view.js";
import type { PinStore } from "../../beacon/trust/pins.js";
import type { Registry, SidecarNodes } from "../../beacon/trust/registry.js";
import type { OnDemandWatch } from "../watch/on-demand-watch.js";
import type { PeerRecords } from "../watch/peer-records.js";
import type { Watcher } from "../watch/watcher.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import type { Clock } from "../../runtime/clock.js";
import { isLoopback } from "../../runtime/loopback.js";
import type { Cadence } from "../self/cadence.js";
import type { Self } from "../self/self.js";
import type { CatalogNode } from "../../agents/consul/api.js";
import { forEachOf } from "../../agents/for-each-of.js";
import type { StateStore, StateResult } from "../watch/state-store.js";
import type { PeerReach } from "../probe/links/reach-history.js";
import type { ConsulHealth } from "../self/consul-health.js";
import { FormerStates } from "./former-states.js";

interface Snapshot {
  nodes: readonly CatalogNode[];
  /** Those of `nodes` that Consul no longer lists. */
  removed: ReadonlyMap<string, NodeFault>;
  /** What was wrong with them then. */
  sidecars: SidecarNodes;
  atMs: number;
}

/** How long a listing waits for Consul if there is an earlier answer, and if there is none. Clients wait 10 s. */
const WAIT_MS = 2_000;
const FIRST_WAIT_MS = 8_000;
/** A host that left can still be found by name. */
const REMOVED_SHOWN_MS = 600_000;

const NOTHING: Snapshot = {
  nodes: [],
  removed: new Map(),
  sidecars: new Map(),
  atMs: Number.NEGATIVE_INFINITY,
};
/** If more of the nodes wrote something, all states are read at once. An eighth write between two states of a page. */
const MANY = 1 / 3;
/** They are also read again after this time, because anybody may have changed one in KV. */
const ALL_MIN_MS = 5_000;
const ALL_PER_NODE_MS = 1_000;
const READS_AT_ONCE = 8;
/** For how long Consul alone is not believed that a sidecar is down. */
const BELIEVED_MS = 60_000;

export class ClusterView {
  /** Users of a listing get its links and reputations from this cache instead of computing them again. */
  readonly cache = new ClusterCache();
  #snapshot = NOTHING;
  readonly #former = new FormerStates();
  #reading: Promise<void> | undefined;
  /** When all states were read last. */
  #allReadMs = Number.NEGATIVE_INFINITY;

  constructor(
    private readonly deps: {
      audience: Pick<OnDemandWatch, "ask">;
      watcher: Pick<Watcher, "current" | "nodes" | "takeChanged">;
      peerRecords: Pick<PeerRecords, "records" | "servers">;
      registry: Registry;
      pins: PinStore;
      states: StateStore;
      clock: Clock;
      self: Pick<Self, "node" | "joined" | "newest" | "steppedDown"> & { cadence: Pick<Cadence, "catalogReadMs"> };
      sources: Pick<ConsulHealth, "knowsNodes" | "look" | "silent">;
      reach: () => ReadonlyMap<string, PeerReach>;
      /** Ends the reads that are under way. */
      signal: AbortSignal;
      /** Called after each read: undefined, or why it failed. */
      onRead: (error: unknown) => void;
      /** Nodes that Consul's catalog had at the read before. */
      onRemoved: (nodes: readonly string[]) => void;
      /** Nodes of other clusters, shown after the local ones. */
      federated?: (local: readonly NodeView[]) => NodeView[];
      /** The same views with the score of each node. */
      score: (views: NodeView[]) => NodeView[];
    },
  ) {}

  /** Does not reject if Consul fails. */
  list(): Promise<NodeView[]> {
    this.deps.audience.ask();
    return this.#list();
  }

  /** The same, if the cluster is read already because others ask for it. */
  async peek(): Promise<NodeView[] | undefined> {
    return this.#snapshot === NOTHING ? undefined : this.#list();
  }

  async #list(): Promise<NodeView[]> {
    const { node: self, joined } = this.deps.self;
    if (self === undefined) return [];
    if (joined) await this.#refresh(self.datacenter);
    const { registry, pins, clock, reach, peerRecords } = this.deps;
    const { removed } = this.#snapshot;
    const nodes = this.#snapshot === NOTHING ? peerRecords.records().map(({ record }) => record) : this.#snapshot.nodes;
    const others = joined ? nodes.filter(({ node }) => node !== self.node) : [];
    const { knowsNodes } = this.deps.sources;
    const views = viewsOf({
      own: self.node,
      nodes: [self, ...others],
      removed,
      knowsNodes,
      reach: reach(),
      registry,
      pins,
      states: { get: (node) => this.#stateOf(node) },
      clock,
    });
    const formerStates = this.#former.update(views, clock.nowMs());
    const own = views.find(({ name }) => name === self.node);
    if (own !== undefined && formerStates.length > 0) own.formerStates = formerStates;
    const local = this.deps.score(views);
    const federated = this.deps.federated?.(local) ?? [];
    return federated.length === 0 ? local : [...local, ...federated];
  }

  /** Nobody asks any more. */
  forget(): void {
    this.#snapshot = NOTHING;
    this.#allReadMs = Number.NEGATIVE_INFINITY;
  }

  silent(): DependencyOutage[] {
    return this.deps.sources.silent();
  }

  async #refresh(datacenter: string): Promise<void> {
    const { clock, self, onRead } = this.deps;
    if (clock.monoMs() - this.#snapshot.atMs < self.cadence.catalogReadMs) return;
    this.#reading ??= this.#read(datacenter)
      .then(() => onRead(undefined), onRead)
      .finally(() => (this.#reading = undefined));
    const over = new AbortController();
    const { sources, signal } = this.deps;
    const waitMs = this.#snapshot.atMs === Number.NEGATIVE_INFINITY ? FIRST_WAIT_MS : sources.knowsNodes ? WAIT_MS : 0;
    // So that a listing without an answer can name what does not answer.
    void sources.look(signal);
    await Promise.race([this.#reading, clock.sleep(waitMs, over.signal)]);
    over.abort();
  }

  /** This node's own is newer than the one in KV, and the only one without Consul. */
  #stateOf(node: string): StateResult | undefined {
    const { states, self } = this.deps;
    const stored = states.get(node);
    if (node !== self.node?.node || self.newest === undefined || self.steppedDown) return stored;
    return omitUndefined({ ok: true as const, verified: self.newest.state, knownUntilMs: stored?.knownUntilMs });
  }

  async #read(datacenter: string): Promise<void> {
    const { watcher, states, clock, registry } = this.deps;
    await watcher.current();
    const listed = await watcher.nodes();
    const gone = this.#goneServers(listed, datacenter);
    const nodes = [...listed, ...gone];
    const before = this.#snapshot;
    const hasState = ({ node }: CatalogNode): boolean => states.get(node) !== undefined;
    const justGone = gone.filter((server) => hasState(server) && !before.removed.has(server.node));
    const changed = new Set([...watcher.takeChanged(), ...justGone.map(({ node }) => node)]);
    const allReadMs = this.#allReadMs;
    // If this read fails, the next one is of all.
    this.#allReadMs = Number.NEGATIVE_INFINITY;
    const options = { consistency: "stale" } as const;
    const isFresh =
      clock.monoMs() - allReadMs < Math.max(ALL_MIN_MS, nodes.length * ALL_PER_NODE_MS) &&
      changed.size <= Math.max(1, nodes.length * MANY);
    if (isFresh) await forEachOf(changed, READS_AT_ONCE, (node) => states.readNode(node, datacenter, options));
    else await states.read(datacenter, { ...options, only: new Set(nodes.map(({ node }) => node)) });
    if (this.#snapshot !== before) return; // forgotten meanwhile
    this.#allReadMs = isFresh ? allReadMs : clock.monoMs();
    this.#snapshot = {
      ...this.#withRemoved(listed, gone.filter(hasState)),
      sidecars: registry.sidecars ?? new Map(),
      atMs: clock.monoMs(),
    };
  }

  /**
   * Consul removes a dead server from its catalog after about 10 s, and one that leaves at once. Only the sidecar of one
   * that leaves has deleted its record. A host that is back with another name has its node ID or address.
   */
  #goneServers(listed: readonly CatalogNode[], datacenter: string): CatalogNode[] {
    const isListed = ({ node, nodeId, address }: CatalogNode): boolean =>
      listed.some(
        (other) =>
          other.node === node || other.nodeId === nodeId || (other.address === address && !isLoopback(address)),
      );
    return this.deps.peerRecords.servers
      .map(({ name, address, serverId = "" }) => ({ node: name, nodeId: serverId, address, datacenter }))
      .filter((server) => !isListed(server));
  }

  /** `dead`: those that Consul removed as dead. All others left. */
  #withRemoved(listed: readonly CatalogNode[], dead: readonly CatalogNode[]): Pick<Snapshot, "nodes" | "removed"> {
    const { nodes, removed: before, sidecars } = this.#snapshot;
    const nowMs = this.deps.clock.nowMs();
    const there = new Set([...listed, ...dead].map(({ node }) => node));
    const left = nodes.filter(({ node }) => !there.has(node));
    const faultOf = (node: string, now: NodeFault): [string, NodeFault] => {
      const known = before.get(node) ?? sidecars.get(node);
      return [node, known?.what === now.what ? known : now];
    };
    const removed = new Map([
      ...dead.map(({ node }) => faultOf(node, { what: "node-down" })),
      ...left.map(({ node }) => faultOf(node, { what: "removed", sinceMs: nowMs })),
    ]);
    const news = nodes.filter(({ node }) => removed.has(node) && !before.has(node));
    if (news.length > 0) this.deps.onRemoved(news.map(({ node }) => node));
    const shown = left.filter(({ node }) => {
      const { sinceMs = 0 } = removed.get(node) ?? {};
      return nowMs - sinceMs < REMOVED_SHOWN_MS && isPast(sinceMs, nowMs);
    });
    return { nodes: [...listed, ...dead, ...shown], removed };
  }
}

/** What a reader shows of each node is made from these. */
export interface ViewSources {
  /** The reader's node, if it has one. */
  own?: string;
  nodes: readonly CatalogNode[];
  /** Those of `nodes` that Consul's catalog no longer has. */
  removed?: ReadonlyMap<string, NodeFault>;
  /** Whether Consul's health of the nodes is current. */
  knowsNodes: boolean;
  /** From the reader's own probes, by the node's key. */
  reach?: ReadonlyMap<string, PeerReach>;
  registry: Registry;
  pins: Pick<PinStore, "rotationsOf">;
  states: Pick<StateStore, "get">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

/** One view for each Consul node, in the order of their names. */
export function viewsOf(sources: ViewSources): NodeView[] {
  const views = [...sources.nodes].sort((a, b) => (a.node < b.node ? -1 : 1)).map((node) => viewOfNode(node, sources));
  believeAnswers(views, sources.clock.nowMs());
  return views;
}

function viewOfNode(node: CatalogNode, sources: ViewSources): NodeView {
  const state = sources.states.get(node.node);
  const view: NodeView = {
    name: node.node,
    id: node.nodeId,
    address: node.address,
    datacenter: node.datacenter,
    ...sources.registry.trustOf(node.node, sources.clock.monoMs(), state),
  };
  if (state?.knownUntilMs !== undefined) view.knownUntilMs = state.knownUntilMs;
  const entry = sources.registry.byNode(node.node);
  const { key } = entry?.verified ?? (state?.ok === true ? state.verified : {});
  Object.assign(view, presenceOf(node.node, key?.hex, sources), node.node === sources.own && { alive: true });
  if (entry === undefined || !isShown(view.trust)) return view;
  view.beacon = entry.verified;
  const rotations = sources.pins.rotationsOf(node.node, node.datacenter);
  if (rotations.at(-1)?.newKey === entry.verified.key.hex) view.rotations = rotations;
  if (state?.ok === true && state.verified.key.hex === entry.verified.key.hex) view.state = state.verified;
  return view;
}

/** Consul's health counts while it is current, the reader's own probes always. */
function presenceOf(
  node: string,
  key: string | undefined,
  { own, registry: { sidecars }, removed, knowsNodes, reach }: ViewSources,
): Pick<NodeView, "alive" | "fault"> {
  const { answeredAtMs, silentSinceMs } = reach?.get(key ?? "") ?? {};
  const found = sidecars?.get(node);
  // The reader's own sidecar is up, whatever Consul says.
  const fault = node === own && found?.what !== "unhealthy" ? undefined : found;
  const gone = removed?.get(node);
  const now = gone ?? (knowsNodes ? fault : undefined);
  if (now?.what === "node-down" && answeredAtMs !== undefined && silentSinceMs === undefined)
    return { alive: true, fault: { ...now, what: "agent-down" } };
  if (gone !== undefined) return { alive: false, fault: gone };
  if (now !== undefined)
    return { alive: now.what !== "node-down", fault: silentSinceMs === undefined ? now : { ...now, isSilent: true } };
  if (knowsNodes && node !== own && sidecars?.has(node) !== true) return {};
  if (silentSinceMs !== undefined)
    return { ...(knowsNodes && { alive: true }), fault: { what: "no-answer", sinceMs: silentSinceMs } };
  // If nobody asked before Consul fell silent, the probes alone know anything.
  if (knowsNodes || answeredAtMs !== undefined) return { alive: true, ...(fault?.what === "unhealthy" && { fault }) };
  return fault === undefined ? {} : { fault };
}

/**
 * An agent that stood still takes a moment to hear of its sidecar again. In the first minute, the sidecar's answers to
 * the probes of all others count more.
 */
export function believeAnswers(views: readonly NodeView[], nowMs: number): void {
  let links: readonly LinkView[] | undefined;
  for (const view of views) {
    const { name, fault } = view;
    if (fault?.what !== "sidecar-down" || fault.isSilent || nowMs - (fault.sinceMs ?? 0) > BELIEVED_MS) continue;
    links ??= measuredLinks(views, nowMs);
    const halves = links.flatMap(({ a, b, fromA, fromB }) =>
      a.name === name ? (fromB?.half ?? []) : b.name === name ? (fromA?.half ?? []) : [],
    );
    const judging = halves.flatMap(({ sent, faults }) => (sent > 0 && faults !== undefined ? [faults] : []));
    const isSilent = judging.flat().some(({ what, untilMs }) => what === "no-answer" && untilMs === undefined);
    if (judging.length > 0 && !isSilent) view.fault = { ...fault, what: "unhealthy" };
  }
}
