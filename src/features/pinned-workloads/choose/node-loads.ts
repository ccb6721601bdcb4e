/** Computes each node's jobs and free capacity from Nomad's allocations and the reservations of recent placements. */
import { beaconWithMeasuredBandwidth, isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import { freeBandwidthValues, type NodeLoad, type NodeLoads } from "../../../policy/evaluate/candidates.js";
import type { Resources, AllocationReservation } from "../../../agents/nomad/api.js";
import type { Reservation } from "./reservations.js";
import { groupByKey } from "../../../base/group-by.js";

export interface NomadResourceUsage {
  /** Keyed by Nomad client ID. */
  capacities: ReadonlyMap<string, Resources>;
  /** Undefined if Nomad could not list the allocations. Free capacity is unknown then. */
  work: readonly AllocationReservation[] | undefined;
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
