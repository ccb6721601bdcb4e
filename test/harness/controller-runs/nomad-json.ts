/** Writes the model's clients, jobs and allocations as the documents of Nomad's HTTP API. */
import { rankBlocksJson } from "../../../src/features/steering/ranks/blocks.js";
import { NOW_MS } from "../records.js";
import { type Allocation, MIGRATE } from "./allocation.js";
import type { GroupSpec, JobSpec } from "./generate.js";
import { type ModelClient, type ModelGroup, type ModelNomad, POLICY, UPDATE_DEADLINE_MS } from "./model-nomad.js";
import { CHECK_NAME } from "./registry.js";

const NS_PER_MS = 1e6;
/** Without marks, a group with services follows only with a delay. This one is shorter than a step of the model. */
const SHUTDOWN_DELAY_MS = 1;

const timestamp = (atMs = -Infinity) => (atMs === -Infinity ? null : new Date(NOW_MS + atMs).toISOString());

/** A client's name differs from the name of its Consul node, which Nomad allows. */
const clientName = (index: number) => `client-${index + 1}`;

export function listedClientJson(client: ModelClient) {
  return {
    ID: client.id,
    Name: clientName(client.index),
    Datacenter: "dc1",
    NodePool: "default",
    NodeClass: "",
    Status: client.isDown ? "down" : "ready",
    SchedulingEligibility: client.isEligible ? "eligible" : "ineligible",
    Drain: client.isDraining,
    LastDrain:
      client.lastDrainAtMs === undefined
        ? null
        : { StartedAt: timestamp(client.lastDrainAtMs), Status: client.isDraining ? "draining" : "complete" },
    CreateIndex: client.createIndex,
    ModifyIndex: client.modifyIndex,
  };
}

export function clientJson(client: ModelClient) {
  const { index, meta, eligibilityEvents } = client;
  return {
    Attributes: {
      "unique.consul.name": `node-${index + 1}`,
      "consul.datacenter": "dc1",
      "cpu.arch": "amd64",
      "plugins.host_volume.mkdir.version": "0.0.1",
    },
    Meta: Object.fromEntries(meta),
    Drivers: { exec: { Detected: true, Healthy: true } },
    StatusUpdatedAt: Math.floor(NOW_MS / 1_000),
    Events: eligibilityEvents.slice(-10).map((event) => ({
      Message: `Node marked as ${event.isEligible ? "eligible" : "ineligible"} for scheduling`,
      CreateIndex: event.index,
      Timestamp: timestamp(event.atMs),
    })),
    ...listedClientJson(client),
  };
}

export function listedJobJson(spec: JobSpec, nomad: ModelNomad) {
  return {
    JobModifyIndex: versionOf(spec, nomad) + 1,
    ID: spec.id,
    Name: spec.id,
    Namespace: spec.namespace,
    Type: "service",
    ParentID: "",
    Status: "running",
    Stop: false,
    Meta: {
      ...(spec.followsRanks && { ibrl_follow_ranks: "true" }),
      ...(spec.rebalances && !spec.isSelected && { ibrl_rebalance: "true" }),
      ...(spec.leavesBadHosts && { ibrl_leave_bad_hosts: "true" }),
    },
  };
}

function versionOf(job: JobSpec, nomad: ModelNomad): number {
  return nomad.groupsOf(job)[0]?.version ?? 0;
}

export function jobJson(job: JobSpec, nomad: ModelNomad) {
  const TaskGroups = nomad.groupsOf(job).map(groupJson);
  return {
    Version: versionOf(job, nomad),
    Datacenters: ["*"],
    NodePool: "default",
    TaskGroups,
    ...listedJobJson(job, nomad),
  };
}

function servicesJson({ name, checks, onUpdate, hasProxy }: GroupSpec) {
  if (checks === "none" && !hasProxy) return null;
  const service = {
    Name: name,
    Provider: checks === "nomad" ? "nomad" : "consul",
    OnUpdate: "require_healthy",
    Connect: hasProxy ? { SidecarService: {} } : null,
    Checks: checks === "none" ? null : [{ Name: CHECK_NAME, Type: "http", OnUpdate: onUpdate }],
  };
  return [service];
}

/** Returns the tasks besides the main one, each with its state in a live allocation. */
function otherTasksOf({ hasOtherTasks, hasProxy, serviceIn }: GroupSpec) {
  const short = (Hook: string, state: string) => ({ name: Hook, lifecycle: { Hook, Sidecar: false }, state });
  const proxy = { name: "proxy", lifecycle: { Hook: "prestart", Sidecar: true }, state: "running" };
  return [
    ...(serviceIn === "poststart" ? [{ name: "first", lifecycle: null, state: "running" }] : []),
    ...(hasOtherTasks || hasProxy ? [proxy] : []),
    ...(hasOtherTasks ? [short("prestart", "dead"), short("poststart", "dead"), short("poststop", "pending")] : []),
  ];
}

