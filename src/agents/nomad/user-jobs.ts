/** Implements the reads that cover users' jobs in all namespaces. Nomad omits those that the token may not read. */
import * as json from "../../base/json/json-fields.js";
import { groupByKey } from "../../base/group-by.js";
import { forEachConcurrently } from "../../base/for-each-concurrently.js";
import {
  isRefusal,
  JOB_LIST,
  type NomadError,
  jobPath,
  jobRead,
  NODE_LIST,
  type NomadCallOptions,
  readJob,
  type SendNomadCall,
} from "./call.js";
import { nanosAsMs } from "./decode.js";
import { jobKey, type JobName, jobNameFields, jobNames } from "./job-name.js";
import { decodeGroupAllocation } from "./steering/allocations.js";
import { allocationHealthFields, decodeDeployingGroups, isActiveDeployment } from "./steering/health.js";

const MAX_CONCURRENT_READS = 4;
/** A filter without the finished batch jobs, of which Nomad can keep tens of thousands. */
const NOT_FINISHED = 'Status != "dead" or Type == "service"';
const LIVE = 'DesiredStatus == "run" and (ClientStatus == "running" or ClientStatus == "pending")';
/** The limits for a list of all running allocations, which take about 800 bytes each. */
const LONG_LIST = { maxBytes: 256 * 1024 * 1024, timeoutMs: 30_000 };

export type NomadUserJobs = ReturnType<typeof userJobCalls>;
export type FailedAllocation = ReturnType<typeof failedAllocation.read>;

/** The default namespace is `*`, which stands for all. */
type JobListOptions = NomadCallOptions & { namespace?: string };

export function userJobCalls(send: SendNomadCall) {
  /** Passes each job that can still run to `onJob`, at the cost of one request, or Nomad's refusal of it to `onRefused`. */
  const forEachJob = async (
    { namespace = "*", ...options }: JobListOptions,
    onJob: (name: JobName, job: json.JsonObject) => void,
    onRefused?: (name: JobName, error: NomadError) => void,
  ): Promise<void> => {
    const decode = (value: unknown) => jobNames(value, canRunAgain);
    const names = await send({ ...JOB_LIST, query: { namespace, filter: NOT_FINISHED } }, decode, options);
    await forEachConcurrently(names, MAX_CONCURRENT_READS, async (name) => {
      try {
        await readJob(send, name, (job) => onJob(name, json.anyObject.read(job)), options);
      } catch (error) {
        if (!isRefusal(error)) throw error;
        if (error.code === "not-found") return;
        if (onRefused === undefined) throw error;
        onRefused(name, error);
      }
    });
  };
  return {
    forEachJob,
    /** Returns the running and pending allocations by jobKey(), without the states of their tasks. */
    runningAllocations: async (namespace: string) => {
      const call = jobRead("allocations", "/v1/allocations", { namespace, task_states: "false", filter: LIVE });
      const all = await send({ ...call, maxBytes: LONG_LIST.maxBytes }, listOfJobs(decodeGroupAllocation), LONG_LIST);
      return groupByKey(all, ({ key }) => key);
    },
    /** Lists the running and pending allocations of one client, without those of system jobs. */
    allocationsOn: (clientId: string, options: NomadCallOptions) => {
      const filter = `NodeID == ${JSON.stringify(clientId)} and Job.Type != "system" and Job.Type != "sysbatch" and ${LIVE}`;
      const call = jobRead("allocations", "/v1/allocations", { namespace: "*", task_states: "false", filter });
      return send(call, json.arrayOrEmpty(placedAllocation).read, options);
    },
    /** Returns the groups of each active deployment by jobKey(). */
    activeDeployments: async (namespace: string) => {
      const filter = 'Status != "successful" and Status != "failed" and Status != "cancelled"';
      const call = jobRead("deployments", "/v1/deployments", { namespace, filter });
      return new Map((await send(call, listOfJobs(decodeDeployingGroups))).map((one) => [one.key, one]));
    },
    /** Lists the failed allocations of service jobs that Nomad has not collected yet. */
    failedAllocations: (options: NomadCallOptions) => {
      const query = {
        namespace: "*",
        task_states: "false",
        filter: 'ClientStatus == "failed" and Job.Type == "service"',
      };
      return send(
        jobRead("failed allocations", "/v1/allocations", query),
        json.arrayOrEmpty(failedAllocation).read,
        options,
      );
    },
    /** Lists the jobs that name a node attribute such as `${meta.zone}` anywhere. It passes every job to `onJob`. */
    jobsNaming: async (
      attribute: string,
      options: JobListOptions,
      onJob?: (name: JobName, job: json.JsonObject) => void,
    ): Promise<JobName[]> => {
      const found: JobName[] = [];
      await forEachJob(options, (name, job) => {
        if (JSON.stringify(job).includes(attribute)) found.push(name);
        onJob?.(name, job);
      });
      return found;
    },
    /** Lists the jobs that can still run, without those that another job has launched. */
    revisions: () => send({ ...JOB_LIST, query: { namespace: "*", filter: 'ParentID == ""' } }, decodeRevisions),
    /** Rejects with `permission` unless the token may list the jobs of any namespace. Only a rule for `*` covers this name. */
    requireAllNamespaces: (options?: NomadCallOptions) =>
      send({ ...JOB_LIST, query: { namespace: "ibrl-no-such-namespace" } }, () => {}, options),
    /** Returns the canaries of each group whose deployment is in progress and not promoted. */
    unpromotedCanaries: ({ jobId, namespace }: JobName) =>
      send(jobRead("job", `${jobPath(jobId)}/deployment`, { namespace }), decodeUnpromotedCanaries),
    /** Lists the IDs of the clients that do not match a filter of node-filters.ts. */
    clientsOutside: (filter: string) => send({ ...NODE_LIST, query: { filter: `not (${filter})` } }, ids.read),
    /** Lists the instances of a service in Nomad's own registry, which does not know their health. */
    serviceInstances: (service: string, namespace: string, options: NomadCallOptions) =>
      send(
        jobRead("service", `/v1/service/${encodeURIComponent(service)}`, { namespace }),
        json.arrayOrEmpty(registration).read,
        options,
      ),
  };
}

