/**
 * Decodes Nomad's JSON responses, and throws RecordError for malformed ones. api.ts names the result types. Times are in
 * milliseconds.
 *
 * Nomad accepts names and numbers that the sidecar's signed records cannot contain. decodeNodeAllocation(),
 * decodeUsage() and decodeNode() are the only places that sanitize and limit them.
 */
import * as json from "../../base/json/json-fields.js";
import { MAX_U32, sanitizeText, flag, RecordError } from "../../base/fields.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { hashJob } from "../../beacon/proofs/job-hash.js";
import { decodeEntries, ShapeError, type SkippedEntry, countInText } from "../json.js";
import { dynamicPortsOf } from "./dynamic-ports.js";
import { decodeJobMeta, reservedBandwidthKbit } from "./job-meta.js";
import { serverContactOf } from "./server-contact.js";

/** A list decoder calls this for each malformed entry that it skips. */
export type SkipHandler = (skipped: SkippedEntry) => void;

/** Nomad stores times as signed 64-bit integers. */
const MAX_TIME_NS = 2 ** 63;
const nanos = json.checked<number>(
  "a time",
  (value) => typeof value === "number" && value >= 0 && value <= MAX_TIME_NS,
);
/** JSON.parse rounds Unix nanoseconds, but by less than a microsecond. */
export const nanosAsMs = json.mapped(nanos, (ns) => Math.floor(ns / 1e6));

/** An RFC 3339 time. Null and Go's zero time, the year 1, count as absent. */
const dateAsMs = json.field((value) => {
  if (value === null || value === undefined) return undefined;
  const ms = Date.parse(json.text.read(value));
  if (Number.isNaN(ms) || ms > MAX_TIME_NS / 1e6) throw new RecordError("", "is not a time");
  return ms > 0 ? ms : undefined;
});

/** Metadata or attributes. Values that are not strings are dropped. */
export const stringMap = json.mapped(
  json.mapOf(json.anyValue),
  (all): ReadonlyMap<string, string> =>
    new Map([...all].filter((entry): entry is [string, string] => typeof entry[1] === "string")),
);

const objectOrEmpty = json.withDefault(json.anyObject, {});
export const taskGroups = json.property("TaskGroups", json.arrayOrEmpty(json.anyObject));

const isSchedulable = json.mapped(
  json.anyObject,
  ({ Status, SchedulingEligibility, Drain }) =>
    Status === "ready" && SchedulingEligibility === "eligible" && Drain !== true,
);

const agentSelf = json.object({
  aclEnabled: json.at("config", json.property("ACL.Enabled", flag)),
  clientConfig: json.at("config.Client", objectOrEmpty),
  stats: json.property("client", json.optional(json.anyObject)),
});
const clientStats = json.object({
  nodeId: json.at("node_id", json.text),
  /** The client's allocations in all namespaces, including dead ones that await garbage collection. */
  heldAllocations: json.at("num_allocations", countInText),
});

/**
 * Decodes `GET /v1/agent/self`, whose statistics are strings. An agent that is only a Nomad server has no
 * `stats.client`, and so no node ID.
 */
export function decodeSelf(value: unknown) {
  const { aclEnabled, clientConfig, stats } = agentSelf.read(value);
  if (stats === undefined) return { aclEnabled, isClient: false as const };
  return { aclEnabled, isClient: true as const, ...clientStats.read(stats), ...serverContactOf(stats, clientConfig) };
}

/** `GET /v1/acl/token/self`. A token without an expiry gets Infinity as `expiresAtMs`. */
export const aclToken = json.object({
  accessor: json.at("AccessorID", json.lenient(json.string)),
  secret: json.at("SecretID", json.anyValue),
  expiresAtMs: json.at(
    "ExpirationTime",
    json.field((time) => (typeof time === "string" ? Date.parse(time) : Infinity)),
  ),
});

/** Nomad fills these attributes from the metadata services of the cloud providers. */
export const ZONE_ATTRIBUTES = ["platform.aws.placement.availability-zone", "platform.gce.zone", "platform.azure.zone"];

