/** Reads the stored incidents from a sidecar or from Consul, and verifies each of them. */
import type { ConsulApi, ReadOptions } from "../../agents/consul/api.js";
import type { Signed } from "../../beacon/records/envelope.js";
import { type IncidentListing, type IncidentQuery, listingOf } from "../../features/incidents/listing.js";
import {
  type IncidentRecord,
  INCIDENTS_PREFIX,
  leaseKey,
  listPrefix,
  MAX_DOCUMENT_BYTES,
  verifyIncident,
  verifyLease,
} from "../../features/incidents/store/documents.js";
import type { ClusterSource } from "./source.js";
import { errorMessage } from "../../runtime/error-message.js";

export interface ReadIncidents extends IncidentListing {
  /** The signed record of each incident, by ID. */
  records: ReadonlyMap<string, Signed<IncidentRecord>>;
  /** The keys whose value is not a signed incident. */
  invalidKeys: readonly string[];
  /** Why the incidents could not be read, or may be out of date. */
  problem?: string;
}

interface Documents {
  documents: readonly { key: string; value: Uint8Array }[];
  problem?: string | undefined;
}

/** If the source takes longer than this, the faults are listed from the nodes' records alone. */
const READ_TIMEOUT_MS = 5_000;

/** Never rejects, and reports a failure in `problem` instead. */
export async function readIncidents(
  { endpoint }: ClusterSource,
  query: IncidentQuery,
  signal: AbortSignal = new AbortController().signal,
): Promise<ReadIncidents> {
  const { documents, problem } = await readDocuments(endpoint, query, signal).catch((error: unknown): Documents => ({
    documents: [],
    problem: errorMessage(error),
  }));
  const [lease] = documents.flatMap(({ key, value }) => (isLeaseKey(key) && verifyLease(key, value)?.record) || []);
  const verified = documents.flatMap(({ key, value }) =>
    isLeaseKey(key) ? [] : { key, signed: verifyIncident(key, value) },
  );
  const records = verified.flatMap(({ signed }) => signed ?? []);
  // A sidecar that has lost Consul has an old lease, which does not show that the writer is gone.
  const atMs = problem === undefined ? Date.now() : (lease?.writtenAtMs ?? 0);
  return {
    ...listingOf(records, lease, query, atMs),
    records: new Map(records.map((signed) => [signed.record.incident.id, signed])),
    invalidKeys: verified.filter(({ signed }) => signed === undefined).map(({ key }) => key),
    ...(problem !== undefined && { problem }),
  };
}

function isLeaseKey(key: string): boolean {
  return key === leaseKey(key.split("/").at(-2) ?? "");
}

/** Returns the datacenters that have keys below `incidents/`, which is usually one. Rejects with ConsulError. */
export async function storedDatacenters(consul: Pick<ConsulApi, "kvKeys">, options: ReadOptions): Promise<string[]> {
  const { value: keys } = await consul.kvKeys(INCIDENTS_PREFIX, { ...options, separator: "/" });
  return keys.flatMap((key) => /^([^/]+)\/$/.exec(key.slice(INCIDENTS_PREFIX.length))?.[1] ?? []);
}

async function readDocuments(
  endpoint: ClusterSource["endpoint"],
  { sinceMs, id = "" }: IncidentQuery,
  signal: AbortSignal,
): Promise<Documents> {
  if (endpoint.kind === "consul") {
    const options = { consistency: "stale", timeoutMs: READ_TIMEOUT_MS, signal } as const;
    // A read of the whole prefix would also fetch the zones' history, which can have 2 MB.
    const reads = (await storedDatacenters(endpoint.consul, options)).flatMap((datacenter) => [
      endpoint.consul.kvList(listPrefix(datacenter), { ...options, maxValueBytes: MAX_DOCUMENT_BYTES }),
      endpoint.consul.kvGet(leaseKey(datacenter), options),
    ]);
    return { documents: (await Promise.all(reads)).flatMap(({ value }) => value ?? []) };
  }
  const [{ callSidecar }, { ApiError }, { IncidentsDefinition }] = await Promise.all([
    import("../../api/client/client.js"),
    import("../../api/messages/api-error.js"),
    import("../../api/messages/service-definition.js"),
  ]);
  try {
    const request = { since_ms: Math.max(0, Math.floor(sinceMs)), id };
    const options = { ...endpoint.options, timeoutMs: READ_TIMEOUT_MS, signal };
    const { documents, problem } = await callSidecar(IncidentsDefinition.List, request, options);
    return {
      documents: (documents ?? []).map(({ name, value }) => ({ key: name ?? "", value: value ?? new Uint8Array() })),
      problem: problem || undefined,
    };
  } catch (error) {
    // Another server of this API, such as Vistara Hypercore, has no incidents.
    if (error instanceof ApiError && error.code === "unimplemented") return { documents: [] };
    throw error;
  }
}
