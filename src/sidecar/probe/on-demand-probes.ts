/**
 * Runs the probes that a user requests with `hypercore probe`. The sidecar sends them from the prober's worker, because
 * a reflector answers only senders whose key it has. Only cluster nodes with a trusted record are probed, one run at a
 * time and within ON_DEMAND_LIMITS, so that a sidecar cannot be used to send packets elsewhere. api/guard authorizes
 * the caller.
 *
 * Two nodes of a large cluster might not know each other. This sidecar then reads the other's record, and the other
 * reads this one's when the first probe arrives.
 */
import type { ProbeSample } from "../../beacon/quality/statistics.js";
import { type ConsulApi, ConsulError, type Member } from "../../agents/consul/api.js";
import type { Clock } from "../../runtime/clock.js";
import type { Self } from "../self/self.js";
import type { PeerRecords } from "../watch/peer-records.js";
import type { KnownPeers, ProbePeer } from "./peers/known-peers.js";
import type { PingOptions, PingResult } from "./thread/ping.js";
import type { AgreedKeys } from "./probe-keys.js";
import type { ProbePort } from "./probe-port.js";
import { ON_DEMAND_LIMITS, DEFAULT_PROBE_PORT } from "./probe-settings.js";
import { type Prober, ProberError } from "./thread/prober.js";
import type { Probing } from "./probing.js";
import type { ScanFigures } from "./scan/on-demand-scan.js";
import type { Tracer } from "./scan/tracer.js";
import { AUTHENTICATED } from "./stamp/stamp-layout.js";
import { canonicalAddress } from "./stamp/udp-socket.js";

export interface OnDemandProbeRequest {
  /** A node's name or a numeric address. */
  host: string;
  /** The UDP port, or 0 for the port that the node's sidecar has published. */
  port: number;
  count: number;
  intervalMs: number;
  timeoutMs: number;
  /** The size of each probe, or 0 for the smallest possible size. */
  sizeBytes: number;
  /** The run ends early if this many probes get no reply at all. With 0 it always sends `count` probes. */
  giveUpAfter: number;
}

/** Requests a full scan of one node (scan/on-demand-scan.ts). */
export interface OnDemandScanRequest extends Pick<OnDemandProbeRequest, "host" | "port"> {
  isScan: true;
}

/** Describes the node that an on-demand probe or scan was resolved to. */
export interface ProbedNode {
  node: string;
  /** The address is empty, and the port is 0, if they are not known. */
  address: string;
  port: number;
  sizeBytes: number;
  /** The node's gossip status according to the local agent. It is undefined if the token may not read members. */
  consulStatus: Member["status"] | undefined;
  /** Whether the node has replied to this node's probes before. */
  isKnown: boolean;
  /** Whether the two sidecars read each other's records only for this run, as happens in a large cluster. */
  isGuest: boolean;
}

export type RefusalReason =
  | "unknown-host" // No node of the cluster has this name or address.
  | "other-port" // The node's sidecar listens on another port.
  | "itself"
  | "no-sidecar" // The node is in Consul but runs no sidecar.
  | "not-trusted" // The node's record is not trusted, so there is no key for it.
  | "not-ready" // This sidecar has no reflector, or has not listed the nodes yet.
  | "over-limits" // The request exceeds ON_DEMAND_LIMITS.
  | "scans-off" // Scans are turned off on this sidecar.
  | "peer-takes-no-scans"
  | "busy"; // Another run is in progress.

export type OnDemandEvent =
  | { host: ProbedNode }
  | { refusal: RefusalReason; host?: ProbedNode }
  | { sample: ProbeSample }
  | { scan: ScanFigures }
  | { end: Pick<PingResult, "refused" | "unreachable"> };

/**
 * A target that has never replied drops probes until it has read this node's record, so losses are not counted for this
 * long.
 */
