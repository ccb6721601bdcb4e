/**
 * Reads and writes the ranks in the metadata of Nomad's clients. A write goes to the client, which tells the servers 5
 * to 10 s later, and a write that timed out can still take effect. So only what the servers show counts as written.
 */
import { undefinedOnError } from "../../../agents/agent-error.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { type NodeMeta, NomadError, type NomadNode } from "../../../agents/nomad/api.js";
import type { NomadConnection } from "../../../agents/nomad/connect.js";
import type { ClientValues } from "../../../policy/file/among.js";
import type { Clock } from "../../../runtime/clock.js";
import { TokenBucket } from "../../../runtime/limits/token-bucket.js";
import { loanEndInMeta } from "./loans/mark.js";
import { type RankedClient, ranksInMeta, sidesInMeta } from "./rank.js";

/** Each write makes Nomad evaluate every job on that client. */
const WRITES_PER_S = 2;
const WRITE_BURST = 20;
/** The servers show a write within this time, so no client is written to more often. */
export const WRITE_VISIBLE_AFTER_MS = 20_000;
const MAX_CONCURRENT_CALLS = 4;

export interface ClientMetadataDeps {
  nomad: Pick<NomadConnection, "clients" | "node" | "setNodeMeta">;
  clock: Pick<Clock, "monoMs">;
}

export interface MetadataChange {
  client: RankedClient;
  meta: NodeMeta;
  /** The node has a network fault or fails to start work, so its ranks are written before all others. */
  isUrgent?: boolean;
}

interface KnownClient {
  client: RankedClient;
  values: ClientValues;
  createIndex: number;
  modifyIndex: number;
  isReady: boolean;
  consulDatacenter: string | undefined;
  /** The last write began at this monotonic time, and failed if it has an error. */
  lastWrite: { atMs: number; error?: NomadError } | undefined;
}

export class ClientMetadata {
  readonly #known = new Map<string, KnownClient>();
  readonly #writes = new TokenBucket(WRITES_PER_S, WRITE_BURST);
  /** At this monotonic time, the rate limit last delayed a change for a client whose writes succeed. */
  #limitedAtMs = -Infinity;
  /** The lowest of Nomad's indexes at which a client is known to have had a rank. */
  #rankedAtIndex = Infinity;

  constructor(private readonly deps: ClientMetadataDeps) {}

  /**
   * Lists the clients, except those of another Consul datacenter, which has its own leader. Nomad's list has no
   * metadata, so each client that has changed is read too. Rejects with NomadError.
   */
  async read(consulDatacenter: string, signal: AbortSignal): Promise<RankedClient[]> {
    const { nomad } = this.deps;
    const listed = await nomad.clients({ signal });
    const ids = new Set(listed.map(({ id }) => id));
    for (const id of this.#known.keys()) if (!ids.has(id)) this.#known.delete(id);
    const changed = listed.filter(({ id, modifyIndex }) => this.#known.get(id)?.modifyIndex !== modifyIndex);
    await forEachConcurrently(changed, MAX_CONCURRENT_CALLS, async (entry) => {
      const { id, name, pool, datacenter, isReady, isEligible, isDraining, lastDrain, createIndex, modifyIndex } =
        entry;
      const details = await undefinedOnError("not-found", nomad.node(id, { signal }));
      if (details === undefined) return;
      const node = details.attributes.get("unique.consul.name");
      const { meta } = details;
      const written = { ranks: ranksInMeta(meta), sides: sidesInMeta(meta), loanEndsAtMs: loanEndInMeta(meta) };
      this.#known.set(id, {
        client: {
          id,
          node,
          name,
          pool,
          datacenter,
          isSchedulable: isReady && isEligible,
          isDraining,
          lastDrain,
          ...written,
        },
        values: clientValues(entry, details),
        createIndex,
        modifyIndex,
        isReady,
        consulDatacenter: details.attributes.get("consul.datacenter"),
        lastWrite: this.#known.get(id)?.lastWrite,
      });
    });
    const own = [...this.#known.values()].filter(
      (one) => (one.consulDatacenter ?? consulDatacenter) === consulDatacenter,
    );
    const rankedAt = own.filter(({ client }) => client.ranks.size > 0).map(({ modifyIndex }) => modifyIndex);
    this.#rankedAtIndex = rankedAt.length === 0 ? Infinity : Math.min(this.#rankedAtIndex, ...rankedAt);
    return own.map(({ client }) => client);
  }

