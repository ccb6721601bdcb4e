/**
 * Models the input chain of a host's firewall on the simulated network, with the token buckets of nftables. It sees all
 * that the host receives: probes, the replies to its own probes, TCP handshakes and Consul's gossip.
 */
import { TokenBucket } from "../../src/runtime/limits/token-bucket.js";
import type { Packet, SimulatedNetwork } from "./simulated-network.js";

interface Limit {
  perS: number;
  burst: number;
}

export interface FirewallRules {
  /** This limits all UDP packets together. */
  udp?: Limit;
  /** This limits the new flows of each source. */
  newFlows?: Limit;
  /** A source that exceeds this rate of new flows is dropped altogether for `forMs`. */
  ban?: Limit & { forMs: number };
}

/** Ordinary flood rules. The ban is that of MikroTik's manual. */
export const COMMON_RULES: FirewallRules = {
  udp: { perS: 100, burst: 20 },
  newFlows: { perS: 10, burst: 5 },
  ban: { perS: 32, burst: 32, forMs: 600_000 },
};

/** Consul gossips to three nodes every 200 ms while it has news, and sends a probe and a reply every second. */
const MAX_GOSSIP_PER_S = 17;
/** Linux forgets a UDP flow after this time without a packet. */
const FLOW_TIMEOUT_MS = 30_000;

export class SimulatedFirewall {
  /** These count the dropped packets by rule. */
  readonly dropped = { udp: 0, newFlows: 0, ban: 0 };
  #gossipAtMs: number;
  readonly #buckets = new Map<string, TokenBucket>();
  readonly #bannedUntilMs = new Map<number, number>();
  /** The time of the last packet of each flow that has had a reply. */
  readonly #flows = new Map<string, number>();

  /** Puts the firewall in front of a host. It applies on top of the network's `impairment`, also a later one. */
  constructor(
    private readonly network: SimulatedNetwork,
    readonly host: number,
    private readonly rules: FirewallRules,
  ) {
    const roundTrip = network.roundTrip.bind(network);
    network.roundTrip = (packet) => {
      const rttMs = roundTrip(packet);
      return rttMs !== undefined && this.#passes(packet) ? rttMs : undefined;
    };
    this.#gossipAtMs = network.time.monoMs();
  }

  #passes({ from, to, protocol, sourcePort }: Packet): boolean {
    const nowMs = this.network.time.monoMs();
    const hasReply = protocol !== "probe" || this.network.host(to).sidecar === "running";
    if (to !== this.host && (from !== this.host || !hasReply)) return true;
    this.#receiveGossip(nowMs);
    const source = to === this.host ? from : to;
    if (nowMs < (this.#bannedUntilMs.get(source) ?? 0)) return this.#drop("ban");
    const flow = `${source} ${protocol} ${sourcePort}`;
    // Every packet of a flow is new to connection tracking until the flow has had a reply.
    const isNew = to === this.host && nowMs - (this.#flows.get(flow) ?? -Infinity) > FLOW_TIMEOUT_MS;
    if (isNew && !this.#allows("ban", source)) {
      this.#bannedUntilMs.set(source, nowMs + (this.rules.ban?.forMs ?? 0));
      return false;
    }
    if ((isNew && !this.#allows("newFlows", source)) || (protocol !== "tcp" && !this.#allows("udp"))) return false;
    if (to === this.host && hasReply) this.#flows.set(flow, nowMs);
    return true;
  }

  /** Counts the gossip that has arrived until now. It is a Poisson process, and needs no timers this way. */
  #receiveGossip(nowMs: number): void {
    const perS = Math.min(MAX_GOSSIP_PER_S, this.network.hosts.length + 2);
    for (; this.#gossipAtMs < nowMs; this.#gossipAtMs -= (1_000 * Math.log(1 - this.network.random())) / perS)
      this.#allows("udp", 0, this.#gossipAtMs);
  }

  #allows(rule: keyof FirewallRules, source = 0, atMs = this.network.time.monoMs()): boolean {
    const limit = this.rules[rule];
    if (limit === undefined) return true;
    const bucket = this.#buckets.get(`${rule} ${source}`) ?? new TokenBucket(limit.perS, limit.burst);
    this.#buckets.set(`${rule} ${source}`, bucket);
    return bucket.tryTake(atMs) || this.#drop(rule);
  }

  #drop(rule: keyof FirewallRules): false {
    this.dropped[rule] += 1;
    return false;
  }
}
