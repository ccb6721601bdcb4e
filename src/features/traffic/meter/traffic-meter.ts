/**
 * Counts the traffic of this node and its allocations with nftables, for run records and traffic reports. The counters are
 * read at every sample interval, at the end of each report period, and when an allocation starts or ends. If counting
 * is impossible, traffic is unknown, not 0.
 */
import type { Traffic } from "../../../beacon/records/record.js";
import { childController } from "../../../runtime/child-signal.js";
import { every, watchBlocking, type BlockingQueryOptions } from "../../../runtime/loops.js";
import type { NodeAllocation, NomadApi } from "../../../agents/nomad/api.js";
import { type TrafficDelta, TrafficAccounts } from "./accounts.js";
import type { Clock } from "../../../runtime/clock.js";
import type { HealthLog } from "../../../runtime/telemetry/health-log.js";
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
import { readHostNetwork } from "./host-network.js";
import { LocalAllocations } from "./local-allocations.js";
import type { AddressRange } from "../../../sidecar/measure/tariff.js";
import { NftTable, NftError } from "./nft-table.js";
import type { LedgerEntry, TrafficLedger, UplinkTraffic } from "../reports/traffic-ledger.js";
import type { TrafficReportPublisher } from "../reports/traffic-report-publisher.js";
import type { Logger } from "pino";

/** Two attempts to create the nftables table are at least this far apart. */
const TABLE_RETRY_INTERVAL_MS = 60_000;
/** New counters are first read after this delay. */
const FIRST_READ_DELAY_MS = 50;
const MIN_SLEEP_MS = 20;
/** Gossip reaches every node, so Consul is asked for a zone only if the remainder has this much in one interval. */
const MIN_BYTES_FOR_ZONE_LOOKUP = 100_000;
const NEWEST_REPORT_LABEL = "the newest report";

export interface TrafficMeterDeps {
  sampleIntervalMs: number;
  reportPeriodMs: number;
  peers: () => readonly PeerNode[];
  ranges: readonly AddressRange[];
  addressBook: AddressBook;
  ledger: TrafficLedger;
  publisher: TrafficReportPublisher;
  self: Pick<Self, "identity" | "newest" | "node" | "nomadNode" | "signing">;
  nomad: Pick<NomadApi, "allocations">;
  leftOut: Pick<LeftOutItems, "add" | "remove">;
  health: Pick<HealthLog, "up" | "down">;
  metrics: Pick<TrafficMetrics, "trafficMetered" | "trafficBytes">;
  clock: Clock;
}

export class TrafficMeter {
  readonly #table: NftTable;
  readonly #accounts = new TrafficAccounts();
  readonly #ends = new EndCounters();
  readonly #attribution = new Attribution();
  readonly #allocations = new LocalAllocations();
  #groups: readonly CounterGroup[] = [];
  #tableOpenedAtMs = Infinity;
  /** These counters have been added to the kernel's sets. The map is keyed by counterId(). */
  #installedCounters = new Map<string, Counter>();
  #tableRetryAtMs = Number.NEGATIVE_INFINITY;
  #readAtMs: number | undefined;
  #readQueue: Promise<void> = Promise.resolve();
  #wake: () => void = () => {};
  #isReadDue = false;
  #isStopping = false;

  constructor(private readonly deps: TrafficMeterDeps) {
    this.#table = new NftTable(`ibrl_${deps.self.identity.beaconId}_${process.pid}`, process.env, deps.ranges);
  }

  /** Reads the counters, and returns the traffic since this process started, keyed by allocation ID. */
  async totals(signal: AbortSignal): Promise<ReadonlyMap<string, Traffic>> {
    await this.#queueCounterRead(signal);
    return this.#accounts.totals;
  }

