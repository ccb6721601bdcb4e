/** Finds the stuck jobs of all namespaces. If no update is under way, that takes two small lists of jobs. */
import * as json from "../../../base/json/json-fields.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { undefinedOnError } from "../../agent-error.js";
import { nomadHas } from "../admin/versions.js";
import { JOB_LIST, jobPath, jobRead, NODE_LIST, type NomadCallOptions, readJob, type SendNomadCall } from "../call.js";
import { nanosAsMs } from "../decode.js";
import { type JobName, jobKey, jobNameFields, toJobName } from "../job-name.js";
import type { NomadUserJobs } from "../user-jobs.js";
import { decodeGroupAllocation } from "./allocations.js";
import { listedClientFields } from "./clients.js";
import { isActiveDeployment } from "./health.js";
import {
  canaryGroupsOf,
  hasFailed,
  type JobUpdate,
  judgeUpdate,
  NO_UNUSUAL_CLIENTS,
  reaches,
  replacesAllAtOnce,
  type StuckJob,
  type UnusualClients,
  wantsDeployments,
} from "./stuck-job.js";

/** Rejects with NomadError, also if the token may not read the jobs of every namespace. */
export type FindStuckJobs = (options?: NomadCallOptions) => Promise<StuckJob[]>;

export interface StuckJobFinderDeps extends Pick<NomadUserJobs, "requireAllNamespaces"> {
  send: SendNomadCall;
  serverVersions: (options?: NomadCallOptions) => Promise<readonly string[]>;
  /** The Unix time, with which the servers' times are compared. */
  nowMs: () => number;
}

/** The list shows no version, but its filter sees the whole job. A successful deployment makes a version stable. */
const UNSTABLE_JOBS = 'Stable == false and Version != 0 and Stop == false and (Type == "service" or Type == "system")';
const MAX_CONCURRENT_READS = 4;
/** A system job's allocations take about 3 kB on each client, and its ended ones are listed too. */
const MAX_ALLOCATIONS_BYTES = 128 * 1024 * 1024;

const PENDING_EVALUATIONS = jobRead("evaluations", "/v1/evaluations", { namespace: "*", status: "pending" });

export function stuckJobFinder(deps: StuckJobFinderDeps): FindStuckJobs {
  const { send, serverVersions, requireAllNamespaces, nowMs } = deps;
  /** The revisions that cannot become stuck. A job without deployments is never stable, and would be read each time. */
  let settled = new Set<string>();
  /** A failed system job stays stuck while its state is the same, and its list of allocations is large. */
  const failedSystemJobs = new Map<string, { state: string; job: StuckJob }>();

  const readClients = async (reach: StuckJob["reach"], options: NomadCallOptions): Promise<UnusualClients> => {
    // Only a system job is affected by the versions of the ready clients.
    const query = "clientIds" in reach ? { filter: 'Status != "ready"' } : {};
    const clients = (await send({ ...NODE_LIST, query }, clientList.read, options)).filter((client) =>
      reaches({ reach }, client),
    );
    const idsOf = (some: typeof clients) => new Set(some.map(({ id }) => id));
    return {
      unready: idsOf(clients.filter(({ isReady }) => !isReady)),
      old: idsOf(clients.filter(({ isReady, version }) => isReady && !nomadHas("systemDeployments", version))),
    };
  };

  /** The reads are in the order in which Nomad acts, so that an update that makes progress meanwhile never looks stalled. */
  const inspect = async (listed: ListedJob, isEvaluated: boolean, options: NomadCallOptions) => {
    const name = toJobName(listed);
    const latest = await send(partOf(name, "deployment"), decodeDeployment, options);
    if (!listed.isSystem && (latest?.state === "running" || latest?.state === "paused")) return undefined;
    const state = JSON.stringify([listed.summaryIndex, latest]);
    const known = failedSystemJobs.get(revisionKey(listed));
    if (known?.state === state) return known.job;
    const { index, pool, datacenters, ...job } = await readJob(send, name, updatedJob.read, options);
    const allocationList = { maxBytes: MAX_ALLOCATIONS_BYTES, ...partOf(name, "allocations") };
    const allocations = await send(allocationList, (value) => decodeAllocations(value, nowMs()), options);
    // Until its canaries are promoted, a service replaces a failed or lost allocation by one of the same old version.
    const ended = job.canaryGroups.length > 0 ? ["complete"] : ["complete", "failed", "lost"];
    if (allocations.every((one) => one.jobVersion >= job.version || ended.includes(one.status))) {
      settled.add(revisionKey(listed));
      return undefined;
    }
    // After a revert or a collection, the job's latest deployment is that of another version.
    const deployment = latest?.version === job.version ? latest.state : undefined;
    const update = { deployment, allocations, isEvaluated: isEvaluated && index === listed.index, ...job };
    if (judgeUpdate(update, NO_UNUSUAL_CLIENTS) === undefined) return undefined;
    // Before Nomad 1.11, a change of a client also evaluates the jobs of its ended allocations.
    const reach = job.isSystem ? { pool, datacenters } : { clientIds: new Set(allocations.map((one) => one.clientId)) };
    const verdict = judgeUpdate(update, await readClients(reach, options));
    const stuck = verdict && { ...verdict, reach, ...name };
    if (job.isSystem && stuck && hasFailed(stuck)) failedSystemJobs.set(revisionKey(listed), { state, job: stuck });
    return stuck;
  };

  return async (options = {}) => {
    // Nomad would omit the namespaces that the token may not list, without an error.
    await requireAllNamespaces(options);
    const listed = await send({ ...JOB_LIST, query: { namespace: "*", filter: UNSTABLE_JOBS } }, jobs.read, options);
    const revisions = new Set(listed.map(revisionKey));
    settled = new Set([...settled].filter((key) => revisions.has(key)));
    for (const key of failedSystemJobs.keys()) if (!revisions.has(key)) failedSystemJobs.delete(key);
    const unsettled = listed.filter((job) => !settled.has(revisionKey(job)));
    const versions = unsettled.some(({ isSystem }) => isSystem) ? await serverVersions(options) : [];
    const hasSystemDeployments = versions.some((version) => nomadHas("systemDeployments", version));
    const open = unsettled.filter(({ isSystem }) => !isSystem || hasSystemDeployments);
    if (open.length === 0) return [];
    const unevaluated = await send(PENDING_EVALUATIONS, decodeUnevaluatedJobs, options);
    const found = new Map<ListedJob, StuckJob | undefined>();
    await forEachConcurrently(open, MAX_CONCURRENT_READS, async (job) => {
      found.set(job, await undefinedOnError("not-found", inspect(job, !unevaluated.has(jobKey(job)), options)));
    });
    return open.flatMap((job) => found.get(job) ?? []);
  };
}

