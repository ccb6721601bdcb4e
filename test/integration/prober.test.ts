import { jest } from "@jest/globals";
import { randomBytes } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { joinReports, type LinkReport } from "../../src/beacon/quality/join.js";
import { agreeProbeKeys, probeKeysFromPrivate } from "../../src/sidecar/probe/probe-keys.js";
import type { ProbePeers } from "../../src/sidecar/probe/thread/probe-engine.js";
import type { KnownSender, ProbeTarget } from "../../src/sidecar/probe/probe-settings.js";
import { CLOCK_ERROR_ESTIMATE, encodeSenderPacket } from "../../src/sidecar/probe/stamp/stamp-packet.js";
import { freePort } from "../harness/free-port.js";
import { ProberBench } from "../harness/prober-bench.js";

jest.setTimeout(30_000);

const running: ProberBench[] = [];
const bench = (...options: ConstructorParameters<typeof ProberBench>): ProberBench => {
  const made = new ProberBench(...options);
  running.push(made);
  return made;
};
afterEach(async () => {
  await Promise.all(running.splice(0).map(({ prober }) => prober.stop()));
});

interface Pairing {
  address: string;
  keys?: boolean;
}

/** Starts two probers that probe each other. */
async function pair({ address, keys = false }: Pairing): Promise<[ProberBench, ProberBench]> {
  const benches: [ProberBench, ProberBench] = [
    bench({ listen: [{ address, port: 0 }] }),
    bench({ listen: [{ address, port: 0 }] }),
  ];
  const own = [probeKeysFromPrivate(randomBytes(32)), probeKeysFromPrivate(randomBytes(32))] as const;
  const ports = await Promise.all(benches.map(async ({ prober }) => (await prober.start())[0]?.port ?? 0));
  const peers = benches.map((_bench, index): ProbePeers => {
    const agreed = agreeProbeKeys(own[index === 0 ? 0 : 1], own[index === 0 ? 1 : 0].publicKey);
    if (!agreed.ok) throw new Error(agreed.reason);
    const target: ProbeTarget = {
      id: "peer",
      address,
      port: ports[1 - index] ?? 0,
      reflector: "stateful",
      ...(keys ? { key: agreed.keys.outgoing } : {}),
    };
    const sender: KnownSender = { id: "peer", address, ...(keys ? { key: agreed.keys.incoming } : {}) };
    return { targets: [target], senders: [sender] };
  });
  // A probe from a sender that is not known yet would be lost, so both ends learn their senders first.
  benches.forEach(({ prober }, index) => prober.setPeers({ targets: [], senders: peers[index]?.senders ?? [] }));
  await Promise.all(benches.map((end) => end.nextReport().then(() => end.nextReport())));
  benches.forEach(({ prober }, index) => prober.setPeers(peers[index] ?? { targets: [], senders: [] }));
  return benches;
}

const linkReportOf = ({ lastReport }: ProberBench): LinkReport => {
  const [outgoing] = lastReport?.outgoing ?? [];
  const [incoming] = lastReport?.incoming ?? [];
  return {
    startMs: outgoing?.summary.startMs ?? 0,
    endMs: outgoing?.summary.endMs ?? 0,
    received: outgoing?.summary.received ?? 0,
    ...(outgoing?.summary.rtt === undefined ? {} : { rtt: outgoing.summary.rtt }),
    ...(outgoing?.exchanges === undefined ? {} : { outgoing: outgoing.exchanges }),
    ...(incoming?.exchanges === undefined ? {} : { incoming: incoming.exchanges }),
  };
};

test.each<Pairing>([
  { address: "127.0.0.1" },
  { address: "127.0.0.1", keys: true },
  { address: "::1" },
  { address: "::1", keys: true },
])("Prober: two probers measure each other, and their link reports agree: %o", async (pairing) => {
  const [a, b] = await pair(pairing);
  await Promise.all([a, b].map((end) => end.untilCounted("peer", 100)));
  await Promise.all([a.prober.stop(), b.prober.stop()]);
  const link = joinReports(linkReportOf(a), linkReportOf(b));
  expect(link.state).toBe("agreed");
  expect(link.fromA?.compared).toBeGreaterThanOrEqual(32);
  expect(link.fromB?.compared).toBeGreaterThanOrEqual(32);
  for (const end of [a, b]) {
    const summary = end.lastReport?.outgoing[0]?.summary;
    expect(end.lastReport?.sender.refused).toEqual({
      short: 0,
      long: 0,
      "bad-hmac": 0,
      malformed: 0,
      unmatched: 0,
      "bad-residence": 0,
      "unknown-peer": 0,
    });
    expect(end.lastReport?.reflector.dropped).toEqual({
      short: 0,
      long: 0,
      "bad-hmac": 0,
      malformed: 0,
      "unknown-peer": 0,
      replay: 0,
      rate: 0,
    });
    expect(end.samples.filter(({ outcome }) => outcome === "lost")).toEqual([]);
    expect(summary).toMatchObject({ lost: 0, lossRatio: 0, duplicates: 0, reordered: 0 });
    expect(summary?.rtt?.minUs).toBeGreaterThan(0);
    expect(summary?.isExact === true).toBe(pairing.keys === true && process.platform === "linux");
  }
});

test("Prober: measures an unresponsive peer as loss, without a round-trip time", async () => {
  const silent = createSocket("udp4").bind(0, "127.0.0.1");
  await once(silent, "listening");
  const a = bench({ timeoutMs: 50 });
  await a.prober.start();
  a.prober.setPeers({
    targets: [{ id: "s", address: "127.0.0.1", port: silent.address().port, reflector: "stateful" }],
    senders: [],
  });
  await a.untilCounted("s", 5);
  await a.prober.stop();
  silent.close();
  const summary = a.lastReport?.outgoing[0]?.summary;
  expect(summary?.lossRatio).toBe(1);
  expect(summary?.rtt).toBeUndefined();
});

