/** These tests follow the value of a node's `known` key from KV to a client's listing. */
import { verifyNodeMessage } from "../../../../../src/api/client/view-of.js";
import { buildNodeMessage } from "../../../../../src/api/messages/contract.js";
import { acknowledgementKey } from "../../../../../src/beacon/records/consul-documents.js";
import { INVALID_ACKNOWLEDGEMENT_DATE } from "../../../../../src/beacon/trust/node-view.js";
import { nodeWarnings } from "../../../../../src/cli/faults/outages.js";
import { cluster } from "../../../../../src/proto/messages.js";
import { systemClock } from "../../../../../src/runtime/clock.js";
import { StateWriter } from "../../../../../src/sidecar/publish/state-writer.js";
import { StateStore } from "../../../../../src/sidecar/watch/records/state-store.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { fullView } from "../../../../harness/node-views.js";
import { NOW_MS, verifiedState } from "../../../../harness/records.js";

async function readTwice(value: string) {
  const [kv, state, reported] = [new KvStore(), verifiedState(), new Array<string>()];
  const { node } = state.record;
  await new StateWriter(kv).write(state);
  await kv.kvPut(acknowledgementKey(node), value);
  const clock = { ...systemClock, nowMs: () => NOW_MS };
  const states = new StateStore(kv, clock, { onUndated: (key) => reported.push(key) });
  await states.read("dc1");
  await states.readNode(node, "dc1");
  return { untilMs: states.get(node)?.knownUntilMs, reported };
}

describe("StateStore with a `known` key", () => {
  test.each([
    ["2027-01-05\n", Date.UTC(2027, 0, 5)],
    ["2027-01-05T17:30Z", Date.UTC(2027, 0, 5, 17, 30)],
    ["Tue Jan  5 17:30:00 UTC 2027", Date.UTC(2027, 0, 5, 17, 30)],
  ])("reads the date %j", async (value, untilMs) => {
    expect(await readTwice(value)).toEqual({ untilMs, reported: [] });
  });

  test.each(["tomorrow", "05.01.2027", "5/1/2027", "ticket 12", "2027-13-01", "1799107200", ""])(
    "reports once that %j is not a date",
    async (value) => {
      expect(await readTwice(value)).toEqual({
        untilMs: INVALID_ACKNOWLEDGEMENT_DATE,
        reported: [acknowledgementKey(verifiedState().record.node)],
      });
    },
  );
});

describe("warnings", () => {
  test("names a `known` key that is not a date, while the node stays trusted", () => {
    const { NodeStateResponse } = cluster.services.api;
    const sent = NodeStateResponse.encode(
      buildNodeMessage(fullView({ name: "node-1", view: { knownUntilMs: INVALID_ACKNOWLEDGEMENT_DATE } })),
    );
    const view = verifyNodeMessage(NodeStateResponse.decode(sent.finish()), NOW_MS);
    expect([view.trust, view.detail]).toEqual(["pinned", undefined]);
    expect(nodeWarnings([view])).toEqual([
      `warning: node-1: the node's "known" key in Consul KV, which acknowledges its fault, is ignored: the value must be a date as YYYY-MM-DD`,
    ]);
  });
});
