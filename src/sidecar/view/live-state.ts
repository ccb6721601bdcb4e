/**
 * Builds the state that the web page shows: the cluster's health, every node and every measured link. It is built on
 * request, and cached for all open pages.
 */
import { ClusterCache } from "../../beacon/quality/cluster-cache.js";
import { type LinkNode, type LinkView, linkStateIgnoringRttDispute } from "../../beacon/quality/links.js";
import { linksIncludingDownNodes } from "../../beacon/diagnosis/summary/unanswered.js";
import { faultsByPeer } from "../../beacon/diagnosis/history/signed-faults.js";
import { FAULT_CLASSIFICATION, type FindingKind } from "../../beacon/diagnosis/kinds.js";
import { type ClusterHealth, clusterHealthOf, outageHidesNodeStates } from "../../beacon/diagnosis/verdict.js";
import {
  beaconWithMeasuredBandwidth,
  isCurrent,
  hasVisibleValues,
  effectiveNetworkValues,
  INVALID_ACKNOWLEDGEMENT_DATE,
  type NodeView,
  type DependencyOutage,
} from "../../beacon/trust/node-view.js";
import type { Evidence } from "../../beacon/trust/evidence.js";
import { internetPriceByTariff, knownPrice } from "../../beacon/records/prices.js";
import { bandwidthKbit, freeBandwidthKbit, type LinkFault } from "../../beacon/records/record.js";
import { workloadName } from "../../beacon/records/workload-name.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { Clock } from "../../runtime/clock.js";
import type { LinkHistory } from "../probe/links/link-history.js";

/**
 * The web page gets these values for one node. Unknown values are absent, and units are those of the signed records.
 */
export type PageNode = ReturnType<typeof toPageNode>;

/** `a` and `b` are the indexes of the link's two nodes in `PageState.nodes`. */
export interface PageLink extends Omit<LinkView, "a" | "b" | "fromA" | "fromB" | "estimateUs" | "fiveMinutes"> {
  a: number;
  b: number;
  /** Each of the link's two nodes reported these figures for the last five minutes. */
  ends: { sent: number; received: number; p50Us?: number; ageMs?: number }[];
  /** The times of the ended faults that either end has signed for this link. Absent if there is none. */
  faults?: { kind: FindingKind; sinceMs: number; untilMs: number }[];
}

export interface PageState {
  atMs: number;
  /** The name of the node that serves the page. */
  self: string;
  /** True if `hypercore ui` serves the page. */
  isViewer: boolean;
  /** Set if the server has removed the jobs from this state. The sentence says how to see them. */
  jobsHidden?: string;
  verdict: ClusterHealth;
  /** The `forMs` of an outage of Consul is the age of the other nodes' values, which can exceed its duration. */
  silent: DependencyOutage[];
  nodes: PageNode[];
  links: PageLink[];
}

export interface PageStateCacheDeps {
  nodes: () => Promise<NodeView[]>;
  outages: () => DependencyOutage[];
  cache?: ClusterCache;
  history: LinkHistory;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  self: () => string;
  isViewer?: boolean;
  /** Returns the time since the other nodes' states were last read. It is infinite before the first read. */
  readAgeMs?: () => number;
  evidence: () => readonly Evidence[];
  /**
   * The signal aborts when the sidecar stops. From then on the cached state is served, because Consul's client is
   * closed.
   */
  signal?: AbortSignal;
}

const MIN_CACHE_TTL_MS = 2_000;
const CACHE_TTL_PER_NODE_MS = 15;
/** While a page is open, the states are read within this time plus its refresh interval. */
const READ_DELAY_MS = 10_000;

export class PageStateCache {
  #latest: { atMs: number; state: Promise<PageState> } | undefined;
  #nodeCount = 0;

  constructor(private readonly deps: PageStateCacheDeps) {}

  /** Returns how long a state is cached. The time grows with the cluster, as does the cost of building one. */
  get refreshIntervalMs(): number {
    return Math.max(MIN_CACHE_TTL_MS, this.#nodeCount * CACHE_TTL_PER_NODE_MS);
  }

  /** The name of the node that serves the page. */
  get self(): string {
    return this.deps.self();
  }

  state(): Promise<PageState> {
    const atMs = this.deps.clock.monoMs();
    const isDue = this.deps.signal?.aborted !== true && atMs - (this.#latest?.atMs ?? 0) >= this.refreshIntervalMs;
    if (this.#latest === undefined || isDue) {
      this.#latest = { atMs, state: this.#build() };
      this.#latest.state.catch(() => (this.#latest = undefined));
    }
    return this.#latest.state;
  }

  async #build(): Promise<PageState> {
    const { nodes, clock, self, evidence, history, cache = new ClusterCache() } = this.deps;
    const listed = await nodes();
    this.#nodeCount = listed.length;
    const nowMs = clock.nowMs();
    const { views, silent } = this.#withoutOldReports(listed, nowMs);
    const indexes = new Map(views.map(({ name }, index) => [name, index]));
    const [contradictions, measured] = [evidence(), cache.links(views, nowMs)];
    // Unless a feature reads the whole cluster, the history of other nodes' links is recorded only while a page is
    // open.
    history.addReports(measured, self(), nowMs);
    const verdict = clusterHealthOf({ nodes: views, silent, nowMs, links: measured });
    const signedFaults = new Map(views.map(({ name, state }) => [name, state && faultsByPeer(state.record)]));
    const faultsOf = ({ name }: LinkNode, peer: LinkNode) => signedFaults.get(name)?.get(peer.name) ?? [];
    return {
      atMs: nowMs,
      self: self(),
      isViewer: this.deps.isViewer === true,
      verdict,
      silent,
      nodes: views.map((view) =>
        toPageNode(
          view,
          contradictions.filter(({ node }) => node === view.name),
        ),
      ),
      links: linksIncludingDownNodes(views, verdict, nowMs, measured).map((link) =>
        toPageLink(link, indexes, [...faultsOf(link.a, link.b), ...faultsOf(link.b, link.a)]),
      ),
    };
  }

  /**
   * The states are read only on demand. If a page is opened during an outage of Consul, they can thus be much older than
   * the outage, and report a fault that has long ended. Their reports on links are then left out.
   */
  #withoutOldReports(views: NodeView[], nowMs: number): { views: NodeView[]; silent: DependencyOutage[] } {
    const silent = this.deps.outages();
    const outage = silent.find((one) => outageHidesNodeStates(one, silent));
    const readAgeMs = this.deps.readAgeMs?.() ?? 0;
    if (outage === undefined || readAgeMs - outage.forMs < this.refreshIntervalMs + READ_DELAY_MS)
      return { views, silent };
    const others = views.filter(({ name }) => name !== this.deps.self());
    const signedAgesMs = others.flatMap(({ state }) => (state === undefined ? [] : nowMs - state.record.issuedAtMs));
    const ageMs = Math.round(readAgeMs === Infinity ? Math.max(0, ...signedAgesMs) : readAgeMs);
    return {
      views: views.map((view) => (view.name === this.deps.self() ? view : withoutLinkReports(view))),
      silent: silent.map((one) => (one.source === "this-host" ? one : { ...one, forMs: Math.max(one.forMs, ageMs) })),
    };
  }
}

