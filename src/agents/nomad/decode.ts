/**
 * Decodes Nomad's JSON responses, and throws ShapeError for malformed ones. api.ts names the result types. Times are in
 * milliseconds.
 *
 * Nomad accepts names and numbers that the sidecar's signed records cannot contain. decodeNodeAllocation(),
 * decodeUsage() and decodeNode() are the only places that sanitize and limit them.
 */
import { MAX_U32, sanitizeText } from "../../beacon/records/fields.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import {
  asArray,
  readCount,
  decodeEntries,
  readNumber,
  type JsonObject,
  readObjects,
  asObject,
  asObjectArray,
  optionalObject,
  ShapeError,
  type SkippedEntry,
  readString,
  readText,
} from "../json.js";
import { reservedBandwidthKbit } from "./job-meta.js";
import { serverContactOf } from "./server-contact.js";

/** A list decoder calls this for each malformed entry that it skips. */
export type SkipHandler = (skipped: SkippedEntry) => void;

/** Decodes a list of objects and skips the malformed ones. */
function decodeObjectList<T>(value: unknown, path: string, decode: (entry: JsonObject) => T, skip: SkipHandler): T[] {
  return decodeEntries(value, path, (entry) => decode(asObject(entry, `an entry of ${path}`)), skip);
}

/**
 * Decodes `GET /v1/agent/self`, whose statistics are strings. An agent that is only a Nomad server has no
 * `stats.client`, and so no node ID.
 */
export function decodeSelf(value: unknown) {
  const self = asObject(value, "self");
  const aclEnabled = optionalObject(asObject(self["config"], "config"), "ACL")["Enabled"] === true;
  const { client } = asObject(self["stats"], "stats");
  if (client === undefined) return { aclEnabled, isClient: false as const };
  const stats = asObject(client, "stats.client");
  const held = readText(stats, "num_allocations");
  if (!/^\d{1,9}$/.test(held)) throw new ShapeError("num_allocations is not a count");
  return {
    aclEnabled,
    isClient: true as const,
    /** The node ID is a UUID. */
    nodeId: readText(stats, "node_id"),
    /** This counts the client's allocations in all namespaces, including dead ones that await garbage collection. */
    heldAllocations: Number(held),
    ...serverContactOf(stats, optionalObject(asObject(self["config"], "config"), "Client")),
  };
}

/** Decodes `GET /v1/acl/token/self`. A token without an expiry gets Infinity as `expiresAtMs`. */
export function decodeToken(value: unknown) {
  const { AccessorID, SecretID, ExpirationTime } = asObject(value, "token");
  const expiresAtMs = typeof ExpirationTime === "string" ? Date.parse(ExpirationTime) : Number.POSITIVE_INFINITY;
  return { accessor: typeof AccessorID === "string" ? AccessorID : undefined, secret: SecretID, expiresAtMs };
}

/** Nomad fills these attributes from the metadata services of the cloud providers. */
const ZONE_ATTRIBUTES = ["platform.aws.placement.availability-zone", "platform.gce.zone", "platform.azure.zone"];

/** Decodes `GET /v1/node/ID`. */
export function decodeNode(value: unknown, index: string | undefined) {
  const node = asObject(value, "node");
  const [attributes, meta] = [decodeMeta(node["Attributes"]), decodeMeta(node["Meta"])];
  const zone = meta.get("zone") ?? ZONE_ATTRIBUTES.map((name) => attributes.get(name)).find(Boolean);
  return {
    id: readText(node, "ID"),
    name: readText(node, "Name"),
    /** The status is `ready`, `down`, `initializing` or `disconnected`. */
    status: readText(node, "Status"),
    drivers: new Map(
      Object.entries(optionalObject(node, "Drivers")).map(([name, entry]) => {
        const { Detected, Healthy } = asObject(entry, "Drivers entry");
        return [name, { detected: Detected === true, healthy: Healthy === true }];
      }),
    ),
    /** Nomad's fingerprinting sets these attributes, such as `unique.consul.name` and `unique.hostname`. */
    attributes,
    /** The node's operator sets this metadata. */
    meta,
    ...(zone !== undefined && { zone: sanitizeText(zone) }),
    eligible: isSchedulable(node),
    /** The node's status last changed at this time, by the Nomad servers' clock and with a resolution of one second. */
    statusChangedAtMs: readCount(node, "StatusUpdatedAt") * 1_000,
    /** A blocking query uses this index to wait for the node's next change. */
    index: decodeIndexHeader(index),
  };
}

