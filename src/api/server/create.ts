/** Creates the sidecar's gRPC and HTTP servers. */
import { hostname } from "node:os";
import { SERVICE_NAME } from "../../beacon/records/consul-documents.js";
import type { Runtime } from "../../runtime/runtime.js";
import type { Loops } from "../../runtime/loops.js";
import type { SidecarSettings } from "../../runtime/settings.js";
import type { Agents } from "../../sidecar/self/agents.js";
import { loadOrCreateApiToken } from "../../sidecar/disk/api-token.js";
import type { Policies } from "../../features/placement/choose/create.js";
import type { Placement } from "../../features/placement/create.js";
import type { Probe } from "../../sidecar/probe/create.js";
import type { Self } from "../../sidecar/self/self.js";
import type { Attestor } from "../../sidecar/view/attestor.js";
import type { LinkHistory } from "../../sidecar/probe/links/link-history.js";
import type { LiveView } from "../../sidecar/view/live-state.js";
import type { ClusterView } from "../../sidecar/view/cluster-view.js";
import { ProofChecks } from "../../features/run-records/proof-checks.js";
import { formatHostPort } from "../guard/bind-address.js";
import { CallerGuard } from "../guard/caller.js";
import { ownNames } from "../guard/host-guard.js";
import type { TlsFiles } from "../guard/tls-files.js";
import type { ReadyStatus } from "./cluster-reader.js";
import { beaconAttestEvent, type EventHandlers, policyQueryEvent, proofVerifyEvent } from "./event-calls.js";
import { GrpcApi } from "./grpc-server.js";
import { HttpApi } from "./http-server.js";

/** How long to wait for open calls when the sidecar stops. */
const DRAIN_MS = 2_000;

export interface PortsDeps {
  settings: SidecarSettings;
  base: Runtime;
  agents: Agents;
  self: Self;
  tls: TlsFiles | undefined;
  view: ClusterView;
  live: LiveView;
  history: LinkHistory;
  network: { state: () => ReadyStatus["beaconNetwork"] };
  attestor: Attestor;
  policies: Policies;
  probe: Pick<Probe, "asked">;
  placement: Pick<Placement, "workloads">;
}

export function createPorts(deps: PortsDeps) {
  const { settings, base, agents, self, tls, view, live, history, network, attestor, policies, probe, placement } =
    deps;
  const { logger, metrics, clock } = base;
  const guard = new CallerGuard({
    apiToken: loadOrCreateApiToken(settings.stateDir),
    nomadToken: agents.nomad.checkToken,
    allowed: settings.tlsAllow,
    logger,
  });
  const shared = { insecureBind: settings.insecureBind, guard, reader: view, workloads: placement.workloads, logger };
  const events: EventHandlers = new Map([
    beaconAttestEvent(attestor),
    policyQueryEvent(policies.queries),
    proofVerifyEvent(new ProofChecks(() => view.list(), clock, metrics.proofVerified)),
  ]);
  const grpc = new GrpcApi({
    ...shared,
    events,
    bind: settings.grpcBind,
    policies: policies.service,
    probes: probe.asked,
    tls: settings.tls?.grpc === true ? tls : undefined,
    onAnswer: (path, code) => metrics.apiRequest("grpc", path, code),
  });
  let grpcPort: number | undefined;
  const http = new HttpApi({
    ...shared,
    grpcPort: () => (settings.tls?.grpc === true ? undefined : grpcPort),
    bind: settings.httpBind,
    hostNames: () => [...settings.httpHostNames, ...namesOf(self, agents)],
    page: {
      live,
      history,
      stored: policies.service.stored,
      services: policies.service.services,
      nowMs: () => clock.nowMs(),
    },
    readiness: { status: () => readyStatus(self, agents, network) },
    registry: metrics.registry,
    tls: settings.tls?.http === true ? tls : undefined,
    onAnswer: (route, status) => metrics.apiRequest("http", route, status),
  });
  return {
    /** Rejects with BindError. */
    open: async () => {
      const grpcAt = await grpc.start();
      grpcPort = grpcAt.port;
      const addresses = { grpc: formatHostPort(grpcAt), http: formatHostPort(await http.start()) };
      const { identity, epoch, key } = self;
      const page = `${settings.tls?.http === true ? "https" : "http"}://${addresses.http}/`;
      logger.info(
        {
          page,
          ...addresses,
          beaconId: identity.beaconId,
          publicKey: key,
          newKey: identity.created,
          epoch: epoch.epoch,
          consul: agents.consul.address,
          stateDir: settings.stateDir,
        },
        "sidecar ready",
      );
    },
    /** Sets gRPC's health check to serving. */
    serve: () => grpc.setServing(true),
    /** The gRPC port, if other nodes can reach it at this address with mTLS; otherwise 0. */
    grpcPort: (address: string) => grpc.portAt(address),
    close: async () => void (await Promise.all([grpc.close(DRAIN_MS), http.close(DRAIN_MS)])),
    loops: { "TLS files": (until) => tls?.run(clock, until) } satisfies Loops,
  };
}

function namesOf({ node }: Self, { consulHealth: sources }: Agents): string[] {
  const { node: name, datacenter } = node ?? { node: hostname(), datacenter: "" };
  return ownNames({ hostname: hostname(), node: name, datacenter }, SERVICE_NAME, sources.dnsDomain);
}

/**
 * Ready also while a source does not answer: the sidecar then serves its last values and says so. Not if another
 * process took its place.
 */
function readyStatus(
  self: Self,
  { consulHealth: sources, leftOut }: Agents,
  network: { state: () => ReadyStatus["beaconNetwork"] },
): ReadyStatus {
  const silent = sources.silent();
  const items = leftOut.list();
  const beaconNetwork = network.state();
  return {
    ready: self.newest !== undefined && !self.steppedDown && (self.joined || silent.length > 0),
    consul: sources.state,
    standalone: self.node !== undefined && !self.joined,
    ...(silent.length === 0 ? {} : { silent }),
    ...(items.length === 0 ? {} : { leftOut: items }),
    ...(beaconNetwork === undefined ? {} : { beaconNetwork }),
  };
}
