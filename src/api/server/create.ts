/** Creates the sidecar's gRPC and HTTP servers, or the single server of `hypercore ui`. */
import { hostname } from "node:os";
import { SERVICE_NAME } from "../../beacon/records/consul-documents.js";
import type { Loops } from "../../runtime/loops.js";
import { loadOrCreateApiToken } from "../../sidecar/disk/api-token.js";
import type { SidecarContext } from "../../sidecar/inputs.js";
import type { Probe } from "../../sidecar/probe/create.js";
import type { Agents } from "../../sidecar/self/agents.js";
import type { Self } from "../../sidecar/self/self.js";
import type { Attestor } from "../../sidecar/view/attestor.js";
import type { LinkHistory } from "../../sidecar/probe/links/link-history.js";
import type { PageStateCache } from "../../sidecar/view/live-state.js";
import type { ClusterView } from "../../sidecar/view/cluster-view.js";
import { formatHostPort } from "../guard/bind-address.js";
import { CallerGuard } from "../guard/caller.js";
import { ownDnsNames } from "../guard/host-guard.js";
import { NomadReaders } from "../guard/nomad-readers.js";
import type { TlsFiles } from "../guard/tls-files.js";
import { UnavailableError } from "../messages/api-error.js";
import type { ClusterReader, ReadyStatus } from "./cluster-reader.js";
import { beaconAttestEvent } from "./event-calls.js";
import type { FeatureCalls } from "./feature-calls.js";
import { GrpcApi } from "./grpc-server.js";
import { withoutItemName } from "./hidden-jobs.js";
import { HttpApi } from "./http-server.js";

/** Open calls get this long to finish when the sidecar stops. */
const SHUTDOWN_GRACE_MS = 2_000;

export interface ServerDeps {
  tls: TlsFiles | undefined;
  view: ClusterView;
  live: PageStateCache;
  history: LinkHistory;
  attestor: Attestor;
  probes: Probe["onDemand"];
  calls: readonly FeatureCalls[];
  /** Returns the fields that optional features, such as federation, add to the response of /readyz. */
  featureStatus: () => Partial<ReadyStatus>;
}

interface Servers {
  /** Starts to listen. Rejects with BindError. */
  open(): Promise<void>;
  /** Makes the gRPC health check report SERVING. */
  serve(): void;
  /** Returns the gRPC port if other nodes can reach it at `address` with mTLS, and otherwise 0. */
  grpcPort: (address: string) => number;
  close(): Promise<void>;
  loops: Loops;
}

export type ServerFactory = (context: SidecarContext, deps: ServerDeps) => Servers;

export function createServers(context: SidecarContext, deps: ServerDeps): Servers {
  const { settings, runtime, agents, self } = context;
  const { tls, view, live, history, attestor, probes, calls, featureStatus } = deps;
  const { logger, metrics, clock } = runtime;
  const { insecureBind } = settings;
  const readers = settings.hasPrivateReads ? new NomadReaders({ nomad: agents.nomad, clock }) : undefined;
  const guard = createGuard(context, readers);
  const grpc = new GrpcApi({
    bind: settings.grpcBind,
    isDevCluster: settings.isDevCluster,
    insecureBind,
    tls: settings.tls?.grpc === true ? tls : undefined,
    guard,
    logger,
    reader: readerOf(view),
    probes,
    events: [beaconAttestEvent(attestor)],
    calls,
    onResponse: (path, code) => metrics.apiRequest("grpc", path, code),
  });
  const status = () => ({ ...readyStatus(context), ...featureStatus() });
  const readiness = { status, hasJoined: () => (settings.isController ? status().ready : self.hasPublished) };
  const shared = { insecureBind, guard, logger, reader: readerOf(view), readiness, registry: metrics.registry };
  const health = settings.healthBind && new HttpApi({ kind: "health", bind: settings.healthBind, ...shared });
  const http = new HttpApi({
    ...shared,
    calls,
    bind: settings.httpBind,
    hostNames: () => [...settings.httpHostNames, ...ownHostNames(self, agents)],
    page: { live, history, nowMs: () => clock.nowMs() },
    tls: settings.tls?.http === true ? tls : undefined,
    onResponse: (route, status) => metrics.apiRequest("http", route, status),
  });
  return {
    open: async () => {
      const grpcAddress = await grpc.start();
      const addresses = { grpc: formatHostPort(grpcAddress), http: formatHostPort(await http.start()) };
      await health?.start();
      const { identity, epoch, key } = self;
      const page = `${settings.tls?.http === true ? "https" : "http"}://${addresses.http}/`;
      logger.info(
        {
          version: runtime.version,
          page,
          ...addresses,
          beaconId: identity.beaconId,
          publicKey: key,
          newKey: identity.created,
          epoch: epoch.epoch,
          consul: agents.consul.address,
          stateDir: settings.stateDir,
        },
        settings.isController ? "controller ready" : "sidecar ready",
      );
    },
    serve: () => grpc.setServing(true),
    grpcPort: (address: string) => grpc.reachableMtlsPort(address),
    close: async () => {
      await Promise.all([
        grpc.close(SHUTDOWN_GRACE_MS),
        http.close(SHUTDOWN_GRACE_MS),
        health?.close(SHUTDOWN_GRACE_MS),
      ]);
    },
    loops: { "TLS files": (signal) => tls?.run(clock, signal) },
  };
}

