/** Resolves a workload's name to its ID, because traffic reports and run records are selected by ID. */
import { WORKLOAD_NAME } from "../../agents/nomad/job-meta.js";
import { isTrusted } from "../../beacon/trust/node-view.js";
import { UsageError } from "../command/failure.js";
import type { SourceFlags } from "../command/flags/flags.js";
import { withPlacementSource } from "./placement-source.js";

export const UNKNOWN_NAME_HINT = "A name works while the sidecar answers and Nomad has the job. Otherwise use the ID.";

/**
 * Looks a workload name up in Nomad, then in the nodes' signed states. A running job whose ID equals `name` takes
 * precedence. Returns undefined if there is no match or the source is unreachable, so that the caller can work offline.
 * Rejects with UsageError if several workloads have the name.
 */
export async function resolveWorkloadName(name: string, flags: SourceFlags): Promise<string | undefined> {
  if (!WORKLOAD_NAME.test(name)) return undefined;
  return withPlacementSource(flags, async (source) => {
    const listing = await source.read(new AbortController().signal, () => {}).catch(ignoreUnreachable);
    if (listing === undefined) return undefined;
    const all = listing.views.flatMap(({ trust, state }) => (isTrusted(trust) ? (state?.record.workloads ?? []) : []));
    if (all.some(({ job }) => job === name)) return name;
    const [inNomad] = (await source.workloads(name).catch(ignoreUnreachable)) ?? [];
    if (inNomad !== undefined) return inNomad.id;
    const jobs = [...new Set(all.filter((workload) => workload.source?.name === name).map(({ job }) => job))];
    if (jobs.length > 1)
      throw new UsageError(`${jobs.length} workloads have the name ${name}. Use an ID: ${jobs.join(", ")}`);
    return jobs[0];
  });
}

/** Resolves --job to a job ID. The value is returned unchanged if no such workload exists yet. */
export async function resolveJobFlag(flags: SourceFlags & { job?: string | undefined }): Promise<string | undefined> {
  return flags.job === undefined ? undefined : ((await resolveWorkloadName(flags.job, flags)) ?? flags.job);
}

/** Treats an unreachable source as "not found". The code `invalid` means an ambiguous name and becomes a UsageError. */
function ignoreUnreachable(error: Error & { code?: unknown }): undefined {
  if (error.name === "ApiError" && error.code === "invalid") throw new UsageError(error.message);
  if (error.name === "ApiError" || error.name === "ConsulError") return undefined;
  throw error;
}
