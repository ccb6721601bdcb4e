/**
 * Declares the part of Consul's API that the sidecar uses. connect.ts implements it, and tests have an in-memory
 * implementation. One contract test suite runs against both.
 *
 * Times are in milliseconds. Indexes are opaque strings, because `/v1/event/list` returns hashes above 2^53 that can
 * only be compared for equality.
 */
import { AgentError, type AgentErrorCode } from "../agent-error.js";

export interface CallOptions {
  signal?: AbortSignal | undefined;
  /** The timeout covers the whole call and defaults to 10 s. A blocking query adds `waitMs` to it. */
  timeoutMs?: number;
}

export type Consistency = "default" | "stale" | "consistent";

export interface ReadOptions extends CallOptions {
  consistency?: Consistency;
  datacenter?: string;
}

/** If `index` is set, the read is a blocking query: it waits for a newer index, for at most `waitMs`. */
export interface BlockingOptions extends ReadOptions {
  index?: string;
  waitMs?: number;
}

export interface ReadResult<T> {
  value: T;
  index: string;
  /** The time since the responding server last heard from the leader, or null if Consul does not report it. */
  lastContactMs: number | null;
  /**
   * True if the responding server knows a leader. It is always true for user events, which the local agent serves
   * itself.
   */
  knownLeader: boolean;
  /** Set if Consul omitted entries that the token may not read. Consul still responds with 200. */
  filteredByAcl?: true;
}

export interface AgentSelf {
  nodeName: string;
  /** The node ID is a UUID. */
  nodeId: string;
  datacenter: string;
  /** The agent's IP address in the LAN gossip pool, without port or brackets. */
  address: string;
  gossipPort?: number;
  /** The agent calls its servers from this address. It is absent if the agent binds all addresses. */
  bindAddress?: string;
  isLeader?: true;
  version: string;
  isServer: boolean;
  hasAcls?: true;
  isGossipEncrypted?: true;
  /** The agent serves DNS names under this domain, which is `consul` by default. */
  dnsDomain?: string;
  /** The zone comes from the agent's locality, or else from its node metadata. It is absent if neither has one. */
  zone?: string;
  /** The rack comes from the key `rack` in the node's metadata. */
  rack?: string;
  /** The lengths of the agent's three Serf LAN broadcast queues. */
  serfQueues: { intent: number; event: number; query: number };
  /** The size of the LAN gossip pool comes from the agent's statistics, so the member list need not be read. */
  lanMembers: number;
}

export type MemberStatus = "none" | "alive" | "leaving" | "left" | "failed";
export interface Member {
  name: string;
  address: string;
  /** The agent uses this port for gossip, over UDP and TCP. */
  port?: number;
  status: MemberStatus;
  /** The member's node ID. Only Consul servers have the field. */
  serverId?: string;
  /** Clients call a server on this TCP port. Only Consul servers have the field. */
  rpcPort?: number;
  /** The server's setting `bootstrap_expect`, if it is above 1. */
  bootstrapExpect?: number;
  /** The server is a read replica of Consul Enterprise. */
  isNonVoter?: true;
}

/** Only the diagnosis of the agent itself makes these calls. */
export interface ConsulDiagnostics {
  /** Yields the agent's warnings and errors from now on, up to a limit in bytes. The lines can hold secrets. */
  warnings(signal: AbortSignal): AsyncIterable<string>;
  /** Only a server has WAN members. */
  wanMembers(options?: CallOptions): Promise<Member[]>;
  /** Returns the leader's RPC address as HOST:PORT, or undefined if the server knows none. The call needs no token. */
  leaderAddress(options?: CallOptions): Promise<string | undefined>;
}

/** The calls that clean up after a dead node. */
export interface ConsulOperator {
  /** Removes a member that is not alive from the gossip pool, like `consul force-leave -prune`. */
  forceLeave(node: string, options?: CallOptions): Promise<void>;
  /** Removes one service of a node from the catalog. A live agent registers it again. */
  deregisterInCatalog(node: string, serviceId: string, options?: CallOptions): Promise<void>;
}

export interface TtlCheck {
  id: string;
  name: string;
  notes: string;
  ttlMs: number;
  /** The agent deregisters the service after the check has been critical for this time. */
  deregisterAfterMs?: number;
}

export interface TtlUpdate {
  status: "passing" | "warning";
  output: string;
}

/** Describes a service and its TTL checks for registration with the local agent. */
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

