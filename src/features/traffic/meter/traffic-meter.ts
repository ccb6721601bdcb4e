/**
 * Counts the traffic of this node and its allocations with nftables, for run records and traffic reports. The counters are
 * read at every sample interval, at the end of each report period, and when an allocation starts or ends. If counting
 * is impossible, traffic is unknown, not 0.
 */
import type { MarkedTraffic } from "../../../beacon/proofs/proof-record.js";
import type { Indexed } from "../../../agents/nomad/call.js";
import { childController } from "../../../runtime/child-signal.js";
import { every, watchBlocking, type BlockingQueryOptions } from "../../../runtime/loops.js";
import type { NodeAllocation, NomadApi } from "../../../agents/nomad/api.js";
import { type TrafficDelta, TrafficAccounts } from "./accounts.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Self } from "../../../sidecar/self/self.js";
import type { LeftOutItems } from "../../../sidecar/self/left-out.js";
import type { TrafficMetrics } from "../metrics.js";
import {
  type Counter,
  type CounterGroup,
  counterId,
  planCounterGroups,
  inAndOutCounters,
  type LocalAllocation,
  ownAddressesOf,
  type PeerNode,
} from "./counters.js";
import type { AddressBook } from "./address-book.js";
import { EndCounters } from "./end-counters.js";
import { type AttributedTraffic, Attribution } from "./attribution.js";
import { AllocationTotals } from "./allocation-totals.js";
import type { HostNetwork, HostNetworkReader } from "./host-network.js";
import { LocalAllocations } from "./local-allocations.js";
import type { MeterLog } from "./meter-log.js";
import type { NftTable } from "./nft-table.js";
import { isBilledToJob, type LedgerEntry, type TrafficLedger, type UplinkTraffic } from "../reports/traffic-ledger.js";
import type { TrafficReportPublisher } from "../reports/traffic-report-publisher.js";

/** Each attempt to create the table starts several processes, and what it lacked rarely appears within seconds. */
const TABLE_RETRY_INTERVAL_MS = 60_000;
/** nft does not confirm a command, so it gets this long to add new counters. If it is slower, the next read has them. */
const FIRST_READ_DELAY_MS = 50;
/** A timer can fire just before a period's end, and the loop must not spin until then. */
const MIN_SLEEP_MS = 20;
/** The pause joins the many changes of a deployment. It is short, because a host port counts only once it is known. */
const NOMAD_QUERY_INTERVAL_MS = 200;
/** While Nomad is down, the meter asks it no more often than the sidecar's other loops do. */
const NOMAD_RETRY_INTERVAL_MS = 5_000;
/** Gossip reaches every node, so Consul is asked for a zone only if the remainder has this much in one interval. */
const MIN_BYTES_FOR_ZONE_LOOKUP = 100_000;
const NEWEST_REPORT_LABEL = "the newest report";

export interface TrafficMeterDeps {
  sampleIntervalMs: number;
  reportPeriodMs: number;
  peers: () => readonly PeerNode[];
  table: NftTable;
  hostNetwork: HostNetworkReader;
  addressBook: AddressBook;
  ledger: TrafficLedger;
  publisher: TrafficReportPublisher;
  self: Pick<Self, "newest" | "node" | "nomadNode" | "signing">;
  nomad: Pick<NomadApi, "allocations">;
  leftOut: Pick<LeftOutItems, "add" | "remove">;
  log: MeterLog;
  metrics: Pick<TrafficMetrics, "trafficMetered" | "trafficBytes">;
  clock: Clock;
}

export class TrafficMeter {
  readonly #totals = new AllocationTotals();
  readonly #accounts = new TrafficAccounts();
  readonly #ends = new EndCounters();
  readonly #attribution = new Attribution();
  readonly #allocations = new LocalAllocations();
  #groups: readonly CounterGroup[] = [];
  /** Nomad's index of the last list of allocations. */
  #allocationsIndex = 0;
  #uplinks: readonly string[] | undefined;
  #tableOpenedAtMs = Infinity;
  /** The counters that have been added to the kernel's sets. The map is keyed by counterId(). */
  #installedCounters = new Map<string, Counter>();
  #tableRetryAtMs = Number.NEGATIVE_INFINITY;
  #readAtMs: number | undefined;
  #readQueue: Promise<void> = Promise.resolve();
  #wake: () => void = () => {};
  #isReadDue = false;
  #isStopping = false;

