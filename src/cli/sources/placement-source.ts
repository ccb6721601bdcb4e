/**
 * Extends a ClusterSource (the connection to a sidecar or to Consul) with the reads that only placement commands need.
 * These reads are kept out of source.ts, so that the other commands do not load the placement code.
 */
import { omitUndefined } from "../../base/omit-undefined.js";
import type { ConsulApi } from "../../agents/consul/api.js";
import type { CallOptions } from "../../api/client/grpc-call.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import type { StoredDocument, StoredRecords } from "../../features/placement/stored-records.js";
import type { WorkloadStatus } from "../../features/pinned-workloads/workload-status.js";
import type { NodeAvailability } from "../../policy/evaluate/candidates.js";
import type { Instances } from "../../features/placement/targets/instance.js";
import type { NomadRegistry } from "../../features/placement/targets/ways/nomad-service.js";
import type { SourceFlags } from "../command/flags/flags.js";
import { type ClusterSource, withSource } from "./source.js";

/** This timeout is short because the nodes can be listed without Nomad if it is slow or down. */
const NOMAD_TIMEOUT_MS = 3_000;

export interface PlacementReader {
  /**
   * Returns Nomad's status of one workload or, without an ID, of all that should be running but are not. Returns
   * undefined with --consul. Rejects with ApiError, also if Nomad is unreachable.
   */
  workloads(id?: string, signal?: AbortSignal): Promise<WorkloadStatus[] | undefined>;
  /** Returns each node's free capacity. The list is empty if Nomad cannot be read. With --consul, that needs NOMAD_ADDR. */
  freeCapacity(nodes: readonly NodeView[]): Promise<NodeAvailability[]>;
  /** Reads decisions, policies and traffic reports from Consul KV. The caller must verify them. */
  readonly stored: StoredRecords;
  /** Returns the instances of each of these services. Rejects with ApiError or ConsulError. */
  services(names: readonly string[]): Promise<Instances>;
  /** Returns the sidecar's cluster policy, unverified. It is undefined if there is none, and with --consul. */
  clusterPolicy(): Promise<StoredDocument | undefined>;
}

export interface PlacementSource extends ClusterSource, PlacementReader {}

/** Works like withSource, but the source can also read workloads, policies and decisions. */
export function withPlacementSource<T>(flags: SourceFlags, use: (source: PlacementSource) => Promise<T>): Promise<T> {
  return withSource(flags, async (source) => use(await toPlacementSource(source)));
}

/** Extends a source that is already open. The result shares its connection. */
export async function toPlacementSource(source: ClusterSource): Promise<PlacementSource> {
  const { endpoint } = source;
  const reader = await (endpoint.kind === "sidecar"
    ? sidecarPlacementReader(endpoint.options)
    : consulPlacementReader(endpoint.consul));
  return { ...source, ...reader };
}

async function sidecarPlacementReader(sidecar: CallOptions): Promise<PlacementReader> {
  const [{ fetchFreeCapacity, fetchWorkloadStatuses }, { fetchClusterPolicy, findServices, storedRecordsViaSidecar }] =
    await Promise.all([
      import("../../features/pinned-workloads/api/workload-client.js"),
      import("../../features/placement/api/policy-client.js"),
    ]);
  return {
    workloads: (id, signal) =>
      fetchWorkloadStatuses(id, { ...sidecar, timeoutMs: NOMAD_TIMEOUT_MS, ...omitUndefined({ signal }) }),
    freeCapacity: () => fetchFreeCapacity({ ...sidecar, timeoutMs: NOMAD_TIMEOUT_MS }).catch(() => []),
    stored: storedRecordsViaSidecar(sidecar),
    services: (names) => findServices(names, sidecar),
    clusterPolicy: () => fetchClusterPolicy(sidecar),
  };
}

async function openNomad() {
  const [{ connectNomad }, { nomadSettingsFrom }] = await Promise.all([
    import("../../agents/nomad/connect.js"),
    import("../../agents/nomad/settings.js"),
  ]);
  return connectNomad(nomadSettingsFrom(process.env));
}

async function readFreeCapacity(nodes: readonly NodeView[]): Promise<NodeAvailability[]> {
  const { availabilityOf, readResourceUsage } = await import("../../features/pinned-workloads/choose/node-loads.js");
  return availabilityOf(nodes, await readResourceUsage(await openNomad(), AbortSignal.timeout(NOMAD_TIMEOUT_MS)), []);
}

/** Most commands never ask Nomad, so this connects only when it is called. */
const nomadRegistry: NomadRegistry = {
  serviceInstances: async (...query) => (await openNomad()).userJobs.serviceInstances(...query),
  clientsOutside: async (filter) => (await openNomad()).userJobs.clientsOutside(filter),
};

async function consulPlacementReader(consul: ConsulApi): Promise<PlacementReader> {
  const [{ storedRecordsInConsul: storedIn }, { lookUpInstances }] = await Promise.all([
    import("../../features/placement/stored-records.js"),
    import("../../features/placement/targets/look-up.js"),
  ]);
  const userJobs = process.env["NOMAD_ADDR"] ? nomadRegistry : undefined;
  return {
    workloads: async () => undefined,
    freeCapacity: async (nodes) => (userJobs ? readFreeCapacity(nodes).catch(() => []) : []),
    stored: storedIn(consul),
    services: (names) => lookUpInstances({ consul, ...(userJobs && { userJobs }) }, names),
    clusterPolicy: async () => undefined,
  };
}