export interface NodeCheck {
  id: string;
  name: string;
  /** The ID is empty for a check of the node itself. */
  serviceId: string;
  status: CheckStatus;
  /** True if IBRL has registered the check before a stop (marks.ts). */
  isMark?: boolean;
}

export interface NodeService {
  id: string;
  name: string;
  tags: readonly string[];
  /** 0 if the service has no port. */
  port: number;
}

export interface ServiceInstance {
  node: string;
  nodeId: string;
  datacenter: string;
  nodeAddress: string;
  /** The zone comes from the node's locality, or else from the key `zone` of its metadata. */
  nodeZone?: string;
  /** The service's own locality has this zone. */
  serviceZone?: string;
  serviceId: string;
  address: string;
  port: number;
  tags: string[];
  meta: Record<string, string>;
  /** The checks of this service and all node checks, including serfHealth. IBRL's own mark is left out (marks.ts). */
  checks: { id: string; status: CheckStatus }[];
  /** True if a check of the service, rather than of its node, has the status `warning`. */
  hasOwnWarning?: true;
  /**
   * True if the node's services and checks exceed the response size limit. The instance is then a placeholder with
   * empty service fields (complete-read.ts).
   */
  excessive?: true;
}

export interface CatalogNode {
  node: string;
  nodeId: string;
  datacenter: string;
  address: string;
  /** The metadata that an operator has given the node. It is absent if there is none. */
  nodeMeta?: Readonly<Record<string, string>>;
}

export interface KvEntry {
  key: string;
  value: Uint8Array;
  /** The index is a decimal string, which can be passed as `cas` to kvPut(). */
  modifyIndex: string;
  /** The ID of the session that holds a lock on the key, if any. */
  session?: string;
}

/** One operation in a KV transaction. Deleting a key that does not exist is not an error. */
export type KvOperation = { set: string; value: string | Uint8Array } | { delete: string };

export interface UserEvent {
  id: string;
  name: string;
  payload: Uint8Array;
}

/** A node's Vivaldi network coordinate in the LAN segment. Vector, height and adjustment are in seconds. */
export interface NodeCoordinate {
  node: string;
  vector: number[];
  error: number;
  adjustment: number;
  height: number;
}

export interface ServerCoordinates {
  datacenter: string;
  /** The network area is the gossip pool in which the coordinates were computed, such as `wan`. */
  area: string;
  servers: readonly NodeCoordinate[];
}

/** A local server answers these calls from the WAN gossip, without a token or a leader. */
export interface ConsulWan {
  /** Returns the agent's own datacenter, and then the others by distance. Failed ones are included. */
  datacenters(options?: CallOptions): Promise<string[]>;
  serverCoordinates(options?: CallOptions): Promise<ServerCoordinates[]>;
}

/** Every call rejects only with ConsulError. */
export interface ConsulApi {
  self(options?: CallOptions): Promise<AgentSelf>;
  members(options?: CallOptions): Promise<Member[]>;

  registerService(service: ServiceRegistration, options?: CallOptions): Promise<void>;
  /** Also succeeds if the agent does not know the service. */
  deregisterService(serviceId: string, options?: CallOptions): Promise<void>;
  /** Rejects with code `not-found` if the agent does not know the check. */
  passTtl(checkId: string, options?: CallOptions): Promise<void>;
  /** Like passTtl(), this resets the check's TTL. It also sets the check's status and output. */
  updateTtl(checkId: string, update: TtlUpdate, options?: CallOptions): Promise<void>;
  /** Returns the metadata of a service that is registered with the local agent, or null. No server is contacted. */
  localService(serviceId: string, options?: CallOptions): Promise<Readonly<Record<string, string>> | null>;

  /**
   * Lists the instances of a service, optionally filtered by service ID and node. Rejects with `too-large` if the
   * response exceeds `maxAnswerBytes` (default 32 MiB).
   */
  serviceInstances(
    name: string,
    options?: BlockingOptions & { serviceId?: string; node?: string; maxAnswerBytes?: number },
  ): Promise<ReadResult<ServiceInstance[]>>;
  nodes(options?: BlockingOptions): Promise<ReadResult<CatalogNode[]>>;
  /** Returns a node with the Raft index of its last change, or null if the node is not in the catalog. */
  nodeEntry(
    node: string,
    options?: ReadOptions,
  ): Promise<(CatalogNode & { modifyIndex: number; nodeZone?: string }) | null>;
  /** Returns the names of the nodes whose serfHealth check is critical. */
  failedNodes(options?: BlockingOptions): Promise<ReadResult<string[]>>;
  /** Returns the checks of a node and of its services. Consul silently omits those that the token may not read. */
  nodeChecks(node: string, options?: ReadOptions): Promise<readonly NodeCheck[]>;
  /** Returns the services of a node that the token may read, including those without a check. */
  nodeServices(node: string, options?: ReadOptions): Promise<readonly NodeService[]>;
  /** Returns null if the node has no network coordinate yet, as in its first seconds. */
  coordinate(node: string, options?: ReadOptions): Promise<NodeCoordinate | null>;

