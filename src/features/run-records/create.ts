/**
 * Builds the run records feature, which signs what each Nomad allocation on this node did and how much traffic it had.
 */
import { join } from "node:path";
import { statementName, type UsageStatement } from "../../beacon/proofs/usage-record.js";
import type { Signed } from "../../beacon/records/envelope.js";
import { trafficPrice } from "../../beacon/records/prices.js";
import type { Traffic } from "../../beacon/records/record.js";
import type { Core, Feature } from "../../feature.js";
import { reconcileLoops } from "../../runtime/loops.js";
import { removeStaleTemporaryFiles } from "../../sidecar/disk/atomic-file.js";
import { status } from "@grpc/grpc-js";
import { CallError } from "../../api/server/calls.js";
import { eventHandler } from "../../api/server/event-calls.js";
import type { FeatureCalls } from "../../api/server/feature-calls.js";
import { cluster } from "../../proto/messages.js";
import { billCalls } from "../traffic/bill/calls.js";
import { MonthlyTotals } from "../traffic/bill/monthly-totals.js";
import type { UsageStore } from "../traffic/bill/stored-usage.js";
import { createRunRecordMetrics, type RunRecordMetrics } from "./metrics.js";
import { RunRecordChecker, ProofCheckError } from "./run-record-checker.js";
import type { RunRecordSettings } from "./settings.js";
import { verifyOwnRecord, RUN_LOGS, SeriesDirectory, TRAFFIC_REPORTS } from "../signed-series.js";
import { AddressBook } from "../traffic/meter/address-book.js";
import { peerAddresses, type PeerNode } from "../traffic/meter/counters.js";
import { JobSeries } from "../traffic/meter/job-series.js";
import { RunRecorder } from "./recorder.js";
import { RootPublisher } from "./root-publisher.js";
import { TrafficMeter, trafficHealth } from "../traffic/meter/traffic-meter.js";
import { TrafficLedger } from "../traffic/reports/traffic-ledger.js";
import { TrafficReportPublisher } from "../traffic/reports/traffic-report-publisher.js";

export interface RunRecords extends Feature {
  /** Returns each allocation's traffic since this process started. The map is empty if traffic is not counted. */
  traffic: (signal: AbortSignal) => Promise<ReadonlyMap<string, Traffic>>;
}

/** Throws StateError if the state directory cannot be read. */
export function createRunRecords(core: Core, settings: RunRecordSettings): RunRecords {
  const { runtime, agents, view } = core;
  const { stateDir } = core.settings;
  const metrics = createRunRecordMetrics(runtime.metrics.registry);
  const meter = settings.countTraffic ? createTrafficMeter(core, settings, metrics) : undefined;
  const traffic: RunRecords["traffic"] = async (signal) => (await meter?.totals(signal)) ?? new Map();
  const recorder = settings.runRecords ? createRecorder(core, settings, metrics, traffic) : undefined;
  const removeTemporaryFiles = async () => {
    for (const { directory: folder } of [RUN_LOGS, TRAFFIC_REPORTS])
      removeStaleTemporaryFiles(join(stateDir, folder), runtime.clock.nowMs());
  };
  const reconcilers = recorder || meter ? { "temporary files of run records": removeTemporaryFiles } : {};
  return {
    loops: {
      ...(recorder && { "run records": (signal) => recorder.run(signal) }),
      ...(meter && { "traffic meter": (signal) => meter.run(signal) }),
      ...reconcileLoops(reconcilers, runtime.clock, agents.consulHealth.health),
    },
    calls: [
      runRecordCalls(new RunRecordChecker(() => view.list(), runtime.clock, metrics.proofVerified)),
      billCalls(() => usageStore(core)),
    ],
    publishes: { proofOf: (allocationId) => recorder?.newestRecordOf(allocationId) },
    traffic,
  };
}