function withoutLinkReports(view: NodeView): NodeView {
  if (view.state === undefined) return view;
  return { ...view, state: { ...view.state, record: { ...view.state.record, links: [], otherFaults: [] } } };
}

function toPageLink(link: LinkView, indexes: ReadonlyMap<string, number>, signed: readonly LinkFault[]): PageLink {
  const faults = signed.flatMap(({ what, sinceMs, untilMs }) =>
    untilMs === undefined ? [] : { kind: FAULT_CLASSIFICATION[what].kind, sinceMs, untilMs },
  );
  return omitUndefined({
    ends: [link.fromA, link.fromB].map((end) => {
      const { sent = 0, received = 0, rtt } = end?.report ?? {};
      return omitUndefined({ sent, received, ageMs: end?.ageMs, p50Us: rtt?.p50Us });
    }),
    ...link,
    faults: faults.length === 0 ? undefined : faults,
    reason: undefined,
    ...linkStateIgnoringRttDispute(link),
    fiveMinutes: undefined,
    a: indexes.get(link.a.name) ?? -1,
    b: indexes.get(link.b.name) ?? -1,
    fromA: undefined,
    fromB: undefined,
    estimateUs: undefined,
  });
}

function toPageNode(view: NodeView, evidence: readonly Evidence[]) {
  const { name, datacenter, address, trust, detail, alive, fault, reputation, capacity } = view;
  const shown = hasVisibleValues(trust);
  const beacon = shown ? view.beacon : undefined;
  const { record } = beacon ?? {};
  const state = shown ? view.state?.record : undefined;
  const bandwidth = shown ? beaconWithMeasuredBandwidth(view) : {};
  const network = shown ? effectiveNetworkValues(view) : {};
  return omitUndefined({
    name,
    datacenter,
    address,
    trust,
    detail,
    alive,
    fault,
    /** An operator has marked the node's fault as known, but the KV value of that mark is not a valid end date. */
    hasUndatedKey: view.knownUntilMs === INVALID_ACKNOWLEDGEMENT_DATE || undefined,
    /** Set while the node's sidecar stalls so much that it publishes no latency or loss. */
    isTooBusy: (isCurrent(view) && state?.isTooBusy && !state.hostDelay) || undefined,
    hostDelay: state?.hostDelay,
    zone: state?.zone,
    /** If this is false, the other fields hold the node's last known values. */
    isCurrent: isCurrent(view),
    publicKey: beacon?.key.hex,
    /** The node signed the newer of its two records at this Unix time. */
    signedAtMs: record && Math.max(record.issuedAtMs, state?.issuedAtMs ?? 0),
    latencyUs: network.latencyUs,
    zoneLatencyUs: network.zoneLatencyUs,
    isEstimated: network.source === "estimated" ? true : undefined,
    jitterUs: network.jitterUs,
    lossRatio: network.lossRatio,
    queueDepth: record?.queueDepth,
    priceMicroUsdPerGb: knownPrice(record),
    internetPriceMicroUsdPerGb: state && internetPriceByTariff(view),
    reputation: beacon === undefined ? undefined : reputation,
    uptime: beacon === undefined ? undefined : view.uptime,
    bandwidth: omitUndefined({
      limitKbit: bandwidthKbit(bandwidth),
      freeKbit: freeBandwidthKbit(bandwidth),
      usedKbit: bandwidth.bandwidthUsedKbit,
      isMeasured: capacity !== undefined,
      isAtLeast: capacity?.isAtLeast === true,
    }),
    /** Each entry is one case of the node's signed records contradicting each other. */
    evidence: evidence.length === 0 ? undefined : evidence.map(({ kind, seenAtMs }) => ({ kind, seenAtMs })),
    capabilities: record?.capabilities,
    coordinate: state?.coordinate,
    workloads: state?.workloads?.map(({ id, job, taskGroup, namespace, status, source }) =>
      omitUndefined({
        id,
        job,
        taskGroup,
        namespace,
        name: workloadName({ job, source }),
        status,
        decisionId: source?.decisionId,
      }),
    ),
  });
}