function blocksJson({ hasGuard, hasSpread = false, hasNoPolicy, ownSpread }: GroupSpec) {
  const Attribute = ownSpread === "zone" ? "${meta.zone}" : "${node.unique.id}";
  if (hasNoPolicy) return { Spreads: ownSpread && [{ Attribute, Weight: 100 }] };
  const { affinities, spreads } = rankBlocksJson(POLICY, { spread: hasSpread });
  return { Affinities: affinities, Spreads: hasGuard ? spreads : null };
}

function groupJson({ spec, count }: ModelGroup) {
  const task = (Name: string, Lifecycle: object | null, Services: object | null = null) => ({
    Name,
    Driver: "exec",
    Config: { command: Name },
    Lifecycle,
    Services,
    ShutdownDelay: (spec.shutdownDelayMs ?? SHUTDOWN_DELAY_MS) * NS_PER_MS,
  });
  const hook = spec.serviceIn === "poststart" ? { Hook: "poststart", Sidecar: false } : null;
  const strategy = (minHealthyTimeMs: number, deadlineMs: number) => ({
    MaxParallel: 1,
    HealthCheck: "checks",
    MinHealthyTime: minHealthyTimeMs * NS_PER_MS,
    HealthyDeadline: deadlineMs * NS_PER_MS,
  });
  return {
    Name: spec.name,
    Count: count,
    Meta: spec.minHealthy === undefined ? null : { ibrl_min_healthy: String(spec.minHealthy) },
    ...blocksJson(spec),
    Constraints: spec.hasDistinctHosts ? [{ LTarget: "", Operand: "distinct_hosts", RTarget: "true" }] : null,
    Update: strategy(spec.minHealthyTimeMs, UPDATE_DEADLINE_MS),
    Migrate: strategy(MIGRATE.minHealthyTimeMs, MIGRATE.healthyDeadlineMs),
    Services: spec.serviceIn === "group" ? servicesJson(spec) : null,
    Tasks: [
      task("main", hook, spec.serviceIn === "group" ? null : servicesJson(spec)),
      ...otherTasksOf(spec).map(({ name, lifecycle }) => task(name, lifecycle)),
    ],
  };
}

/** Returns an entry of a list of allocations. */
export function allocationJson(allocation: Allocation, nomad: ModelNomad, hasTaskStates: boolean) {
  const { placed, isMarkedHealthy } = allocation;
  return {
    ID: placed.id,
    Name: `${placed.group.job.id}.${placed.group.name}[${placed.index}]`,
    Namespace: placed.group.job.namespace,
    JobID: placed.group.job.id,
    JobType: "service",
    JobVersion: allocation.version,
    TaskGroup: placed.group.name,
    NodeID: placed.clientId,
    NodeName: clientName(placed.client),
    DesiredStatus: allocation.isStopped ? "stop" : "run",
    DesiredTransition: { Migrate: null },
    ClientStatus: allocation.status,
    DeploymentStatus: isMarkedHealthy === undefined ? null : { Healthy: isMarkedHealthy, Canary: false },
    NextAllocation: allocation.next?.placed.id ?? "",
    TaskStates: hasTaskStates ? taskStatesJson(allocation) : null,
    CreateIndex: nomad.allocations.indexOf(allocation) + 1,
    CreateTime: (NOW_MS + placed.createdAtMs) * NS_PER_MS,
    ModifyTime: (NOW_MS + allocation.modifiedAtMs) * NS_PER_MS,
  };
}

function taskStatesJson({ placed, mainTask, events, isLive, status, failedAtMs, modifiedAtMs }: Allocation) {
  const hasStarted = mainTask.startedAtMs > -Infinity;
  if (isLive && !hasStarted) return null;
  const state = (whileLive: string, startedAtMs?: number) => ({
    State: isLive ? whileLive : "dead",
    Failed: false,
    Restarts: 0,
    LastRestart: null,
    StartedAt: hasStarted ? timestamp(startedAtMs) : null,
    FinishedAt: isLive ? null : timestamp(failedAtMs ?? modifiedAtMs),
    Events: [],
  });
  const main = {
    ...state(mainTask.isRunning ? "running" : "pending", mainTask.startedAtMs),
    Failed: status === "failed",
    Restarts: mainTask.restarts,
    LastRestart: timestamp(mainTask.exitedAtMs),
    Events: events.map(({ type, message, atMs }) => ({
      Type: type,
      DisplayMessage: message,
      Time: (NOW_MS + atMs) * NS_PER_MS,
    })),
  };
  const others = otherTasksOf(placed.group).map((task) => [task.name, state(task.state, placed.createdAtMs)] as const);
  return { main, ...Object.fromEntries(others) };
}

export function nomadChecksJson(allocation: Allocation, nowMs: number) {
  const { id, group } = allocation.placed;
  if (group.checks !== "nomad" || !allocation.isLive) return {};
  const Status = allocation.passesCheck(nowMs) ? "success" : "failure";
  const Mode = group.onUpdate === "ignore" ? "readiness" : "healthiness";
  return { [id]: { ID: id, Check: CHECK_NAME, Service: group.name, Mode, Status } };
}