const driverState = json.object({ detected: json.at("Detected", flag), healthy: json.at("Healthy", flag) });
const nodeAddress = json.object({
  hostNetwork: json.at("Alias", json.stringOrEmpty),
  address: json.at("Address", json.stringOrEmpty),
});
const firstDefaultAddress = json.mapped(
  json.arrayOrEmpty(json.property("Addresses", json.arrayOrEmpty(nodeAddress))),
  (networks) => networks.flat().find(({ hostNetwork }) => hostNetwork === "default")?.address,
);
const nomadNode = json.object({
  id: json.at("ID", json.text),
  name: json.at("Name", json.text),
  nodeClass: json.at("NodeClass", json.textOrAbsent),
  pool: json.at("NodePool", json.textOrAbsent),
  datacenter: json.at("Datacenter", json.textOrAbsent),
  /** The address that Nomad gives to new allocations, unless they name a host network. */
  allocationAddress: json.at("NodeResources.NodeNetworks", firstDefaultAddress),
  /** The status is `ready`, `down`, `initializing` or `disconnected`. */
  status: json.at("Status", json.text),
  drivers: json.at("Drivers", json.mapOf(driverState)),
  /** Nomad's fingerprinting sets these attributes, such as `unique.consul.name` and `unique.hostname`. */
  attributes: json.at("Attributes", stringMap),
  /** The node's operator sets this metadata. */
  meta: json.at("Meta", stringMap),
  eligible: json.at("", isSchedulable),
  /** Absent if the node was never drained. Its status is `draining`, `complete` or `canceled`. */
  lastDrain: json.at(
    "LastDrain",
    json.lenient(json.object({ status: json.at("Status", json.text), startedAt: json.at("StartedAt", json.text) })),
  ),
  /** The node's status last changed at this time, by the Nomad servers' clock and with a resolution of one second. */
  statusChangedAtMs: json.at(
    "StatusUpdatedAt",
    json.mapped(json.count, (seconds) => seconds * 1_000),
  ),
});

/** Decodes `GET /v1/node/ID`. */
export function decodeNode(value: unknown, index: string | undefined) {
  const node = nomadNode.read(value);
  const zone = node.meta.get("zone") ?? ZONE_ATTRIBUTES.map((name) => node.attributes.get(name)).find(Boolean);
  return { index: decodeIndexHeader(index), ...node, ...(zone !== undefined && { zone: sanitizeText(zone) }) };
}

/** Decodes `GET /v1/job/ID/evaluations`, and returns true if an evaluation is pending. */
export function decodeHasPendingEvaluation(value: unknown): boolean {
  return json.array(json.property("Status", json.text)).read(value).includes("pending");
}

export interface Resources {
  cpuMhz: number;
  memoryMb: number;
}

const resources = json.object({
  cpuMhz: json.at("Cpu.CpuShares", json.withDefault(json.count, 0)),
  memoryMb: json.at("Memory.MemoryMB", json.withDefault(json.count, 0)),
});
const nodeResources = json.object({
  id: json.at("ID", json.text),
  all: json.at("NodeResources", resources),
  reserved: json.at("ReservedResources", json.withDefault(resources, {})),
});

/**
 * Decodes `GET /v1/nodes?resources=true` into a map from node ID to the total resources that allocations can reserve.
 */
export function decodeCapacities(value: unknown, skip: SkipHandler) {
  const capacity = json.field((node): [string, Resources][] => {
    if (!isSchedulable.read(node)) return [];
    const { id, all, reserved } = nodeResources.read(node);
    return [[id, { cpuMhz: all.cpuMhz - reserved.cpuMhz, memoryMb: all.memoryMb - reserved.memoryMb }]];
  });
  return new Map(decodeEntries(value, capacity, skip).flat());
}

/** An entry of `GET /v1/jobs?meta=true`, with the bandwidth that the job reserves. */
export const bandwidthReservation = json.object({
  namespace: json.at("Namespace", json.text),
  jobId: json.at("ID", json.text),
  kbit: json.at("Meta", json.mapped(stringMap, reservedBandwidthKbit)),
});

const reservedPort = json.object({ HostIP: json.stringOrEmpty, Value: json.lenient(json.count) });
const allocationReservation = json.object({
  nodeId: json.at("NodeID", json.text),
  namespace: json.at("Namespace", json.text),
  jobId: json.at("JobID", json.text),
  tasks: json.at("AllocatedResources", json.property("Tasks", json.mapOf(resources))),
  ports: json.at("AllocatedResources.Shared.Ports", json.arrayOrEmpty(reservedPort)),
});

