/**
 * Measures how many heartbeats a second one federation server sustains. `hypercore beacon serve` runs with a real
 * Consul agent as its store. Members, each with its own key and connection, raise their rate until the responses fall
 * behind. The baselines are bare signature verifications (a heartbeat needs two) and a gRPC server that ignores the
 * same messages. It reads /proc, so it runs only on Linux.
 */
import { type ChildProcess, fork } from "node:child_process";
import { createPublicKey, sign, verify } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { ALLOW_LIST, allowListDocument } from "../src/beacon/trust/allow-list.js";
import { verifyStatement, signRecord } from "../src/beacon/records/envelope.js";
import { type LocalCluster, startLocalCluster } from "../src/dev/local-cluster.js";
import { createProgress } from "../src/dev/progress.js";
import { waitFor } from "../src/dev/agents/readiness.js";
import { startCli } from "../test/harness/built-cli.js";
import { identity } from "../test/harness/records.js";
import { Members } from "./heartbeat-members.js";
import { clockTicksPerSecond, cpuTicks, memory } from "./proc.js";
import { median, type Report, runBench } from "./report.js";

/** This shift avoids the ports of `hypercore dev` (shift 0) and of the tests (shift 5). */
const PORT_SHIFT = 15;
const OPERATOR = identity(77);
/** The server accepts 50 new calls a second from one client, after a burst of 100. */
const STREAM_OPENS_PER_S = 45;
/** The server accepts 5 heartbeats a second on one stream. */
const MAX_PER_STREAM_PER_S = 4.5;
const RAMP_FACTOR = 1.5;
/** The search bisects this often between the highest sustained rate and the lowest rate that failed. */
const BISECTION_STEPS = 2;
const MIN_ANSWERED_SHARE = 0.97;
/** No step of the ramp begins after this time. */
const MAX_RAMP_MS = 90_000;
const WARM_UP_PER_S = 200;

interface LoadStep {
  what: string;
  offeredPerS: number;
  answeredPerS: number;
  p50Ms: number;
  p99Ms: number;
  cpuPercent: number;
  /** This is the server's CPU time for one heartbeat. */
  cpuUs: number;
  rssMb: number;
  clientPercent: number;
  sealUs: number;
  /** The server ended this many streams. */
  ended: number;
  held: boolean;
}

class LoadTest {
  readonly #ticksPerS = clockTicksPerSecond();

  constructor(
    readonly members: Members,
    private readonly limitMs: number,
    private readonly seconds: number,
    private readonly signal: AbortSignal,
  ) {}

  async step(what: string, perS: number, pid: number): Promise<LoadStep> {
    const sample = () => ({ ticks: cpuTicks(pid), client: process.cpuUsage() });
    const { elapsedS, offered, answered, latenciesMs, before, after, sealUs } = await this.members.runSpan(
      perS,
      this.seconds,
      sample,
      this.signal,
    );
    const sorted = [...latenciesMs].sort((a, b) => a - b);
    const quantile = (q: number) => sorted[Math.min(sorted.length - 1, Math.floor(q * sorted.length))] ?? Number.NaN;
    const cpuS = (after.ticks - before.ticks) / this.#ticksPerS;
    const clientUs = after.client.user + after.client.system - before.client.user - before.client.system;
    return {
      what,
      sealUs,
      ended: this.members.ended.length,
      offeredPerS: offered / elapsedS,
      answeredPerS: answered / elapsedS,
      p50Ms: quantile(0.5),
      p99Ms: quantile(0.99),
      cpuPercent: (100 * cpuS) / elapsedS,
      cpuUs: (1e6 * cpuS) / answered,
      rssMb: memory(pid).rssMb,
      clientPercent: clientUs / elapsedS / 1e4,
      held:
        answered >= MIN_ANSWERED_SHARE * offered && quantile(0.99) <= this.limitMs && this.members.ended.length === 0,
    };
  }

