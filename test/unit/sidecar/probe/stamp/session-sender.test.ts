import type { ProbeSample } from "../../../../../src/beacon/quality/statistics.js";
import {
  DEFAULT_PROBE_SETTINGS,
  type ProbeEndpoint,
  type ProbeTarget,
} from "../../../../../src/sidecar/probe/probe-settings.js";
import { Reflector } from "../../../../../src/sidecar/probe/stamp/reflector.js";
import { SessionSender } from "../../../../../src/sidecar/probe/stamp/session-sender.js";
import { seededRandom } from "../../../../harness/seeded-random.js";
import {
  decodeReflectorPacket,
  decodeSenderPacket,
  encodeReflectorPacket,
} from "../../../../../src/sidecar/probe/stamp/stamp-packet.js";
import { ManualProbeClock } from "../../../../harness/probe-clock.js";

interface Sent {
  bytes: Uint8Array;
  to: ProbeEndpoint;
  atMs: number;
}

/** Creates a sender whose packets are collected in `sent`. The test feeds it replies from a real reflector. */
function bench(targets: ProbeTarget[], settings: Partial<typeof DEFAULT_PROBE_SETTINGS> = {}, hasTimestamps = false) {
  const clock = new ManualProbeClock();
  const sent: Sent[] = [];
  const samples: (ProbeSample & { id: string })[] = [];
  /** The simulated duration of the send call. */
  const sending = { ms: 0 };
  const sender = new SessionSender(
    { ...DEFAULT_PROBE_SETTINGS, ...settings },
    {
      clock,
      timers: clock,
      random: seededRandom(1),
      send: (bytes, to) => {
        clock.block(sending.ms);
        sent.push({ bytes, to, atMs: Number(clock.monotonicNs()) / 1e6 });
        return hasTimestamps ? clock.monotonicNs() : undefined;
      },
      onSample: ({ id }, sample) => samples.push({ id, ...sample }),
    },
  );
  const reflector = new Reflector({ ...DEFAULT_PROBE_SETTINGS.reflector, answersPerSecond: 1e6, burst: 1e6 }, clock);
  reflector.setSenders(
    targets.map(({ id, key }) => ({ id, address: "192.0.2.1", ...(key === undefined ? {} : { key }) })),
  );
  sender.setTargets(targets);
  sender.start();
  return {
    clock,
    sent,
    samples,
    sender,
    sending,
    reply(packet: Sent): Uint8Array {
      const result = reflector.reflect(packet.bytes, { address: "192.0.2.1", port: 5000 }, clock.monotonicNs());
      if (!result.ok) throw new Error(result.reason);
      return result.reply;
    },
    receive(bytes: Uint8Array, from: ProbeEndpoint = { address: "192.0.2.9", port: 8862 }): void {
      sender.receive(bytes, from, clock.monotonicNs());
    },
  };
}

const peer: ProbeTarget = { id: "b", address: "192.0.2.9", port: 8862, reflector: "stateful" };
const last = <T>(list: T[]): T => {
  const item = list.at(-1);
  if (item === undefined) throw new Error("nothing there");
  return item;
};

