/**
 * Serves the web UI for a synthetic cluster of any size. The records are properly signed, and the sidecar's own code
 * joins and serves them.
 */
import { pino } from "pino";
import { Registry } from "prom-client";
import { HttpApi } from "../../src/api/server/http-server.js";
import { jsonResponse } from "../../src/api/server/http-route.js";
import type { Incident, IncidentAction } from "../../src/beacon/incidents/incident.js";
import { ClusterCache } from "../../src/beacon/quality/cluster-cache.js";
import { withPeerMeasurements } from "../../src/beacon/quality/peer-measurements.js";
import { reputationsFrom } from "../../src/beacon/quality/reputation.js";
import type { LinkFault, NodeState, SignedLinkReport } from "../../src/beacon/records/record.js";
import type { Silence } from "../../src/beacon/silence.js";
import type { NodeView, DependencyOutage } from "../../src/beacon/trust/node-view.js";
import { isSelected } from "../../src/features/incidents/listing.js";
import { workloadApi } from "../../src/features/pinned-workloads/api/calls.js";
import { placementRoute } from "../../src/features/steering/api/placement/route.js";
import { rankingRoutes } from "../../src/features/steering/api/ranking-routes.js";
import { storedRecordsInConsul } from "../../src/features/placement/stored-records.js";
import { billCalls } from "../../src/features/traffic/bill/calls.js";
import { KvStore } from "./kv-store.js";
import { pageRoutes } from "../../src/features/placement/api/page-routes.js";
import type { NomadStatus } from "../../src/features/steering/eligibility/nomad-status-fields.js";
import { zoneHistoryCalls } from "../../src/features/zone-history/calls.js";
import type { ZoneStep } from "../../src/features/zone-history/step.js";
import { LinkHistory, HISTORY_STEP_MS, STEPS_PER_DAY } from "../../src/sidecar/probe/links/link-history.js";
import { PageStateCache } from "../../src/sidecar/view/live-state.js";
import { fullView } from "./node-views.js";
import { identity, NOW_MS, verifiedState, workload } from "./records.js";
import { placedState, placementSources, type ShownPlacement } from "./shown-placement.js";
import { someGuard } from "./some-guard.js";
import { someWorkloads } from "./some-workloads.js";
import { storeSteps } from "./zone-history.js";

export interface ShownCluster {
  /** The stored history of the zones. */
  zoneSteps?: readonly ZoneStep[];
  hosts: number;
  /** Hosts are numbered from 1. */
  nameOf?: (host: number) => string;
  zoneOf?: (host: number) => string;
  /** Returns the fault that host `a` reports for its link to host `b`. */
  faultOf?: (a: number, b: number) => LinkFault | undefined;
  /** Returns true if Consul reports the host as down. */
  isDown?: (host: number) => boolean;
  /** If this is true, the hosts that are down vanished at the same time. Otherwise they did so one by one. */
  isPartition?: boolean;
  silent?: readonly DependencyOutage[];
  /** Each link's measurement window contains this many probes. */
  sent?: number;
  /** Returns which share of the loss between two hosts is on the way from `a` to `b`. By default that is unknown. */
  forwardShareOf?: (a: number, b: number) => number;
  silences?: readonly Silence[];
  /** Returns further fields of the host's signed state. */
  stateOf?: (host: number) => Partial<NodeState>;
  incidents?: readonly Incident[];
  /** The page gets this from /page/nomad. */
  nomad?: NomadStatus & { actions: readonly IncidentAction[] };
  placement?: ShownPlacement;
  /** If this is true at the start, the server hides the jobs from a caller without a credential. */
  hasPrivateReads?: boolean;
}

const IDLE_NOMAD = { leader: "node-1", mode: null, ineligible: [], declined: [], actions: [] };
const PEERS = 8;
const DAY_MS = HISTORY_STEP_MS * STEPS_PER_DAY;