/**
 * Decodes `GET /v1/evaluations`, filtered to two statuses. A `blocked` evaluation waits for free capacity, and a
 * `pending` one for a scheduler. Any other status means that Nomad ignored the filter.
 */
export function decodeWaitingEvaluations(value: unknown) {
  return asObjectArray(value, "evaluations").map((entry) => {
    const status = readText(entry, "Status");
    if (status !== "blocked" && status !== "pending") throw new ShapeError("Status is not of an evaluation that waits");
    return { id: readText(entry, "ID"), jobId: readText(entry, "JobID"), status };
  });
}

/** Decodes `GET /v1/job/ID/evaluations`, and returns true if an evaluation is pending. */
export function decodeHasPendingEvaluation(value: unknown): boolean {
  return asObjectArray(value, "evaluations").some((entry) => readText(entry, "Status") === "pending");
}

/** Decodes a map of strings. Null becomes an empty map, and values that are not strings are dropped. */
export function decodeMeta(value: unknown): ReadonlyMap<string, string> {
  return new Map(
    Object.entries(asObject(value ?? {}, "Meta")).flatMap(([key, entry]) =>
      typeof entry === "string" ? [[key, entry] as const] : [],
    ),
  );
}

/**
 * Decodes `GET /v1/nodes?resources=true` into a map from node ID to the total resources that allocations can reserve.
 */
export function decodeCapacities(value: unknown, skip: SkipHandler) {
  const decode = (node: JsonObject): [string, Resources][] => {
    if (!isSchedulable(node)) return [];
    const all = decodeResources(node["NodeResources"], "NodeResources");
    const reserved = decodeResources(node["ReservedResources"] ?? {}, "ReservedResources");
    return [
      [readText(node, "ID"), { cpuMhz: all.cpuMhz - reserved.cpuMhz, memoryMb: all.memoryMb - reserved.memoryMb }],
    ];
  };
  return new Map(decodeObjectList(value, "nodes", decode, skip).flat());
}

/** Decodes `GET /v1/jobs?meta=true` into the bandwidth that each job reserves, in kbit/s. */
export function decodeBandwidthReservations(value: unknown, skip: SkipHandler) {
  const decode = (job: JsonObject) => ({
    namespace: readText(job, "Namespace"),
    jobId: readText(job, "ID"),
    kbit: reservedBandwidthKbit(decodeMeta(job["Meta"])),
  });
  return decodeObjectList(value, "jobs", decode, skip);
}

/** Decodes `GET /v1/allocations?resources=true` into the resources that each allocation reserves. */
export function decodeAllocationReservations(value: unknown, skip: SkipHandler) {
  const decode = (entry: JsonObject) => {
    const resources = asObject(entry["AllocatedResources"], "AllocatedResources");
    const ports = readObjects(optionalObject(resources, "Shared"), "Ports");
    const tasks = Object.values(optionalObject(resources, "Tasks")).map((task) => decodeResources(task, "Tasks entry"));
    const sum = (key: keyof Resources): number => tasks.reduce((total, task) => total + task[key], 0);
    return {
      nodeId: readText(entry, "NodeID"),
      namespace: readText(entry, "Namespace"),
      jobId: readText(entry, "JobID"),
      cpuMhz: sum("cpuMhz"),
      memoryMb: sum("memoryMb"),
      /** These host ports are bound to a loopback address, which happens only in a local development cluster. */
      loopbackPorts: ports.flatMap((port) =>
        typeof port["HostIP"] === "string" && port["HostIP"].startsWith("127.") ? [readCount(port, "Value")] : [],
      ),
    };
  };
  return decodeObjectList(value, "allocations", decode, skip);
}

export interface Resources {
  cpuMhz: number;
  memoryMb: number;
}

