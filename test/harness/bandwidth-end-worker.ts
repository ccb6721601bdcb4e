/**
 * This program runs one end of a bandwidth test inside a network namespace:
 *
 *   bandwidth-end-worker.js send ADDRESS PORT       answers tests until it is stopped, and prints what it signs
 *   bandwidth-end-worker.js receive ADDRESS PORT N  makes N tests, and prints each result with its CPU time
 *   bandwidth-end-worker.js ping ADDRESS PORT N     sends a UDP packet every 10 ms for N ms, and prints each round trip
 */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { receiveTestTraffic } from "../../src/features/bandwidth/receive.js";
import { BandwidthSender } from "../../src/features/bandwidth/sender.js";

const KEY = Buffer.alloc(32, 7);
const TESTER = "ab".repeat(32);

const print = (what: object): void => void process.stdout.write(`${JSON.stringify(what)}\n`);

export async function main([role, host = "", port = "", rounds = "1"]: readonly string[]): Promise<void> {
  if (role === "send") {
    let before = process.cpuUsage();
    const sender = new BandwidthSender({
      keyOf: (publicKey) => (publicKey === TESTER ? KEY : undefined),
      refuse: () => void (before = process.cpuUsage()),
      ended: (octets, result) => print({ octets, cpuMs: cpuMsSince(before), ...result }),
    });
    await sender.listen({ host, port: Number(port) });
    const echo = createSocket("udp4", (packet, { port: from, address }) => echo.send(packet, from, address));
    echo.bind(Number(port), host);
    print({ ready: true });
    return;
  }
  if (role === "ping") return ping(host, Number(port), Number(rounds));
  for (let id = 1; id <= Number(rounds); id += 1) {
    const before = process.cpuUsage();
    const beganMs = performance.now();
    const result = await receiveTestTraffic(
      { address: host, port: Number(port), publicKey: TESTER, key: KEY, id, maxOctets: 1e9 },
      new AbortController().signal,
    );
    print({ ...result, ms: Math.round(performance.now() - beganMs), cpuMs: cpuMsSince(before) });
    await sleep(500); // The buffers drain before the next test starts.
  }
}

async function ping(host: string, port: number, forMs: number): Promise<void> {
  const socket = createSocket("udp4");
  socket.bind();
  await once(socket, "listening");
  const roundTrips: { atMs: number; ms: number }[] = [];
  socket.on("message", (packet) => {
    const sentMs = packet.readDoubleLE();
    roundTrips.push({ atMs: sentMs, ms: performance.timeOrigin + performance.now() - sentMs });
  });
  const packet = Buffer.alloc(64);
  for (const endMs = performance.now() + forMs; performance.now() < endMs; await sleep(10)) {
    packet.writeDoubleLE(performance.timeOrigin + performance.now());
    socket.send(packet, port, host);
  }
  await sleep(500);
  socket.close();
  print({ octets: 0, cpuMs: 0, roundTrips });
}

function cpuMsSince(before: NodeJS.CpuUsage): number {
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1_000;
}

if (process.argv[1] === import.meta.filename) await main(process.argv.slice(2));
