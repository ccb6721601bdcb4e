/** The core of the sidecar: it measures, signs, publishes, reads its peers, diagnoses faults and serves the results. */
import { sendGrpcLogTo } from "./api/client/grpc-log.js";
import { TlsFiles } from "./api/guard/tls-files.js";
import { createServers, type ServerFactory } from "./api/server/create.js";
import type { Core, Feature } from "./feature.js";
import { runAll, reconcileLoops } from "./runtime/loops.js";
import type { Runtime } from "./runtime/runtime.js";
import type { CoreSettings } from "./runtime/settings/settings.js";
import { StateDirLock } from "./sidecar/disk/state-dir-lock.js";
import { readKeysAndPrices } from "./sidecar/inputs.js";
import { createProbe, loadProbeHost } from "./sidecar/probe/create.js";
import { createUptime } from "./sidecar/probe/create-uptime.js";
import { createPublishing, NO_PUBLISHING } from "./sidecar/publish/create.js";
import type { FormerKeySource } from "./sidecar/publish/own-key/key-recovery.js";
import { PublishTelemetry } from "./sidecar/publish/publish-telemetry.js";
import { connectAgents } from "./sidecar/self/agents.js";
import { loadSelf } from "./sidecar/self/self.js";
import { Attestor } from "./sidecar/view/attestor.js";
import { createView } from "./sidecar/view/create.js";
import { createWatch } from "./sidecar/watch/create.js";

export interface RunnableCore extends Core {
  /**
   * Runs the core and the features until the signal aborts, and then leaves the cluster. Rejects with BindError before
   * anything is published. If a loop fails, it leaves the cluster and rejects with LoopError.
   */
  run(features: readonly Feature[], serversOf?: ServerFactory): Promise<void>;
}

/** Builds the core, and starts nothing. Rejects with SettingsError or StateError. */
export async function createCore(
  settings: CoreSettings,
  runtime: Runtime,
  signal: AbortSignal,
  formerKey?: FormerKeySource,
): Promise<RunnableCore> {
  const { logger, clock, metrics } = runtime;
  sendGrpcLogTo(logger);
  const agents = connectAgents(settings, runtime);
  const inputs = readKeysAndPrices(settings, runtime, agents);
  const tls = settings.tls === undefined ? undefined : new TlsFiles(settings.tls, logger);

  // Nothing is written to disk before this point, so a wrong setting leaves nothing behind.
  const lock = new StateDirLock(settings.stateDir);
  await lock.take();
  const self = loadSelf(settings, runtime, agents.problems);
  const context = { settings, inputs, runtime, agents, self };

  let features: readonly Feature[] = [];
  const telemetry = new PublishTelemetry(runtime, agents.consulHealth.health);
  const attestor = new Attestor({ self, clock, onSigned: metrics.attested });
  const watch = createWatch(context, { onDuplicateKey: telemetry.onDuplicateKey, signal });
  const probe = createProbe(context, watch.peerRecords, loadProbeHost(settings.stateDir));
  watch.pins.onSuccession(probe.forgetMachine);
  const uptime = createUptime(context, watch, probe.pairs);
  const {
    view,
    live,
    diagnosis,
    loops: viewLoops,
  } = createView(context, {
    watch,
    probe,
    listWarnings: () => features.flatMap((feature) => feature.listWarnings?.() ?? []),
    remoteNodes: (local) => features.flatMap((feature) => feature.remoteNodes?.(local) ?? []),
    keepsAllLinks: () => features.some((feature) => feature.readsWholeCluster === true),
    signal,
  });

  async function run(added: readonly Feature[], serversOf: ServerFactory = createServers): Promise<void> {
    features = added;
    const servers = serversOf(context, {
      tls,
      view,
      live,
      history: probe.history,
      attestor,
      probes: probe.onDemand,
      calls: features.flatMap((feature) => feature.calls ?? []),
      featureStatus: () => Object.assign({}, ...features.map((feature) => feature.status?.())),
    });
    const publish = settings.isController
      ? NO_PUBLISHING
      : createPublishing(context, {
          watch,
          probe,
          diagnosis,
          telemetry,
          grpcPort: servers.grpcPort,
          contributions: [uptime, ...features.flatMap((feature) => feature.publishes ?? [])],
          formerKey,
        });
    const reconcilers = {
      "state directory": () => lock.reconcile(),
      "certificates for Consul": async () => agents.consul.reloadTls(),
      "certificates for Nomad": async () => agents.nomad.reloadTls(),
      ...watch.reconcilers,
      ...publish.reconcilers,
    };
    const loops = [
      watch.loops,
      publish.loops,
      probe.loops,
      uptime.loops,
      viewLoops,
      settings.isController ? {} : agents.loops,
      servers.loops,
      reconcileLoops(reconcilers, clock, agents.consulHealth.health),
      ...features.map((feature) => feature.loops),
    ];
    try {
      await servers.open();
      await publish.publishFirst(signal);
      servers.serve();
      await runAll(Object.assign({}, ...loops), signal, logger);
    } finally {
      // All loops have ended, so nothing can write again what is removed here.
      await publish.leave();
      await servers.close();
      agents.consul.close();
      for (const feature of features) await feature.close?.();
      lock.release();
    }
  }

  return { settings, inputs, runtime, agents, self, watch, probe, view, diagnosis, attestor, tls, run };
}
