/**
 * Reads the states of this node's probe peers into the StateStore. A state is read once, and again only if the peer's
 * digest key changes (beacon/records/record-digest.ts), so the number of reads does not grow with the cluster.
 *
 *   list digest keys and gossip members ─▶ find the changed peers ─▶ read their states and pins ─▶ check trust
 */
import { undefinedOnError } from "../../agents/agent-error.js";
import { BoundedList } from "../../agents/consul/complete-read.js";
import { NODES_PREFIX } from "../../beacon/records/consul-documents.js";
import type { Signed, Verified } from "../../beacon/records/envelope.js";
import type { NodeState } from "../../beacon/records/record.js";
import {
  DIGEST_SUBPREFIX,
  digestPrefix,
  parseDigests,
  hashPeerName,
  type RecordDigest,
} from "../../beacon/records/record-digest.js";
import { hasVisibleValues } from "../../beacon/trust/node-view.js";
import { trustStateForRejection, type TrustState } from "../../beacon/trust/trust-state.js";
import type { TrustPolicy } from "../../beacon/trust/trust-policy.js";
import type { ConsulApi, Member } from "../../agents/consul/api.js";
import { forEachConcurrently } from "../../base/for-each-concurrently.js";
import type { Clock } from "../../runtime/clock.js";
import type { NodeRef, Self } from "../self/self.js";
import { signedStateOf, type StateStore } from "./records/state-store.js";

interface PeerEntry {
  /** The node had this digest when its record was read. */
  digest: RecordDigest;
  /** Undefined if the read found a valid record. Otherwise it is the trust state that the failure implies. */
  refused: TrustState | undefined;
  /**
   * An unusable record or an unresponsive peer is reread at this monotonic time. `backoffMs` doubles with each read.
   */
  retryAtMs: number;
  backoffMs: number;
}

export interface PeerRecordsDeps {
  consul: Pick<ConsulApi, "kvKeys" | "members">;
  clock: Pick<Clock, "monoMs">;
  self: Pick<Self, "nodeRef">;
  states: Pick<StateStore, "readNode" | "get" | "lastGood">;
  trust: Pick<TrustPolicy, "trustOf" | "pinOnFirstUse">;
  /** Updates the node's local pin from KV. Rejects with ConsulError. */
  syncPin: (node: NodeRef, signal: AbortSignal) => Promise<void>;
  /** Runs if KV has too many records of departed nodes to list them. */
  onCrowded?: () => void;
  /** Gets each state that was read, also one that was rejected for its time. */
  onState?: (state: Signed<NodeState>) => void;
}

const READ_CONCURRENCY = 4;
const MAX_DIGEST_LIST_BYTES = 64 * 1_024;
/** If digests are read node by node, a sidecar rereads at most one known digest in this time, on average. */
const DIGEST_READ_INTERVAL_MS = 1_000;
const MAX_CLUSTER_SIZE = 10_000;
const MIN_MEMBERS_READ_INTERVAL_MS = 5_000;
/** The member list is read less often in a large cluster, because it has 2 MB with 5,000 members. */
const MEMBERS_READ_INTERVAL_PER_NODE_MS = 10;
/** A peer without a usable record is first reread this soon, because it might be about to write one. */
const MIN_BACKOFF_MS = 1_000;
const MAX_BACKOFF_MS = 900_000;
const RESET_BACKOFF = { retryAtMs: 0, backoffMs: MIN_BACKOFF_MS };

export class PeerRecords {
  #digests: ReadonlyMap<string, RecordDigest> | undefined;
  /** Keyed by node name. It is undefined if the token may not read the members. */
  #members: ReadonlyMap<string, Member> | undefined;
  #membersReadAtMs = Number.NEGATIVE_INFINITY;
  readonly #entries = new Map<string, PeerEntry>();
  readonly #keyList: BoundedList;
  #allDigestsReadAtMs = Number.NEGATIVE_INFINITY;
  /** The members that have been asked for their digests since then. */
  readonly #askedMembers = new Set<string>();

