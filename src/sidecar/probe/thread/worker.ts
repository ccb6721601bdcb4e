/**
 * Runs a ProbeEngine in the prober's worker thread. Waking the main thread is costly, so samples are batched until the
 * next report. Samples that change a peer's reachability are sent at once: a lost probe, the reply after it, and a
 * session's first sample.
 */
import { parentPort, workerData } from "node:worker_threads";
import type { ProbeSample } from "../../../beacon/quality/statistics.js";
import { ping } from "./ping.js";
import { ProbeEngine } from "./probe-engine.js";
import type { TargetSample } from "./probe-report.js";
import type { FromWorker, ToWorker, WorkerStart } from "./prober-messages.js";
import { raiseThreadPriority } from "../stamp/thread-priority.js";

const port = parentPort;
if (port === null) throw new Error("this module runs as a worker");
const post = (message: FromWorker): void => port.postMessage(message);

const batch: TargetSample[] = [];
/** The IDs of the targets whose last probe was lost. The set is cleared when the peers change. */
const targetsWithLostProbe = new Set<string>();
const flush = (): void => {
  if (batch.length > 0) post({ type: "samples", samples: batch.splice(0) });
};

// The thread gets priority, because a reply that waits for the CPU can miss its timeout.
raiseThreadPriority();

const { settings, ...peers } = workerData as WorkerStart;
const engine = new ProbeEngine(settings, {
  onSample: (of) => {
    batch.push(of);
    const { outcome, sequence } = of.sample;
    if (outcome === "lost") targetsWithLostProbe.add(of.id);
    if (outcome === "lost" || targetsWithLostProbe.delete(of.id) || sequence === 0) flush();
  },
  onReport: (report) => {
    flush();
    post({ type: "report", report });
  },
});

let onDemandRun: { end: AbortController; engine?: Pick<ProbeEngine, "pause"> } | undefined;

/**
 * Runs an on-demand ping or scan. It never rejects, because one host that cannot be probed must not stop all probing.
 */
async function runOnDemand(request: Extract<ToWorker, { type: "ping" | "scan" }>): Promise<void> {
  const run: typeof onDemandRun = (onDemandRun = { end: new AbortController() });
  try {
    const onSample = (sample: ProbeSample): void => post({ type: "ping-sample", sample });
    const result =
      request.type === "scan"
        ? await engine.scan(request.target, run.end.signal)
        : await ping(request.options, onSample, run.end.signal, (started) => (run.engine = started));
    post({ type: "pinged", result });
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    post({ type: "ping-failed", code: code ?? "UNKNOWN", message });
  }
  onDemandRun = undefined;
}

async function handle(message: ToWorker): Promise<void> {
  if (message.type === "peers") {
    targetsWithLostProbe.clear();
    return engine.setPeers(message.peers);
  }
  if (message.type === "ping" || message.type === "scan") return void runOnDemand(message);
  if (message.type === "end-ping") return onDemandRun?.end.abort();
  if (message.type === "pause") {
    onDemandRun?.engine?.pause(message.forMs);
    return engine.pause(message.forMs);
  }
  onDemandRun?.end.abort();
  await engine.stop();
  flush();
  post({ type: "report", report: engine.report() });
  port?.close();
}

async function fail(error: unknown): Promise<void> {
  const { code, message } = error as NodeJS.ErrnoException;
  post({ type: "failed", code: code ?? "UNKNOWN", message });
  await engine.stop();
  port?.close();
}

// Messages are handled one at a time, and only after the start, because each may open or close sockets.
let messageQueue = engine
  .start(peers)
  .then((listening) => post({ type: "ready", listening }))
  .catch(fail);
port.on("message", (message: ToWorker) => {
  messageQueue = messageQueue.then(() => handle(message)).catch(fail);
});
