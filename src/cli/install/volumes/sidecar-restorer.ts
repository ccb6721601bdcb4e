/**
 * Gives a Nomad client that was down its sidecar back. Nomad evaluates a returning client while its dynamic host volume
 * is still unavailable, and does not evaluate it again when the volume becomes ready (seen with 1.11.3).
 */
import type { NomadVolumes } from "../../../agents/nomad/volumes.js";
import type { Clock } from "../../../runtime/clock.js";
import { JOB_ID, VOLUME_NAME } from "./state-volumes.js";

/** One evaluation serves all clients, so this interval also limits the rate of evaluations. */
const CHECK_INTERVAL_MS = 30_000;
/** A client that still has no sidecar after this many evaluations is excluded from the job, drained or full. */
const MAX_EVALUATIONS = 3;

export interface SidecarRestorerDeps {
  volumes: Pick<NomadVolumes, "named" | "jobAllocations" | "evaluateJob">;
  clock: Pick<Clock, "monoMs">;
}

export class SidecarRestorer {
  #checkedAtMs = Number.NEGATIVE_INFINITY;
  /** A key is a volume's ID with its modify index, which changes each time that its client returns. */
  #ready = new Map<string, { clientId: string; evaluationsLeft: number }>();

  constructor(private readonly deps: SidecarRestorerDeps) {}

  /** Returns the IDs of the clients for which it has evaluated the job. Rejects with NomadError. */
  async restore(): Promise<string[]> {
    const { volumes, clock } = this.deps;
    if (clock.monoMs() - this.#checkedAtMs < CHECK_INTERVAL_MS) return [];
    this.#checkedAtMs = clock.monoMs();
    const ready = (await volumes.named(VOLUME_NAME)).filter(({ state }) => state === "ready");
    this.#ready = new Map(
      ready.map(({ id, modifyIndex, clientId }) => {
        const key = `${id} ${modifyIndex}`;
        return [key, this.#ready.get(key) ?? { clientId, evaluationsLeft: MAX_EVALUATIONS }];
      }),
    );
    const returned = [...this.#ready.values()].filter(({ evaluationsLeft }) => evaluationsLeft > 0);
    if (returned.length === 0) return [];

    const allocations = await volumes.jobAllocations(JOB_ID);
    const served = new Set(
      allocations.filter(({ group, isLive }) => isLive && !group.startsWith("volumes")).map(({ clientId }) => clientId),
    );
    // A job without any allocation has not been submitted yet.
    const waiting = new Set(allocations.length === 0 ? [] : returned.filter(({ clientId }) => !served.has(clientId)));
    if (waiting.size > 0) await volumes.evaluateJob(JOB_ID);
    for (const volume of returned) volume.evaluationsLeft = waiting.has(volume) ? volume.evaluationsLeft - 1 : 0;
    return [...waiting].map(({ clientId }) => clientId);
  }
}