  constructor(private readonly deps: TrafficMeterDeps) {}

  /** Returns the interfaces whose bytes are billed, or undefined while nothing is counted. */
  get uplinks(): readonly string[] | undefined {
    return this.deps.table.isOpen ? this.#uplinks : undefined;
  }

  /**
   * Reads the counters, and returns the traffic since this process started, keyed by allocation ID. The totals are
   * final for the allocations that have ended in `listed`, even if the meter's own watch has not seen that yet.
   */
  async totals(signal: AbortSignal, listed?: Indexed<NodeAllocation[]>): Promise<ReadonlyMap<string, MarkedTraffic>> {
    if (listed !== undefined && Number(listed.index) > this.#allocationsIndex) this.#setAllocations(listed);
    // A read after the last one would create the table again.
    await (this.#isStopping ? this.#readQueue : this.#queueCounterRead(signal));
    return this.#totals.snapshot();
  }

  /** Counts until the signal aborts, then reports the last counts and deletes the table. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    await Promise.all([this.#watchAllocations(signal), this.#pollCounters(signal)]);
    this.#isStopping = true;
    await this.#queueCounterRead(new AbortController().signal);
    await this.deps.table.close();
    const { self, publisher } = this.deps;
    if (self.signing !== undefined) await publisher.flush(self.signing);
  }

  #pollCounters(signal: AbortSignal): Promise<void> {
    const { sampleIntervalMs, reportPeriodMs, clock, self } = this.deps;
    const pause = { sleep: (ms: number) => this.#sleepUnlessWoken(ms, signal) };
    const untilPeriodEndMs = () => reportPeriodMs - (clock.nowMs() % reportPeriodMs);
    const pauseMs = () => Math.max(MIN_SLEEP_MS, Math.min(sampleIntervalMs, untilPeriodEndMs()));
    return every(pause, pauseMs, async () => {
      await this.#queueCounterRead(signal);
      if (this.#isReadDue) {
        this.#isReadDue = false;
        await clock.sleep(FIRST_READ_DELAY_MS, signal);
        await this.#queueCounterRead(signal); // metered time starts at a counter's first read
      }
      this.deps.metrics.trafficMetered.set(this.deps.table.isOpen);
      if (self.signing !== undefined) await this.deps.publisher.publishDue(self.signing, signal);
    })(signal);
  }

  /** Wakes the loop when an allocation starts or ends, so that all its packets are counted. */
  #watchAllocations(signal: AbortSignal): Promise<void> {
    const { sampleIntervalMs, clock, nomad, self } = this.deps;
    let isNomadDown = false;
    const query = async (options: BlockingQueryOptions) => {
      const nodeId = self.nomadNode;
      if (nodeId === undefined) throw new Error("no Nomad client answers");
      return nomad.allocations(nodeId, options);
    };
    // An outage of Nomad is not logged here, because the sidecar's other Nomad reads log it. Counting continues with
    // the last known allocations.
    const onResult = (error: unknown) => {
      const isStarting = self.newest === undefined;
      isNomadDown = error !== undefined && !isStarting;
    };
    const intervalMs = () =>
      isNomadDown ? Math.min(sampleIntervalMs, NOMAD_RETRY_INTERVAL_MS) : NOMAD_QUERY_INTERVAL_MS;
    return watchBlocking(clock, intervalMs, query, (listed) => this.#setAllocations(listed), { onResult })(signal);
  }

  #setAllocations({ value, index }: Indexed<NodeAllocation[]>): void {
    this.#allocationsIndex = Number(index);
    const hasChanged = this.#allocations.update(value, this.#tableOpenedAtMs);
    if (hasChanged) this.#readSoon();
  }

  /** Reads the counters after any read in progress, so that two reads never overlap. */
  #queueCounterRead(signal: AbortSignal): Promise<void> {
    this.#readQueue = this.#readQueue.then(() => this.#readCounters(signal));
    return this.#readQueue;
  }

