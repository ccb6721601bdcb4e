/** Checks bandwidth tests: the transfer on loopback with honest and dishonest testers, and when tests run. */
import { pino } from "pino";
import { once } from "node:events";
import { connect, Socket } from "node:net";
import { jest } from "@jest/globals";
import { CONNECTION_LIMITS } from "../../../../src/runtime/limits/connections.js";
import type { BandwidthTest } from "../../../../src/beacon/records/record.js";
import { receiveTestTraffic, type TestRequest, type TestResult } from "../../../../src/features/bandwidth/receive.js";
import {
  BandwidthSender,
  type BandwidthSenderDeps,
  type SenderTestResult,
} from "../../../../src/features/bandwidth/sender.js";
import { BandwidthTesting, type BandwidthTestingDeps } from "../../../../src/features/bandwidth/testing.js";
import { QuietHours } from "../../../../src/features/bandwidth/schedule.js";
import {
  encodeLine,
  HANDSHAKE_TIMEOUT_MS,
  computeRequestMac,
  TEST_TIMEOUT_MS,
} from "../../../../src/features/bandwidth/wire.js";
import { allMetrics } from "../../../harness/all-metrics.js";
import { NOW_MS } from "../../../harness/records.js";
import { VirtualTime } from "../../../harness/virtual-time.js";
import { freePort } from "../../../harness/free-port.js";

const SHARED_KEY = Buffer.alloc(32, 7);
const TESTER_PUBLIC_KEY = "ab".repeat(32);
const { signal } = new AbortController();
const ALL_BUT_TIMEOUTS = [
  "Date",
  "hrtime",
  "nextTick",
  "performance",
  "queueMicrotask",
  "setImmediate",
  "clearImmediate",
  "setInterval",
  "clearInterval",
] as const;

