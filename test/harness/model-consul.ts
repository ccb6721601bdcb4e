/**
 * Models a Consul cluster for thousands of sidecars in virtual time: one Raft log, blocking queries, streaming to local
 * agents, gossip and locks. It counts the writes and bytes of the servers, and has no ACLs or server failures.
 * The response sizes were measured on Consul 1.16.1. bench/simulate-cluster.ts compares the model with real clusters.
 */
import {
  type BlockingOptions,
  type ConsulApi,
  ConsulError,
  type ConsulSessions,
  type KvEntry,
  type KvOperation,
  type Member,
  type ReadResult,
  type ServiceInstance,
  type ServiceRegistration,
  type SessionSpec,
  type UserEvent,
} from "../../src/agents/consul/api.js";
import { childController } from "../../src/runtime/child-signal.js";
import type { VirtualTime } from "./virtual-time.js";

/**
 * The overheads of the response to a read and to a write: RPC and query headers, TCP/IP headers, and the ACK of the
 * request.
 */
const READ_OVERHEAD_BYTES = 324;
const WRITE_OVERHEAD_BYTES = 210;
/** A KV entry takes this many bytes in addition to its key and value. */
const ENTRY_BYTES = 80;
/**
 * A service instance with its node and checks takes this many bytes in a response and in a streamed event, in addition
 * to its tags and metadata.
 */
const INSTANCE_BYTES = 2_000;
const STREAMED_BYTES = 790;
const NODE_BYTES = 280;
const COORDINATE_BYTES = 180;
/** An agent stays subscribed to a service for this long after the last request (Consul's agent/submatview/store.go). */
const STREAM_IDLE_MS = 20 * 60_000;
const EVENT_BUFFER_SIZE = 256;
const MAX_RESPONSE_BYTES = 32 * 1024 * 1024;

interface Entry {
  value: Uint8Array;
  index: number;
  /** This session holds the key's lock. */
  session?: string | undefined;
}

interface Session extends SessionSpec {
  agent: Agent;
  renewedAtMs: number;
}

interface Instance extends ServiceInstance {
  serviceName: string;
  /** The size of the instance's tags and metadata. */
  bytes: number;
}

interface Agent {
  name: string;
  nodeId: string;
  address: string;
  isServer: boolean;
  /** The servers stream the service's changes to this agent until this time. */
  subscribedUntilMs: number;
  /** The agent is down, and listed as a failed member, until this time. */
  awayUntilMs: number;
}

export class ModelConsul {
  /** This counts the RPC bytes that the servers sent to client agents. */
  sentBytes = 0;
  /** Each element counts the Raft writes in one second of the simulation. */
  readonly writes: number[] = [];
  readonly agents: readonly Agent[];
  #index = 10;
  #kvIndex = 10;
  #serviceIndex = 10;
  /**
   * The outer map is keyed by the first four segments of a key, which are a node's prefix. The inner map is keyed by
   * the full key.
   */
  readonly #kv = new Map<string, Map<string, Entry>>();
  /** The instances of the sidecars' service, keyed by node name. */
  readonly #instances = new Map<string, Instance>();
  /** The waiting blocking queries, keyed by KV key or prefix. Queries for the service use the key "". */
  readonly #waiting = new Map<string, Set<() => void>>();
  readonly #events: UserEvent[] = [];
  readonly #sessions = new Map<string, Session>();
  /** The keys that were deleted with their session, and the end of each lock delay. */
  readonly #endedLocks = new Map<string, { index: number; freeAtMs: number }>();

  /** The first node is the only server. */
  constructor(
    private readonly time: VirtualTime,
    nodes: number,
  ) {
    this.agents = Array.from({ length: nodes }, (_, i) => ({
      name: `node-${String(i + 1)}`,
      nodeId: `00000000-0000-4000-8000-${String(i).padStart(12, "0")}`,
      address: `10.${String(i >> 16)}.${String((i >> 8) & 255)}.${String(i & 255)}`,
      isServer: i === 0,
      subscribedUntilMs: 0,
      awayUntilMs: 0,
    }));
  }

  writesSoFar(): number {
    return this.writes.reduce((sum, each) => sum + each, 0);
  }

  /** Returns the highest average write rate in any window of `seconds`. */
  peakWritesPerS(seconds: number): number {
    const sums = Array.from({ length: this.writes.length }, (_, at) =>
      Array.from({ length: seconds }, (__, i) => this.writes[at + i] ?? 0).reduce((a, b) => a + b),
    );
    return Math.max(0, ...sums) / seconds;
  }