test("Prober: drops a flood from an unknown sender, and keeps replying to a known peer", async () => {
  const [a, b] = await pair({ address: "127.0.0.1", keys: true });
  await a.untilCounted("peer", 20);
  // 127.0.0.2 is also a loopback address, but not a peer's.
  const unknownSender = createSocket("udp4").bind(0, "127.0.0.2");
  await once(unknownSender, "listening");
  const port = b.prober.endpoints[0]?.port ?? 0;
  const packet = encodeSenderPacket(
    { sequence: 1, timestamp: 1n, error: CLOCK_ERROR_ESTIMATE, ssid: 1 },
    Buffer.alloc(32),
  );
  let replies = 0;
  unknownSender.on("message", () => (replies += 1));
  for (let sent = 0; sent < 20_000; sent += 100) {
    const round = Array.from(
      { length: 100 },
      () => new Promise<void>((resolve) => unknownSender.send(packet, port, "127.0.0.1", () => resolve())),
    );
    await Promise.all(round);
  }
  // The flood can overflow the socket's buffer. A probe that is lost there times out after newer ones got their reply.
  const newest = () => a.counted("peer").reduce((one, other) => (other.sequence > one.sequence ? other : one));
  const { sequence } = newest();
  const later = () => a.counted("peer").filter((sample) => sample.sequence > sequence);
  await a.until(() => later().length >= 20);
  await b.until(() => (b.lastReport?.reflector.dropped["unknown-peer"] ?? 0) > 1000);
  unknownSender.close();
  expect(replies).toBe(0);
  expect(newest().outcome).not.toBe("lost");
});

test("Prober: applies changed peers without a restart", async () => {
  const [a, b] = await pair({ address: "127.0.0.1" });
  await a.untilCounted("peer", 10);
  b.prober.setPeers({ targets: [], senders: [] });
  await b.until(() => (b.lastReport?.reflector.dropped["unknown-peer"] ?? 0) > 0);
  await a.until(() => a.counted("peer").at(-1)?.outcome === "lost");
  const before = a.samples.length;
  b.prober.setPeers({ targets: [], senders: [{ id: "peer", address: "127.0.0.1" }] });
  await a.until(() => a.samples.slice(before).some(({ outcome }) => outcome === "received"));
  expect([a.crashes, b.crashes]).toEqual([[], []]);
});

test("Prober: reports a peer's first reply, and the first after a loss, without batching", async () => {
  const [a, b] = await pair({ address: "127.0.0.1" });
  await a.untilCounted("peer", 1);
  expect(a.samples).toMatchObject([{ sequence: 0 }]);
  b.prober.setPeers({ targets: [], senders: [] });
  await a.until(() => a.samples.at(-1)?.outcome === "lost");
  b.prober.setPeers({ targets: [], senders: [{ id: "peer", address: "127.0.0.1" }] });
  await a.until(() => a.samples.at(-1)?.outcome !== "lost");
  expect(a.samples.at(-2)?.outcome).toBe("lost");
});

test("Prober: forgets a peer that is not probed any more, even if samples for it arrive later", async () => {
  const [a] = await pair({ address: "127.0.0.1" });
  await a.untilCounted("peer", 10);
  a.prober.setPeers({ targets: [], senders: [] });
  await a.until(() => a.lastReport?.outgoing.length === 0);
  a.prober.reach.add([{ id: "peer", sample: { outcome: "lost", sequence: 99, sentAtMs: 1 } }]);
  a.prober.setPeers({ targets: [], senders: [] });
  expect(a.prober.reach.list().size).toBe(0);
});

test("Prober: fails to start with EADDRINUSE if the address is taken, and does not restart its worker", async () => {
  const taken = createSocket("udp4").bind(0, "127.0.0.1");
  await once(taken, "listening");
  const a = bench({ listen: [{ address: "127.0.0.1", port: taken.address().port }] });
  await expect(a.prober.start()).rejects.toMatchObject({ name: "ProberError", code: "EADDRINUSE" });
  taken.close();
  expect(a.crashes).toEqual([]);
});

test("Prober: restarts a crashed worker with increasing backoff", async () => {
  const a = bench();
  await a.prober.start();
  a.prober.setPeers({ targets: [], senders: null as never }); // The worker crashes on this value.
  await a.until(() => a.crashes.length === 3);
  const waits = a.crashes.map(({ respawnMs }) => respawnMs);
  expect(waits).toEqual([...waits].sort((one, other) => one - other));
  expect(waits[2]).toBeGreaterThanOrEqual(1_000);
});

test("Prober: a worker that has crashed leaves its port to the next one, which measures as before", async () => {
  const [address, key] = ["127.0.0.1", randomBytes(32)];
  const port = await freePort();
  const a = bench({ listen: [{ address, port }] });
  await a.prober.start();
  // This key throws when a probe arrives, which ends the thread before it can close its sockets.
  const target = { id: "self", address, port, reflector: "stateful", key } as const;
  a.prober.setPeers({ targets: [target], senders: [{ id: "self", address, key: 7 as never }] });
  await a.until(() => a.crashes.length > 0);
  a.prober.setPeers({ targets: [target], senders: [{ id: "self", address, key }] });
  await a.until(() => a.crashes.length > 1 || a.lastReport?.outgoing[0]?.summary.rtt !== undefined);
  expect(a.crashes).toHaveLength(1);
  if (process.platform === "linux") await a.until(() => a.lastReport?.outgoing[0]?.summary.isExact === true);
});