  async #readCounters(signal: AbortSignal): Promise<void> {
    const { clock, table, hostNetwork, log } = this.deps;
    const own = this.deps.self.node;
    if (own === undefined) return; // the node is not known before the first measurement
    const peers = this.deps.peers();
    // The list is taken first, so that the counters have the last bytes of each allocation that has ended.
    const allocations = this.#allocations.take();
    const isWaitingForRetry = !table.isOpen && clock.monoMs() < this.#tableRetryAtMs;
    if (isWaitingForRetry) return;
    try {
      if (!table.isOpen) await this.#openTable(await hostNetwork.read(own.address), signal);
      const counts = await table.read(signal);
      const network = await hostNetwork.read(own.address);
      table.follow(network);
      this.#uplinks = network.uplinks;
      log.counting(network.uplinks);
      // Counters that the kernel lacks are forgotten here, so that they are added again below.
      for (const id of this.#installedCounters.keys()) if (!counts.has(id)) this.#installedCounters.delete(id);
      await this.#bill(counts, network, allocations, peers);
    } catch (error) {
      if (signal.aborted) this.#allocations.putBack(allocations);
      else log.failed(error);
      return;
    }
    const live = allocations.filter(({ phase }) => phase !== "ended");
    this.#reconcileCounters(own.address, live, peers);
  }

