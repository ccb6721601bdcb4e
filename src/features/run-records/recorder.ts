/**
 * Samples this node's Nomad allocations at every --proof-interval and appends to their run logs. If one log cannot be
 * continued, that allocation is skipped and the others are still recorded.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import type { Logger } from "pino";
import type { Indexed } from "../../agents/nomad/call.js";
import { type MarkedTraffic, toProofReference } from "../../beacon/proofs/proof-record.js";
import type { ProofReference, Traffic } from "../../beacon/records/record.js";
import type { NodeAllocation, NomadApi } from "../../agents/nomad/api.js";
import { every } from "../../runtime/loops.js";
import { errorMessage } from "../../runtime/error-message.js";
import { decisionKey } from "../../policy/decision/decision-document.js";
import type { Clock } from "../../runtime/clock.js";
import type { ConsulApi } from "../../agents/consul/api.js";
import type { Self } from "../../sidecar/self/self.js";
import type { LeftOutItems } from "../../sidecar/self/left-out.js";
import type { RunRecordMetrics } from "./metrics.js";
import type { RunLog, SeriesDirectory } from "../signed-series.js";
import { AllocationChain, type SignerWithBeacon } from "./allocation-chain.js";
import { toAllocationRun } from "./allocation-run.js";
import type { RootPublisher } from "./root-publisher.js";
import { parseSignedDocument } from "../../beacon/records/consul-documents.js";

export interface RunRecorderDeps {
  sampleIntervalMs: number;
  runLogs: SeriesDirectory<RunLog>;
  rootPublisher: Pick<RootPublisher, "setNewest" | "remove" | "publishIfDue">;
  /**
   * Returns the traffic since this process started, keyed by allocation ID. The map is empty if traffic is not counted.
   * Must not reject.
   */
  traffic: (signal: AbortSignal, listed?: Indexed<NodeAllocation[]>) => Promise<ReadonlyMap<string, MarkedTraffic>>;
  self: Pick<Self, "signing" | "newest" | "nomadNode" | "isOwnKey">;
  nomad: Pick<NomadApi, "allocations" | "usage">;
  consul: Pick<ConsulApi, "kvGet" | "kvList">;
  leftOut: Pick<LeftOutItems, "add" | "remove">;
  metrics: Pick<RunRecordMetrics, "runRecordWriteTime">;
  clock: Pick<Clock, "nowMs" | "monoMs" | "sleep">;
  logger: Pick<Logger, "error">;
}

export class RunRecorder {
  readonly #chains = new Map<string, AllocationChain>();
  /** The last record of each ended allocation, which takes far less memory than its chain. */
  readonly #lastRecords = new Map<string, ProofReference>();
  /** The last logged error that affected all allocations. The same error is not logged twice in a row. */
  #lastLoggedError: string | undefined;
  /** Each allocation's traffic total at its previous sample, keyed by allocation ID. */
  readonly #sampledTraffic = new Map<string, Traffic>();
  /** The loop has sampled without a break since this Unix time. A later gap is therefore not the sidecar's. */
  #watchedSinceMs: number | undefined;

  constructor(private readonly deps: RunRecorderDeps) {}

  /** Samples until the signal aborts, then signs the remaining samples and traffic. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock } = this.deps;
    await every(clock, this.deps.sampleIntervalMs, async () => {
      const signing = this.#currentSigner;
      this.#watchedSinceMs = signing === undefined ? undefined : (this.#watchedSinceMs ?? clock.nowMs());
      if (signing === undefined) return;
      await this.#sampleAll(signal).catch((error: unknown) => this.#logErrorOnce(error, signal));
      await this.deps.rootPublisher.publishIfDue(signing, signal);
    })(signal);
    // Only the meter is asked again, because Nomad refuses the identity of an allocation that is stopping.
    const totals = await this.deps.traffic(new AbortController().signal);
    const signing = this.#currentSigner;
    if (signing === undefined) return;
    for (const [allocation, chain] of this.#chains) {
      const traffic = this.#takeTraffic(allocation, chain, totals.get(allocation));
      await this.#isolateFailure(allocation, () =>
        this.#updateChain(allocation, chain, () => chain.flush(clock.nowMs(), signing, traffic)),
      );
    }
  }

  get #currentSigner(): SignerWithBeacon | undefined {
    const { signing, newest } = this.deps.self;
    return signing && newest && { ...signing, beacon: newest.beacon };
  }

  /** Returns a reference to the newest run record of a local allocation, or undefined if it has none. */
  newestRecordOf(allocation: string): ProofReference | undefined {
    const newest = this.#chains.get(allocation)?.newest;
    return newest === undefined ? this.#lastRecords.get(allocation) : toProofReference(newest);
  }

