/**
 * Measures the CPU time of 1,000 probes. It is the time of a process whose prober has eight peers, minus its time with
 * no peers. The reflectors are other processes, so only the sender counts. A sidecar runs for months, so a warm-up lets
 * the JIT compiler and the heap settle first.
 */
import { createSocket } from "node:dgram";
import { setTimeout as sleep } from "node:timers/promises";
import { DEFAULT_PROBE_SETTINGS, type ProbeTarget } from "../src/sidecar/probe/probe-settings.js";
import { CLOCK_ERROR_ESTIMATE, encodeSenderPacket } from "../src/sidecar/probe/stamp/stamp-packet.js";
import { ProberBench } from "../test/harness/prober-bench.js";
import { CPeers } from "./c-peers.js";
import { median, range, type Report, runBench } from "./report.js";

const PEERS = 8;
const KEY = Buffer.alloc(32, 7);
/** This wait lets the probe sessions start before the measurement does. */
const SETTLE_MS = 500;

interface Load {
  what: string;
  bench: ProberBench;
  targets: ProbeTarget[];
}

interface Cost {
  cpuUs: number;
  probes: number;
  wallMs: number;
}

await runBench({ "warm-up": 30, rounds: 3, seconds: 10 }, measure);

async function measure(
  { "warm-up": warmUp, rounds, seconds }: { "warm-up": number; rounds: number; seconds: number },
  signal: AbortSignal,
): Promise<Report> {
  const peers = new CPeers(signal);
  const loads: Load[] = [];
  try {
    const plain = await targetsOf(peers);
    const keyed = await targetsOf(peers, KEY);
    const add = async (what: string, intervalMs: number, targets: ProbeTarget[]): Promise<void> => {
      const bench = new ProberBench({ reportMs: DEFAULT_PROBE_SETTINGS.reportMs, intervalMs });
      loads.push({ what, bench, targets });
      await bench.prober.start();
      bench.prober.setPeers({ targets, senders: [] });
    };
    await add(`${String(PEERS)} keyed peers, each every 1 s (default)`, 1_000, keyed);
    await add(`${String(PEERS)} keyed peers, each every 100 ms`, 100, keyed);
    await add(`${String(PEERS)} peers without keys, each every 100 ms`, 100, plain);
    const node = startDgramBaseline(plain, signal);
    await sleep(warmUp * 1_000, undefined, { signal });
    node.isOn = false;
    const nodeMs: number[] = [];
    const perThousandMs = loads.map((): number[] => []);
    const bareMs: number[] = [];
    const idlePerSecondMs: number[] = [];
    for (let round = 0; round < rounds; round++) {
      const rest = await run(undefined, loads, seconds, signal);
      idlePerSecondMs.push(rest.cpuUs / rest.wallMs);
      node.isOn = true;
      const [before, answered] = [process.cpuUsage(), node.answered];
      await sleep(seconds * 1_000, undefined, { signal });
      const { user, system } = process.cpuUsage(before);
      nodeMs.push((user + system - (rest.cpuUs * seconds * 1_000) / rest.wallMs) / (node.answered - answered));
      node.isOn = false;
      for (const [at, load] of loads.entries()) {
        const { cpuUs, probes, wallMs } = await run(load, loads, seconds, signal);
        perThousandMs[at]?.push((cpuUs - (rest.cpuUs * wallMs) / rest.wallMs) / probes);
      }
      const bare = await peers.send(plain[0] as ProbeTarget, 80 * seconds, 1_000 / 80);
      bareMs.push(bare.cpuUs / bare.kernelUs.length);
    }
    const costs = loads.map(({ what }, at) => [what, perThousandMs[at] as number[]] as const);
    return reportOf(
      [
        ["C sender without keys, a probe every 12.5 ms", bareMs],
        [`node:dgram alone, ${String(PEERS)} packets every 1 s`, nodeMs],
        ...costs,
      ],
      median(idlePerSecondMs),
      { warmUp, rounds, seconds },
    );
  } finally {
    await Promise.all(loads.map(({ bench }) => bench.prober.stop()));
    peers.stop();
  }
}