const WARM_UP_MS = 15_000;
const SCAN_WARM_UP_PING = { count: 1, intervalMs: 1_000, timeoutMs: 1_000, giveUpAfter: 0 };
/** The replies to a scan have no kernel timestamps, so these probes follow it and measure the round trip. */
const SCAN_TIMING_PING = { count: 5, intervalMs: 100, timeoutMs: 500, giveUpAfter: 2 };
/** A request waits this long for the record of a node that is not yet a known peer. */
const RECORD_TIMEOUT_MS = 5_000;
/** The addresses of unknown senders are looked up in Consul at most this often. */
const SENDER_LOOKUP_INTERVAL_MS = 10_000;
/** An unknown sender is forgotten after this time without a probe. */
const UNKNOWN_SENDER_TTL_MS = 60_000;

export interface OnDemandProbesDeps {
  consul: Pick<ConsulApi, "members">;
  clock: Pick<Clock, "nowMs" | "monoMs" | "sleep">;
  self: Pick<Self, "nodeRef">;
  peerRecords: Pick<PeerRecords, "nodes">;
  port: Pick<ProbePort, "listening" | "scanMtu" | "contact">;
  peers: Pick<KnownPeers, "all" | "addGuest" | "isGuest">;
  prober: Pick<Prober, "ping" | "scan" | "reach">;
  scanTargetOf: Probing["scanTargetOf"];
  tracer: Pick<Tracer, "traceOnDemand">;
}

export class OnDemandProbes {
  #isBusy = false;
  /**
   * Probes came from this address, which belongs to no cluster node, and were last seen at `atMs`. `isSteady` means
   * that two lookups in a row saw it.
   */
  #unknownSender: { address: string; atMs: number; isSteady: boolean } | undefined;
  #sendersLookedUpAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: OnDemandProbesDeps) {}

  /** Resolves when the run is complete or the signal aborts. Rejects with ProberError or ConsulError. */
  async run(
    order: OnDemandProbeRequest | OnDemandScanRequest,
    emit: (event: OnDemandEvent) => void,
    signal: AbortSignal,
  ): Promise<void> {
    const found = await this.#resolveTarget(order, signal);
    if ("refusal" in found) return emit(found);
    const { peer, host } = found;
    const refusal = this.#findRefusalReason(order, peer);
    if (refusal !== undefined) return emit({ refusal, host });
    this.#isBusy = true;
    try {
      emit({ host });
      const { keys } = peer;
      if (keys === undefined) throw new ProberError("NO-KEY", "this node and that one have no common key");
      if ("isScan" in order) return emit({ scan: await this.#scan({ ...peer, keys }, host, signal) });
      // The number of samples is capped, because anyone on the path can replay a reply.
      let left = 3 * order.count;
      const onSample = (sample: ProbeSample): void => {
        if ((left -= 1) >= 0) emit({ sample });
      };
      const { refused, unreachable } = await this.deps.prober.ping(pingOptions(order, host, keys), onSample, signal);
      emit({ end: { refused, ...(unreachable !== undefined && { unreachable }) } });
    } finally {
      this.#isBusy = false;
    }
  }

  #findRefusalReason(order: OnDemandProbeRequest | OnDemandScanRequest, peer: ProbePeer): RefusalReason | undefined {
    if ("isScan" in order) {
      if (this.deps.port.scanMtu === undefined) return "scans-off";
      if (peer.scanMtu === undefined) return "peer-takes-no-scans";
    } else if (!isWithinLimits(order)) return "over-limits";
    return this.#isBusy ? "busy" : undefined;
  }

  async #scan(peer: ProbePeer & { keys: AgreedKeys }, host: ProbedNode, signal: AbortSignal): Promise<ScanFigures> {
    const { prober, scanTargetOf, tracer, clock, port } = this.deps;
    const target = scanTargetOf(peer);
    if (target === undefined) throw new ProberError("NO-SCANS", "one of the two nodes does not accept scans");
    // A node that does not know this one drops probes until it has read this node's record. A warm-up probe keeps those
    // drops out of the scan's loss.
    if (host.isGuest) await prober.ping(pingOptions(SCAN_WARM_UP_PING, host, peer.keys), () => {}, signal);
    const startedAtMs = Math.round(clock.nowMs());
    const { ports, ...figures } = await prober.scan(target, signal);
    const exactTime = figures.lost < figures.sent && (await this.#measureExactTime(host, peer.keys, signal));
    const link = { peer: peer.name, address: target.address, port: target.port };
    const trace = ports && (await tracer.traceOnDemand({ ...link, ports }, signal));
    return {
      ...figures,
      ...exactTime,
      startedAtMs,
      ...(port.contact && { sourceAddress: port.contact.address }),
      ...(trace && { trace }),
    };
  }

  /** Returns undefined if an end lacks kernel timestamps, or if the probes are lost or find no free source port. */
  async #measureExactTime(host: ProbedNode, keys: AgreedKeys, signal: AbortSignal) {
    const options = pingOptions(SCAN_TIMING_PING, { ...host, isKnown: true }, keys);
    const result = await this.deps.prober.ping(options, () => {}, signal).catch(() => undefined);
    const { rtt, isExact } = result?.summary ?? {};
    return rtt && isExact && { rttUs: rtt.p50Us, isExact };
  }

