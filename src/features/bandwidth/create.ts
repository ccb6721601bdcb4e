/** Builds the bandwidth feature, which measures how much this node sends and tests how fast other nodes can send. */
import { omitUndefined } from "../../base/omit-undefined.js";
import { ownCapacityOf } from "../../beacon/quality/capacity.js";
import { MAX_U32 } from "../../base/fields.js";
import type { Core, Feature } from "../../feature.js";
import { interfaceNameOf, readInterfaces } from "../../sidecar/measure/interfaces.js";
import type { FeatureReader } from "../../sidecar/measure/local-node-reader.js";
import { HostRead, unmeasured } from "../../sidecar/measure/reading.js";
import { reservationsOf } from "../../sidecar/measure/workloads.js";
import { readBandwidthTests, writeBandwidthTests } from "./bandwidth-file.js";
import { createBandwidthMetrics } from "./metrics.js";
import { receiveTestTraffic } from "./receive.js";
import { BandwidthSender } from "./sender.js";
import type { BandwidthSettings } from "./settings.js";
import { BandwidthTesting } from "./testing.js";
import { Uplink, type UplinkDeps } from "./uplink.js";

const MB = 1_000_000;

/** `traffic` returns the bytes that each local allocation has sent and received. Throws StateError. */
export function createBandwidth(core: Core, settings: BandwidthSettings, traffic: UplinkDeps["traffic"]): Feature {
  const { self, probe } = core;
  const { stateDir } = core.settings;
  const { clock, random, logger } = core.runtime;
  const { health } = core.agents.consulHealth;
  const { port, peers, prober } = probe.pairs;
  const metrics = createBandwidthMetrics(core.runtime.metrics.registry);
  const isOn = settings.bandwidthTestMb > 0;
  const uplink = new Uplink({ interfaceNameOf, interfaces: readInterfaces, traffic, clock });
  const capacityKbit = (): number | undefined => {
    const own = self.newest?.state.record;
    return own === undefined ? undefined : ownCapacityOf(own)?.kbit;
  };
  const testing = new BandwidthTesting({
    clock,
    random,
    logger,
    metrics,
    self,
    receive: receiveTestTraffic,
    uplink,
    capacityKbit,
    sender: (deps) => new BandwidthSender(deps),
    contact: () => port.listening,
    observed: () => peers.observedPeers(),
    known: (key) => peers.get(key),
    takesPart: (name) =>
      probe
        .peers()
        .some(({ record }) => record.node === name && record.bandwidthTests?.some(({ hasSent }) => hasSent) === true),
    pauseProbes: (forMs) => prober.pause(forMs),
    budgetOctets: settings.bandwidthTestMb * MB,
    kept: readBandwidthTests(stateDir),
    keep: (all) => writeBandwidthTests(stateDir, all),
    port: health("port for bandwidth tests"),
    disk: health("bandwidth tests on disk"),
  });
  const uplinkRead = new HostRead(clock);
  const read: FeatureReader = async (agent, allocations, signal) => {
    const reserved = reservationsOf(allocations).value;
    const used =
      agent === undefined
        ? unmeasured("consul-absent")
        : ((await uplinkRead.run(() => uplink.used(agent.address, reserved ?? new Map(), signal))) ??
          unmeasured("uplink-not-counted", "the read of the counters is stuck"));
    logger.debug({ reading: "bandwidth in use", ...used }, "reading");
    const readings = omitUndefined({
      bandwidthLimitKbit: Math.round(settings.bandwidthLimitMbit * 1_000) || undefined,
      bandwidthMeasuredKbit: capacityKbit(),
      bandwidthUsedKbit: used.value,
      bandwidthPromisedKbit: reserved && [...reserved.values()].reduce((sum, kbit) => Math.min(sum + kbit, MAX_U32), 0),
    });
    metrics.bandwidthLimit.set(kbitToBits(readings.bandwidthLimitKbit));
    metrics.bandwidthMeasured.set(kbitToBits(readings.bandwidthMeasuredKbit));
    metrics.bandwidthUsed.set(kbitToBits(readings.bandwidthUsedKbit));
    metrics.bandwidthPromised.set(kbitToBits(readings.bandwidthPromisedKbit));
    return readings;
  };
  return {
    loops: isOn ? { "bandwidth tests": (signal) => testing.run(signal) } : {},
    // With tests off, the node publishes no results. Peers then do not hold it against the node that it refuses tests.
    publishes: { read, stateFields: () => ({ bandwidthTests: isOn ? testing.tests() : [] }) },
  };
}

function kbitToBits(kbit: number | undefined): number | undefined {
  return kbit === undefined ? undefined : kbit * 1_000;
}
