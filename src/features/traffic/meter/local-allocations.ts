/** Follows which of this node's allocations the meter must count, and how each is connected. */
import type { NodeAllocation } from "../../../agents/nomad/api.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { type LocalAllocation, withValidAddresses } from "./counters.js";

export class LocalAllocations {
  /** All allocations that Nomad lists, by ID. It is undefined until Nomad has responded. */
  #listed: Map<string, LocalAllocation> | undefined;
  #ended: LocalAllocation[] = [];
  #fingerprint = "";

  get #live(): LocalAllocation[] {
    return [...(this.#listed?.values() ?? [])].filter(({ phase }) => phase !== "ended");
  }

  /** Returns whether an allocation or a task has started or ended. The kernel has counted since `countedSinceMs`. */
  update(allocations: readonly NodeAllocation[], countedSinceMs: number): boolean {
    const listed = new Map(allocations.map((allocation) => [allocation.id, toLocalAllocation(allocation)]));
    for (const purged of this.#live) if (!listed.has(purged.id)) this.#ended.push({ ...purged, phase: "ended" });
    // Nomad's first list also has allocations that ended long ago, whose addresses and ports may have new users.
    const counted = allocations.filter(({ tasks }) =>
      [...tasks.values()].some(
        ({ startedAtMs, finishedAtMs = 0 }) =>
          startedAtMs !== undefined && (this.#listed !== undefined || finishedAtMs >= countedSinceMs),
      ),
    );
    // A short allocation can have ended when Nomad first lists it.
    for (const allocation of counted.flatMap(({ id }) => listed.get(id) ?? []))
      if (allocation.phase === "ended" && this.#listed?.get(allocation.id)?.phase !== "ended")
        this.#ended.push(allocation);
    this.#listed = listed;
    const before = this.#fingerprint;
    const taskStates = allocations.map(({ tasks }) => [...tasks.values()].map(({ state }) => state));
    this.#fingerprint = JSON.stringify([this.#live, taskStates]);
    return this.#fingerprint !== before;
  }

  /** Returns the live allocations, and those that have ended since the last call. */
  take(): LocalAllocation[] {
    const all = [...this.#ended.splice(0), ...this.#live];
    // An allocation is live again if its client has reconnected.
    return [...new Map(all.map((allocation) => [allocation.id, allocation])).values()];
  }

  /** Undoes take() after a read was aborted. */
  putBack(taken: readonly LocalAllocation[]): void {
    this.#ended.unshift(...taken.filter(({ phase }) => phase === "ended"));
  }
}

function toLocalAllocation(allocation: NodeAllocation): LocalAllocation {
  const { id, jobId: job, namespace, endpoints, ownAddress, ownAddress6, createdAtMs, clientStatus } = allocation;
  const { parentJob, mode, tasks } = allocation.network;
  const hasOwnNetwork = ownAddress !== undefined || (mode !== "host" && mode !== "none");
  const isOnDockerBridge = tasks.some(({ driver, networkMode }) => driver === "docker" && networkMode !== "host");
  // A CNI network such as macvlan, or a task with a network of its own, can bypass the allocation's counters.
  const canBypass = mode.startsWith("cni/") || tasks.some(({ networkMode }) => networkMode !== "");
  return withValidAddresses(
    omitUndefined({
      id,
      job,
      namespace,
      parentJob,
      endpoints,
      ownAddress,
      ownAddress6,
      createdAtMs,
      name: allocation.source?.name,
      phase: phaseOf(clientStatus),
      hasOwnNetwork,
      dockerTasks: isOnDockerBridge && endpoints.length > 0 ? tasks.length : undefined,
      partial: (hasOwnNetwork && canBypass) || undefined,
    }),
  );
}

function phaseOf(clientStatus: string): LocalAllocation["phase"] {
  if (clientStatus === "running") return undefined;
  return clientStatus === "pending" ? clientStatus : "ended";
}