  /** Counts until the signal aborts, then reports the last counts and deletes the table. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    await Promise.all([this.#watchAllocations(signal), this.#pollCounters(signal)]);
    this.#isStopping = true;
    await this.#queueCounterRead(new AbortController().signal);
    await this.#table.close();
    const { self, publisher } = this.deps;
    if (self.signing !== undefined) await publisher.flush(self.signing);
  }

  #pollCounters(signal: AbortSignal): Promise<void> {
    const { sampleIntervalMs, reportPeriodMs, clock, self } = this.deps;
    const pause = { sleep: (ms: number) => this.#sleepUnlessWoken(ms, signal) };
    const pauseMs = () =>
      Math.max(MIN_SLEEP_MS, Math.min(sampleIntervalMs, reportPeriodMs - (clock.nowMs() % reportPeriodMs)));
    return every(pause, pauseMs, async () => {
      await this.#queueCounterRead(signal);
      if (this.#isReadDue) {
        this.#isReadDue = false;
        await clock.sleep(FIRST_READ_DELAY_MS, signal);
        await this.#queueCounterRead(signal); // metered time starts at a counter's first read
      }
      this.deps.metrics.trafficMetered.set(this.#table.isOpen);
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
    const onAllocations = ({ value }: { value: NodeAllocation[] }) => {
      if (this.#allocations.update(value, this.#tableOpenedAtMs)) this.#readSoon();
    };
    // An outage of Nomad is not logged here, because the sidecar's other Nomad reads log it. Counting continues with
    // the last known allocations.
    const onResult = (error: unknown) => void (isNomadDown = error !== undefined && self.newest !== undefined);
    const queryIntervalMs = () => (isNomadDown ? Math.min(sampleIntervalMs, 5_000) : 200);
    return watchBlocking(clock, queryIntervalMs, query, onAllocations, { onResult })(signal);
  }

  /** Reads the counters after any read in progress, so that two reads never overlap. */
  #queueCounterRead(signal: AbortSignal): Promise<void> {
    this.#readQueue = this.#readQueue.then(() => this.#readCounters(signal));
    return this.#readQueue;
  }

  async #readCounters(signal: AbortSignal): Promise<void> {
    const { clock, addressBook } = this.deps;
    const own = this.deps.self.node;
    if (own === undefined) return; // the node is not known before the first measurement
    const peers = this.deps.peers();
    // The list is taken first, so that the counters have the last bytes of each allocation that has ended.
    const allocations = this.#allocations.take();
    try {
      if (!this.#table.isOpen) {
        if (clock.monoMs() < this.#tableRetryAtMs) return;
        this.#tableRetryAtMs = clock.monoMs() + TABLE_RETRY_INTERVAL_MS;
        this.#accounts.reset();
        this.#ends.update(new Map());
        this.#installedCounters.clear();
        this.#readAtMs = undefined;
        await this.#table.open(signal);
        this.#tableOpenedAtMs = clock.nowMs();
      }
      const counts = await this.#table.read(signal);
      const network = await readHostNetwork(own.address);
      this.#table.follow(network);
      this.deps.health.up();
      // Counters that the kernel lacks are forgotten here, so that they are added again below.
      for (const id of this.#installedCounters.keys()) if (!counts.has(id)) this.#installedCounters.delete(id);
      const nowMs = clock.nowMs();
      const totals = this.#accounts.update(counts, clock.monoMs());
      this.#ends.update(counts);
      const traffic = this.#attribution.divide({
        ends: this.#ends,
        allocations,
        interfaces: network.interfaces,
        monoMs: clock.monoMs(),
        isLast: this.#isStopping,
      });
      addressBook.addContainerSubnets(network.containerSubnets);
      await addressBook.refresh(peers, [...network.addresses, ...allocations.flatMap(ownAddressesOf)]);
      await addressBook.readZones(endsWorthLocating(traffic));
      const entries = [...totals.map((total) => this.#entryOf(total)), ...this.#entriesByEnd(traffic, peers)];
      const remainder = [...traffic.remainder].map(([other, bytes]) => ({ end: addressBook.locate(other), ...bytes }));
      this.#addToTrafficReport(entries, { sinceMs: this.#tableOpenedAtMs, remainder }, nowMs);
    } catch (error) {
      if (signal.aborted) this.#allocations.putBack(allocations);
      else this.deps.health.down(error);
      return;
    }
    this.#reconcileCounters(
      own.address,
      allocations.filter(({ phase }) => phase !== "ended"),
      peers,
    );
  }

  /**
   * A local allocation's total gives only the metered time. Its bytes come from the counters by end, because nft reads
   * one set after the other, so that the parts need not add up to the total.
   */
  #entryOf(total: TrafficDelta): LedgerEntry {
    if ("far" in total.of) return total;
    const { createdAtMs = Infinity } = total.of.allocation;
    const endsGap = total.meteredMs === 0 && createdAtMs < this.#tableOpenedAtMs;
    return { ...total, bytesIn: 0, bytesOut: 0, ...(endsGap && { existsSinceMs: createdAtMs }) };
  }

  *#entriesByEnd({ jobs }: AttributedTraffic, peers: readonly PeerNode[]): Iterable<LedgerEntry> {
    const { addressBook } = this.deps;
    const peerAt = new Map(peers.map(({ key, node, address }) => [address, { key, node }]));
    for (const { allocation, bytes: byEnd } of jobs) {
      const of = { allocation };
      // A job whose traffic cannot be counted still gets a row, which says so.
      if (allocation.portsOnly ?? allocation.partial) yield { of, meteredMs: 0, bytesIn: 0, bytesOut: 0 };
      for (const [other, bytes] of byEnd) yield { of, end: addressBook.locate(other), meteredMs: 0, ...bytes };
    }
    for (const { of, atPorts = [] } of this.#groups) {
      for (const [other, bytes] of this.#ends.split(atPorts)) {
        const [end, peer] = [addressBook.locate(other), peerAt.get(other)];
        if (peer !== undefined && end.to !== "same-node") yield { of: { peer, ...of }, end, meteredMs: 0, ...bytes };
      }
    }
  }

  #addToTrafficReport(deltas: readonly LedgerEntry[], uplink: UplinkTraffic, nowMs: number): void {
    const { ledger, leftOut, metrics } = this.deps;
    for (const { of, bytesIn, bytesOut } of deltas) {
      if (!("allocation" in of) || of.peer !== undefined) continue;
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
    this.#table.setNodeAddresses(this.deps.addressBook.addresses);
    this.#table.updateSets(added, [...removed, ...obsolete]);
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

/**
 * Logs whether traffic counting works. A host that lacks nft or CAP_NET_ADMIN is not faulty, so it logs one info line
 * instead of an error.
 */
export function trafficHealth(
  health: Pick<HealthLog, "up" | "down">,
  logger: Pick<Logger, "info">,
): Pick<HealthLog, "up" | "down"> {
  let missingPrerequisite = "";
  return {
    up: () => {
      if (missingPrerequisite !== "") logger.info({}, "traffic is counted now");
      missingPrerequisite = "";
      health.up();
    },
    down: (error) => {
      if (!(error instanceof NftError) || (error.code !== "missing" && error.code !== "permission"))
        return health.down(error);
      if (missingPrerequisite !== error.code) logger.info({ reason: error.message }, "traffic is not counted");
      missingPrerequisite = error.code;
    },
  };
}