  /**
   * Handles the addresses from which unknown senders have probed this node. If a cluster node has such an address, its
   * record is read, so that its probes get replies. It never rejects.
   */
  async onUnknownSenders(addresses: readonly string[]): Promise<void> {
    const { clock, peers } = this.deps;
    if (addresses.length === 0 || clock.monoMs() - this.#sendersLookedUpAtMs < SENDER_LOOKUP_INTERVAL_MS) return;
    this.#sendersLookedUpAtMs = clock.monoMs();
    const members = await this.#fetchConsulMembers().catch(() => undefined);
    for (const { name, address } of members ?? [])
      if (addresses.includes(canonicalAddress(address) ?? "")) peers.addGuest(name);
    const isMember = (caller: string): boolean =>
      members?.some(({ address }) => canonicalAddress(address) === caller) ?? true;
    const unknownAddresses = addresses.filter((caller) => !isMember(caller));
    const before = this.#unknownSender;
    const isSteady =
      before !== undefined &&
      unknownAddresses.includes(before.address) &&
      clock.monoMs() - before.atMs < UNKNOWN_SENDER_TTL_MS;
    const address = isSteady ? before.address : unknownAddresses[0];
    if (address !== undefined && (isSteady || this.unknownSender === undefined))
      this.#unknownSender = { address, atMs: clock.monoMs(), isSteady };
  }

  /**
   * Probes keep arriving from this address, which belongs to no cluster node. That suggests NAT on the path, so the
   * node publishes the address in its state.
   */
  get unknownSender(): string | undefined {
    const { address, atMs = -Infinity, isSteady = false } = this.#unknownSender ?? {};
    return isSteady && this.deps.clock.monoMs() - atMs < UNKNOWN_SENDER_TTL_MS ? address : undefined;
  }

  async #resolveTarget(
    { host, port, sizeBytes }: { host: string; port: number; sizeBytes?: number },
    signal: AbortSignal,
  ): Promise<{ peer: ProbePeer; host: ProbedNode } | { refusal: RefusalReason; host?: ProbedNode }> {
    const { self, peerRecords, port: own, peers, prober } = this.deps;
    const sidecars = peerRecords.nodes;
    if (own.listening === undefined || sidecars === undefined) return { refusal: "not-ready" };
    const members = new Map((await this.#fetchConsulMembers(signal))?.map((member) => [member.name, member]));
    const peerOf = (name: string): ProbePeer | undefined => peers.all().find((peer) => peer.name === name);
    const matches = nodeMatcher(host);
    const names = [...new Set([...members.keys(), ...sidecars.keys()])].filter((name) =>
      matches(name, [members.get(name)?.address, peerOf(name)?.contact.address]),
    );
    // Several nodes can share an address. Then the port tells them apart.
    const node = names.find((name) => peerOf(name)?.contact.port === (port || DEFAULT_PROBE_PORT)) ?? names[0];
    if (node === undefined) return { refusal: "unknown-host" };
    const member = members.get(node);
    const describeNode = (peer = peerOf(node)): ProbedNode => ({
      node,
      address: peer?.contact.address ?? member?.address ?? "",
      port: peer?.contact.port ?? 0,
      sizeBytes: sizeBytes || AUTHENTICATED.baseBytes,
      consulStatus: member?.status,
      isKnown: peer !== undefined && prober.reach.of(peer.key).answeredAtMs !== undefined,
      isGuest: peers.isGuest(node),
    });
    if (node === self.nodeRef?.node)
      return { refusal: port === 0 || port === own.listening.port ? "itself" : "other-port", host: describeNode() };
    if (!sidecars.has(node)) return { refusal: port === 0 ? "no-sidecar" : "other-port", host: describeNode() };
    const peer = peerOf(node) ?? (await this.#awaitRecord(node, peerOf, signal));
    if (peer === undefined) return { refusal: "not-trusted", host: describeNode() };
    if (port !== 0 && port !== peer.contact.port) return { refusal: "other-port", host: describeNode(peer) };
    return { peer, host: describeNode(peer) };
  }

  async #awaitRecord(
    node: string,
    peerOf: (name: string) => ProbePeer | undefined,
    signal: AbortSignal,
  ): Promise<ProbePeer | undefined> {
    const { clock, peers } = this.deps;
    peers.addGuest(node);
    const endMs = clock.monoMs() + RECORD_TIMEOUT_MS;
    while (clock.monoMs() < endMs && !signal.aborted && peerOf(node) === undefined) await clock.sleep(200, signal);
    return peerOf(node);
  }

  /** Returns undefined if Consul is unreachable or the token may not read members. */
  async #fetchConsulMembers(signal?: AbortSignal): Promise<Member[] | undefined> {
    try {
      return await this.deps.consul.members(signal === undefined ? {} : { signal });
    } catch (error) {
      // The request can go on without Consul, because the sidecar still has its peers' records.
      if (error instanceof ConsulError) return undefined;
      throw error;
    }
  }
}

function pingOptions(
  { count, intervalMs, timeoutMs, giveUpAfter }: Omit<OnDemandProbeRequest, "host" | "port" | "sizeBytes">,
  { address, port, sizeBytes: packetBytes, isKnown, consulStatus = "alive" }: ProbedNode,
  { outgoing: key }: AgreedKeys,
): PingOptions {
  const needsWarmUp = !isKnown && consulStatus === "alive";
  const warmUpProbes = needsWarmUp ? Math.ceil(WARM_UP_MS / Math.max(intervalMs, timeoutMs)) : 0;
  return {
    address,
    port,
    key,
    count,
    giveUpAfter: giveUpAfter || count,
    intervalMs,
    timeoutMs,
    packetBytes,
    warmUpProbes,
  };
}

function isWithinLimits(order: OnDemandProbeRequest): boolean {
  const isWithin = (name: keyof typeof ON_DEMAND_LIMITS): boolean =>
    order[name] >= ON_DEMAND_LIMITS[name].min && order[name] <= ON_DEMAND_LIMITS[name].max;
  return (
    isWithin("count") &&
    isWithin("intervalMs") &&
    isWithin("timeoutMs") &&
    (order.sizeBytes === 0 || isWithin("sizeBytes"))
  );
}

/**
 * Returns a predicate for the nodes that `host` names: by node name or Consul DNS name, ignoring case, or by address.
 */
function nodeMatcher(host: string): (name: string, addresses: readonly (string | undefined)[]) => boolean {
  const numeric = canonicalAddress(host);
  if (numeric !== undefined)
    return (_, addresses) =>
      addresses.some((address) => address !== undefined && canonicalAddress(address) === numeric);
  const wanted = host.toLowerCase().replace(/\.$/, "");
  const inDns = wanted.replace(/\.node(?:\.[^.]+)?\.consul$/, "");
  return (name) => [wanted, inDns].includes(name.toLowerCase());
}