  /** Raises the rate until the server cannot sustain it, then bisects between the last two rates. */
  async ramp(address: string, from: number, maxPerS: number, pid: number): Promise<LoadStep[]> {
    const steps: LoadStep[] = [];
    const untilMs = performance.now() + MAX_RAMP_MS;
    let low = 0;
    let high = Number.POSITIVE_INFINITY;
    let refined = 0;
    for (let perS = from; performance.now() < untilMs && refined <= BISECTION_STEPS;) {
      let step = await this.#stepAndLog(address, perS, pid);
      if (!step.held && performance.now() < untilMs) {
        // Another process on this machine may have caused the failure.
        const retry = await this.#stepAndLog(address, perS, pid);
        if (retry.held || retry.p99Ms < step.p99Ms) step = retry;
      }
      steps.push(step);
      if (step.held) low = perS;
      else high = perS;
      if (high < Number.POSITIVE_INFINITY) refined += 1;
      if (low === 0 || low === maxPerS) break;
      perS = Math.round(
        high < Number.POSITIVE_INFINITY ? Math.sqrt(low * high) : Math.min(maxPerS, perS * RAMP_FACTOR),
      );
    }
    return steps.sort((a, b) => a.offeredPerS - b.offeredPerS);
  }

  async #stepAndLog(address: string, perS: number, pid: number): Promise<LoadStep> {
    const step = await this.step("network", perS, pid);
    const [ended, why] = [this.members.ended.length, this.members.ended[0] ?? ""];
    console.error(
      `${step.offeredPerS.toFixed(0)} offered, ${step.answeredPerS.toFixed(0)} answered, p99 ${step.p99Ms.toFixed(1)} ms, ${String(ended)} streams ended ${why}`,
    );
    if (ended > 0) await this.members.open(address, STREAM_OPENS_PER_S, this.signal);
    return step;
  }
}

/** Writes a signed allow list of the members, as `hypercore trust allow` does. */
function writeList(path: string, members: Members): void {
  const list = signRecord(
    ALLOW_LIST,
    { datacenter: "dc2", serial: 1, issuedAtMs: Date.now(), nodes: members.allowed },
    OPERATOR,
  );
  const opened = verifyStatement(ALLOW_LIST, list);
  if (!opened.ok) throw new Error(opened.detail);
  writeFileSync(path, allowListDocument(opened.signed));
}

/** Starts the federation server on the node's sidecar ports, which are free because the node runs no sidecar. */
async function startNetwork(
  { folder, nodes: [node] }: LocalCluster,
  members: Members,
  signal: AbortSignal,
): Promise<{ network: ChildProcess; address: string }> {
  if (node === undefined) throw new Error("a cluster without nodes");
  const [address, http, list] = [
    `${node.address}:${String(node.ports.sidecarGrpc)}`,
    `${node.address}:${String(node.ports.sidecarHttp)}`,
    join(folder, "dc2.list"),
  ];
  writeList(list, members);
  const network = startCli(
    [
      "beacon",
      "serve",
      `--state-dir=${join(folder, "network")}`,
      `--admit=${list}`,
      `--operator-key=${Buffer.from(OPERATOR.publicKey).toString("hex")}`,
      `--grpc-bind-addr=${address}`,
      `--http-bind-addr=${http}`,
    ],
    { CONSUL_HTTP_ADDR: node.consul.httpAddr },
  );
  network.stdout?.resume();
  network.stderr?.pipe(process.stderr);
  try {
    await waitFor(
      "the network has its store",
      async () => {
        const { consul } = (await (await fetch(`http://${http}/readyz`)).json()) as { consul: string };
        return consul === "connected" ? true : undefined;
      },
      { timeoutMs: 30_000, signal },
    );
  } catch (error) {
    await end(network);
    throw error;
  }
  return { network, address };
}

async function end(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return;
  child.kill("SIGTERM");
  await once(child, "exit");
}

/** Returns the CPU time of one signature verification, over about as many bytes as a beacon or an attestation has. */
function bareVerifyUs(): number {
  const verifier = createPublicKey(OPERATOR.privateKey);
  const message = Buffer.alloc(200, 7);
  const signature = sign(null, message, OPERATOR.privateKey);
  const from = process.cpuUsage();
  for (let i = 0; i < 1_000; i++)
    if (!verify(null, message, verifier, signature)) throw new Error("a sound signature was refused");
  const { user, system } = process.cpuUsage(from);
  return (user + system) / 1_000;
}