function decodeResources(value: unknown, path: string): Resources {
  const resources = asObject(value, path);
  return {
    cpuMhz: readCount({ CpuShares: 0, ...optionalObject(resources, "Cpu") }, "CpuShares"),
    memoryMb: readCount({ MemoryMB: 0, ...optionalObject(resources, "Memory") }, "MemoryMB"),
  };
}

/**
 * Decodes `GET /v1/node/ID/allocations` into the delays after which a disconnected Nomad client stops its allocations.
 * Allocations without such a delay are ignored.
 */
export function decodeStopOnDisconnectDelays(value: unknown) {
  const stops = asObjectArray(value, "allocations").flatMap((entry) => {
    const group = findTaskGroup(optionalObject(entry, "Job"), entry["TaskGroup"]);
    // Before Nomad 1.8, the setting was called StopAfterClientDisconnect.
    const stopNs = group["StopAfterClientDisconnect"] ?? optionalObject(group, "Disconnect")["StopOnClientAfter"];
    return typeof stopNs === "number"
      ? [{ atMs: readNanosAsMs(entry, "CreateTime"), stopMs: readNanosAsMs({ stopNs }, "stopNs") }]
      : [];
  });
  return omitUndefined({
    /**
     * This is the creation time, by the Nomad servers' clock, of the newest allocation that stops on a disconnect. The
     * field is absent if there is none.
     */
    newestAtMs: stops.length === 0 ? undefined : Math.max(...stops.map(({ atMs }) => atMs)),
    /** The list has, for each allocation, the delay between the client's disconnect and the allocation's stop. */
    timesMs: stops.map(({ stopMs }) => stopMs),
  });
}

/**
 * Decodes `GET /v1/agent/members`. That list also has servers of other regions and servers that left, which are
 * dropped.
 */
export function decodeServerVersions(value: unknown): string[] {
  const { ServerRegion, Members } = asObject(value, "members");
  return asObjectArray(Members, "Members")
    .map(({ Status, Tags }) => ({ status: Status, tags: asObject(Tags, "Tags") }))
    .filter(({ status, tags }) => status !== "left" && tags["region"] === ServerRegion)
    .map(({ tags }) => readText(tags, "build"));
}

function isSchedulable(node: JsonObject): boolean {
  return node["Status"] === "ready" && node["SchedulingEligibility"] === "eligible" && node["Drain"] !== true;
}

/** Decodes `GET /v1/job/ID`. */
export function decodeJob(value: unknown) {
  const job = asObject(value, "job");
  const [{ Count } = {}] = readObjects(job, "TaskGroups");
  const pin = readObjects(job, "Constraints").findLast(
    ({ LTarget, Operand }) => LTarget === "${node.unique.id}" && Operand === "=",
  );
  return {
    ...decodeListedJob(job),
    ...omitUndefined({
      /** The job's first task group should have this many allocations. */
      count: typeof Count === "number" ? Count : undefined,
      /** A constraint allows only the client with this ID. */
      pinnedNodeId: pin && readString(pin, "RTarget"),
    }),
    meta: decodeMeta(job["Meta"]),
    /** The list has the task names in the order of the job specification. */
    tasks: readObjects(job, "TaskGroups").flatMap((group) =>
      readObjects(group, "Tasks").map((task) => readString(task, "Name")),
    ),
  };
}

/** Decodes `GET /v1/job/ID` and keeps the whole JSON, so that the job can be registered again. */
export function decodeJobDocument(value: unknown) {
  const document = asObject(value, "job");
  return {
    job: decodeJob(document),
    version: readCount(document, "Version"),
    document: { ...document, ID: readText(document, "ID") },
  };
}

/** Decodes `GET /v1/jobs`. */
export function decodeJobs(value: unknown, skip: SkipHandler) {
  return decodeObjectList(value, "jobs", decodeListedJob, skip);
}

export function decodeListedJob(job: JsonObject) {
  return {
    id: readText(job, "ID"),
    name: readString(job, "Name"),
    /** This is true if the job was stopped, and false if it runs or ended by itself. */
    stopped: job["Stop"] === true,
    /** The job's modify index must be passed to register(), which uses it for a check-and-set. */
    modifyIndex: readCount(job, "JobModifyIndex"),
  };
}

