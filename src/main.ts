/** The sidecar, put together. Each `create…` makes the parts of one folder, and gets those that are made above it. */
import type { Logger } from "pino";
import { peerCall } from "./api/client/attest-client.js";
import { sendGrpcLogTo } from "./api/client/grpc-log.js";
import { TlsFiles } from "./api/guard/tls-files.js";
import { createPorts } from "./api/server/create.js";
import { createMembership } from "./features/federation/create.js";
import { parseBeaconEndpoint } from "./features/federation/endpoint.js";
import { createRuntime } from "./runtime/runtime.js";
import { runAll } from "./runtime/loops.js";
import type { SidecarSettings } from "./runtime/settings.js";
import { connectAgents } from "./sidecar/self/agents.js";
import { reconcileLoops } from "./runtime/reconcilers.js";
import { createBandwidth } from "./features/bandwidth/create.js";
import { withEarlierDefaults } from "./sidecar/disk/earlier-defaults.js";
import { FolderLock } from "./sidecar/disk/folder-lock.js";
import { readInputs } from "./sidecar/inputs.js";
import { readInterfaces } from "./sidecar/measure/interfaces.js";
import { createPolicies } from "./features/placement/choose/create.js";
import { createPlacement } from "./features/placement/create.js";
import { createProbe } from "./sidecar/probe/create.js";
import { createProofs } from "./features/run-records/create.js";
import { createPublish, type FormerKey } from "./sidecar/publish/create.js";
import { loadSelf } from "./sidecar/self/self.js";
import { PublishTelemetry } from "./sidecar/publish/publish-telemetry.js";
import { Attestor } from "./sidecar/view/attestor.js";
import { createView } from "./sidecar/view/create.js";
import { createWatch } from "./sidecar/watch/create.js";

/**
 * Runs the sidecar until the signal aborts, then leaves the cluster and resolves. Rejects with SettingsError,
 * StateError or BindError before anything was published. If a loop fails, it leaves the cluster and rejects with
 * LoopError.
 */
export async function runSidecar(
  settings: SidecarSettings,
  logger: Logger,
  signal: AbortSignal,
  version?: string,
  formerKey?: FormerKey,
): Promise<void> {
  sendGrpcLogTo(logger);
  const base = createRuntime(logger, async () => (await readInterfaces()).value, version);
  const agents = connectAgents(settings, base);
  const url = parseBeaconEndpoint(settings.beaconEndpoint);
  const inputs = readInputs(settings, base, agents);
  const tls = settings.tls === undefined ? undefined : new TlsFiles(settings.tls, logger);
  // The first that writes to disk.
  const lock = new FolderLock(settings.stateDir);
  await lock.take();
  const self = loadSelf(settings, base, agents.problems);
  const telemetry = new PublishTelemetry(base, agents.consulHealth.health);
  const attestor = new Attestor({ self, clock: base.clock, onSigned: base.metrics.attested });
  const shared = { settings: withEarlierDefaults(settings, logger), inputs, runtime: base, agents, self };

  const watch = createWatch({ ...shared, telemetry, signal });
  const network = createMembership({ ...shared, url, attestor });
  const probe = createProbe({ ...shared, watch });
  const { view, live, history, diagnosis, ...viewing } = createView({ ...shared, watch, probe, network, signal });
  const policies = createPolicies({ ...shared, view });
  const answers = tls === undefined ? undefined : peerCall({ tls: () => tls.client, clock: base.clock });
  const placement = createPlacement({ ...shared, watch, view, policies, answers });
  const proofs = createProofs({ ...shared, watch, probe });
  const ports = createPorts({
    ...shared,
    base,
    tls,
    view,
    live,
    history,
    network,
    attestor,
    policies,
    probe,
    placement,
  });
  const bandwidth = createBandwidth({ ...shared, probe, proofs });
  const publish = createPublish({
    ...shared,
    telemetry,
    watch,
    probe,
    diagnosis,
    policies,
    placement,
    proofs,
    bandwidth,
    ports,
    formerKey,
  });

  try {
    await ports.open();
    await publish.first(signal);
    ports.serve();
    await runAll(
      {
        ...watch.loops,
        ...publish.loops,
        ...probe.loops,
        ...viewing.loops,
        ...placement.loops,
        ...proofs.loops,
        ...bandwidth.loops,
        ...ports.loops,
        ...network.loops,
        ...reconcileLoops(
          { "state directory": () => lock.keep(), ...watch.reconcilers, ...publish.reconcilers },
          base.clock,
          agents.consulHealth.health,
        ),
      },
      signal,
      logger,
    );
  } finally {
    // All loops have ended. Nothing writes again what is removed here.
    await publish.leave();
    await ports.close();
    agents.consul.close();
    await policies.close();
    lock.release();
  }
}
