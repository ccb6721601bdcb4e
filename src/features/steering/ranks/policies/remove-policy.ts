/** Removes a stored policy's name, after which the leader removes its keys. Its bytes stay, because replays need them. */
import type { ConsulApi } from "../../../../agents/consul/api.js";
import type { NomadUserJobs } from "../../../../agents/nomad/user-jobs.js";
import { policyNameKey } from "../../../../policy/stored-policy.js";
import { shippedPolicies } from "../../../placement/packaged-files.js";
import { PlacementError } from "../../../placement/placement-error.js";
import type { StoredDocument } from "../../../placement/stored-records.js";
import { rankAttribute } from "../rank.js";

const MAX_NAMED_JOBS = 5;

export interface RemovePolicyDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvDelete">;
  userJobs: Pick<NomadUserJobs, "jobsNaming">;
  /** These are the entries of --nomad-policies. */
  names: readonly string[];
}

/** Returns the record that was removed. Rejects with PlacementError, ConsulError or NomadError. */
export async function removePolicy(
  { consul, userJobs, names }: RemovePolicyDeps,
  name: string,
  signal: AbortSignal,
): Promise<StoredDocument> {
  const { value: entry } = await consul.kvGet(policyNameKey(name), { signal });
  if (!entry) throw new PlacementError("not-found", `no policy ${name} is stored. See \`hypercore policy list\``);
  if (names.includes(name) && !shippedPolicies().has(name))
    throw new PlacementError("conflict", `--nomad-policies names ${name}. Remove it there first`);
  // A client without the key passes a job's constraint, and looks like the best to its affinities.
  const jobs = await userJobs.jobsNaming(rankAttribute(name), { signal });
  if (jobs.length > 0) {
    const named = jobs.map(({ jobId, namespace }) => `${jobId} (namespace ${namespace})`).sort();
    const list = named.slice(0, MAX_NAMED_JOBS).join(", ") + (jobs.length > MAX_NAMED_JOBS ? " and others" : "");
    throw new PlacementError("conflict", `${name} is used by ${list}. Remove its blocks there, or stop the jobs`);
  }
  await consul.kvDelete(policyNameKey(name), { signal });
  return { name, value: entry.value };
}
