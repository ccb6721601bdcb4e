/** Decodes what a job and its allocations say about health: the declared services, the tasks' states and check results. */
import * as json from "../../../base/json/json-fields.js";
import { flag } from "../../../base/fields.js";
import { taskState } from "../decode.js";

export interface DeclaredCheck {
  /** The name before Nomad has filled in variables such as `${NOMAD_JOB_NAME}`. */
  name: string;
  /** `require_healthy`, `ignore_warnings` or `ignore`. An empty value means the first. */
  onUpdate: string;
  /** A key that is equal for the checks that Nomad's own registry runs as one. */
  identity: string;
}

export interface DeclaredService {
  name: string;
  provider: "consul" | "nomad";
  /** True if Nomad also registers a Connect proxy for the service. */
  hasProxy: boolean;
  checks: readonly DeclaredCheck[];
}

export interface DeclaredTask {
  name: string;
  /** True for a `poststart` task without `sidecar`, which can be a short script or a server. */
  mayFinish: boolean;
  services: readonly DeclaredService[];
}

/** Says what a task group requires of a healthy allocation. */
export interface HealthRules {
  /** The group's tasks, without those that only prepare or clean up. */
  tasks: readonly DeclaredTask[];
  /** The services outside the tasks. */
  services: readonly DeclaredService[];
  /** True if the group has several allocations and services, but no check. A Connect proxy checks only itself. */
  isUnchecked: boolean;
  /** How long a task must have run because no check shows when it begins to listen, or else 0. */
  uncheckedWaitMs: number;
  minHealthyMs: number;
  healthyDeadlineMs: number;
  /** The sum of all delays and kill timeouts, because Nomad stops some tasks only after others. */
  maxShutdownMs: number;
}

/** Without a check, nothing shows when a server begins to listen, so its task must have run for this long. */
const UNCHECKED_WAIT_MS = 120_000;

/** The inputs of NomadCheckID in Nomad's nomad/structs/checks.go, which include neither the service nor its port. */
const CHECK_ID_FIELDS = [
  "TaskName",
  "Name",
  "Type",
  "PortLabel",
  "OnUpdate",
  "AddressMode",
  "Interval",
  "Timeout",
  "Protocol",
  "Path",
  "Method",
];

const name = json.at("Name", json.stringOrEmpty);
const onUpdate = json.at("OnUpdate", json.stringOrEmpty);
const checkIdentity = json.mapped(json.anyObject, (check) => JSON.stringify(CHECK_ID_FIELDS.map((key) => check[key])));
const service = json.mapped(
  json.object({
    name,
    isInNomad: json.at("Provider", json.equals("nomad")),
    hasProxy: json.at("Connect.SidecarService", json.field(Boolean)),
    onUpdate,
    checks: json.at("Checks", json.arrayOrEmpty(json.object({ name, onUpdate, identity: json.at("", checkIdentity) }))),
  }),
  (one): DeclaredService => ({
    name: one.name,
    provider: one.isInNomad ? "nomad" : "consul",
    hasProxy: one.hasProxy,
    checks: one.checks.map((check) => ({ ...check, onUpdate: check.onUpdate || one.onUpdate })),
  }),
);
const services = json.at("Services", json.arrayOrEmpty(service));
const durationMs = json.mapped(json.withDefault(json.number, 0), (nanoseconds) => nanoseconds / 1e6);
const shutdownDelayMs = json.at("ShutdownDelay", durationMs);
const ports = json.arrayOrEmpty(json.anyObject);
const hasPort = json.mapped(json.arrayOrEmpty(json.object({ DynamicPorts: ports, ReservedPorts: ports })), (networks) =>
  networks.some((one) => one.DynamicPorts.length + one.ReservedPorts.length > 0),
);
const task = json.object({
  name,
  hasPort: json.at("Resources.Networks", hasPort),
  hook: json.at("Lifecycle.Hook", json.stringOrEmpty),
  isSidecar: json.at("Lifecycle.Sidecar", flag),
  services,
  shutdownDelayMs,
  killTimeoutMs: json.at("KillTimeout", durationMs),
});
/** Nomad has already merged the job's `update` block into each group's. */
const taskGroup = json.object({
  tasks: json.at("Tasks", json.arrayOrEmpty(task)),
  count: json.at("Count", json.count),
  hasPort: json.at("Networks", hasPort),
  services,
  shutdownDelayMs,
  minHealthyMs: json.at("Update.MinHealthyTime", durationMs),
  healthyDeadlineMs: json.at("Update.HealthyDeadline", durationMs),
});