describe("SessionSender", () => {
  test("subtracts the reflector's residence time from the round trip", () => {
    const { clock, sent, samples, receive } = bench([peer], { spacingJitter: 0 });
    const probe = decodeSenderPacket(last(sent).bytes);
    if (!probe.ok) throw new Error(probe.reason);
    clock.advance(3);
    const receiveTimestamp = probe.packet.timestamp;
    const timestamp = receiveTimestamp + BigInt(Math.round(0.002 * 2 ** 32));
    receive(
      encodeReflectorPacket(
        {
          ...probe.packet,
          timestamp,
          receiveTimestamp,
          senderSequence: probe.packet.sequence,
          senderTimestamp: probe.packet.timestamp,
          senderError: probe.packet.error,
          senderTtl: 0,
        },
        last(sent).bytes,
      ),
    );
    expect(samples).toEqual([
      {
        id: "b",
        outcome: "received",
        sequence: 0,
        sentAtMs: expect.any(Number),
        reflectorSequence: 0,
        reordered: false,
        rttUs: expect.closeTo(1000, 2),
      },
    ]);
  });

  test.each([1n << 30n, -(1n << 20n)])("refuses the impossible residence time %s, but counts the reply", (lie) => {
    const { clock, sent, samples, sender, receive } = bench([peer]);
    clock.advance(110);
    const probe = decodeSenderPacket(last(sent).bytes);
    if (!probe.ok) throw new Error(probe.reason);
    clock.advance(1);
    receive(
      encodeReflectorPacket(
        {
          ...probe.packet,
          timestamp: probe.packet.timestamp + lie,
          receiveTimestamp: probe.packet.timestamp,
          senderSequence: 0,
          senderTimestamp: probe.packet.timestamp,
          senderError: probe.packet.error,
          senderTtl: 0,
        },
        last(sent).bytes,
      ),
    );
    clock.advance(1_200);
    expect(samples).toMatchObject([{ outcome: "discarded", sequence: 0 }]);
    expect(sender.counters.refused["bad-residence"]).toBe(1);
  });

  test("keeps one probe in flight per peer, and counts it as lost at its timeout", () => {
    const { clock, sent, samples, sender } = bench([peer], { timeoutMs: 3500 });
    clock.advance(3890);
    expect(sent).toHaveLength(1);
    expect(sender.counters.skipped).toBeGreaterThanOrEqual(2);
    expect(samples).toEqual([{ id: "b", outcome: "lost", sequence: 0, sentAtMs: expect.any(Number) }]);
    clock.advance(1000);
    expect(sent).toHaveLength(2);
  });

  test("distinguishes late, duplicate and reordered replies", () => {
    const { clock, sent, samples, reply, receive } = bench([peer]);
    clock.advance(110);
    const first = reply(last(sent));
    clock.advance(2040);
    const second = reply(last(sent));
    receive(second);
    receive(second);
    receive(first);
    receive(first);
    expect(samples.map(({ outcome, sequence }) => [outcome, sequence])).toEqual([
      ["lost", 0],
      ["received", 1],
      ["duplicate", 1],
      ["late", 0],
      ["duplicate", 0],
    ]);
    expect(samples.map((sample) => "reordered" in sample && sample.reordered)).toEqual([
      false,
      false,
      false,
      true,
      true,
    ]);
  });

  test("refuses replies from another address, of another session or with another T1", () => {
    const { clock, sent, samples, sender, reply, receive } = bench([peer]);
    clock.advance(110);
    const answer = Buffer.from(reply(last(sent)));
    const changed = (offset: number): Buffer => {
      const copy = Buffer.from(answer);
      copy.writeUInt8(copy.readUInt8(offset) ^ 1, offset);
      return copy;
    };
    receive(answer, { address: "192.0.2.8", port: 8862 });
    receive(answer, { address: "192.0.2.9", port: 8863 });
    receive(changed(15));
    receive(changed(27));
    receive(changed(35));
    receive(answer.subarray(0, 37));
    receive(last(sent).bytes);
    expect(samples).toEqual([]);
    expect(sender.counters.refused).toMatchObject({ "unknown-peer": 2, unmatched: 4, short: 1 });
    receive(answer);
    expect(samples).toMatchObject([{ outcome: "received" }]);
  });

  test("refuses a forged reply in authenticated mode", () => {
    const key = Buffer.alloc(32, 3);
    const { clock, sent, samples, sender, reply, receive } = bench([{ ...peer, key }]);
    clock.advance(110);
    expect(last(sent).bytes).toHaveLength(112);
    const answer = Buffer.from(reply(last(sent)));
    const forged = Buffer.from(answer);
    forged.writeUInt8(forged.readUInt8(20) ^ 1, 20);
    receive(forged);
    expect(sender.counters.refused["bad-hmac"]).toBe(1);
    receive(answer);
    expect(samples).toMatchObject([{ outcome: "received" }]);
    expect(decodeReflectorPacket(answer, key).ok).toBe(true);
  });

  test("accepts replies from a reflector without session identifiers", () => {
    const { clock, sent, samples, reply, receive } = bench([peer]);
    clock.advance(110);
    const answer = Buffer.from(reply(last(sent)));
    answer.writeUInt16BE(0, 14);
    receive(answer);
    expect(samples).toMatchObject([{ outcome: "received" }]);
  });

  test("discards a reply that waited through a stall, and does not count it as lost", () => {
    const { clock, sent, samples, reply, receive } = bench([peer]);
    clock.advance(110);
    const answer = reply(last(sent));
    clock.block(5000);
    clock.advance(0.5);
    receive(answer);
    clock.advance(5);
    expect(samples).toMatchObject([{ outcome: "discarded", sequence: 0 }]);
  });

  test("counts a probe without a reply as lost, even after a stall", () => {
    const { clock, samples } = bench([peer]);
    clock.advance(110);
    clock.block(5000);
    clock.advance(5);
    expect(samples).toMatchObject([{ outcome: "lost", sequence: 0 }]);
  });

  test("takes the middle of the send call as T1, and discards the sample if the call was interrupted", () => {
    const { clock, sent, samples, sending, reply, receive } = bench([peer]);
    clock.advance(110);
    receive(reply(last(sent)));
    sending.ms = 0.2;
    clock.advance(1000);
    const sentMs = last(sent).atMs - 0.1;
    receive(reply(last(sent)));
    const rttUs = (Number(clock.monotonicNs()) / 1e6 - sentMs) * 1000;
    expect(last(samples)).toMatchObject({ outcome: "received", sequence: 1, rttUs: expect.closeTo(rttUs, 2) });
    sending.ms = 5;
    clock.advance(1000);
    clock.advance(3);
    receive(reply(last(sent)));
    expect(last(samples)).toMatchObject({ outcome: "discarded", sequence: 2 });
  });

  test("discards, rather than refuses, a reply whose round trip is negative because of a slow send", () => {
    const { clock, sent, samples, sending, receive } = bench([peer], { spacingJitter: 0 });
    sending.ms = 0.8;
    clock.advance(1001);
    clock.advance(1001);
    const probe = decodeSenderPacket(last(sent).bytes);
    if (!probe.ok) throw new Error(probe.reason);
    const heldMs = 0.7 + Number(clock.monotonicNs()) / 1e6 - last(sent).atMs;
    receive(
      encodeReflectorPacket(
        {
          ...probe.packet,
          timestamp: probe.packet.timestamp + BigInt(Math.round((heldMs / 1000) * 2 ** 32)),
          receiveTimestamp: probe.packet.timestamp,
          senderSequence: probe.packet.sequence,
          senderTimestamp: probe.packet.timestamp,
          senderError: probe.packet.error,
          senderTtl: 0,
        },
        last(sent).bytes,
      ),
    );
    expect(last(samples)).toMatchObject({ outcome: "discarded", sequence: probe.packet.sequence });
  });

  const four = ["a", "b", "c", "d"].map((id, index): ProbeTarget => ({
    id,
    address: `192.0.2.${index + 1}`,
    port: 8862,
    reflector: "stateful",
  }));

  test("probes all peers once per interval, within the jitter and without drift, and varies which peer is first", () => {
    const { clock, sent } = bench(four, { timeoutMs: 100 });
    clock.advance(200_000);
    for (const { address } of four) {
      const times = sent.filter(({ to }) => to.address === address).map(({ atMs }) => atMs - 1000);
      expect(times.length).toBeGreaterThanOrEqual(199);
      times.forEach((atMs, turn) => expect(Math.abs(atMs - turn * 1000)).toBeLessThanOrEqual(110));
      expect(new Set(times.map((atMs) => Math.round(atMs % 1000))).size).toBeGreaterThan(60);
      expect(sent.filter(({ to }, at) => at % 4 === 0 && to.address === address).length).toBeGreaterThan(25);
    }
  });

  test("probes the next peer when the previous one replies, or after 2 ms without a reply", () => {
    const { clock, sent, reply, receive } = bench(four);
    expect(sent).toHaveLength(1);
    clock.advance(0.3);
    receive(reply(last(sent)), last(sent).to);
    expect(sent.map(({ atMs }) => atMs)).toEqual([1000, 1000.3]);
    clock.advance(2);
    const [, silent, third] = sent;
    expect(sent.map(({ atMs }) => atMs)).toEqual([1000, 1000.3, 1002.3]);
    if (silent === undefined || third === undefined) throw new Error("not sent");
    receive(reply(silent), silent.to); // This reply triggers nothing, because a later probe is in flight.
    expect(sent).toHaveLength(3);
    receive(reply(third), third.to);
    expect(new Set(sent.map(({ to }) => to.address)).size).toBe(4);
  });

  test("probes 64 peers in each interval of 50 ms", () => {
    const many = Array.from({ length: 64 }, (_, at): ProbeTarget => ({
      ...peer,
      id: String(at),
      address: `192.0.2.${String(at + 1)}`,
    }));
    const { clock, sent } = bench(many, { intervalMs: 50, timeoutMs: 20 });
    clock.advance(1_000);
    expect(sent.length).toBeGreaterThanOrEqual(19 * 64);
  });

  test.each([13, 20, 40])(
    "sends the probes to %i peers in groups of at most 12, even if all reply at once",
    (count) => {
      const many = Array.from({ length: count }, (_, at) => ({
        ...peer,
        id: String(at),
        address: `192.0.2.${String(at + 1)}`,
      }));
      const { clock, sent, reply, receive } = bench(many);
      for (let answered = 0, ms = 0; ms < 9_800; ms += 1) {
        for (; answered < sent.length; answered += 1) receive(reply(sent[answered]!), sent[answered]!.to);
        clock.advance(1);
      }
      expect(sent).toHaveLength(10 * count);
      expect(Math.min(...sent.slice(12).map(({ atMs }, at) => atMs - sent[at]!.atMs))).toBeGreaterThanOrEqual(100);
    },
  );

  test.each([
    [8, [8]],
    [30, [12, 12, 6]],
    [300, Array(25).fill(12)],
  ])("with the kernel's timestamps, sends the probes to %i peers back to back in groups", (count, groups) => {
    const many = Array.from({ length: count }, (_, at) => ({ ...peer, id: String(at), port: 1 + at }));
    const { clock, sent } = bench(many, {}, true);
    clock.advance(800);
    expect([...Map.groupBy(sent, ({ atMs }) => atMs).values()].map(({ length }) => length)).toEqual(groups);
  });

  test("moves its rounds to a random time after a stall, and still probes if it stalls again", () => {
    const { clock, sent } = bench(four, { timeoutMs: 100 });
    const delaysMs = Array.from({ length: 20 }, () => {
      clock.advance(3_000);
      while (sent.length % 4 !== 0) clock.advance(1);
      clock.block(5_000);
      const [before, resumedMs] = [sent.length, Number(clock.monotonicNs()) / 1e6];
      clock.advance(2_200);
      expect(sent[before + 4]!.atMs - sent[before]!.atMs).toBeGreaterThan(800);
      return sent[before]!.atMs - resumedMs;
    });
    expect(new Set(delaysMs.map((ms) => Math.floor(ms / 100))).size).toBeGreaterThan(6);
    const before = sent.length;
    for (let stall = 0; stall < 10; stall += 1) {
      clock.block(2_000);
      clock.advance(20);
    }
    expect(sent.length - before).toBeGreaterThanOrEqual(4 * 4);
  });

  test("sends no burst after a long stall", () => {
    const { clock, sent } = bench([peer], { timeoutMs: 100 });
    clock.advance(2000);
    const before = sent.length;
    clock.block(60_000);
    clock.advance(1000);
    expect(sent.length - before).toBeLessThanOrEqual(2);
  });

  test("keeps the session of an unchanged target, and starts a changed one at sequence 0", () => {
    const { clock, sent, sender } = bench([peer], { timeoutMs: 100 });
    clock.advance(3000);
    const sequence = (): number => Buffer.from(last(sent).bytes).readUInt32BE(0);
    const ssid = (): number => Buffer.from(last(sent).bytes).readUInt16BE(14);
    const [before, session] = [sequence(), ssid()];
    sender.setTargets([{ ...peer }, { ...peer, id: "c", address: "192.0.2.10" }]);
    clock.advance(1300);
    const mine = (): Sent[] => sent.filter(({ to }) => to.address === "192.0.2.9");
    expect(Buffer.from(last(mine()).bytes).readUInt32BE(0)).toBeGreaterThan(before);
    expect(Buffer.from(last(mine()).bytes).readUInt16BE(14)).toBe(session);
    sender.setTargets([{ ...peer, port: 9000 }]);
    clock.advance(200);
    expect([sequence(), ssid() === session]).toEqual([0, false]);
  });

  test("skips a target with a host name, and matches different spellings of an IPv6 address", () => {
    const { clock, sent, samples, reply, receive } = bench([
      { ...peer, id: "x", address: "example.org" },
      { ...peer, id: "y", address: "2001:DB8:0:0::9" },
    ]);
    clock.advance(110);
    expect(new Set(sent.map(({ to }) => to.address))).toEqual(new Set(["2001:DB8:0:0::9"]));
    receive(reply(last(sent)), { address: "2001:db8::9", port: 8862 });
    expect(last(samples)).toMatchObject({ id: "y", outcome: "received" });
  });

  test("leaves no timer behind when it is stopped", () => {
    const { clock, sender } = bench([peer]);
    clock.advance(110);
    sender.stop();
    expect(clock.timers).toBe(0);
  });

  test("sends nothing and times no reply during a pause, and resumes afterwards", () => {
    const { clock, sent, samples, sender, reply, receive } = bench([peer], { spacingJitter: 0 });
    sender.pause(5_000);
    clock.advance(50);
    receive(reply(last(sent)));
    expect(last(samples)).toMatchObject({ outcome: "discarded" });
    const before = sent.length;
    clock.advance(4_000);
    expect(sent).toHaveLength(before);
    sender.pause(0);
    clock.advance(1_100);
    expect(sent.length).toBeGreaterThan(before);
  });

  test("starts the session over for each lost warm-up probe, and counts only later losses", () => {
    const { clock, sent, samples } = bench([peer], { spacingJitter: 0, timeoutMs: 500, warmUpProbes: 2 });
    clock.advance(1_900);
    expect([sent.length, samples]).toEqual([2, []]);
    clock.advance(1_000);
    expect(samples).toMatchObject([{ outcome: "lost", sequence: 0 }]);
  });
});
