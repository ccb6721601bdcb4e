/**
 * This worker thread sends UDP packets to one endpoint as fast as the kernel accepts them, until it reaches a packet or
 * time limit. It reports how many packets it sent and how many replies it received.
 */
import { createSocket } from "node:dgram";
import { parentPort, workerData } from "node:worker_threads";
import type { ProbeEndpoint } from "../../src/sidecar/probe/probe-settings.js";

export interface Flood {
  from: string;
  to: ProbeEndpoint;
  /** The worker sends these packets round-robin. */
  packets: Uint8Array[];
  mostPackets: number;
  mostMs: number;
}

export interface FloodResult {
  sent: number;
  answers: number;
}

/** The worker sends this many packets before it yields to the event loop to read replies. */
const PACKETS_PER_BATCH = 64;

const { from, to, packets, mostPackets, mostMs } = workerData as Flood;
const socket = createSocket({ type: "udp4", lookup: (host, _options, done) => done(null, host, 4) });
// The lookup is synchronous, so the "listening" event could fire before a listener is attached.
await new Promise<void>((resolve) => socket.bind(0, from, resolve));
let [offered, sent, answers] = [0, 0, 0];
socket.on("message", () => (answers += 1));
const endMs = performance.now() + mostMs;
while (offered < mostPackets && performance.now() < endMs) {
  const batch = Array.from({ length: Math.min(PACKETS_PER_BATCH, mostPackets - offered) }, () => {
    const packet = packets[offered++ % packets.length] as Uint8Array;
    return new Promise<void>((resolve) => {
      socket.send(packet, to.port, to.address, (error) => {
        if (error === null) sent += 1;
        resolve();
      });
    });
  });
  await Promise.all(batch);
}
parentPort?.postMessage({ type: "sent", sent });
// Replies in flight are still counted, until the test has drained the reflector and requests the result.
parentPort?.once("message", () => {
  setImmediate(() => {
    parentPort?.postMessage({ type: "result", sent, answers });
    socket.close();
  });
});
