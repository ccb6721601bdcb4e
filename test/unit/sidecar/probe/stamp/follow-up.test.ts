/** Plays a sender and a reflector in virtual time, on hosts whose kernels stamp packets and whose threads are slow. */
import { joinReports } from "../../../../../src/beacon/quality/join.js";
import type { ProbeSample } from "../../../../../src/beacon/quality/statistics.js";
import { DEFAULT_PROBE_SETTINGS, type ProbeSettings } from "../../../../../src/sidecar/probe/probe-settings.js";
import type { KernelTime } from "../../../../../src/sidecar/probe/stamp/kernel-clock.js";
import { Reflector } from "../../../../../src/sidecar/probe/stamp/reflector.js";
import { SessionSender } from "../../../../../src/sidecar/probe/stamp/session-sender.js";
import { CLOCK_ERROR_ESTIMATE, encodeSenderPacket } from "../../../../../src/sidecar/probe/stamp/stamp-packet.js";
import { ManualProbeClock } from "../../../../harness/probe-clock.js";
import { seededRandom } from "../../../../harness/seeded-random.js";

const key = Buffer.alloc(32, 3);
const SENDER = { address: "192.0.2.1", port: 5_000 };
const PEER = { id: "b", address: "192.0.2.9", port: 8_862, reflector: "stateful", key } as const;
/** The probe with sequence number n spends 100 + n µs on the wire, and its reply 100 µs. */
const trueUs = (sequence: number): number => 200 + sequence;
/** The time in a send call before the kernel's timestamp. */
const SEND_MS = 0.3;

type Stamp = "T1" | "T2" | "T3" | "T4";

interface Conditions extends Partial<Pick<ProbeSettings, "followUpMode">> {
  /** How long each packet waits for the thread that reads it. */
  waitMs?: number;
  /** Changes what a kernel says about a packet of this exchange. */
  stamp?(which: Stamp, sequence: number, atNs: bigint): KernelTime | undefined;
  /** Returns an extra delay, which is Infinity for a lost packet. */
  delayMs?(what: "probe" | "reply" | "extra-packet", sequence: number): number;
}

function play(probes: number, conditions: Conditions = {}) {
  const { waitMs = 7, stamp = (_which, _sequence, atNs) => atNs, delayMs = () => 0, ...settings } = conditions;
  const clock = new ManualProbeClock();
  const reflector = new Reflector(DEFAULT_PROBE_SETTINGS.reflector, clock);
  reflector.setSenders([{ id: "a", address: SENDER.address, key }]);
  const samples: ProbeSample[] = [];
  let wakeUps = 0;
  /** Returns the packet's departure, and passes its arrival to `read`. */
  const transmit = (wireMs: number, read: (arrivedNs: bigint) => void): bigint => {
    clock.block(SEND_MS);
    const leftNs = clock.monotonicNs();
    if (wireMs < Infinity) clock.after(wireMs + waitMs, () => read(leftNs + BigInt(Math.round(wireMs * 1e6))));
    return leftNs;
  };
  const reflect = (probe: Uint8Array, sequence: number, arrivedNs: bigint): void => {
    const answer = reflector.reflect(probe, SENDER, clock.monotonicNs(), stamp("T2", sequence, arrivedNs));
    if (!answer.ok) throw new Error(answer.reason);
    const sendBack = (bytes: Uint8Array, what: "reply" | "extra-packet"): bigint =>
      transmit(0.1 + delayMs(what, sequence), (atNs) =>
        sender.receive(bytes, PEER, clock.monotonicNs(), stamp("T4", sequence, atNs)),
      );
    const leftNs = sendBack(answer.reply, "reply");
    const extraPacket = answer.onSent?.(stamp("T3", sequence, leftNs));
    if (extraPacket !== undefined) sendBack(extraPacket, "extra-packet");
  };
  const after = (ms: number, run: () => void) => clock.after(ms, () => ((wakeUps += 1), run()));
  const sender: SessionSender = new SessionSender(
    { ...DEFAULT_PROBE_SETTINGS, spacingJitter: 0, timeoutMs: 900, ...settings },
    {
      clock,
      timers: { after, afterRead: after },
      random: seededRandom(1),
      send: (probe) => {
        const sequence = Buffer.from(probe).readUInt32BE(0);
        const wireMs = (trueUs(sequence) - 100) / 1_000 + delayMs("probe", sequence);
        const leftNs = transmit(wireMs, (atNs) => reflect(probe, sequence, atNs));
        return stamp("T1", sequence, leftNs);
      },
      onSample: (_target, sample) => samples.push(sample),
    },
  );
  sender.setTargets([PEER]);
  sender.start();
  clock.advance(probes * 1_000 - 50);
  const results = samples.map((sample) => {
    if (sample.outcome !== "received") return sample.outcome;
    return sample.isExact ? sample.rttUs : `about ${Math.round(sample.rttUs)}`;
  });
  return { results, sender, reflector, wakeUps };
}

const lose = (lost: string, at: number) => (what: string, sequence: number) =>
  what === lost && sequence === at ? Infinity : 0;
const without = (missing: Stamp[], as: "unknown" | undefined) => (which: Stamp, _sequence: number, atNs: bigint) =>
  missing.includes(which) ? as : atNs;

