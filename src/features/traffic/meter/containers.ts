/**
 * Finds the allocation behind each address on the host's bridges, and holds an address's first bytes until it is found.
 * Nomad reports the address of an allocation in bridge mode. A Docker container is recognized when the kernel forwards a
 * host port to it. Docker reuses an address within seconds, so containers are told apart by their veth interfaces.
 */
import { inAndOutCounters, type LocalAllocation, ownAddressesOf } from "./counters.js";
import { addByEnd, type BytesByEnd, type EndCounters } from "./end-counters.js";
import type { Endpoint } from "../../../beacon/records/record.js";

/** A new container's bytes wait this long for their allocation, and then go to the remainder. */
export const HOLD_MS = 60_000;
/** An address without an allocation is forgotten after it was idle for this long. */
const IDLE_TIMEOUT_MS = 600_000;

export interface Container {
  firstSeenAtMs: number;
  activeAtMs: number;
  veth?: string | undefined;
  /** The container sent packets before the last read, so the next read can still have some of their bytes. */
  wasSending?: boolean;
  allocationId?: string | undefined;
  /** The kernel has forwarded these host ports to the container. The entries come from endpointId(). */
  ports: Set<string>;
  /** The bytes that are on no bill yet. */
  held: BytesByEnd;
  /** Some of the container's bytes went to the remainder, and its allocation has not been marked for that yet. */
  hasLostBytes: boolean;
}

export interface CounterReading {
  ends: Pick<EndCounters, "split" | "addressesOf">;
  /** The list includes the allocations that have ended since the last read. */
  allocations: readonly LocalAllocation[];
  /** The interfaces that existed after the counters were read. */
  interfaces: readonly string[];
  monoMs: number;
  /** The meter is about to stop, so nothing may be held back. */
  isLast: boolean;
}

export class Containers {
  readonly #byAddress = new Map<string, Container>();

