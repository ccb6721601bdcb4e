/** Bandwidth in use: the kernel's counters of one interface, less what was promised. */
import { networkInterfaces } from "node:os";
import type { Traffic } from "../../../../src/beacon/records/record.js";
import { measured } from "../../../../src/sidecar/measure/reading.js";
import { Uplink } from "../../../../src/features/bandwidth/uplink.js";

/** Of this machine, since the address is looked up there. */
const [[NAME, [{ address: ADDRESS } = { address: "" }] = []] = ["", []]] = Object.entries(networkInterfaces()).filter(
  ([, all = []]) => all.some(({ internal }) => !internal),
);
const S = 1_000;
const MBIT = 1_000;
const { signal } = new AbortController();

let nowMs: number;
let sentBytes: number;
let traffic: Map<string, Traffic>;
let reads: number;
let uplink: Uplink;
beforeEach(() => {
  [nowMs, sentBytes, traffic, reads] = [0, 1e6, new Map(), 0];
  uplink = new Uplink({
    clock: { monoMs: () => nowMs },
    interfaces: async () => (
      (reads += 1),
      measured([
        { name: "other", receiveBytes: 0, transmitBytes: 9e15 },
        { name: NAME, receiveBytes: 7, transmitBytes: sentBytes },
      ])
    ),
    traffic: async () => new Map(traffic),
  });
});

/** After `seconds` at this rate. */
async function sending(mbit: number, seconds = 10, promised: Record<string, number> = {}) {
  nowMs += seconds * S;
  sentBytes += (mbit * 1e6 * seconds) / 8;
  return uplink.used(ADDRESS, new Map(Object.entries(promised)), signal);
}
const countOf = (mbit: number, seconds: number): Traffic => ({
  bytesIn: 0,
  bytesOut: (mbit * 1e6 * seconds) / 8,
  meteredMs: seconds * S,
});

test("unknown until a rate is known; then the value that 95 % of an hour's rates do not exceed", async () => {
  expect(await sending(0)).toMatchObject({ value: undefined, reason: "uplink-first-count" });
  expect(await sending(40)).toEqual({ value: 40 * MBIT });
  for (let i = 0; i < 30; i += 1) await sending(10);
  expect(await sending(10)).toEqual({ value: 10 * MBIT });
  for (let i = 0; i < 400; i += 1) await sending(3);
  expect(await sending(3)).toEqual({ value: 3 * MBIT });
});

test("read every 10 s; a counter that began anew gives no rate", async () => {
  await sending(0);
  for (let i = 0; i < 9; i += 1) await sending(20, 1);
  expect(reads).toBe(1);
  expect(await sending(20, 1)).toEqual({ value: 20 * MBIT });
  sentBytes = 0;
  expect(await sending(1)).toEqual({ value: 20 * MBIT });
});

test("what a workload sends within its promise is not in use, and what it sends beyond is", async () => {
  const promised = { web: 30 * MBIT, idle: 50 * MBIT };
  traffic = new Map([
    ["web", countOf(0, 0)],
    ["others", countOf(0, 0)],
  ]);
  await sending(0, 10, promised);
  traffic = new Map([
    ["web", countOf(20, 10)],
    ["others", countOf(5, 10)],
  ]);
  expect(await sending(25, 10, promised)).toEqual({ value: 5 * MBIT });
  traffic = new Map([["web", countOf(60, 20)]]);
  for (let i = 0; i < 30; i += 1) await sending(0, 10, {});
  uplink = new Uplink({
    clock: { monoMs: () => nowMs },
    interfaces: async () => measured([{ name: NAME, receiveBytes: 7, transmitBytes: sentBytes }]),
    traffic: async () => new Map(traffic),
  });
  await sending(0, 10, promised);
  traffic = new Map([
    ["web", { bytesIn: 0, bytesOut: countOf(60, 20).bytesOut + countOf(100, 10).bytesOut, meteredMs: 30 * S }],
  ]);
  expect(await sending(100, 10, promised)).toEqual({ value: 70 * MBIT });
});

test("nothing leaves a node on loopback; an address that no interface has is unknown", async () => {
  expect(await uplink.used("127.0.0.3", new Map(), signal)).toEqual({ value: 0 });
  expect(await uplink.used("198.51.100.7", new Map(), signal)).toMatchObject({
    value: undefined,
    reason: "uplink-not-found",
    detail: "no network interface has the address 198.51.100.7",
  });
});
