/**
 * Decides at each tick which nodes are up, and adds the time to their histories. It sends and reads nothing: it uses
 * the probes, the gossip members and the list of sidecars that probing has anyway. Gossip covers every node at all
 * times, so an observer that is drawn for one day knows the node's whole month.
 *
 * A sidecar that stops gracefully deletes its record. An outage therefore counts only once a later list of the
 * sidecars still has the node, and then it counts from its start.
 */
import { keyIdOf } from "../../../beacon/records/keys.js";
import { DAY_MS } from "../../../base/text/time-text.js";
import type { Clock } from "../../../runtime/clock.js";
import type { PeerRecords } from "../../watch/peer-records.js";
import type { KnownPeers } from "../peers/known-peers.js";
import type { PeerReach } from "../thread/reach-history.js";
import { addTime, type NodeHistory, type UptimeLog } from "./uptime-log.js";

export interface UptimeObserverDeps {
  log: UptimeLog;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  /** `observe` is called at this interval. */
  intervalMs: number;
  peerRecords: Pick<PeerRecords, "nodes" | "servers" | "statusOf" | "hasExpired">;
  peers: Pick<KnownPeers, "all" | "get" | "observes">;
  /** Returns the state of each peer that is being probed, by public key. */
  reach: () => ReadonlyMap<string, PeerReach>;
  /** Returns the public keys that the node has rotated away from. */
  formerKeysOf: (node: string) => readonly string[];
  /** Returns the time at which the node took its name from an earlier machine, or undefined if it did not. */
  tookNameAtMs: (node: string) => number | undefined;
  /** Returns false while Consul has an outage, or this node's clock is wrong. */
  canJudge: () => boolean;
}

type Listing = NonNullable<PeerRecords["nodes"]>;

/** After a longer gap between two ticks, this process was suspended and knows nothing of the time in between. */
const MAX_GAP_INTERVALS = 3;
/** After this node was blind, it waits as long again, up to this time, because gossip revives its members one by one. */
const MAX_HOLD_DOWN_MS = 120_000;

export class UptimeObserver {
  #tickMonoMs: number | undefined;
  #holdDownMs = 0;
  /** The list of sidecars at the previous tick. Each read from KV gives a new object. */
  #listing: Listing | undefined;
  /** The outages that may still turn out to be graceful stops. `listing` was the newest list when one began. */
  readonly #unconfirmed = new Map<string, { ms: number; listing: Listing }>();

  constructor(private readonly deps: UptimeObserverDeps) {}

  observe(): void {
    const { clock, log, peerRecords } = this.deps;
    const replies = this.#repliesByNode();
    const ms = this.#observedMs([...replies.values()].includes(true));
    const listing = peerRecords.nodes;
    if (ms === 0 || listing === undefined) {
      this.#unconfirmed.clear();
      return;
    }
    const nowMs = clock.nowMs();
    if (listing !== this.#listing) this.#updateNodes(listing, nowMs);
    for (const [node, history] of log.byNode) {
      const state = this.#stateOf(node, history, listing.has(node), replies.get(node));
      if (state === "down") {
        this.#addDowntime(node, history, ms, listing);
        continue;
      }
      this.#unconfirmed.delete(node);
      history.isDown = false;
      if (state === "up") addTime(history, "up", ms, nowMs);
    }
    this.#listing = listing;
  }

  /** Returns the time since the previous tick, or 0 if this node must abstain. Without any reply, it is cut off. */
  #observedMs(hasReply: boolean): number {
    const { clock, intervalMs, canJudge } = this.deps;
    const monoMs = clock.monoMs();
    const ms = Math.round(monoMs - (this.#tickMonoMs ?? monoMs));
    this.#tickMonoMs = monoMs;
    const isBlind = !hasReply || !canJudge() || ms > MAX_GAP_INTERVALS * intervalMs;
    if (!isBlind && this.#holdDownMs === 0) return ms;
    this.#holdDownMs = isBlind ? Math.min(MAX_HOLD_DOWN_MS, this.#holdDownMs + ms) : Math.max(0, this.#holdDownMs - ms);
    return 0;
  }

  /** The map lacks the nodes that are not being probed, or whose first probes are still under way. */
  #repliesByNode(): Map<string, boolean> {
    const replies = new Map<string, boolean>();
    for (const [key, { answeredAtMs, silentSinceMs }] of this.deps.reach()) {
      const node = this.deps.peers.get(key)?.name;
      if (node !== undefined && (answeredAtMs ?? silentSinceMs) !== undefined)
        replies.set(node, silentSinceMs === undefined);
    }
    return replies;
  }

  #updateNodes(listing: Listing, nowMs: number): void {
    const { log, peers, formerKeysOf, tookNameAtMs } = this.deps;
    for (const [name, { draws }] of listing) {
      const history = log.of(name);
      history.listedAtMs = nowMs;
      history.isSampled = peers.observes({ name, draws });
    }
    for (const { name, key } of peers.all()) {
      const history = log.of(name);
      const { keyId } = history;
      history.keyId = keyIdOf(key);
      // In a large cluster, this node can have watched an earlier machine through gossip, without ever reading its key.
      const sinceMs = keyId === undefined ? tookNameAtMs(name) : undefined;
      if (sinceMs !== undefined) history.days = history.days.filter(([day]) => day * DAY_MS >= sinceMs);
      if (keyId === undefined || keyId === history.keyId) continue;
      // A key that no rotation leads to belongs to a new installation, which inherits nothing.
      if (!formerKeysOf(name).map(keyIdOf).includes(keyId)) history.days = [];
    }
    log.prune(listing, nowMs);
  }

  #stateOf(node: string, { isDown }: NodeHistory, isListed: boolean, replies?: boolean): "up" | "down" | "stopped" {
    const { peerRecords } = this.deps;
    if (replies === true) return "up";
    const status = peerRecords.statusOf(node);
    // An outage continues if Consul forgets the dead node, or an operator forces it to leave.
    if (isDown && status !== "alive") return "down";
    if (!isListed) return "stopped";
    if (status === "leaving" || status === "left") {
      // Autopilot makes a dead server leave within seconds.
      return peerRecords.servers.some(({ name }) => name === node) ? "down" : "stopped";
    }
    return status === "failed" || replies === false || peerRecords.hasExpired(node) ? "down" : "up";
  }

  #addDowntime(node: string, history: NodeHistory, ms: number, listing: Listing): void {
    const earlier = this.#unconfirmed.get(node);
    const outage = { ms: ms + (earlier?.ms ?? 0), listing: earlier?.listing ?? listing };
    // The previous tick's list decides, because a restarted sidecar is listed a moment before it replies.
    history.isDown ||= earlier !== undefined && earlier.listing !== this.#listing;
    if (history.isDown) {
      addTime(history, "down", outage.ms, this.deps.clock.nowMs());
      this.#unconfirmed.delete(node);
    } else {
      this.#unconfirmed.set(node, outage);
    }
  }
}
