/**
 * Tells where the other end of a workload's traffic is. Nodes are known from the local Consul agent's member list, so
 * they need no running sidecar. Consul's servers are asked only for the zones of nodes that had traffic.
 */
import { BlockList, isIP, isIPv6, SocketAddress } from "node:net";
import type { ConsulApi } from "../../../agents/consul/api.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import type { TrafficEnd, UsageStatement } from "../../../beacon/proofs/usage-record.js";
import { parseSignedDocument, stateKey } from "../../../beacon/records/consul-documents.js";
import { STATE, verifyStatement } from "../../../beacon/records/envelope.js";
import { sanitizeText } from "../../../base/fields.js";
import { DESTINATIONS, listedPrice } from "../../../beacon/records/prices.js";
import type { NodeState } from "../../../beacon/records/record.js";
import type { Clock } from "../../../runtime/clock.js";
import { isLoopback } from "../../../runtime/loopback.js";
import type { AddressRange } from "../../../sidecar/measure/tariff.js";
import { canonicalAddress, type PeerNode } from "./counters.js";

const MIN_MEMBERS_READ_INTERVAL_MS = 5_000;
const ZONE_TTL_MS = 6 * 3_600_000;
const MISSING_ZONE_TTL_MS = 900_000;
/** The traffic report waits this long for Consul. */
const READ_TIMEOUT_MS = 2_000;
const READ_CONCURRENCY = 8;

export interface AddressBookDeps {
  consul: Pick<ConsulApi, "members" | "nodeEntry" | "kvGet">;
  clock: Pick<Clock, "monoMs">;
  own: () => Pick<NodeState, "node" | "zone" | "prices"> | undefined;
  ranges: readonly AddressRange[];
}

export class AddressBook {
  /** The entries are addresses and node names. The list is undefined until Consul has responded. */
  #members: (readonly [string, string])[] | undefined;
  #membersReadAtMs = Number.NEGATIVE_INFINITY;
  #nodeByAddress = new Map<string, string>();
  readonly #zones = new Map<string, { zone: string | undefined; expiresAtMs: number }>();
  /** The longest prefix comes first. */
  readonly #ranges: { name: string; isRegion: boolean; subnet: BlockList }[];
  /** The name is undefined if this node is in no region, or if Consul has not responded yet. */
  #ownRegion: string | undefined;
  readonly #containerSubnets = new Map<string, BlockList>();

  constructor(private readonly deps: AddressBookDeps) {
    this.#ranges = deps.ranges
      .toSorted((a, b) => b.prefixLength - a.prefixLength)
      .map(({ name, address, prefixLength, isRegion = false }) => ({
        name,
        isRegion,
        subnet: subnetOf(address, prefixLength),
      }));
  }

