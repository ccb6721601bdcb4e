/**
 * Controls the probe worker from the main thread, and holds what it has measured. A worker that dies is restarted with
 * backoff, with the same settings and peers.
 */
import { isDeepStrictEqual } from "node:util";
import { Worker } from "node:worker_threads";
import type { ProbeSample } from "../../../beacon/quality/statistics.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { Backoff } from "../../../runtime/limits/backoff.js";
import { ReachHistory } from "./reach-history.js";
import type { PingOptions, PingResult } from "./ping.js";
import type { ProbePeers } from "./probe-engine.js";
import type { ProbeReport, TargetSample } from "./probe-report.js";
import type { FromWorker, ToWorker, WorkerStart } from "./prober-messages.js";
import type { ProbeEndpoint, ProbeSettings } from "../probe-settings.js";
import type { ScanFigures } from "../scan/on-demand-scan.js";
import type { ScanTarget } from "../scan/scan-network.js";

export interface ProberEvents {
  /** Receives the probe samples in small batches, in order of arrival. */
  onSamples(samples: readonly TargetSample[]): void;
  onReport(report: ProbeReport): void;
  /** Reports that the worker has died and restarts in `respawnMs`. Its sessions, windows and counters are reset. */
  onCrash(error: Error, respawnMs: number): void;
}

/** A failure of the probe worker. If a socket failed, `code` is the system's error code (EADDRINUSE, EACCES, …). */
export class ProberError extends Error {
  override readonly name = "ProberError";

