/**
 * The federation feature makes this sidecar a member of a federation of clusters. The connection is opened again after
 * a failure, and never delays local work.
 */
import { formatSinceUtc } from "../../base/text/time-text.js";
import type { Core, Feature } from "../../feature.js";
import { readPublicKeys } from "../../runtime/settings/key-files.js";
import { every } from "../../runtime/loops.js";
import { connectionState, parseBeaconEndpoint, checkReachability } from "./endpoint.js";
import { FederationMember } from "./member.js";
import { createFederationMetrics } from "./metrics.js";
import type { FederationSettings } from "./settings.js";
import { readTlsFiles } from "./client.js";

export interface FederationConfig {
  /** The URL is undefined if the sidecar joins no federation. */
  url: URL | undefined;
  tlsFiles: FederationSettings["beaconTls"];
  serverKeys: ReadonlySet<string>;
}

/** Checks the settings and the files that they name, and writes nothing. Throws SettingsError. */
export function loadFederationConfig({
  beaconEndpoint,
  beaconTls,
  beaconNetworkKeys,
}: FederationSettings): FederationConfig {
  const url = parseBeaconEndpoint(beaconEndpoint);
  readTlsFiles(beaconTls); // An unusable file stops the start.
  return { url, tlsFiles: beaconTls, serverKeys: readPublicKeys("--beacon-network-key", beaconNetworkKeys) };
}

export function createFederation(core: Core, { url, tlsFiles, serverKeys }: FederationConfig): Feature {
  const { self, attestor } = core;
  const { clock, logger, metrics: coreMetrics } = core.runtime;
  const metrics = createFederationMetrics(coreMetrics.registry);
  metrics.beaconConfigured.set(url !== undefined);
  metrics.beaconConnected.set(false);
  coreMetrics.setFederatedNodes(0);
  if (url === undefined) return { loops: {} };

  const federation = url.protocol.startsWith("grpc")
    ? new FederationMember({
        self,
        attestor,
        clock,
        logger,
        metrics,
        tlsFiles,
        serverKeys,
        intervalMs: core.settings.measureIntervalMs,
        onListed: coreMetrics.setFederatedNodes,
      })
    : undefined;
  const health = core.agents.consulHealth.health("beacon endpoint");
  const backoff = core.runtime.backoff();
  let outage: { sinceMs: number; reason: string } | undefined;
  const onConnected = () => {
    outage = undefined;
    metrics.beaconConnected.set(true);
    health.up();
    backoff.reset();
  };
  const onResult = (error: unknown) => {
    if (error === undefined) return;
    metrics.beaconConnected.set(false);
    health.down(error);
    outage = { sinceMs: outage?.sinceMs ?? clock.nowMs(), reason: (error as Error).message };
  };
  const listWarnings = () => {
    if (federation === undefined || outage === undefined) return [];
    const since = formatSinceUtc(outage.sinceMs, clock.nowMs());
    return [
      `The sidecar has had no connection to the federation server ${url.host} ${since}, ` +
        `so nodes of other clusters are missing or out of date (${outage.reason}).`,
    ];
  };
  const session = (signal: AbortSignal) =>
    federation?.runSession(url, signal, onConnected) ?? checkReachability(url, clock, signal, onConnected);
  return {
    loops: { federation: every(clock, 0, session, { backoff, onResult }) },
    remoteNodes: (local) => federation?.views(local) ?? [],
    listWarnings,
    status: () => ({ beaconNetwork: connectionState(health) }),
  };
}
