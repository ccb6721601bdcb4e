/**
 * Feeds state-store.ts with the nodes that this sidecar has to do with: those that it probes, and those that probe it.
 * Each is read once, and again only if the node's digest key says that something changed
 * (beacon/records/record-digest.ts). So a sidecar costs Consul's servers the same in a cluster of any size. Not the whole
 * cluster: that is read while somebody asks for it (audience.ts).
 *
 *   digest keys, and the local agent's members ─▶ who is there ─▶ whose record is new ─▶ record and pinned key of each ─▶ trusted?
 */
import { NODES_PREFIX } from "../../beacon/records/consul-documents.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { NodeState } from "../../beacon/records/record.js";
import { DIGEST_FOLDER, digestsIn, peerId, type RecordDigest } from "../../beacon/records/record-digest.js";
import { isShown } from "../../beacon/trust/node-view.js";
import { trustAfter, type TrustState } from "../../beacon/trust/trust-state.js";
import type { TrustPolicy } from "../../beacon/trust/trust-policy.js";
import { type ConsulApi, ConsulError, type Member } from "../../agents/consul/api.js";
import { forEachOf } from "../../agents/for-each-of.js";
import type { Clock } from "../../runtime/clock.js";
import type { Self } from "../self/self.js";
import type { StateStore } from "./state-store.js";

interface Held {
  /** As it was when the record was read. */
  digest: RecordDigest;
  /** Why that read found no record to use. */
  refused: TrustState | undefined;
  /** When it is read again if nothing changes, on the monotonic clock; doubled each time. */
  againMs: number;
  waitMs: number;
}

export interface PeerRecordsDeps {
  consul: Pick<ConsulApi, "kvKeys" | "members">;
  clock: Pick<Clock, "monoMs">;
  self: Pick<Self, "nodeRef">;
  states: Pick<StateStore, "readNode" | "get" | "lastGood">;
  trust: Pick<TrustPolicy, "trustOf" | "firstUse">;
  /** Compares the node's pinned key with the one in KV. Rejects with ConsulError. */
  learnPin: (of: { node: string; datacenter: string }, signal: AbortSignal) => Promise<void>;
}

const READS_AT_ONCE = 4;
/** A node's keys have about 200 bytes. */
const MAX_NODE_BYTES = 1_024;
const MIN_ANSWER_BYTES = 64 * 1_024;
const MANY_NODES = 10_000;
const MEMBERS_MIN_MS = 5_000;
/** The list of 5,000 members has 2 MB. */
const MEMBERS_PER_NODE_MS = 10;
/** After the first time that a record could not be used: its node may be about to write it. */
const FIRST_WAIT_MS = 1_000;
const MAX_WAIT_MS = 900_000;
const AT_ONCE = { againMs: 0, waitMs: FIRST_WAIT_MS };

export class PeerRecords {
  #digests: ReadonlyMap<string, RecordDigest> | undefined;
  /** By name. Undefined if the token may not read members. */
  #members: ReadonlyMap<string, Member> | undefined;
  #membersAtMs = Number.NEGATIVE_INFINITY;
  readonly #held = new Map<string, Held>();

  constructor(private readonly deps: PeerRecordsDeps) {}

  /** Every node that runs a sidecar, by name; undefined before the first list. */
  get nodes(): ReadonlyMap<string, RecordDigest> | undefined {
    return this.#digests;
  }

  /** False if the gossip pool has lost the node, or it left. A node that is not known counts as alive. */
  isAlive(node: string): boolean {
    const member = this.#members?.get(node);
    return member === undefined || member.status === "alive";
  }

