/**
 * Counts the traffic of this node's allocations with nftables, for run records and traffic reports. The counters are
 * read at every sample interval, at the end of each report period, and when an allocation starts or ends. If counting
 * is impossible, traffic is unknown, not 0.
 */
import type { Traffic } from "../../beacon/records/record.js";
import { childController } from "../../runtime/child-signal.js";
import { every, watchBlocking, type BlockingQueryOptions } from "../../runtime/loops.js";
import type { NodeAllocation } from "../../agents/nomad/api.js";
import { type TrafficDelta, TrafficAccounts } from "./accounts.js";
import type { RunRecordsContext } from "./context.js";
import { type Counter, counterId, countersFor, type LocalAllocation, type PeerNode } from "./counters.js";
import { NftTable } from "./nft-table.js";
import { trafficHealth } from "./traffic-telemetry.js";
import type { UsageLedger } from "./usage-ledger.js";
import type { UsagePublisher } from "./usage-publisher.js";

/** Two attempts to create the nftables table are at least this far apart. */
const TABLE_RETRY_INTERVAL_MS = 60_000;
/** New counters are first read after this delay. A task that starts and ends within it can be missed. */
const FIRST_READ_DELAY_MS = 50;
const MIN_SLEEP_MS = 20;
const NEWEST_REPORT_LABEL = "the newest report";

export class TrafficMeter {
  readonly #table: NftTable;
  readonly #health: ReturnType<typeof trafficHealth>;
  readonly #accounts = new TrafficAccounts();
  #allocations: readonly LocalAllocation[] = [];
  /** These counters have been added to the kernel's sets. The map is keyed by counterId(). */
  #installedCounters = new Map<string, Counter>();
  #retryAtMs = Number.NEGATIVE_INFINITY;
  #readAtMs: number | undefined;
  #readQueue: Promise<void> = Promise.resolve();
  #wake: () => void = () => {};
  #allocationsChanged = false;

  constructor(
    private readonly shared: RunRecordsContext,
    private readonly peers: () => readonly PeerNode[],
    private readonly ledger: UsageLedger,
    private readonly publisher: UsagePublisher,
  ) {
    const { self, agents, runtime: base } = shared;
    this.#table = new NftTable(`ibrl_${self.identity.beaconId}_${process.pid}`, process.env);
    this.#health = trafficHealth(agents.consulHealth.health("traffic meter"), base.logger);
  }

  /** Reads the counters, and returns the traffic since this process started, keyed by allocation ID. */
  async totals(signal: AbortSignal): Promise<ReadonlyMap<string, Traffic>> {
    await this.#read(signal);
    return this.#accounts.totals;
  }

  /** Counts until the signal aborts, then reports the last counts and deletes the table. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    await Promise.all([this.#watchAllocations(signal), this.#pollCounters(signal)]);
    await this.#read(new AbortController().signal);
    await this.#table.close();
  }

  #pollCounters(signal: AbortSignal): Promise<void> {
    const { settings, runtime: base, self } = this.shared;
    const { proofIntervalMs: sampleMs, usagePeriodMs: periodMs } = settings;
    const pause = { sleep: (ms: number) => this.#sleepUnlessWoken(ms, signal) };
    const pauseMs = () => Math.max(MIN_SLEEP_MS, Math.min(sampleMs, periodMs - (base.clock.nowMs() % periodMs)));
    return every(pause, pauseMs, async () => {
      await this.#read(signal);
      if (this.#allocationsChanged) {
        this.#allocationsChanged = false;
        await base.clock.sleep(FIRST_READ_DELAY_MS, signal);
        await this.#read(signal); // metered time starts at a counter's first read
      }
      this.shared.metrics.trafficMetered.set(this.#table.isOpen);
      if (self.signing !== undefined) await this.publisher.offer(self.signing, signal);
    })(signal);
  }

  /** Wakes the loop when an allocation starts or ends, so that all its packets are counted. */
  #watchAllocations(signal: AbortSignal): Promise<void> {
    const { settings, runtime: base, agents, self } = this.shared;
    let isNomadDown = false;
    const query = async (options: BlockingQueryOptions) => {
      const nodeId = self.nomadNode;
      if (nodeId === undefined) throw new Error("no Nomad client answers");
      return agents.nomad.allocations(nodeId, options);
    };
    const onAllocations = ({ value }: { value: NodeAllocation[] }) => {
      const allocations = value
        .filter(({ clientStatus }) => clientStatus === "pending" || clientStatus === "running")
        .map(toLocalAllocation);
      if (JSON.stringify(allocations) === JSON.stringify(this.#allocations)) return;
      this.#allocations = allocations;
      this.#allocationsChanged = true;
      this.#wake();
    };
    // Other loops report an outage of Nomad. Counting continues with the last known allocations.
    const ended = (error: unknown) => void (isNomadDown = error !== undefined);
    const queryIntervalMs = () => (isNomadDown ? Math.min(settings.proofIntervalMs, 5_000) : 200);
    return watchBlocking(base.clock, queryIntervalMs, query, onAllocations, { onResult: ended })(signal);
  }

  /** Reads the counters after any read in progress, so that two reads never overlap. */
  #read(signal: AbortSignal): Promise<void> {
    this.#readQueue = this.#readQueue.then(() => this.#readOnce(signal));
    return this.#readQueue;
  }

