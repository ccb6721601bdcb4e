/** Writes the model's clients, jobs and allocations as the documents of Nomad's HTTP API. */
import { rankAffinities } from "../../../src/features/steering/ranks/blocks.js";
import { NOW_MS } from "../records.js";
import { type Allocation, MIGRATE } from "./allocation.js";
import { type ModelClient, type ModelJob, type ModelNomad, POLICY, UPDATE_DEADLINE_MS } from "./model-nomad.js";

export const GROUP = "web";
export const CHECK_NAME = "ready";
const NS_PER_MS = 1e6;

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
    ModifyIndex: client.modifyIndex,
  };
}

export function clientJson(client: ModelClient) {
  const { index, meta, isDraining, lastDrainAtMs, eligibilityEvents } = client;
  const drain = { StartedAt: timestamp(lastDrainAtMs), Status: isDraining ? "draining" : "complete" };
  return {
    Attributes: { "unique.consul.name": `node-${index + 1}`, "consul.datacenter": "dc1" },
    Meta: Object.fromEntries(meta),
    Drivers: {},
    StatusUpdatedAt: Math.floor(NOW_MS / 1_000),
    LastDrain: lastDrainAtMs === undefined ? null : drain,
    Events: eligibilityEvents.slice(-10).map((event) => ({
      Message: `Node marked as ${event.isEligible ? "eligible" : "ineligible"} for scheduling`,
      CreateIndex: event.index,
      Timestamp: timestamp(event.atMs),
    })),
    ...listedClientJson(client),
  };
}

export function listedJobJson({ spec, version }: ModelJob) {
  return {
    JobModifyIndex: version + 1,
    ID: spec.id,
    Name: spec.id,
    Namespace: spec.namespace,
    Type: "service",
    Status: "running",
    Stop: false,
    Meta: {
      ...(spec.followsRanks && { ibrl_follow_ranks: "true" }),
      ...(spec.leavesBadHosts && { ibrl_leave_bad_hosts: "true" }),
    },
  };
}

/** A Consul service belongs to the main task, and a Nomad service to the group. */
export function jobJson(job: ModelJob) {
  const { spec, count, version } = job;
  const check = { Name: CHECK_NAME, Type: "http", OnUpdate: "require_healthy" };
  const servicesIn = (Provider: string) =>
    spec.checks === Provider ? [{ Name: spec.id, Provider, OnUpdate: "require_healthy", Checks: [check] }] : null;
  const task = (Name: string, Lifecycle: object | null, Services: object | null = null) => ({
    Name,
    Driver: "exec",
    Config: { command: Name },
    Lifecycle,
    Services,
  });
  const otherTasks = [
    task("proxy", { Hook: "prestart", Sidecar: true }),
    task("prepare", { Hook: "prestart", Sidecar: false }),
    task("clean", { Hook: "poststop", Sidecar: false }),
  ];
  const strategy = (minHealthyTimeMs: number, deadlineMs: number) => ({
    MaxParallel: 1,
    HealthCheck: "checks",
    MinHealthyTime: minHealthyTimeMs * NS_PER_MS,
    HealthyDeadline: deadlineMs * NS_PER_MS,
  });
  const group = {
    Name: GROUP,
    Count: count,
    Meta: spec.minHealthy === undefined ? null : { ibrl_min_healthy: String(spec.minHealthy) },
    Affinities: rankAffinities(POLICY),
    Constraints: spec.hasDistinctHosts ? [{ LTarget: "", Operand: "distinct_hosts", RTarget: "true" }] : null,
    Update: strategy(spec.minHealthyTimeMs, UPDATE_DEADLINE_MS),
    Migrate: strategy(MIGRATE.minHealthyTimeMs, MIGRATE.healthyDeadlineMs),
    Services: servicesIn("nomad"),
    Tasks: [task("main", null, servicesIn("consul")), ...(spec.hasOtherTasks ? otherTasks : [])],
  };
  return { Version: version, Datacenters: ["*"], NodePool: "default", TaskGroups: [group], ...listedJobJson(job) };
}

/** Returns an entry of a list of allocations. */
export function allocationJson(allocation: Allocation, nomad: ModelNomad, hasTaskStates: boolean) {
  const { placed, isMarkedHealthy } = allocation;
  return {
    ID: placed.id,
    Name: `${placed.job.id}.${GROUP}[${placed.index}]`,
    Namespace: placed.job.namespace,
    JobID: placed.job.id,
    JobType: "service",
    JobVersion: allocation.version,
    TaskGroup: GROUP,
    NodeID: nomad.clients[placed.client]?.id,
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

function taskStatesJson({ placed, mainTask, isLive, status, failedAtMs, modifiedAtMs }: Allocation) {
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
  };
  if (!placed.job.hasOtherTasks) return { main };
  const { createdAtMs } = placed;
  return { main, proxy: state("running", createdAtMs), prepare: state("dead", createdAtMs), clean: state("pending") };
}

export function nomadChecksJson(allocation: Allocation, nowMs: number) {
  const { id, job } = allocation.placed;
  if (job.checks !== "nomad" || !allocation.isLive) return {};
  const Status = allocation.passesCheck(nowMs) ? "success" : "failure";
  return { [id]: { ID: id, Check: CHECK_NAME, Service: job.id, Mode: "healthiness", Status } };
}
