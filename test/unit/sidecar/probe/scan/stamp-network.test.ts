/**
 * Tests scans on the wire: their packets, the reflector's handling of them, and StampNetwork on real loopback sockets.
 */
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { setImmediate } from "node:timers/promises";
import { jest } from "@jest/globals";
import * as fc from "fast-check";
import { systemClock } from "../../../../../src/runtime/clock.js";
import { resolveSettings } from "../../../../../src/settings.js";
import { DEFAULT_PROBE_SETTINGS, type ProbeEndpoint } from "../../../../../src/sidecar/probe/probe-settings.js";
import { type ScanProbe, type ScanTarget } from "../../../../../src/sidecar/probe/scan/scan-network.js";
import { StampNetwork } from "../../../../../src/sidecar/probe/scan/stamp-network.js";
import { Reflector } from "../../../../../src/sidecar/probe/stamp/reflector.js";
import {
  decodeRequestedRounds,
  decodeDropCount,
  isScanPacket,
  MAX_SCAN_MTU,
  encodeScanReplySequence,
  SCAN_NUMBER_MODULUS,
  decodeScanProbeNumber,
  encodeScanSequence,
} from "../../../../../src/sidecar/probe/stamp/scan-packet.js";
import {
  CLOCK_ERROR_ESTIMATE,
  decodeReflectorPacket,
  decodeSenderPacket,
  encodeReflectorPacket,
  encodeSenderPacket,
} from "../../../../../src/sidecar/probe/stamp/stamp-packet.js";
import { UdpSocket, openSourceSocket } from "../../../../../src/sidecar/probe/stamp/udp-socket.js";
import { retainedHeapBytes } from "../../../../harness/heap.js";
import { ManualProbeClock } from "../../../../harness/probe-clock.js";

const LOOPBACK = "127.0.0.1";
const KEY = Buffer.alloc(32, 7);
const SOURCE = { ipv4: LOOPBACK };
/** Probes that get a reply use this long timeout, so that a busy machine loses none. */
const LONG_TIMEOUT_MS = 20_000;
/** Probes that are expected to time out use this short timeout. */
const TIMEOUT_MS = 500;

const cleanups: (() => unknown)[] = [];
afterEach(async () => {
  for (const cleanup of cleanups.splice(0)) await cleanup();
});

function probeOf(sequence: number, ssid = 0, bytes = 0, timestamp = 1_000n): Buffer {
  return encodeSenderPacket({ sequence, timestamp, error: CLOCK_ERROR_ESTIMATE, ssid }, KEY, bytes);
}

function smallProbes(count: number): ScanProbe[] {
  return Array.from({ length: count }, () => ({}));
}

/** A reflector and a StampNetwork, each with its sockets. The reflector's clock moves only if the test moves it. */
async function loopbackLink() {
  const clock = new ManualProbeClock();
  const asked: [string, number][] = [];
  const reflector = new Reflector(DEFAULT_PROBE_SETTINGS.reflector, clock, (...what) => asked.push(what));
  reflector.setSenders([{ id: "sender", address: LOOPBACK, key: KEY }]);
  const arrived: { bytes: Uint8Array; from: ProbeEndpoint }[] = [];
  const wire = { pass: (reply: Uint8Array): Uint8Array | undefined => reply };
  const listener: UdpSocket = await UdpSocket.open({
    address: LOOPBACK,
    port: 0,
    onMessage: (bytes, from) => {
      arrived.push({ bytes, from });
      const result = reflector.reflect(bytes, from, clock.monotonicNs());
      const reply = result.ok ? wire.pass(result.reply) : undefined;
      if (reply !== undefined) listener.send(reply, from);
    },
  });
  const settings = { source: SOURCE, timeoutMs: LONG_TIMEOUT_MS };
  const network: StampNetwork = new StampNetwork({
    settings,
    clock: systemClock,
    regularSocket: () => steady,
    replaceRegularPort: async () => {},
  });
  const steady = await openSourceSocket(settings, "ipv4", (bytes) => void network.receive(bytes));
  cleanups.push(
    () => network.close(),
    () => listener.close(),
    () => steady.close(),
  );
  const target: ScanTarget = {
    id: "peer",
    ...listener.endpoint,
    key: KEY,
    mtu: 1_500,
    isFailed: false,
  };
  const exchange = (probes: ScanProbe[], timeoutMs = LONG_TIMEOUT_MS, askRounds = 0) => {
    settings.timeoutMs = timeoutMs;
    return Promise.all(probes.map((probe) => network.probe(target, { askRounds, ...probe })));
  };
  const reflect = (bytes: Uint8Array) => reflector.reflect(bytes, steady.endpoint, clock.monotonicNs());
  return { clock, reflector, asked, arrived, wire, network, steady, target, exchange, reflect };
}