  constructor(
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

interface OnDemandRun {
  onSample: (sample: ProbeSample) => void;
  done: (result: PingResult | ScanFigures) => void;
  failed: (error: Error) => void;
}

/** A worker that has not exited this long after a stop request is terminated. */
const STOP_TIMEOUT_MS = 2000;

/**
 * The life cycle of the probe worker. An `active` worker is starting or running, and is restarted after a `backoff` if
 * it exits. The exception is a worker that fails during `start`, which leaves the prober `stopped`.
 */
type WorkerState =
  | { name: "stopped" }
  | { name: "active" | "stopping"; worker: Worker }
  | { name: "backoff"; timer: NodeJS.Timeout };

export class Prober {
  /** The latest report. It is undefined before the first one, and after a crash until the new worker reports. */
  report: ProbeReport | undefined;
  readonly reach = new ReachHistory();
  /** The addresses on which the reflector listens. The list is empty while no worker runs. */
  endpoints: readonly ProbeEndpoint[] = [];
  readonly #backoff = new Backoff(Math.random, { initialMs: 500, maxMs: 30_000 });
  #peers: ProbePeers = { targets: [], senders: [] };
  #state: WorkerState = { name: "stopped" };
  #onDemandRun: OnDemandRun | undefined;

  constructor(
    private settings: ProbeSettings,
    private readonly events: ProberEvents,
  ) {}

  /**
   * Resolves when the worker has bound its sockets. If that fails, it rejects with ProberError and leaves nothing
   * running.
   */
  async start(at: Partial<Pick<ProbeSettings, "listen" | "source">> = {}): Promise<readonly ProbeEndpoint[]> {
    this.settings = { ...this.settings, ...at };
    await new Promise<void>((resolve, reject) => this.#spawn(resolve, reject));
    this.reach.retainTargets(new Set());
    return this.endpoints;
  }

  /** Stops the worker, which delivers its last samples and a final report before this resolves. */
  async stop(): Promise<void> {
    const state = this.#state;
    if (state.name === "backoff") clearTimeout(state.timer);
    if (!("worker" in state)) {
      this.#state = { name: "stopped" };
      return;
    }
    const { worker } = state;
    this.#state = { name: "stopping", worker };
    const deadline = setTimeout(() => void worker.terminate(), STOP_TIMEOUT_MS);
    this.#post({ type: "stop" });
    await new Promise((resolve) => worker.once("exit", resolve));
    clearTimeout(deadline);
  }

  setPeers(peers: ProbePeers): void {
    // The history of removed targets is dropped even if the peers are unchanged, because a target's last samples can
    // arrive after its removal.
    this.reach.retainTargets(new Set(peers.targets.map(({ id }) => id)));
    if (isDeepStrictEqual(peers, this.#peers)) return;
    this.#peers = peers;
    this.#post({ type: "peers", peers });
  }

  /** Suspends probes and scans, so that a bandwidth test does not distort them. */
  pause(forMs: number): void {
    this.#post({ type: "pause", forMs });
  }

  /**
   * Probes one additional host in the worker. Rejects with ProberError if the host cannot be probed, another run is
   * active, or no worker runs.
   */
  ping(options: PingOptions, onSample: (sample: ProbeSample) => void, signal: AbortSignal): Promise<PingResult> {
    const { source, sourcePorts } = this.settings;
    return this.#runOnDemand(
      { type: "ping", options: omitUndefined({ source, sourcePorts, ...options }) },
      onSample,
      signal,
    );
  }

  /**
   * Runs a full scan of one host immediately. It cannot run beside a `ping`, and rejects in the same cases as `ping`.
   */
  scan(target: ScanTarget, signal: AbortSignal): Promise<ScanFigures> {
    return this.#runOnDemand({ type: "scan", target }, () => {}, signal);
  }

  async #runOnDemand<R extends PingResult | ScanFigures>(
    request: ToWorker,
    onSample: OnDemandRun["onSample"],
    signal: AbortSignal,
  ): Promise<R> {
    const isAway = this.endpoints.length === 0;
    if (isAway || this.#onDemandRun !== undefined)
      throw new ProberError("BUSY", "the prober cannot probe another node now");
    const end = (): void => this.#post({ type: "end-ping" });
    try {
      return await new Promise<R>((done, failed) => {
        this.#onDemandRun = { onSample, done: (result) => done(result as R), failed };
        this.#post(request);
        signal.addEventListener("abort", end, { once: true });
        if (signal.aborted) end();
      });
    } finally {
      signal.removeEventListener("abort", end);
      this.#onDemandRun = undefined;
    }
  }

  #post(message: ToWorker): void {
    if ("worker" in this.#state) this.#state.worker.postMessage(message);
  }

  #spawn(onReady?: () => void, onFirstFailure?: (error: Error) => void): void {
    const workerData: WorkerStart = { settings: this.settings, ...this.#peers };
    const worker = new Worker(new URL("./worker.js", import.meta.url), { workerData });
    this.#state = { name: "active", worker };
    let isReady = false;
    let failure: Error | undefined;
    worker.on("message", (message: FromWorker) => {
      if (message.type === "ready") {
        isReady = true;
        this.endpoints = message.listening;
        onReady?.();
      } else if (message.type === "samples") {
        this.reach.add(message.samples);
        this.events.onSamples(message.samples);
      } else if (message.type === "report") {
        this.#backoff.reset(); // A worker that lives long enough to report is healthy.
        this.report = message.report;
        for (const { id, scan } of message.report.outgoing) this.reach.setOtherFlow(id, scan?.otherFlowWorkedAtMs);
        this.events.onReport(message.report);
      } else if (message.type === "ping-sample") this.#onDemandRun?.onSample(message.sample);
      else if (message.type === "pinged") this.#onDemandRun?.done(message.result);
      else {
        const error = new ProberError(message.code, message.message);
        if (message.type === "ping-failed") this.#onDemandRun?.failed(error);
        else failure = error;
      }
    });
    worker.on("error", (error: Error) => (failure = error));
    worker.on("exit", (code) => {
      const wasActive = this.#state.name === "active";
      this.#state = { name: "stopped" };
      this.endpoints = [];
      const error = failure ?? new ProberError("EXITED", `the probe worker ended with code ${code}`);
      this.#onDemandRun?.failed(error);
      if (!isReady && onFirstFailure !== undefined) onFirstFailure(error);
      else if (wasActive) this.#spawnLater(error);
    });
  }

  #spawnLater(error: Error): void {
    this.report = undefined; // The worker's windows are lost, so links are unmeasured until the new one reports.
    this.reach.retainTargets(new Set());
    const waitMs = this.#backoff.next();
    this.#state = { name: "backoff", timer: setTimeout(() => this.#spawn(), waitMs) };
    this.events.onCrash(error, waitMs);
  }
}
