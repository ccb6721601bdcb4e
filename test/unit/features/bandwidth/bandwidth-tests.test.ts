/** Tests of bandwidth between two ends on loopback: who is answered, and what an end signs that hears lies. */
import { pino } from "pino";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, Socket } from "node:net";
import { jest } from "@jest/globals";
import { CONNECTION_LIMITS } from "../../../../src/runtime/connections.js";
import type { BandwidthTest } from "../../../../src/beacon/records/record.js";
import { receive, type TestRequest, type TestResult } from "../../../../src/features/bandwidth/receive.js";
import { BandwidthSender, type BandwidthSenderDeps, type SentTest } from "../../../../src/features/bandwidth/sender.js";
import { BandwidthTesting, type TestingDeps } from "../../../../src/features/bandwidth/testing.js";
import { QuietHours } from "../../../../src/features/bandwidth/quiet-hours.js";
import { line, HANDSHAKE_TIMEOUT_MS, macOf, TEST_TIMEOUT_MS } from "../../../../src/features/bandwidth/wire.js";
import { allMetrics } from "../../../harness/all-metrics.js";
import { NOW_MS } from "../../../harness/records.js";
import { VirtualTime } from "../../../harness/virtual-time.js";

const KEY = Buffer.alloc(32, 7);
const FRIEND = "ab".repeat(32);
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

async function freePort(): Promise<number> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await new Promise((resolve) => server.close(resolve));
  return port;
}