/** Decodes `GET /v1/allocations?resources=true` into the resources that each allocation reserves. */
export function decodeAllocationReservations(value: unknown, skip: SkipHandler) {
  return decodeEntries(value, allocationReservation, skip).map(({ tasks, ports, ...allocation }) => {
    const sum = (key: keyof Resources): number => [...tasks.values()].reduce((total, task) => total + task[key], 0);
    /** Host ports are bound to a loopback address only in a local development cluster. */
    const loopbackPorts = ports.flatMap(({ HostIP, Value }) => (HostIP.startsWith("127.") ? (Value ?? []) : []));
    return { cpuMhz: sum("cpuMhz"), memoryMb: sum("memoryMb"), loopbackPorts, ...allocation };
  });
}

const createTime = json.property("CreateTime", nanosAsMs);
const stopDelay = json.field((ns) => (typeof ns === "number" ? nanosAsMs.read(ns) : undefined));
/** Nomad 1.8 renamed the setting. */
const stopDelays = json.object({
  before18: json.at("StopAfterClientDisconnect", stopDelay),
  since18: json.at("Disconnect.StopOnClientAfter", stopDelay),
});

/**
 * Decodes `GET /v1/node/ID/allocations` into the delays after which a disconnected Nomad client stops its allocations.
 * Allocations without such a delay are ignored.
 */
export function decodeStopOnDisconnectDelays(value: unknown) {
  const stops = json
    .array(json.anyObject)
    .read(value)
    .flatMap((entry) => {
      const { before18, since18 } = stopDelays.read(findTaskGroup(entry["Job"] ?? {}, entry["TaskGroup"]));
      const stopMs = before18 ?? since18;
      return stopMs === undefined ? [] : [{ atMs: createTime.read(entry), stopMs }];
    });
  return omitUndefined({
    /**
     * The creation time, by the Nomad servers' clock, of the newest allocation that stops on a disconnect. Absent if
     * there is none.
     */
    newestAtMs: stops.length === 0 ? undefined : Math.max(...stops.map(({ atMs }) => atMs)),
    /** For each allocation, the delay between the client's disconnect and the allocation's stop. */
    timesMs: stops.map(({ stopMs }) => stopMs),
  });
}

const serverList = json.object({
  ServerRegion: json.anyValue,
  Members: json.array(json.object({ Status: json.anyValue, Tags: json.anyObject })),
});

/**
 * Decodes `GET /v1/agent/members`. That list also has servers of other regions and servers that left, which are
 * dropped.
 */
export function decodeServerVersions(value: unknown): string[] {
  const { ServerRegion, Members } = serverList.read(value);
  const own = Members.filter(({ Status, Tags }) => Status !== "left" && Tags["region"] === ServerRegion);
  return own.map(({ Tags }) => json.property("build", json.text).read(Tags));
}

export const constraintFields = {
  attribute: json.at("LTarget", json.stringOrEmpty),
  operator: json.at("Operand", json.stringOrEmpty),
  value: json.at("RTarget", json.stringOrEmpty),
};
const listedJobFields = {
  id: json.at("ID", json.text),
  name: json.at("Name", json.string),
  /** True if the job was stopped, and false if it runs or ended by itself. */
  stopped: json.at("Stop", flag),
  /** The job's modify index must be passed to register(), which uses it for a check-and-set. */
  modifyIndex: json.at("JobModifyIndex", json.count),
};
const groupSummary = json.object({
  Count: json.lenient(json.number),
  Tasks: json.arrayOrEmpty(json.property("Name", json.string)),
});
const wholeJob = json.object({
  ...listedJobFields,
  meta: json.at("Meta", stringMap),
  groups: json.at("TaskGroups", json.arrayOrEmpty(groupSummary)),
  constraints: json.at("Constraints", json.arrayOrEmpty(json.object(constraintFields))),
});

