/**
 * Measures how much traffic the sidecars add to a healthy cluster: their own probes, and the gossip that their Consul
 * user events cause. Each node is a network namespace, in which nftables counts the bytes that the node sends.
 */
import { setMaxListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { type Host, Lab, whyNoLab } from "../test/harness/lab.js";
import { PROBE_PORT } from "../test/harness/lab-faults.js";
import { missing } from "../test/harness/needs.js";
import { type Report, runBench } from "./report.js";

const PORTS = { probes: PROBE_PORT, gossip: 8301 };
type Counter = keyof typeof PORTS;

/**
 * The warm-up is long because gossip grows until the agents' buffers hold 512 events. Nine nodes send that many in five
 * minutes.
 */
const DEFAULTS = { nodes: 9, "warm-up": 420, seconds: 240 };
/** The gossip about a start or a stop has ended after this time. */
const SETTLE_MS = 20_000;

async function measure({ nodes, "warm-up": warmUpS, seconds }: typeof DEFAULTS, signal: AbortSignal): Promise<Report> {
  const skipReason = whyNoLab ?? missing("nft");
  if (skipReason !== null) throw new Error(skipReason);
  if (nodes < 2 || seconds < 1) throw new RangeError("--nodes must be at least 2, and --seconds at least 1.");
  setMaxListeners(0, signal); // Every counter of every node waits on this signal.
  const lab = await Lab.start(0, { spare: nodes });
  const onEachNode = <T>(run: (host: Host) => Promise<T>): Promise<T[]> => Promise.all(lab.hosts.map(run));
  // The mean is steadier than the median, because each agent picks the partners of its state syncs at random.
  const meanRate = async (counter: Counter): Promise<number> =>
    (await onEachNode((host) => bytesPerSecond(host, counter, seconds, signal))).reduce((a, b) => a + b) / nodes;
  try {
    await onEachNode(async ({ space, agent }) => {
      await space.exec("nft", countingRules());
      await agent.start();
      await agent.waitReady();
    });
    const startSidecars = (events: "on" | "off") =>
      onEachNode(async (host) => {
        host.flags = [`--beacon-events=${events}`];
        await host.sidecar.start();
        await host.sidecar.waitReady();
      });
    const stopSidecars = () => onEachNode(({ sidecar }) => sidecar.stop());
    await sleep(SETTLE_MS, undefined, { signal });
    const gossipAlone = await meanRate("gossip");
    // The run without events comes first, because the agents keep the events that they have seen.
    await startSidecars("off");
    await sleep(SETTLE_MS, undefined, { signal });
    const gossipWithoutEvents = await meanRate("gossip");
    await stopSidecars();
    await startSidecars("on");
    await sleep(warmUpS * 1_000, undefined, { signal });
    const [probes, gossipWithEvents] = await Promise.all([meanRate("probes"), meanRate("gossip")]);
    await stopSidecars();
    await sleep(SETTLE_MS, undefined, { signal });
    const gossipAfterwards = await meanRate("gossip");
    const row = (what: string, bytes: number) => ({
      what,
      bytesPerS: bytes,
      mbPerDay: (bytes * 86_400) / 1e6,
      ratio: bytes / gossipAlone,
    });
    return {
      title: `Traffic that one node sends at rest, ${String(nodes)} nodes`,
      method:
        `Method: each row takes ${String(seconds)} s, with events after a warm-up of ${String(warmUpS)} s.\n` +
        "Bytes are those of IP packets, and each figure is the mean of the nodes.",
      columns: [
        { key: "what", heading: "What" },
        { key: "bytesPerS", heading: "Bytes per second" },
        { key: "mbPerDay", heading: "MB per day" },
        { key: "ratio", heading: "Ratio to Consul's own gossip" },
      ],
      rows: [
        row("UDP probes, scans and replies", probes),
        row("gossip without sidecars", gossipAlone),
        row("gossip with --beacon-events off", gossipWithoutEvents),
        row("gossip with --beacon-events on", gossipWithEvents),
        row("gossip after those sidecars have stopped", gossipAfterwards),
      ],
    };
  } finally {
    await lab.end();
  }
}

function countingRules(): string {
  const counters = Object.entries(PORTS).flatMap(([name, port]) => [
    `add counter ip sent ${name}`,
    ...["sport", "dport"].map(
      (side) =>
        `add rule ip sent out oif eth0 meta l4proto { tcp, udp } th ${side} ${String(port)} counter name ${name} accept`,
    ),
  ]);
  return ["add table ip sent", "add chain ip sent out { type filter hook output priority 0; }", ...counters].join("; ");
}

async function bytesPerSecond(
  { space }: Host,
  counter: Counter,
  seconds: number,
  signal: AbortSignal,
): Promise<number> {
  await space.exec("nft", `reset counter ip sent ${counter}`);
  const startMs = performance.now();
  await sleep(seconds * 1_000, undefined, { signal });
  const bytes = /bytes (\d+)/.exec(await space.exec("nft", `list counter ip sent ${counter}`))?.[1];
  return Number(bytes) / ((performance.now() - startMs) / 1_000);
}

await runBench(DEFAULTS, measure);