/** Serves only the web UI. `onOpen` gets the URL once the server listens. */
export function pageServer(onOpen: (url: string) => void): ServerFactory {
  return (context, { view, live, history, calls }) => {
    const { settings, runtime } = context;
    const { logger, metrics, clock } = runtime;
    const http = new HttpApi({
      kind: "page",
      bind: settings.httpBind,
      insecureBind: false,
      guard: createGuard(context),
      logger,
      reader: readerOf(view),
      readiness: { status: () => readyStatus(context) },
      registry: metrics.registry,
      calls,
      page: { live, history, nowMs: () => clock.nowMs() },
    });
    return {
      open: async () => onOpen(`http://${formatHostPort(await http.start())}/`),
      serve: () => {},
      grpcPort: () => 0,
      // An open page never ends its stream, so a grace period would only delay Ctrl-C.
      close: () => http.close(0),
      loops: {},
    };
  };
}

function readerOf(view: ClusterView): ClusterReader {
  return {
    list: async () => (await view.listIfStarted()) ?? Promise.reject(new UnavailableError("starting")),
    outages: () => view.outages(),
    warnings: () => view.warnings(),
    cache: view.cache,
  };
}

function createGuard({ settings, runtime, agents }: SidecarContext, readers?: NomadReaders): CallerGuard {
  return new CallerGuard({
    apiToken: loadOrCreateApiToken(settings.stateDir),
    nomadToken: agents.nomad.checkToken,
    allowed: settings.tlsAllow,
    readers,
    logger: runtime.logger,
  });
}

function ownHostNames({ node }: Self, { consulHealth }: Agents): string[] {
  const { node: name, datacenter } = node ?? { node: hostname(), datacenter: "" };
  return ownDnsNames({ hostname: hostname(), node: name, datacenter }, SERVICE_NAME, consulHealth.dnsDomain);
}

/**
 * Builds the response of /readyz. The sidecar stays ready during an outage of Consul, because it then serves its last
 * values and reports the outage. It is not ready if it has stopped publishing because another process uses its signing
 * key.
 */
function readyStatus({ self, settings, agents: { consulHealth, leftOut } }: SidecarContext): ReadyStatus {
  const silent = consulHealth.outages();
  const items = settings.hasPrivateReads ? leftOut.list().map(withoutItemName) : leftOut.list();
  return {
    ready: self.newest !== undefined && !self.steppedDown && (self.joined || silent.length > 0),
    consul: consulHealth.state,
    standalone: self.node !== undefined && !self.joined,
    ...(silent.length === 0 ? {} : { silent }),
    ...(items.length === 0 ? {} : { leftOut: items }),
  };
}
