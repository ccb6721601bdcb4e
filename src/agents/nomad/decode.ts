/**
 * What we read of Nomad's JSON: each function says what its value has, and api.ts has the names of these types. Throws
 * ShapeError. Times are milliseconds.
 *
 * Nomad accepts names and numbers that no signed record can contain. What goes into a record is bounded here, and
 * nowhere else: decodeNodeAllocation(), decodeUsage() and a node's zone.
 */
import { MAX_U32, recordable } from "../../beacon/records/fields.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import {
  array,
  count,
  entries,
  finite,
  type Json,
  list,
  object,
  objects,
  part,
  ShapeError,
  type Skipped,
  string,
  text,
} from "../json.js";
import { promisedKbit } from "./job-meta.js";

/** Receives each entry that is left out of a list. */
export type Skip = (skipped: Skipped) => void;

/** Decodes a list of objects, without those that have the wrong shape. */
function each<T>(value: unknown, path: string, decode: (entry: Json) => T, skip: Skip): T[] {
  return entries(value, path, (entry) => decode(object(entry, `an entry of ${path}`)), skip);
}

/**
 * `GET /v1/agent/self`: the agent that answered. Its statistics are strings, and it has those of `client` only if it is
 * one. A server that is not a client runs nothing and has no node.
 */
export function decodeSelf(value: unknown) {
  const self = object(value, "self");
  const aclEnabled = part(object(self["config"], "config"), "ACL")["Enabled"] === true;
  const { client } = object(self["stats"], "stats");
  if (client === undefined) return { aclEnabled, isClient: false as const };
  const stats = object(client, "stats.client");
  const held = text(stats, "num_allocations");
  if (!/^\d{1,9}$/.test(held)) throw new ShapeError("num_allocations is not a count");
  return {
    aclEnabled,
    isClient: true as const,
    /** UUID of the node. */
    nodeId: text(stats, "node_id"),
    /** Allocations that the client still holds, of all namespaces, the dead and not yet collected included. */
    heldAllocations: Number(held),
  };
}

/** `GET /v1/acl/token/self`. */
export function decodeToken(value: unknown) {
  const { AccessorID, SecretID, ExpirationTime } = object(value, "token");
  const expiresAtMs = typeof ExpirationTime === "string" ? Date.parse(ExpirationTime) : Number.POSITIVE_INFINITY;
  return { accessor: typeof AccessorID === "string" ? AccessorID : undefined, secret: SecretID, expiresAtMs };
}

/** Nomad reads them from the clouds' metadata services. */
const ZONE_ATTRIBUTES = ["platform.aws.placement.availability-zone", "platform.gce.zone", "platform.azure.zone"];

/** `GET /v1/node/ID`. */
export function decodeNode(value: unknown, index: string | undefined) {
  const node = object(value, "node");
  const [attributes, meta] = [decodeMeta(node["Attributes"]), decodeMeta(node["Meta"])];
  const zone = meta.get("zone") ?? ZONE_ATTRIBUTES.map((name) => attributes.get(name)).find(Boolean);
  return {
    id: text(node, "ID"),
    name: text(node, "Name"),
    /** `ready`, `down`, `initializing`, `disconnected`. */
    status: text(node, "Status"),
    drivers: new Map(
      Object.entries(part(node, "Drivers")).map(([name, entry]) => {
        const { Detected, Healthy } = object(entry, "Drivers entry");
        return [name, { detected: Detected === true, healthy: Healthy === true }];
      }),
    ),
    /** As fingerprinted: `unique.consul.name`, `unique.hostname`, … */
    attributes,
    /** As its operator wrote it. */
    meta,
    ...(zone !== undefined && { zone: recordable(zone) }),
    eligible: isSchedulable(node),
    /** When its status last changed, by the servers' clock, to the second. */
    statusChangedAtMs: count(node, "StatusUpdatedAt") * 1_000,
    /** For a read that waits for the next change. */
    index: decodeIndexed(index),
  };
}