/**
 * Starts the baseline that uses only node:dgram. Each second it sends a packet to every target, each after the reply to
 * the one before. It does not parse the replies.
 */
function startDgramBaseline(targets: readonly ProbeTarget[], signal: AbortSignal): { isOn: boolean; answered: number } {
  const node = { isOn: true, answered: 0 };
  const packet = encodeSenderPacket({ sequence: 0, timestamp: 0n, error: CLOCK_ERROR_ESTIMATE, ssid: 0 });
  let waiting: ProbeTarget[] = [];
  const next = () => {
    const target = waiting.shift();
    if (target !== undefined) socket.send(packet, target.port, target.address);
  };
  const socket = createSocket({ type: "udp4", signal }).on("message", () => {
    node.answered += 1;
    next();
  });
  setInterval(() => {
    waiting = node.isOn ? [...targets] : [];
    next();
  }, 1_000).unref();
  socket.unref();
  return node;
}

async function targetsOf(peers: CPeers, key?: Uint8Array): Promise<ProbeTarget[]> {
  return Promise.all(
    Array.from({ length: PEERS }, async (_, at): Promise<ProbeTarget> => {
      const endpoint = await peers.reflect(`127.0.0.${String(at + 1)}`, key);
      return { id: String(at), ...endpoint, reflector: "stateful", ...(key === undefined ? {} : { key }) };
    }),
  );
}

/**
 * Gives peers only to `load` for `seconds`. Returns the CPU time of all threads and the number of probes in that time.
 */
async function run(
  load: Load | undefined,
  loads: readonly Load[],
  seconds: number,
  signal: AbortSignal,
): Promise<Cost> {
  for (const each of loads) each.bench.prober.setPeers({ targets: each === load ? each.targets : [], senders: [] });
  await sleep(SETTLE_MS, undefined, { signal });
  const [from, startMs] = [process.cpuUsage(), Date.now()];
  await sleep(seconds * 1_000, undefined, { signal });
  const { user, system } = process.cpuUsage(from);
  const wallMs = Date.now() - startMs;
  if (load === undefined) return { cpuUs: user + system, probes: 0, wallMs };
  await load.bench.nextReport(); // The next report delivers the last samples.
  const samples = load.bench.samples.filter(({ sentAtMs }) => sentAtMs >= startMs && sentAtMs < startMs + wallMs);
  if (samples.some(({ outcome }) => outcome === "lost")) throw new Error("a probe was lost on loopback");
  return { cpuUs: user + system, probes: samples.length, wallMs };
}

function reportOf(
  rows: readonly (readonly [string, number[]])[],
  idlePerSecondMs: number,
  { warmUp, rounds, seconds }: { warmUp: number; rounds: number; seconds: number },
): Report {
  const base = median(rows[0]?.[1] ?? []);
  return {
    title: "Processor time of probing",
    method:
      `Method: ${String(warmUp)} s with every load, then ${String(rounds)} rounds; in each, ${String(seconds)} s with no peer, then every load for as long, in one process: main\n` +
      "thread, workers, samples and reports handed over (process.cpuUsage, all threads). The time without peers, scaled to the same span,\n" +
      `is subtracted: it was ${idlePerSecondMs.toFixed(2)} ms a second. The C sender does no more than send, receive and subtract,\n` +
      "and node:dgram alone no more than send and receive. The ratio is to the C sender; medians of the rounds.",
    columns: [
      { key: "what", heading: "What" },
      { key: "cpuMsPerThousand", heading: "CPU ms per 1,000 probes", digits: 0 },
      { key: "cpuRange", heading: "Min–max" },
      { key: "ratio", heading: "Ratio", digits: 1 },
    ],
    rows: rows.map(([what, ms]) => ({
      what,
      cpuMsPerThousand: median(ms),
      cpuRange: range(ms, 0),
      ratio: median(ms) / base,
    })),
  };
}
