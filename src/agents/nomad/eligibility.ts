/**
 * Implements the Nomad calls that steer users' own jobs: they set a client's scheduling eligibility and move
 * allocations. They need the ACL policy nomad/acl/nomad-eligibility.hcl. Times are Unix milliseconds by the clock of
 * Nomad's servers.
 */
import * as json from "../../beacon/json/json-fields.js";
import {
  type NomadCallOptions,
  type SendNomadCall,
  JOB_LIST,
  jobPath,
  jobRead,
  jobWrite,
  NODE_LIST,
  nodePath,
} from "./call.js";
import { decodePlan, stringMap, taskGroups } from "./decode.js";
import { writableMountsOf } from "./driver-mounts.js";
import { allocationHealthFields, decodeCheckResults, decodeHealthRules, isActiveDeployment } from "./health.js";
import { decodeClientProperties, decodePlacementRules, isDistinctProperty } from "./placement-rules.js";
import { planSender } from "./plan.js";
import { flag, type RecordOf } from "../../beacon/records/fields.js";

/** A job sets this key in its `meta` to "true" to have its allocations moved off nodes with a bad network. */
const MOVE_OPT_IN_META_KEY = "ibrl_leave_bad_hosts";
/** A job sets this key in its `meta` to "true" to have its allocations moved to nodes with a better rank. */
export const FOLLOW_META_KEY = "ibrl_follow_ranks";
/** With this key too, a healthy allocation is also stopped for a better node in another Nomad datacenter. */
export const CROSS_DATACENTERS_META_KEY = "ibrl_cross_datacenters";
/** With this key, a job or a group follows the ranks although data stays behind on the old node. */
export const LEAVE_DATA_META_KEY = "ibrl_leave_data";
/** With this key, a group says how many of its allocations must stay healthy while it follows the ranks. */
export const MIN_HEALTHY_META_KEY = "ibrl_min_healthy";

export type NomadEligibility = ReturnType<typeof eligibilityCalls>;
export type NomadClient = ReturnType<typeof decodeClient>;
export type ListedClient = RecordOf<typeof listedClientFields>;
export type GroupAllocation = ReturnType<typeof decodeGroupAllocation>;
export type MovableGroup = ReturnType<typeof decodeGroup>;
export type MovableJob = ReturnType<typeof decodeMovableJob>;

export interface JobName {
  namespace: string;
  jobId: string;
}

export interface JobRevision extends JobName {
  /** An index that changes whenever the job is edited, scaled or stopped. */
  modifyIndex?: number | undefined;
}

type PlannedJob = Pick<MovableJob, "namespace" | "jobId" | "document">;

export interface ExtraAllocations {
  group: string;
  count: number;
  /** Without the list, any client will do. */
  clientIds?: readonly string[];
}

