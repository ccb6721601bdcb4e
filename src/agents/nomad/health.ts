/** Decodes what a job and its allocations say about health: the declared checks, the tasks' states and check results. */
import * as json from "../../beacon/json/json-fields.js";
import { flag } from "../../beacon/records/fields.js";
import { taskState } from "./decode.js";

export interface DeclaredCheck {
  name: string;
  provider: "consul" | "nomad";
  /** The value is `require_healthy`, `ignore_warnings` or `ignore`. An empty one means the first. */
  onUpdate: string;
}

/** Says what a task group requires of a healthy allocation. */
export interface HealthRules {
  /** These tasks run for as long as the allocation does. The list omits those that only prepare or clean up. */
  longLivedTasks: readonly string[];
  /** The group and its long-lived tasks declare these checks. */
  checks: readonly DeclaredCheck[];
  minHealthyMs: number;
  healthyDeadlineMs: number;
}

const onUpdate = json.at("OnUpdate", json.stringOrEmpty);
const service = json.object({
  isInNomad: json.at("Provider", json.equals("nomad")),
  onUpdate,
  checks: json.at("Checks", json.arrayOrEmpty(json.object({ name: json.at("Name", json.stringOrEmpty), onUpdate }))),
});
const services = json.at("Services", json.arrayOrEmpty(service));
const task = json.object({
  name: json.at("Name", json.stringOrEmpty),
  hook: json.at("Lifecycle.Hook", json.stringOrEmpty),
  isSidecar: json.at("Lifecycle.Sidecar", flag),
  services,
});
const durationMs = json.mapped(json.withDefault(json.number, 0), (nanoseconds) => nanoseconds / 1e6);
/** Nomad has already merged the job's `update` block into each group's. */
const taskGroup = json.object({
  tasks: json.at("Tasks", json.arrayOrEmpty(task)),
  services,
  minHealthyMs: json.at("Update.MinHealthyTime", durationMs),
  healthyDeadlineMs: json.at("Update.HealthyDeadline", durationMs),
});

export function decodeHealthRules(document: json.JsonObject): HealthRules {
  const group = taskGroup.read(document);
  const longLived = group.tasks.filter(({ hook, isSidecar }) => hook === "" || (isSidecar && hook !== "poststop"));
  const checks = [group, ...longLived]
    .flatMap((level) => level.services)
    .flatMap((one) =>
      one.checks.map((check): DeclaredCheck => ({
        name: check.name,
        provider: one.isInNomad ? "nomad" : "consul",
        onUpdate: check.onUpdate || one.onUpdate,
      })),
    );
  const { minHealthyMs, healthyDeadlineMs } = group;
  return { longLivedTasks: longLived.map(({ name }) => name), checks, minHealthyMs, healthyDeadlineMs };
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
    isPassing: json.at("Status", json.equals("success")),
    /** The check has `on_update = "ignore"`. */
    isIgnored: json.at("Mode", json.equals("readiness")),
  }),
);

/** Decodes the results of the checks that a Nomad client runs for one allocation. */
export function decodeCheckResults(value: unknown) {
  return [...checkResults.read(value).values()];
}