/**
 * `GET /v1/evaluations`, filtered to what waits: another status is a filter that Nomad did not apply. `blocked`: nothing
 * fits until capacity frees up. `pending`: waits for a scheduler.
 */
export function decodeWaitingEvaluations(value: unknown) {
  return objects(value, "evaluations").map((entry) => {
    const status = text(entry, "Status");
    if (status !== "blocked" && status !== "pending") throw new ShapeError("Status is not of an evaluation that waits");
    return { id: text(entry, "ID"), jobId: text(entry, "JobID"), status };
  });
}

/** `GET /v1/job/ID/evaluations`. */
export function decodeIsQueued(value: unknown): boolean {
  return objects(value, "evaluations").some((entry) => text(entry, "Status") === "pending");
}

/** Null means none. */
function decodeMeta(value: unknown): ReadonlyMap<string, string> {
  return new Map(
    Object.entries(object(value ?? {}, "Meta")).flatMap(([key, entry]) =>
      typeof entry === "string" ? [[key, entry] as const] : [],
    ),
  );
}

/** `GET /v1/nodes?resources=true`, by ID: what all allocations of a node together may reserve. */
export function decodeCapacities(value: unknown, skip: Skip) {
  const decode = (node: Json): [string, Resources][] => {
    if (!isSchedulable(node)) return [];
    const all = resourcesOf(node["NodeResources"], "NodeResources");
    const reserved = resourcesOf(node["ReservedResources"] ?? {}, "ReservedResources");
    return [[text(node, "ID"), { cpuMhz: all.cpuMhz - reserved.cpuMhz, memoryMb: all.memoryMb - reserved.memoryMb }]];
  };
  return new Map(each(value, "nodes", decode, skip).flat());
}

/** `GET /v1/jobs?meta=true`: what each job is promised, in kbit/s. */
export function decodePromises(value: unknown, skip: Skip) {
  const decode = (job: Json) => ({
    namespace: text(job, "Namespace"),
    jobId: text(job, "ID"),
    kbit: promisedKbit(decodeMeta(job["Meta"])),
  });
  return each(value, "jobs", decode, skip);
}

/** `GET /v1/allocations?resources=true`. */
export function decodeReservedWork(value: unknown, skip: Skip) {
  const decode = (entry: Json) => {
    const resources = object(entry["AllocatedResources"], "AllocatedResources");
    const ports = list(part(resources, "Shared"), "Ports");
    const tasks = Object.values(part(resources, "Tasks")).map((task) => resourcesOf(task, "Tasks entry"));
    const sum = (key: keyof Resources): number => tasks.reduce((total, task) => total + task[key], 0);
    return {
      nodeId: text(entry, "NodeID"),
      namespace: text(entry, "Namespace"),
      jobId: text(entry, "JobID"),
      cpuMhz: sum("cpuMhz"),
      memoryMb: sum("memoryMb"),
      /** Its host ports on a loopback address, which only a local cluster has. */
      loopbackPorts: ports.flatMap((port) =>
        typeof port["HostIP"] === "string" && port["HostIP"].startsWith("127.") ? [count(port, "Value")] : [],
      ),
    };
  };
  return each(value, "allocations", decode, skip);
}

export interface Resources {
  cpuMhz: number;
  memoryMb: number;
}

function resourcesOf(value: unknown, path: string): Resources {
  const resources = object(value, path);
  return {
    cpuMhz: count({ CpuShares: 0, ...part(resources, "Cpu") }, "CpuShares"),
    memoryMb: count({ MemoryMB: 0, ...part(resources, "Memory") }, "MemoryMB"),
  };
}

