/**
 * Implements the Nomad calls that keep jobs off a node with a bad network: they set a client's scheduling eligibility
 * and move its allocations. They need the ACL policy nomad/acl/nomad-eligibility.hcl. Times are Unix milliseconds by
 * the clock of Nomad's servers.
 */
import {
  readCount,
  type JsonObject,
  readObjects,
  asObject,
  asObjectArray,
  optionalObject,
  readString,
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
import { planSender } from "./plan.js";

/** A job sets this key in its `meta` to "true" to have its allocations moved off nodes with a bad network. */
const MOVE_OPT_IN_META_KEY = "ibrl_leave_bad_hosts";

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

export function eligibilityCalls(send: SendNomadCall) {
  return {
    clients: (options?: NomadCallOptions) =>
      send(NODE_LIST, (value) => asObjectArray(value, "nodes").map(decodeListedClient), options),
    /** Rejects with `not-found` if the client was purged. */
    client: (id: string, options?: NomadCallOptions) =>
      send({ operation: "node", needs: "node:read", path: nodePath(id) }, decodeClient, options),
    /** Nomad refuses to make a draining client eligible. */
    setEligible: (id: string, isEligible: boolean, options?: NomadCallOptions): Promise<void> => {
      const body = { NodeID: id, Eligibility: isEligible ? "eligible" : "ineligible" };
      const path = `${nodePath(id)}/eligibility`;
      return send({ operation: "eligibility", needs: "node:write", method: "POST", path, body }, () => {}, options);
    },
    /** Lists the service jobs that opted in with MOVE_OPT_IN_META_KEY, in all namespaces that the token may list. */
    movableJobs: (options?: NomadCallOptions): Promise<JobName[]> => {
      const query = { meta: "true", namespace: "*", filter: `"${MOVE_OPT_IN_META_KEY}" in Meta` };
      const decode = (value: unknown) =>
        asObjectArray(value, "jobs")
          .filter(
            (job) =>
              job["Type"] === "service" &&
              job["Stop"] !== true &&
              optionalObject(job, "Meta")[MOVE_OPT_IN_META_KEY] === "true",
          )
          .map((job) => ({ namespace: readText(job, "Namespace"), jobId: readText(job, "ID") }));
      return send({ ...JOB_LIST, query }, decode, options);
    },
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
    planExtraCopy: (job: MovableJob, group: string, options?: NomadCallOptions): Promise<string[]> => {
      // A scaling policy's maximum would make Nomad refuse the higher count.
      const TaskGroups = readObjects(job.document, "TaskGroups").map((one) =>
        one["Name"] === group ? { ...one, Count: readCount(one, "Count") + 1, Scaling: null } : one,
      );
      const body = { Job: { ...job.document, TaskGroups } };
      const call = jobWrite("plan", `${jobPath(job.jobId)}/plan`, body);
      return planSender(send)({ ...call, query: { namespace: job.namespace } }, decodePlacementObstacles, options);
    },
    /** Stops an allocation, for which Nomad then places a replacement. */
    stopAllocation: (namespace: string, id: string, options?: NomadCallOptions): Promise<void> => {
      const call = { operation: "stop allocation", needs: "namespace:alloc-lifecycle", method: "POST" } as const;
      const path = `/v1/allocation/${encodeURIComponent(id)}/stop`;
      return send({ ...call, path, query: { namespace } }, () => {}, options);
    },
  };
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
    /** The map has the task groups by name. */
    groups: new Map(readObjects(document, "TaskGroups").map((group) => [readText(group, "Name"), decodeGroup(group)])),
    document,
  };
}

function decodeGroup(group: JsonObject) {
  const disk = optionalObject(group, "EphemeralDisk");
  return {
    count: readCount(group, "Count"),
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
