/** Checks the bandwidth in use, which is one interface's send rate minus the traffic within reservations. */
import type { Traffic } from "../../../../src/beacon/records/record.js";
import { measured } from "../../../../src/sidecar/measure/reading.js";
import { Uplink } from "../../../../src/features/bandwidth/uplink.js";
import { manualClock } from "../../../harness/manual-clock.js";

const NAME = "eth1";
const ADDRESS = "192.0.2.10";
const interfaceNameOf = (address: string) => (address === ADDRESS ? NAME : undefined);
const S = 1_000;
const MBIT = 1_000;
const { signal } = new AbortController();

const clock = manualClock();
let sentBytes: number;
let traffic: Map<string, Traffic>;
let reads: number;
let uplink: Uplink;
beforeEach(() => {
  [clock.ms, sentBytes, traffic, reads] = [0, 1e6, new Map(), 0];
  uplink = new Uplink({
    interfaceNameOf,
    clock,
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

/** Simulates sending at this rate for `seconds`, and returns the reading afterwards. */
async function sending(mbit: number, seconds = 10, reserved: Record<string, number> = {}) {
  clock.ms += seconds * S;
  sentBytes += (mbit * 1e6 * seconds) / 8;
  return uplink.used(ADDRESS, new Map(Object.entries(reserved)), signal);
}
const trafficOf = (mbit: number, seconds: number): Traffic => ({
  bytesIn: 0,
  bytesOut: (mbit * 1e6 * seconds) / 8,
  meteredMs: seconds * S,
});

describe("Uplink", () => {
  test("reports unknown until there is a rate, then the 95th percentile of the last hour", async () => {
    expect(await sending(0)).toMatchObject({ value: undefined, reason: "uplink-first-count" });
    expect(await sending(40)).toEqual({ value: 40 * MBIT });
    for (let i = 0; i < 30; i += 1) await sending(10);
    expect(await sending(10)).toEqual({ value: 10 * MBIT });
    for (let i = 0; i < 400; i += 1) await sending(3);
    expect(await sending(3)).toEqual({ value: 3 * MBIT });
  });

  test("reads the counters every 10 s, and takes no rate from a counter that was reset", async () => {
    await sending(0);
    for (let i = 0; i < 9; i += 1) await sending(20, 1);
    expect(reads).toBe(1);
    expect(await sending(20, 1)).toEqual({ value: 20 * MBIT });
    sentBytes = 0;
    expect(await sending(1)).toEqual({ value: 20 * MBIT });
  });

  test("counts a workload's traffic only where it exceeds its reservation", async () => {
    const reserved = { web: 30 * MBIT, idle: 50 * MBIT };
    traffic = new Map([
      ["web", trafficOf(0, 0)],
      ["others", trafficOf(0, 0)],
    ]);
    await sending(0, 10, reserved);
    traffic = new Map([
      ["web", trafficOf(20, 10)],
      ["others", trafficOf(5, 10)],
    ]);
    expect(await sending(25, 10, reserved)).toEqual({ value: 5 * MBIT });
    traffic = new Map([["web", trafficOf(60, 20)]]);
    for (let i = 0; i < 30; i += 1) await sending(0, 10, {});
    uplink = new Uplink({
      interfaceNameOf,
      clock,
      interfaces: async () => measured([{ name: NAME, receiveBytes: 7, transmitBytes: sentBytes }]),
      traffic: async () => new Map(traffic),
    });
    await sending(0, 10, reserved);
    traffic = new Map([
      ["web", { bytesIn: 0, bytesOut: trafficOf(60, 20).bytesOut + trafficOf(100, 10).bytesOut, meteredMs: 30 * S }],
    ]);
    expect(await sending(100, 10, reserved)).toEqual({ value: 70 * MBIT });
  });

  test("reports 0 for a loopback address, and unknown for an address that no interface has", async () => {
    expect(await uplink.used("127.0.0.3", new Map(), signal)).toEqual({ value: 0 });
    expect(await uplink.used("198.51.100.7", new Map(), signal)).toMatchObject({
      value: undefined,
      reason: "uplink-not-found",
      detail: "no network interface has the address 198.51.100.7",
    });
  });
});