/** Returns the cluster's node views. Each node probes about eight peers. */
export function viewsOf(cluster: ShownCluster): NodeView[] {
  const { hosts, nameOf = defaultName, zoneOf, isDown = () => false } = cluster;
  const keys = Array.from({ length: hosts + 1 }, (_, host) => identity(host));
  const hexes = keys.map(({ publicKey }) => Buffer.from(publicKey).toString("hex"));
  const peers = peersIn(hosts);
  const views = Array.from({ length: hosts }, (_, i) => {
    const host = i + 1;
    const node = nameOf(host);
    const key = keys[host] ?? identity(host);
    // Peers stop probing a host soon after it goes down.
    const links = (peers[host] ?? [])
      .filter((peer) => !isDown(peer))
      .map((peer) => linkReportOf(cluster, host, peer, hexes[peer] ?? ""));
    const workloads = Array.from({ length: host % 3 }, (__, n) => ({
      ...workload(host * 3 + n),
      job: JOBS[(host * 2 + n) % JOBS.length] ?? "",
    }));
    const zone = zoneOf?.(host);
    const down = isDown(host);
    return fullView({
      name: node,
      key: host,
      view: {
        alive: !down,
        ...(cluster.silences && { silences: cluster.silences }),
        ...(down
          ? { fault: { what: "node-down", sinceMs: NOW_MS - 120_000 - (cluster.isPartition ? 0 : host * 10_000) } }
          : {}),
        state: verifiedState(
          {
            node,
            issuedAtMs: NOW_MS,
            links,
            workloads,
            ...(zone === undefined ? {} : { zone }),
            ...(cluster.placement && placedState(cluster.placement, host)),
            ...cluster.stateOf?.(host),
          },
          key,
        ),
      },
    });
  });
  return withPeerMeasurements(views, NOW_MS);
}

const JOBS = ["web", "cart", "mail", "search", "api", "queue", "video", "backup", "proxy", "login", "cron"];
const defaultName = (host: number): string => `node-${String(host)}`;

/** Returns each host's peers, indexed by host number. Index 0 is unused. */
function peersIn(hosts: number): number[][] {
  const isSmall = hosts <= PEERS + 1;
  const peerOf = (host: number, n: number): number =>
    (isSmall ? n : host * host * 17 + host + n * n * 31 + n * 101) % hosts;
  return Array.from({ length: hosts + 1 }, (_, host) => {
    const peers = Array.from({ length: isSmall ? hosts : PEERS }, (__, n) => peerOf(host, n) + 1);
    return [...new Set(peers)].filter((peer) => peer !== host);
  });
}

function linkReportOf(
  { nameOf, faultOf, zoneOf, forwardShareOf, sent = 300 }: ShownCluster,
  host: number,
  peer: number,
  peerKey: string,
): SignedLinkReport {
  const fault = faultOf?.(host, peer);
  const isLasting = fault !== undefined && fault.untilMs === undefined;
  const isSilent = isLasting && fault.what === "no-answer";
  const apart =
    zoneOf === undefined
      ? 0
      : Math.abs(
          zoneOf(host).length * 3 + zoneOf(host).charCodeAt(0) - zoneOf(peer).length * 3 - zoneOf(peer).charCodeAt(0),
        );
  const usualUs = 300 + ((host * peer * 37) % 200) + apart * 2_000;
  const rttUs = isLasting && fault.what === "slow" ? (fault.rttUs ?? usualUs) : usualUs;
  const received = isSilent ? 0 : Math.round(sent * (1 - (isLasting ? (fault.lossRatio ?? 0) : 0)));
  const forwardLost = forwardShareOf && Math.round((sent - received) * forwardShareOf(host, peer));
  return {
    ...(forwardLost !== undefined && { direction: { forwardLost, backwardLost: sent - received - forwardLost } }),
    peerKey,
    peer: (nameOf ?? defaultName)(peer),
    startMs: NOW_MS - 301_000,
    endMs: NOW_MS - 1_000,
    sent,
    received,
    duplicates: 0,
    reordered: 0,
    longestBurst: 0,
    faults: fault === undefined ? [] : [fault],
    scanned: { paths: 32, packetBytes: 1_500, tcp: true },
    ...(received === 0
      ? {}
      : { rtt: { minUs: usualUs / 2, p50Us: rttUs, p95Us: rttUs * 1.5, p99Us: rttUs * 2 }, jitterUs: 100 }),
  };
}