  /** Consul's servers, also those that are gone: they stay in the gossip pool for a day. Empty if it is not known. */
  get servers(): readonly Member[] {
    return [...(this.#members?.values() ?? [])].filter(({ serverId }) => serverId !== undefined);
  }

  /** In the gossip pool, from which Consul's catalog has it. Undefined if it is not known. */
  addressOf(node: string): string | undefined {
    return this.#members?.get(node)?.address;
  }

  /** Where the node's agent gossips. Undefined if it is not known. */
  gossipEndpointOf(node: string): { address: string; port: number } | undefined {
    const { address, port } = this.#members?.get(node) ?? {};
    return address === undefined || port === undefined ? undefined : { address, port };
  }

  /** Rejects with ConsulError. */
  async list(signal: AbortSignal): Promise<void> {
    await this.#readMembers(signal);
    const options = {
      consistency: "stale",
      signal,
      maxAnswerBytes: Math.max(MIN_ANSWER_BYTES, (this.#members?.size ?? MANY_NODES) * MAX_NODE_BYTES),
    } as const;
    const { value: keys } = await this.deps.consul
      .kvKeys(NODES_PREFIX, { ...options, separator: "/workloads/" })
      .catch((error: unknown) => {
        // A node has filled its folder with keys. Then only the folders are listed.
        if (error instanceof ConsulError && error.code === "too-large")
          return this.deps.consul.kvKeys(NODES_PREFIX, { ...options, separator: DIGEST_FOLDER });
        throw error;
      });
    // A node that was removed for good may have left its record in KV.
    this.#digests = new Map([...digestsIn(keys)].filter(([node]) => this.#members?.has(node) !== false));
  }

  /**
   * Reads the records of `nodes` that are new, and forgets all others. `linked`: nodes whose host ports count too.
   * `silent`: nodes that may have stopped for good. Returns whether anything may have changed. Rejects with
   * ConsulError.
   */
  async read(
    nodes: Iterable<string>,
    { linked, silent }: Record<"linked" | "silent", (node: string) => boolean>,
    signal: AbortSignal,
  ): Promise<boolean> {
    const wanted = new Set(nodes);
    const membersMs = Math.max(MEMBERS_MIN_MS, (this.#members?.size ?? 0) * MEMBERS_PER_NODE_MS);
    let hasNews = this.deps.clock.monoMs() - this.#membersAtMs >= membersMs;
    if (hasNews) await this.#readMembers(signal);
    for (const node of this.#held.keys()) if (!wanted.has(node)) hasNews = this.#held.delete(node);
    const due = [...wanted].filter((node) => {
      const [held, digest] = [this.#held.get(node), this.#digests?.get(node)];
      if (held === undefined || digest === undefined) return digest !== undefined;
      const hasChanged =
        held.digest.keyId !== digest.keyId ||
        held.digest.contact !== digest.contact ||
        held.digest.draws.join() !== digest.draws.join();
      return (
        hasChanged ||
        (linked(node) && held.digest.ports !== digest.ports) ||
        ((this.#usable(node) === undefined || silent(node)) && this.deps.clock.monoMs() >= held.againMs)
      );
    });
    await forEachOf(due, READS_AT_ONCE, (node) => this.#read(node, signal));
    return hasNews || due.length > 0;
  }

  /** The living peers that sign a fault of their link with this node, by the last list. */
  accusers(): string[] {
    const own = peerId(this.deps.self.nodeRef?.node ?? "");
    return [...this.#held.keys()].filter(
      (node) => this.#digests?.get(node)?.faults?.includes(own) && this.isAlive(node),
    );
  }

  /**
   * Reads the records of these peers whatever their digests say, and returns the trusted ones. `knownUntilMs` is the
   * operator's note on this node. Rejects with ConsulError.
   */
  async readAgain(
    nodes: Iterable<string>,
    signal: AbortSignal,
  ): Promise<{ records: Verified<NodeState>[]; knownUntilMs: number | undefined }> {
    const { self, states } = this.deps;
    const { nodeRef: place } = self;
    if (place === undefined) return { records: [], knownUntilMs: undefined };
    const read = (node: string) => states.readNode(node, place.datacenter, { consistency: "stale", signal });
    const peers = [...new Set(nodes)].filter((node) => this.#usable(node) !== undefined);
    await forEachOf(peers, READS_AT_ONCE, read);
    await read(place.node);
    return {
      records: peers.flatMap((node) => (states.get(node)?.ok === true ? (this.#usable(node) ?? []) : [])),
      knownUntilMs: states.get(place.node)?.knownUntilMs,
    };
  }

  /** A record that could not be used before may be good now. */
  retry(): void {
    for (const [node, held] of this.#held) if (this.#usable(node) === undefined) Object.assign(held, AT_ONCE);
  }

  /** Whether the node's record was read, and is still wanted. */
  has(node: string): boolean {
    return this.#held.has(node);
  }

  /** The trusted ones, as read last. */
  records(): Verified<NodeState>[] {
    return [...this.#held.keys()].flatMap((node) => this.#usable(node) ?? []);
  }

  /** Of each node whose record was read. */
  trust(): TrustState[] {
    return [...this.#held].map(([node, { refused }]) => {
      const state = this.deps.states.lastGood(node);
      return refused ?? (state === undefined ? "unverified" : this.deps.trust.trustOf(state).trust);
    });
  }

  /** After an operator edited this reader's pins. */
  forget(): void {
    this.#held.clear();
  }

  /** From the local agent, which costs the servers nothing. */
  async #readMembers(signal: AbortSignal): Promise<void> {
    const { clock, consul } = this.deps;
    this.#membersAtMs = clock.monoMs();
    try {
      const members = new Map((await consul.members({ signal })).map((member) => [member.name, member]));
      // A host that is back, or that moved, is about to write where its probes are answered now.
      for (const [node, held] of this.#held) {
        const [before, now] = [this.#members?.get(node), members.get(node)];
        const isSame = before?.status === "alive" && before.address === now?.address;
        if (now?.status === "alive" && !isSame) Object.assign(held, AT_ONCE);
      }
      this.#members = members;
    } catch (error) {
      if (!(error instanceof ConsulError) || error.code !== "permission") throw error;
      this.#members = undefined;
    }
  }

  async #read(node: string, signal: AbortSignal): Promise<void> {
    const { clock, self, states, trust, learnPin } = this.deps;
    const [digest, datacenter] = [this.#digests?.get(node), self.nodeRef?.datacenter];
    if (digest === undefined || datacenter === undefined) return;
    await states.readNode(node, datacenter, { consistency: "stale", signal });
    const state = states.get(node);
    if (state?.ok === true) {
      await learnPin({ node, datacenter }, signal);
      if (trust.trustOf(state.verified).trust === "first-use") trust.firstUse(state.verified);
    }
    const waitMs = Math.min(MAX_WAIT_MS, 2 * (this.#held.get(node)?.waitMs ?? FIRST_WAIT_MS / 2));
    const refused = state === undefined ? "unverified" : state.ok ? undefined : trustAfter(state.reason);
    this.#held.set(node, { digest, refused, againMs: clock.monoMs() + waitMs, waitMs });
  }

  #usable(node: string): Verified<NodeState> | undefined {
    const state = this.deps.states.lastGood(node);
    if (state === undefined || this.#held.get(node)?.refused !== undefined) return undefined;
    const { trust, refused } = this.deps.trust.trustOf(state);
    return isShown(trust) && refused !== "unpinned" ? state : undefined;
  }
}