/** `GET /v1/node/ID/allocations`: those that the client stops by itself if it loses the servers. */
export function decodeStopsOnClient(value: unknown) {
  const stops = objects(value, "allocations").flatMap((entry) => {
    const group = list(part(entry, "Job"), "TaskGroups").find(({ Name }) => Name === entry["TaskGroup"]) ?? {};
    // The first is its name before Nomad 1.8.
    const stopNs = group["StopAfterClientDisconnect"] ?? part(group, "Disconnect")["StopOnClientAfter"];
    return typeof stopNs === "number"
      ? [{ atMs: timeMs(entry, "CreateTime"), stopMs: timeMs({ stopNs }, "stopNs") }]
      : [];
  });
  return omitUndefined({
    /** When the newest was made, by the servers' clock. Absent if there are none. */
    newestAtMs: stops.length === 0 ? undefined : Math.max(...stops.map(({ atMs }) => atMs)),
    /** After how long each is stopped. */
    timesMs: stops.map(({ stopMs }) => stopMs),
  });
}

/** `GET /v1/agent/members`, which has the servers of all regions, and for a while those that left. */
export function decodeServerVersions(value: unknown): string[] {
  const { ServerRegion, Members } = object(value, "members");
  return objects(Members, "Members")
    .map(({ Status, Tags }) => ({ status: Status, tags: object(Tags, "Tags") }))
    .filter(({ status, tags }) => status !== "left" && tags["region"] === ServerRegion)
    .map(({ tags }) => text(tags, "build"));
}

function isSchedulable(node: Json): boolean {
  return node["Status"] === "ready" && node["SchedulingEligibility"] === "eligible" && node["Drain"] !== true;
}

/** `GET /v1/job/ID`. */
export function decodeJob(value: unknown) {
  const job = object(value, "job");
  return {
    ...decodeListedJob(job),
    meta: decodeMeta(job["Meta"]),
    /** Names, in the job's order. */
    tasks: list(job, "TaskGroups").flatMap((group) => list(group, "Tasks").map((task) => string(task, "Name"))),
  };
}

/** `GET /v1/job/ID`, to be written again. */
export function decodeDocument(value: unknown) {
  const document = object(value, "job");
  return {
    job: decodeJob(document),
    version: count(document, "Version"),
    document: { ...document, ID: text(document, "ID") },
  };
}

/** `GET /v1/jobs`. */
export function decodeJobs(value: unknown, skip: Skip) {
  return each(value, "jobs", decodeListedJob, skip);
}

export function decodeListedJob(job: Json) {
  return {
    id: text(job, "ID"),
    name: string(job, "Name"),
    /** It was stopped. False if it ended by itself. */
    stopped: job["Stop"] === true,
    /** For `register`. */
    modifyIndex: count(job, "JobModifyIndex"),
  };
}

/** `PUT /v1/job/ID/plan`. */
export function decodePlan(value: unknown) {
  /** Nomad's, whole. */
  const answer = object(value, "plan");
  /** Why a new allocation cannot be placed, in words. Empty if the job would run. */
  const problems = objects(Object.values(part(answer, "FailedTGAllocs")), "FailedTGAllocs").flatMap(problemsOf);
  return { problems, answer };
}

/** Which constraint left out how many nodes, and which resource was used up on how many. */
function problemsOf(metric: Json): string[] {
  const filtered = Object.entries(part(metric, "ConstraintFiltered"))
    .filter(([constraint]) => !constraint.startsWith("${node.unique.id} ")) // ours: it leaves out all other nodes
    .map(([constraint]) => constraint);
  const exhausted = Object.keys(part(metric, "DimensionExhausted")).map((dimension) => `${dimension} exhausted`);
  const found = [...filtered, ...exhausted];
  return found.length > 0 ? found : ["no node takes it"];
}

/** `PUT /v1/jobs`. */
export function decodeRegistered(value: unknown): number {
  return count(object(value, "registration"), "JobModifyIndex");
}

/**
 * `GET /v1/job/ID/allocations`. Newest first. The list is complete or an error: without one of its allocations, the job
 * could be started a second time.
 */
export function decodeJobAllocations(value: unknown) {
  return objects(value, "allocations").map(decodeJobAllocation).sort(newestFirst);
}

/** `GET /v1/allocations`, which has those of many jobs. Newest first. */
export function decodeAllocations(value: unknown, skip: Skip) {
  return each(value, "allocations", decodeJobAllocation, skip).sort(newestFirst);
}

