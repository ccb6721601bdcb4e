/**
 * Reads lists that cover all nodes, and never omits data silently. If one node has written so much that the response is
 * too large, the list is read node by node. Then only that node's part is missing, and the result names the node.
 */
import { undefinedOnError } from "../agent-error.js";
import {
  type BlockingOptions,
  type ConsulApi,
  ConsulError,
  type KvEntry,
  type ReadResult,
  type ReadOptions,
  type ServiceInstance,
  type CatalogNode,
} from "./api.js";

/** This limit allows a node about 200 checks, each with the longest output that Consul keeps. */
const MAX_CATALOG_BYTES_PER_NODE = 1024 * 1024;
/**
 * The limit on the KV data that is read for one node. The signed records of a node with 10,000 workloads take about 14
 * MB.
 */
const MAX_KV_BYTES_PER_NODE = 16 * 1024 * 1024;
export const MAX_CONCURRENT_READS = 4;
/**
 * A list that was read with several requests gets this placeholder, because it has no single Consul index for a
 * blocking query.
 */
export const NO_BLOCKING_INDEX = "0";

/**
 * Rejects with ConsulError if Consul omitted entries that the token may not read. Consul responds with 200 and the
 * remaining entries, so the omitted nodes would otherwise seem to be gone. `permission` is the ACL rule that the error
 * message names.
 */
export async function rejectIfFilteredByAcl<R extends { filteredByAcl?: true }>(
  reading: R | Promise<R>,
  operation: string,
  permission: string,
): Promise<R> {
  const read = await reading;
  if (read.filteredByAcl !== true) return read;
  throw filteredByAclError(operation, permission);
}

export function filteredByAclError(operation: string, permission: string): ConsulError {
  const message = `${operation}: the ACL token lacks ${permission}: a part of the answer was withheld`;
  return new ConsulError("permission", operation, message, { permission });
}

type ServiceInstanceQuery = BlockingOptions & { serviceId?: string; node?: string };

/**
 * Lists the instances of a service with their nodes' checks. A node whose data is too large to read is returned as one
 * placeholder instance that is marked `excessive`.
 */
export async function readServiceInstances(
  consul: Pick<ConsulApi, "serviceInstances" | "nodes">,
  service: string,
  permission: string,
  options: ServiceInstanceQuery = {},
): Promise<ReadResult<ServiceInstance[]>> {
  const read = (more: ServiceInstanceQuery & { maxAnswerBytes?: number }) =>
    rejectIfFilteredByAcl(consul.serviceInstances(service, more), "health.service", permission);
  const all = await undefinedOnError("too-large", read(options));
  if (all !== undefined) return all;
  const { index: _, waitMs: __, ...plain } = options;
  const { value: nodes, ...head } = await rejectIfFilteredByAcl(consul.nodes(plain), "catalog.nodes", "node:read");
  const wanted = options.node === undefined ? nodes : nodes.filter(({ node }) => node === options.node);
  const readNode = async ({ address, ...node }: CatalogNode): Promise<ServiceInstance[]> => {
    const query = { ...plain, node: node.node, maxAnswerBytes: MAX_CATALOG_BYTES_PER_NODE };
    const own = await undefinedOnError("too-large", read(query));
    const noService = { serviceId: "", address: "", port: 0, tags: [], meta: {}, checks: [] };
    return own?.value ?? [{ ...node, nodeAddress: address, ...noService, excessive: true }];
  };
  const value: ServiceInstance[] = [];
  for (let i = 0; i < wanted.length; i += MAX_CONCURRENT_READS) {
    const parts = wanted.slice(i, i + MAX_CONCURRENT_READS).map(readNode);
    value.push(...(await Promise.all(parts)).flat());
  }
  return { ...head, value, index: NO_BLOCKING_INDEX };
}

/**
 * Holds the KV entries of all nodes, or of one node. `oversized` lists the keys whose values were too large, and
 * `excessive` names a node whose entries together were too large to read.
 */
export type NodeKvEntries = Pick<ReadResult<KvEntry[]>, "value" | "filteredByAcl"> & {
  oversized: readonly string[];
  excessive?: string;
};

/**
 * If more than this fraction of the per-node KV prefixes belongs to nodes that the caller does not want, the wanted
 * prefixes are read one by one instead of in one request.
 */
const MAX_UNWANTED_PREFIX_RATIO = 0.1;

/**
 * Reads the KV entries under `PREFIX/NODE/` for every node. `only` limits the read to the given node names, which is
 * useful because Consul keeps the entries of dead nodes. Rejects with ConsulError.
 */