describe("StampNetwork with a peer whose sidecar stalls", () => {
  test.each([
    [5, 0],
    [1_500, 1],
  ])("takes a late reply whose probe has waited %i ms for %i stalls", async (waitMs, expected) => {
    const { clock, reflector, arrived, network, exchange } = await loopbackLink();
    let stalls = 0;
    reflector.setSenders([]);
    expect(await exchange([{ onStall: () => (stalls += 1) }], TIMEOUT_MS)).toEqual([false]);
    reflector.setSenders([{ id: "sender", address: LOOPBACK, key: KEY }]);
    const arrivedNs = clock.monotonicNs();
    clock.advance(waitMs);
    const answer = reflector.reflect(arrived[0]!.bytes, arrived[0]!.from, clock.monotonicNs(), arrivedNs);
    if (!answer.ok) throw new Error(answer.reason);
    expect([network.receive(answer.reply), network.receive(answer.reply)]).toEqual([true, false]);
    expect(stalls).toBe(expected);
  });
});

/** The field for the rounds has 10 bits. */
const MAX_REQUESTED_SCAN_ROUNDS = 1_023;

describe("scan-packet", () => {
  test("encodes the probe's number and the requested rounds in a 32-bit sequence number", async () => {
    await fc.assert(
      fc.property(fc.nat(SCAN_NUMBER_MODULUS - 1), fc.nat(MAX_REQUESTED_SCAN_ROUNDS), (number, rounds) => {
        const decoded = decodeSenderPacket(probeOf(encodeScanSequence(number, rounds)), KEY);
        const sequence = decoded.ok ? decoded.packet.sequence : NaN;
        expect([decodeScanProbeNumber(sequence), decodeRequestedRounds(sequence)]).toEqual([number, rounds]);
      }),
      { seed: 1 },
    );
    expect(encodeScanSequence(SCAN_NUMBER_MODULUS - 1, MAX_REQUESTED_SCAN_ROUNDS)).toBe(2 ** 32 - 1);
  });

  test("wraps a reply's drop count, and keeps the bit that marks a scan reply", () => {
    expect([0, 5, 2 ** 31 - 1, 2 ** 31 + 3].map((count) => decodeDropCount(encodeScanReplySequence(count)))).toEqual([
      0,
      5,
      2 ** 31 - 1,
      3,
    ]);
    expect([0, 2 ** 31 - 1].map(decodeDropCount)).toEqual([undefined, undefined]);
  });

  test("takes only a complete packet with session identifier 0 as a scan probe, and allows only those to be jumbo frames", () => {
    const packets = [probeOf(1), probeOf(1, 1), probeOf(1, 256), probeOf(1).subarray(0, 111)];
    expect(packets.map(isScanPacket)).toEqual([true, false, false, false]);
    expect([probeOf(1, 0, 65_000).length, probeOf(1, 1, 65_000).length]).toEqual([MAX_SCAN_MTU, 1_472]);
    expect(decodeSenderPacket(Buffer.concat([probeOf(1)], MAX_SCAN_MTU + 1), KEY)).toEqual({
      ok: false,
      reason: "long",
    });
  });
});

