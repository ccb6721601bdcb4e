import { PinStore } from "../../../../src/beacon/trust/pins.js";
import { Registry } from "../../../../src/beacon/trust/registry.js";
import { Sweeper } from "../../../../src/sidecar/watch/sweeper.js";
import { verifiedBeacon } from "../../../harness/records.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { clusterPin } from "../../../harness/pins.js";

/** Sweeps once, with one pinned node in the registry and one probe peer whose key conflicts with its pin. */
function sweep({ isWatching = false, arePinsEdited = false }) {
  const registry = new Registry(new PinStore([clusterPin("n1", 1)]));
  registry.admit(verifiedBeacon({ node: "n1" }), "self", 0);
  const calls: string[] = [];
  let counts = {};
  new Sweeper({
    clock: manualClock(),
    metrics: { registrySweeps: { inc: () => {} } as never, setNodes: (byTrust) => void (counts = byTrust) },
    trust: { correctPins: () => {} },
    savedPins: { reloadIfEdited: () => arePinsEdited },
    registry,
    states: { keepOnly: () => void calls.push("drop other states") },
    peerRecords: { forget: () => void calls.push("reread peers"), has: () => true, trust: () => ["pin-conflict"] },
    watcherLoop: { isWatching, resync: () => void calls.push("resync") },
    clockTelemetry: { check: () => {} },
    telemetry: { swept: () => {}, flush: () => {} },
  }).sweep();
  return { calls, counts };
}

describe("Sweeper", () => {
  test("counts the probe peers and keeps only their states while the cluster is not watched", () => {
    expect(sweep({})).toMatchObject({ calls: ["drop other states"], counts: { pinned: 1, "pin-conflict": 1 } });
  });

  test("counts only the registry and keeps all states while the cluster is watched", () => {
    expect(sweep({ isWatching: true })).toMatchObject({ calls: [], counts: { pinned: 1, "pin-conflict": 0 } });
  });

  test("has all records checked again after an operator has edited the pins", () => {
    expect(sweep({ isWatching: true, arePinsEdited: true }).calls).toEqual(["reread peers", "resync"]);
  });
});
