/** Bandwidth, put together: what this node sends, and what it and others can send. */
import { ownCapacityOf } from "../../beacon/quality/capacity.js";
import type { Loops } from "../../runtime/loops.js";
import { readBandwidthTests, writeBandwidthTests } from "./bandwidth-file.js";
import { readInterfaces } from "../../sidecar/measure/interfaces.js";
import { Uplink } from "./uplink.js";
import type { Probe } from "../../sidecar/probe/create.js";
import type { Proofs } from "../run-records/create.js";
import type { SidecarContext } from "../../sidecar/inputs.js";
import { receive } from "./receive.js";
import { BandwidthSender } from "./sender.js";
import { BandwidthTesting } from "./testing.js";

export type Bandwidth = ReturnType<typeof createBandwidth>;

const MB = 1_000_000;

/** Throws StateError. */
export function createBandwidth({
  settings,
  runtime: base,
  agents,
  self,
  probe,
  proofs,
}: SidecarContext & { probe: Probe; proofs: Proofs }) {
  const { health } = agents.consulHealth;
  const { port, peers, prober } = probe.pairs;
  const isOn = settings.bandwidthTestMb > 0;
  const uplink = new Uplink({ interfaces: readInterfaces, traffic: proofs.traffic, clock: base.clock });
  const capacityKbit = (): number | undefined => {
    const own = self.newest?.state.record;
    return own === undefined ? undefined : ownCapacityOf(own)?.kbit;
  };
  const testing = new BandwidthTesting({
    ...base,
    self,
    receive,
    uplink,
    capacityKbit,
    sender: (deps) => new BandwidthSender(deps),
    contact: () => port.listening,
    observed: () => peers.observed(),
    known: (key) => peers.get(key),
    takesPart: (name) =>
      probe
        .peers()
        .some(({ record }) => record.node === name && record.bandwidthTests?.some(({ hasSent }) => hasSent) === true),
    pauseProbes: (forMs) => prober.pause(forMs),
    budgetOctets: settings.bandwidthTestMb * MB,
    kept: readBandwidthTests(settings.stateDir),
    keep: (all) => writeBandwidthTests(settings.stateDir, all),
    port: health("port for bandwidth tests"),
    disk: health("bandwidth tests on disk"),
  });
  return {
    uplink,
    /** What other nodes measured of this one; undefined: unknown. */
    capacityKbit,
    /** For the signed state. */
    tests: () => (isOn ? testing.tests() : []), // without its own tests, nobody counts a test that it does not take part in
    loops: { "bandwidth tests": isOn ? (until) => testing.run(until) : undefined } satisfies Loops,
  };
}