  async #readOnce(signal: AbortSignal): Promise<void> {
    const { clock } = this.shared.runtime;
    const own = this.shared.self.node;
    if (own === undefined) return; // the node is not known before the first measurement
    try {
      if (!this.#table.isOpen) {
        if (clock.monoMs() < this.#retryAtMs) return;
        this.#retryAtMs = clock.monoMs() + TABLE_RETRY_INTERVAL_MS;
        this.#accounts.reset();
        this.#installedCounters.clear();
        this.#readAtMs = undefined;
        await this.#table.open(signal);
      }
      // Each read starts an nft process, so it is skipped if there are no counters.
      const counts = this.#installedCounters.size === 0 ? new Map<string, number>() : await this.#table.read(signal);
      this.#health.up();
      // Counters that the kernel lacks are forgotten here, so that they are added again below.
      for (const id of this.#installedCounters.keys()) if (!counts.has(id)) this.#installedCounters.delete(id);
      this.#report(this.#accounts.update(counts, clock.monoMs()), clock.nowMs());
    } catch (error) {
      if (!signal.aborted) this.#health.down(error);
      return;
    }
    this.#reconcileCounters(own.address);
  }

  #report(added: readonly TrafficDelta[], nowMs: number): void {
    const { agents } = this.shared;
    for (const { of, bytesIn, bytesOut } of added) {
      if (!("allocation" in of) || of.peer !== undefined) continue;
      this.shared.metrics.trafficBytes("in", bytesIn);
      this.shared.metrics.trafficBytes("out", bytesOut);
    }
    try {
      this.ledger.add(added, this.#readAtMs ?? nowMs, nowMs);
      agents.leftOut.remove("traffic-reports", NEWEST_REPORT_LABEL);
    } catch (error) {
      // The ledger keeps the counts, and writes them with the next ones.
      agents.leftOut.add("traffic-reports", NEWEST_REPORT_LABEL, error);
    }
    this.#readAtMs = nowMs;
  }

  #reconcileCounters(address: string): void {
    const counted = countersFor({ address, allocations: this.#allocations, peers: this.peers() });
    const wanted = new Map(
      counted.flatMap(({ counters }) => counters.map((counter) => [counterId(counter), counter] as const)),
    );
    const added = [...wanted].filter(([id]) => !this.#installedCounters.has(id)).map(([, counter]) => counter);
    const removed = [...this.#installedCounters].filter(([id]) => !wanted.has(id)).map(([, counter]) => counter);
    this.#table.updateSets(added, removed);
    this.#installedCounters = wanted;
    this.#accounts.track(counted);
  }

  async #sleepUnlessWoken(ms: number, signal: AbortSignal): Promise<void> {
    const woken = childController(signal);
    this.#wake = () => woken.abort();
    if (this.#allocationsChanged) woken.abort();
    await this.shared.runtime.clock.sleep(ms, woken.signal);
    woken.abort();
  }
}

function toLocalAllocation({ id, jobId, namespace, endpoints, ownAddress }: NodeAllocation): LocalAllocation {
  return { id, job: jobId, namespace, endpoints, ...(ownAddress !== undefined && { ownAddress }) };
}
