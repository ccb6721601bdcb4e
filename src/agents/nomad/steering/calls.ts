/**
 * Implements the Nomad calls that steer users' own jobs: they set a client's scheduling eligibility and move
 * allocations. They need the ACL policy nomad/acl/nomad-eligibility.hcl.
 */
import * as json from "../../../base/json/json-fields.js";
import {
  type NomadCallOptions,
  type SendNomadCall,
  JOB_LIST,
  jobPath,
  jobRead,
  jobWrite,
  NODE_LIST,
  nodePath,
  readJob,
} from "../call.js";
import { decodePlan, taskGroups } from "../decode.js";
import { decodeGroupAllocation } from "./allocations.js";
import { decodeClient, decodeClientList, decodeDrainingIds, namedClients } from "./clients.js";
import { decodeCheckResults, decodeDeployingGroups } from "./health.js";
import type { JobName } from "../job-name.js";
import { decodeMovableJob, decodeRunningJobs, type JobRevision, jobRevision, type MovableJob } from "./jobs.js";
import { DRY_RUN, hasMoveMode, LEAVE_BAD_HOSTS_META_KEY, readMoveKeys } from "./move-keys.js";
import { isDistinctProperty } from "./placement-rules.js";
import { movableJobsFilter, NO_SELECTION, type Selection, selectJob } from "./selection.js";
import { planSender } from "../plan.js";

export type NomadSteering = ReturnType<typeof steeringCalls>;

type PlannedJob = Pick<MovableJob, "namespace" | "jobId" | "document" | "isAbridged">;

export interface ListedJob extends JobRevision {
  /** True if --rebalance selects the job, and its own keys do not turn that off. */
  isSelected?: boolean;
  /** True if the job has ibrl_leave_bad_hosts, and the list was asked for such jobs. */
  isLeaving?: boolean;
}

export interface JobListOptions extends NomadCallOptions {
  selection?: Selection;
  /** True to add the jobs that only leave faulty nodes. */
  withLeaving?: boolean;
}

export interface ExtraAllocations {
  group: string;
  count: number;
  /** Without the list, any client will do. */
  clientIds?: readonly string[];
}

