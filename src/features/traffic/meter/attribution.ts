/**
 * Divides the bytes between two reads among the allocations and the remainder, which is the rest of the uplinks' bytes.
 * Bytes that could belong to two jobs go to neither. A tunnel's bytes stay in the remainder, because only its outer
 * packets tell their size and their price.
 */
import {
  type Container,
  Containers,
  type CounterReading,
  endpointId,
  HOLD_MS,
  soleOwner,
  usersOfPort,
} from "./containers.js";
import { inAndOutCounters, type LocalAllocation, UNBILLED } from "./counters.js";
import { addByEnd, type BytesByEnd } from "./end-counters.js";

export interface AttributedTraffic {
  /** Each allocation has the marks `portsOnly` and `partial` that apply to this interval. */
  jobs: { allocation: LocalAllocation; bytes: BytesByEnd }[];
  remainder: BytesByEnd;
}

export class Attribution {
  readonly containers = new Containers();
  /**
   * The bytes that passed an uplink, and are on no bill yet. A negative number was billed ahead of the uplink's
   * counter.
   */
  readonly #balance: BytesByEnd = new Map();
  /** The time since which each Docker allocation has had a task without a known container. */
  readonly #searches = new Map<string, { sinceMs: number; wasWhole: boolean }>();

  divide(reading: CounterReading): AttributedTraffic {
    const containers = this.containers.update(reading);
    const jobs = reading.allocations.map((allocation) => this.#takeBytes(allocation, containers, reading));
    for (const job of jobs) if (job.bytes.delete(UNBILLED)) job.allocation.partial = true;
    for (const id of this.#searches.keys())
      if (!reading.allocations.some((allocation) => allocation.id === id)) this.#searches.delete(id);
    const billed = addByEnd(new Map(), ...jobs.map(({ bytes }) => bytes));
    const held = addByEnd(new Map(), ...containers.map((container) => container.held));
    return { jobs, remainder: this.#takeRemainder(reading, billed, held) };
  }

  #takeBytes(allocation: LocalAllocation, containers: readonly Container[], reading: CounterReading) {
    const own = containers.filter(({ allocationId }) => allocationId === allocation.id);
    const bytes = addByEnd(new Map(), ...own.map(({ held }) => held));
    let isPartial = own.some(({ hasLostBytes }) => hasLostBytes);
    for (const container of own) {
      container.held.clear();
      container.hasLostBytes = false;
    }
    if (allocation.hasOwnNetwork) {
      const { ownAddress } = allocation;
      const users = reading.allocations.filter((other) => other.ownAddress === ownAddress);
      isPartial ||= ownAddress === undefined ? allocation.phase !== "pending" : soleOwner(users) === undefined;
      return { allocation: { ...allocation, ...(isPartial && { partial: true as const }) }, bytes };
    }
    for (const endpoint of allocation.endpoints) {
      const port = endpointId(endpoint);
      const atPort = reading.ends.split(inAndOutCounters("served", endpoint));
      if (atPort.size === 0) continue;
      // A container's bytes include those of its ports.
      if (containers.some(({ allocationId, ports }) => allocationId !== undefined && ports.has(port))) continue;
      const owner = soleOwner(usersOfPort(port, reading.allocations));
      if (owner === allocation) addByEnd(bytes, atPort);
      isPartial ||= owner === undefined;
    }
    const lacksTask = this.#lacksTask(allocation, own, reading);
    const marks = {
      ...(lacksTask && own.length === 0 && { portsOnly: true as const }),
      ...((isPartial || (lacksTask && own.length > 0)) && { partial: true as const }),
    };
    return { allocation: { ...allocation, ...marks }, bytes };
  }

  /** Returns whether a task has no known container. One whose bytes are still held may yet be counted whole. */
  #lacksTask({ id, phase, dockerTasks }: LocalAllocation, own: readonly Container[], reading: CounterReading): boolean {
    if (phase === "pending") return false;
    if (dockerTasks === undefined) return true;
    const { monoMs, isLast } = reading;
    const isWhole = new Set(own.map(({ veth }) => veth)).size >= dockerTasks;
    const search = (isWhole ? undefined : this.#searches.get(id)) ?? { sinceMs: monoMs, wasWhole: isWhole };
    this.#searches.set(id, search);
    if (phase === "ended" || isLast) return !search.wasWhole;
    return monoMs - search.sinceMs >= HOLD_MS;
  }

  #takeRemainder({ ends }: CounterReading, billed: BytesByEnd, held: BytesByEnd): BytesByEnd {
    const uplinks = [...ends.addressesOf("uplink")].flatMap((address) => inAndOutCounters("uplink", { address }));
    addByEnd(this.#balance, ends.split(uplinks));
    const remainder: BytesByEnd = new Map();
    for (const other of new Set([...this.#balance.keys(), ...billed.keys()])) {
      const balance = this.#balance.get(other) ?? { bytesIn: 0, bytesOut: 0 };
      const rest = { bytesIn: 0, bytesOut: 0 };
      for (const way of ["bytesIn", "bytesOut"] as const) {
        // nft lists the uplinks' sets first, so a job can be one read ahead. An older debt never passed an uplink.
        const left = Math.max(0, balance[way]) - (billed.get(other)?.[way] ?? 0);
        rest[way] = Math.max(0, left - (held.get(other)?.[way] ?? 0));
        balance[way] = left - rest[way];
      }
      if (balance.bytesIn === 0 && balance.bytesOut === 0) this.#balance.delete(other);
      else this.#balance.set(other, balance);
      if (rest.bytesIn + rest.bytesOut > 0) remainder.set(other, rest);
    }
    return remainder;
  }
}