await runBench(
  { members: 600, seconds: 10, from: 500, "limit-ms": 500 },
  async ({ members: count, seconds, from, "limit-ms": limitMs }, signal): Promise<Report> => {
    const members = new Members(count, "dc2");
    const trial = new LoadTest(members, limitMs, seconds, signal);
    const bareUs = [bareVerifyUs(), bareVerifyUs(), bareVerifyUs(), bareVerifyUs()];
    const cluster = await startLocalCluster({
      nodes: 1,
      sidecars: false,
      firstShift: PORT_SHIFT,
      folderPrefix: "hypercore-bench",
      env: process.env,
      progress: createProgress(),
      signal,
    });
    let steps: LoadStep[];
    try {
      const { network, address } = await startNetwork(cluster, members, signal);
      try {
        await members.open(address, STREAM_OPENS_PER_S, signal);
        // This warm-up lets the server check each key once.
        await members.runSpan(WARM_UP_PER_S, Math.ceil(count / WARM_UP_PER_S), () => null, signal);
        steps = await trial.ramp(address, from, count * MAX_PER_STREAM_PER_S, network.pid ?? 0);
      } finally {
        members.close();
        await end(network);
      }
    } finally {
      await cluster.stop();
    }
    const best = steps.findLast(({ held }) => held);
    const echo = fork(new URL("./heartbeat-echo.js", import.meta.url), { signal });
    try {
      const [port] = (await once(echo, "message")) as [number];
      await members.open(`127.0.0.1:${String(port)}`, 10 * STREAM_OPENS_PER_S, signal);
      await members.runSpan(WARM_UP_PER_S, 1, () => null, signal);
      steps.push(await trial.step("empty gRPC echo", Math.round(best?.offeredPerS ?? from), echo.pid ?? 0));
    } finally {
      members.close();
      echo.kill();
    }
    bareUs.push(bareVerifyUs(), bareVerifyUs(), bareVerifyUs(), bareVerifyUs(), bareVerifyUs());
    return reportOf(steps, best, median(bareUs), { count, seconds, limitMs });
  },
);

function reportOf(
  steps: readonly LoadStep[],
  best: LoadStep | undefined,
  bareUs: number,
  { count, seconds, limitMs }: { count: number; seconds: number; limitMs: number },
): Report {
  const sealUs = median(steps.map((step) => step.sealUs));
  return {
    title: "Heartbeats of a federation",
    method:
      `Method: ${String(count)} members, a key, a connection and a stream each, in one process, to one server over loopback in plain text; a Consul agent\n` +
      `is its store. Each rate for ${String(seconds)} s after one that is not counted, statements at an even pace. Sealed before, over the nonce of the member's\n` +
      `last answer (it holds for a minute): ${sealUs.toFixed(0)} µs of the client's processor time a statement, not in the figures; its CPU is what writing and\n` +
      `reading cost it. Latency: from the write of a statement to its answer. Held: at least ${String(100 * MIN_ANSWERED_SHARE)} % answered meanwhile, p99 within ${String(limitMs)} ms,\n` +
      "no stream ended by the server; a rate that is not is tried once more, and the better one counts. The ratio is the server's processor\n" +
      `time a heartbeat, with all else that it did meanwhile, to two bare verifications of node:crypto: ${bareUs.toFixed(0)} µs each, ${(1e6 / bareUs).toFixed(0)} a second\n` +
      `on one core. Of them alone ${(5e5 / bareUs).toFixed(0)} heartbeats a second would be possible; held were ` +
      `${best === undefined ? "none" : `${best.answeredPerS.toFixed(0)}, as many as ${(5 * best.answeredPerS).toFixed(0)} nodes state with the default beat of 5 s`}.`,
    columns: [
      { key: "what", heading: "Server" },
      { key: "offeredPerS", heading: "Offered/s" },
      { key: "answeredPerS", heading: "Answered/s" },
      { key: "p50Ms", heading: "p50 ms", digits: 1 },
      { key: "p99Ms", heading: "p99 ms", digits: 1 },
      { key: "cpuPercent", heading: "CPU %" },
      { key: "rssMb", heading: "RSS MB" },
      { key: "clientPercent", heading: "Client CPU %" },
      { key: "cpuUs", heading: "µs each" },
      { key: "ratio", heading: "Ratio", digits: 2 },
      { key: "ended", heading: "Ended" },
      { key: "held", heading: "Held" },
    ],
    rows: steps.map((step) => ({ ...step, ratio: step.cpuUs / (2 * bareUs), held: step.held ? "yes" : "no" })),
  };
}