export function steeringCalls(send: SendNomadCall) {
  /** Lists the service jobs that IBRL may move, if only in a dry run, in all namespaces that the token may list. */
  const movableJobs = ({ selection = NO_SELECTION, withLeaving, ...options }: JobListOptions = {}): Promise<
    ListedJob[]
  > => {
    const filter = (withLeaving ? `"${LEAVE_BAD_HOSTS_META_KEY}" in Meta or ` : "") + movableJobsFilter(selection);
    const decode = (value: unknown) =>
      json
        .array(json.anyObject)
        .read(value)
        .filter((job) => job["Type"] === "service" && job["Stop"] !== true)
        .flatMap((job) => {
          const revision = jobRevision.read(job);
          const keys = readMoveKeys(job, {}, selectJob(selection, revision));
          const isLeaving = withLeaving === true && keys.leavesBadHosts === true;
          if (!hasMoveMode(keys) && !isLeaving) return [];
          const { followsRanks, isDryRun, rebalanceMode, hasRebalanceKey } = keys;
          const isOnlyDry = (isDryRun || rebalanceMode === DRY_RUN) && !followsRanks && rebalanceMode !== "true";
          return {
            ...(isOnlyDry && { isDryRun: true }),
            ...(hasRebalanceKey && rebalanceMode && { hasRebalanceKey }),
            ...(keys.selection === "selected" && rebalanceMode && { isSelected: true }),
            ...(isLeaving && { isLeaving }),
            ...revision,
          };
        });
    return send({ ...JOB_LIST, query: { meta: "true", namespace: "*", filter } }, decode, options);
  };
  /** Nomad would take a job without its templates for an update of every allocation. */
  const wholeDocument = async (job: PlannedJob, options?: NomadCallOptions) =>
    job.isAbridged ? readJob(send, job, json.anyObject.read, options) : job.document;
  const planWith = (
    job: PlannedJob,
    TaskGroups: readonly json.JsonObject[],
    group: string,
    options?: NomadCallOptions,
  ) => {
    const call = jobWrite("plan", `${jobPath(job.jobId)}/plan`, { Job: { ...job.document, TaskGroups } });
    return planSender(send)(
      { ...call, query: { namespace: job.namespace } },
      (value) => decodePlacementObstacles(value, group),
      options,
    );
  };
  return {
    clients: (options?: NomadCallOptions) => send(NODE_LIST, decodeClientList, options),
    /** Returns their IDs. A drain makes its client ineligible, so the filter keeps the response small. */
    drainingClients: (options?: NomadCallOptions) =>
      send({ ...NODE_LIST, query: { filter: 'SchedulingEligibility == "ineligible"' } }, decodeDrainingIds, options),
    /** Lists the clients whose metadata has this value, or any. Nomad's list omits the metadata, but can be filtered by it. */
    clientsWithMeta: (key: string, wanted: string | undefined, options?: NomadCallOptions) => {
      const hasKey = `${JSON.stringify(key)} in Meta`;
      const filter =
        wanted === undefined ? hasKey : `${hasKey} and Meta[${JSON.stringify(key)}] == ${JSON.stringify(wanted)}`;
      return send({ ...NODE_LIST, query: { filter } }, namedClients.read, options);
    },
    /** Rejects with `not-found` if the client was purged. */
    client: (id: string, options?: NomadCallOptions) =>
      send({ operation: "node", needs: "node:read", path: nodePath(id) }, decodeClient, options),
    /** Nomad refuses to make a draining client eligible. */
    setEligible: (id: string, isEligible: boolean, options?: NomadCallOptions): Promise<void> => {
      const body = { NodeID: id, Eligibility: isEligible ? "eligible" : "ineligible" };
      const path = `${nodePath(id)}/eligibility`;
      return send({ operation: "eligibility", needs: "node:write", method: "POST", path, body }, () => {}, options);
    },
    movableJobs,
    /** Lists the jobs that run or wait for a client, without those that another job has launched. */
    runningJobs: (options?: NomadCallOptions) => {
      const query = { namespace: "*", filter: 'ParentID == "" and Status != "dead"' };
      return send({ ...JOB_LIST, query }, decodeRunningJobs, options);
    },
    job: (name: JobName, options?: NomadCallOptions) => readJob(send, name, decodeMovableJob, options),
    allocations: ({ jobId, namespace }: JobName, options?: NomadCallOptions) =>
      send(
        jobRead("job allocations", `${jobPath(jobId)}/allocations`, { namespace }),
        (value) => json.anyArray.read(value).map(decodeGroupAllocation),
        options,
      ),
    deployingGroups: ({ jobId, namespace }: JobName, options?: NomadCallOptions) =>
      send(jobRead("job deployment", `${jobPath(jobId)}/deployment`, { namespace }), decodeDeployingGroups, options),
    /** Returns the job's entries in Nomad's own registry. */
    registrations: ({ jobId, namespace }: JobName, options?: NomadCallOptions) =>
      send(jobRead("job services", `${jobPath(jobId)}/services`, { namespace }), registrations.read, options),
    /** Returns the results of the checks of services with `provider = "nomad"`. */
    allocationChecks: (namespace: string, id: string, options?: NomadCallOptions) =>
      send(
        jobRead("allocation checks", `/v1/client/allocation/${encodeURIComponent(id)}/checks`, { namespace }),
        decodeCheckResults,
        options,
      ),
    /**
     * Plans the job with one more allocation of the group, as a dry run. Returns the reasons why that allocation would
     * not fit.
     */
    planExtraAllocation: async (job: PlannedJob, group: string, options?: NomadCallOptions): Promise<string[]> => {
      const document = await wholeDocument(job, options);
      // A scaling policy's maximum would make Nomad refuse the higher count.
      const TaskGroups = taskGroups
        .read(document)
        .map((one) => (one["Name"] === group ? { ...one, Count: groupCount.read(one) + 1, Scaling: null } : one));
      return planWith({ ...job, document }, TaskGroups, group, options);
    },
    /**
     * Works like planExtraAllocation(), but for several allocations, each on another of the given clients. A plan does not say
     * where it would place an allocation, so this one has an extra group that is constrained to those clients. The
     * caller must check `distinct_property`, for which the plan would count the wrong allocations.
     */
    planAllocations: async (
      job: PlannedJob,
      { group, count, clientIds }: ExtraAllocations,
      options?: NomadCallOptions,
    ) => {
      const whole = await wholeDocument(job, options);
      const groups = taskGroups.read(whole);
      const original = groups.find(({ Name }) => Name === group) ?? {};
      const keptOf = (level: json.JsonObject) => constraints.read(level).filter((one) => !isDistinctProperty(one));
      const Constraints = [
        ...(clientIds
          ? [{ LTarget: "${node.unique.id}", Operand: "set_contains_any", RTarget: clientIds.join(",") }]
          : []),
        ...(count > 1 ? [{ Operand: "distinct_hosts", RTarget: "true" }] : []),
        ...keptOf(original),
      ];
      const extra = { ...original, Name: `${group}-ibrl-plan`, Count: count, Scaling: null, Constraints };
      const document = { ...whole, Constraints: keptOf(whole) };
      return planWith({ ...job, document }, [...groups, extra], extra.Name, options);
    },
    /** Stops an allocation, for which Nomad then places a replacement. */
    stopAllocation: (namespace: string, id: string, options?: NomadCallOptions): Promise<void> => {
      const call = { operation: "stop allocation", needs: "namespace:alloc-lifecycle", method: "POST" } as const;
      const path = `/v1/allocation/${encodeURIComponent(id)}/stop`;
      return send({ ...call, path, query: { namespace } }, () => {}, options);
    },
  };
}

const registrations = json.arrayOrEmpty(
  json.object({
    allocationId: json.at("AllocID", json.text),
    service: json.at("ServiceName", json.stringOrEmpty),
    tags: json.at("Tags", json.arrayOrEmpty(json.string)),
  }),
);
const constraints = json.property("Constraints", json.arrayOrEmpty(json.anyObject));
const groupCount = json.property("Count", json.count);
const preemptedAllocations = json.property("Annotations.PreemptedAllocs", json.arrayOrEmpty(json.anyObject));

/** Another group can have failed to be placed, as one that is tied to a dead client does. That is no obstacle. */
function decodePlacementObstacles(value: unknown, group: string): string[] {
  const { problems } = decodePlan(value, group);
  // A preemption for any group counts, because the stop's evaluation would carry it out.
  return preemptedAllocations.read(value).length > 0 ? [...problems, "it would preempt other allocations"] : problems;
}