function usageStore({ self, agents, watch, runtime }: Core): UsageStore | undefined {
  if (self.nodeRef === undefined) return undefined;
  const { datacenter } = self.nodeRef;
  return {
    consul: agents.consul,
    datacenter,
    trust: watch.trust,
    pins: watch.pins.all(),
    nowMs: runtime.clock.nowMs(),
  };
}

function createRecorder(
  core: Core,
  settings: RunRecordSettings,
  metrics: RunRecordMetrics,
  traffic: RunRecords["traffic"],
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

function createTrafficMeter(core: Core, settings: RunRecordSettings, metrics: RunRecordMetrics): TrafficMeter {
  const { runtime, agents, self, watch, probe } = core;
  const { clock, logger } = runtime;
  const periodsInKv = () => self.cadence.usagePeriods;
  const directory = new SeriesDirectory(core.settings.stateDir, TRAFFIC_REPORTS);
  const publisher = new TrafficReportPublisher({
    consul: agents.consul,
    clock,
    publishIntervalMs: () => self.cadence.publishIntervalMs,
    mayWrite: () => self.writeBudget.tryTake(clock.monoMs()),
    periodsInKv,
    bytesInKv: () => self.cadence.usageBytes,
    months: new MonthlyTotals({
      directory,
      self,
      clock,
      isClockWrong: () => self.problems.has("clock"),
      onLeftOut: (item, error) => agents.leftOut.add("traffic-reports", item, error),
    }),
    health: agents.consulHealth.health("usage statements"),
  });
  const ranges = core.inputs.addressRanges;
  const addressBook = new AddressBook({ consul: agents.consul, clock, ranges, own: () => self.newest?.state.record });
  let last: Signed<UsageStatement> | null = null;
  try {
    for (const name of directory.list().slice(-periodsInKv())) {
      try {
        last = verifyOwnRecord(TRAFFIC_REPORTS, directory.read(name) ?? new Uint8Array(), self);
        publisher.enqueue(last);
        addressBook.restoreZones(last.record);
      } catch (error) {
        agents.leftOut.add("traffic-reports", `report ${name} on disk`, error);
      }
    }
  } catch (error) {
    logger.error({ err: error }, "could not read the traffic reports on disk");
  }
  const series = new JobSeries({ metrics, clock });
  const ledger = new TrafficLedger({
    signing: () => self.signing,
    price: (end, direction) => trafficPrice(self.newest ?? {}, end, direction),
    onTraffic: (allocation, traffic) => series.add(allocation, traffic),
    isDefaultPrice: () =>
      self.newest?.beacon.record.isDefaultPrice === true && self.newest.state.record.prices === undefined,
    periodMs: settings.usagePeriodMs,
    partsOf: (start) => directory.list().filter((name) => name.startsWith(`${start}-`)).length,
    last,
    onLeftOut: (item, error) => agents.leftOut.add("traffic-reports", item, error),
    write: (report) => {
      publisher.enqueue(report);
      directory.write(statementName(report.record), report.sealed);
      directory.prune();
    },
  });
  // Traffic with a peer's workloads is counted only if this node shares a measured link with that peer.
  const peers = () => {
    const [linked, reach] = [probe.linked(), probe.reach()];
    return probe.peers().map(({ key, record }): PeerNode => ({
      key: key.hex,
      node: record.node,
      zone: record.zone,
      ...peerAddresses(record, watch.peerRecords.addressOf(record.node), reach.get(key.hex)),
      ...(linked.has(key.hex) && record.workloads !== undefined ? { workloads: record.workloads } : {}),
    }));
  };
  return new TrafficMeter({
    sampleIntervalMs: settings.proofIntervalMs,
    reportPeriodMs: settings.usagePeriodMs,
    peers,
    ranges,
    addressBook,
    ledger,
    publisher,
    self,
    nomad: agents.nomad,
    leftOut: agents.leftOut,
    health: trafficHealth(agents.consulHealth.health("traffic meter"), logger),
    metrics,
    clock,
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
