/**
 * What the sidecar needs of Consul, and nothing more. connect.ts implements it. Tests that need no agent implement it
 * in memory, and one contract suite runs against both. Times are milliseconds. Indexes are opaque strings:
 * `/v1/event/list` answers with hashes above 2^53 that are compared for equality only.
 */
import { AgentError, type AgentErrorCode } from "../agent-error.js";

export interface CallOptions {
  signal?: AbortSignal | undefined;
  /** Deadline of the whole call. Default: 10 s; blocking reads add `waitMs` to it. */
  timeoutMs?: number;
}

export type Consistency = "default" | "stale" | "consistent";

export interface ReadOptions extends CallOptions {
  consistency?: Consistency;
  datacenter?: string;
}

/** With `index` a read waits until something newer is there, for at most `waitMs`. */
export interface BlockingOptions extends ReadOptions {
  index?: string;
  waitMs?: number;
}

export interface Read<T> {
  value: T;
  index: string;
  /** How long ago the answering server heard from the leader; null if Consul does not say. */
  lastContactMs: number | null;
  /** True also for reads of the local agent alone (events), which ask no server. */
  knownLeader: boolean;
  /** Consul left out entries that the token may not read. It does not call that an error. */
  filteredByAcl?: true;
}

export interface AgentSelf {
  nodeName: string;
  /** UUID. */
  nodeId: string;
  datacenter: string;
  /** The agent's LAN member address, bare. */
  address: string;
  version: string;
  isServer: boolean;
  hasAcls?: true;
  /** `consul`, if nobody changed it. */
  dnsDomain?: string;
  /** Of its locality, otherwise of its node metadata; undefined if neither names one. */
  zone?: string;
  /** The value of `rack` in the node's metadata. */
  rack?: string;
  /** Messages waiting in this agent's three Serf LAN broadcast queues. */
  serfQueues: { intent: number; event: number; query: number };
  /** Members of the LAN gossip pool as this agent counts them (its own Stats, no list is read). */
  lanMembers: number;
}

export type MemberStatus = "none" | "alive" | "leaving" | "left" | "failed";
export interface Member {
  name: string;
  address: string;
  /** The agent's gossip port, for UDP and TCP. */
  port?: number;
  status: MemberStatus;
  /** The node ID, if it is a Consul server. */
  serverId?: string;
}

export interface TtlCheck {
  id: string;
  name: string;
  notes: string;
  ttlMs: number;
  /** The agent removes the service after the check has been critical for so long. */
  deregisterAfterMs?: number;
}

export interface TtlUpdate {
  status: "passing" | "warning";
  output: string;
}

/** A service with its TTL checks, registered at the local agent. */
export interface ServiceRegistration {
  id: string;
  name: string;
  address: string;
  port: number;
  tags: readonly string[];
  meta: Readonly<Record<string, string>>;
  check: TtlCheck;
  otherChecks?: readonly TtlCheck[];
}

export type CheckStatus = "passing" | "warning" | "critical" | "maintenance";

export interface ServiceInstance {
  node: string;
  nodeId: string;
  datacenter: string;
  nodeAddress: string;
  serviceId: string;
  address: string;
  port: number;
  tags: string[];
  meta: Record<string, string>;
  /** Every check of the node (serfHealth among them) and of this service. */
  checks: { id: string; status: CheckStatus }[];
  /** The catalog has too much about this node, and none of it was read (complete-read.ts). */
  excessive?: true;
}

export interface CatalogNode {
  node: string;
  nodeId: string;
  datacenter: string;
  address: string;
}

export interface KvEntry {
  key: string;
  value: Uint8Array;
  /** A decimal string: what `cas` takes. */
  modifyIndex: string;
  /** That holds it as a lock. */
  session?: string;
}

/** One of a transaction. Deleting a key that is not there is no error. */
export type KvOperation = { set: string; value: string | Uint8Array } | { delete: string };

export interface UserEvent {
  id: string;
  name: string;
  payload: Uint8Array;
}

/** Vivaldi coordinate of a node in the LAN segment; vector, height and adjustment are seconds. */
export interface NodeCoordinate {
  node: string;
  vector: number[];
  error: number;
  adjustment: number;
  height: number;
}

/** Every call rejects with ConsulError, and with nothing else. */
export interface ConsulApi {
  self(options?: CallOptions): Promise<AgentSelf>;
  members(options?: CallOptions): Promise<Member[]>;

