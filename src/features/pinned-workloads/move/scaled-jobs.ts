/**
 * Prepares workloads that are scaled to 0 for their next start. Nomad restarts such a job on its node, and a client
 * before 1.10.2 stops nothing if the new allocation has the same stop timeout as the ended one (client-stops.ts). So the
 * job gets a free timeout while it has no allocation to disturb.
 */
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { NomadJobs } from "../../../agents/nomad/api.js";
import type { Deadline } from "../deadline.js";
import { hasSimultaneousStopFix, planStopOnDisconnect, uniqueStopTimeoutMs } from "../job/client-stops.js";
import { buildMovedJob } from "../job/job.js";
import type { StopClaims } from "../job/stop-claims.js";
import type { PlacementSettings } from "../../placement/settings.js";
import type { PlacedJob } from "./job-check.js";
import type { LeaderLock } from "../../placement/leader/leader-lock.js";

export interface ScaledJobsDeps {
  nomad: Pick<NomadJobs, "document" | "node" | "serverVersions" | "stopsOnClient" | "register">;
  stopClaims: Pick<StopClaims, "claim">;
  lock: Pick<LeaderLock, "stillHeld">;
  settings: Pick<PlacementSettings, "stopOnClientAfterMs">;
}

export class ScaledJobs {
  /** The map describes, by job ID, the job and its node's allocations at the time of the job's last check. */
  readonly #checked = new Map<string, string>();

  constructor(private readonly deps: ScaledJobsDeps) {}

  /** Checks each job that is scaled to 0 if it, or the allocations on its node, have changed. Never rejects. */
  async prepare(
    all: readonly PlacedJob[],
    onFailure: (jobId: string, error: unknown) => void,
    deadline: Deadline,
  ): Promise<void> {
    const idle = all.filter(isIdle);
    for (const id of this.#checked.keys()) if (!idle.some((job) => job.id === id)) this.#checked.delete(id);
    for (const job of idle) {
      const neighbours = all.filter((other) => other.meta.placed.node === job.meta.placed.node);
      const state = [job.modifyIndex, ...neighbours.map(({ allocations }) => allocations[0]?.id)].join();
      if (this.#checked.get(job.id) === state) continue;
      // The workload may start at any time, so the timeouts of other idle jobs are taken too.
      const reservedMs = neighbours.filter((other) => other !== job).map(({ meta }) => meta.placed.stopAfterMs);
      await this.#renewStopTimeout(job, reservedMs, deadline).then(
        () => this.#checked.set(job.id, state),
        (error: unknown) => onFailure(job.id, error),
      );
    }
  }

  async #renewStopTimeout(job: PlacedJob, reservedMs: readonly number[], deadline: Deadline): Promise<void> {
    const { nomad, stopClaims, lock, settings } = this.deps;
    const { id, meta, modifyIndex, pinnedNodeId: nomadNodeId } = job;
    if (nomadNodeId === undefined) return;
    const client = await undefinedOnError("not-found", nomad.node(nomadNodeId, deadline));
    if (client === undefined || hasSimultaneousStopFix(client.attributes.get("nomad.version") ?? "")) return;
    const { again, ...placed } = meta.placed;
    const currentMs = (again ?? placed).stopAfterMs;
    const stop = await planStopOnDisconnect(nomad, client, settings.stopOnClientAfterMs, deadline, (minMs, takenMs) =>
      uniqueStopTimeoutMs(currentMs, takenMs) === currentMs
        ? currentMs
        : stopClaims.claim({ job: id, nomadNodeId }, minMs, [...takenMs, ...reservedMs], deadline.signal),
    );
    if (typeof stop === "string" || stop.afterMs === currentMs) return;
    const current = await nomad.document(id, deadline);
    if (current?.job.modifyIndex !== modifyIndex || !(await lock.stillHeld(deadline.signal))) return;
    const next = { ...meta, placed: { ...placed, stopAfterMs: stop.afterMs } };
    const document = buildMovedJob(current.document, next, nomadNodeId, false, stop.clause);
    await undefinedOnError("conflict", nomad.register(document, modifyIndex, deadline));
  }
}

/** A lost allocation may still run, and a failover needs its timeout, so such a job is left as it is. */
function isIdle({ count, meta, allocations }: PlacedJob): boolean {
  return (
    count === 0 &&
    !meta.source.allowOverlap &&
    allocations.every(({ clientStatus }) => clientStatus === "complete" || clientStatus === "failed")
  );
}