  /**
   * Returns true if the client is ready, and first registered when another one already had a rank. A new leader cannot tell
   * that if every ranked client has changed since.
   */
  hasJoinedRankedCluster(clientId: string): boolean {
    const known = this.#known.get(clientId);
    return known?.isReady === true && known.createIndex > this.#rankedAtIndex;
  }

  /** Returns true if a pool of these clients also has ready clients that read() has left to another leader. */
  isPoolShared(clients: readonly RankedClient[]): boolean {
    const ids = new Set(clients.map(({ id }) => id));
    const pools = new Set(clients.map(({ pool }) => pool));
    return [...this.#known.values()].some(
      ({ client, isReady }) => isReady && pools.has(client.pool) && !ids.has(client.id),
    );
  }

  /** Makes as many of the changes as the rate limit allows, and returns those that a client accepted. */
  async write(changes: readonly MetadataChange[], signal: AbortSignal): Promise<MetadataChange[]> {
    const { nomad, clock } = this.deps;
    const atMs = clock.monoMs();
    const waitedMs = ({ client }: MetadataChange) =>
      atMs - (this.#known.get(client.id)?.lastWrite?.atMs ?? Number.MIN_SAFE_INTEGER);
    const goesFirst = ({ client, isUrgent }: MetadataChange) => isUrgent === true && !this.writeErrorOf(client.id);
    // The longest wait is next, so that clients whose writes keep failing cannot use up the rate.
    const due = changes
      .filter((change) => waitedMs(change) >= WRITE_VISIBLE_AFTER_MS)
      .sort((a, b) => Number(goesFirst(b)) - Number(goesFirst(a)) || waitedMs(b) - waitedMs(a));
    const accepted: MetadataChange[] = [];
    await forEachConcurrently(due, MAX_CONCURRENT_CALLS, async (change) => {
      const known = this.#known.get(change.client.id);
      if (known?.isReady !== true) return;
      if (!this.#writes.tryTake(atMs)) {
        if (known.lastWrite?.error === undefined) this.#limitedAtMs = atMs;
        return;
      }
      try {
        await nomad.setNodeMeta(change.client.id, change.meta, { signal });
        known.lastWrite = { atMs };
        accepted.push(change);
      } catch (error) {
        if (!(error instanceof NomadError)) throw error;
        known.lastWrite = { atMs, error };
      }
    });
    return accepted;
  }

  /** Returns true if the servers might not show a change yet that the rate limit has delayed. */
  isBehind(): boolean {
    return this.deps.clock.monoMs() - this.#limitedAtMs < WRITE_VISIBLE_AFTER_MS;
  }

  valuesOf(clientId: string): ClientValues {
    return this.#known.get(clientId)?.values ?? (() => undefined);
  }

  /** Only a ready client can be written to. */
  isReady(clientId: string): boolean {
    return this.#known.get(clientId)?.isReady === true;
  }

  /** Returns why the last write to a client failed, or undefined if it did not. */
  writeErrorOf(clientId: string): NomadError | undefined {
    return this.#known.get(clientId)?.lastWrite?.error;
  }
}

/** The lookup keeps Nomad's own maps, because a copy with longer keys would double their memory. */
function clientValues(
  { id, pool, datacenter }: Pick<RankedClient, "id" | "pool" | "datacenter">,
  { name, nodeClass, attributes, meta }: NomadNode,
): ClientValues {
  const node = new Map(Object.entries({ class: nodeClass, pool, datacenter, "unique.id": id, "unique.name": name }));
  return (attribute) => {
    const [, kind, key = ""] = /^\$\{(\w+)\.(.+)\}$/.exec(attribute) ?? [];
    return (kind === "attr" ? attributes : kind === "meta" ? meta : node).get(key);
  };
}
