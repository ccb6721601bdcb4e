/** Builds stuck jobs for the models of Nomad, and a guard that reads them. */
import type { NomadError } from "../../src/agents/nomad/api.js";
import type { StuckJob } from "../../src/agents/nomad/steering/stuck-job.js";
import { UpdateGuard, type UpdateGuardDeps } from "../../src/features/steering/update-guard.js";

/** A system job that reaches every client of the pool `default`. */
export const STUCK_SYSTEM_JOB: StuckJob = {
  namespace: "ops",
  jobId: "logs",
  revertTo: 4,
  reach: { pool: "default", datacenters: ["*"] },
};

export function stuckServiceOn(...clientIds: string[]): StuckJob {
  return { namespace: "default", jobId: "shop", revertTo: 7, reach: { clientIds: new Set(clientIds) } };
}

export function guardOf(model: { stuckJobs: StuckJob[] | NomadError }, clock: UpdateGuardDeps["clock"]): UpdateGuard {
  const stuckJobs = () =>
    Array.isArray(model.stuckJobs) ? Promise.resolve(model.stuckJobs) : Promise.reject(model.stuckJobs);
  return new UpdateGuard({ stuckJobs, clock });
}
