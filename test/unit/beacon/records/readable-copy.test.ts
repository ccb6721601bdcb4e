/** Tests the readable copies beside signed bytes. A reader compares the fields that it knows and ignores the others. */
import {
  matchesReadableCopy,
  describeMetaMismatch,
  parseSignedDocument,
  serviceMeta,
  stateMatchesReadableCopy,
  stateDocument,
} from "../../../../src/beacon/records/consul-documents.js";
import { verifiedBeacon, verifiedState } from "../../../harness/records.js";

const workload = { id: "1", job: "j", namespace: "default", taskGroup: "g", status: "running", createdAtMs: 1_000 };

describe("describeMetaMismatch", () => {
  const measured = verifiedBeacon();
  const { latency: _latency, ...record } = measured.record;
  const beacon = { ...measured, record };
  const meta = serviceMeta(beacon);

  test("ignores unknown keys, and reports a changed, added or missing known key", () => {
    expect(describeMetaMismatch({ ...meta, "ibrl-uplink-mbps": "940", team: "blue" }, beacon)).toBeUndefined();
    expect(describeMetaMismatch({ ...meta, "ibrl-class": "latency-1ms" }, beacon)).toContain(
      "ibrl-class is latency-1ms",
    );
    expect(describeMetaMismatch({ ...meta, "ibrl-latency-us": "7" }, beacon)).toBe(
      "meta ibrl-latency-us is 7; the signed record has nothing",
    );
    const { "ibrl-class": _, ...without } = meta;
    expect(describeMetaMismatch(without, beacon)).toContain("ibrl-class is absent");
  });
});

describe("stateMatchesReadableCopy", () => {
  const state = verifiedState({ workloads: [workload] });
  type Readable = { workloads: object[]; [field: string]: unknown };
  const agrees = (change: (readable: Readable) => unknown): boolean => {
    const document = JSON.parse(stateDocument(state)) as { state: Readable };
    change(document.state);
    return stateMatchesReadableCopy(parseSignedDocument(Buffer.from(JSON.stringify(document))) as never, state);
  };

  test("ignores unknown fields at any depth", () => {
    expect(agrees(() => {})).toBe(true);
    expect(agrees((readable) => Object.assign(readable, { uplink: { mbps: 940 } }))).toBe(true);
    expect(agrees(({ workloads }) => Object.assign(workloads[0] ?? {}, { priority: 50 }))).toBe(true);
  });

  test.each<[string, (readable: Readable) => unknown]>([
    ["a changed value", (readable) => Object.assign(readable, { address: "203.0.113.9" })],
    ["a field taken out", (readable) => delete readable["validitySeconds"]],
    [
      "a known field that the record does not have",
      (readable) => Object.assign(readable, { policy: { name: "mine" } }),
    ],
    ["the same in a workload", ({ workloads }) => Object.assign(workloads[0] ?? {}, { source: { requestId: "r" } })],
    ["a workload more", ({ workloads }) => workloads.push(workload)],
    ["a workload fewer", ({ workloads }) => workloads.pop()],
    ["another kind of value", (readable) => Object.assign(readable, { workloads: { 0: workload, length: 1 } })],
  ])("returns false for %s", (_, change) => {
    expect(agrees(change)).toBe(false);
  });
});

describe("matchesReadableCopy", () => {
  test("rejects values of another JSON type, and ignores inherited properties", () => {
    for (const shown of [null, undefined, 1, "x", [], [1]]) expect(matchesReadableCopy(shown, { a: 1 })).toBe(false);
    expect([
      matchesReadableCopy({}, { toString: undefined }),
      matchesReadableCopy([1], [1]),
      matchesReadableCopy({ a: null }, { a: undefined }),
    ]).toEqual([true, true, false]);
  });
});