export function decodeHealthRules(document: json.JsonObject): HealthRules {
  const group = taskGroup.read(document);
  const tasks = group.tasks
    .filter(({ hook, isSidecar }) => hook !== "poststop" && (hook !== "prestart" || isSidecar))
    .map((one) => ({ name: one.name, mayFinish: one.hook === "poststart" && !one.isSidecar, services: one.services }));
  const declared = [group, ...tasks].flatMap((level) => level.services);
  const lacksCheck = group.count > 1 && declared.every(({ checks }) => checks.length === 0);
  const isUnchecked = lacksCheck && declared.length > 0;
  const listens = declared.length > 0 || [group, ...group.tasks].some((level) => level.hasPort);
  const uncheckedWaitMs = lacksCheck && listens ? UNCHECKED_WAIT_MS : 0;
  return {
    tasks,
    services: group.services,
    isUnchecked,
    uncheckedWaitMs,
    minHealthyMs: Math.max(group.minHealthyMs, uncheckedWaitMs),
    healthyDeadlineMs: group.healthyDeadlineMs,
    maxShutdownMs: group.tasks.reduce(
      (sum, one) => sum + one.shutdownDelayMs + one.killTimeoutMs,
      group.shutdownDelayMs,
    ),
  };
}

const deploymentStatus = json.property("Status", json.text);

/** Decodes a job's latest deployment, which is null if it has none. A paused or an unknown state counts as active. */
export function isActiveDeployment(value: unknown): boolean {
  return value !== null && !["successful", "failed", "cancelled"].includes(deploymentStatus.read(value));
}

export interface DeployingGroups {
  /** The groups that an active deployment covers, including the finished ones. */
  all: readonly string[];
  /** Those of which Nomad has placed nothing. They have no progress deadline, so the deployment waits for ever. */
  unplaced: readonly string[];
  /** True if the latest deployment has failed, and Nomad has not collected it yet. */
  hasFailed?: boolean;
}

const deploymentGroups = json.property(
  "TaskGroups",
  json.mapOf(json.object({ DesiredTotal: json.optional(json.count), PlacedAllocs: json.optional(json.count) })),
);

/** Decodes a job's latest deployment. */
export function decodeDeployingGroups(value: unknown): DeployingGroups {
  const groups = isActiveDeployment(value) ? [...deploymentGroups.read(value)] : [];
  return {
    ...(value !== null && deploymentStatus.read(value) === "failed" && { hasFailed: true }),
    all: groups.map(([name]) => name),
    unplaced: groups.flatMap(([name, { DesiredTotal = 0, PlacedAllocs }]) =>
      DesiredTotal > 0 && PlacedAllocs === 0 ? name : [],
    ),
  };
}

export const allocationHealthFields = {
  /**
   * Nomad judges a new allocation once, and the field is absent until then. The verdict says nothing about the present,
   * because Nomad never revises it.
   */
  wasHealthy: json.at("DeploymentStatus.Healthy", json.lenient(json.boolean)),
  tasks: json.at("TaskStates", json.mapOf(taskState)),
};

const checkResults = json.mapOf(
  json.object({
    name: json.at("Check", json.stringOrEmpty),
    service: json.at("Service", json.stringOrEmpty),
    task: json.at("Task", json.stringOrEmpty),
    isPassing: json.at("Status", json.equals("success")),
    /** The check has `on_update = "ignore"`. */
    isIgnored: json.at("Mode", json.equals("readiness")),
  }),
);

/** Decodes the results of the checks that a Nomad client runs for one allocation. */
export function decodeCheckResults(value: unknown) {
  return [...checkResults.read(value).values()];
}
