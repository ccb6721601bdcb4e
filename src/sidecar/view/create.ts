/** Builds the parts that show the cluster: the list of nodes, the web page's state, and this node's diagnosis. */
import { withPeerMeasurements } from "../../beacon/quality/peer-measurements.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { type Loops, onTick } from "../../runtime/loops.js";
import { writeHistory } from "../probe/links/history-file.js";
import type { SidecarContext } from "../inputs.js";
import type { Probe } from "../probe/create.js";
import type { WatchParts } from "../watch/create.js";
import { staysOnThisHost } from "../self/agent-faults/addresses.js";
import { testTcpPort } from "../self/tcp-test.js";
import { ClusterView } from "./cluster-view.js";
import { FailedAgents } from "./failed-agents.js";
import { type RecordHistoryDeps, recordHistory } from "../probe/links/link-history.js";
import { HealthMetrics } from "./health-metrics.js";
import { PageStateCache } from "./live-state.js";
import { MissingReader } from "./missing-reader.js";
import { OwnDiagnosis } from "./own-diagnosis.js";
import { SilenceReader } from "./silence-reader.js";

/** Summarizing the recent steps at every tick would cost an idle sidecar more than a fresher chart is worth. */
const TICKS_PER_RECENT_UPDATE = 3;

export interface ViewDeps {
  watch: WatchParts;
  probe: Probe;
  /** Returns the nodes of other clusters, except those whose names are in `local`. */
  remoteNodes: (local: readonly NodeView[]) => NodeView[];
  listWarnings?: () => string[];
  /** Returns true if the history must cover all links of the cluster, and not only those of this node. */
  keepsAllLinks: () => boolean;
  /** The signal aborts when the sidecar stops. */
  signal: AbortSignal;
}

export interface ViewParts {
  view: ClusterView;
  /** The web page reads its state from here. */
  live: PageStateCache;
  diagnosis: OwnDiagnosis;
  loops: Loops;
}

/** Throws StateError. A simulation of thousands of nodes replaces `score`, which joins all their links. */
export function createView(
  { settings, runtime, agents, self }: SidecarContext,
  { watch, probe, remoteNodes, listWarnings, keepsAllLinks, signal }: ViewDeps,
  score = withPeerMeasurements,
): ViewParts {
  const { clock, logger, metrics } = runtime;
  const { consulHealth } = agents;
  const { registry, pins, states, watcher, demand } = watch;
  const reportOwnReputation = (own: NodeView["reputation"]) => {
    metrics.reputation.set(own?.score);
    metrics.reputationObservers.set(own?.observers);
  };
  const silences = new SilenceReader({
    consul: agents.consul,
    clock,
    logger,
    onRead: consulHealth.health("consul silences").onResult,
  });
  const failedAgents = new FailedAgents({
    clock,
    peerRecords: watch.peerRecords,
    test: async (endpoint) =>
      endpoint.address !== consulHealth.agent?.address && (await staysOnThisHost(endpoint.address))
        ? "local-address"
        : (await testTcpPort(endpoint, { signal })).result,
  });
  const view: ClusterView = new ClusterView({
    ...(settings.probeScans && { failedAgents }),
    consulHealth,
    registry,
    clock,
    pins,
    signal,
    states,
    silences,
    self,
    demand,
    watcher,
    peerRecords: watch.peerRecords,
    missingReader: new MissingReader({ consul: agents.consul, clock, peerRecords: watch.peerRecords }),
    federated: remoteNodes,
    warnings: listWarnings,
    reach: probe.reach,
    onRead: (error) => consulHealth.reportRead("list", error),
    onRemoved: (nodes) =>
      logger.warn({ nodes }, "nodes are no longer in Consul's catalog: they left, or Consul removed them as dead"),
    score: (views) => {
      const scored = score(views, clock.nowMs(), view.cache);
      reportOwnReputation(scored.find(({ state }) => state?.key.hex === self.key)?.reputation);
      return scored;
    },
  });
  const forgetWhenIdle = async (untilIdle: AbortSignal): Promise<void> => {
    await new Promise((resolve) => untilIdle.addEventListener("abort", resolve, { once: true }));
    view.forget();
    reportOwnReputation(undefined);
  };
  const { history } = probe;
  const historyDeps: RecordHistoryDeps = {
    history,
    clock,
    own: () => ({ node: self.nodeRef?.node ?? "", reports: probe.linkReports() }),
    nodes: async () => (keepsAllLinks() ? view.list() : []),
    // An installed controller has 1 MiB for its state, which the links of about 30 nodes would fill.
    keep: settings.isController ? () => {} : (all) => writeHistory(settings.stateDir, all),
    onKept: consulHealth.health("link history on disk").onResult,
  };
  const recordRecentSteps = (): void => {
    const { peers, prober } = probe.pairs;
    history.recent.update(
      peers.all().map(({ key, name }) => [name, prober.reach.probes(key)]),
      clock.nowMs(),
    );
  };
  const diagnosis = new OwnDiagnosis({ clock, self, peerRecords: watch.peerRecords, silences });
  metrics.setFaultSources(new HealthMetrics({ clock, probe, view, diagnosis, peerRecords: watch.peerRecords }));
  return {
    view,
    diagnosis,
    live: new PageStateCache({
      nodes: async () => (await view.listIfStarted()) ?? [],
      outages: () => view.outages(),
      cache: view.cache,
      history,
      clock,
      self: () => self.node?.node ?? "",
      isViewer: settings.isViewer,
      readAgeMs: () => view.readAgeMs,
      evidence: () => watch.evidence.all(),
      signal,
    }),
    loops: {
      "cluster view": (until) => demand.serve(forgetWhenIdle, until),
      "own diagnosis": onTick(clock, settings.measureIntervalMs, (until) => diagnosis.update(until), {
        onResult: consulHealth.health("consul records for the diagnosis").onResult,
      }),
      "link history": (until) => recordHistory(historyDeps, until),
      "recent steps": onTick(clock, TICKS_PER_RECENT_UPDATE * settings.measureIntervalMs, recordRecentSteps),
    },
  };
}