/** Decodes `PUT /v1/job/ID/plan`. `answer` is Nomad's complete response. */
export function decodePlan(value: unknown) {
  const answer = asObject(value, "plan");
  /** These texts say why a new allocation cannot be placed. The list is empty if the job would run. */
  const problems = asObjectArray(Object.values(optionalObject(answer, "FailedTGAllocs")), "FailedTGAllocs").flatMap(
    placementProblems,
  );
  return { problems, answer };
}

/**
 * Lists the constraints that excluded nodes and the resources that were exhausted, from a task group's placement
 * metrics.
 */
function placementProblems(metric: JsonObject): string[] {
  const filtered = Object.keys(optionalObject(metric, "ConstraintFiltered"))
    // Our own constraint always excludes all other nodes.
    .filter((constraint) => !constraint.startsWith("${node.unique.id} "));
  const exhausted = Object.keys(optionalObject(metric, "DimensionExhausted")).map(
    (dimension) => `${dimension} exhausted`,
  );
  const found = [...filtered, ...exhausted];
  return found.length > 0 ? found : ["no node takes it"];
}

/** Decodes `PUT /v1/jobs` into the job's new modify index. */
export function decodeRegisteredJobIndex(value: unknown): number {
  return readCount(asObject(value, "registration"), "JobModifyIndex");
}

/**
 * Decodes `GET /v1/job/ID/allocations`, newest first. A malformed entry fails the whole list, because a missing
 * allocation could cause the job to be started twice.
 */
export function decodeJobAllocations(value: unknown) {
  return asObjectArray(value, "allocations").map(decodeJobAllocation).sort(newestFirst);
}

/** Decodes `GET /v1/allocations`, newest first. The list covers many jobs, so malformed entries are skipped. */
export function decodeAllocations(value: unknown, skip: SkipHandler) {
  return decodeObjectList(value, "allocations", decodeJobAllocation, skip).sort(newestFirst);
}

function newestFirst(a: { createdAtMs: number }, b: { createdAtMs: number }): number {
  return b.createdAtMs - a.createdAtMs;
}

export function decodeJobAllocation(entry: JsonObject) {
  return {
    id: readText(entry, "ID"),
    jobId: readText(entry, "JobID"),
    namespace: readText(entry, "Namespace"),
    nodeId: readText(entry, "NodeID"),
    nodeName: readString(entry, "NodeName"),
    taskGroup: readText(entry, "TaskGroup"),
    /** The allocation runs this version of its job. */
    jobVersion: readCount(entry, "JobVersion"),
    clientStatus: readText(entry, "ClientStatus"),
    desiredStatus: readText(entry, "DesiredStatus"),
    createdAtMs: readNanosAsMs(entry, "CreateTime"),
    /** The allocation was last changed at this time, by its Nomad client or by a server. */
    modifiedAtMs: readNanosAsMs(entry, "ModifyTime"),
    /** The map is keyed by task name. It is empty until the client has reported the tasks' states. */
    tasks: new Map(
      Object.entries(optionalObject(entry, "TaskStates")).map(([name, state]) => [name, decodeTask(state)]),
    ),
  };
}

/**
 * The length and number of driver names are limited because the signed record of a workload's run stores them all in
 * one string.
 */
const MAX_DRIVER_NAME_LENGTH = 63;
const MAX_DRIVERS = 16;

/** Decodes `GET /v1/node/ID/allocations`, in which each allocation contains its whole job. */
export function decodeNodeAllocations(value: unknown, skip: SkipHandler) {
  return decodeObjectList(value, "allocations", decodeNodeAllocation, skip);
}

/**
 * Decodes an allocation and sanitizes its names so that signed records can contain them. Sanitizing can change every
 * name except the ID, so use only the ID in further requests to Nomad.
 */