export function eligibilityCalls(send: SendNomadCall) {
  /** Lists the service jobs that have opted in with the key, in all namespaces that the token may list. */
  const jobsWith = (key: string, options?: NomadCallOptions): Promise<JobRevision[]> => {
    const query = { meta: "true", namespace: "*", filter: `"${key}" in Meta` };
    const decode = (value: unknown) =>
      json
        .array(json.anyObject)
        .read(value)
        .filter((job) => job["Type"] === "service" && job["Stop"] !== true && optIn(key).read(job))
        .map((job) => jobRevision.read(job));
    return send({ ...JOB_LIST, query }, decode, options);
  };
  const planWith = (job: PlannedJob, TaskGroups: readonly json.JsonObject[], options?: NomadCallOptions) => {
    const call = jobWrite("plan", `${jobPath(job.jobId)}/plan`, { Job: { ...job.document, TaskGroups } });
    return planSender(send)({ ...call, query: { namespace: job.namespace } }, decodePlacementObstacles, options);
  };
  return {
    clients: (options?: NomadCallOptions) => send(NODE_LIST, decodeClientList, options),
    /** Lists the clients whose metadata has this value. Nomad's list omits the metadata, but can be filtered by it. */
    clientsWithMeta: (key: string, wanted: string, options?: NomadCallOptions) => {
      const filter = `${JSON.stringify(key)} in Meta and Meta[${JSON.stringify(key)}] == ${JSON.stringify(wanted)}`;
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
    movableJobs: async (options?: NomadCallOptions) => (await jobsWith(MOVE_OPT_IN_META_KEY, options)).map(toJobName),
    followingJobs: (options?: NomadCallOptions) => jobsWith(FOLLOW_META_KEY, options),
    job: ({ jobId, namespace }: JobName, options?: NomadCallOptions) =>
      send(jobRead("job", jobPath(jobId), { namespace }), decodeMovableJob, options),
    allocations: ({ jobId, namespace }: JobName, options?: NomadCallOptions) =>
      send(
        jobRead("job allocations", `${jobPath(jobId)}/allocations`, { namespace }),
        (value) => json.anyArray.read(value).map(decodeGroupAllocation),
        options,
      ),
    hasActiveDeployment: ({ jobId, namespace }: JobName, options?: NomadCallOptions) =>
      send(jobRead("job deployment", `${jobPath(jobId)}/deployment`, { namespace }), isActiveDeployment, options),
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
    planExtraAllocation: (job: PlannedJob, group: string, options?: NomadCallOptions): Promise<string[]> => {
      // A scaling policy's maximum would make Nomad refuse the higher count.
      const TaskGroups = taskGroups
        .read(job.document)
        .map((one) => (one["Name"] === group ? { ...one, Count: taskGroup.read(one).count + 1, Scaling: null } : one));
      return planWith(job, TaskGroups, options);
    },
    /**
     * Works like planExtraAllocation(), but for several allocations, each on another of the given clients. A plan does not say
     * where it would place an allocation, so this one has an extra group that is constrained to those clients. The
     * caller must check `distinct_property`, for which the plan would count the wrong allocations.
     */
    planAllocations: (job: PlannedJob, { group, count, clientIds }: ExtraAllocations, options?: NomadCallOptions) => {
      const groups = taskGroups.read(job.document);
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
      const document = { ...job.document, Constraints: keptOf(job.document) };
      return planWith({ ...job, document }, [...groups, extra], options);
    },
    /** Stops an allocation, for which Nomad then places a replacement. */
    stopAllocation: (namespace: string, id: string, options?: NomadCallOptions): Promise<void> => {
      const call = { operation: "stop allocation", needs: "namespace:alloc-lifecycle", method: "POST" } as const;
      const path = `/v1/allocation/${encodeURIComponent(id)}/stop`;
      return send({ ...call, path, query: { namespace } }, () => {}, options);
    },
  };
}

export function toJobName({ namespace, jobId }: JobName): JobName {
  return { namespace, jobId };
}

const jobNameFields = { namespace: json.at("Namespace", json.text), jobId: json.at("ID", json.text) };
const jobRevisionFields = { modifyIndex: json.at("JobModifyIndex", json.optional(json.count)), ...jobNameFields };
const jobRevision = json.object(jobRevisionFields);

/** Decodes `GET /v1/jobs` into the names of the wanted jobs. */
export function jobNames(value: unknown, isWanted: (job: json.JsonObject) => boolean): JobName[] {
  const name = json.object(jobNameFields);
  return json
    .array(json.anyObject)
    .read(value)
    .filter(isWanted)
    .map((job) => name.read(job));
}

export const listedClientFields = {
  id: json.at("ID", json.text),
  isReady: json.at(
    "Status",
    json.mapped(json.text, (status) => status === "ready"),
  ),
  isEligible: json.at(
    "SchedulingEligibility",
    json.mapped(json.text, (eligibility) => eligibility === "eligible"),
  ),
  datacenter: json.at("Datacenter", json.string),
  /** Nomad has node pools since 1.6. Before that, all clients are in one pool. */
  pool: json.at(
    "NodePool",
    json.field((pool) => json.text.read(pool || "default")),
  ),
};

const namedClients = json.array(json.object({ ...listedClientFields, name: json.at("Name", json.string) }));

function decodeClientList(value: unknown): ListedClient[] {
  return [...json.array(json.object(listedClientFields)).read(value)];
}

/** Nomad's node events have no type, so changes of eligibility are recognized by their messages. */
const ELIGIBILITY_BY_EVENT_MESSAGE: ReadonlyMap<unknown, boolean> = new Map([
  ["Node marked as eligible for scheduling", true],
  ["Node marked as ineligible for scheduling", false],
]);

const eventTime = json.object({
  index: json.at("CreateIndex", json.count),
  atMs: json.at("Timestamp", json.mapped(json.text, Date.parse)),
});
const eligibilityChanges = json.mapped(json.arrayOrEmpty(json.anyObject), (events) =>
  events.flatMap((event) => {
    const isEligible = ELIGIBILITY_BY_EVENT_MESSAGE.get(event["Message"]);
    return isEligible === undefined ? [] : [{ isEligible, ...eventTime.read(event) }];
  }),
);
const isDraining = json.mapped(json.anyObject, (node) => node["Drain"] === true || Boolean(node["DrainStrategy"]));

const client = json.object({
  ...listedClientFields,
  attributes: json.at("Attributes", stringMap),
  properties: json.at("", json.mapped(json.anyObject, decodeClientProperties)),
  isDraining: json.at("", isDraining),
  /** The start time of the client's last drain, which serves as that drain's ID. It is empty if there was none. */
  lastDrain: json.at("LastDrain.StartedAt", json.stringOrEmpty),
  /** The Raft index of the client's last change. */
  index: json.at("ModifyIndex", json.count),
  /** The changes of eligibility among the client's last ten events, oldest first. */
  changes: json.at("Events", eligibilityChanges),
});

function decodeClient(value: unknown) {
  const { attributes, ...node } = client.read(value);
  return {
    /** The client reports this node name for its local Consul agent. */
    consulNode: attributes.get("unique.consul.name"),
    consulDatacenter: attributes.get("consul.datacenter"),
    ...node,
  };
}

const optIn = (key: string) => json.property(`Meta.${key}`, json.equals("true"));
const leaveData = json.property(`Meta.${LEAVE_DATA_META_KEY}`, json.anyValue);
const constraints = json.property("Constraints", json.arrayOrEmpty(json.anyObject));
const groupName = json.property("Name", json.text);

const movableJob = json.object({
  ...jobRevisionFields,
  version: json.at("Version", json.count),
  isService: json.at("Type", json.equals("service")),
  isStopped: json.at("Stop", flag),
  followsRanks: json.at("", optIn(FOLLOW_META_KEY)),
  crossesDatacenters: json.at("", optIn(CROSS_DATACENTERS_META_KEY)),
  pool: json.at("NodePool", json.stringOrEmpty),
  datacenters: json.at("Datacenters", json.withDefault(json.array(json.string), ["*"])),
});

function decodeMovableJob(value: unknown) {
  const document = json.anyObject.read(value);
  return {
    document,
    ...movableJob.read(document),
    /** A periodic or parameterized job has no allocations of its own, but launches other jobs. */
    isParent: Boolean(document["Periodic"] ?? document["ParameterizedJob"]) && !document["ParentID"],
    /** The task groups by name. */
    groups: new Map(taskGroups.read(document).map((group) => [groupName.read(group), decodeGroup(group, document)])),
  };
}

const isMultiNode = json.field((mode) => mode === "multi-node-reader-only" || mode === "multi-node-multi-writer");
const volume = json.object({
  isCsi: json.at("Type", json.equals("csi")),
  isSticky: json.at("Sticky", flag),
  isPerAllocation: json.at("PerAlloc", flag),
  /** Several nodes can have the volume attached at once, each with the same access. */
  isMultiNode: json.at("AccessMode", isMultiNode),
});

const taskGroup = json.object({
  count: json.at("Count", json.count),
  /** A job's meta does not count, so that one line cannot let each of its groups go down. */
  minHealthy: json.at(`Meta.${MIN_HEALTHY_META_KEY}`, json.optional(json.string)),
  configs: json.at("Tasks", json.arrayOrEmpty(json.property("Config", json.withDefault(json.anyObject, {})))),
  disk: json.at("EphemeralDisk", json.withDefault(json.object({ Sticky: flag, Migrate: flag }), {})),
  volumes: json.at("Volumes", json.mapOf(volume)),
});

const reschedulePolicy = json.object({
  hasNoAttempts: json.at(
    "ReschedulePolicy.Attempts",
    json.field((attempts) => attempts === 0),
  ),
  isUnlimited: json.at("ReschedulePolicy.Unlimited", flag),
});

function decodeGroup(group: json.JsonObject, job: json.JsonObject) {
  const { count, minHealthy, configs, disk, volumes } = taskGroup.read(group);
  const { hasNoAttempts, isUnlimited } = reschedulePolicy.read(group);
  return {
    count,
    minHealthy,
    /** True if Nomad replaces an allocation that has failed. */
    isRescheduled: isUnlimited || !hasNoAttempts,
    health: decodeHealthRules(group),
    ...decodePlacementRules(group, job),
    writableMounts: configs.flatMap(writableMountsOf),
    mayLeaveData: (leaveData.read(group) ?? leaveData.read(job)) === "true",
    hasStickyDisk: disk.Sticky || disk.Migrate,
    volumes: [...volumes].map(([name, one]) => ({ name, ...one })),
  };
}

const groupAllocation = json.object({
  id: json.at("ID", json.text),
  /** A replacement has the same name, such as `api.web[2]`. */
  name: json.at("Name", json.text),
  clientId: json.at("NodeID", json.text),
  clientName: json.at("NodeName", json.stringOrEmpty),
  createIndex: json.at("CreateIndex", json.withDefault(json.count, 0)),
  group: json.at("TaskGroup", json.text),
  jobVersion: json.at("JobVersion", json.count),
  status: json.at("ClientStatus", json.text),
  shouldRun: json.at("DesiredStatus", json.equals("run")),
  shouldMigrate: json.at("DesiredTransition.Migrate", flag),
  ...allocationHealthFields,
});

function decodeGroupAllocation(entry: unknown) {
  const { shouldRun, shouldMigrate, ...allocation } = groupAllocation.read(entry);
  return {
    /** True if the allocation is running or pending, and is not marked to stop or migrate. */
    isLive: shouldRun && !shouldMigrate && ["running", "pending"].includes(allocation.status),
    ...allocation,
  };
}

const preemptedAllocations = json.property("Annotations.PreemptedAllocs", json.arrayOrEmpty(json.anyObject));

function decodePlacementObstacles(value: unknown): string[] {
  const { problems } = decodePlan(value);
  return preemptedAllocations.read(value).length > 0 ? [...problems, "it would preempt other allocations"] : problems;
}
