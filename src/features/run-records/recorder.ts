/**
 * Samples this node's Nomad allocations at every --proof-interval and appends to their run logs. If one log cannot be
 * continued, that allocation is skipped and the others are still recorded.
 */
import { referenceTo } from "../../beacon/proofs/proof-record.js";
import type { ProofReference, Traffic } from "../../beacon/records/record.js";
import type { NodeAllocation } from "../../agents/nomad/api.js";
import { every } from "../../runtime/loops.js";
import { sealedDecisionIn } from "../../policy/decision/decision-document.js";
import { storedIn } from "../placement/choose/stored-records.js";
import type { RunRecordsContext } from "./context.js";
import { RUN_LOGS, type RunLog, SeriesFolder } from "./signed-series.js";
import { AllocationChain, type Signing } from "./allocation-chain.js";
import { runOf } from "./allocation-run.js";
import { RootPublisher } from "./root-publisher.js";

export class ProofRecorder {
  readonly #folder: SeriesFolder<RunLog>;
  readonly #root: RootPublisher;
  readonly #chains = new Map<string, AllocationChain>();
  /** This is the last logged error that affected all allocations. The same error is not logged twice in a row. */
  #logged: string | undefined;
  /** The map holds each allocation's traffic total at its previous sample, keyed by allocation ID. */
  readonly #carried = new Map<string, Traffic>();

  /** Throws StateError if the directory of run logs cannot be read. */
  constructor(
    private readonly shared: RunRecordsContext,
    /** By allocation, since this process started. Empty if nothing is counted. Never rejects. */
    private readonly traffic: (signal: AbortSignal) => Promise<ReadonlyMap<string, Traffic>>,
  ) {
    this.#folder = new SeriesFolder(shared.settings.stateDir, RUN_LOGS);
    this.#root = new RootPublisher(shared, this.#folder);
  }

  /** Samples until the signal aborts, then signs the remaining samples. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock } = this.shared.runtime;
    await every(clock, this.shared.settings.proofIntervalMs, async () => {
      const signing = this.#signing;
      if (signing === undefined) return;
      await this.#look(signal).catch((error: unknown) => this.#log(error, signal));
      await this.#root.offer(signing, signal);
    })(signal);
    const signing = this.#signing;
    if (signing !== undefined)
      for (const [allocation, chain] of this.#chains)
        await this.#alone(allocation, () => this.#change(allocation, chain, () => chain.flush(clock.nowMs(), signing)));
  }

  get #signing(): Signing | undefined {
    const { signing, newest } = this.shared.self;
    return signing && newest && { ...signing, beacon: newest.beacon };
  }

  /** Returns a reference to the newest run record of a local allocation, or undefined if it has none. */
  proofOf(allocation: string): ProofReference | undefined {
    const newest = this.#chains.get(allocation)?.newest;
    return newest === undefined ? undefined : referenceTo(newest);
  }

  async #look(signal: AbortSignal): Promise<void> {
    const nodeId = this.shared.self.nomadNode;
    if (nodeId === undefined) return;
    const { value: allocations } = await this.shared.agents.nomad.allocations(nodeId, { signal });
    this.#logged = undefined;
    const traffic = await this.traffic(signal);
    for (const one of allocations) await this.#alone(one.id, () => this.#record(one, traffic.get(one.id), signal));
    const listed = new Set(allocations.map(({ id }) => id));
    for (const known of [this.#chains, this.#carried])
      for (const allocation of known.keys()) if (!listed.has(allocation)) known.delete(allocation);
    // A log stays while Nomad lists its allocation, because a second log for it would contradict the first.
    for (const old of this.#folder.prune((allocation) => listed.has(allocation))) this.#root.drop(old);
  }

  async #record(listed: NodeAllocation, counted: Traffic | undefined, signal: AbortSignal): Promise<void> {
    const { nomad, consul } = this.shared.agents;
    const run = runOf(listed);
    if (run === undefined) return;
    const { allocation } = run;
    const chain = this.#chainOf(allocation);
    if (chain.ended) return;
    // If Nomad reports no usage, the next sample or the allocation's end can record this time as a gap.
    const usage =
      run.clientStatus === "running" ? await nomad.usage(allocation, { signal }).catch(() => undefined) : undefined;
    if (run.decisionId !== undefined && !chain.hasDecision) {
      // If Consul does not respond, the next sample tries again.
      const stored = await storedIn(consul)
        .decision(run.decisionId, { signal })
        .catch(() => undefined);
      const decision = stored && sealedDecisionIn(stored);
      if (decision !== undefined) chain.takeDecision(decision);
    }
    const signing = this.#signing; // the key can have changed during the requests above
    if (signing === undefined || signal.aborted) return;
    const traffic = since(this.#carried.get(allocation), counted);
    if (counted !== undefined) this.#carried.set(allocation, counted);
    this.#change(allocation, chain, () => chain.see(run, usage, this.shared.runtime.clock.nowMs(), signing, traffic));
  }

  /** Returns the allocation's chain, loading it on first use. Throws if the log on disk cannot be continued. */
  #chainOf(allocation: string): AllocationChain {
    const { settings, self } = this.shared;
    const chain =
      this.#chains.get(allocation) ??
      new AllocationChain(settings.proofIntervalMs, this.#folder.read(allocation), self, (kept) =>
        this.#folder.write(allocation, kept),
      );
    this.#chains.set(allocation, chain);
    return chain;
  }

  /** Runs `change` on the chain. If that signs a segment, the metrics and the Merkle root are updated. */
  #change(allocation: string, chain: AllocationChain, change: () => void): void {
    const { metrics } = this.shared;
    const { clock } = this.shared.runtime;
    const [before, startedMs] = [chain.newest, clock.monoMs()];
    change();
    if (chain.newest !== before) {
      metrics.proofGenerated.observe((clock.monoMs() - startedMs) / 1_000);
      this.shared.agents.leftOut.remove("run-records", `allocation ${allocation}`);
    }
    if (chain.newest !== undefined) this.#root.take(allocation, chain.newest.hash);
  }

  /** Confines a failure of `act` to this allocation, whose file is then read again at the next sample. */
  async #alone(allocation: string, act: () => Promise<void> | void): Promise<void> {
    try {
      await act();
    } catch (error) {
      this.#chains.delete(allocation);
      this.shared.agents.leftOut.add("run-records", `allocation ${allocation}`, error);
    }
  }

  #log(error: unknown, signal: AbortSignal): void {
    const reason = error instanceof Error ? error.message : String(error);
    if (signal.aborted || this.#logged === reason) return;
    this.#logged = reason;
    this.shared.runtime.logger.error({ reason }, "could not write run records");
  }
}

function since(before: Traffic | undefined, now: Traffic | undefined): Traffic | undefined {
  if (before === undefined || now === undefined) return now;
  return {
    bytesIn: now.bytesIn - before.bytesIn,
    bytesOut: now.bytesOut - before.bytesOut,
    meteredMs: now.meteredMs - before.meteredMs,
  };
}
