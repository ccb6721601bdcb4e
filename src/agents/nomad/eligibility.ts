/**
 * Implements the Nomad calls that steer users' own jobs: they set a client's scheduling eligibility and move
 * allocations. They need the ACL policy nomad/acl/nomad-eligibility.hcl. Times are Unix milliseconds by the clock of
 * Nomad's servers.
 */
import {
  readCount,
  type JsonObject,
  readObjects,
  asObject,
  asObjectArray,
  optionalObject,
  readString,
  readStrings,
  readText,
} from "../json.js";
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
import { decodePlan, decodeMeta } from "./decode.js";
import { writableMountsOf } from "./driver-mounts.js";
import { decodeClientProperties, decodePlacementRules, isDistinctProperty } from "./placement-rules.js";
import { planSender } from "./plan.js";

/** A job sets this key in its `meta` to "true" to have its allocations moved off nodes with a bad network. */
const MOVE_OPT_IN_META_KEY = "ibrl_leave_bad_hosts";
/** A job sets this key in its `meta` to "true" to have its allocations moved to nodes with a better rank. */
export const FOLLOW_META_KEY = "ibrl_follow_ranks";
/** With this key too, a healthy allocation is also stopped for a better node in another Nomad datacenter. */
export const CROSS_DATACENTERS_META_KEY = "ibrl_cross_datacenters";
/** With this key, a job or a group follows the ranks although data stays behind on the old node. */
export const LEAVE_DATA_META_KEY = "ibrl_leave_data";

export type NomadEligibility = ReturnType<typeof eligibilityCalls>;
export type NomadClient = ReturnType<typeof decodeClient>;
export type ListedClient = ReturnType<typeof decodeListedClient>;
export type GroupAllocation = ReturnType<typeof decodeGroupAllocation>;
export type MovableGroup = ReturnType<typeof decodeGroup>;
export type MovableJob = ReturnType<typeof decodeMovableJob>;

export interface JobName {
  namespace: string;
  jobId: string;
}

type PlannedJob = Pick<MovableJob, "namespace" | "jobId" | "document">;