describe("Reflector with scan probes", () => {
  test("creates no session for them, and leaves an existing session unchanged", async () => {
    const { reflector, exchange, reflect } = await loopbackLink();
    await exchange(smallProbes(2));
    expect([reflector.sessionCount, reflector.incoming(), reflector.receiving()]).toEqual([0, [], []]);
    // With the clock stopped, these probes leave one of the 40 replies in the peer's token bucket.
    for (let sequence = 0; sequence < 39; sequence += 1) reflect(probeOf(sequence, 9));
    const before = structuredClone(reflector.incoming());
    expect(before).toMatchObject([{ answered: 39, exchanges: { session: 9 } }]);
    expect(await exchange(smallProbes(2))).toEqual([true, true]);
    expect(structuredClone(reflector.incoming())).toEqual(before);
    const next = reflect(probeOf(39, 9));
    expect(next.ok && decodeReflectorPacket(next.reply, KEY)).toMatchObject({ packet: { sequence: 39 } });
  });

  test("drops a replay and starts no scan for it, even after its replay slot was reused", async () => {
    const { arrived, asked, exchange, reflect } = await loopbackLink();
    await exchange(smallProbes(1), LONG_TIMEOUT_MS, 5);
    const first = arrived[0]!.bytes;
    expect(reflect(first)).toEqual({ ok: false, reason: "replay" });
    expect(reflect(probeOf(1 + 256, 0, 0, 2n ** 64n - 1n)).ok).toBe(true);
    expect(reflect(first)).toEqual({ ok: false, reason: "replay" });
    expect(asked).toEqual([["sender", 5]]);
  });

  test("drops a probe whose requested rounds were altered in transit", async () => {
    const { asked, reflect } = await loopbackLink();
    const forged = probeOf(1);
    forged.writeUInt32BE(encodeScanSequence(1, 100));
    expect([reflect(forged), asked]).toEqual([{ ok: false, reason: "bad-hmac" }, []]);
  });

  test("reports its rate-limit drops to the sender, which does not count them as lost", async () => {
    const { clock, reflector, exchange } = await loopbackLink();
    expect(await exchange(smallProbes(4))).toEqual(Array(4).fill(true));
    const overRate = exchange(smallProbes(9), 2 * TIMEOUT_MS);
    // The rate allows the last four again, and their replies carry the count of the first five.
    const reflect = reflector.reflect.bind(reflector);
    reflector.reflect = (...args) => {
      const result = reflect(...args);
      if (reflector.counters.dropped.rate === 5) clock.advance(1_000);
      return result;
    };
    expect(await overRate).toEqual([...Array(5).fill(undefined), ...Array(4).fill(true)]);
    expect(reflector.counters.dropped.rate).toBe(5);
    expect(await exchange(smallProbes(4))).toEqual(Array(4).fill(true));
  });
});

describe("StampNetwork", () => {
  test("gives each flow of a target its own source port, and uses the regular socket without a flow", async () => {
    const { arrived, steady, network, target, exchange } = await loopbackLink();
    const opened = await Promise.all([1, 2, 3].map(() => network.openFlow(target)));
    expect(await exchange([{}, ...opened.map((flow) => ({ flow }))])).toEqual(Array(4).fill(true));
    const ports = arrived.map(({ from }) => from.port);
    expect([new Set(ports).size, ports[0]]).toEqual([4, steady.endpoint.port]);
  });

  test("sizes probes by their IP packet, and reports a lost one", async () => {
    const { arrived, wire, network, target, exchange } = await loopbackLink();
    const flow = await network.openFlow(target);
    wire.pass = (reply) => (reply.length === 1_472 ? undefined : reply);
    const probes = [{ flow, bytes: 9_000 }, { flow, bytes: 1_500 }, { flow }];
    expect(await exchange(probes, TIMEOUT_MS)).toEqual([true, false, true]);
    expect(arrived.map(({ bytes }) => bytes.length)).toEqual([8_972, 1_472, 112]);
    expect(network.sent).toEqual({ probes: 3, bytes: 9_000 + 1_500 + 140 });
  });

  test.each([
    ["lacks the scan bit, and has no result", { sequence: 3 }, KEY, [undefined]],
    ["has another key", {}, Buffer.alloc(32, 8), [false]],
    ["belongs to an earlier probe with the same number", { senderTimestamp: 1n }, KEY, [false]],
  ])("does not count a reply that %s", async (_, changed, key, expected) => {
    const { wire, exchange } = await loopbackLink();
    wire.pass = (reply) => {
      const decoded = decodeReflectorPacket(reply, KEY);
      return decoded.ok ? encodeReflectorPacket({ ...decoded.packet, ...changed }, reply, key) : undefined;
    };
    expect(await exchange(smallProbes(1), TIMEOUT_MS)).toEqual(expected);
  });

  test("discards a probe under way when paused, and sends nothing during the pause", async () => {
    const { network, target } = await loopbackLink();
    const underWay = network.probe(target, {});
    network.pause(60_000);
    expect([await underWay, await network.probe(target, {}), network.sent.probes]).toEqual([undefined, undefined, 1]);
  });

  test("shares a socket between targets, and closes it after its last flow and its last reply", async () => {
    const { arrived, network, target } = await loopbackLink();
    const other = { ...target, id: "other" };
    const [first, shared] = [await network.openFlow(target), await network.openFlow(other)];
    const next = await network.openFlow(target);
    const replies = [first, shared, next].map((flow) => network.probe(target, { flow }));
    for (const flow of [first, first, shared]) flow.close();
    expect(await Promise.all(replies)).toEqual([true, true, true]);
    const ports = arrived.map(({ from }) => from.port);
    expect(ports.map((port) => port === ports[0])).toEqual([true, true, false]);
    await (await UdpSocket.open({ address: LOOPBACK, port: ports[0]!, onMessage: () => {} })).close();
  });

  test("distinguishes a listening TCP port from a closed one", async () => {
    const { network } = await loopbackLink();
    const server = createServer((socket) => socket.destroy()).listen(0, LOOPBACK);
    await once(server, "listening");
    const to = { address: LOOPBACK, port: (server.address() as AddressInfo).port };
    expect(await network.handshake(to)).toBe("connected");
    await once(server.close(), "close");
    expect(await network.handshake(to)).toBe("refused");
  });
});

