/**
 * Measures what the calls to workloads' ports cost one node (src/features/reach/). The process is both ends: it calls
 * each peer's two ports, and answers as many calls. Run it with `unshare -n`, so that loopback carries nothing else.
 */
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { Caller, ROUND_MS } from "../src/features/reach/caller.js";
import { createGreeter, dial, greetingOf } from "../src/features/reach/greeting.js";
import { systemClock } from "../src/runtime/clock.js";
import { staysOnThisHost } from "../src/sidecar/self/agent-faults/addresses.js";
import { runBench } from "./report.js";

const ADDRESS = "127.0.0.1";

function loopbackBytes(): number {
  return Number(/^\s*lo:\s*(\d+)/m.exec(readFileSync("/proc/self/net/dev", "utf8"))?.[1]);
}

async function startPeer(number: number) {
  const node = `node-${number}`;
  const [hostPort, containerPort] = [20_000 + number, 25_000 + number];
  const offer = { address: ADDRESS, group: "", sinceMs: 0, hostPort, containerPorts: [containerPort] };
  await once(createGreeter(() => greetingOf(node, offer)).listen(hostPort, ADDRESS), "listening");
  await once(createServer((socket) => socket.resume()).listen(containerPort, ADDRESS), "listening");
  return { node, offer, answersProbes: true };
}

await runBench({ peers: 8, minutes: 3 }, async ({ peers: count, minutes }, signal) => {
  execFileSync("ip", ["link", "set", "lo", "up"]);
  const peers = await Promise.all(Array.from({ length: count }, (_, number) => startPeer(number)));
  const caller = new Caller({
    dial,
    clock: systemClock,
    peers: () => peers,
    reread: async () => {},
    // The guard would refuse loopback. Its cost is the lookup of a route.
    kindOfAddress: () => staysOnThisHost("192.0.2.1").then(() => "peers"),
  });
  const runFor = async (ms: number) => {
    for (let round = 0; round < ms / ROUND_MS; round += 1)
      await Promise.all([caller.round(signal), sleep(ROUND_MS, undefined, { signal })]);
  };
  await runFor(60_000);
  const [startBytes, startCpu] = [loopbackBytes(), process.cpuUsage()];
  await runFor(minutes * 60_000);
  const { user, system } = process.cpuUsage(startCpu);
  const seconds = minutes * 60;
  return {
    title: "The calls to workloads' ports",
    method: `${count} peers with a container each, for ${minutes} minutes after one of warm-up. The bytes include IP headers.`,
    columns: [
      { key: "reached", heading: "ports reached" },
      { key: "bytesPerS", heading: "bytes sent per second", digits: 0 },
      { key: "cpuPercent", heading: "CPU, % of a core", digits: 3 },
    ],
    rows: [
      {
        reached: caller.tests().filter(({ failure }) => failure === undefined).length,
        bytesPerS: (loopbackBytes() - startBytes) / seconds,
        cpuPercent: (user + system) / 1e4 / seconds,
      },
    ],
  };
});
