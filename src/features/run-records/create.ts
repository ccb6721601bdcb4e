/** Run records and traffic reports of this node's workloads, put together. */
import { statementName, type UsageStatement } from "../../beacon/proofs/usage-record.js";
import type { Signed } from "../../beacon/records/envelope.js";
import { destinationOf, priceTo } from "../../beacon/records/prices.js";
import type { Traffic } from "../../beacon/records/record.js";
import type { Loops } from "../../runtime/loops.js";
import { openOwn, SeriesFolder, TRAFFIC_REPORTS } from "./signed-series.js";
import type { Probe } from "../../sidecar/probe/create.js";
import type { SidecarContext } from "../../sidecar/inputs.js";
import type { Watch } from "../../sidecar/watch/create.js";
import { addressesOf, type PeerNode } from "./counters.js";
import { ProofRecorder } from "./recorder.js";
import { TrafficMeter } from "./traffic-meter.js";
import { UsageLedger } from "./usage-ledger.js";
import { UsagePublisher } from "./usage-publisher.js";

interface Deps extends SidecarContext {
  watch: Watch;
  probe: Probe;
}

export type Proofs = ReturnType<typeof createProofs>;

/** Throws StateError. */
export function createProofs(deps: Deps) {
  const meter = deps.settings.countTraffic ? createTraffic(deps) : undefined;
  /** What each allocation sent and received since this process started. Empty if that is not counted. */
  const traffic = async (until: AbortSignal): Promise<ReadonlyMap<string, Traffic>> =>
    (await meter?.totals(until)) ?? new Map();
  const recorder = deps.settings.runRecords ? new ProofRecorder(deps, traffic) : undefined;
  return {
    /** Newest run record of an allocation. */
    proofOf: (allocation: string) => recorder?.proofOf(allocation),
    traffic,
    loops: {
      "run records": (until) => recorder?.run(until),
      "traffic meter": (until) => meter?.run(until),
    } satisfies Loops,
  };
}

/** The traffic meter and the traffic reports. */
function createTraffic(deps: Deps): TrafficMeter {
  const { settings, runtime: base, agents, self, watch, probe } = deps;
  const { clock, logger } = base;
  const keep = () => self.cadence.usagePeriods;
  const publisher = new UsagePublisher({
    consul: agents.consul,
    clock,
    everyMs: () => self.cadence.publishIntervalMs,
    mayWrite: () => self.writes.tryTake(clock.monoMs()),
    keep,
    health: agents.consulHealth.health("usage statements"),
  });
  const folder = new SeriesFolder(settings.stateDir, TRAFFIC_REPORTS);
  let last: Signed<UsageStatement> | null = null;
  try {
    for (const name of folder.list().slice(-keep())) {
      try {
        last = openOwn(TRAFFIC_REPORTS, folder.read(name) ?? new Uint8Array(), self);
        publisher.take(last);
      } catch (error) {
        agents.leftOut.add("traffic-reports", `report ${name} on disk`, error);
      }
    }
  } catch (error) {
    logger.error({ err: error }, "could not read the traffic reports on disk");
  }
  const ledger = new UsageLedger({
    signing: () => self.signing,
    price: (peer) => {
      const own = self.newest;
      if (own === undefined) return undefined;
      const other = peer === undefined ? undefined : probe.peers().find(({ key }) => key.hex === peer);
      const known = other === undefined ? undefined : destinationOf(own.state.record, other.record);
      const destination = peer === undefined ? "internet" : known;
      return priceTo(destination, own.state.record.prices, own.beacon.record.priceMicroUsdPerGb);
    },
    isDefaultPrice: () =>
      self.newest?.beacon.record.isDefaultPrice === true && self.newest.state.record.prices === undefined,
    periodMs: settings.usagePeriodMs,
    partsOf: (start) => folder.list().filter((name) => name.startsWith(`${start}-`)).length,
    last,
    onLeftOut: (item, error) => agents.leftOut.add("traffic-reports", item, error),
    write: (statement) => {
      publisher.take(statement);
      folder.write(statementName(statement.record), statement.sealed);
      folder.prune();
    },
  });
  // The nodes that this one has a link with.
  const peers = () => {
    const [linked, reach] = [probe.linked(), probe.reach()];
    return probe.peers().map(({ key, record }): PeerNode => ({
      key: key.hex,
      node: record.node,
      ...addressesOf(record, watch.peerRecords.addressOf(record.node), reach.get(key.hex)),
      ...(linked.has(key.hex) && record.workloads !== undefined ? { workloads: record.workloads } : {}),
    }));
  };
  return new TrafficMeter(deps, peers, ledger, publisher);
}