describe("BandwidthSender and receiveTestTraffic", () => {
  let port: number;
  let sender: BandwidthSender;
  let refusal: string | undefined;
  let ended: (SenderTestResult | undefined)[];
  beforeEach(async () => {
    [port, refusal, ended] = [await freePort(), undefined, []];
    sender = new BandwidthSender({
      keyOf: (key) => (key === TESTER_PUBLIC_KEY ? SHARED_KEY : undefined),
      refuse: () => refusal,
      ended: (_, result) => ended.push(result),
    });
    await sender.listen({ host: "127.0.0.1", port });
  });
  afterEach(() => {
    jest.useRealTimers();
    return sender.close();
  });

  const request = (more: Partial<TestRequest> = {}): TestRequest => ({
    address: "127.0.0.1",
    port,
    publicKey: TESTER_PUBLIC_KEY,
    key: SHARED_KEY,
    id: 5,
    maxOctets: 3e8,
    ...more,
  });

  test("measure about the same rate at both ends", async () => {
    const result = await receiveTestTraffic(request(), signal);
    expect(result).toMatchObject({ ok: true });
    const { kbit = 0 } = result as { kbit?: number };
    expect(kbit).toBeGreaterThan(100_000);
    expect(ended).toHaveLength(1);
    expect(ended[0]).toMatchObject({ tester: TESTER_PUBLIC_KEY, id: 5 });
    expect(Math.abs((ended[0]?.kbit ?? 0) / kbit - 1)).toBeLessThan(0.5); // loopback rates vary on a busy machine
  });

  test("sends no data to an unknown tester, to one without the shared key, or while it refuses tests", async () => {
    expect(await receiveTestTraffic(request({ publicKey: "cd".repeat(32) }), signal)).toMatchObject({
      ok: false,
      reason: "unknown",
      octets: 0,
    });
    expect(await receiveTestTraffic(request({ key: Buffer.alloc(32, 8) }), signal)).toMatchObject({
      ok: false,
      reason: "unknown",
      octets: 0,
    });
    refusal = "budget";
    expect(await receiveTestTraffic(request(), signal)).toMatchObject({ ok: false, reason: "budget", octets: 0 });
    expect(ended).toEqual([]);
  });

  test("refuses a second test as busy while one is running", async () => {
    const [first, second] = await Promise.all([
      receiveTestTraffic(request(), signal),
      receiveTestTraffic(request({ id: 6 }), signal),
    ]);
    expect([first, second].filter(({ ok }) => ok)).toHaveLength(1);
    expect([first, second].find(({ ok }) => !ok)).toMatchObject({ reason: "busy" });
  });

  /** Starts a test as a known tester, and discards the data that arrives. */
  async function startTest(): Promise<Socket> {
    const socket = connect(port, "127.0.0.1");
    socket.on("error", () => {});
    const [salt] = (await once(socket, "data")) as [Buffer];
    const { salt: text } = JSON.parse(salt.toString()) as { salt: string };
    socket.write(encodeLine({ key: TESTER_PUBLIC_KEY, id: 9, mac: computeRequestMac(SHARED_KEY, text, 9) }));
    await once(socket, "data");
    socket.on("data", () => {});
    return socket;
  }

  /** Acknowledges 60,000 octets in 100 ms, then sends the given final message. */
  async function claimResult(message: Record<string, unknown>): Promise<void> {
    const socket = await startTest();
    socket.write(encodeLine({ octets: 10_000 }));
    await new Promise((resolve) => setTimeout(resolve, 100));
    socket.write(encodeLine({ octets: 60_000 }) + encodeLine(message));
    if (!socket.destroyed) await new Promise((resolve) => socket.once("close", resolve)); // `once` rejects if the sender resets it
  }

  test("signs its own measurement if the tester overstates the rate", async () => {
    await claimResult({ from: 10_000, to: 60_000, kbit: 9_000_000, isSteady: true });
    expect(ended[0]?.kbit).toBeLessThan(10_000);
  });

  /** Sends all messages in one write, as a stalled sender would read them. Resolves with the rate that it signs. */
  async function claimInOneWrite(to: number, kbit: number): Promise<number | undefined> {
    const socket = await startTest();
    do await new Promise((resolve) => setTimeout(resolve, 200));
    while (socket.bytesRead < to);
    socket.write([{ octets: 1_000 }, { octets: to }, { from: 1_000, to, kbit }].map(encodeLine).join(""));
    await new Promise((resolve) => socket.once("close", resolve));
    return ended[0]?.kbit;
  }

  test.each([
    [200_000, 50_000],
    [20_000_000, 9_400_000],
  ])(
    "does not let acknowledgements of %i octets that are read together raise the rate above %i kbit/s",
    async (to, kbit) => {
      expect(await claimInOneWrite(to, kbit)).toBe(kbit);
    },
  );

  test("signs the mean of the whole test if the tester reports less than that", async () => {
    const kbit = await claimInOneWrite(200_000, 5);
    expect(kbit).toBeGreaterThan(100);
    expect(kbit).toBeLessThan(9_000);
  });

  test.each([2 ** 32, 2 ** 50])("gives no result for a claim of %i kbit/s, which no record can hold", async (kbit) => {
    expect(await claimInOneWrite(20_000_000, kbit)).toBeUndefined();
  });

  test("writes at most once per event loop iteration, even if the tester reads everything at once", async () => {
    const writes = jest.spyOn(Socket.prototype, "write");
    const socket = await startTest();
    const writesPerIteration: number[] = [];
    while (writesPerIteration.length < 200) {
      writes.mockClear();
      await new Promise(setImmediate);
      writesPerIteration.push(writes.mock.calls.length);
    }
    writes.mockRestore();
    socket.destroy();
    expect(Math.max(...writesPerIteration)).toBe(1);
  });

  test.each([
    { from: 0, to: 60_000, kbit: 5, isSteady: true },
    { from: 60_000, to: 10_000, kbit: 5 },
    { from: 1, to: "x", kbit: -4 },
  ])("gives no result for an invalid final message: %j", async (message) => {
    await Promise.race([claimResult(message), new Promise((resolve) => setTimeout(resolve, 1_000).unref())]);
    await sender.close();
    expect(ended.filter((result) => result !== undefined)).toEqual([]);
    sender = new BandwidthSender({ keyOf: () => undefined, refuse: () => undefined, ended: () => {} });
    await sender.listen({ host: "127.0.0.1", port });
  });

  /** Opens connections that never send a request. */
  async function openIdleConnections(count: number): Promise<Socket[]> {
    const sockets: Socket[] = [];
    for (let i = 0; i < count; i += 1) {
      const socket = connect(port, "127.0.0.1");
      socket.on("error", () => {});
      await once(socket, "data"); // the salt shows that the connection was accepted
      sockets.push(socket);
    }
    return sockets;
  }

  test("closes the oldest idle connections, so that unknown hosts cannot keep a tester out", async () => {
    jest.useFakeTimers({ doNotFake: [...ALL_BUT_TIMEOUTS] }); // the connections must not time out
    const held = await openIdleConnections(CONNECTION_LIMITS.perClient);
    const [next] = await openIdleConnections(1);
    if (held[0]?.destroyed === false) await new Promise((resolve) => held[0]?.once("close", resolve));
    jest.useRealTimers();
    expect([held[1], held.at(-1), next].map((socket) => socket?.destroyed)).toEqual([false, false, false]);
    expect(await receiveTestTraffic(request(), signal)).toMatchObject({ ok: true });
    for (const socket of [...held, next]) socket?.destroy();
  });

  test("disconnects a tester that only reads after 12 s, and one that sends no request after 3 s", async () => {
    jest.useFakeTimers({ doNotFake: [...ALL_BUT_TIMEOUTS] });
    try {
      const [silent] = await openIdleConnections(1);
      const taker = await startTest();
      jest.advanceTimersByTime(HANDSHAKE_TIMEOUT_MS);
      await new Promise((resolve) => silent?.once("close", resolve));
      jest.advanceTimersByTime(TEST_TIMEOUT_MS - HANDSHAKE_TIMEOUT_MS - 1);
      expect(ended).toEqual([]);
      jest.advanceTimersByTime(1);
      expect(ended).toStrictEqual([undefined]); // toEqual would also accept an empty list
      taker.destroy();
    } finally {
      jest.useRealTimers();
    }
  });

  test.each([
    ["acknowledgements", (i: number) => ({ octets: i })],
    ["other messages", () => ({ x: 1 })],
  ])("ends the test if the tester sends too many lines: %s", async (_, message) => {
    const lines = (count: number) => Array.from({ length: count }, (__, i) => encodeLine(message(i))).join("");
    const few = await startTest();
    few.write(lines(400));
    await new Promise((resolve) => setTimeout(resolve, 50));
    expect(ended).toEqual([]);
    few.write(lines(101));
    if (!few.destroyed) await new Promise((resolve) => few.once("close", resolve));
    expect(ended).toStrictEqual([undefined]); // toEqual would also accept an empty list
  });

  test("disconnects a host that speaks another protocol", async () => {
    const socket = connect(port, "127.0.0.1");
    socket.on("error", () => {});
    socket.on("data", () => {});
    socket.write("GET / HTTP/1.1\r\n".repeat(100));
    await once(socket, "close");
  });
});