describe("a session with a follow-up in the next reply", () => {
  test.each([0, 7, 400])("gives the time on the wire alone if each packet waits %i ms for its thread", (waitMs) => {
    const { results, reflector } = play(4, { waitMs });
    expect(results).toEqual(["discarded", 200, 201, 202]);
    expect(reflector.hostDelaysUs).toEqual(Array(4).fill(waitMs * 1_000));
  });

  test("wakes the sender only for a round and for its timeout", () => {
    expect(play(10, { waitMs: 100 }).wakeUps).toBeLessThanOrEqual(2 * 10);
  });

  test("logs the same exchanges at both ends", () => {
    const { sender, reflector } = play(70);
    const [outgoing, incoming] = [sender.sessions()[0]?.exchanges.record(), reflector.incoming()[0]?.exchanges];
    const window = { startMs: 0, endMs: 70_000, received: 70 };
    const link = joinReports({ ...window, outgoing: outgoing! }, { ...window, incoming: incoming! });
    expect(link).toMatchObject({ state: "agreed", fromA: { compared: 48 } });
  });

  test("loses no time through a lost probe", () => {
    expect(play(5, { delayMs: lose("probe", 2) }).results).toEqual(["discarded", 200, "lost", 201, 203]);
  });

  test("counts the reply after a lost reply as received, without a time", () => {
    expect(play(5, { delayMs: lose("reply", 2) }).results).toEqual(["discarded", 200, "lost", "discarded", 203]);
  });

  test.each<Stamp>(["T1", "T2", "T3", "T4"])("leaves out only the exchange that lacks its %s", (missing) => {
    const stamp = (which: Stamp, sequence: number, atNs: bigint) =>
      which === missing && sequence === 1 ? "unknown" : atNs;
    expect(play(4, { stamp }).results).toEqual(["discarded", 200, "discarded", 202]);
  });

  test.each<Stamp>(["T1", "T3"])("gives inexact times while %s keeps missing, and then exact ones", (missing) => {
    const stamp = (which: Stamp, sequence: number, atNs: bigint) =>
      which === missing && sequence < 5 ? "unknown" : atNs;
    const { results } = play(8, { stamp });
    expect(results.slice(0, 5)).toEqual([
      ...Array(3).fill("discarded"),
      ...Array(2).fill(expect.stringMatching(/^about/)),
    ]);
    expect(results.slice(6)).toEqual([205, 206]);
  });

  test.each([201_000n, 5_000_000_000n])(
    "refuses a residence that is %s ns too long, as neither loss nor 0",
    (lieNs) => {
      const stamp = (which: Stamp, sequence: number, atNs: bigint) =>
        which === "T3" && sequence === 1 ? atNs + lieNs : atNs;
      const { results, sender } = play(4, { stamp });
      expect(results).toEqual(["discarded", 200, "discarded", 202]);
      expect(sender.counters.refused["bad-residence"]).toBe(1);
    },
  );
});

describe("a session with a follow-up in an extra packet", () => {
  const followUpMode = "extra-packet";

  test("gives each probe its own time, also the first", () => {
    const { results, sender } = play(3, { followUpMode });
    expect(results).toEqual([200, 201, 202]);
    expect(sender.counters.sent).toBe(3);
  });

  test("accepts an extra packet that overtakes its reply", () => {
    expect(play(2, { followUpMode, delayMs: (what) => (what === "reply" ? 5 : 0) }).results).toEqual([5_200, 5_201]);
  });

  test.each([
    ["extra-packet", "discarded"],
    ["reply", "lost"],
  ])("counts a probe whose %s is lost as %s", (lost, outcome) => {
    expect(play(3, { followUpMode, delayMs: lose(lost, 1) }).results).toEqual([200, outcome, 202]);
  });
});

describe.each(["next-reply", "extra-packet"] as const)("a session that asks for the %s", (followUpMode) => {
  test("includes only the reflector's wait and send call if the reflector has no timestamps", () => {
    const { results, reflector } = play(2, { followUpMode, stamp: without(["T2", "T3"], undefined) });
    expect(results).toEqual(["about 7500", "about 7501"]);
    expect(reflector.hostDelaysUs).toEqual([]);
  });

  test("leaves out the reflector's wait if only the sender has no timestamps", () => {
    const { results } = play(2, { followUpMode, stamp: without(["T1", "T4"], undefined) });
    expect(results).toEqual(["about 7650", "about 7651"]);
  });
});

describe("the bytes of a follow-up", () => {
  function replies(followUpMode: "next-reply" | undefined): Buffer[] {
    const clock = new ManualProbeClock();
    const reflector = new Reflector(DEFAULT_PROBE_SETTINGS.reflector, clock);
    reflector.setSenders([{ id: "a", address: SENDER.address, key }]);
    return [0x0102_0304, 0x0102_0305].map((sequence) => {
      const head = { sequence, timestamp: 1n, error: CLOCK_ERROR_ESTIMATE, ssid: 7, followUpMode };
      const probe = encodeSenderPacket(head, key);
      expect(probe[4]).toBe(followUpMode === undefined ? 0 : 1);
      const answer = reflector.reflect(probe, SENDER, clock.monotonicNs(), clock.monotonicNs());
      if (!answer.ok) throw new Error(answer.reason);
      answer.onSent?.(clock.monotonicNs() + 0x01_e240n);
      return Buffer.from(answer.reply);
    });
  }
  const mustBeZero = (reply: Buffer) => [reply.length, reply.toString("hex", 4, 16), reply.toString("hex", 52, 64)];

  test("are where the reference says", () => {
    expect(replies("next-reply").map(mustBeZero)).toEqual([
      [112, "010000000000000000000000", "000000000000000000000000"],
      [112, "010000000000000000000000", "01020304000000000001e240"],
    ]);
  });

  test("are zero for a sender that does not ask for it", () => {
    expect(replies(undefined).map(mustBeZero)).toEqual(Array(2).fill([112, "0".repeat(24), "0".repeat(24)]));
  });
});
