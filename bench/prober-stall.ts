/**
 * Measures how a busy main thread distorts round-trip times, with the prober on that thread and in its worker. Each
 * variant probes a path of known delay, with and without a main thread that blocks for 20 ms in every 100 ms.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { percentile, type ProbeSample } from "../src/beacon/quality/statistics.js";
import { ProbeEngine } from "../src/sidecar/probe/probe-engine.js";
import type { ProbeEndpoint, ProbeSettings, ProbeTarget } from "../src/sidecar/probe/probe-settings.js";
import { FAST_PROBING, ProberBench } from "../test/harness/prober-bench.js";
import { trueRoundTripsUs, UdpRelay } from "../test/harness/udp-relay.js";
import { CPeers } from "./c-peers.js";
import { median, type Report, runBench } from "./report.js";

const BLOCK_MS = 20;
const BLOCK_INTERVAL_MS = 100;
/**
 * A relay thread adds this delay in each direction. It is long enough for replies to arrive while the main thread
 * blocks.
 */
const DELAY_MS = 10;
/** The probe interval does not divide `BLOCK_INTERVAL_MS`, so probes arrive at every phase of the blocking. */
const SETTINGS: ProbeSettings = { ...FAST_PROBING, intervalMs: 23 };

type Collect = (target: ProbeTarget, ms: number, signal: AbortSignal) => Promise<ProbeSample[]>;

interface Variant {
  what: string;
  collect: Collect;
  blocked: boolean;
}

const VARIANTS: readonly Variant[] = [
  { what: "on the main thread, free", collect: onMainThread, blocked: false },
  { what: "on the main thread, blocked", collect: onMainThread, blocked: true },
  { what: "in the worker, main thread free", collect: inWorker, blocked: false },
  { what: "in the worker, main thread blocked", collect: inWorker, blocked: true },
];

await runBench({ rounds: 4, seconds: 2 }, measure);

async function measure({ rounds, seconds }: { rounds: number; seconds: number }, signal: AbortSignal): Promise<Report> {
  const peers = new CPeers(signal);
  try {
    const reflector = await peers.reflect("127.0.0.1");
    for (const way of VARIANTS) await runVariant(way, reflector, 500, signal); // This JIT warm-up is not counted.
    const results = VARIANTS.map((): RunResult[] => []);
    for (let round = 0; round < rounds; round++) {
      for (let turn = 0; turn < VARIANTS.length; turn++) {
        const at = (round + turn) % VARIANTS.length;
        results[at]?.push(await runVariant(VARIANTS[at] as Variant, reflector, seconds * 1_000, signal));
      }
    }
    return reportOf(results, rounds, seconds);
  } finally {
    peers.stop();
  }
}

interface RunResult {
  probes: number;
  p50Us: number;
  p99Us: number;
  /** The error is the measured round-trip time minus the relay's actual delay for the same probe. */
  errorP99Us: number;
  discarded: number;
  lost: number;
}

async function runVariant(
  { collect, blocked }: Variant,
  target: ProbeEndpoint,
  ms: number,
  signal: AbortSignal,
): Promise<RunResult> {
  const delay = { delayMs: DELAY_MS };
  const relay = await UdpRelay.start({ target, forward: delay, backward: delay, seed: 1, authenticated: false });
  const blocking = blocked ? setInterval(block, BLOCK_INTERVAL_MS) : undefined;
  const samples = await collect({ id: "r", ...relay.endpoint, reflector: "stateful" }, ms, signal).finally(() =>
    clearInterval(blocking),
  );
  const truth = trueRoundTripsUs(await relay.stop());
  const received = samples.flatMap((sample) => (sample.outcome === "received" ? [sample] : []));
  const rtts = received.map(({ rttUs }) => rttUs).sort((a, b) => a - b);
  const errors = received.map(({ sequence, rttUs }) => rttUs - (truth.get(sequence) ?? NaN)).sort((a, b) => a - b);
  const of = (outcome: ProbeSample["outcome"]) => samples.filter((sample) => sample.outcome === outcome).length;
  return {
    probes: received.length + of("discarded") + of("lost"),
    p50Us: percentile(rtts, 0.5),
    p99Us: percentile(rtts, 0.99),
    errorP99Us: percentile(errors, 0.99),
    discarded: of("discarded"),
    lost: of("lost"),
  };
}

function block(): void {
  const untilMs = performance.now() + BLOCK_MS;
  while (performance.now() < untilMs); // This blocks the event loop, as a long callback does.
}

async function onMainThread(target: ProbeTarget, ms: number, signal: AbortSignal): Promise<ProbeSample[]> {
  const samples: ProbeSample[] = [];
  const engine = new ProbeEngine(SETTINGS, { onSample: ({ sample }) => samples.push(sample), onReport: () => {} });
  await engine.start({ targets: [target], senders: [] });
  try {
    await sleep(ms, undefined, { signal });
  } finally {
    await engine.stop();
  }
  return samples;
}

async function inWorker(target: ProbeTarget, ms: number, signal: AbortSignal): Promise<ProbeSample[]> {
  const { prober, samples } = new ProberBench(SETTINGS);
  await prober.start();
  prober.setPeers({ targets: [target], senders: [] });
  try {
    await sleep(ms, undefined, { signal });
  } finally {
    await prober.stop();
  }
  return samples;
}

function reportOf(results: readonly (readonly RunResult[])[], rounds: number, seconds: number): Report {
  const base = median((results[0] as RunResult[]).map(({ p50Us }) => p50Us));
  return {
    title: "A blocked main thread",
    method:
      `Method: ${String(rounds)} rounds of ${String(seconds)} s each way, in turns, one probe every ${String(SETTINGS.intervalMs)} ms to a C reflector behind a relay that holds\n` +
      `packets ${String(DELAY_MS)} ms each way. Blocked: the main thread spins for ${String(BLOCK_MS)} ms every ${String(BLOCK_INTERVAL_MS)} ms. Discarded: answered, but read just after a\n` +
      "stall of the reading thread, so without a round trip. Error: the round trip less what the relay took for the same probe.\n" +
      "Times are medians of the rounds, probes are counted over all rounds; the ratio is of p50 to the first row.",
    columns: [
      { key: "what", heading: "Probing" },
      { key: "p50Us", heading: "p50 µs" },
      { key: "p99Us", heading: "p99 µs" },
      { key: "errorP99Us", heading: "Error p99 µs" },
      { key: "ratio", heading: "Ratio", digits: 3 },
      { key: "probes", heading: "Probes" },
      { key: "discarded", heading: "Discarded" },
      { key: "lost", heading: "Lost" },
    ],
    rows: results.map((runs, at) => {
      const mid = (key: keyof RunResult) => median(runs.map((run) => run[key]));
      const sum = (key: keyof RunResult) => runs.reduce((total, run) => total + run[key], 0);
      return {
        what: (VARIANTS[at] as Variant).what,
        p50Us: mid("p50Us"),
        p99Us: mid("p99Us"),
        errorP99Us: mid("errorP99Us"),
        ratio: mid("p50Us") / base,
        probes: sum("probes"),
        discarded: sum("discarded"),
        lost: sum("lost"),
      };
    }),
  };
}