function newestFirst(a: { createdAtMs: number }, b: { createdAtMs: number }): number {
  return b.createdAtMs - a.createdAtMs;
}

export function decodeJobAllocation(entry: Json) {
  return {
    id: text(entry, "ID"),
    jobId: text(entry, "JobID"),
    namespace: text(entry, "Namespace"),
    nodeId: text(entry, "NodeID"),
    nodeName: string(entry, "NodeName"),
    taskGroup: text(entry, "TaskGroup"),
    /** The version of the job that it runs. */
    jobVersion: count(entry, "JobVersion"),
    clientStatus: text(entry, "ClientStatus"),
    desiredStatus: text(entry, "DesiredStatus"),
    createdAtMs: timeMs(entry, "CreateTime"),
    /** When its client or a server last changed it. */
    modifiedAtMs: timeMs(entry, "ModifyTime"),
    /** By name, in no order. Empty until its client has reported. */
    tasks: new Map(Object.entries(part(entry, "TaskStates")).map(([name, state]) => [name, decodeTask(state)])),
  };
}

/** A run record has the names of an allocation's drivers in one text. */
const MAX_DRIVER = 63;
const MAX_DRIVERS = 16;

/** `GET /v1/node/ID/allocations`, which has whole jobs. */
export function decodeNodeAllocations(value: unknown, skip: Skip) {
  return each(value, "allocations", decodeNodeAllocation, skip);
}

/** Its names are as a record can contain them. Only its ID can be used to ask Nomad for more. */
export function decodeNodeAllocation(entry: Json) {
  const job = object(entry["Job"], "Job");
  const own = part(entry, "NetworkStatus")["Address"];
  const given = decodeJobAllocation({ ...entry, JobVersion: job["Version"] });
  if (recordable(given.id) !== given.id) throw new ShapeError("ID is not an allocation ID");
  const drivers = tasksOf(job, given.taskGroup).map((task) => recordable(string(task, "Driver"), MAX_DRIVER));
  return {
    ...given,
    jobId: recordable(given.jobId),
    namespace: recordable(given.namespace),
    taskGroup: recordable(given.taskGroup),
    tasks: withRecordableNames(given.tasks),
    /** Nomad's own document. */
    job,
    /** Of its tasks, sorted and unique. */
    drivers: [...new Set(drivers)].sort().slice(0, MAX_DRIVERS),
    /** Of the job. */
    meta: decodeMeta(job["Meta"]),
    /** Its host ports. */
    endpoints: decodePorts(entry).map(({ address, port }) => ({ address, port })),
    /** Of a network of its own (bridge mode), once it has one. */
    ...(typeof own === "string" && own !== "" && { ownAddress: own }),
  };
}

/** If a changed name is that of another task too, it gets a number. */
function withRecordableNames<T>(tasks: ReadonlyMap<string, T>): Map<string, T> {
  const named = new Map<string, T>();
  for (const [given, task] of tasks) {
    let name = recordable(given);
    for (let number = 2; name !== given && (named.has(name) || tasks.has(name)); number += 1)
      name = recordable(`${number}:${given}`);
    named.set(name, task);
  }
  return named;
}

function tasksOf(job: Json, taskGroup: unknown): Json[] {
  const group = list(job, "TaskGroups").find(({ Name }) => Name === taskGroup);
  return list(group ?? {}, "Tasks");
}

export function decodeTask(value: unknown) {
  const task = object(value, "task state");
  return omitUndefined({
    /** `pending`, `running`, `dead`. */
    state: text(task, "State"),
    failed: task["Failed"] === true,
    restarts: Math.min(MAX_U32, count(task, "Restarts")),
    /** Of its last start; absent if it never started. */
    startedAtMs: dateMs(task, "StartedAt"),
    /** Absent while it runs. */
    finishedAtMs: dateMs(task, "FinishedAt"),
    /** The last ten, oldest first. */
    events: list(task, "Events").map(decodeEvent),
  });
}

const MAX_SIGNAL = 255;

