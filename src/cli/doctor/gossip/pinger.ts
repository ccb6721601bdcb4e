/** Sends gossip pings from a fixed set of source ports, and matches their acks. */
import { randomInt } from "node:crypto";
import type { ProbeEndpoint } from "../../../sidecar/probe/probe-settings.js";
import { ANY_ADDRESS, familyOf, UdpSocket } from "../../../sidecar/probe/stamp/udp-socket.js";
import { decodeAck, encodeIndirectPing, encodePing, type Keyring, type NamedEndpoint } from "./memberlist.js";

export interface PingReply {
  rttUs: number;
  hasGossip: boolean;
}

/** `unreadable` means that the member has replied with a key that this command lacks. */
export type PingResult = PingReply | "lost" | "unreadable";

interface PendingPing {
  socket: UdpSocket;
  to: ProbeEndpoint;
  sentNs: bigint;
  settle(result: PingResult): void;
}

/** All members share these source ports, which also limits the entries that a firewall keeps for each member. */
export const SOURCE_PORTS = 64;
/** Consul itself waits half as long. */
const PING_TIMEOUT_MS = 1_000;
/** After a stall, the event loop runs its timers before it reads the acks that have arrived. */
const SOCKET_READ_GRACE_MS = 2;
const HEADER_BYTES = { ipv4: 28, ipv6: 48 };

export class Pinger {
  readonly #sockets = new Map<string, Promise<UdpSocket>>();
  readonly #pending = new Map<number, PendingPing>();
  #sequence = randomInt(2 ** 30);

  /** Pings leave from `source`, which should be the agent's address, because firewalls know that one. */
  constructor(private readonly deps: { keys: Keyring; source: string | undefined }) {}

  /** Sends an IP packet of `bytes` from the source port number `flow`. Rejects if that port cannot be opened. */
  ping(to: ProbeEndpoint, flow: number, bytes = 0): Promise<PingResult> {
    const payloadBytes = bytes - HEADER_BYTES[familyOf(to.address) ?? "ipv4"];
    return this.#send(to, flow, (sequence) => encodePing(sequence, this.deps.keys, payloadBytes));
  }

  /** Asks the agent `through` to ping `target`, and returns what became of that ping. */
  pingIndirectly(through: ProbeEndpoint, flow: number, target: NamedEndpoint): Promise<PingResult> {
    return this.#send(through, flow, (sequence) => encodeIndirectPing(sequence, this.deps.keys, target));
  }

  async #send(to: ProbeEndpoint, flow: number, packetOf: (sequence: number) => Uint8Array): Promise<PingResult> {
    const socket = await this.#socket(familyOf(to.address) ?? "ipv4", flow);
    const sequence = (this.#sequence += 1);
    const packet = packetOf(sequence);
    return new Promise((resolve) => {
      const settle = (result: PingResult): void => {
        clearTimeout(timer);
        this.#pending.delete(sequence);
        resolve(result);
      };
      let timer = setTimeout(() => (timer = setTimeout(settle, SOCKET_READ_GRACE_MS, "lost")), PING_TIMEOUT_MS);
      this.#pending.set(sequence, { socket, to, sentNs: process.hrtime.bigint(), settle });
      socket.send(packet, to);
    });
  }

  async close(): Promise<void> {
    await Promise.allSettled([...this.#sockets.values()].map(async (opening) => (await opening).close()));
  }

  #socket(family: keyof typeof HEADER_BYTES, flow: number): Promise<UdpSocket> {
    const id = `${family} ${flow}`;
    const { source } = this.deps;
    const opening: Promise<UdpSocket> =
      this.#sockets.get(id) ??
      UdpSocket.open({
        address: source !== undefined && familyOf(source) === family ? source : ANY_ADDRESS[family],
        port: 0,
        onMessage: (bytes, from, atNs) => void opening.then((socket) => this.#receive(socket, bytes, from, atNs)),
      });
    this.#sockets.set(id, opening);
    return opening;
  }

  #receive(socket: UdpSocket, bytes: Uint8Array, from: ProbeEndpoint, atNs: bigint): void {
    const ack = decodeAck(bytes, this.deps.keys);
    if (ack !== undefined) {
      const ping = this.#pending.get(ack.sequence);
      return ping?.settle({ rttUs: Number(atNs - ping.sentNs) / 1_000, hasGossip: ack.hasGossip });
    }
    for (const ping of this.#pending.values())
      if (ping.socket === socket && ping.to.address === from.address && ping.to.port === from.port)
        ping.settle("unreadable");
  }
}
