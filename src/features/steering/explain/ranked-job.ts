/**
 * Reads from Nomad where a user's job runs, and the ranks by the policies that it names. A sidecar serves the result as
 * JSON, and with --consul the command reads it itself. Nothing in it is signed.
 */
import { undefinedOnError } from "../../../agents/agent-error.js";
import { isRefusal, type NomadCallOptions } from "../../../agents/nomad/api.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import { servicesOfGroup } from "../../../agents/nomad/calls/service-uses.js";
import type { JobName } from "../../../agents/nomad/job-name.js";
import { type NodeRequirement, requirementsByGroup } from "../../../agents/nomad/node-filters.js";
import type { NomadUserJobs } from "../../../agents/nomad/user-jobs.js";
import {
  array,
  arrayOrEmpty,
  boolean,
  checked,
  count,
  object,
  optional,
  property,
  string,
  text,
  textOrAbsent,
} from "../../../beacon/json/json-fields.js";
import { flag, type RecordOf } from "../../../beacon/records/fields.js";
import { omitUndefined } from "../../../beacon/omit-undefined.js";
import { parseObject } from "../../../beacon/json/read-json.js";
import { LOAN_KEY } from "../ranks/loans/mark.js";
import { isGood, RANK, type Rank, rankKey } from "../ranks/rank.js";
import { policiesOf, reasonNotToFollow } from "../follow/follow-rules.js";
import { stayText } from "../moves/stay-reason.js";
import { canCancelRanks, ownRulesOf } from "../follow/own-rules.js";
import type { HealthReader } from "../health/health-reader.js";
import { groupHealth } from "./group-health.js";
import { keyWarnings } from "./key-warnings.js";
import { callerWarning, type DependentJob, moveWarnings } from "./move-warnings.js";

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
  /** A sidecar of release 0.10 omits this field. */
  isBorrowed: optional(boolean),
};

const requirementFields = {
  name: text,
  constraint: optional(object({ attribute: string, operator: string, value: string })),
  /** The clients that do not meet the requirement. Absent if it cannot be judged. */
  excludedIds: optional(array(text)),
};

export type RankedGroup = RecordOf<typeof groupFields>;
const groupFields = {
  name: text,
  policies: array(text),
  /** Absent if the group's running allocations follow the ranks. */
  reasonNotToFollow: optional(string),
  ownRules: arrayOrEmpty(text),
  requirements: arrayOrEmpty(object(requirementFields)),
  /** Present while a deployment of the group is not promoted. */
  canaries: optional(object({ ids: array(text), wanted: count, isAutoPromoted: flag })),
  copies: array(object({ id: text, clientId: text })),
  /** A sidecar of release 0.8 omits this field and the following ones. Only a running service has a count. */
  count: optional(count),
  problems: arrayOrEmpty(text),
  hasUnreadChecks: flag,
  canCancelRanks: flag,
  /** A sidecar of release 0.9 omits the warnings, and the job's `hasOptedIn` and `isDeploying`. */
  warnings: optional(array(text)),
  /** Present if the group's callers could not do without one of its allocations. */
  callerWarning: optional(string),
  /** A sidecar of release 0.10 omits the following fields. The job's values of the first two then apply. */
  hasOptedIn: optional(boolean),
  crossesDatacenters: optional(boolean),
  usesNomadRegistry: optional(boolean),
};

export type RankedJob = RecordOf<typeof jobFields>;
const jobFields = {
  namespace: text,
  jobId: text,
  isParent: flag,
  /** A sidecar of release 0.6 omits the datacenters. */
  datacenters: optional(array(string)),
  /** A sidecar of release 0.7 omits the pool, and each group's requirements and canaries. */
  pool: optional(string),
  crossesDatacenters: flag,
  hasOptedIn: optional(boolean),
  isDeploying: optional(boolean),
  groups: array(object(groupFields)),
  rankings: array(object({ policy: text, clients: array(object(clientFields)) })),
};

export interface RankedJobReaderDeps {
  eligibility: Pick<NomadSteering, "job" | "allocations" | "clientsWithMeta" | "hasActiveDeployment">;
  userJobs: Pick<NomadUserJobs, "clientsOutside" | "unpromotedCanaries">;
  health: HealthReader;
}

const jobPool = property("NodePool", textOrAbsent);

/** The jobs of one reader share its reads of the clients, so use it for only one request. */
export class RankedJobReader {
  readonly #ranksByPolicy = new Map<string, Promise<ClientRank[]>>();
  readonly #excludedByFilter = new Map<string, Promise<readonly string[] | undefined>>();

  constructor(private readonly deps: RankedJobReaderDeps) {}

