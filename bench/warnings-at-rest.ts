/**
 * Measures what a sidecar's stream of warnings costs its Consul agent. One stream is lost in the noise, so this process
 * follows many on one client. Another client of the same cluster is the baseline. It runs only on Linux.
 */
import { setMaxListeners } from "node:events";
import { connectConsul } from "../src/agents/consul/connect.js";
import { consulSettingsFrom } from "../src/agents/consul/settings.js";
import { startLocalCluster } from "../src/dev/local-cluster.js";
import { createProgress } from "../src/dev/progress.js";
import { systemClock as clock } from "../src/runtime/clock.js";
import { AgentWitness } from "../src/sidecar/self/agent-faults/witness.js";
import { clockTicksPerSecond, cpuTicks } from "./proc.js";
import { runBench } from "./report.js";

/** This shift avoids the ports of `hypercore dev`, of the tests and of the other benchmarks. */
const PORT_SHIFT = 18;

await runBench({ streams: 50, seconds: 180 }, async ({ streams, seconds }, signal) => {
  const options = { firstShift: PORT_SHIFT, folderPrefix: "hypercore-bench", env: process.env, signal };
  const cluster = await startLocalCluster({ nodes: 3, sidecars: false, progress: createProgress(), ...options });
  try {
    const clients = cluster.nodes.slice(1).map((node) => node.consul);
    const consul = connectConsul(consulSettingsFrom({ CONSUL_HTTP_ADDR: clients[1]?.httpAddr }));
    const agent = await consul.self({ signal });
    const witnesses = Array.from({ length: streams }, () => new AgentWitness({ consul, clock, agent: () => agent }));
    const reading = new AbortController();
    setMaxListeners(0, reading.signal);
    const ticks = () => clients.map(({ pid }) => cpuTicks(pid as number));
    const before = ticks();
    const ended = clock.sleep(seconds * 1_000, signal).then(() => reading.abort());
    await Promise.all([ended, ...witnesses.map((witness) => witness.run(reading.signal))]);
    if (!witnesses.every(({ hasJudged }) => hasJudged)) throw new Error("The streams were not read for two periods.");
    const [idle = 0, followed = 0] = ticks().map((now, i) => (now - (before[i] as number)) / clockTicksPerSecond());
    const row = (what: string, used: number) => ({ what, cpuPercent: (100 * used) / seconds, ratio: used / idle });
    return {
      title: "A Consul client's stream of warnings at rest",
      method: `Method: CPU time in percent of one core over ${String(seconds)} s. The ratio is to the idle client.`,
      columns: [
        { key: "what", heading: "Work" },
        { key: "cpuPercent", heading: "CPU %", digits: 4 },
        { key: "ratio", heading: "Ratio", digits: 4 },
      ],
      rows: [row("idle client", idle), row(`one of ${String(streams)} streams`, (followed - idle) / streams)],
    };
  } finally {
    await cluster.stop();
  }
});