  async #sampleAll(signal: AbortSignal): Promise<void> {
    const nodeId = this.deps.self.nomadNode;
    if (nodeId === undefined) return;
    const response = await this.deps.nomad.allocations(nodeId, { signal });
    const allocations = response.value;
    this.#lastLoggedError = undefined;
    const traffic = await this.deps.traffic(signal, response);
    for (const one of allocations.filter(({ id }) => !this.#lastRecords.has(id))) {
      if (signal.aborted) return;
      await this.#isolateFailure(one.id, () => this.#sampleAllocation(one, traffic.get(one.id), signal));
      this.#releaseIfEnded(one.id);
      // The first sample can read or write thousands of logs, which must not hold up the other loops.
      await nextTurn();
    }
    const listed = new Set(allocations.map(({ id }) => id));
    for (const known of [this.#chains, this.#lastRecords])
      for (const allocation of known.keys()) if (!listed.has(allocation)) known.delete(allocation);
    // A restarting Nomad server can omit an allocation for a moment, whose total must not be recorded twice.
    for (const allocation of this.#sampledTraffic.keys())
      if (!traffic.has(allocation)) this.#sampledTraffic.delete(allocation);
    // A run log is kept while Nomad lists its allocation. Otherwise a second log would start and contradict the first.
    for (const old of this.deps.runLogs.prune((allocation) => listed.has(allocation)))
      this.deps.rootPublisher.remove(old);
  }

  #releaseIfEnded(allocation: string): void {
    const chain = this.#chains.get(allocation);
    if (chain?.newest === undefined || !chain.ended) return;
    this.#lastRecords.set(allocation, toProofReference(chain.newest));
    this.#chains.delete(allocation);
  }

  async #sampleAllocation(
    listed: NodeAllocation,
    counted: MarkedTraffic | undefined,
    signal: AbortSignal,
  ): Promise<void> {
    const { nomad, consul } = this.deps;
    const run = toAllocationRun(listed);
    if (run === undefined) return;
    const { allocation } = run;
    const chain = this.#getOrLoadChain(allocation);
    if (chain.ended) return;
    // If Nomad reports no usage, the next sample or the allocation's end can record this time as a gap.
    const usage =
      run.clientStatus === "running" ? await nomad.usage(allocation, { signal }).catch(() => undefined) : undefined;
    if (run.decisionId !== undefined && !chain.hasDecision) {
      // If Consul does not respond, the next sample tries again.
      const stored = await consul.kvGet(decisionKey(run.decisionId), { signal }).catch(() => undefined);
      const decision = stored?.value && parseSignedDocument(stored.value.value);
      if (decision) chain.setDecision(decision.sealed);
    }
    const signing = this.#currentSigner; // the key can have changed during the requests above
    if (signing === undefined || signal.aborted) return;
    const traffic = this.#takeTraffic(allocation, chain, counted);
    this.#updateChain(allocation, chain, () => chain.addSample(run, usage, this.deps.clock.nowMs(), signing, traffic));
  }

  /** Returns the traffic since the allocation's last sample, and gives the chain its marks. */
  #takeTraffic(allocation: string, chain: AllocationChain, total: MarkedTraffic | undefined): Traffic | undefined {
    if (total === undefined) return undefined;
    const traffic = trafficSince(this.#sampledTraffic.get(allocation), total);
    this.#sampledTraffic.set(allocation, total);
    chain.markTraffic(total);
    return traffic;
  }

  /**
   * Returns the allocation's hash chain of run records, loading it on first use. Throws if the log on disk cannot be
   * continued.
   */
  #getOrLoadChain(allocation: string): AllocationChain {
    const { sampleIntervalMs, runLogs, self } = this.deps;
    const chain =
      this.#chains.get(allocation) ??
      new AllocationChain(
        sampleIntervalMs,
        runLogs.read(allocation),
        self,
        (stored) => runLogs.write(allocation, stored),
        this.#watchedSinceMs,
      );
    this.#chains.set(allocation, chain);
    return chain;
  }

  /**
   * Runs `change` on the allocation's hash chain. If that signs a run record, the metrics and the Merkle root are
   * updated.
   */
  #updateChain(allocation: string, chain: AllocationChain, change: () => void): void {
    const { metrics, clock } = this.deps;
    const [before, startedMs] = [chain.newest, clock.monoMs()];
    change();
    if (chain.newest !== before) {
      metrics.runRecordWriteTime.observe((clock.monoMs() - startedMs) / 1_000);
      this.deps.leftOut.remove("run-records", `allocation ${allocation}`);
    }
    if (chain.newest !== undefined) this.deps.rootPublisher.setNewest(allocation, chain.newest.hash);
  }

  /** Confines a failure of `act` to this allocation, whose file is then read again at the next sample. */
  async #isolateFailure(allocation: string, act: () => Promise<void> | void): Promise<void> {
    try {
      await act();
    } catch (error) {
      this.#chains.delete(allocation);
      this.deps.leftOut.add("run-records", `allocation ${allocation}`, error);
    }
  }

  #logErrorOnce(error: unknown, signal: AbortSignal): void {
    const reason = errorMessage(error);
    if (signal.aborted || this.#lastLoggedError === reason) return;
    this.#lastLoggedError = reason;
    this.deps.logger.error({ reason }, "could not write run records");
  }
}

function trafficSince(before: Traffic | undefined, now: Traffic): Traffic {
  return {
    bytesIn: now.bytesIn - (before?.bytesIn ?? 0),
    bytesOut: now.bytesOut - (before?.bytesOut ?? 0),
    meteredMs: now.meteredMs - (before?.meteredMs ?? 0),
  };
}