  /** Returns undefined if Nomad has no such job. Rejects with NomadError. */
  async read(name: JobName, dependents: readonly DependentJob[] = []): Promise<RankedJob | undefined> {
    const { eligibility, userJobs, health } = this.deps;
    const job = await undefinedOnError("not-found", eligibility.job(name));
    if (job === undefined) return undefined;
    const all = await eligibility.allocations(name);
    const live = all.filter(({ isLive }) => isLive);
    // Only a service keeps `count` allocations running, and has Nomad judge their health.
    const isJudged = job.isService && !job.isStopped;
    const healthOf = await health.read(job, isJudged ? live : []);
    const isDeploying = await eligibility.hasActiveDeployment(name);
    const canaries = await userJobs.unpromotedCanaries(name);
    const requirements = requirementsByGroup(job.document);
    const groups = [];
    for (const [groupName, group] of job.groups) {
      const policies = policiesOf(group);
      const obstacle = reasonNotToFollow(job, group);
      const judged = isJudged ? all.filter((one) => one.group === groupName) : [];
      const members = judged
        .filter(({ isLive }) => isLive)
        .map((one) => ({ allocationId: one.id, node: one.clientName, ...healthOf(one) }));
      groups.push({
        name: groupName,
        policies,
        ...omitUndefined({
          reasonNotToFollow: obstacle && stayText(obstacle, Date.now()),
          callerWarning: obstacle === undefined ? callerWarning(members) : undefined,
          canaries: canaries.get(groupName),
        }),
        ...(isJudged && { count: group.count }),
        ...groupHealth(isJudged ? group.count : 0, judged, (one) => healthOf(one).problem),
        warnings: [...keyWarnings(job.document, groupName), ...moveWarnings(job, groupName, dependents)],
        hasOptedIn: group.followsRanks,
        crossesDatacenters: group.crossesDatacenters,
        usesNomadRegistry: servicesOfGroup(job.document, groupName).some(({ provider }) => provider === "nomad"),
        ownRules: ownRulesOf(group),
        canCancelRanks: canCancelRanks(group),
        requirements: policies.length === 0 ? [] : await this.#judge(requirements.get(groupName) ?? []),
        copies: live.filter((one) => one.group === groupName).map(({ id, clientId }) => ({ id, clientId })),
      });
    }
    const rankings = [];
    for (const policy of new Set(groups.flatMap(({ policies }) => policies))) {
      const clients = await cached(this.#ranksByPolicy, policy, () => readClientRanks(eligibility, policy));
      rankings.push({ policy, clients });
    }
    const { isParent, datacenters, crossesDatacenters } = job;
    const pool = jobPool.read(job.document) ?? "default";
    return {
      ...name,
      isParent,
      datacenters,
      pool,
      crossesDatacenters,
      hasOptedIn: job.followsRanks,
      isDeploying,
      groups,
      rankings,
    };
  }

  async #judge(requirements: readonly NodeRequirement[]): Promise<RankedGroup["requirements"]> {
    const judged = [];
    for (const { name, constraint, filter } of requirements) {
      const excludedIds = filter === undefined ? undefined : await this.#excludedBy(filter);
      judged.push({ name, ...omitUndefined({ constraint, excludedIds }) });
    }
    return judged;
  }

  /** Returns undefined if Nomad refuses the filter, as it does for an invalid regular expression. */
  #excludedBy(filter: string): Promise<readonly string[] | undefined> {
    return cached(this.#excludedByFilter, filter, () =>
      this.deps.userJobs.clientsOutside(filter).catch((error: unknown) => {
        if (isRefusal(error)) return undefined;
        throw error;
      }),
    );
  }
}

function cached<T>(cache: Map<string, T>, key: string, create: () => T): T {
  const value = cache.get(key) ?? create();
  cache.set(key, value);
  return value;
}

/** Lists the clients that have a rank, the best first. It takes one call for each rank, and one for the loans. */
export async function readClientRanks(
  nomad: Pick<NomadSteering, "clientsWithMeta">,
  policy: string,
  options?: NomadCallOptions,
): Promise<ClientRank[]> {
  const ranked: ClientRank[] = [];
  const borrowers = new Set((await nomad.clientsWithMeta(LOAN_KEY, undefined, options)).map(({ id }) => id));
  for (const rank of Object.values(RANK)) {
    const clients = await nomad.clientsWithMeta(rankKey(policy), String(rank), options);
    for (const { id, name, pool, datacenter, isReady, isEligible } of clients)
      ranked.push({
        id,
        name,
        pool,
        datacenter,
        isSchedulable: isReady && isEligible,
        rank,
        ...(isGood(rank) && borrowers.has(id) && { isBorrowed: true }),
      });
  }
  return ranked;
}

/** Throws RecordError if the value is not the JSON of a RankedJob. */
export function parseRankedJob(value: Uint8Array): RankedJob {
  return object(jobFields).read(parseObject(value));
}