const owningJobFields = { ...jobNameFields, jobId: json.at("JobID", json.text) };
const owningJob = json.object(owningJobFields);
const placedAllocation = json.object({
  ...owningJobFields,
  id: json.at("ID", json.text),
  group: json.at("TaskGroup", json.text),
});

/** Returns a decoder for a list whose entries belong to different jobs. It adds the job's key to each. */
function listOfJobs<T>(decodeEntry: (entry: unknown) => T) {
  return (value: unknown) =>
    json.anyArray.read(value).map((entry) => ({ key: jobKey(owningJob.read(entry)), ...decodeEntry(entry) }));
}

/** Nomad also calls a service dead that is scaled to zero. */
function canRunAgain({ Stop, Status, Type }: json.JsonObject): boolean {
  return Stop !== true && (Status !== "dead" || Type === "service");
}

const revision = json.object({
  namespace: json.at("Namespace", json.text),
  jobId: json.at("ID", json.text),
  /** The Raft index of the last change of the job's specification. */
  index: json.at("JobModifyIndex", json.count),
});

function decodeRevisions(value: unknown) {
  const jobs = json.array(json.anyObject).read(value);
  return jobs.filter(canRunAgain).map((job) => revision.read(job));
}

const ids = json.array(json.property("ID", json.text));

const deploymentGroups = json.property(
  "TaskGroups",
  json.mapOf(
    json.object({
      ids: json.at("PlacedCanaries", json.arrayOrEmpty(json.text)),
      wanted: json.at("DesiredCanaries", json.count),
      isAutoPromoted: json.at("AutoPromote", json.equals(true)),
      isPromoted: json.at("Promoted", json.equals(true)),
    }),
  ),
);

function decodeUnpromotedCanaries(value: unknown) {
  const groups = isActiveDeployment(value) ? [...deploymentGroups.read(value)] : [];
  return new Map(
    groups.flatMap(([name, { isPromoted, ...canaries }]) =>
      canaries.wanted > 0 && !isPromoted ? [[name, canaries] as const] : [],
    ),
  );
}

const failedAllocation = json.object({
  namespace: json.at("Namespace", json.text),
  jobId: json.at("JobID", json.text),
  jobVersion: json.at("JobVersion", json.count),
  group: json.at("TaskGroup", json.text),
  clientId: json.at("NodeID", json.text),
  clientName: json.at("NodeName", json.stringOrEmpty),
  createdAtMs: json.at("CreateTime", nanosAsMs),
  modifiedAtMs: json.at("ModifyTime", nanosAsMs),
  wasHealthy: allocationHealthFields.wasHealthy,
});

const registration = json.object({
  clientId: json.at("NodeID", json.text),
  datacenter: json.at("Datacenter", json.text),
  tags: json.at("Tags", json.arrayOrEmpty(json.string)),
});