describe("openSourceSocket", () => {
  /** No other test binds this address, and the ports are below those that the kernel chooses. */
  const settings = {
    source: { ipv4: process.platform === "linux" ? "127.0.47.1" : LOOPBACK },
    sourcePorts: { first: 9_470, last: 9_474 },
  };
  const open = () => openSourceSocket(settings, "ipv4", () => {});

  test("takes each port of the range once, and then rejects with EADDRINUSE", async () => {
    const sockets = [await open(), await open(), await open(), await open(), await open()];
    cleanups.push(...sockets.map((socket) => () => socket.close()));
    expect(sockets.map(({ endpoint }) => endpoint.port).sort((a, b) => a - b)).toEqual([
      9_470, 9_471, 9_472, 9_473, 9_474,
    ]);
    await expect(open()).rejects.toMatchObject({ code: "EADDRINUSE" });
  });

  test("lets flows come and go in a small range, and rejects one only while all ports are in use", async () => {
    const { target } = await loopbackLink();
    const network = new StampNetwork({
      settings: { ...settings, timeoutMs: TIMEOUT_MS },
      clock: systemClock,
      regularSocket: () => undefined,
      replaceRegularPort: async () => {},
    });
    cleanups.push(() => network.close());
    for (let count = 0; count < 20; count += 1) (await network.openFlow(target)).close();
    const held = [];
    for (let count = 0; count < 5; count += 1) held.push(await network.openFlow(target));
    await expect(network.openFlow(target)).rejects.toMatchObject({ code: "EADDRINUSE" });
    held[0]?.close();
    await expect(network.openFlow(target)).resolves.toBeDefined();
  });
});

describe("the memory of StampNetwork", () => {
  test("only the newest socket stays after 300 rounds of flows", async () => {
    const { network, target } = await loopbackLink();
    const open = jest.spyOn(UdpSocket, "open");
    for (let round = 0; round < 300; round++) {
      for (const id of ["a", "b", "c"]) (await network.openFlow({ ...target, id })).close();
      await setImmediate();
    }
    const sockets = await Promise.all(
      open.mock.results.map(async ({ value }) => new WeakRef(await (value as Promise<UdpSocket>))),
    );
    open.mockRestore();
    // A WeakRef keeps its target until the current task ends.
    await setImmediate();
    retainedHeapBytes(); // This collects the garbage.
    expect([sockets.length, sockets.filter((socket) => socket.deref()).length]).toEqual([300, 1]);
  });
});

describe("--probe-source-ports", () => {
  const portsOf = (value: string) =>
    resolveSettings({ flags: { "probe-source-ports": value }, env: {}, hostname: "host-1", isRoot: false })
      .probeSourcePorts;

  test.each([
    ["", undefined],
    ["1024-1063", { first: 1_024, last: 1_063 }],
    ["65496:65535", { first: 65_496, last: 65_535 }],
    ["40000 - 40199", { first: 40_000, last: 40_199 }],
  ])("%j is accepted", (value, range) => expect(portsOf(value)).toEqual(range));

  test.each([
    "40000",
    "40000-40038",
    "40199-40000",
    "1023-2000",
    "65000-65536",
    "40000-",
    "a-b",
    "4e4-5e4",
    "40000-40199,41000",
  ])("%j is refused with an example", (value) =>
    expect(() => portsOf(value)).toThrow(/is not a range of 40 ports or more .* 40000-40199/),
  );
});