export function decodeNodeAllocation(entry: JsonObject) {
  const job = asObject(entry["Job"], "Job");
  const { Address: own, AddressIPv6: own6 } = optionalObject(entry, "NetworkStatus");
  const given = decodeJobAllocation({ ...entry, JobVersion: job["Version"] });
  if (sanitizeText(given.id) !== given.id) throw new ShapeError("ID is not an allocation ID");
  const drivers = readObjects(findTaskGroup(job, given.taskGroup), "Tasks").map((task) =>
    sanitizeText(readString(task, "Driver"), MAX_DRIVER_NAME_LENGTH),
  );
  return {
    ...given,
    jobId: sanitizeText(given.jobId),
    namespace: sanitizeText(given.namespace),
    taskGroup: sanitizeText(given.taskGroup),
    tasks: sanitizeTaskNames(given.tasks),
    /** This is the job's unmodified JSON. */
    job,
    /** The list has the drivers of the allocation's tasks, sorted and without duplicates. */
    drivers: [...new Set(drivers)].sort().slice(0, MAX_DRIVERS),
    /** This is the job's metadata. */
    meta: decodeMeta(job["Meta"]),
    /** The endpoints are the allocation's host ports. */
    endpoints: decodePorts(entry).map(({ address, port }) => ({ address, port })),
    /** The allocation has an address of its own only in bridge mode, once its network is set up. */
    ...(typeof own === "string" && own !== "" && { ownAddress: own }),
    /** Nomad 1.9 and newer report the second address of a dual-stack network. */
    ...(typeof own6 === "string" && own6 !== "" && { ownAddress6: own6 }),
  };
}

/** Decodes what only the traffic meter needs from an allocation's job. */
export function decodeJobNetwork(job: JsonObject, taskGroup: string) {
  const group = findTaskGroup(job, taskGroup);
  return {
    /** The job is a run of this periodic or parameterized job. */
    parentJob: sanitizeText(textOrEmpty(job["ParentID"])) || undefined,
    /** The mode is `host`, `bridge`, `none` or `cni/NAME`. */
    mode: textOrEmpty(readObjects(group, "Networks")[0]?.["Mode"]) || "host",
    tasks: readObjects(group, "Tasks").map((task) => ({
      driver: textOrEmpty(task["Driver"]),
      networkMode: textOrEmpty(optionalObject(task, "Config")["network_mode"]),
    })),
  };
}

function textOrEmpty(value: unknown): string {
  return typeof value === "string" ? value : "";
}

/**
 * Sanitizes the task names so that signed records can contain them. If a sanitized name collides with another task's
 * name, it gets a numeric prefix.
 */
function sanitizeTaskNames<T>(tasks: ReadonlyMap<string, T>): Map<string, T> {
  const named = new Map<string, T>();
  for (const [given, task] of tasks) {
    let name = sanitizeText(given);
    for (let number = 2; name !== given && (named.has(name) || tasks.has(name)); number += 1)
      name = sanitizeText(`${number}:${given}`);
    named.set(name, task);
  }
  return named;
}

function findTaskGroup(job: JsonObject, name: unknown): JsonObject {
  return readObjects(job, "TaskGroups").find(({ Name }) => Name === name) ?? {};
}

export function decodeTask(value: unknown) {
  const task = asObject(value, "task state");
  return omitUndefined({
    /** The state is `pending`, `running` or `dead`. */
    state: readText(task, "State"),
    failed: task["Failed"] === true,
    restarts: Math.min(MAX_U32, readCount(task, "Restarts")),
    /** This is the time of the task's last start. The field is absent if the task never started. */
    startedAtMs: readDateAsMs(task, "StartedAt"),
    /** The field is absent while the task runs. */
    finishedAtMs: readDateAsMs(task, "FinishedAt"),
    /** Nomad keeps the task's last ten events, oldest first. */
    events: readObjects(task, "Events").map(decodeEvent),
  });
}

const MAX_SIGNAL_NUMBER = 255;

/**
 * Decodes a task event. Nomad gives every event an exit code and a signal, but they are valid only for `Terminated`.
 */