describe("two ends", () => {
  let port: number;
  let sender: BandwidthSender;
  let refusal: string | undefined;
  let ended: (SentTest | undefined)[];
  beforeEach(async () => {
    [port, refusal, ended] = [await freePort(), undefined, []];
    sender = new BandwidthSender({
      keyOf: (key) => (key === FRIEND ? KEY : undefined),
      refuse: () => refusal,
      ended: (_, result) => ended.push(result),
    });
    await sender.listen({ host: "127.0.0.1", port });
  });
  afterEach(() => {
    jest.useRealTimers();
    return sender.close();
  });

  const order = (more: Partial<TestRequest> = {}): TestRequest => ({
    address: "127.0.0.1",
    port,
    publicKey: FRIEND,
    key: KEY,
    id: 5,
    mostOctets: 3e8,
    ...more,
  });

  test("both measure the same", async () => {
    const result = await receive(order(), signal);
    expect(result).toMatchObject({ ok: true });
    const { kbit = 0 } = result as { kbit?: number };
    expect(kbit).toBeGreaterThan(100_000);
    expect(ended).toHaveLength(1);
    expect(ended[0]).toMatchObject({ tester: FRIEND, id: 5 });
    expect(Math.abs((ended[0]?.kbit ?? 0) / kbit - 1)).toBeLessThan(0.5); // a busy machine: on loopback nothing is steady
  });

  test("unknown, without the pair's key, and while it refuses: nothing is sent", async () => {
    expect(await receive(order({ publicKey: "cd".repeat(32) }), signal)).toMatchObject({
      ok: false,
      reason: "unknown",
      octets: 0,
    });
    expect(await receive(order({ key: Buffer.alloc(32, 8) }), signal)).toMatchObject({
      ok: false,
      reason: "unknown",
      octets: 0,
    });
    refusal = "budget";
    expect(await receive(order(), signal)).toMatchObject({ ok: false, reason: "budget", octets: 0 });
    expect(ended).toEqual([]);
  });

  test("one test at a time", async () => {
    const [first, second] = await Promise.all([receive(order(), signal), receive(order({ id: 6 }), signal)]);
    expect([first, second].filter(({ ok }) => ok)).toHaveLength(1);
    expect([first, second].find(({ ok }) => !ok)).toMatchObject({ reason: "busy" });
  });

  /** A tester whose test has begun, and that takes what comes. */
  async function admitted(): Promise<Socket> {
    const socket = connect(port, "127.0.0.1");
    socket.on("error", () => {});
    const [salt] = (await once(socket, "data")) as [Buffer];
    const { salt: text } = JSON.parse(salt.toString()) as { salt: string };
    socket.write(line({ key: FRIEND, id: 9, mac: macOf(KEY, text, 9) }));
    await once(socket, "data");
    socket.on("data", () => {});
    return socket;
  }

  /** Says what it likes. */
  async function liar(said: Record<string, unknown>): Promise<void> {
    const socket = await admitted();
    socket.write(line({ octets: 10_000 }));
    await new Promise((resolve) => setTimeout(resolve, 100));
    socket.write(line({ octets: 60_000 }) + line(said));
    if (!socket.destroyed) await new Promise((resolve) => socket.once("close", resolve)); // `once` rejects if the sender resets it
  }

  test("a tester that says more than it took: the node signs what it saw itself", async () => {
    await liar({ from: 10_000, to: 60_000, kbit: 9_000_000, isSteady: true });
    expect(ended[0]?.kbit).toBeLessThan(10_000);
  });

  /** As a sender that stood still reads them: in one piece. Resolves with what it signs. */
  async function saidAtOnce(to: number, kbit: number): Promise<number | undefined> {
    const socket = await admitted();
    do await new Promise((resolve) => setTimeout(resolve, 200));
    while (socket.bytesRead < to);
    socket.write([{ octets: 1_000 }, { octets: to }, { from: 1_000, to, kbit }].map(line).join(""));
    await new Promise((resolve) => socket.once("close", resolve));
    return ended[0]?.kbit;
  }

  test.each([
    [200_000, 50_000],
    [20_000_000, 9_400_000],
  ])("acknowledgements of %i octets that are read at once do not raise the rate above %i kbit/s", async (to, kbit) => {
    expect(await saidAtOnce(to, kbit)).toBe(kbit);
  });

  test("a tester that says less than it took in the whole test: the node signs that mean", async () => {
    const kbit = await saidAtOnce(200_000, 5);
    expect(kbit).toBeGreaterThan(100);
    expect(kbit).toBeLessThan(9_000);
  });

  test.each([2 ** 32, 2 ** 50])("%i kbit/s, which no record can have, give no result", async (kbit) => {
    expect(await saidAtOnce(20_000_000, kbit)).toBeUndefined();
  });

  test("while a tester takes all at once, the process does its other work between any two writes", async () => {
    const writes = jest.spyOn(Socket.prototype, "write");
    const socket = await admitted();
    const perTurn: number[] = [];
    while (perTurn.length < 200) {
      writes.mockClear();
      await new Promise(setImmediate);
      perTurn.push(writes.mock.calls.length);
    }
    writes.mockRestore();
    socket.destroy();
    expect(Math.max(...perTurn)).toBe(1);
  });

  test.each([
    { from: 0, to: 60_000, kbit: 5, isSteady: true },
    { from: 60_000, to: 10_000, kbit: 5 },
    { from: 1, to: "x", kbit: -4 },
  ])("nonsense at the end gives no result: %j", async (said) => {
    await Promise.race([liar(said), new Promise((resolve) => setTimeout(resolve, 1_000).unref())]);
    await sender.close();
    expect(ended.filter((result) => result !== undefined)).toEqual([]);
    sender = new BandwidthSender({ keyOf: () => undefined, refuse: () => undefined, ended: () => {} });
    await sender.listen({ host: "127.0.0.1", port });
  });

  /** Holds connections that say nothing. */
  async function strangers(count: number): Promise<Socket[]> {
    const sockets: Socket[] = [];
    for (let i = 0; i < count; i += 1) {
      const socket = connect(port, "127.0.0.1");
      socket.on("error", () => {});
      await once(socket, "data"); // the salt: it was let in
      sockets.push(socket);
    }
    return sockets;
  }

  test("strangers who hold connections do not keep a tester out: the oldest go first", async () => {
    jest.useFakeTimers({ doNotFake: [...ALL_BUT_TIMEOUTS] }); // their time is never over
    const held = await strangers(CONNECTION_LIMITS.perClient);
    const [next] = await strangers(1);
    if (held[0]?.destroyed === false) await new Promise((resolve) => held[0]?.once("close", resolve));
    jest.useRealTimers();
    expect([held[1], held.at(-1), next].map((socket) => socket?.destroyed)).toEqual([false, false, false]);
    expect(await receive(order(), signal)).toMatchObject({ ok: true });
    for (const socket of [...held, next]) socket?.destroy();
  });

  test("a tester that only takes is cut off after 12 s, one that says nothing after 3 s", async () => {
    jest.useFakeTimers({ doNotFake: [...ALL_BUT_TIMEOUTS] });
    try {
      const [silent] = await strangers(1);
      const taker = await admitted();
      jest.advanceTimersByTime(HANDSHAKE_TIMEOUT_MS);
      await new Promise((resolve) => silent?.once("close", resolve));
      jest.advanceTimersByTime(TEST_TIMEOUT_MS - HANDSHAKE_TIMEOUT_MS - 1);
      expect(ended).toEqual([]);
      jest.advanceTimersByTime(1);
      expect(ended).toStrictEqual([undefined]); // toEqual takes an empty list for the same
      taker.destroy();
    } finally {
      jest.useRealTimers();
    }
  });

  test.each([
    ["ever new numbers", (i: number) => ({ octets: i })],
    ["anything else", () => ({ x: 1 })],
  ])("a tester that sends more lines than a test has ends it: %s", async (_, said) => {
    const lines = (count: number) => Array.from({ length: count }, (__, i) => line(said(i))).join("");
    const few = await admitted();
    few.write(lines(400));
    await new Promise((resolve) => setTimeout(resolve, 50));
    expect(ended).toEqual([]);
    few.write(lines(101));
    if (!few.destroyed) await new Promise((resolve) => few.once("close", resolve));
    expect(ended).toStrictEqual([undefined]); // toEqual takes an empty list for the same
  });

  test("a host that sends anything else is cut off", async () => {
    const socket = connect(port, "127.0.0.1");
    socket.on("error", () => {});
    socket.on("data", () => {});
    socket.write("GET / HTTP/1.1\r\n".repeat(100));
    await once(socket, "close");
  });
});

