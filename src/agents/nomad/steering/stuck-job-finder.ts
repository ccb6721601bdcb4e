/** Finds the stuck jobs of all namespaces. If no update is under way, that takes two small lists of jobs. */
import * as json from "../../../base/json/json-fields.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { undefinedOnError } from "../../agent-error.js";
import { nomadHas } from "../admin/versions.js";
import { JOB_LIST, jobPath, jobRead, NODE_LIST, type NomadCallOptions, readJob, type SendNomadCall } from "../call.js";
import { type JobName, jobKey, jobNameFields, toJobName } from "../job-name.js";
import type { NomadUserJobs } from "../user-jobs.js";
import { decodeGroupAllocation } from "./allocations.js";
import { isActiveDeployment } from "./health.js";
import { canaryGroupsOf, type JobUpdate, type StuckJob, versionToRevertTo } from "./stuck-job.js";

/** Rejects with NomadError, also if the token may not read the jobs of every namespace. */
export type FindStuckJobs = (options?: NomadCallOptions) => Promise<StuckJob[]>;

export interface StuckJobFinderDeps extends Pick<NomadUserJobs, "requireAllNamespaces"> {
  send: SendNomadCall;
  serverVersions: (options?: NomadCallOptions) => Promise<readonly string[]>;
}

/** The list shows no version, but its filter sees the whole job. A successful deployment makes a version stable. */
const UNSTABLE_JOBS = 'Stable == false and Version != 0 and Stop == false and (Type == "service" or Type == "system")';
const MAX_CONCURRENT_READS = 4;
/** A system job's allocations take about 3 kB on each client, and its ended ones are listed too. */
const MAX_ALLOCATIONS_BYTES = 128 * 1024 * 1024;

export function stuckJobFinder({ send, serverVersions, requireAllNamespaces }: StuckJobFinderDeps): FindStuckJobs {
  /** The revisions that cannot become stuck. A job without deployments is never stable, and would be read each time. */
  let settled = new Set<string>();
  /** A system job stays stuck until it or one of its allocations changes, and its list of allocations is large. */
  let stuckSystemJobs = new Map<string, StuckJob>();

  const inspect = async (name: JobName, options: NomadCallOptions): Promise<StuckJob | "settled" | undefined> => {
    const callFor = (part: string) => jobRead("job", jobPath(name.jobId) + part, { namespace: name.namespace });
    const { pool, datacenters, ...job } = await readJob(send, name, updatedJob.read, options);
    if (!job.isSystem && job.canaryGroups.length === 0) return "settled";
    const allocationList = { maxBytes: MAX_ALLOCATIONS_BYTES, ...callFor("/allocations") };
    const allocations = await send(allocationList, json.array(json.field(decodeGroupAllocation)).read, options);
    // The old allocation of a service is replaced by one of its own version if it fails or its client disconnects.
    if (allocations.every((one) => one.jobVersion >= job.version || one.status === "complete")) return "settled";
    const deployment = await send(callFor("/deployment"), (value) => decodeDeployment(value, job.version), options);
    const update = { deployment, allocations, ...job };
    if (versionToRevertTo(update, () => true) === undefined) return undefined;
    const unready = await send({ ...NODE_LIST, query: { filter: 'Status != "ready"' } }, clientIds.read, options);
    const revertTo = versionToRevertTo(update, (id) => !unready.includes(id));
    if (revertTo === undefined) return undefined;
    // Before Nomad 1.11, a change of a client also evaluates the jobs of its ended allocations.
    const reach = job.isSystem ? { pool, datacenters } : { clientIds: new Set(allocations.map((one) => one.clientId)) };
    return { revertTo, reach, ...name };
  };

  return async (options = {}) => {
    // Nomad would omit the namespaces that the token may not list, without an error.
    await requireAllNamespaces(options);
    const listed = await send({ ...JOB_LIST, query: { namespace: "*", filter: UNSTABLE_JOBS } }, jobs.read, options);
    settled = new Set(listed.map(revisionKey).filter((key) => settled.has(key)));
    const stuck = new Map(listed.map((job) => [job, stuckSystemJobs.get(stateKey(job))]));
    const open = listed.filter((job) => !settled.has(revisionKey(job)) && stuck.get(job) === undefined);
    const versions = open.some(({ isSystem }) => isSystem) ? await serverVersions(options) : [];
    const hasSystemDeployments = versions.some((version) => nomadHas("systemDeployments", version));
    await forEachConcurrently(open, MAX_CONCURRENT_READS, async (job) => {
      if (job.isSystem && !hasSystemDeployments) return;
      const result = await undefinedOnError("not-found", inspect(toJobName(job), options));
      if (result === "settled") settled.add(revisionKey(job));
      else stuck.set(job, result);
    });
    const found = [...stuck].flatMap(([job, result]) => (result === undefined ? [] : { job, result }));
    stuckSystemJobs = new Map(
      found.filter(({ job }) => job.isSystem).map(({ job, result }) => [stateKey(job), result]),
    );
    return found.map(({ result }) => result);
  };
}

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
const stateKey = (job: ListedJob) => `${revisionKey(job)}/${job.summaryIndex}`;
const clientIds = json.array(json.property("ID", json.text));

const updatedJob = json.object({
  isSystem,
  version: json.at("Version", json.count),
  canaryGroups: json.at("", json.mapped(json.anyObject, canaryGroupsOf)),
  pool: json.at("NodePool", json.stringOrEmpty),
  datacenters: json.at("Datacenters", json.arrayOrEmpty(json.string)),
});

const deploymentState = json.object({ JobVersion: json.count, Status: json.text });

/** After a revert or a collection, the job's latest deployment is that of another version. */
function decodeDeployment(value: unknown, version: number): JobUpdate["deployment"] {
  if (!isActiveDeployment(value)) return undefined;
  const { JobVersion, Status } = deploymentState.read(value);
  if (JobVersion !== version) return undefined;
  return Status === "running" ? "running" : "paused";
}