  /** A new table counts from 0, so everything that was read from an earlier one is forgotten. */
  async #openTable(network: HostNetwork, signal: AbortSignal): Promise<void> {
    const { clock, table, log } = this.deps;
    this.#tableRetryAtMs = clock.monoMs() + TABLE_RETRY_INTERVAL_MS;
    this.#accounts.reset();
    this.#ends.update(new Map());
    this.#installedCounters.clear();
    this.#readAtMs = undefined;
    await table.open(network, signal);
    this.#tableOpenedAtMs = clock.nowMs();
    log.tableCreated(await table.nftVersion(signal));
  }

  /** Divides the bytes since the last read among the jobs and the remainder, locates their other ends, and reports them. */
  async #bill(
    counts: ReadonlyMap<string, number>,
    { interfaces, addresses, containerSubnets }: HostNetwork,
    allocations: readonly LocalAllocation[],
    peers: readonly PeerNode[],
  ): Promise<void> {
    const { clock, addressBook } = this.deps;
    const nowMs = clock.nowMs();
    const monoMs = clock.monoMs();
    const deltas = this.#accounts.update(counts, monoMs);
    this.#ends.update(counts);
    const traffic = this.#attribution.divide({
      ends: this.#ends,
      allocations,
      interfaces,
      monoMs,
      isLast: this.#isStopping,
    });

    addressBook.addContainerSubnets(containerSubnets);
    await addressBook.refresh(peers, [...addresses, ...allocations.flatMap(ownAddressesOf)]);
    await addressBook.readZones(endsWorthLocating(traffic));

    const entries = [
      ...deltas.map((delta) => this.#entryOf(delta)),
      ...this.#jobEntries(traffic),
      ...this.#confirmableEntries(peers),
    ];
    const remainder = [...traffic.remainder].map(([other, bytes]) => ({ end: addressBook.locate(other), ...bytes }));
    this.#totals.add(entries, allocations.length);
    this.#addToTrafficReport(entries, { sinceMs: this.#tableOpenedAtMs, remainder }, nowMs);
  }

  /**
   * A local allocation's total gives only the metered time. Its bytes come from the counters by end, because nft reads
   * one set after the other, so that the parts need not add up to the total.
   */
  #entryOf(total: TrafficDelta): LedgerEntry {
    if ("far" in total.of) return total;
    const { createdAtMs = Infinity } = total.of.allocation;
    const isFirstRead = total.meteredMs === 0;
    const isOlderThanTable = createdAtMs < this.#tableOpenedAtMs;
    const endsGap = isFirstRead && isOlderThanTable;
    return { ...total, bytesIn: 0, bytesOut: 0, ...(endsGap && { existsSinceMs: createdAtMs }) };
  }

  *#jobEntries({ jobs }: AttributedTraffic): Iterable<LedgerEntry> {
    const { addressBook } = this.deps;
    for (const { allocation, bytes: byEnd } of jobs) {
      const of = { allocation };
      // A job whose traffic cannot be counted still gets a row, which says so.
      const isMarked = allocation.portsOnly === true || allocation.partial === true;
      if (isMarked) yield { of, meteredMs: 0, bytesIn: 0, bytesOut: 0 };
      for (const [other, bytes] of byEnd) yield { of, end: addressBook.locate(other), meteredMs: 0, ...bytes };
    }
  }

  /** Yields the traffic between each peer and the allocations' host ports, which that peer counts too. */
  *#confirmableEntries(peers: readonly PeerNode[]): Iterable<LedgerEntry> {
    const peerAt = new Map(peers.map(({ key, node, address }) => [address, { key, node }]));
    for (const { of, atPorts = [] } of this.#groups) {
      for (const [other, bytes] of this.#ends.split(atPorts)) {
        const peer = peerAt.get(other);
        const end = this.deps.addressBook.locate(other);
        if (peer !== undefined && end.to !== "same-node") yield { of: { peer, ...of }, end, meteredMs: 0, ...bytes };
      }
    }
  }

  #addToTrafficReport(deltas: readonly LedgerEntry[], uplink: UplinkTraffic, nowMs: number): void {
    const { ledger, leftOut, metrics } = this.deps;
    for (const { of, bytesIn, bytesOut } of deltas) {
      if (!isBilledToJob(of)) continue;
      metrics.trafficBytes("in", bytesIn);
      metrics.trafficBytes("out", bytesOut);
    }
    try {
      ledger.add(deltas, this.#readAtMs ?? nowMs, nowMs, uplink);
      leftOut.remove("traffic-reports", NEWEST_REPORT_LABEL);
    } catch (error) {
      // The traffic report keeps the unwritten counts in memory, and the next write includes them.
      leftOut.add("traffic-reports", NEWEST_REPORT_LABEL, error);
    }
    this.#readAtMs = nowMs;
  }

  /** Adds the counters of new allocations and peers to the kernel, and deletes those that are no longer used. */
  #reconcileCounters(address: string, allocations: readonly LocalAllocation[], peers: readonly PeerNode[]): void {
    this.#groups = planCounterGroups({ address, allocations, peers });
    const all = this.#groups.flatMap(({ counters, atPorts = [] }) => [...counters, ...atPorts]);
    const wanted = new Map(all.map((counter) => [counterId(counter), counter]));
    const added = [...wanted].filter(([id]) => !this.#installedCounters.has(id)).map(([, counter]) => counter);
    const removed = [...this.#installedCounters].filter(([id]) => !wanted.has(id)).map(([, counter]) => counter);
    const ofContainers = this.#attribution.containers.addresses.flatMap((at) =>
      inAndOutCounters("own", { address: at }),
    );
    const inUse = new Set([...wanted.keys(), ...ofContainers.map(counterId)]);
    const obsolete = this.#ends.takeObsolete(inUse, this.deps.clock.monoMs());
    this.deps.table.setNodeAddresses(this.deps.addressBook.addresses);
    this.deps.table.updateSets(added, [...removed, ...obsolete]);
    // A read must see that a counter is gone before the kernel has counted a new one up to the same value.
    if (obsolete.length > 0) this.#readSoon();
    this.#installedCounters = wanted;
    this.#accounts.track(this.#groups);
  }

  #readSoon(): void {
    this.#isReadDue = true;
    this.#wake();
  }

  async #sleepUnlessWoken(ms: number, signal: AbortSignal): Promise<void> {
    const woken = childController(signal);
    this.#wake = () => woken.abort();
    if (this.#isReadDue) woken.abort();
    await this.deps.clock.sleep(ms, woken.signal);
    woken.abort();
  }
}

function endsWorthLocating({ jobs, remainder }: AttributedTraffic): string[] {
  const large = [...remainder].filter(([, { bytesIn, bytesOut }]) => bytesIn + bytesOut >= MIN_BYTES_FOR_ZONE_LOOKUP);
  return [...jobs.flatMap(({ bytes }) => [...bytes]), ...large].map(([other]) => other);
}