/** Days pass in it, in steps of ten seconds. */
const DAYS_MS = 60_000;

describe("when to test", () => {
  const contact = { address: "192.0.2.2", port: 1, publicKey: "00" };
  const peer = { key: "cd".repeat(32), name: "node-2", contact, keys: { outgoing: KEY, incoming: KEY } };
  function testing(more: Partial<TestingDeps> = {}) {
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
      self: { key: FRIEND },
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
    "within minutes, then once a day; results are kept",
    async () => {
      const { seen, loop, pass, stop } = testing();
      await pass(300_000);
      expect(seen.asked).toBe(1);
      expect(seen.paused).toBe(0); // probes go on
      expect(loop.tests()).toMatchObject([{ peer: "node-2", kbit: 940_000, hasSent: false }]);
      expect(seen.kept).toEqual(loop.tests());
      await pass(3 * 86_400_000);
      expect(seen.asked).toBe(4);
      await stop();
    },
    DAYS_MS,
  );

  test(
    "not beside users' traffic, and not before it is known",
    async () => {
      const { seen, pass, stop } = testing();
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
    DAYS_MS,
  );

  test(
    "within the budget of a day",
    async () => {
      const { seen, pass, stop } = testing({ budgetOctets: 4e6 });
      await pass(3_600_000);
      expect(seen.asked).toBe(0);
      await stop();
    },
    DAYS_MS,
  );

  test("what a tester took before it broke off counts for the budget after a restart too", async () => {
    const ends: BandwidthSenderDeps[] = [];
    let kept: TestingDeps["kept"] | undefined;
    const { pass, stop } = testing({
      observed: () => [],
      sender: (end) => (ends.push(end), { listen: async () => {}, close: async () => {} }),
      keep: (all) => (kept = all),
    });
    await pass(10_000);
    expect(ends[0]?.refuse(FRIEND)).toBeUndefined();
    ends[0]?.ended(9e7, undefined);
    await stop();
    expect(kept?.transfers).toMatchObject([{ octets: 9e7 }]);
  });

  test("and so does what a test received before the sidecar stopped", async () => {
    let kept: TestingDeps["kept"] | undefined;
    const { pass, stop } = testing({
      receive: (_, until) => once(until, "abort").then(() => ({ ok: false, octets: 9e7, reason: "stopped" })),
      keep: (all) => (kept = all),
    });
    await pass(300_000);
    await stop();
    expect(kept?.transfers).toMatchObject([{ octets: 9e7 }]);
  });

  test(
    "a node that takes no part in tests has refused nobody",
    async () => {
      const { seen, loop, pass, stop } = testing({ takesPart: () => false });
      seen.result = { ok: false, octets: 0, reason: "ECONNREFUSED" };
      await pass(3 * 86_400_000);
      expect(seen.asked).toBeGreaterThan(2);
      expect(loop.tests()).toEqual([]);
      await stop();
    },
    DAYS_MS,
  );

  test(
    "a node that refuses counts as untested after ten minutes; what it let others measure before counts for another day",
    async () => {
      const { seen, loop, pass, stop } = testing();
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
    DAYS_MS,
  );
});

test("quiet hours are the eight with the least traffic, once a day is known", () => {
  const hours = new QuietHours();
  const HOUR_MS = 3_600_000;
  expect(hours.isQuiet(12 * HOUR_MS)).toBe(true);
  for (let hour = 0; hour < 50; hour += 1) hours.addSample(hour * HOUR_MS, hour % 24 < 8 ? 10 : 900);
  expect(hours.isQuiet(51 * HOUR_MS)).toBe(true); // 3 o'clock
  expect(hours.isQuiet(60 * HOUR_MS)).toBe(false); // noon
});
