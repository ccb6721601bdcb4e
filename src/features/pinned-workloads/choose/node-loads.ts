/** Computes each node's jobs and free capacity from Nomad's allocations and the reservations of recent placements. */
import { beaconWithMeasuredBandwidth, isInService, isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import {
  freeBandwidthValues,
  type NodeAvailability,
  type NodeLoad,
  type NodeLoads,
} from "../../../policy/evaluate/candidates.js";
import type { Resources, AllocationReservation, NomadJobs } from "../../../agents/nomad/api.js";
import type { Driver } from "../job/reference.js";
import type { Reservation } from "./reservations.js";
import { groupByKey } from "../../../base/group-by.js";

export interface NomadResourceUsage {
  /** Keyed by Nomad client ID. */
  capacities: ReadonlyMap<string, Resources>;
  /** Undefined if Nomad could not list the allocations. Free capacity is unknown then. */
  work: readonly AllocationReservation[] | undefined;
}

/** Rejects with NomadError if the clients cannot be listed. */
export async function readResourceUsage(
  nomad: Pick<NomadJobs, "capacities" | "reservedWork">,
  signal: AbortSignal,
): Promise<NomadResourceUsage> {
  const [capacities, work] = await Promise.all([
    nomad.capacities({ signal }),
    nomad.reservedWork({ signal }).catch(() => undefined),
  ]);
  return { capacities, work };
}

/** Returns each node's load, and why it cannot run any workload. */
export function availabilityOf(
  nodes: readonly NodeView[],
  nomad: NomadResourceUsage,
  reservations: readonly Reservation[],
): NodeAvailability[] {
  const loads = nodeLoads(nodes, { job: "", promisedKbit: 0 }, nomad, reservations);
  return nodes.map((view) => ({
    node: view.name,
    problem: exclusionReason(view, undefined, nomad.capacities),
    load: loads.get(view.name) ?? { jobs: [] },
  }));
}

/**
 * Returns each node's load as seen by `job`, the workload to be placed: its own allocations and reservations do not
 * count. Free bandwidth affects the ranking only if the workload asks for bandwidth.
 */
export function nodeLoads(
  nodes: readonly NodeView[],
  { job, promisedKbit: requestedKbit }: { job: string; promisedKbit: number },
  { capacities, work }: NomadResourceUsage,
  reservations: readonly Reservation[],
): NodeLoads {
  const others = (work ?? []).filter(({ jobId }) => jobId !== job);
  const listed = new Set(others.map(({ jobId }) => jobId));
  const byClient = groupByKey(others, ({ nodeId }) => nodeId);
  return new Map(
    nodes.map((view): [string, NodeLoad] => {
      const { name, trust, state } = view;
      const nodeId = state?.record.nomadNodeId ?? "";
      const running = byClient.get(nodeId) ?? [];
      // Nomad omits namespaces that the token may not read, so those jobs are taken from the node's signed record. That
      // record also lists ended work for a while. Jobs that a sidecar has placed are never in such a namespace.
      const signed = (isTrusted(trust) ? (state?.record.workloads ?? []) : []).filter(
        (one) =>
          one.source === undefined &&
          (one.status === "running" || one.status === "pending") &&
          one.job !== job &&
          !listed.has(one.job),
      );
      const reserved = reservations.filter(
        (one) =>
          one.node === name &&
          one.job !== job &&
          !listed.has(one.job) &&
          !signed.some((other) => other.job === one.job),
      );
      const capacity = capacities.get(nodeId);
      const freePpm = (key: keyof Resources): number | undefined =>
        work === undefined || capacity === undefined || capacity[key] <= 0
          ? undefined
          : Math.round(
              1_000_000 *
                Math.max(0, 1 - [...running, ...reserved].reduce((sum, one) => sum + one[key], 0) / capacity[key]),
            );
      const record = isTrusted(trust) ? beaconWithMeasuredBandwidth(view) : {};
      const promisedKbit = [...running, ...reserved].reduce((sum, one) => sum + (one.promisedKbit ?? 0), 0);
      const bandwidth =
        work === undefined ? {} : freeBandwidthValues({ ...record, bandwidthPromisedKbit: promisedKbit });
      return [
        name,
        {
          jobs: [...running.map(({ jobId }) => jobId), ...[...signed, ...reserved].map((one) => one.job)],
          freeCpuPpm: freePpm("cpuMhz"),
          freeMemoryPpm: freePpm("memoryMb"),
          ...bandwidth,
          ...(requestedKbit === 0 ? { freeBandwidthPpm: undefined } : {}),
        },
      ];
    }),
  );
}

/** Returns why the node is not a candidate at all, or undefined if it is one. */
export function exclusionReason(
  view: NodeView,
  driver: Driver | undefined,
  eligible: ReadonlyMap<string, unknown>,
): string | undefined {
  const { trust, beacon, state } = view;
  if (trust === "no-sidecar") return "has no sidecar";
  if (!isTrusted(trust)) return `not trusted (${trust})`;
  if (isInService(view) !== true) return "not healthy in Consul";
  if (beacon === undefined) return "has published no beacon";
  if (state === undefined) return "has published no node record";
  if (state.record.nomadNodeId === undefined) return "its node record has no Nomad client ID";
  if (!eligible.has(state.record.nomadNodeId)) return "its Nomad client is not ready, not eligible, or draining";
  return driver === undefined || beacon.record.capabilities.includes(driver) ? undefined : `no driver ${driver}`;
}
