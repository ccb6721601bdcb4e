import { stateDocument, stateKey } from "../../../../../src/beacon/records/consul-documents.js";
import { StateStore } from "../../../../../src/sidecar/watch/records/state-store.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { NOW_MS, verifiedState } from "../../../../harness/records.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

describe("StateStore", () => {
  test("rejects a second state with the same epoch and sequence number, and reports both once", async () => {
    const kv = new KvStore();
    const reported: unknown[] = [];
    const states = new StateStore(kv, new VirtualTime(NOW_MS), {
      onEquivocation: (earlier, later) => reported.push([earlier.record.zone, later.record.zone]),
    });
    for (const zone of ["west", "east", "east"]) {
      await kv.kvPut(stateKey("n1"), stateDocument(verifiedState({ node: "n1", zone })));
      await states.read("dc1");
    }
    expect(states.get("n1")).toMatchObject({ ok: false, reason: "equivocation" });
    expect([reported, states.lastGood("n1")?.record.zone]).toEqual([[["west", "east"]], "west"]);
  });
});