/** Decodes `GET /v1/job/ID`. */
export function decodeJob(value: unknown) {
  const { groups, constraints, ...job } = wholeJob.read(value);
  const pin = constraints.findLast(({ attribute, operator }) => attribute === "${node.unique.id}" && operator === "=");
  return {
    ...job,
    ...omitUndefined({
      /** The job's first task group should have this many allocations. */
      count: groups[0]?.Count,
      /** A constraint allows only the client with this ID. */
      pinnedNodeId: pin?.value,
    }),
    /** The task names in the order of the job specification. */
    tasks: groups.flatMap(({ Tasks }) => Tasks),
  };
}

/** Decodes `GET /v1/job/ID` and keeps the whole JSON, so that the job can be registered again. */
export function decodeJobDocument(value: unknown) {
  const job = decodeJob(value);
  const version = json.property("Version", json.count).read(value);
  return { job, version, document: { ...json.anyObject.read(value), ID: job.id } };
}

/** An entry of `GET /v1/jobs`. */
export const listedJob = json.object(listedJobFields);

const keys = json.mapped(objectOrEmpty, (counts) => Object.keys(counts));
const placementMetrics = json.object({ ConstraintFiltered: keys, DimensionExhausted: keys });
const plan = json.object({
  failedGroups: json.at("FailedTGAllocs", json.mapOf(placementMetrics)),
  answer: json.at("", json.anyObject),
});

/** Decodes `PUT /v1/job/ID/plan`, for one group or for all. `answer` is Nomad's complete response. */
export function decodePlan(value: unknown, group?: string) {
  const { failedGroups, answer } = plan.read(value);
  const failed = [...failedGroups].filter(([name]) => group === undefined || name === group);
  /** The reasons why a new allocation cannot be placed. Empty if the job would run. */
  const problems = failed.flatMap(([, { ConstraintFiltered, DimensionExhausted }]) => {
    // Our own constraint always excludes all other nodes.
    const filtered = ConstraintFiltered.filter((constraint) => !constraint.startsWith("${node.unique.id} "));
    const found = [...filtered, ...DimensionExhausted.map((dimension) => `${dimension} exhausted`)];
    return found.length > 0 ? found : ["no node can run the job"];
  });
  return { problems, answer };
}

/** Nomad gives 0 if there was no signal. */
const signalNumber = json.mapped(json.lenient(json.integer(0, 255)), (signal) => signal || undefined);

const anyEvent = json.object({
  /** Examples of types are `Received`, `Driver Failure` and `Started`. */
  type: json.at("Type", json.mapped(json.string, sanitizeText)),
  message: json.at("DisplayMessage", json.stringOrEmpty),
  /** The time stays in nanoseconds because it is used to order a task's events. */
  atNs: json.at("Time", nanos),
  /** The code is normalized to a signed 32-bit integer, because Windows reports the same bits as unsigned. */
  exitCode: json.at(
    "ExitCode",
    json.field((code) => (Number.isSafeInteger(code) ? Number(code) | 0 : undefined)),
  ),
  signal: json.at("Signal", signalNumber),
});

/** Nomad gives every event an exit code and a signal, but they are valid only for `Terminated`. */
export const taskEvent = json.mapped(anyEvent, (event) => {
  if (event.type === "Terminated") return event;
  const { exitCode: _, signal: __, ...withoutExit } = event;
  return withoutExit as typeof event;
});

export const taskState = json.object({
  /** The state is `pending`, `running` or `dead`. */
  state: json.at("State", json.text),
  failed: json.at("Failed", flag),
  restarts: json.at(
    "Restarts",
    json.mapped(json.count, (restarts) => Math.min(MAX_U32, restarts)),
  ),
  /** The time of the task's last start. Absent if the task never started. */
  startedAtMs: json.at("StartedAt", dateAsMs),
  /** Absent while the task runs. */
  finishedAtMs: json.at("FinishedAt", dateAsMs),
  /** Nomad keeps the task's last ten events, oldest first. */
  events: json.at("Events", json.arrayOrEmpty(taskEvent)),
});

