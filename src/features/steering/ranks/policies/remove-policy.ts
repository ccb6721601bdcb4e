/** Removes a stored policy's name, after which the leader removes its keys. Its bytes stay, because replays need them. */
import type { ConsulApi } from "../../../../agents/consul/api.js";
import type { NomadUserJobs } from "../../../../agents/nomad/user-jobs.js";
import { policyNameKey } from "../../../../policy/stored-policy.js";
import { shippedPolicies } from "../../../placement/packaged-files.js";
import { PlacementError } from "../../../placement/placement-error.js";
import type { StoredDocument, StoredRecords } from "../../../placement/stored-records.js";
import { isLeaderLockKey } from "../../../placement/leader/leader-lock.js";
import { rankAttribute } from "../rank.js";
import { parseListedNames } from "../rank-status.js";

const MAX_NAMED_JOBS = 5;

export interface RemovePolicyDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvDelete">;
  stored: Pick<StoredRecords, "eligibility">;
  userJobs: Pick<NomadUserJobs, "jobsNaming">;
  /** The entries of the caller's own --nomad-policies. The leader's entries count too. */
  names: readonly string[];
}

/** Returns the record that was removed. Rejects with PlacementError, ConsulError or NomadError. */
export async function removePolicy(deps: RemovePolicyDeps, name: string, signal: AbortSignal): Promise<StoredDocument> {
  const { consul, userJobs } = deps;
  const { value: entry } = await consul.kvGet(policyNameKey(name), { signal });
  if (!entry) throw new PlacementError("not-found", `no policy ${name} is stored. See \`hypercore policy list\``);
  const isListed = (await listedNames(deps, signal)).includes(name);
  if (isListed && !shippedPolicies().has(name))
    throw new PlacementError("conflict", `${name} is listed in --nomad-policies. Remove it from that setting first`);
  // A client without the key passes a job's constraint, and looks like the best to its affinities. A listed name
  // keeps its keys, because it then means the shipped policy.
  const jobs = isListed ? [] : await userJobs.jobsNaming(rankAttribute(name), { signal });
  if (jobs.length > 0) {
    const named = jobs.map(({ jobId, namespace }) => `${jobId} (namespace ${namespace})`).sort();
    const list = named.slice(0, MAX_NAMED_JOBS).join(", ") + (jobs.length > MAX_NAMED_JOBS ? " and others" : "");
    throw new PlacementError(
      "conflict",
      `${name} is used by ${list}. Remove the output of \`hypercore policy render ${name}\` from those jobs, or stop them`,
    );
  }
  await consul.kvDelete(policyNameKey(name), { signal });
  return { name, value: entry.value };
}

async function listedNames({ stored, names }: RemovePolicyDeps, signal: AbortSignal): Promise<readonly string[]> {
  const lock = (await stored.eligibility({ signal })).find(({ name }) => isLeaderLockKey(name));
  return [...names, ...(lock === undefined ? [] : parseListedNames(lock.value))];
}
