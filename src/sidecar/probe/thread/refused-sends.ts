/** Counts the packets that this host's kernel has refused to send, by peer and reason. It does no I/O. */
import { getSystemErrorName } from "node:util";
import type { RefusalName } from "../../../beacon/diagnosis/causes/sources.js";
import type { Cause } from "../../../beacon/records/record.js";
import type { KnownSender } from "../probe-settings.js";

/** Node.js has no name for this error of Linux, and gives a text with its number instead. */
const ENOKEY = getSystemErrorName(-126);

/** An unconnected UDP socket gets no errors from routers, so all of these come from this host. */
const REFUSAL_BY_ERROR: Readonly<Record<string, RefusalName>> = {
  EPERM: "own-firewall",
  ENETUNREACH: "no-route",
  // The routes `unreachable`, `prohibit` and `blackhole`.
  EHOSTUNREACH: "no-route",
  EACCES: "no-route",
  EINVAL: "no-route",
  // No peer of the tunnel has the address among its allowed IPs, or that peer has no endpoint.
  [ENOKEY]: "wireguard",
  EDESTADDRREQ: "wireguard",
};
/** A count begins anew after this time without a refusal. */
const FORGET_AFTER_MS = 60_000;

/** `id` is the peer's. */
export type RefusedSend = Omit<Cause, "device" | "peer"> & { id: string };

export class RefusedSends {
  #peers: readonly KnownSender[] = [];
  readonly #refused = new Map<string, RefusedSend>();

  /** Only the packets to these peers count, because an open reflector replies to any number of addresses. */
  setPeers(peers: readonly KnownSender[]): void {
    this.#peers = peers;
  }

  /** `code` is the system's error code. */
  add(code: string, address: string, nowMs: number): void {
    const counter = REFUSAL_BY_ERROR[code];
    const { id } = this.#peers.find((peer) => peer.address === address) ?? {};
    if (counter === undefined || id === undefined) return;
    const key = `${counter} ${id}`;
    const { count = 0, sinceMs = nowMs } = this.#refused.get(key) ?? {};
    this.#refused.set(key, { id, counter, count: count + 1, sinceMs, untilMs: nowMs });
  }

  recent(nowMs: number): RefusedSend[] {
    for (const [key, { untilMs }] of this.#refused)
      if (Math.abs(nowMs - untilMs) > FORGET_AFTER_MS) this.#refused.delete(key);
    return [...this.#refused.values()];
  }
}