export function eligibilityCalls(send: SendNomadCall) {
  /** Lists the service jobs that have opted in with the key, in all namespaces that the token may list. */
  const jobsWith = (key: string, options?: NomadCallOptions): Promise<JobName[]> => {
    const query = { meta: "true", namespace: "*", filter: `"${key}" in Meta` };
    const decode = (value: unknown) =>
      asObjectArray(value, "jobs")
        .filter((job) => job["Type"] === "service" && job["Stop"] !== true && hasOptedIn(job, key))
        .map((job) => ({ namespace: readText(job, "Namespace"), jobId: readText(job, "ID") }));
    return send({ ...JOB_LIST, query }, decode, options);
  };
  const planWith = (job: PlannedJob, TaskGroups: readonly JsonObject[], options?: NomadCallOptions) => {
    const call = jobWrite("plan", `${jobPath(job.jobId)}/plan`, { Job: { ...job.document, TaskGroups } });
    return planSender(send)({ ...call, query: { namespace: job.namespace } }, decodePlacementObstacles, options);
  };
  return {
    clients: (options?: NomadCallOptions) => send(NODE_LIST, decodeClientList, options),
    /** Lists the clients whose metadata has this value. Nomad's list omits the metadata, but can be filtered by it. */
    clientsWithMeta: (key: string, wanted: string, options?: NomadCallOptions) => {
      const filter = `${JSON.stringify(key)} in Meta and Meta[${JSON.stringify(key)}] == ${JSON.stringify(wanted)}`;
      return send({ ...NODE_LIST, query: { filter } }, decodeClientList, options);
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
    movableJobs: (options?: NomadCallOptions) => jobsWith(MOVE_OPT_IN_META_KEY, options),
    followingJobs: (options?: NomadCallOptions) => jobsWith(FOLLOW_META_KEY, options),
    job: ({ jobId, namespace }: JobName, options?: NomadCallOptions) =>
      send(jobRead("job", jobPath(jobId), { namespace }), decodeMovableJob, options),
    allocations: ({ jobId, namespace }: JobName, options?: NomadCallOptions) =>
      send(
        jobRead("job allocations", `${jobPath(jobId)}/allocations`, { namespace }),
        (value) => asObjectArray(value, "allocations").map(decodeGroupAllocation),
        options,
      ),
    /**
     * Plans the job with one more allocation of the group, as a dry run. Returns the reasons why that allocation would
     * not fit.
     */
    planExtraCopy: (job: PlannedJob, group: string, options?: NomadCallOptions): Promise<string[]> => {
      // A scaling policy's maximum would make Nomad refuse the higher count.
      const TaskGroups = readObjects(job.document, "TaskGroups").map((one) =>
        one["Name"] === group ? { ...one, Count: readCount(one, "Count") + 1, Scaling: null } : one,
      );
      return planWith(job, TaskGroups, options);
    },
    /**
     * Works like planExtraCopy(), but the allocation must fit on one of the given clients. A plan does not say where it
     * would place an allocation, so this one has an extra group that is constrained to those clients. The caller must
     * check `distinct_property`, for which the plan would count the wrong allocations.
     */
    planCopyOn: (job: PlannedJob, group: string, clientIds: readonly string[], options?: NomadCallOptions) => {
      const groups = readObjects(job.document, "TaskGroups");
      const original = groups.find(({ Name }) => Name === group) ?? {};
      const onClients = { LTarget: "${node.unique.id}", Operand: "set_contains_any", RTarget: clientIds.join(",") };
      const Constraints = [onClients, ...readObjects(original, "Constraints")];
      const extra = { ...original, Name: `${group}-ibrl-plan`, Count: 1, Scaling: null, Constraints };
      const ofJob = readObjects(job.document, "Constraints").filter((one) => !isDistinctProperty(one));
      return planWith({ ...job, document: { ...job.document, Constraints: ofJob } }, [...groups, extra], options);
    },
    /** Stops an allocation, for which Nomad then places a replacement. */
    stopAllocation: (namespace: string, id: string, options?: NomadCallOptions): Promise<void> => {
      const call = { operation: "stop allocation", needs: "namespace:alloc-lifecycle", method: "POST" } as const;
      const path = `/v1/allocation/${encodeURIComponent(id)}/stop`;
      return send({ ...call, path, query: { namespace } }, () => {}, options);
    },
  };
}

function hasOptedIn(job: JsonObject, key: string): boolean {
  return optionalObject(job, "Meta")[key] === "true";
}

function decodeClientList(value: unknown) {
  return asObjectArray(value, "nodes").map(decodeListedClient);
}

export function decodeListedClient(node: JsonObject) {
  return {
    id: readText(node, "ID"),
    isReady: readText(node, "Status") === "ready",
    isEligible: readText(node, "SchedulingEligibility") === "eligible",
    datacenter: readString(node, "Datacenter"),
    /** Nomad has node pools since 1.6. Before that, all clients are in one pool. */
    pool: node["NodePool"] ? readText(node, "NodePool") : "default",
  };
}

/** Nomad's node events have no type, so changes of eligibility are recognized by their messages. */
const ELIGIBILITY_BY_EVENT_MESSAGE: ReadonlyMap<unknown, boolean> = new Map([
  ["Node marked as eligible for scheduling", true],
  ["Node marked as ineligible for scheduling", false],
]);

function decodeClient(value: unknown) {
  const node = asObject(value, "node");
  const attributes = decodeMeta(optionalObject(node, "Attributes"));
  const { StartedAt } = optionalObject(node, "LastDrain");
  return {
    ...decodeListedClient(node),
    /** The client reports this node name for its local Consul agent. */
    consulNode: attributes.get("unique.consul.name"),
    consulDatacenter: attributes.get("consul.datacenter"),
    properties: decodeClientProperties(node),
    isDraining: node["Drain"] === true || (node["DrainStrategy"] ?? null) !== null,
    /**
     * This is the start time of the client's last drain, which serves as that drain's ID. It is empty if the client was
     * never drained.
     */
    lastDrain: typeof StartedAt === "string" ? StartedAt : "",
    /** This is the Raft index of the client's last change. */
    index: readCount(node, "ModifyIndex"),
    /** The list has the changes of eligibility among the client's last ten events, oldest first. */
    changes: readObjects(node, "Events").flatMap((event) => {
      const isEligible = ELIGIBILITY_BY_EVENT_MESSAGE.get(event["Message"]);
      if (isEligible === undefined) return [];
      return [{ isEligible, index: readCount(event, "CreateIndex"), atMs: Date.parse(readText(event, "Timestamp")) }];
    }),
  };
}

function decodeMovableJob(value: unknown) {
  const document = asObject(value, "job");
  return {
    namespace: readText(document, "Namespace"),
    jobId: readText(document, "ID"),
    version: readCount(document, "Version"),
    isService: document["Type"] === "service",
    /** A periodic or parameterized job has no allocations of its own, but launches other jobs. */
    isParent: Boolean(document["Periodic"] ?? document["ParameterizedJob"]) && !document["ParentID"],
    followsRanks: hasOptedIn(document, FOLLOW_META_KEY),
    crossesDatacenters: hasOptedIn(document, CROSS_DATACENTERS_META_KEY),
    datacenters: document["Datacenters"] ? readStrings(document, "Datacenters") : ["*"],
    /** The map has the task groups by name. */
    groups: new Map(
      readObjects(document, "TaskGroups").map((group) => [readText(group, "Name"), decodeGroup(group, document)]),
    ),
    document,
  };
}

function decodeGroup(group: JsonObject, job: JsonObject) {
  const disk = optionalObject(group, "EphemeralDisk");
  return {
    count: readCount(group, "Count"),
    ...decodePlacementRules(group, job),
    writableMounts: readObjects(group, "Tasks").flatMap((task) => writableMountsOf(optionalObject(task, "Config"))),
    mayLeaveData:
      (optionalObject(group, "Meta")[LEAVE_DATA_META_KEY] ?? optionalObject(job, "Meta")[LEAVE_DATA_META_KEY]) ===
      "true",
    hasStickyDisk: disk["Sticky"] === true || disk["Migrate"] === true,
    volumes: Object.entries(optionalObject(group, "Volumes")).map(([name, value]) => {
      const volume = asObject(value, "volume");
      return {
        name,
        isCsi: volume["Type"] === "csi",
        isSticky: volume["Sticky"] === true,
        isPerAllocation: volume["PerAlloc"] === true,
        /** Several nodes can have the volume attached at once, each with the same access. */
        isMultiNode: ["multi-node-reader-only", "multi-node-multi-writer"].includes(String(volume["AccessMode"])),
      };
    }),
  };
}

function decodeGroupAllocation(entry: JsonObject) {
  const status = readText(entry, "ClientStatus");
  const isWanted = entry["DesiredStatus"] === "run" && optionalObject(entry, "DesiredTransition")["Migrate"] !== true;
  return {
    id: readText(entry, "ID"),
    /** A replacement has the same name, such as `api.web[2]`. */
    name: readText(entry, "Name"),
    clientId: readText(entry, "NodeID"),
    group: readText(entry, "TaskGroup"),
    jobVersion: readCount(entry, "JobVersion"),
    /** This is true if the allocation is running or pending, and is not marked to stop or migrate. */
    isLive: isWanted && (status === "running" || status === "pending"),
    /**
     * This is true if the allocation is running and has passed the health checks of its `update` or `migrate` block.
     */
    isHealthy: isWanted && status === "running" && optionalObject(entry, "DeploymentStatus")["Healthy"] === true,
  };
}

function decodePlacementObstacles(value: unknown): string[] {
  const { problems, answer } = decodePlan(value);
  const preempts = readObjects(optionalObject(answer, "Annotations"), "PreemptedAllocs").length > 0;
  return preempts ? [...problems, "it would preempt other allocations"] : problems;
}
