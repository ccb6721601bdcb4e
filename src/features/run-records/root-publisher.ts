/**
 * Publishes a signed Merkle root over the newest run record of every allocation on this node. Anyone who stores the
 * root can later detect that an allocation's records were replaced.
 */
import { createHash } from "node:crypto";
import { proofRootKey } from "../../beacon/records/consul-documents.js";
import { signRecord } from "../../beacon/records/envelope.js";
import { merkleRoot } from "../../base/merkle.js";
import { PROOF_AGGREGATE } from "../../beacon/proofs/proof-record.js";
import type { HealthLog } from "../../runtime/telemetry/health-log.js";
import type { Clock } from "../../runtime/clock.js";
import type { ConsulApi } from "../../agents/consul/api.js";
import type { Self } from "../../sidecar/self/self.js";
import { type RunLog, type SeriesDirectory, type Signer, writeRoot } from "../signed-series.js";

export interface RootPublisherDeps {
  stateDir: string;
  runLogs: SeriesDirectory<RunLog>;
  self: Pick<Self, "cadence" | "writeBudget">;
  consul: Pick<ConsulApi, "kvPut">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  health: Pick<HealthLog, "up" | "down">;
}

export class RootPublisher {
  /** The hash of each allocation's newest run record on disk, keyed by allocation ID. */
  readonly #newestHashes: Map<string, string>;
  #hasRootChanged = false;
  #writtenAtMs = Number.NEGATIVE_INFINITY;

  /** Throws StateError if the directory of run logs cannot be read. */
  constructor(private readonly deps: RootPublisherDeps) {
    const { runLogs } = deps;
    this.#newestHashes = new Map(runLogs.list().flatMap((allocation) => readNewestHash(runLogs, allocation)));
  }

  setNewest(allocation: string, hash: string): void {
    if (this.#newestHashes.get(allocation) === hash) return;
    this.#newestHashes.set(allocation, hash);
    this.#hasRootChanged = true;
  }

  remove(allocation: string): void {
    this.#hasRootChanged = this.#newestHashes.delete(allocation) || this.#hasRootChanged;
  }

  /**
   * Writes the signed Merkle root to disk and KV if it has changed, at most once per publish interval. Never rejects:
   * after an error, a later call writes the root that is current then.
   */
  async publishIfDue({ node, datacenter, epoch, identity }: Signer, signal: AbortSignal): Promise<void> {
    const { stateDir, self, consul, clock, health } = this.deps;
    const monoMs = clock.monoMs();
    const isDue = this.#hasRootChanged && monoMs - this.#writtenAtMs >= self.cadence.publishIntervalMs;
    if (!isDue || !self.writeBudget.tryTake(monoMs)) return;
    const leaves = [...this.#newestHashes].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, hash]) => hash);
    const root = Buffer.from(merkleRoot(leaves.map((hash) => Buffer.from(hash, "hex")))).toString("hex");
    const count = leaves.length;
    this.#hasRootChanged = false;
    this.#writtenAtMs = monoMs;
    try {
      const aggregate = { node, datacenter, epoch, issuedAtMs: clock.nowMs(), count, root };
      const sealed = signRecord(PROOF_AGGREGATE, aggregate, identity);
      writeRoot(stateDir, { sealed, leaves });
      const document = { v: 1, count, root, sealed: sealed.toBase64() };
      await consul.kvPut(proofRootKey(node), JSON.stringify(document, null, 1), { signal });
      health.up();
    } catch (error) {
      this.#hasRootChanged = true;
      health.down(error);
    }
  }
}

/**
 * Returns one pair of allocation ID and newest record hash, or none if the file is unreadable. The recorder reports
 * such a file.
 */
function readNewestHash(logs: SeriesDirectory<RunLog>, allocation: string): [string, string][] {
  try {
    const last = logs.read(allocation)?.segments.at(-1);
    return last === undefined ? [] : [[allocation, createHash("sha256").update(last).digest("hex")]];
  } catch {
    return [];
  }
}