export function decodeEvent(entry: JsonObject) {
  const { DisplayMessage, ExitCode, Signal } = entry;
  /** Examples of types are `Received`, `Driver Failure` and `Started`. */
  const type = sanitizeText(readString(entry, "Type"));
  const hasEnded = type === "Terminated";
  return omitUndefined({
    type,
    message: typeof DisplayMessage === "string" ? DisplayMessage : "",
    /** The time stays in nanoseconds because it is used to order a task's events. */
    atNs: readNanos(entry, "Time"),
    /** The code is normalized to a signed 32-bit integer, because Windows reports the same bits as unsigned. */
    exitCode: hasEnded && Number.isSafeInteger(ExitCode) ? (ExitCode as number) | 0 : undefined,
    signal: hasEnded && isIntegerInRange(Signal, 1, MAX_SIGNAL_NUMBER) ? Signal : undefined,
  });
}

/** This length fits the longest IPv6 address with an interface name. */
const MAX_ADDRESS_LENGTH = 64;

/** Decodes the host ports of `GET /v1/allocation/ID`. A port without an IP address or a valid number is skipped. */
export function decodePorts(value: unknown) {
  const shared = optionalObject(optionalObject(asObject(value, "allocation"), "AllocatedResources"), "Shared");
  return readObjects(shared, "Ports").flatMap((port) =>
    port["HostIP"] === "" || !isIntegerInRange(port["Value"], 1, 65_535)
      ? []
      : [
          {
            label: readString(port, "Label"),
            address: sanitizeText(readText(port, "HostIP"), MAX_ADDRESS_LENGTH),
            port: port["Value"],
          },
        ],
  );
}

/**
 * Validates and returns the X-Nomad-Index header. Nomad sends 0 if the data was never written. That becomes 1, because
 * a query with index 0 would not block.
 */
export function decodeIndexHeader(header: string | undefined): string {
  if (header === undefined || !/^\d{1,20}$/.test(header)) throw new ShapeError("X-Nomad-Index is not an index");
  return header === "0" ? "1" : header;
}

/** Converts Unix nanoseconds to milliseconds. JSON.parse rounds such large numbers, but by less than a microsecond. */
function readNanosAsMs(from: JsonObject, name: string): number {
  return Math.floor(readNanos(from, name) / 1e6);
}

/** Nomad stores times as signed 64-bit integers. */
const MAX_TIME_NS = 2 ** 63;

function readNanos(from: JsonObject, name: string): number {
  const value = readNumber(from, name);
  if (value < 0 || value > MAX_TIME_NS) throw new ShapeError(`${name} is not a time`);
  return value;
}

function isIntegerInRange(value: unknown, min: number, max: number): value is number {
  return typeof value === "number" && Number.isInteger(value) && value >= min && value <= max;
}

/** Parses an RFC 3339 time. Returns undefined for null and for Go's zero time, the year 1. */
function readDateAsMs(from: JsonObject, name: string): number | undefined {
  if (from[name] === null || from[name] === undefined) return undefined;
  const ms = Date.parse(readText(from, name));
  if (Number.isNaN(ms) || ms > MAX_TIME_NS / 1e6) throw new ShapeError(`${name} is not a time`);
  return ms > 0 ? ms : undefined;
}

/**
 * Decodes `GET /v1/client/allocation/ID/stats`, which sums up the allocation's tasks. A value is absent if Nomad does
 * not list it as measured by the driver.
 */
export function decodeUsage(value: unknown) {
  const usage = optionalObject(asObject(value, "stats"), "ResourceUsage");
  const [cpu, memory] = [
    measuredStatReader(optionalObject(usage, "CpuStats")),
    measuredStatReader(optionalObject(usage, "MemoryStats")),
  ];
  // A value near 2^64 is dropped, because it comes from a kernel counter that wrapped around.
  const toSafeInteger = (figure: number | undefined, factor = 1) =>
    figure === undefined || figure * factor > Number.MAX_SAFE_INTEGER ? undefined : Math.round(figure * factor);
  return omitUndefined({
    /** CPU use is given in millionths of a core. */
    cpuPpm: toSafeInteger(cpu("Percent"), 1e4),
    memoryBytes: toSafeInteger(memory("RSS") ?? memory("Usage")),
  });
}

function measuredStatReader(stats: JsonObject): (name: string) => number | undefined {
  const names = asArray(stats["Measured"] ?? [], "Measured");
  return (name) => {
    const figure = stats[name];
    return names.includes(name) && typeof figure === "number" && figure >= 0 ? figure : undefined;
  };
}