export async function* readNodePrefixes(
  consul: Pick<ConsulApi, "kvList" | "kvKeys">,
  prefix: string,
  { only, ...options }: ReadOptions & { maxValueBytes?: number; only?: ReadonlySet<string> },
  nameList = new BoundedList(),
): AsyncGenerator<NodeKvEntries, void> {
  const isWanted = (key: string): boolean => only?.has(key.slice(prefix.length).split("/", 1)[0] ?? "") !== false;
  const folders =
    only === undefined
      ? []
      : await nameList.read(only.size, (maxAnswerBytes) =>
          listSubPrefixes(consul, prefix, { ...options, maxAnswerBytes }),
        );
  const wanted = (folders ?? [...(only ?? [])]).filter((node) => only?.has(node));
  if (folders !== undefined && folders.length - wanted.length <= folders.length * MAX_UNWANTED_PREFIX_RATIO) {
    const all = await undefinedOnError("too-large", consul.kvList(prefix, { ...options, only: isWanted }));
    if (all !== undefined) {
      yield all;
      return;
    }
  }
  const nodes = only === undefined ? await listSubPrefixes(consul, prefix, options) : wanted;
  for (let i = 0; i < nodes.length; i += MAX_CONCURRENT_READS) {
    yield* await Promise.all(
      nodes.slice(i, i + MAX_CONCURRENT_READS).map((node) => readNodePrefix(consul, prefix, node, options)),
    );
  }
}

/** Returns the names of the sub-prefixes directly under `prefix`. Plain keys at that level are ignored. */
export async function listSubPrefixes(
  consul: Pick<ConsulApi, "kvKeys">,
  prefix: string,
  options: ReadOptions & { maxAnswerBytes?: number },
): Promise<string[]> {
  const { value: keys } = await consul.kvKeys(prefix, { ...options, separator: "/" });
  return keys.filter((key) => key.endsWith("/")).map((key) => key.slice(prefix.length, -1));
}

/** Returns all keys under `prefix`. Rejects with ConsulError, also if ACLs hide some of them. */
export async function listKeys(
  consul: Pick<ConsulApi, "kvKeys">,
  prefix: string,
  options: ReadOptions,
): Promise<string[]> {
  return (await rejectIfFilteredByAcl(consul.kvKeys(prefix, options), "kv.keys", `key:read below "${prefix}"`)).value;
}

/** Reads these keys a few at a time, and skips those that do not exist. Rejects with ConsulError. */
export async function readKeys(
  consul: Pick<ConsulApi, "kvGet">,
  keys: readonly string[],
  options: ReadOptions,
): Promise<KvEntry[]> {
  const entries: KvEntry[] = [];
  for (let i = 0; i < keys.length; i += MAX_CONCURRENT_READS) {
    const read = await Promise.all(keys.slice(i, i + MAX_CONCURRENT_READS).map((key) => consul.kvGet(key, options)));
    entries.push(...read.flatMap(({ value }) => value ?? []));
  }
  return entries;
}

/** Reads the KV entries under one node's prefix. If they are too large, the result is empty and marked `excessive`. */
export async function readNodePrefix(
  consul: Pick<ConsulApi, "kvList">,
  prefix: string,
  node: string,
  options: ReadOptions & { maxValueBytes?: number },
): Promise<NodeKvEntries> {
  const reading = consul.kvList(`${prefix}${node}/`, { ...options, maxAnswerBytes: MAX_KV_BYTES_PER_NODE });
  return (await undefinedOnError("too-large", reading)) ?? { value: [], oversized: [], excessive: node };
}

/** A node's pin takes about 300 bytes of a list, and the names of its other keys about 200. */
const MAX_BYTES_PER_NODE = 1_024;
const MIN_LIMIT_BYTES = 64 * 1_024;
/** A server builds the whole list even if its reader hangs up, so a list that was too large is rarely tried again. */
const RETRY_INTERVAL_MS = 6 * 3_600_000;

/**
 * KV keeps the keys of nodes that have left, so under an autoscaler a list of all nodes grows without end. A reader
 * therefore limits the list by the number of living nodes, and reads those one by one if it is larger.
 */
export class BoundedList {
  #refused: { atMs: number; limitBytes: number } | undefined;

  constructor(private readonly clock: { monoMs(): number } = { monoMs: () => performance.now() }) {}

  /** Returns true while the list is known to be too large for a cluster with this many nodes. */
  isTooLargeFor(nodes: number): boolean {
    const refused = this.#refused;
    // An agent that has just started knows few members, so a far higher limit is worth another try.
    if (refused === undefined || limitFor(nodes) >= 2 * refused.limitBytes) return false;
    return this.clock.monoMs() - refused.atMs < RETRY_INTERVAL_MS;
  }

  /** Resolves with undefined if the list is too large. Rejects with the other errors of `list`. */
  async read<T>(nodes: number, list: (maxAnswerBytes: number) => Promise<T>): Promise<T | undefined> {
    if (this.isTooLargeFor(nodes)) return undefined;
    const limitBytes = limitFor(nodes);
    const result = await undefinedOnError("too-large", list(limitBytes));
    this.#refused = result === undefined ? { atMs: this.clock.monoMs(), limitBytes } : undefined;
    return result;
  }
}

function limitFor(nodes: number): number {
  return Math.max(MIN_LIMIT_BYTES, nodes * MAX_BYTES_PER_NODE);
}