/** Every event has an exit code and a signal in Nomad's JSON; they mean something only if a task ended. */
export function decodeEvent(entry: Json) {
  const { DisplayMessage, ExitCode, Signal } = entry;
  /** `Received`, `Driver Failure`, `Started`, … */
  const type = recordable(string(entry, "Type"));
  const hasEnded = type === "Terminated";
  return omitUndefined({
    type,
    message: typeof DisplayMessage === "string" ? DisplayMessage : "",
    /** As exact as a double holds it: it orders the events of a task. */
    atNs: timeNs(entry, "Time"),
    /** A signed 32-bit integer. Windows reports the same bits without a sign. */
    exitCode: hasEnded && Number.isSafeInteger(ExitCode) ? (ExitCode as number) | 0 : undefined,
    signal: hasEnded && isWithin(Signal, 1, MAX_SIGNAL) ? Signal : undefined,
  });
}

/** The longest IPv6 address, with the name of an interface. */
const MAX_ADDRESS = 64;

/** The host ports of `GET /v1/allocation/ID`, with bare addresses. One that cannot be reached is left out. */
export function decodePorts(value: unknown) {
  const shared = part(part(object(value, "allocation"), "AllocatedResources"), "Shared");
  return list(shared, "Ports").flatMap((port) =>
    port["HostIP"] === "" || !isWithin(port["Value"], 1, 65_535)
      ? []
      : [{ label: string(port, "Label"), address: recordable(text(port, "HostIP"), MAX_ADDRESS), port: port["Value"] }],
  );
}

/** The X-Nomad-Index of an answer. Of a table that was never written it is 0, with which a query would not wait. */
export function decodeIndexed(header: string | undefined): string {
  if (header === undefined || !/^\d{1,20}$/.test(header)) throw new ShapeError("X-Nomad-Index is not an index");
  return header === "0" ? "1" : header;
}

/** From Unix nanoseconds: beyond 2^53 JSON.parse rounds them by less than a microsecond. */
function timeMs(from: Json, name: string): number {
  return Math.floor(timeNs(from, name) / 1e6);
}

/** Nomad keeps times in 64 bits with a sign. */
const MAX_NS = 2 ** 63;

function timeNs(from: Json, name: string): number {
  const value = finite(from, name);
  if (value < 0 || value > MAX_NS) throw new ShapeError(`${name} is not a time`);
  return value;
}

function isWithin(value: unknown, min: number, max: number): value is number {
  return typeof value === "number" && Number.isInteger(value) && value >= min && value <= max;
}

/** RFC 3339; null, or the year 1, is no time. */
function dateMs(from: Json, name: string): number | undefined {
  if (from[name] === null || from[name] === undefined) return undefined;
  const ms = Date.parse(text(from, name));
  if (Number.isNaN(ms) || ms > MAX_NS / 1e6) throw new ShapeError(`${name} is not a time`);
  return ms > 0 ? ms : undefined;
}

/**
 * `GET /v1/client/allocation/ID/stats`, over the allocation's tasks. A figure counts only if Nomad lists it as measured,
 * and is absent if its driver does not measure it.
 */
export function decodeUsage(value: unknown) {
  const usage = part(object(value, "stats"), "ResourceUsage");
  const [cpu, memory] = [measured(part(usage, "CpuStats")), measured(part(usage, "MemoryStats"))];
  // A counter of the kernel that wraps around gives a figure near 2^64.
  const whole = (figure: number | undefined, factor = 1) =>
    figure === undefined || figure * factor > Number.MAX_SAFE_INTEGER ? undefined : Math.round(figure * factor);
  return omitUndefined({
    /** Millionths of a core. */
    cpuPpm: whole(cpu("Percent"), 1e4),
    memoryBytes: whole(memory("RSS") ?? memory("Usage")),
  });
}

function measured(stats: Json): (name: string) => number | undefined {
  const names = array(stats["Measured"] ?? [], "Measured");
  return (name) => {
    const figure = stats[name];
    return names.includes(name) && typeof figure === "number" && figure >= 0 ? figure : undefined;
  };
}
