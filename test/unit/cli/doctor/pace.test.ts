import { defaultDurationMs } from "../../../../src/cli/doctor/pace.js";
import { type SentPacket, simulateDoctor } from "../../../harness/simulated-doctor.js";

/** Returns the most packets in any second. */
const peakPerS = (packets: readonly SentPacket[]): number =>
  Math.max(
    ...packets.map(({ atMs }, i) => packets.slice(i, i + 100).filter((later) => later.atMs < atMs + 1_000).length),
  );
const to = (packets: readonly SentPacket[], member: number) => packets.filter((packet) => packet.member === member);
const briefly = { durationMs: 20_000, overtimeMs: 0 };

describe("runPaced", () => {
  test("gives a healthy member one packet a second, and at most two suspects four", async () => {
    const { packets } = await simulateDoctor([{}, ...Array.from({ length: 4 }, () => ({ lossRatio: 0.3 }))], briefly);
    expect(peakPerS(to(packets, 0))).toBe(1);
    expect(to(packets, 0).length).toBeGreaterThanOrEqual(19);
    expect(Math.max(...[1, 2, 3, 4].map((member) => peakPerS(to(packets, member))))).toBe(4);
    for (let ms = 0; ms < 20_000; ms += 1_000) {
      const second = packets.filter(({ atMs }) => atMs >= ms && atMs < ms + 1_000);
      expect([1, 2, 3, 4].filter((member) => to(second, member).length > 1).length).toBeLessThanOrEqual(2);
    }
  });

  test("sends at most 60 packets a second to 200 members, and skips none", async () => {
    const { packets } = await simulateDoctor(
      Array.from({ length: 200 }, () => ({})),
      briefly,
    );
    expect(peakPerS(packets)).toBeLessThanOrEqual(60);
    expect(Math.min(...Array.from({ length: 200 }, (_, member) => to(packets, member).length))).toBe(5);
  });

  test("pauses a member for 2 s after an ack with gossip, also a suspect", async () => {
    const { packets } = await simulateDoctor([{ lossRatio: 0.3, gossipShare: 0.4 }]);
    const gaps = packets.slice(1).flatMap(({ atMs }, i) => (packets[i]?.hasGossip ? atMs - packets[i].atMs : []));
    expect(gaps.length).toBeGreaterThan(10);
    expect(Math.min(...gaps)).toBeGreaterThanOrEqual(2_000);
  });

  test("sends no ping without the key, and at most two handshakes a second", async () => {
    const { packets } = await simulateDoctor([{ lossRatio: 0.3 }], { hasKey: false, ...briefly });
    expect(packets.filter(({ isPing }) => isPing)).toEqual([]);
    expect(peakPerS(packets)).toBe(2);
  });

  test("sends a member that has frozen three pings, and then at most one in 2 s", async () => {
    const { packets } = await simulateDoctor([{ frozenMs: [[20_000, Infinity]] }], {
      durationMs: 30_000,
      overtimeMs: 0,
    });
    const times = packets.filter(({ atMs, isPing }) => isPing && atMs >= 20_000).map(({ atMs }) => atMs);
    expect(times.length).toBeGreaterThan(5);
    expect(Math.min(...times.slice(4).map((atMs, i) => atMs - (times[i + 3] ?? 0)))).toBeGreaterThanOrEqual(2_000);
  });

  test("slows down for a member that does not answer", async () => {
    const { packets } = await simulateDoctor([{ lossRatio: 1, tcp: "blocked" }]);
    expect(packets.filter(({ atMs }) => atMs > 20_000).length).toBeLessThanOrEqual(10);
  });
});

describe("defaultDurationMs", () => {
  test("is a minute for a sample, and grows with the members", () => {
    expect([2, 50, 1_000].map(defaultDurationMs)).toEqual([60_000, 60_000, 17 * 60_000]);
  });
});
