/** What each node runs and has free, as Nomad reports it and with what was placed a moment ago. */
import { bandwidthOf, isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import { bandwidthFacts, type NodeLoad, type NodeLoads } from "../../../policy/evaluate/candidates.js";
import type { Resources, ReservedWork } from "../../../agents/nomad/api.js";
import type { Reservation } from "./reservations.js";

export interface NomadLoads {
  /** By ID of the Nomad client. */
  capacities: ReadonlyMap<string, Resources>;
  /** Undefined if Nomad could not list it. What is free is unknown then. */
  work: readonly ReservedWork[] | undefined;
}

/**
 * `job`: the workload that is to be placed. Copies and reservations of an earlier attempt do not count. Free bandwidth
 * orders the nodes only for a workload that asks for some.
 */
export function nodeLoads(
  nodes: readonly NodeView[],
  { job, promisedKbit: askedKbit }: { job: string; promisedKbit: number },
  { capacities, work }: NomadLoads,
  reservations: readonly Reservation[],
): NodeLoads {
  const others = (work ?? []).filter(({ jobId }) => jobId !== job);
  const listed = new Set(others.map(({ jobId }) => jobId));
  const byClient = new Map<string, ReservedWork[]>();
  for (const one of others) byClient.set(one.nodeId, [...(byClient.get(one.nodeId) ?? []), one]);
  return new Map(
    nodes.map((view): [string, NodeLoad] => {
      const { name, trust, state } = view;
      const nodeId = state?.record.nomadNodeId ?? "";
      const running = byClient.get(nodeId) ?? [];
      // Nomad leaves out namespaces that the token may not read. The node's signed record has them, and for a while also
      // what has ended. What a sidecar has placed is in no such namespace.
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
      const record = isTrusted(trust) ? bandwidthOf(view) : {};
      const promisedKbit = [...running, ...reserved].reduce((sum, one) => sum + (one.promisedKbit ?? 0), 0);
      const bandwidth = work === undefined ? {} : bandwidthFacts({ ...record, bandwidthPromisedKbit: promisedKbit });
      return [
        name,
        {
          jobs: [...running.map(({ jobId }) => jobId), ...[...signed, ...reserved].map((one) => one.job)],
          freeCpuPpm: freePpm("cpuMhz"),
          freeMemoryPpm: freePpm("memoryMb"),
          ...bandwidth,
          ...(askedKbit === 0 ? { freeBandwidthPpm: undefined } : {}),
        },
      ];
    }),
  );
}