const partOf = ({ jobId, namespace }: JobName, part: string) =>
  jobRead("job", `${jobPath(jobId)}/${part}`, { namespace });

const isSystem = json.at("Type", json.equals("system"));
type ListedJob = ReturnType<typeof listedJob.read>;
const listedJob = json.object({
  isSystem,
  index: json.at("JobModifyIndex", json.count),
  /** The Raft index at which an allocation last appeared or changed its status. */
  summaryIndex: json.at("JobSummary.ModifyIndex", json.count),
  ...jobNameFields,
});
const jobs = json.array(listedJob);
const revisionKey = (job: ListedJob) => `${jobKey(job)}${job.index}`;

const clientList = json.array(json.object({ ...listedClientFields, version: json.at("Version", json.string) }));

const updatedJob = json.object({
  isSystem,
  index: json.at("JobModifyIndex", json.count),
  version: json.at("Version", json.count),
  canaryGroups: json.at("", json.mapped(json.anyObject, canaryGroupsOf)),
  wantsDeployments: json.at("", json.mapped(json.anyObject, wantsDeployments)),
  replacesAllAtOnce: json.at("", json.mapped(json.anyObject, replacesAllAtOnce)),
  pool: json.at("NodePool", json.stringOrEmpty),
  datacenters: json.at("Datacenters", json.arrayOrEmpty(json.string)),
});

const createdAtMs = json.property("CreateTime", nanosAsMs);

function decodeAllocations(value: unknown, nowMs: number): JobUpdate["allocations"] {
  return json.anyArray
    .read(value)
    .map((one) => ({ ageMs: nowMs - createdAtMs.read(one), ...decodeGroupAllocation(one) }));
}

const evaluations = json.arrayOrEmpty(
  json.object({
    namespace: json.at("Namespace", json.text),
    jobId: json.at("JobID", json.text),
    trigger: json.at("TriggeredBy", json.string),
  }),
);

/** Returns the keys of the jobs whose newest version waits for the scheduler. */
function decodeUnevaluatedJobs(value: unknown): Set<string> {
  const isNewVersion = ({ trigger }: { trigger: string }) => trigger === "job-register" || trigger === "job-scaling";
  return new Set(evaluations.read(value).filter(isNewVersion).map(jobKey));
}

const deploymentState = json.object({ JobVersion: json.count, Status: json.text });

/** A deployment that has succeeded or was cancelled limits nothing. An unknown state counts as a pause. */
function decodeDeployment(value: unknown): { version: number; state: JobUpdate["deployment"] } | undefined {
  if (value === null) return undefined;
  const { JobVersion: version, Status } = deploymentState.read(value);
  if (Status === "running" || Status === "failed") return { version, state: Status };
  return isActiveDeployment(value) ? { version, state: "paused" } : undefined;
}
