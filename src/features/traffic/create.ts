/** Builds the traffic feature, which counts and prices what each Nomad allocation on this node sends and receives. */
import { join } from "node:path";
import { statementName, type UsageStatement } from "../../beacon/proofs/usage-record.js";
import type { Signed } from "../../beacon/records/envelope.js";
import { trafficPrice } from "../../beacon/records/prices.js";
import type { Core, Feature } from "../../feature.js";
import { reconcileLoops } from "../../runtime/loops.js";
import { removeStaleTemporaryFiles } from "../../sidecar/disk/atomic-file.js";
import { billCalls } from "./bill/calls.js";
import { MonthlyTotals } from "./bill/monthly-totals.js";
import type { UsageStore } from "./bill/stored-usage.js";
import { createTrafficMetrics, type TrafficMetrics } from "./metrics.js";
import type { TrafficSettings } from "./settings.js";
import { verifyOwnRecord, SeriesDirectory, TRAFFIC_REPORTS } from "../signed-series.js";
import { AddressBook } from "./meter/address-book.js";
import { peerAddresses, type PeerNode } from "./meter/counters.js";
import { JobSeries } from "./meter/job-series.js";
import { HostNetworkReader } from "./meter/host-network.js";
import { MeterLog } from "./meter/meter-log.js";
import { NftTable } from "./meter/nft-table.js";
import { TrafficMeter } from "./meter/traffic-meter.js";
import { InheritedReports } from "./reports/inherited-reports.js";
import { TrafficLedger } from "./reports/traffic-ledger.js";
import { TrafficReportPublisher } from "./reports/traffic-report-publisher.js";

interface TrafficFeature extends Feature {
  /** Returns each allocation's traffic since this process started. The map is empty if traffic is not counted. */
  totals: TrafficMeter["totals"];
}

/** With --traffic-meter off, the feature only serves the bills of the nodes that count. */
export function createTraffic(core: Core, settings: TrafficSettings): TrafficFeature {
  const { runtime, agents } = core;
  const metrics = createTrafficMetrics(runtime.metrics.registry);
  const meter = settings.countTraffic ? createTrafficMeter(core, settings, metrics) : undefined;
  const removeTemporaryFiles = async () =>
    removeStaleTemporaryFiles(join(core.settings.stateDir, TRAFFIC_REPORTS.directory), runtime.clock.nowMs());
  const reconcilers = meter ? { "temporary files of traffic reports": removeTemporaryFiles } : {};
  return {
    loops: {
      ...(meter && { "traffic meter": (signal) => meter.run(signal) }),
      ...reconcileLoops(reconcilers, runtime.clock, agents.consulHealth.health),
    },
    calls: [billCalls(() => usageStore(core))],
    status: () => (meter?.uplinks === undefined ? {} : { trafficUplinks: meter.uplinks }),
    totals: async (signal, listed) => (await meter?.totals(signal, listed)) ?? new Map(),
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

function createTrafficMeter(core: Core, settings: TrafficSettings, metrics: TrafficMetrics): TrafficMeter {
  const { runtime, agents, self, watch, probe } = core;
  const { clock, logger } = runtime;
  const periodsInKv = () => self.cadence.usagePeriods;
  const directory = new SeriesDirectory(core.settings.stateDir, TRAFFIC_REPORTS);
  const isClockWrong = () => self.problems.has("clock");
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
      isClockWrong,
      onLeftOut: (item, error) => agents.leftOut.add("traffic-reports", item, error),
    }),
    inherited: new InheritedReports({ consul: agents.consul, clock, self, isClockWrong }),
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
  // Debian has nft in /usr/sbin, which is not in every service's PATH.
  const env = { PATH: `${process.env["PATH"] ?? ""}:/usr/sbin:/sbin`, LC_ALL: "C" };
  const configuredUplinks = settings.trafficUplinks;
  return new TrafficMeter({
    sampleIntervalMs: settings.proofIntervalMs,
    reportPeriodMs: settings.usagePeriodMs,
    peers,
    table: new NftTable(`ibrl_${self.identity.beaconId}_${process.pid}`, env, ranges),
    hostNetwork: new HostNetworkReader(configuredUplinks, env),
    addressBook,
    ledger,
    publisher,
    self,
    nomad: agents.nomad,
    leftOut: agents.leftOut,
    log: new MeterLog({ configuredUplinks, health: agents.consulHealth.health("traffic meter"), logger }),
    metrics,
    clock,
  });
}