  registerService(service: ServiceRegistration, options?: CallOptions): Promise<void>;
  /** Resolves also if the agent does not know the service. */
  deregisterService(serviceId: string, options?: CallOptions): Promise<void>;
  /** Rejects with code `not-found` if the agent does not know the check. */
  passTtl(checkId: string, options?: CallOptions): Promise<void>;
  /** Like passTtl(), with a status and an output. */
  updateTtl(checkId: string, update: TtlUpdate, options?: CallOptions): Promise<void>;
  /** The metadata of a service that is registered at this agent; null if none is. No server is asked. */
  localService(serviceId: string, options?: CallOptions): Promise<Readonly<Record<string, string>> | null>;

  /**
   * All of them, or those with this ID and on this node. Rejects with `too-large` over `maxAnswerBytes` (default 32
   * MiB).
   */
  serviceInstances(
    name: string,
    options?: BlockingOptions & { serviceId?: string; node?: string; maxAnswerBytes?: number },
  ): Promise<Read<ServiceInstance[]>>;
  nodes(options?: BlockingOptions): Promise<Read<CatalogNode[]>>;
  /** With the index of its last change; null if the catalog does not have it. */
  nodeEntry(node: string, options?: ReadOptions): Promise<(CatalogNode & { modifyIndex: number }) | null>;
  /** Names of the nodes with which Consul has lost contact. */
  failedNodes(options?: BlockingOptions): Promise<Read<string[]>>;
  /** Null if the node has none, as in its first seconds. */
  coordinate(node: string, options?: ReadOptions): Promise<NodeCoordinate | null>;

  kvGet(key: string, options?: BlockingOptions): Promise<Read<KvEntry | null>>;
  /**
   * Entries over `maxValueBytes` are not decoded: `value` is empty, and `oversized` lists their keys. Entries that
   * `only` refuses are left out. Rejects with `too-large` if the answer has more than `maxAnswerBytes` (default 32
   * MiB); a byte takes about 1.4.
   */
  kvList(
    prefix: string,
    options?: BlockingOptions & { maxValueBytes?: number; maxAnswerBytes?: number; only?: (key: string) => boolean },
  ): Promise<Read<KvEntry[]> & { oversized: string[] }>;
  /**
   * Keys without their values, in their order. All that are the same up to the first `separator` after the prefix come
   * as one, which ends there. Rejects with `too-large` over `maxAnswerBytes`.
   */
  kvKeys(
    prefix: string,
    options?: ReadOptions & { separator?: string; maxAnswerBytes?: number },
  ): Promise<Read<string[]>>;
  /** True when written; false when `cas` lost. `cas: "0"` creates only. */
  kvPut(key: string, value: string | Uint8Array, options?: CallOptions & { cas?: string }): Promise<boolean>;
  kvDelete(key: string, options?: CallOptions): Promise<void>;
  /**
   * All of the operations, or none, in one Raft write. Consul accepts 128 operations (64 before 1.14) and a request of
   * 512 KiB. Over that it rejects with `rejected`; kv-transactions.ts makes several of them.
   */
  kvTxn(operations: readonly KvOperation[], options?: CallOptions): Promise<void>;

  fireEvent(name: string, payload: Uint8Array, options?: CallOptions): Promise<void>;
  /**
   * The agent's whole ring (at most 256 events of all names, oldest first), filtered by name; with an
   * empty name unfiltered, which is what shows whether the ring was overrun between two reads.
   */
  events(name: string, options?: BlockingOptions): Promise<Read<UserEvent[]>>;
}

export interface SessionSpec {
  name: string;
  /** Consul takes 10 s or more, and ends a session that was not renewed after one to two times that. */
  ttlMs: number;
  /** How long a lock stays taken after its session ended. */
  lockDelayMs: number;
}

/**
 * Sessions and the locks that they hold: what placement needs so that one sidecar acts at a time. Every call rejects
 * with ConsulError.
 */
export interface ConsulSessions {
  /** Of this agent's node: it ends with the node too. Its locks are deleted when it ends. Resolves with its ID. */
  createSession(spec: SessionSpec, options?: CallOptions): Promise<string>;
  /** False: it has ended. */
  renewSession(id: string, options?: CallOptions): Promise<boolean>;
  /** Resolves also if it has ended before. */
  destroySession(id: string, options?: CallOptions): Promise<void>;
  /** Creates or takes the key for the session; false if another one holds it. */
  acquireLock(key: string, session: string, value: string, options?: CallOptions): Promise<boolean>;
}

export type ConsulErrorCode = Exclude<AgentErrorCode, "conflict">;

export class ConsulError extends AgentError<ConsulErrorCode> {
  override readonly name = "ConsulError";
}