  /** Returns the API of one agent. Its reads are counted `weight()` times, so one sidecar can represent several. */
  api(agent: Agent, weight = () => 1): ConsulApi {
    const sent = (bytes: number) =>
      void (this.sentBytes += agent.isServer ? 0 : weight() * (READ_OVERHEAD_BYTES + bytes));
    const written = () => void (this.sentBytes += agent.isServer ? 0 : WRITE_OVERHEAD_BYTES);
    const read = <T>(value: T, index: number): ReadResult<T> => ({
      value,
      index: String(index),
      lastContactMs: 0,
      knownLeader: true,
    });
    const entries = (prefix: string) => this.#entriesUnder(prefix).map(([key, entry]) => entryOf(key, entry));
    const indexBelow = (prefix: string) =>
      this.#entriesUnder(prefix).reduce((newest, [, { index }]) => Math.max(newest, index), 1);
    const bytesOf = (found: readonly KvEntry[]) =>
      found.reduce((sum, { key, value }) => sum + ENTRY_BYTES + key.length + value.length, 0);
    const isAway = ({ awayUntilMs }: Agent): boolean => this.time.monoMs() < awayUntilMs;
    return {
      self: async () => {
        if (isAway(agent)) throw new ConsulError("unreachable", "agent.self", "connection refused");
        return {
          nodeName: agent.name,
          nodeId: agent.nodeId,
          datacenter: "dc1",
          address: agent.address,
          version: "1.16.1",
          isServer: agent.isServer,
          serfQueues: { intent: 0, event: 0, query: 0 },
          lanMembers: this.agents.length,
        };
      },
      members: async () =>
        this.agents.map((each): Member => {
          const { name, address } = each;
          return { name, address, status: isAway(each) ? "failed" : "alive" };
        }),

      registerService: async (service) => this.#register(agent, service),
      deregisterService: async () => {
        if (this.#instances.delete(agent.name)) this.#changedService(this.#write());
      },
      passTtl: async () => {
        const instance = this.#instances.get(agent.name);
        if (instance === undefined) throw new ConsulError("not-found", "agent.check.pass", "unknown check");
      },
      updateTtl: async () => {},

      localService: async () => this.#instances.get(agent.name)?.meta ?? null,

      serviceInstances: async (
        name,
        { index, waitMs = 60_000, signal, serviceId, node, maxAnswerBytes = MAX_RESPONSE_BYTES } = {},
      ) => {
        const found = () =>
          [...this.#instances.values()].filter(
            (each) =>
              each.serviceName === name &&
              (node === undefined || each.node === node) &&
              (serviceId === undefined || each.serviceId === serviceId),
          );
        if (index === undefined) {
          const now = found();
          const answered = now.reduce((sum, { bytes }) => sum + INSTANCE_BYTES + bytes, 0);
          sent(answered);
          throwIfTooLarge(maxAnswerBytes, answered, "health.service");
          return read(now, this.#serviceIndex);
        }
        // The agent responds from its local copy, which the servers keep up to date by streaming.
        if (agent.subscribedUntilMs < this.time.monoMs())
          sent(found().reduce((sum, { bytes }) => sum + STREAMED_BYTES + bytes, 0));
        agent.subscribedUntilMs = this.time.monoMs() + waitMs + STREAM_IDLE_MS;
        if (this.#serviceIndex <= Number(index)) await this.#waitForChange("", waitMs, signal);
        return read(found(), this.#serviceIndex);
      },
      // The model's list of nodes never changes.
      nodes: async ({ index, waitMs = 60_000, signal } = {}) => {
        if (index !== undefined) await this.time.sleep(waitMs, signal);
        sent(this.agents.length * NODE_BYTES);
        return read(
          this.agents.map(({ name, nodeId, address }) => ({ node: name, nodeId, datacenter: "dc1", address })),
          this.#index,
        );
      },
      nodeEntry: () => Promise.reject(new Error("only a sidecar in a Nomad job asks this")),
      nodeChecks: async () => [],
      nodeServices: async () => [],
      failedNodes: async ({ index, waitMs = 60_000, signal }: BlockingOptions = {}) => {
        if (index !== undefined) await this.time.sleep(waitMs, signal);
        sent(0);
        return read([], this.#index);
      },
      coordinate: async (node) => {
        sent(COORDINATE_BYTES);
        const at = Number(node.slice("node-".length));
        return { node, vector: [at / 1e6, 0, 0, 0, 0, 0, 0, 0], error: 0.1, adjustment: 0, height: 1e-5 };
      },

      kvGet: async (key, { index, waitMs = 60_000, signal } = {}) => {
        if (index !== undefined && ((this.#get(key) ?? this.#endedLocks.get(key))?.index ?? 0) <= Number(index))
          await this.#waitForChange(key, waitMs, signal);
        const entry = this.#get(key);
        sent(entry === undefined ? 0 : bytesOf([entryOf(key, entry)]));
        return read(entry === undefined ? null : entryOf(key, entry), entry?.index ?? this.#kvIndex);
      },
      kvList: async (
        prefix,
        {
          index,
          waitMs = 60_000,
          signal,
          only = () => true,
          maxValueBytes = Infinity,
          maxAnswerBytes = MAX_RESPONSE_BYTES,
        } = {},
      ) => {
        if (index !== undefined && indexBelow(prefix) <= Number(index))
          await this.#waitForChange(prefix, waitMs, signal);
        const found = entries(prefix);
        sent(bytesOf(found));
        throwIfTooLarge(maxAnswerBytes, (4 / 3) * bytesOf(found), "kv.list"); // Values are base64-encoded in JSON.
        const value = found.filter(({ key }) => only(key));
        return {
          ...read(
            value.filter((each) => each.value.length <= maxValueBytes),
            indexBelow(prefix),
          ),
          oversized: value.filter((each) => each.value.length > maxValueBytes).map(({ key }) => key),
        };
      },
      kvKeys: async (prefix, { separator = "" } = {}) => {
        const upTo = (key: string) => {
          const at = separator === "" ? -1 : key.indexOf(separator, prefix.length);
          return at < 0 ? key : key.slice(0, at + separator.length);
        };
        const keys = [...new Set(this.#entriesUnder(prefix).map(([key]) => upTo(key)))];
        sent(keys.reduce((sum, key) => sum + key.length + 3, 0));
        return read(keys, indexBelow(prefix));
      },
      kvPut: async (key, value, { cas } = {}) => {
        const index = this.#write(); // A failed check-and-set is also a Raft write.
        written();
        if (cas !== undefined && cas !== String(this.#get(key)?.index ?? 0)) return false;
        this.#put(key, value, index);
        return true;
      },
      kvDelete: async (key) => {
        this.#delete(key, this.#write());
        written();
      },
      kvTxn: async (operations: readonly KvOperation[]) => {
        const index = this.#write();
        sent(0);
        for (const each of operations) {
          if ("set" in each) this.#put(each.set, each.value, index);
          else this.#delete(each.delete, index);
        }
      },

      fireEvent: async (name, payload) => {
        sent(0);
        this.#events.push({ id: String(this.#events.length), name, payload });
      },
      // Every agent has the same event buffer, because gossip is instant in this model.
      events: async (_name, { index, waitMs = 60_000, signal }: BlockingOptions = {}) => {
        if (index !== undefined && Number(index) >= this.#events.length + 1)
          await this.#waitForChange("event", waitMs, signal);
        return read(this.#events.slice(-EVENT_BUFFER_SIZE), this.#events.length + 1);
      },
    };
  }

  /** Returns one agent's calls for sessions. A session expires only in `expireSessions()`. */
  sessions(agent: Agent): Omit<ConsulSessions, "registerNode"> {
    return {
      createSession: async (spec) => {
        const id = `session-${this.#write()}`;
        this.#sessions.set(id, { agent, renewedAtMs: this.time.monoMs(), ...spec });
        return id;
      },
      renewSession: async (id) => {
        const session = this.#sessions.get(id);
        if (session !== undefined) session.renewedAtMs = this.time.monoMs();
        return session !== undefined;
      },
      destroySession: async (id) => this.#endSession(id),
      acquireLock: async (key, session, value) => {
        if (!this.#sessions.has(session)) throw new ConsulError("server", "kv.acquire", `invalid session "${session}"`);
        const isDelayed = this.time.monoMs() < (this.#endedLocks.get(key)?.freeAtMs ?? 0);
        if (isDelayed || (this.#get(key)?.session ?? session) !== session) return false;
        this.#put(key, value, this.#write(), session);
        return true;
      },
    };
  }

  /** Consul ends a session after twice its TTL. That is a Raft write, so it waits during an outage. */
  expireSessions(): void {
    for (const [id, { renewedAtMs, ttlMs }] of this.#sessions)
      if (this.time.monoMs() - renewedAtMs >= 2 * ttlMs) this.#endSession(id);
  }

  storedValue(key: string): Uint8Array | undefined {
    return this.#get(key)?.value;
  }

  /** Returns the agent through which the holder of the lock has created its session. */
  lockHolder(key: string): Agent | undefined {
    return this.#sessions.get(this.#get(key)?.session ?? "")?.agent;
  }

  #endSession(id: string): void {
    const freeAtMs = this.time.monoMs() + (this.#sessions.get(id)?.lockDelayMs ?? 0);
    const index = this.#write();
    this.#sessions.delete(id);
    for (const [key, { session }] of this.#entriesUnder("")) {
      if (session !== id) continue;
      this.#endedLocks.set(key, { index, freeAtMs });
      this.#delete(key, index);
    }
  }

  #get(key: string): Entry | undefined {
    return this.#kv.get(nodePrefixOf(key))?.get(key);
  }

  #entriesUnder(prefix: string): [string, Entry][] {
    const folder = nodePrefixOf(prefix);
    const entries =
      folder.length < prefix.length
        ? [...(this.#kv.get(folder) ?? [])]
        : [...this.#kv.values()].flatMap((each) => [...each]);
    return entries.filter(([key]) => key.startsWith(prefix)).sort(([a], [b]) => (a < b ? -1 : 1));
  }

  /** Registers a service. Like a real agent, it writes to the catalog only if the registration has changed. */
  #register(agent: Agent, { id, name, address, port, tags, meta, check }: ServiceRegistration): void {
    const before = this.#instances.get(agent.name);
    const bytes = JSON.stringify([tags, meta]).length;
    if (before !== undefined && JSON.stringify([before.tags, before.meta]) === JSON.stringify([tags, meta])) return;
    if (before === undefined) this.#write(); // A new check takes an extra write, because it starts as critical.
    const index = this.#write();
    if (!agent.isServer) this.sentBytes += WRITE_OVERHEAD_BYTES;
    this.#instances.set(agent.name, {
      node: agent.name,
      nodeId: agent.nodeId,
      datacenter: "dc1",
      nodeAddress: agent.address,
      serviceId: id,
      serviceName: name,
      address,
      port,
      tags: [...tags],
      meta: { ...meta },
      checks: [
        { id: "serfHealth", status: "passing" },
        { id: check.id, status: "passing" },
      ],
      bytes,
    });
    this.#changedService(index);
    const nowMs = this.time.monoMs();
    for (const each of this.agents)
      if (each.subscribedUntilMs >= nowMs && !each.isServer) this.sentBytes += STREAMED_BYTES + bytes;
  }

  #write(): number {
    const second = Math.floor(this.time.monoMs() / 1_000);
    while (this.writes.length <= second) this.writes.push(0);
    this.writes[second] = (this.writes[second] ?? 0) + 1;
    return (this.#index += 1);
  }

  #put(key: string, value: string | Uint8Array, index: number, session = this.#get(key)?.session): void {
    const folder = this.#kv.get(nodePrefixOf(key)) ?? new Map<string, Entry>();
    this.#kv.set(nodePrefixOf(key), folder.set(key, { value: Uint8Array.from(Buffer.from(value)), index, session }));
    this.#changedKey(key, index);
  }

  #delete(key: string, index: number): void {
    if (this.#kv.get(nodePrefixOf(key))?.delete(key) === true) this.#changedKey(key, index);
  }

  #changedKey(key: string, index: number): void {
    this.#kvIndex = index;
    this.#wake(key);
    for (let at = key.lastIndexOf("/"); at > 0; at = key.lastIndexOf("/", at - 1)) this.#wake(key.slice(0, at + 1));
  }

  #changedService(index: number): void {
    this.#serviceIndex = index;
    this.#wake("");
  }

  #wake(what: string): void {
    const all = this.#waiting.get(what);
    this.#waiting.delete(what);
    for (const wake of all ?? []) wake();
  }

  /** Resolves when the key changes, `waitMs` has passed or the signal aborts. */
  #waitForChange(what: string, waitMs: number, signal: AbortSignal | undefined): Promise<void> {
    const over = childController(signal);
    return new Promise((resolve) => {
      const wake = () => {
        over.abort();
        resolve();
      };
      const all = this.#waiting.get(what) ?? new Set();
      this.#waiting.set(what, all.add(wake));
      void this.time.sleep(waitMs, over.signal).then(() => {
        over.abort();
        all.delete(wake);
        resolve();
      });
    });
  }
}

function nodePrefixOf(key: string): string {
  return key.split("/", 4).join("/");
}

function throwIfTooLarge(maxBytes: number, bytes: number, operation: string): void {
  if (bytes > maxBytes)
    throw new ConsulError("too-large", operation, `${operation}: an answer of more than ${String(maxBytes)} bytes`);
}

function entryOf(key: string, { value, index, session }: Entry): KvEntry {
  return { key, value, modifyIndex: String(index), ...(session !== undefined && { session }) };
}
