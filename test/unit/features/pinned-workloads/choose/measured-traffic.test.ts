/** Tests how a workload's traffic destinations are read from its node's signed reports. */
import { usageDocument } from "../../../../../src/beacon/proofs/usage-record.js";
import { readMeasuredTraffic } from "../../../../../src/features/pinned-workloads/choose/measured-traffic.js";
import { identity } from "../../../../harness/records.js";
import { keyOf, row, START_MS, statement } from "../../../../harness/usage.js";

const own = { node: "node-1", publicKey: keyOf(identity(1)) };
const peer = { key: keyOf(identity(2)), node: "node-2", bytesIn: 1_000_000, bytesOut: 9_000_000 };
const counted = (documents: string[], job = "web") =>
  readMeasuredTraffic(
    { usage: async () => documents.map((text, i) => ({ name: String(i), value: Buffer.from(text) })) },
    START_MS,
    job,
    own,
  );

describe("readMeasuredTraffic", () => {
  test("takes the destinations of the bill, with their zones, ranges and directions", async () => {
    const destinations = [
      { to: "same-node", node: "node-1", zone: "a", bytesIn: 1e6, bytesOut: 3e6 },
      { to: "other-zone", zone: "b", bytesIn: 0, bytesOut: 2e6 },
      { to: "unknown", bytesIn: 0, bytesOut: 1e6 },
      { to: "range", range: "db", bytesIn: 5e5, bytesOut: 0 },
    ] as const;
    expect(await counted([usageDocument(statement({ rows: [row({ destinations })] }))])).toEqual([
      { to: { node: "node-1" }, zone: "a", share: 3e6 },
      { to: "unknown", zone: "b", share: 2e6 },
      { to: { node: "node-1" }, zone: "a", direction: "in", share: 1e6 },
      { to: "unknown", share: 1e6 },
      { to: "range", range: "db", direction: "in", share: 5e5 },
    ]);
  });

  test("sums reports without destinations by peer, and attributes the rest to the internet", async () => {
    const rows = [row({ bytesIn: 1_000_000, bytesOut: 39_000_000, peers: [peer] })];
    expect(await counted([usageDocument(statement({ rows })), usageDocument(statement({ rows, part: 1 }))])).toEqual([
      { to: "internet", share: 60_000_000 },
      { to: { node: "node-2" }, share: 18_000_000 },
      { to: { node: "node-2" }, direction: "in", share: 2_000_000 },
    ]);
    expect(
      await counted([
        usageDocument(statement({ rows: [row({ bytesIn: 1_000_000, bytesOut: 9_000_000, peers: [peer] })] })),
      ]),
    ).toEqual([
      { to: { node: "node-2" }, share: 9_000_000 },
      { to: { node: "node-2" }, direction: "in", share: 1_000_000 },
    ]);
  });

  test("returns undefined for another job, too little traffic, another node's key, or unreadable reports", async () => {
    expect(await counted([usageDocument(statement())], "other")).toBeUndefined();
    expect(await counted([usageDocument(statement({ rows: [row({ bytesIn: 0, bytesOut: 100 })] }))])).toBeUndefined();
    expect(await counted([usageDocument(statement({}, identity(3))), "{}"])).toBeUndefined();
    expect(
      await readMeasuredTraffic({ usage: () => Promise.reject(new Error("no Consul")) }, 0, "web", own),
    ).toBeUndefined();
  });
});