/** These tests need a long timeout, because they simulate days in steps of ten seconds. */
const SIMULATION_TIMEOUT_MS = 60_000;

describe("BandwidthTesting", () => {
  const contact = { address: "192.0.2.2", port: 1, publicKey: "00" };
  const peer = { key: "cd".repeat(32), name: "node-2", contact, keys: { outgoing: SHARED_KEY, incoming: SHARED_KEY } };
  function startTesting(more: Partial<BandwidthTestingDeps> = {}) {
    const time = new VirtualTime(NOW_MS);
    const seen = {
      asked: 0,
      recentKbit: 0 as number | undefined,
      result: { ok: true, octets: 9e7, from: 0, to: 1, kbit: 940_000, isSteady: true } as TestResult,
      kept: [] as readonly BandwidthTest[],
      paused: 0,
    };
    const loop = new BandwidthTesting({
      clock: time,
      random: () => 0.5,
      self: { key: TESTER_PUBLIC_KEY },
      receive: async () => ((seen.asked += 1), seen.result),
      sender: () => ({ listen: async () => {}, close: async () => {} }),
      contact: () => ({ host: "192.0.2.1", port: 0 }),
      observed: () => [peer],
      known: () => peer,
      takesPart: () => true,
      uplink: { recentKbit: () => seen.recentKbit, restart: () => {} },
      capacityKbit: () => undefined,
      pauseProbes: (ms) => (seen.paused = ms),
      budgetOctets: 2e9,
      kept: { tests: [], turns: [], transfers: [] },
      keep: ({ tests }) => (seen.kept = tests),
      port: { onResult: () => {} },
      disk: { onResult: () => {} },
      metrics: allMetrics({ defaults: false }),
      logger: pino({ level: "silent" }),
      ...more,
    });
    const stop = new AbortController();
    const ended = loop.run(stop.signal);
    return {
      seen,
      loop,
      pass: (ms: number) => time.pass(ms),
      stop: async () => (stop.abort(), await time.pass(20_000), await ended),
    };
  }

  test(
    "tests a new peer within minutes and then once a day, and stores the results",
    async () => {
      const { seen, loop, pass, stop } = startTesting();
      await pass(300_000);
      expect(seen.asked).toBe(1);
      expect(seen.paused).toBe(0); // probes have resumed
      expect(loop.tests()).toMatchObject([{ peer: "node-2", kbit: 940_000, hasSent: false }]);
      expect(seen.kept).toEqual(loop.tests());
      await pass(3 * 86_400_000);
      expect(seen.asked).toBe(4);
      await stop();
    },
    SIMULATION_TIMEOUT_MS,
  );

  test(
    "starts no test while the uplink is busy or its usage is unknown",
    async () => {
      const { seen, pass, stop } = startTesting();
      for (const kbit of [undefined, 50_000]) {
        seen.recentKbit = kbit;
        await pass(3_600_000);
        expect(seen.asked).toBe(0);
      }
      seen.recentKbit = 300;
      await pass(60_000);
      expect(seen.asked).toBe(1);
      await stop();
    },
    SIMULATION_TIMEOUT_MS,
  );

  test(
    "starts no test if the daily budget is too small",
    async () => {
      const { seen, pass, stop } = startTesting({ budgetOctets: 4e6 });
      await pass(3_600_000);
      expect(seen.asked).toBe(0);
      await stop();
    },
    SIMULATION_TIMEOUT_MS,
  );

  test("stores the bytes sent in an aborted test, so that they count against the budget after a restart", async () => {
    const ends: BandwidthSenderDeps[] = [];
    let kept: BandwidthTestingDeps["kept"] | undefined;
    const { pass, stop } = startTesting({
      observed: () => [],
      sender: (end) => (ends.push(end), { listen: async () => {}, close: async () => {} }),
      keep: (all) => (kept = all),
    });
    await pass(10_000);
    expect(ends[0]?.refuse(TESTER_PUBLIC_KEY)).toBeUndefined();
    ends[0]?.ended(9e7, undefined);
    await stop();
    expect(kept?.transfers).toMatchObject([{ octets: 9e7 }]);
  });

  test("stores the bytes received in a test that the sidecar's shutdown interrupted", async () => {
    let kept: BandwidthTestingDeps["kept"] | undefined;
    const { pass, stop } = startTesting({
      receive: (_, until) => once(until, "abort").then(() => ({ ok: false, octets: 9e7, reason: "stopped" })),
      keep: (all) => (kept = all),
    });
    await pass(300_000);
    await stop();
    expect(kept?.transfers).toMatchObject([{ octets: 9e7 }]);
  });

  test(
    "records no refusal for a peer that does not take part in tests",
    async () => {
      const { seen, loop, pass, stop } = startTesting({ takesPart: () => false });
      seen.result = { ok: false, octets: 0, reason: "ECONNREFUSED" };
      await pass(3 * 86_400_000);
      expect(seen.asked).toBeGreaterThan(2);
      expect(loop.tests()).toEqual([]);
      await stop();
    },
    SIMULATION_TIMEOUT_MS,
  );

  test(
    "records a refusal after ten minutes, or after a day if the peer has an earlier result",
    async () => {
      const { seen, loop, pass, stop } = startTesting();
      seen.result = { ok: false, octets: 0, reason: "busy" };
      await pass(500_000);
      expect(loop.tests()).toEqual([]);
      await pass(800_000);
      expect(loop.tests()).toEqual([expect.not.objectContaining({ kbit: expect.anything() as number })]);
      expect(seen.asked).toBeGreaterThan(2);
      seen.result = { ok: true, octets: 9e7, from: 0, to: 1, kbit: 940_000, isSteady: true };
      await pass(3_600_000);
      const last = () => loop.tests().at(-1)?.kbit;
      expect(last()).toBe(940_000);
      seen.result = { ok: false, octets: 0, reason: "busy" };
      await pass(1.5 * 86_400_000);
      expect(last()).toBe(940_000);
      await pass(86_400_000);
      expect(last()).toBeUndefined();
      await stop();
    },
    SIMULATION_TIMEOUT_MS,
  );
});

describe("QuietHours", () => {
  test("treats every hour as quiet at first, and the eight with the least traffic once a day is known", () => {
    const hours = new QuietHours();
    const HOUR_MS = 3_600_000;
    expect(hours.isQuiet(12 * HOUR_MS)).toBe(true);
    for (let hour = 0; hour < 50; hour += 1) hours.addSample(hour * HOUR_MS, hour % 24 < 8 ? 10 : 900);
    expect(hours.isQuiet(51 * HOUR_MS)).toBe(true); // 3 o'clock
    expect(hours.isQuiet(60 * HOUR_MS)).toBe(false); // noon
  });
});
