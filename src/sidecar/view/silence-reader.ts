/**
 * Reads the silences from Consul KV. A sidecar asks for them only while it reads the whole cluster or one of its links
 * is faulty, so a healthy cluster causes no request.
 */
import { type CatalogNode, type ConsulApi, ConsulError, type ReadOptions } from "../../agents/consul/api.js";
import { rejectIfFilteredByAcl } from "../../agents/consul/complete-read.js";
import type { NodeState } from "../../beacon/records/record.js";
import { decodeSilence, MAX_SILENCE_BYTES, silencesPrefix } from "../../beacon/silence-codec.js";
import { labelledNode, namesNode, type Silence } from "../../beacon/silence.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import type { Clock } from "../../runtime/clock.js";

/** `silence add` stores at most this many, which keeps each read small. */
export const MAX_SILENCES = 200;
const MAX_LIST_BYTES = 1024 * 1024;
/** Just under the tick of 5 s. */
const READ_INTERVAL_MS = 4_500;
/** Consul logs each request that it refuses. */
const REFUSED_READ_INTERVAL_MS = 60_000;
/** Metadata changes only if an operator reloads an agent. */
const NODE_META_TTL_MS = 300_000;

export interface StoredSilences {
  /** Some may have ended. */
  silences: Silence[];
  /** The keys that hold no valid silence, or one that belongs under another key. */
  invalidKeys: string[];
}

/** Rejects with ConsulError. */
export async function readSilences(
  consul: Pick<ConsulApi, "kvList">,
  datacenter: string,
  options: ReadOptions = {},
): Promise<StoredSilences> {
  const prefix = silencesPrefix(datacenter);
  const limits = { maxValueBytes: MAX_SILENCE_BYTES, maxAnswerBytes: MAX_LIST_BYTES };
  const stored: StoredSilences = { silences: [], invalidKeys: [] };
  const reading = consul.kvList(prefix, { ...options, ...limits });
  const entries = await rejectIfFilteredByAcl(reading, "kv.list", `key:read on prefix "${prefix}"`);
  for (const { key, value } of entries.value) {
    const silence = decodeSilence(Buffer.from(value).toString());
    if (silence !== undefined && key === prefix + silence.id) stored.silences.push(silence);
    else if (!key.endsWith("/")) stored.invalidKeys.push(key);
  }
  return stored;
}

/** Gives each view the silences that name its node. `catalog` has the nodes' metadata. */
export function attachSilences(
  views: readonly Pick<NodeView, "name" | "state" | "silences">[],
  silences: readonly Silence[],
  catalog: readonly CatalogNode[],
  stateOf?: (node: string) => NodeState | undefined,
): void {
  if (silences.length === 0) return;
  const metaByNode = new Map(catalog.map(({ node, nodeMeta }) => [node, nodeMeta]));
  for (const view of views) {
    const node = labelledNode(view.name, metaByNode.get(view.name), view.state?.record ?? stateOf?.(view.name));
    const own = silences.filter(({ target }) => namesNode(target, node));
    if (own.length > 0) view.silences = own;
  }
}

export interface SilenceReaderDeps {
  consul: Pick<ConsulApi, "kvList" | "nodeEntry">;
  clock: Pick<Clock, "monoMs">;
  logger: { warn(fields: object, message: string): void };
  /** Gets undefined for each successful read, and each error except a missing permission. */
  onRead: (error: unknown) => void;
}

/** Its reads never reject, because a sidecar must work without silences. After a failure the last ones still apply. */
export class SilenceReader {
  current: readonly Silence[] = [];
  #dueMs = Number.NEGATIVE_INFINITY;
  #isRefused = false;
  #pending: Promise<void> = Promise.resolve();
  readonly #catalog = new Map<string, { entry: CatalogNode | null; atMs: number }>();

  constructor(private readonly deps: SilenceReaderDeps) {}

  /** Updates `current`, unless it is fresh. */
  refresh(datacenter: string, signal: AbortSignal): Promise<void> {
    const { consul, clock, logger, onRead } = this.deps;
    if (clock.monoMs() < this.#dueMs) return this.#pending;
    this.#dueMs = clock.monoMs() + READ_INTERVAL_MS;
    return (this.#pending = readSilences(consul, datacenter, { consistency: "stale", signal }).then(
      ({ silences }) => {
        // The API caches each node's message for as long as its silences are the same objects.
        if (JSON.stringify(silences) !== JSON.stringify(this.current)) this.current = silences;
        this.#isRefused = false;
        onRead(undefined);
      },
      (error: unknown) => {
        if (!(error instanceof ConsulError && error.code === "permission")) return onRead(error);
        this.#dueMs = clock.monoMs() + REFUSED_READ_INTERVAL_MS;
        if (!this.#isRefused)
          logger.warn(
            { prefix: silencesPrefix(datacenter) },
            "the Consul token may not read silences, so none applies here",
          );
        this.#isRefused = true;
        this.current = [];
      },
    ));
  }

  /**
   * Returns the catalog entries of a few nodes if a silence names nodes by their metadata. The whole catalog would be
   * too large for every node to read.
   */
  async catalogOf(nodes: readonly string[], signal: AbortSignal): Promise<CatalogNode[]> {
    const { consul, clock, onRead } = this.deps;
    const wanted = this.current.some(({ target }) => "meta" in target) ? nodes : [];
    for (const node of this.#catalog.keys()) if (!wanted.includes(node)) this.#catalog.delete(node);
    try {
      for (const node of wanted) {
        const atMs = clock.monoMs();
        if (atMs - (this.#catalog.get(node)?.atMs ?? Number.NEGATIVE_INFINITY) < NODE_META_TTL_MS) continue;
        this.#catalog.set(node, { entry: await consul.nodeEntry(node, { consistency: "stale", signal }), atMs });
      }
    } catch (error) {
      onRead(error);
    }
    return [...this.#catalog.values()].flatMap(({ entry }) => entry ?? []);
  }
}
