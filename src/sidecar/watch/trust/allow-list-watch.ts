/**
 * Reads the allow-list from the state directory, from the file of --allow-list, and from KV with a blocking query.
 * AllowListStore (beacon/trust/allow-list.ts) decides which list applies.
 */
import { allowListDocument, type AllowListStore } from "../../../beacon/trust/allow-list.js";
import { allowListKey } from "../../../beacon/records/consul-documents.js";
import type { Backoff } from "../../../runtime/limits/backoff.js";
import { errorMessage } from "../../../runtime/error-message.js";
import type { Clock } from "../../../runtime/clock.js";
import type { HealthLog, HealthLogger } from "../../../runtime/telemetry/health-log.js";
import { watchBlocking, type BlockingQueryOptions } from "../../../runtime/loops.js";
import type { Metrics } from "../../../runtime/telemetry/metrics.js";
import type { Cadence } from "../../self/cadence.js";
import type { Self } from "../../self/self.js";
import type { ConsulApi } from "../../../agents/consul/api.js";

/** The file in the state directory that holds the newest allow-list that the sidecar has accepted. */
export const ALLOW_LIST_FILE = "allow-list.json";

type ListSource = "disk" | "file" | "kv";

export interface AllowListWatchDeps {
  consul: Pick<ConsulApi, "kvGet">;
  clock: Clock;
  backoff: Backoff;
  lists: AllowListStore;
  /** The newest list is saved here, so that an older one is still rejected after a restart. */
  disk: { read(): string | null; write(document: string): void };
  /** Reads the file of --allow-list. Returns null if the flag is not set. */
  file: () => Uint8Array | null;
  metrics: Pick<Metrics, "allowListSerial" | "allowListExpiry">;
  logger: HealthLogger;
  /** This log gets the result of each KV read, and reports when reads begin to fail and when they recover. */
  health: Pick<HealthLog, "onResult">;
  self: { nodeRef: Self["nodeRef"]; cadence: Pick<Cadence, "catalogReadMs"> };
}

export class AllowListWatch {
  /** The last logged rejection of each source, so that it is not logged again. */
  readonly #loggedRejections = new Map<ListSource, string>();

  constructor(private readonly deps: AllowListWatchDeps) {}

  /** Watches KV until the signal aborts, and rereads the file before each query. Never rejects. */
  run(signal: AbortSignal): Promise<void> {
    const { consul, clock, backoff, disk, file, health, self } = this.deps;
    let datacenter = "";
    const query = (options: BlockingQueryOptions) => {
      const before = datacenter;
      datacenter = self.nodeRef?.datacenter ?? "";
      if (before !== datacenter) this.#readAndApplyList("disk", () => encodeUtf8(disk.read()), datacenter);
      this.#readAndApplyList("file", file, datacenter);
      return consul.kvGet(allowListKey(datacenter), { ...options, consistency: "stale" });
    };
    return watchBlocking(
      clock,
      () => self.cadence.catalogReadMs,
      query,
      ({ value }) => this.#applyListIfNewer("kv", value?.value ?? null, datacenter),
      { backoff, onResult: health.onResult },
    )(signal);
  }

  /** Reads all sources once, for a decision that cannot wait for the watch. Rejects with ConsulError. */
  async refresh(datacenter: string, signal: AbortSignal): Promise<void> {
    const { consul, disk, file } = this.deps;
    this.#readAndApplyList("disk", () => encodeUtf8(disk.read()), datacenter);
    this.#readAndApplyList("file", file, datacenter);
    const { value } = await consul.kvGet(allowListKey(datacenter), { signal });
    this.#applyListIfNewer("kv", value?.value ?? null, datacenter);
  }

  #readAndApplyList(source: ListSource, read: () => Uint8Array | null, datacenter: string): void {
    try {
      this.#applyListIfNewer(source, read(), datacenter);
    } catch (error) {
      this.#logRejection(source, "unreadable", errorMessage(error));
    }
  }

  #applyListIfNewer(source: ListSource, document: Uint8Array | null, datacenter: string): void {
    if (document === null) return;
    const { lists, metrics, logger, disk } = this.deps;
    const offer = lists.offer(document, datacenter);
    if (!offer.ok) return this.#logRejection(source, offer.reason, offer.detail);
    if (!offer.taken) return;
    const { serial, expiresAtMs, nodes } = offer.signed.record;
    metrics.allowListSerial.set(serial);
    metrics.allowListExpiry.set(expiresAtMs === undefined ? undefined : expiresAtMs / 1_000);
    logger.info({ source, serial, nodes: nodes.length, operator: offer.signed.key.hex }, "allow-list taken");
    if (source === "disk") return;
    try {
      disk.write(allowListDocument(offer.signed));
    } catch (error) {
      logger.error(
        { err: error },
        "could not write the allow-list to disk: after a restart, an older one could be accepted",
      );
    }
  }

  /** Logs each rejected list once. */
  #logRejection(source: ListSource, reason: string, detail: string): void {
    const { lists, logger } = this.deps;
    const rejection = `${reason} ${detail}`;
    if (rejection === this.#loggedRejections.get(source)) return;
    this.#loggedRejections.set(source, rejection);
    const fields = { source, reason, detail };
    if (lists.current === undefined) logger.error(fields, "rejected an allow-list: this sidecar has no valid one");
    else logger.warn(fields, "rejected an allow-list: still using the old one");
  }
}

function encodeUtf8(text: string | null): Uint8Array | null {
  return text === null ? null : Buffer.from(text);
}