  constructor(private readonly deps: PeerRecordsDeps) {
    this.#keyList = new BoundedList(deps.clock);
  }

  /**
   * Returns the digest (the summary of its state) of every node that runs a sidecar, by node name. It is undefined
   * until `list` has been called.
   */
  get nodes(): ReadonlyMap<string, RecordDigest> | undefined {
    return this.#digests;
  }

  /** Returns false if the node has failed or left the gossip pool. An unknown node counts as alive. */
  isAlive(node: string): boolean {
    const member = this.#members?.get(node);
    return member === undefined || member.status === "alive";
  }

  /** Returns true if the node has left the gossip pool on purpose, or an operator has forced it to. */
  hasLeft(node: string): boolean {
    const status = this.#members?.get(node)?.status;
    return status === "leaving" || status === "left";
  }

  /** Returns the node's status in the gossip pool, or undefined if it is unknown. */
  statusOf(node: string): Member["status"] | undefined {
    return this.#members?.get(node)?.status;
  }

  /** Returns true if the node's record had expired when it was last read, as that of a crashed sidecar does. */
  hasExpired(node: string): boolean {
    return this.#entries.get(node)?.refused === "expired";
  }

  get members(): readonly Member[] {
    return [...(this.#members?.values() ?? [])];
  }

  /** Returns the known Consul servers. That includes departed ones, which stay in the gossip pool for a day. */
  get servers(): readonly Member[] {
    return this.members.filter(({ serverId }) => serverId !== undefined);
  }

  /** Returns the node's address in the gossip pool, or undefined if it is unknown. */
  addressOf(node: string): string | undefined {
    return this.#members?.get(node)?.address;
  }

  /** Returns the address and port on which the node's Consul agent gossips, or undefined if they are unknown. */
  gossipEndpointOf(node: string): { address: string; port: number } | undefined {
    const { address, port } = this.#members?.get(node) ?? {};
    return address === undefined || port === undefined ? undefined : { address, port };
  }

  /** Returns true if a live member has the node's gossip address and port, as after a node was replaced. */
  sharesGossipEndpoint(node: string): boolean {
    const { address, port } = this.#members?.get(node) ?? {};
    return this.members.some(
      (other) => other.name !== node && other.status === "alive" && other.address === address && other.port === port,
    );
  }

  /** Refreshes the gossip members and the digests of all nodes. Rejects with ConsulError. */
  async list(signal: AbortSignal): Promise<void> {
    await this.#readMembers(signal);
    const size = this.#members?.size ?? MAX_CLUSTER_SIZE;
    const wasCrowded = this.#keyList.isTooLargeFor(size);
    const keys = await this.#keyList.read(size, async (maxAnswerBytes) => {
      const list = (separator: string) =>
        this.deps.consul.kvKeys(NODES_PREFIX, { consistency: "stale", signal, maxAnswerBytes, separator });
      // If a node has flooded its KV prefix with keys, the request is repeated without the digest keys.
      return (await undefinedOnError("too-large", list("/workloads/"))) ?? list(DIGEST_SUBPREFIX);
    });
    if (keys === undefined && !wasCrowded) this.deps.onCrowded?.();
    // A restarted agent may have rejoined the gossip pool while it held the request.
    if (size === 1) await this.#readMembers(signal);
    const digests = keys === undefined ? await this.#readDigestsNodeByNode(signal) : parseDigests(keys.value);
    // Until there is a leader, a restarted server has only its last snapshot, so its list may only add nodes.
    if (keys?.knownLeader === false) for (const [node, digest] of this.#digests ?? []) digests.set(node, digest);
    // A node that was removed for good may have left its record in KV.
    this.#digests = new Map([...digests].filter(([node]) => this.#members?.has(node) !== false));
  }

  /** Reads the digests of new members at once, and those of the other live members if they are due. */
  async #readDigestsNodeByNode(signal: AbortSignal): Promise<Map<string, RecordDigest>> {
    const { clock, consul } = this.deps;
    const live = [...(this.#members?.keys() ?? [])].filter((node) => this.isAlive(node));
    if (clock.monoMs() - this.#allDigestsReadAtMs >= live.length * DIGEST_READ_INTERVAL_MS) {
      this.#allDigestsReadAtMs = clock.monoMs();
      this.#askedMembers.clear();
    }
    const due = live.filter((node) => !this.#askedMembers.has(node));
    const digests = new Map(this.#digests);
    const options = { consistency: "stale", signal, maxAnswerBytes: MAX_DIGEST_LIST_BYTES } as const;
    await forEachConcurrently(due, READ_CONCURRENCY, async (node) => {
      const keys = await undefinedOnError("too-large", consul.kvKeys(digestPrefix(node), options));
      const digest = parseDigests(keys?.value ?? [digestPrefix(node)]).get(node);
      if (digest === undefined) digests.delete(node);
      else digests.set(node, digest);
    });
    for (const node of due) this.#askedMembers.add(node);
    return digests;
  }

  /**
   * Reads the states of `nodes` whose digests have changed, and forgets all other nodes. If `linked` is true for a
   * node, a change of its workloads' ports also counts. If `unresponsive` is true, the node is reread with backoff even
   * without a change. Returns true if anything might have changed. Rejects with ConsulError.
   */
  async read(
    nodes: Iterable<string>,
    { linked, unresponsive }: Record<"linked" | "unresponsive", (node: string) => boolean>,
    signal: AbortSignal,
  ): Promise<boolean> {
    const wanted = new Set(nodes);
    const membersMs = Math.max(
      MIN_MEMBERS_READ_INTERVAL_MS,
      (this.#members?.size ?? 0) * MEMBERS_READ_INTERVAL_PER_NODE_MS,
    );
    let hasChanges = this.deps.clock.monoMs() - this.#membersReadAtMs >= membersMs;
    if (hasChanges) await this.#readMembers(signal);
    for (const node of this.#entries.keys()) if (!wanted.has(node)) hasChanges = this.#entries.delete(node);
    const due = [...wanted].filter((node) => {
      const [entry, digest] = [this.#entries.get(node), this.#digests?.get(node)];
      if (entry === undefined || digest === undefined) return digest !== undefined;
      // The next silence must cause a read at once, because the peer's last state can say that it was planned.
      if (!unresponsive(node) && this.#trustedState(node) !== undefined) Object.assign(entry, RESET_BACKOFF);
      const hasChanged =
        entry.digest.keyId !== digest.keyId ||
        entry.digest.contact !== digest.contact ||
        entry.digest.zone !== digest.zone ||
        entry.digest.draws.join() !== digest.draws.join();
      return (
        hasChanged ||
        (linked(node) && entry.digest.ports !== digest.ports) ||
        ((this.#trustedState(node) === undefined || unresponsive(node)) && this.deps.clock.monoMs() >= entry.retryAtMs)
      );
    });
    await forEachConcurrently(due, READ_CONCURRENCY, (node) => this.#read(node, signal));
    return hasChanges || due.length > 0;
  }

  /** Returns the live peers whose digests report a fault on their link to this node. */
  faultReporters(): string[] {
    const own = hashPeerName(this.deps.self.nodeRef?.node ?? "");
    return [...this.#entries.keys()].filter(
      (node) => this.#digests?.get(node)?.faults?.includes(own) && this.isAlive(node),
    );
  }

  /**
   * Rereads the records of these peers even if their digests are unchanged, and returns the trusted ones.
   * `knownUntilMs` is the date until which an operator has marked this node's fault as known. Rejects with ConsulError.
   */
  async reread(
    nodes: Iterable<string>,
    signal: AbortSignal,
  ): Promise<{ records: Verified<NodeState>[]; knownUntilMs: number | undefined }> {
    const { self, states } = this.deps;
    const { nodeRef } = self;
    if (nodeRef === undefined) return { records: [], knownUntilMs: undefined };
    const read = (node: string) => states.readNode(node, nodeRef.datacenter, { consistency: "stale", signal });
    const peers = [...new Set(nodes)].filter((node) => this.#trustedState(node) !== undefined);
    await forEachConcurrently(peers, READ_CONCURRENCY, read);
    await read(nodeRef.node);
    return {
      records: peers.flatMap((node) => (states.get(node)?.ok === true ? (this.#trustedState(node) ?? []) : [])),
      knownUntilMs: states.get(nodeRef.node)?.knownUntilMs,
    };
  }

  /** Resets the backoff of all unusable records, so that the next `read` tries them again. */
  retry(): void {
    for (const [node, entry] of this.#entries)
      if (this.#trustedState(node) === undefined) Object.assign(entry, RESET_BACKOFF);
  }

  /** Returns true if the node's record has been read and is still needed. */
  has(node: string): boolean {
    return this.#entries.has(node);
  }

  /** Returns the last valid state of each trusted peer. */
  records(): Verified<NodeState>[] {
    return [...this.#entries.keys()].flatMap((node) => this.#trustedState(node) ?? []);
  }

  /** Returns the trust state of each peer whose record has been read. */
  trust(): TrustState[] {
    return [...this.#entries].map(([node, { refused }]) => {
      const state = this.deps.states.lastGood(node);
      return refused ?? (state === undefined ? "unverified" : this.deps.trust.trustOf(state).trust);
    });
  }

  /** Makes the next `read` fetch all records again. Call it after an operator has edited the local pins. */
  forget(): void {
    this.#entries.clear();
  }

  /** Reads the gossip members from the local agent, which puts no load on the servers. */
  async #readMembers(signal: AbortSignal): Promise<void> {
    const { clock, consul } = this.deps;
    this.#membersReadAtMs = clock.monoMs();
    const listed = await undefinedOnError("permission", consul.members({ signal }));
    const members = listed && new Map(listed.map((member) => [member.name, member]));
    // A node that has come back or changed its address is about to publish a new probe address.
    for (const [node, entry] of this.#entries) {
      const [before, now] = [this.#members?.get(node), members?.get(node)];
      const isSame = before?.status === "alive" && before.address === now?.address;
      if (now?.status === "alive" && !isSame) Object.assign(entry, RESET_BACKOFF);
    }
    this.#members = members;
  }

  async #read(node: string, signal: AbortSignal): Promise<void> {
    const { clock, self, states, trust, syncPin } = this.deps;
    const [digest, datacenter] = [this.#digests?.get(node), self.nodeRef?.datacenter];
    if (digest === undefined || datacenter === undefined) return;
    await states.readNode(node, datacenter, { consistency: "stale", signal });
    const state = states.get(node);
    const signed = signedStateOf(state);
    if (signed !== undefined) {
      // A node whose own clock is wrong accepts no state, and still needs the pins to learn that from its peers.
      if (state?.ok === true || trust.trustOf(signed).by === undefined) await syncPin({ node, datacenter }, signal);
      if (state?.ok === true && trust.trustOf(signed).trust === "first-use") trust.pinOnFirstUse(signed);
      this.deps.onState?.(signed);
    }
    const backoffMs = Math.min(MAX_BACKOFF_MS, 2 * (this.#entries.get(node)?.backoffMs ?? MIN_BACKOFF_MS / 2));
    const refused = state === undefined ? "unverified" : state.ok ? undefined : trustStateForRejection(state.reason);
    this.#entries.set(node, { digest, refused, retryAtMs: clock.monoMs() + backoffMs, backoffMs });
  }

  #trustedState(node: string): Verified<NodeState> | undefined {
    const state = this.deps.states.lastGood(node);
    if (state === undefined || this.#entries.get(node)?.refused !== undefined) return undefined;
    const { trust, refused } = this.deps.trust.trustOf(state);
    return hasVisibleValues(trust) && refused !== "unpinned" ? state : undefined;
  }
}
