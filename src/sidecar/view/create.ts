/** Builds the parts that show the cluster: the list of nodes, the web page's state, and this node's diagnosis. */
import { judged } from "../../beacon/quality/judged.js";
import { type Verdict, verdictOf } from "../../beacon/diagnosis/verdict.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { type Loops, onTick } from "../../runtime/loops.js";
import { writeHistory } from "../probe/links/history-file.js";
import type { SidecarContext } from "../inputs.js";
import type { Probe } from "../probe/create.js";
import type { Watch } from "../watch/create.js";
import { ClusterView } from "./cluster-view.js";
import { type HistoryKeeperDeps, keepHistory } from "../probe/links/link-history.js";
import { LiveView } from "./live-state.js";
import { OwnDiagnosis } from "./own-diagnosis.js";

/** The metrics cache the cluster's health for this long per node, because computing it is costly in a large cluster. */
const COUNTED_PER_NODE_MS = 30;

export interface ViewDeps {
  watch: Watch;
  probe: Probe;
  /** Returns the nodes of other clusters, except those whose names are in `local`. */
  remoteNodes: (local: readonly NodeView[]) => NodeView[];
  /** Returns true if the history must cover all links of the cluster, and not only those of this node. */
  keepsAllLinks: () => boolean;
  /** The signal aborts when the sidecar stops. */
  signal: AbortSignal;
}

export interface View {
  view: ClusterView;
  /** The web page reads its state from here. */
  live: LiveView;
  diagnosis: OwnDiagnosis;
  loops: Loops;
}

/** Throws StateError. */
export function createView(
  { settings, runtime, agents, self }: SidecarContext,
  { watch, probe, remoteNodes, keepsAllLinks, signal }: ViewDeps,
): View {
  const { clock, logger, metrics } = runtime;
  const { consulHealth: sources } = agents;
  const { registry, pins, states, watcher, demand: audience } = watch;
  const showOwn = (own: NodeView["reputation"]) => {
    metrics.reputation.set(own?.score);
    metrics.reputationObservers.set(own?.observers);
  };
  const view: ClusterView = new ClusterView({
    sources,
    registry,
    clock,
    pins,
    signal,
    states,
    self,
    audience,
    watcher,
    peerRecords: watch.peerRecords,
    federated: remoteNodes,
    reach: probe.reach,
    onRead: (error) => sources.reportRead("list", error),
    onRemoved: (nodes) =>
      logger.warn({ nodes }, "nodes are no longer in Consul's catalog: they left, or Consul removed them as dead"),
    score: (views) => {
      const scored = judged(views, clock.nowMs(), view.cache);
      showOwn(scored.find(({ state }) => state?.key.hex === self.key)?.reputation);
      return scored;
    },
  });
  const forget = async (attending: AbortSignal): Promise<void> => {
    await new Promise((resolve) => attending.addEventListener("abort", resolve, { once: true }));
    view.forget();
    showOwn(undefined);
  };
  const { history } = probe;
  const keeping: HistoryKeeperDeps = {
    history,
    clock,
    own: () => ({ node: self.nodeRef?.node ?? "", halves: probe.halves() }),
    nodes: async () => (keepsAllLinks() ? view.list() : []),
    keep: (all) => writeHistory(settings.stateDir, all),
    onKept: sources.health("link history on disk").onResult,
  };
  const diagnosis = new OwnDiagnosis({ clock, self, peerRecords: watch.peerRecords });
  const ownFindings = () => (diagnosis.current?.isKnown === false ? diagnosis.current.findings : []);
  let scraped: { untilMs: number; verdict: Verdict } | undefined;
  /** Returns undefined while the cluster watch is not running. */
  const verdictForMetrics = async (): Promise<Verdict | undefined> => {
    if (scraped !== undefined && clock.monoMs() < scraped.untilMs) return scraped.verdict;
    const nodes = await view.peek();
    if (nodes === undefined) return undefined;
    const nowMs = clock.nowMs();
    const verdict = verdictOf({ nodes, silent: view.silent(), nowMs, links: view.cache.links(nodes, nowMs) });
    scraped = { untilMs: clock.monoMs() + nodes.length * COUNTED_PER_NODE_MS, verdict };
    return verdict;
  };
  metrics.showTroubles({
    links: () =>
      probe
        .halves()
        .flatMap(({ peer, faults }) =>
          faults === undefined
            ? []
            : [{ peer, found: faults.filter(({ untilMs }) => untilMs === undefined).map(({ what }) => what) }],
        ),
    cluster: async () => {
      const verdict = await verdictForMetrics();
      if (verdict === undefined) return undefined;
      return {
        "hosts-down": verdict.missed.length,
        "hosts-bad": verdict.suspects.length,
        "links-bad": verdict.bad.length,
      };
    },
    findings: async () => (await verdictForMetrics())?.findings ?? ownFindings(),
  });
  return {
    view,
    diagnosis,
    live: new LiveView({
      nodes: () => view.list(),
      silent: () => view.silent(),
      cache: view.cache,
      history,
      clock,
      self: () => self.node?.node ?? "",
      evidence: () => watch.evidence.all(),
      signal,
    }),
    loops: {
      "cluster view": (until) => audience.serve(forget, until),
      "own diagnosis": onTick(clock, settings.measureIntervalMs, (until) => diagnosis.update(until), {
        onResult: sources.health("consul records for the diagnosis").onResult,
      }),
      "link history": (until) => keepHistory(keeping, until),
    },
  };
}
