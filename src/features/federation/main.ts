/**
 * The composition root of `hypercore beacon serve`, a federation server that stores its members in Consul KV. It is not
 * a sidecar: it measures nothing, places nothing, and signs for no node.
 */
import { status } from "@grpc/grpc-js";
import type { Logger } from "pino";
import { Registry } from "prom-client";
import { grpcService } from "../../api/server/calls.js";
import { every, runAll } from "../../runtime/loops.js";
import { formatHostPort } from "../../api/guard/bind-address.js";
import { CallerGuard } from "../../api/guard/caller.js";
import { workloadApi } from "../pinned-workloads/api/calls.js";
import { federationCalls, FederationCallsDefinition } from "./service.js";
import { connectionState } from "./endpoint.js";
import { GrpcPort } from "../../api/server/grpc-port.js";
import { HttpApi } from "../../api/server/http-server.js";
import { TlsFiles } from "../../api/guard/tls-files.js";
import { Backoff } from "../../runtime/limits/backoff.js";
import { systemClock } from "../../runtime/clock.js";
import { connectConsul } from "../../agents/consul/connect.js";
import { consulSettingsFrom } from "../../agents/consul/settings.js";
import { HealthLog } from "../../runtime/telemetry/health-log.js";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";
import { MemberLists } from "./member-lists.js";
import { MemberStore, FEDERATION_REFUSALS } from "./member-store.js";
import { FederationKvStore } from "./store.js";
import { Nonces } from "./nonces.js";
import { readOperatorKeys } from "../../runtime/settings/key-files.js";
import { PlacementError } from "../placement/placement-error.js";
import type { CoreSettings } from "../../runtime/settings/settings.js";
import { loadOrCreateApiToken } from "../../sidecar/disk/api-token.js";
import { makeStateDir } from "../../sidecar/disk/atomic-file.js";
import { loadOrCreateIdentity } from "../../sidecar/disk/identity.js";
import type { Workloads } from "../pinned-workloads/workloads.js";
import { addBuildInfo } from "../../runtime/telemetry/metrics/build-info.js";

/** The limits are high because each member node keeps one connection with one stream open. */
const SERVER_CONNECTION_LIMITS = { total: 4_096, perClient: 1_024 };
const SERVER_STREAM_LIMITS = {
  open: SERVER_CONNECTION_LIMITS.total,
  openPerClient: SERVER_CONNECTION_LIMITS.perClient,
};
/**
 * gRPC rejects larger requests without reading them. The limit exceeds the maximum size of a member's statement and of
 * a run record file, so that the handlers can refuse an oversized one with a reason and count it.
 */
const MAX_REQUEST_BYTES = 1024 * 1024;
const DRAIN_TIMEOUT_MS = 2_000;

export type FederationServerSettings = CoreSettings & {
  /** The paths of the signed allow-lists, one per member cluster. */
  admit: readonly string[];
};

/**
 * Serves until the signal aborts. Rejects with SettingsError, StateError or BindError, and with
 * LoopError if a loop failed.
 */