const allocationFields = {
  id: json.at("ID", json.text),
  jobId: json.at("JobID", json.text),
  namespace: json.at("Namespace", json.text),
  nodeId: json.at("NodeID", json.text),
  nodeName: json.at("NodeName", json.string),
  taskGroup: json.at("TaskGroup", json.text),
  /** The allocation runs this version of its job. */
  jobVersion: json.at("JobVersion", json.count),
  clientStatus: json.at("ClientStatus", json.text),
  desiredStatus: json.at("DesiredStatus", json.text),
  createdAtMs: json.at("CreateTime", nanosAsMs),
  /** The allocation was last changed at this time, by its Nomad client or by a server. */
  modifiedAtMs: json.at("ModifyTime", nanosAsMs),
  /** Keyed by task name. It is empty until the client has reported the tasks' states. */
  tasks: json.at("TaskStates", json.mapOf(taskState)),
};
const jobAllocation = json.object(allocationFields);

/**
 * Decodes `GET /v1/job/ID/allocations`, newest first. A malformed entry fails the whole list, because a missing
 * allocation could cause the job to be started twice.
 */
export function decodeJobAllocations(value: unknown) {
  return json.array(jobAllocation).read(value).toSorted(newestFirst);
}

/** Decodes `GET /v1/allocations`, newest first. The list covers many jobs, so malformed entries are skipped. */
export function decodeAllocations(value: unknown, skip: SkipHandler) {
  return decodeEntries(value, jobAllocation, skip).sort(newestFirst);
}

function newestFirst(a: { createdAtMs: number }, b: { createdAtMs: number }): number {
  return b.createdAtMs - a.createdAtMs;
}

/**
 * The length and number of driver names are limited because the signed record of a workload's run stores them all in
 * one string.
 */
const MAX_DRIVER_NAME_LENGTH = 63;
const MAX_DRIVERS = 16;

const groupDrivers = json.property("Tasks", json.arrayOrEmpty(json.property("Driver", json.string)));
const nodeAllocation = json.object({
  job: json.at("Job", json.anyObject),
  ...allocationFields,
  modifyIndex: json.at("ModifyIndex", json.withDefault(json.count, 0)),
  jobVersion: json.at("Job.Version", json.count),
  meta: json.at("Job.Meta", stringMap),
  /** The allocation has an address of its own only in bridge mode, once its network is set up. */
  ownAddress: json.at("NetworkStatus.Address", json.textOrAbsent),
  /** Nomad 1.9 and newer report the second address of a dual-stack network. */
  ownAddress6: json.at("NetworkStatus.AddressIPv6", json.textOrAbsent),
});

/**
 * Decodes an allocation and sanitizes its names so that signed records can contain them. Sanitizing can change every
 * name except the ID, so use only the ID in further requests to Nomad. The result lacks the job, because a sidecar can
 * hold thousands of finished allocations.
 */
export function decodeNodeAllocation(entry: unknown) {
  const { job, meta, ...given } = nodeAllocation.read(entry);
  if (sanitizeText(given.id) !== given.id) throw new RecordError("ID", "is not an allocation ID");
  const group = findTaskGroup(job, given.taskGroup);
  const drivers = groupDrivers.read(group).map((name) => sanitizeText(name, MAX_DRIVER_NAME_LENGTH));
  return {
    /** The drivers of the allocation's tasks, sorted and without duplicates. */
    drivers: [...new Set(drivers)].sort().slice(0, MAX_DRIVERS),
    /** The endpoints are the allocation's host ports. */
    endpoints: decodePorts(entry).map(({ address, port }) => ({ address, port })),
    /** Empty unless the allocation runs. */
    dynamicPorts: given.clientStatus === "running" ? allocatedDynamicPorts(entry, group, given.ownAddress) : [],
    jobHash: hashJob(job),
    /** The spawn request, if IBRL placed the job. */
    source: decodeJobMeta(meta)?.source,
    reservedKbit: reservedBandwidthKbit(meta),
    network: decodeJobNetwork(job, given.taskGroup),
    ...given,
    jobId: sanitizeText(given.jobId),
    namespace: sanitizeText(given.namespace),
    taskGroup: sanitizeText(given.taskGroup),
    tasks: sanitizeTaskNames(given.tasks),
  };
}

/** `inner` is the port inside a bridge network, where the container answers even if the client forwards nothing. */
function allocatedDynamicPorts(entry: unknown, group: json.JsonObject, ownAddress: string | undefined) {
  const allocated = decodePorts(entry);
  return dynamicPortsOf(group).flatMap(({ label, ...traits }) => {
    const found = allocated.find((one) => one.label === label);
    if (found === undefined) return [];
    const { address, port } = found;
    const to = portNumber.read(sharedPorts.read(entry).find(({ Label }) => Label === label)?.["To"]);
    return {
      ...traits,
      address,
      port,
      inner: ownAddress === undefined ? undefined : { address: ownAddress, port: to ?? port },
    };
  });
}

