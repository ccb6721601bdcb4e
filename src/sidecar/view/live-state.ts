/**
 * Builds the state that the web page shows: the cluster's health, every node and every measured link. It is built on
 * request, and cached for all open pages.
 */
import { ClusterCache } from "../../beacon/quality/cluster-cache.js";
import { type LinkView, linkStateIgnoringRttDispute } from "../../beacon/quality/links.js";
import { linksIncludingDownNodes } from "../../beacon/diagnosis/summary/unanswered.js";
import { type ClusterHealth, clusterHealthOf } from "../../beacon/diagnosis/verdict.js";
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
import { bandwidthKbit, freeBandwidthKbit } from "../../beacon/records/record.js";
import { workloadName } from "../../beacon/records/workload-name.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { Clock } from "../../runtime/clock.js";
import { stepStatsOf, type LinkHistory } from "../probe/links/link-history.js";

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
}

export interface PageState {
  atMs: number;
  /** The name of the node that serves the page. */
  self: string;
  /** True if `hypercore ui` serves the page. */
  isViewer: boolean;
  /** The history of links begins at this Unix time. Absent if it goes back to an earlier process. */
  historySinceMs?: number | undefined;
  /** Set if the server has removed the jobs from this state. The sentence says how to see them. */
  jobsHidden?: string;
  verdict: ClusterHealth;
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
  historySinceMs?: number | undefined;
  evidence: () => readonly Evidence[];
  /**
   * The signal aborts when the sidecar stops. From then on the cached state is served, because Consul's client is
   * closed.
   */
  signal?: AbortSignal;
}

const MIN_CACHE_TTL_MS = 2_000;
const CACHE_TTL_PER_NODE_MS = 15;

export class PageStateCache {
  #latest: { atMs: number; state: Promise<PageState> } | undefined;
  #nodeCount = 0;

  constructor(private readonly deps: PageStateCacheDeps) {}

  /** Returns how long a state is cached. The time grows with the cluster, as does the cost of building one. */
  get refreshIntervalMs(): number {
    return Math.max(MIN_CACHE_TTL_MS, this.#nodeCount * CACHE_TTL_PER_NODE_MS);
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
    const views = await nodes();
    this.#nodeCount = views.length;
    const nowMs = clock.nowMs();
    const indexes = new Map(views.map(({ name }, index) => [name, index]));
    const [silent, contradictions, measured] = [this.deps.outages(), evidence(), cache.links(views, nowMs)];
    // Unless a feature reads the whole cluster, the history of other nodes' links is recorded only while a page is
    // open.
    history.add(
      nowMs,
      measured.map((link) => [link.a.name, link.b.name, stepStatsOf(link)]),
    );
    const verdict = clusterHealthOf({ nodes: views, silent, nowMs, links: measured });
    return {
      atMs: nowMs,
      self: self(),
      isViewer: this.deps.isViewer === true,
      historySinceMs: this.deps.historySinceMs,
      verdict,
      silent,
      nodes: views.map((view) =>
        toPageNode(
          view,
          contradictions.filter(({ node }) => node === view.name),
        ),
      ),
      links: linksIncludingDownNodes(views, verdict, nowMs, measured).map((link) => toPageLink(link, indexes)),
    };
  }
}

function toPageLink(link: LinkView, indexes: ReadonlyMap<string, number>): PageLink {
  return omitUndefined({
    ends: [link.fromA, link.fromB].map((end) => {
      const { sent = 0, received = 0, rtt } = end?.report ?? {};
      return omitUndefined({ sent, received, ageMs: end?.ageMs, p50Us: rtt?.p50Us });
    }),
    ...link,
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
