/** Implements the reads that cover users' jobs in all namespaces. Nomad omits those that the token may not read. */
import * as json from "../../base/json/json-fields.js";
import { undefinedOnError } from "../agent-error.js";
import { forEachConcurrently } from "../../base/for-each-concurrently.js";
import { JOB_LIST, jobPath, jobRead, NODE_LIST, type NomadCallOptions, readJob, type SendNomadCall } from "./call.js";
import { nanosAsMs } from "./decode.js";
import { type JobName, jobNames } from "./job-name.js";
import { HAS_MOVE_MODE } from "./steering/move-keys.js";
import { allocationHealthFields, isActiveDeployment } from "./steering/health.js";

const MAX_CONCURRENT_READS = 4;
/** A filter without the finished batch jobs, of which Nomad can keep tens of thousands. */
const NOT_FINISHED = 'Status != "dead" or Type == "service"';

export type NomadUserJobs = ReturnType<typeof userJobCalls>;
export type FailedAllocation = ReturnType<typeof failedAllocation.read>;

/** The default namespace is `*`, which stands for all. */
type JobListOptions = NomadCallOptions & { namespace?: string };

export function userJobCalls(send: SendNomadCall) {
  return {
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
      { namespace = "*", ...options }: JobListOptions,
      onJob?: (name: JobName, job: json.JsonObject) => void,
    ): Promise<JobName[]> => {
      const found: JobName[] = [];
      const decode = (value: unknown) => jobNames(value, canRunAgain);
      const names = await send({ ...JOB_LIST, query: { namespace, filter: NOT_FINISHED } }, decode, options);
      await forEachConcurrently(names, MAX_CONCURRENT_READS, async (name) => {
        const job = await undefinedOnError("not-found", readJob(send, name, json.anyObject.read, options));
        if (job === undefined) return;
        if (JSON.stringify(job).includes(attribute)) found.push(name);
        onJob?.(name, job);
      });
      return found;
    },
    /** Lists the jobs that can still run, without those that another job has launched. */
    revisions: (which: "all" | "following") => {
      const filter = which === "all" ? 'ParentID == ""' : `(${HAS_MOVE_MODE}) and ParentID == ""`;
      return send({ ...JOB_LIST, query: { namespace: "*", filter } }, decodeRevisions);
    },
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