  get addresses(): ReadonlySet<string> {
    return new Set(this.#nodeByAddress.keys());
  }

  /** Takes the zones from a report of an earlier process. They count until Consul or a peer gives another one. */
  restoreZones({ rows }: Pick<UsageStatement, "rows">): void {
    for (const { node, zone } of rows.flatMap(({ destinations = [] }) => destinations))
      if (node !== undefined && zone !== undefined) this.#zones.set(node, { zone, expiresAtMs: 0 });
  }

  /** Learns the addresses of all nodes. `local` has those of this host and its allocations. Never rejects. */
  async refresh(peers: readonly PeerNode[], local: readonly string[]): Promise<void> {
    await this.#readMembers();
    this.#ownRegion = this.#findOwnRegion();
    // A later entry wins, so a peer cannot claim the address of another member.
    const claims = [
      ...peers.flatMap(({ node, address, otherAddress = address }) => [address, otherAddress].map((at) => [at, node])),
      ...(this.#members ?? []),
      ...local.map((address) => [address, this.deps.own()?.node]),
    ];
    this.#nodeByAddress = new Map();
    for (const [claimed = "", node] of claims) {
      const address = canonicalAddress(claimed);
      if (address !== undefined && node !== undefined) this.#nodeByAddress.set(address, node);
    }
    const nodes = new Set(this.#nodeByAddress.values());
    for (const node of this.#zones.keys()) if (this.#members && !nodes.has(node)) this.#zones.delete(node);
    for (const { node, zone } of peers) this.#rememberZone(node, zone);
  }

  /** Addresses in these subnets, given in CIDR notation, are on this host. */
  addContainerSubnets(cidrs: readonly string[]): void {
    for (const cidr of cidrs) {
      const [address = "", prefixLength] = cidr.split("/");
      this.#containerSubnets.set(cidr, subnetOf(address, Number(prefixLength)));
    }
  }

  /** Looks up the zones of the nodes at these addresses. If Consul fails, the known zones stay. Never rejects. */
  async readZones(addresses: readonly string[]): Promise<void> {
    const own = this.deps.own();
    if (own?.zone === undefined) return;
    const due = [...new Set(addresses.flatMap((address) => this.#nodeByAddress.get(address) ?? []))].filter(
      (node) => node !== own.node && (this.#zones.get(node)?.expiresAtMs ?? 0) <= this.deps.clock.monoMs(),
    );
    const signal = AbortSignal.timeout(READ_TIMEOUT_MS);
    await forEachConcurrently(due, READ_CONCURRENCY, (node) => this.#readZone(node, signal).catch(() => {}));
  }

  /** `other` is the other end of a kernel counter: an address, `internet` or `unknown`. */
  locate(other: string): TrafficEnd {
    // Without the member list, a public address could be a node's.
    if (other === "internet" && this.#members !== undefined) return { to: "internet" };
    if (isIP(other) === 0) return { to: "unknown" };
    const own = this.deps.own();
    const address = socketAddressOf(other);
    const isLocal = isLoopback(other) || this.#containerSubnets.values().some((subnet) => subnet.check(address));
    const end = this.#locateNode(this.#nodeByAddress.get(other) ?? (isLocal ? own?.node : undefined));
    if (end.to === "same-node") return end;
    const ranges = this.#rangesWith(address);
    // Within a region, the price of a member's zone wins, so that a range for the whole private network does not hide it.
    const isInOtherRegion = ranges.some(({ isRegion }) => isRegion);
    if (!isInOtherRegion && listedPrice(own?.prices ?? {}, end) !== undefined) return end;
    const range = ranges[0]?.name;
    if (range === undefined) return end;
    const to = DESTINATIONS.find((destination) => destination === range);
    if (to === "same-zone" && own?.zone !== undefined) return { zone: own.zone, ...end, to };
    return to === undefined ? { ...end, to: "range", range } : { ...end, to };
  }

  /** This node's own region is left out, so that all nodes can have the same list of regions. */
  #rangesWith(address: SocketAddress) {
    const matching = this.#ranges.filter(({ subnet }) => subnet.check(address));
    const region = matching.find(({ isRegion }) => isRegion)?.name;
    const isOtherRegion = this.#members !== undefined && region !== this.#ownRegion;
    return isOtherRegion ? matching : matching.filter(({ isRegion }) => !isRegion);
  }

  /** Only the agent's address counts, because the address of a container bridge can lie in any region's range. */
  #findOwnRegion(): string | undefined {
    const [claimed = ""] = this.#members?.findLast(([, node]) => node === this.deps.own()?.node) ?? [];
    const address = canonicalAddress(claimed);
    if (address === undefined) return undefined;
    return this.#ranges.find(({ isRegion, subnet }) => isRegion && subnet.check(socketAddressOf(address)))?.name;
  }

  #locateNode(node: string | undefined): TrafficEnd {
    const own = this.deps.own();
    if (node === undefined || own === undefined) return { to: "unknown" };
    const zone = node === own.node ? own.zone : this.#zones.get(node)?.zone;
    const place = { node, ...(zone !== undefined && { zone }) };
    if (node === own.node) return { to: "same-node", ...place };
    if (zone !== undefined && own.zone !== undefined)
      return { to: zone === own.zone ? "same-zone" : "other-zone", ...place };
    const hasZonePrices = (own.prices?.["same-zone"] ?? own.prices?.["other-zone"]) !== undefined;
    return { to: hasZonePrices ? "unknown" : "other-node", ...place };
  }

  async #readMembers(): Promise<void> {
    const { consul, clock } = this.deps;
    if (clock.monoMs() - this.#membersReadAtMs < MIN_MEMBERS_READ_INTERVAL_MS) return;
    this.#membersReadAtMs = clock.monoMs();
    // The sidecar's other reads log an outage of Consul.
    const members = await consul.members({ timeoutMs: READ_TIMEOUT_MS }).catch(() => []);
    if (members.length === 0) return;
    // A live member may have taken over the address of a departed one.
    this.#members = members
      .toSorted((a, b) => Number(a.status === "alive") - Number(b.status === "alive"))
      .map(({ address, name }) => [address, sanitizeText(name)]);
  }

  /** Reads the node's metadata, or else its last signed state, whose zone holds even after the state has expired. */
  async #readZone(node: string, signal: AbortSignal): Promise<void> {
    const options = { consistency: "stale", signal } as const;
    const inCatalog = (await this.deps.consul.nodeEntry(node, options))?.nodeMeta?.["zone"];
    if (inCatalog) return this.#rememberZone(node, sanitizeText(inCatalog));
    const { value: entry } = await this.deps.consul.kvGet(stateKey(node), options);
    const document = entry && parseSignedDocument(entry.value);
    const state = document && verifyStatement(STATE, document.sealed);
    this.#rememberZone(node, state?.ok && state.signed.record.node === node ? state.signed.record.zone : undefined);
  }

  /** A sidecar that stops deletes its state, so the last known zone stays if there is no new one. */
  #rememberZone(node: string, zone: string | undefined): void {
    const ttlMs = zone === undefined ? MISSING_ZONE_TTL_MS : ZONE_TTL_MS;
    this.#zones.set(node, { zone: zone ?? this.#zones.get(node)?.zone, expiresAtMs: this.deps.clock.monoMs() + ttlMs });
  }
}

function socketAddressOf(address: string): SocketAddress {
  return new SocketAddress({ address, family: isIPv6(address) ? "ipv6" : "ipv4" });
}

function subnetOf(address: string, prefixLength: number): BlockList {
  const subnet = new BlockList();
  subnet.addSubnet(address, prefixLength, isIPv6(address) ? "ipv6" : "ipv4");
  return subnet;
}