  get addresses(): string[] {
    return [...this.#byAddress.keys()];
  }

  /** Adds the bytes since the last read to each container's `held`. Returns the containers, also those just replaced. */
  update(reading: CounterReading): Container[] {
    const { ends } = reading;
    const forwarded = forwardedPorts(reading);
    const addresses = new Set([...this.#byAddress.keys(), ...ends.addressesOf("own"), ...ends.addressesOf("sender")]);
    const replaced = [...addresses].flatMap(
      (address) => this.#updateAddress(address, forwarded.get(address) ?? [], reading) ?? [],
    );
    const containers = [...this.#byAddress.values()];
    claimByVeth(containers);
    for (const container of containers) dropOverdueBytes(container, reading);
    return [...containers, ...replaced];
  }

  /** Returns the address's former container if its last bytes were lost. */
  #updateAddress(address: string, ports: readonly string[], reading: CounterReading): Container | undefined {
    const { ends, allocations, interfaces, monoMs } = reading;
    const bytes = ends.split(inAndOutCounters("own", { address }));
    const senders = [...ends.split([{ kind: "sender", direction: "out", address }]).keys()];
    const isActive = bytes.size + senders.length > 0;
    const before = this.#byAddress.get(address);
    if (!isActive && (before === undefined || isGone(before, reading))) {
      this.#byAddress.delete(address);
      return undefined;
    }
    const veth = senders.find((name) => interfaces.includes(name)) ?? senders[0] ?? before?.veth;
    const container = before !== undefined && before.veth === veth ? before : newContainer(veth, monoMs);
    this.#byAddress.set(address, container);
    if (isActive) container.activeAtMs = monoMs;

    const use = addressUse(container, before, senders, interfaces);
    if (use === "shared") container.hasLostBytes = true;
    if (use === "running" || use === "unconfirmed") addByEnd(container.held, bytes);
    if (use === "running") claimByPorts(container, ports, allocations);
    const former = use === "shared" ? before && { ...before, held: new Map(), hasLostBytes: true } : undefined;
    container.wasSending = senders.length > 0;
    claimByAddress(container, address, allocations);
    return former;
  }
}

/**
 * Says whose the bytes and connections of an address are since the last read.
 *
 * - `shared`: two containers have used the address, so they could be either's.
 * - `running`: they are the container's.
 * - `unconfirmed`: the bytes are the container's. Its interface is unknown or gone, so a connection can be meant for the
 *   address's next user, which has not sent anything yet.
 * - `vacant`: the container had exited and stopped sending, so they are nobody's.
 */
type AddressUse = "shared" | "running" | "unconfirmed" | "vacant";

/** `senders` are the veth interfaces that have sent from the address. */
function addressUse(
  container: Container,
  before: Container | undefined,
  senders: readonly string[],
  interfaces: readonly string[],
): AddressUse {
  if (senders.length > 1 || (before?.wasSending && before !== container)) return "shared";
  if (container.veth === undefined) return "unconfirmed";
  if (interfaces.includes(container.veth)) return "running";
  return senders.length > 0 || container.wasSending ? "unconfirmed" : "vacant";
}

/** A container keeps its allocation while that is listed. Otherwise it gets the one that reports its address. */
function claimByAddress(container: Container, address: string, allocations: readonly LocalAllocation[]): void {
  if (allocations.some(({ id }) => id === container.allocationId)) return;
  const reporting = allocations.filter((allocation) => ownAddressesOf(allocation).includes(address));
  container.allocationId = soleOwner(reporting)?.id;
}

/** An IPv6 address belongs to the allocation that has the IPv4 address on the same interface. */
function claimByVeth(containers: readonly Container[]): void {
  const ownerByVeth = new Map(
    containers.flatMap(({ veth, allocationId: id }) => (veth && id ? [[veth, id] as const] : [])),
  );
  for (const container of containers) container.allocationId ??= ownerByVeth.get(container.veth ?? "");
}

function dropOverdueBytes(container: Container, { isLast, monoMs }: CounterReading): void {
  const isOverdue = isLast || monoMs - container.firstSeenAtMs >= HOLD_MS;
  if (container.allocationId !== undefined || !isOverdue) return;
  container.hasLostBytes ||= container.held.size > 0;
  container.held.clear();
}

export function endpointId({ address, port }: Endpoint): string {
  return `${address} ${port}`;
}

export function usersOfPort(port: string, allocations: readonly LocalAllocation[]): LocalAllocation[] {
  return allocations.filter(({ endpoints }) => endpoints.some((endpoint) => endpointId(endpoint) === port));
}

/** An address or a port can have several allocations while it changes hands. Returns none if their jobs differ. */
export function soleOwner(candidates: readonly LocalAllocation[]): LocalAllocation | undefined {
  if (new Set(candidates.map(({ namespace, job }) => `${namespace} ${job}`)).size > 1) return undefined;
  return candidates.find(({ phase }) => phase === undefined) ?? candidates[0];
}

function claimByPorts(container: Container, ports: readonly string[], allocations: readonly LocalAllocation[]): void {
  for (const port of ports) container.ports.add(port);
  if (!allocations.some(({ id }) => id === container.allocationId))
    container.allocationId = soleOwner(ports.flatMap((port) => usersOfPort(port, allocations)))?.id;
}

/** Returns the host ports that were forwarded since the last read, keyed by the container's address. */
function forwardedPorts({ ends, allocations }: CounterReading): Map<string, string[]> {
  const byAddress = new Map<string, string[]>();
  for (const endpoint of allocations.flatMap(({ endpoints }) => endpoints))
    for (const address of ends.split([{ kind: "forwarded", direction: "in", ...endpoint }]).keys())
      byAddress.getOrInsert(address, []).push(endpointId(endpoint));
  return byAddress;
}

function newContainer(veth: string | undefined, monoMs: number): Container {
  return { veth, firstSeenAtMs: monoMs, activeAtMs: monoMs, ports: new Set(), held: new Map(), hasLostBytes: false };
}

/** Nomad can report a short allocation after its interface is gone, so an address without an allocation stays longer. */
function isGone({ allocationId, veth, activeAtMs }: Container, { interfaces, monoMs }: CounterReading): boolean {
  if (allocationId === undefined) return monoMs - activeAtMs > IDLE_TIMEOUT_MS;
  return veth !== undefined && !interfaces.includes(veth);
}