export async function runFederationServer(
  settings: FederationServerSettings,
  logger: Logger,
  signal: AbortSignal,
  version: string | undefined,
): Promise<void> {
  const clock = systemClock;
  const members = new MemberLists({
    paths: settings.admit,
    operators: readOperatorKeys(settings.operatorKeys),
    clock,
    logger,
  });
  const consul = connectConsul(consulSettingsFrom(settings.consulEnv));
  const tls = settings.tls === undefined ? undefined : new TlsFiles(settings.tls, logger);
  makeStateDir(settings.stateDir);
  const identity = loadOrCreateIdentity(settings.stateDir);
  const nonces = new Nonces(() => clock.monoMs());
  const memberStore = new MemberStore({ lists: members.current, nonces, identity, clock });
  const registry = new Registry();
  addBuildInfo(registry, version);
  const { counter, countBy, scraped } = metricFactories(registry);
  const accepted = counter(
    "hypercore_ibrl_network_statements_total",
    "Signed messages from nodes that this federation server accepted.",
  );
  const onRefused = countBy(
    "hypercore_ibrl_network_refused_total",
    "Messages from nodes that this federation server refused, by reason.",
    "reason",
    FEDERATION_REFUSALS,
  );
  scraped(
    "hypercore_ibrl_network_nodes",
    "Number of nodes in the federation whose record has not expired.",
    [],
    function () {
      this.set(memberStore.list().members.length);
    },
  );
  const calls = counter(
    "hypercore_ibrl_network_calls_total",
    "gRPC calls to this federation server, by method and status code. A call with an oversized message is " +
      "counted as CANCELLED.",
    "method",
    "code",
  );
  const health = new HealthLog({ dependency: "consul", logger, clock });
  const store = new FederationKvStore({ consul, memberStore, clock });
  const guard = new CallerGuard({
    apiToken: loadOrCreateApiToken(settings.stateDir),
    nomadToken: async () => ({ known: false, reason: "refused" }),
    allowed: [],
    logger,
  });
  const ports = { insecureBind: settings.insecureBind, logger, limits: SERVER_CONNECTION_LIMITS, guard };
  const grpc = new GrpcPort({
    ...ports,
    program: "federation server",
    streams: SERVER_STREAM_LIMITS,
    bind: settings.grpcBind,
    tls: settings.tls?.grpc === true ? tls : undefined,
    maxRequestBytes: MAX_REQUEST_BYTES,
    onResponse: (path, code) =>
      calls.inc({ method: path.slice(path.lastIndexOf("/") + 1), code: status[code] ?? String(code) }),
  });
  grpc.serve(
    grpcService(
      FederationCallsDefinition,
      federationCalls({
        memberStore,
        nonces,
        identity,
        clock,
        onAccepted: (member) => {
          accepted.inc();
          store.enqueue(member);
        },
        onRefused,
      }),
    ),
  );
  const http = new HttpApi({
    ...ports,
    bind: settings.httpBind,
    tls: settings.tls?.http === true ? tls : undefined,
    registry,
    calls: [workloadApi(NO_WORKLOADS)],
    reader: { list: async () => memberStore.views("federated") },
    readiness: { status: () => ({ ready: true, consul: connectionState(health), standalone: false }) },
  });
  try {
    const addresses = { grpc: formatHostPort(await grpc.start()), http: formatHostPort(await http.start()) };
    grpc.setServing(true);
    logger.info(
      {
        version,
        ...addresses,
        networkKey: identity.publicKey.toHex(),
        members: members.current.map(({ datacenter, nodes }) => `${datacenter}: ${nodes.length}`),
        consul: consul.address,
      },
      "beacon network ready",
    );
    const admit = () => {
      if (!members.reload()) return;
      memberStore.setAllowLists(members.current);
      store.invalidateReadCache();
    };
    await runAll(
      {
        store: every(clock, 1_000, (until) => store.sync(until), {
          onResult: health.onResult,
          backoff: new Backoff(Math.random),
        }),
        "member lists": every(clock, 2_000, admit),
        "TLS files": (until) => tls?.run(clock, until),
      },
      signal,
      logger,
    );
  } finally {
    await Promise.all([grpc.close(DRAIN_TIMEOUT_MS), http.close(DRAIN_TIMEOUT_MS)]);
    consul.close();
  }
}

const rejectWorkloadCall = (): Promise<never> =>
  Promise.reject(new PlacementError("not-a-placer", "a federation runs no workloads"));
const NO_WORKLOADS: Workloads = {
  spawn: rejectWorkloadCall,
  stop: rejectWorkloadCall,
  logs: rejectWorkloadCall,
  status: async () => [],
  // oxlint-disable-next-line require-yield -- it refuses before it has anything
  follow: async function* () {
    await rejectWorkloadCall();
  },
};
