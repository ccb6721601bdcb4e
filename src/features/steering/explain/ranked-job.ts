/**
 * Reads from Nomad where a user's job runs, and the ranks by the policies that it names. A sidecar serves the result as
 * JSON, and with --consul the command reads it itself. Nothing in it is signed.
 */
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { NomadCallOptions } from "../../../agents/nomad/api.js";
import type { JobName, NomadEligibility } from "../../../agents/nomad/eligibility.js";
import { array, arrayOrEmpty, checked, object, optional, string, text } from "../../../beacon/json/json-fields.js";
import { flag, type RecordOf } from "../../../beacon/records/fields.js";
import { omitUndefined } from "../../../beacon/omit-undefined.js";
import { parseObject } from "../../../beacon/json/read-json.js";
import { RANK, type Rank, rankKey } from "../ranks/rank.js";
import { policiesOf, reasonNotToFollow } from "../follow/follow-rules.js";
import { ownRulesOf } from "../follow/own-rules.js";

/** No policy can have this name. That matters because a sidecar of release 0.5 responds with its policies. */
export const RANKED_JOB_DOCUMENT = "nomad/job";

export type ClientRank = RecordOf<typeof clientFields>;
const clientFields = {
  id: text,
  name: optional(string),
  pool: string,
  datacenter: string,
  isSchedulable: flag,
  rank: checked<Rank>("a rank", Number.isInteger),
};

const groupFields = {
  name: text,
  policies: array(text),
  /** The field is absent if the group's running copies follow the ranks. */
  reasonNotToFollow: optional(string),
  ownRules: arrayOrEmpty(text),
  copies: array(object({ id: text, clientId: text })),
};

export type RankedJob = RecordOf<typeof jobFields>;
const jobFields = {
  namespace: text,
  jobId: text,
  isParent: flag,
  /** A sidecar of release 0.6 omits the datacenters. */
  datacenters: optional(array(string)),
  crossesDatacenters: flag,
  groups: array(object(groupFields)),
  rankings: array(object({ policy: text, clients: array(object(clientFields)) })),
};

/** Returns undefined if Nomad has no such job. Rejects with NomadError. */
export async function readRankedJob(
  nomad: Pick<NomadEligibility, "job" | "allocations" | "clientsWithMeta">,
  name: JobName,
  options?: NomadCallOptions,
): Promise<RankedJob | undefined> {
  const job = await undefinedOnError("not-found", nomad.job(name, options));
  if (job === undefined) return undefined;
  const live = (await nomad.allocations(name, options)).filter(({ isLive }) => isLive);
  const groups = [...job.groups].map(([groupName, group]) => ({
    name: groupName,
    policies: policiesOf(group),
    ...omitUndefined({ reasonNotToFollow: reasonNotToFollow(job, group) }),
    ownRules: ownRulesOf(group),
    copies: live.filter((one) => one.group === groupName).map(({ id, clientId }) => ({ id, clientId })),
  }));
  const rankings = [];
  for (const policy of new Set(groups.flatMap(({ policies }) => policies)))
    rankings.push({ policy, clients: await readClientRanks(nomad, policy, options) });
  const { isParent, datacenters, crossesDatacenters } = job;
  return { ...name, isParent, datacenters, crossesDatacenters, groups, rankings };
}

/** Lists the clients that have a rank, the best first. It takes one call for each rank, at any size of the cluster. */
export async function readClientRanks(
  nomad: Pick<NomadEligibility, "clientsWithMeta">,
  policy: string,
  options?: NomadCallOptions,
): Promise<ClientRank[]> {
  const ranked: ClientRank[] = [];
  for (const rank of Object.values(RANK)) {
    const clients = await nomad.clientsWithMeta(rankKey(policy), String(rank), options);
    for (const { id, name, pool, datacenter, isReady, isEligible } of clients)
      ranked.push({ id, name, pool, datacenter, isSchedulable: isReady && isEligible, rank });
  }
  return ranked;
}

/** Throws RecordError if the value is not the JSON of a RankedJob. */
export function parseRankedJob(value: Uint8Array): RankedJob {
  return object(jobFields).read(parseObject(value));
}
