/** The ID of a workload that has a name. Signed reports and run records contain only IDs. */
import { WORKLOAD_NAME } from "../../agents/nomad/job-meta.js";
import { isTrusted } from "../../beacon/trust/node-view.js";
import { UsageError } from "../command/failure.js";
import type { SourceFlags } from "../flags/flags.js";
import { withSource } from "./source.js";

export const UNKNOWN_NAME = "A name works while the sidecar answers and Nomad has the job. Otherwise use the ID.";

/**
 * Asks Nomad through the sidecar, else the nodes' signed states. A running job with this ID comes before a name.
 * Undefined if no workload has this name, or if the source does not answer: the caller may work offline. Rejects with
 * UsageError if several have it.
 */
export async function workloadIdOf(name: string, flags: SourceFlags): Promise<string | undefined> {
  if (!WORKLOAD_NAME.test(name)) return undefined;
  return withSource(flags, async (source) => {
    const listing = await source.read(new AbortController().signal, () => {}).catch(unanswered);
    if (listing === undefined) return undefined;
    const all = listing.views.flatMap(({ trust, state }) => (isTrusted(trust) ? (state?.record.workloads ?? []) : []));
    if (all.some(({ job }) => job === name)) return name;
    const [inNomad] = (await source.workloads(name).catch(unanswered)) ?? [];
    if (inNomad !== undefined) return inNomad.id;
    const jobs = [...new Set(all.filter((workload) => workload.source?.name === name).map(({ job }) => job))];
    if (jobs.length > 1)
      throw new UsageError(`${jobs.length} workloads have the name ${name}. Use an ID: ${jobs.join(", ")}`);
    return jobs[0];
  });
}

/** The ID for --job. A job that does not exist yet keeps the text that was given. */
export async function jobIdOf(flags: SourceFlags & { job?: string | undefined }): Promise<string | undefined> {
  return flags.job === undefined ? undefined : ((await workloadIdOf(flags.job, flags)) ?? flags.job);
}

/** The sidecar rejects a name that several workloads have as `invalid`. */
function unanswered(error: Error & { code?: unknown }): undefined {
  if (error.name === "ApiError" && error.code === "invalid") throw new UsageError(error.message);
  if (error.name === "ApiError" || error.name === "ConsulError") return undefined;
  throw error;
}
