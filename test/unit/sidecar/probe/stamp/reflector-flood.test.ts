/**
 * Floods a reflector over real sockets, from an unknown address and from a known peer's address. The flood must get no
 * reply, be counted and use no memory, and the known peer must be served afterwards.
 */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Worker } from "node:worker_threads";
import { jest } from "@jest/globals";
import { ProbeEngine } from "../../../../../src/sidecar/probe/thread/probe-engine.js";
import type { ProbeEndpoint } from "../../../../../src/sidecar/probe/probe-settings.js";
import { CLOCK_ERROR_ESTIMATE, encodeSenderPacket } from "../../../../../src/sidecar/probe/stamp/stamp-packet.js";
import type { Flood, FloodResult } from "../../../../harness/flooding-worker.js";
import { retainedHeapBytes } from "../../../../harness/heap.js";
import { notLinux, testUnless } from "../../../../harness/needs.js";
import { FAST_PROBING, ProberBench } from "../../../../harness/prober-bench.js";

jest.setTimeout(60_000);

const KNOWN = "127.0.0.2";
const STRANGER = "127.0.0.77";
const key = Buffer.alloc(32, 1);
const probe = { sequence: 1, timestamp: 1n, error: CLOCK_ERROR_ESTIMATE, ssid: 1 };
const authentic = encodeSenderPacket(probe, key);
const forged = encodeSenderPacket(probe, Buffer.alloc(32, 2));
/** The packets are: valid, signed with another key, unauthenticated, too short, empty, and too long. */
const packets = [
  authentic,
  forged,
  encodeSenderPacket(probe),
  authentic.subarray(0, 43),
  Buffer.alloc(0),
  Buffer.alloc(1_473, 1),
];

interface Case {
  from: string;
  packets: Buffer[];
  reasons: string[];
}

describe("Reflector", () => {
  // macOS has no loopback address besides 127.0.0.1.
  testUnless(notLinux).each<Case>([
    { from: STRANGER, packets, reasons: ["unknown-peer"] },
    // From the peer's address, the flood has no valid packet. Packets beyond the HMAC budget are dropped unchecked.
    { from: KNOWN, packets: packets.slice(1), reasons: ["short", "long", "bad-hmac", "rate"] },
  ])(
    "drops and counts a flood from $from without replying or keeping state",
    async ({ from, packets: flood, reasons }) => {
      const reflector = new ProbeEngine(
        {
          ...FAST_PROBING,
          listen: [{ address: "127.0.0.1", port: 0 }],
          // The limit is so low that the flood exceeds the HMAC budget even on a busy machine.
          reflector: { ...FAST_PROBING.reflector, answersPerSecond: 25, burst: 10 },
        },
        { onSample: () => {}, onReport: () => {} },
      );
      const peer = new ProberBench({ source: { ipv4: KNOWN }, intervalMs: 50 });
      const [endpoint] = await reflector.start({
        targets: [],
        senders: [{ id: "peer", address: KNOWN, key }],
      });
      const to = endpoint as ProbeEndpoint;
      await peer.prober.start();
      let attacker: Worker | undefined;
      try {
        peer.prober.setPeers({ targets: [{ id: "r", ...to, key, reflector: "stateful" }], senders: [] });
        await untilReceived(peer, 20);
        const heapBefore = retainedHeapBytes();
        const backlogBefore = backlogDrops();

        const workerData: Flood = { from, to, packets: flood, mostPackets: 300_000, mostMs: 3_000 };
        attacker = new Worker(new URL("../../../../harness/flooding-worker.js", import.meta.url), { workerData });
        await once(attacker, "message");
        // Once the peer gets replies again, the reflector has read the flood that was queued before them.
        await untilReceived(peer, 20);
        await peer.prober.stop();
        while ((socketAt(to.port)?.waitingBytes ?? 0) > 0) await nextTurn();
        await nextTurn();
        const result = once(attacker, "message") as Promise<[FloodResult]>;
        attacker.postMessage("finish");
        const [{ sent, answers }] = await result;

        const { answered, dropped } = reflector.report().reflector;
        const refused = Object.values(dropped).reduce((sum, count) => sum + count, 0);
        expect(answers).toBe(0);
        expect(sent).toBeGreaterThan(1_000);
        expect(new Set(Object.entries(dropped).flatMap(([reason, count]) => (count > 0 ? [reason] : [])))).toEqual(
          new Set(reasons),
        );
        expect(answered).toBeGreaterThanOrEqual(peer.counted("r").filter(({ outcome }) => outcome !== "lost").length);

        // Every packet was counted, except those that the kernel reports as dropped.
        const offered = sent + (peer.lastReport?.sender.sent ?? NaN);
        expect(answered + refused).toBeLessThanOrEqual(offered);
        const socket = socketAt(to.port);
        if (socket !== undefined) {
          expect(answered + refused).toBeLessThanOrEqual(offered - socket.drops);
          expect(answered + refused).toBeGreaterThanOrEqual(offered - socket.drops - (backlogDrops() - backlogBefore));
        }
        expect(reflector.report().incoming.map(({ id }) => id)).toEqual(["peer"]);
        // Keeping about 100 bytes for each packet would add tens of megabytes.
        expect(retainedHeapBytes() - heapBefore).toBeLessThan(4_000_000);
      } finally {
        await attacker?.terminate();
        await peer.prober.stop();
        await reflector.stop();
      }
    },
  );
});

/** Waits until the known peer has received this many more replies. Only the test's timeout limits the wait. */
async function untilReceived(bench: ProberBench, more: number): Promise<void> {
  const received = (): number => bench.samples.filter(({ outcome }) => outcome === "received").length;
  const wanted = received() + more;
  await bench.until(() => received() >= wanted);
}

/** Reads a UDP socket's queued bytes and dropped packets from /proc. Returns undefined on other systems than Linux. */
function socketAt(port: number): { waitingBytes: number; drops: number } | undefined {
  if (process.platform !== "linux") return undefined;
  const ending = `:${port.toString(16).toUpperCase().padStart(4, "0")}`;
  const lines = readFileSync("/proc/net/udp", "utf8")
    .trim()
    .split("\n")
    .slice(1)
    .map((line) => line.trim().split(/\s+/));
  const own = lines.find(([, local]) => local === `0100007F${ending}`);
  if (own === undefined) throw new Error("the reflector has no socket");
  return { waitingBytes: parseInt(own[4]?.split(":")[1] ?? "", 16), drops: Number(own.at(-1)) };
}

/** Returns how many packets the whole machine has dropped before they reached a socket. */
function backlogDrops(): number {
  if (process.platform !== "linux") return 0;
  const lines = readFileSync("/proc/net/softnet_stat", "utf8").trim().split("\n");
  return lines.reduce((sum, line) => sum + parseInt(line.split(" ")[1] ?? "", 16), 0);
}
