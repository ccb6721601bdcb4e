/** Builds the run records feature, which signs what each Nomad allocation on this node did. */
import { join } from "node:path";
import type { Core, Feature } from "../../feature.js";
import { reconcileLoops } from "../../runtime/loops.js";
import { removeStaleTemporaryFiles } from "../../sidecar/disk/atomic-file.js";
import { status } from "@grpc/grpc-js";
import { CallError } from "../../api/server/calls.js";
import { eventHandler } from "../../api/server/event-calls.js";
import type { FeatureCalls } from "../../api/server/feature-calls.js";
import { cluster } from "../../proto/messages.js";
import { createRunRecordMetrics, type RunRecordMetrics } from "./metrics.js";
import { RunRecordChecker, ProofCheckError } from "./run-record-checker.js";
import type { RunRecordSettings } from "./settings.js";
import { RUN_LOGS, SeriesDirectory } from "../signed-series.js";
import { RunRecorder, type RunRecorderDeps } from "./recorder.js";
import { RootPublisher } from "./root-publisher.js";

type ReadTraffic = RunRecorderDeps["traffic"];

/** Throws StateError if the state directory cannot be read. */
export function createRunRecords(core: Core, settings: RunRecordSettings, traffic: ReadTraffic): Feature {
  const { runtime, agents, view } = core;
  const { stateDir } = core.settings;
  const metrics = createRunRecordMetrics(runtime.metrics.registry);
  const recorder = settings.runRecords ? createRecorder(core, settings, metrics, traffic) : undefined;
  const removeTemporaryFiles = async () =>
    removeStaleTemporaryFiles(join(stateDir, RUN_LOGS.directory), runtime.clock.nowMs());
  const reconcilers = recorder ? { "temporary files of run records": removeTemporaryFiles } : {};
  return {
    loops: {
      ...(recorder && { "run records": (signal) => recorder.run(signal) }),
      ...reconcileLoops(reconcilers, runtime.clock, agents.consulHealth.health),
    },
    calls: [runRecordCalls(new RunRecordChecker(() => view.list(), runtime.clock, metrics.proofVerified))],
    publishes: { proofOf: (allocationId) => recorder?.newestRecordOf(allocationId) },
  };
}

function createRecorder(
  core: Core,
  settings: RunRecordSettings,
  metrics: RunRecordMetrics,
  traffic: ReadTraffic,
): RunRecorder {
  const { self } = core;
  const { stateDir } = core.settings;
  const { clock, logger } = core.runtime;
  const { consul, nomad, consulHealth, leftOut } = core.agents;
  const runLogs = new SeriesDirectory(stateDir, RUN_LOGS);
  const health = consulHealth.health("proof root");
  return new RunRecorder({
    sampleIntervalMs: settings.proofIntervalMs,
    runLogs,
    rootPublisher: new RootPublisher({ stateDir, runLogs, self, consul, clock, health }),
    traffic,
    self,
    nomad,
    consul,
    leftOut,
    metrics,
    clock,
    logger,
  });
}

/** Returns the handler of PROOF_VERIFY, which says whether a hash is that of a workload's newest run record. */
export function runRecordCalls(checks: RunRecordChecker): FeatureCalls {
  const verify = eventHandler(
    cluster.services.api.ClusterEvent.PROOF_VERIFY,
    ["ProofVerification", "ProofVerification"],
    async ({ workload_id, proof_hash }) => {
      if (workload_id === "") throw new CallError("workload_id is missing");
      if (!/^[0-9a-f]{64}$/i.test(proof_hash)) throw new CallError("proof_hash is not 64 hex digits");
      const { newest, registryHash } = await checks.check(workload_id, proof_hash);
      return { workload_id, proof_hash, verification_result: newest, beacon_registry_hash: registryHash };
    },
  );
  return {
    events: [verify],
    statusOf: (error) =>
      error instanceof ProofCheckError ? { code: status.NOT_FOUND, details: error.message } : undefined,
  };
}