const taskNetwork = json.object({
  driver: json.at("Driver", json.stringOrEmpty),
  networkMode: json.at("Config.network_mode", json.stringOrEmpty),
});
const groupNetwork = json.object({
  modes: json.at("Networks", json.arrayOrEmpty(json.property("Mode", json.textOrAbsent))),
  tasks: json.at("Tasks", json.arrayOrEmpty(taskNetwork)),
});

/** Decodes what only the traffic meter needs from an allocation's job. */
function decodeJobNetwork(job: json.JsonObject, taskGroup: string) {
  const { modes, tasks } = groupNetwork.read(findTaskGroup(job, taskGroup));
  return {
    /** The periodic or parameterized job of which the job is a run. */
    parentJob: sanitizeText(json.stringOrEmpty.read(job["ParentID"])) || undefined,
    /** The mode is `host`, `bridge`, `none` or `cni/NAME`. */
    mode: modes[0] ?? "host",
    tasks,
  };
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

function findTaskGroup(job: unknown, name: unknown): json.JsonObject {
  return taskGroups.read(job).find(({ Name }) => Name === name) ?? {};
}

/** This length fits the longest IPv6 address with an interface name. */
const MAX_ADDRESS_LENGTH = 64;

const sharedPorts = json.property("AllocatedResources.Shared.Ports", json.arrayOrEmpty(json.anyObject));
const portNumber = json.lenient(json.integer(1, 65_535));
const hostAddress = json.mapped(json.text, (address) => sanitizeText(address, MAX_ADDRESS_LENGTH));
const hostPort = json.object({
  label: json.at("Label", json.string),
  address: json.at("HostIP", hostAddress),
  port: json.at("Value", json.count),
});

/** Decodes the host ports of `GET /v1/allocation/ID`. A port without an IP address or a valid number is skipped. */
export function decodePorts(value: unknown) {
  return sharedPorts
    .read(value)
    .filter(({ HostIP, Value }) => HostIP !== "" && portNumber.read(Value) !== undefined)
    .map((port) => hostPort.read(port));
}

/**
 * Validates and returns the X-Nomad-Index header. Nomad sends 0 if the data was never written. That becomes 1, because
 * a query with index 0 would not block.
 */
export function decodeIndexHeader(header: string | undefined): string {
  if (header === undefined || !/^\d{1,20}$/.test(header)) throw new ShapeError("X-Nomad-Index is not an index");
  return header === "0" ? "1" : header;
}

const measuredNames = json.property("Measured", json.arrayOrEmpty(json.anyValue));
const measuredStats = json.mapped(objectOrEmpty, measuredStatReader);
const resourceUsage = json.object({
  cpu: json.at("ResourceUsage.CpuStats", measuredStats),
  memory: json.at("ResourceUsage.MemoryStats", measuredStats),
});

/**
 * Decodes `GET /v1/client/allocation/ID/stats`, which sums up the allocation's tasks. A value is absent if Nomad does
 * not list it as measured by the driver.
 */
export function decodeUsage(value: unknown) {
  const { cpu, memory } = resourceUsage.read(value);
  // A value near 2^64 is dropped, because it comes from a kernel counter that wrapped around.
  const toSafeInteger = (figure: number | undefined, factor = 1) =>
    figure === undefined || figure * factor > Number.MAX_SAFE_INTEGER ? undefined : Math.round(figure * factor);
  return omitUndefined({
    /** CPU use is given in millionths of a core. */
    cpuPpm: toSafeInteger(cpu("Percent"), 1e4),
    memoryBytes: toSafeInteger(memory("RSS") ?? memory("Usage")),
  });
}

function measuredStatReader(stats: json.JsonObject): (name: string) => number | undefined {
  const names = measuredNames.read(stats);
  return (name) => {
    const figure = stats[name];
    return names.includes(name) && typeof figure === "number" && figure >= 0 ? figure : undefined;
  };
}