  kvGet(key: string, options?: BlockingOptions): Promise<ReadResult<KvEntry | null>>;
  /**
   * Lists the entries under a prefix, except those for which `only` returns false. An entry over `maxValueBytes` has an
   * empty `value`, and its key is listed in `oversized`. Rejects with `too-large` if the response exceeds
   * `maxAnswerBytes` (default 32 MiB). One stored byte takes about 1.4 bytes of the response.
   */
  kvList(
    prefix: string,
    options?: BlockingOptions & { maxValueBytes?: number; maxAnswerBytes?: number; only?: (key: string) => boolean },
  ): Promise<ReadResult<KvEntry[]> & { oversized: string[] }>;
  /**
   * Lists the keys under a prefix, sorted and without values. Each key is cut after the first `separator` that follows
   * the prefix, and duplicates are merged. Rejects with `too-large` if the response exceeds `maxAnswerBytes`.
   */
  kvKeys(
    prefix: string,
    options?: ReadOptions & { separator?: string; maxAnswerBytes?: number },
  ): Promise<ReadResult<string[]>>;
  /**
   * Returns false if the check-and-set (`cas`) failed. With `cas: "0"`, the key is written only if it does not exist.
   */
  kvPut(key: string, value: string | Uint8Array, options?: CallOptions & { cas?: string }): Promise<boolean>;
  /** With `cas`, the call fails with `rejected` if the key has another modify index. */
  kvDelete(key: string, options?: CallOptions & { cas?: string }): Promise<void>;
  /**
   * Applies the operations atomically, in one Raft write. Consul accepts 128 operations (64 before 1.14) and a request
   * of 512 KiB. A larger transaction fails with `rejected`; kv-transactions.ts splits it into several.
   */
  kvTxn(operations: readonly KvOperation[], options?: CallOptions): Promise<void>;

  fireEvent(name: string, payload: Uint8Array, options?: CallOptions): Promise<void>;
  /**
   * Returns the events of this name in the agent's ring buffer, oldest first. The buffer holds 256 events of all names.
   * An empty name returns all of them, so that the caller can tell whether the buffer overflowed between two reads.
   */
  events(name: string, options?: BlockingOptions): Promise<ReadResult<UserEvent[]>>;
}

export interface SessionSpec {
  name: string;
  /** Consul requires at least 10 s. A session that is not renewed expires after one to two times its TTL. */
  ttlMs: number;
  /** After the session ends, its locks cannot be acquired for this time. */
  lockDelayMs: number;
  /** The session then belongs to this node of the catalog instead of the agent's, and no health check can end it. */
  node?: string;
}

/**
 * The scheduler that places workloads uses Consul's sessions and locks to elect one sidecar as its leader. Every call
 * rejects only with ConsulError.
 */
export interface ConsulSessions {
  /** Adds a node without an agent to the catalog, so that sessions can belong to it. An existing node keeps its sessions. */
  registerNode(node: string, address: string, options?: CallOptions): Promise<void>;
  /**
   * Returns the ID of a new session. The session also ends if this agent's node fails, and its locked keys are then
   * deleted.
   */
  createSession(spec: SessionSpec, options?: CallOptions): Promise<string>;
  /** Returns false if the session has already ended. */
  renewSession(id: string, options?: CallOptions): Promise<boolean>;
  /** Also succeeds if the session has already ended. */
  destroySession(id: string, options?: CallOptions): Promise<void>;
  /**
   * Locks the key for the session, and creates the key if necessary. Returns false if another session holds the lock.
   */
  acquireLock(key: string, session: string, value: string, options?: CallOptions): Promise<boolean>;
}

export type ConsulErrorCode = Exclude<AgentErrorCode, "conflict">;

export class ConsulError extends AgentError<ConsulErrorCode> {
  override readonly name = "ConsulError";
}
