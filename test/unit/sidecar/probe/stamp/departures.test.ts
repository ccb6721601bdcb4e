/** Plays a model of the kernel's error queue. test/integration/kernel-timestamps.test.ts has the real one. */
import * as fc from "fast-check";
import { Departures } from "../../../../../src/sidecar/probe/stamp/departures.js";

const CALL_NS = 30_000n;

function controlMessage(level: number, type: number, data: Buffer): Buffer {
  const message = Buffer.alloc(16 + Math.ceil(data.length / 8) * 8);
  message.writeUInt32LE(16 + data.length);
  message.writeInt32LE(level, 8);
  message.writeInt32LE(type, 12);
  data.copy(message, 16);
  return message;
}

function timeMessage(atNs: bigint, type = 37): Buffer {
  const data = Buffer.alloc(48);
  data.writeBigInt64LE(atNs / 1_000_000_000n);
  data.writeBigInt64LE(atNs % 1_000_000_000n, 8);
  return controlMessage(1, type, data);
}

function errorMessage(sendNumber: number, { origin = 4, isIpv6 = false } = {}): Buffer {
  const data = Buffer.alloc(isIpv6 ? 44 : 32);
  data.writeUInt8(origin, 4);
  data.writeUInt32LE(sendNumber, 12);
  return isIpv6 ? controlMessage(41, 25, data) : controlMessage(0, 11, data);
}

function errorQueue() {
  const entries: Buffer[] = [];
  const control = Buffer.alloc(256);
  const departures = new Departures({
    control: new DataView(control.buffer, control.byteOffset, control.length),
    readErrorQueue: () => entries.shift()?.copy(control) ?? 0,
    toMonotonic: (wallNs) => wallNs,
  });
  return { departures, add: (...messages: Buffer[]) => entries.push(Buffer.concat(messages)) };
}

const SEND = fc.record({
  // A route refuses a packet before it has a number, a firewall before it has a timestamp, and a tunnel after that.
  fate: fc.constantFrom("leaves", "waits", "no-route", "firewall", "tunnel"),
  /** The timestamps of further devices, within the call and at some later time. */
  extraStamps: fc.nat(2),
  lateStamps: fc.nat(2),
  /** These choose the earlier packets whose late timestamps come before the call, and within it. */
  lateBefore: fc.array(fc.nat(), { maxLength: 3 }),
  lateWithin: fc.array(fc.nat(), { maxLength: 2 }),
  pauseNs: fc.bigInt(1n, 2_000_000_000n),
});

describe("Departures", () => {
  test("gives each packet its own time, in any order of refusals, late timestamps and extra ones", async () => {
    const property = fc.property(fc.array(SEND, { maxLength: 40, size: "max" }), (sends) => {
      const { departures, add } = errorQueue();
      const outstanding: number[] = [];
      let [nowNs, nextNumber, hasRefused] = [0n, 0, false];
      const stamp = (sendNumber: number): bigint => {
        add(timeMessage((nowNs += 1_000n)), errorMessage(sendNumber));
        return nowNs;
      };
      const stampLate = (choices: number[]): bigint[] =>
        choices.flatMap((choice) => outstanding.splice(choice % outstanding.length, 1).map(stamp));

      for (const { fate, extraStamps, lateStamps, lateBefore, lateWithin, pauseNs } of sends) {
        stampLate(lateBefore);
        const calledNs = (nowNs += pauseNs);
        const othersNs = stampLate(lateWithin);
        const sendNumber = fate === "no-route" ? nextNumber : nextNumber++;
        const leftNs = fate === "leaves" || fate === "tunnel" ? stamp(sendNumber) : undefined;
        if (fate === "leaves") for (let count = 0; count < extraStamps; count += 1) stamp(sendNumber);
        if (fate === "leaves") outstanding.push(...Array<number>(lateStamps).fill(sendNumber));
        if (fate === "waits") outstanding.push(...Array<number>(1 + lateStamps).fill(sendNumber));
        nowNs = calledNs + CALL_NS;

        if (fate === "firewall" || fate === "tunnel") hasRefused = true;
        if (fate !== "leaves" && fate !== "waits") continue;
        const foundNs = departures.ofLatestSend(calledNs);
        // Only between a refusal and the next packet with its own time can it be another one from within the call.
        expect([leftNs ?? "unknown", ...(hasRefused ? othersNs : [])]).toContain(foundNs);
        if (foundNs === leftNs) hasRefused = false;
      }
    });
    await fc.assert(property, { seed: 1, numRuns: 200 });
  });

  test.each([
    ["in another order", [errorMessage(0), timeMessage(7n)], 7n],
    ["of IPv6, whose error needs padding", [errorMessage(0, { isIpv6: true }), timeMessage(7n)], 7n],
    ["behind a time of another type", [timeMessage(5n, 35), timeMessage(7n), errorMessage(0)], 7n],
    ["with only a time of another type", [timeMessage(5n, 35), errorMessage(0)], "unknown"],
    ["of an ICMP error", [timeMessage(7n), errorMessage(0, { origin: 2 })], "unknown"],
    ["that are cut off", [timeMessage(7n), errorMessage(0).subarray(0, 24)], "unknown"],
    ["without a length", [Buffer.alloc(32)], "unknown"],
  ])("reads control messages %s", (_name, messages, expected) => {
    const { departures, add } = errorQueue();
    add(...messages);
    expect(departures.ofLatestSend(1n)).toBe(expected);
  });
});
