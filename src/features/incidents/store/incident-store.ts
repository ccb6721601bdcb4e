/**
 * Reads and writes the incidents of one datacenter in Consul KV, and keeps a verified copy. The values are read again
 * only if the index of their prefix has changed, because together they can have 4 MB.
 */
import type { CallOptions, ConsulApi, KvEntry, ReadOptions } from "../../../agents/consul/api.js";
import { rejectIfFilteredByAcl } from "../../../agents/consul/complete-read.js";
import type { Incident } from "../../../beacon/incidents/incident.js";
import type { Signed } from "../../../beacon/records/envelope.js";
import type { SigningContext } from "../../../sidecar/self/self.js";
import {
  incidentDocument,
  incidentKey,
  type IncidentRecord,
  listPrefix,
  MAX_DOCUMENT_BYTES,
  verifyIncident,
} from "./documents.js";

export type IncidentKv = Pick<ConsulApi, "kvGet" | "kvKeys" | "kvList" | "kvPut" | "kvDelete">;

export interface StoredEntry extends KvEntry {
  /** Undefined if the value is not a valid incident. */
  signed: Signed<IncidentRecord> | undefined;
}

export class IncidentStore {
  #entries = new Map<string, StoredEntry>();
  #index: string | undefined;

  constructor(private readonly consul: IncidentKv) {}

  entries(): StoredEntry[] {
    return [...this.#entries.values()];
  }

  incidents(): Incident[] {
    return this.entries().flatMap(({ signed }) => signed?.record.incident ?? []);
  }

  /** Brings the copy up to date. Rejects with ConsulError. */
  async refresh(datacenter: string, options: ReadOptions): Promise<void> {
    const prefix = listPrefix(datacenter);
    // With this separator, all keys merge into one for each year, so the response is small.
    const { index } = await this.consul.kvKeys(prefix, { ...options, separator: "-" });
    if (index === this.#index) return;
    const listing = this.consul.kvList(prefix, { ...options, maxValueBytes: MAX_DOCUMENT_BYTES });
    const { value } = await rejectIfFilteredByAcl(listing, "kv.list", "key:read");
    this.#entries = new Map(value.map((entry) => [entry.key, this.#verified(entry)]));
    this.#index = index;
  }

  /**
   * Writes with check-and-set, so that the delayed request of a former writer changes nothing. Resolves with false if
   * the copy was out of date. Rejects with ConsulError.
   */
  async put(incident: Incident, signing: SigningContext, nowMs: number, options: CallOptions): Promise<boolean> {
    const key = incidentKey(signing.datacenter, incident);
    const cas = this.#entries.get(key)?.modifyIndex ?? "0";
    const isWritten = await this.consul.kvPut(key, incidentDocument(incident, signing, nowMs), { ...options, cas });
    const { value } = await this.consul.kvGet(key, options);
    if (value === null) this.#entries.delete(key);
    else this.#entries.set(key, this.#verified(value));
    return isWritten;
  }

  /** Rejects with ConsulError. */
  async delete(incident: Incident, datacenter: string, options: CallOptions): Promise<void> {
    const key = incidentKey(datacenter, incident);
    await this.consul.kvDelete(key, options);
    this.#entries.delete(key);
  }

  #verified(entry: KvEntry): StoredEntry {
    const known = this.#entries.get(entry.key);
    const isSame = known !== undefined && Buffer.compare(known.value, entry.value) === 0;
    return { signed: isSame ? known.signed : verifyIncident(entry.key, entry.value), ...entry };
  }
}