/** Serves the web UI for a cluster that `show` can replace at any time. `speed` multiplies the update rate. */
export async function servePage(first: ShownCluster, speed = 1) {
  let [shown, views] = [first, viewsOf(first)];
  const history = new LinkHistory();
  const fillHistory = (): void => {
    const names = views.map(({ name }) => name);
    const peers = peersIn(shown.hosts);
    for (let atMs = NOW_MS - DAY_MS + HISTORY_STEP_MS; atMs < NOW_MS; atMs += HISTORY_STEP_MS * 3) {
      const moments = names.slice(0, 40).flatMap((a, i) =>
        (peers[i + 1] ?? []).map((peer) => {
          const p50Us = 400 + ((atMs / HISTORY_STEP_MS) % 7) * 20;
          return [a, names[peer - 1] ?? "", { p50Us, p95Us: p50Us * 1.6, toLossRatio: 0, fromLossRatio: 0 }] as const;
        }),
      );
      for (const step of [0, 1, 2]) history.add(atMs + step * HISTORY_STEP_MS, moments);
    }
  };
  fillHistory();
  let [states, isStill] = [0, false];
  // A real sidecar shares the links of a listing with the page. Its records change, so it cannot reuse reputations.
  const cache = Object.assign(new ClusterCache(), { reputations: reputationsFrom });
  const live = new PageStateCache({
    // A real sidecar also returns new view objects on each call.
    nodes: async () => withPeerMeasurements(views, NOW_MS, cache),
    cache,
    outages: () => [...(shown.silent ?? [])],
    history,
    self: () => views[0]?.name ?? "",
    evidence: () => [],
    // The clock advances 1 ms per state, so that each state differs but no record expires.
    clock: { nowMs: () => NOW_MS + states, monoMs: () => performance.now() * speed },
  });
  const listing = (query: URLSearchParams) => {
    const wanted = { sinceMs: Number(query.get("since") ?? NOW_MS - DAY_MS), id: query.get("id") ?? undefined };
    return { incidents: shown.incidents?.filter((one) => isSelected(one, wanted)) ?? [], isStored: !!shown.incidents };
  };
  const zoneHistory = new KvStore();
  await storeSteps(zoneHistory, first.zoneSteps ?? []);
  const api = new HttpApi({
    bind: { host: "127.0.0.1", port: 0 },
    insecureBind: false,
    guard: someGuard(first.hasPrivateReads ? { readers: { refusalOf: async () => "unknown token" } } : {}),
    calls: [
      workloadApi(someWorkloads()),
      billCalls(() => undefined),
      zoneHistoryCalls({
        consul: zoneHistory,
        clock: { nowMs: () => NOW_MS, monoMs: () => performance.now() },
        datacenter: () => "dc1",
        isStarting: () => false,
      }),
      {
        routes: rankingRoutes({
          services: async () => new Map(),
          stored: storedRecordsInConsul(new KvStore()),
          clientRanks: async () => [],
          availability: async () => [],
        }),
      },
      {
        routes: placementRoute({
          ...placementSources(() => shown.placement),
          scope: "following",
          nodes: async () => views,
          clock: { nowMs: () => NOW_MS, monoMs: () => performance.now() * speed },
        }),
      },
      { routes: pageRoutes({ stored: { decision: async () => undefined } }) },
      {
        routes: {
          "/incidents": {
            methods: ["GET"],
            access: "redacted",
            read: (_, { query }) => jsonResponse(200, listing(query)),
          },
          "/page/nomad": { methods: ["GET"], read: () => jsonResponse(200, shown.nomad ?? IDLE_NOMAD) },
        },
      },
    ],
    logger: pino({ level: "silent" }),
    registry: new Registry(),
    reader: { list: async () => views },
    readiness: { status: () => ({ ready: true, consul: "connected", standalone: false }) },
    page: {
      live: {
        state: () => {
          if (!isStill) states += 1;
          return live.state();
        },
        get self() {
          return live.self;
        },
        get refreshIntervalMs() {
          return live.refreshIntervalMs / speed;
        },
      } as PageStateCache,
      history,
      nowMs: () => NOW_MS,
    },
  });
  const { port } = await api.start();
  return {
    url: `http://127.0.0.1:${String(port)}/`,
    live,
    history,
    show: (next: ShownCluster): void => {
      [shown, views] = [next, viewsOf(next)];
    },
    /** Returns how many states were sent to all open pages together. */
    states: (): number => states,
    /** While updates are held, a new state is sent only if `show` changes the cluster. */
    hold: (still: boolean): void => {
      isStill = still;
    },
    close: () => api.close(0),
  };
}
