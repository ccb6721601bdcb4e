/** Decides whether an allocation serves now, from its tasks and its checks. It does no I/O. */
import type { NodeCheck } from "../../../agents/consul/api.js";
import type { GroupAllocation, MovableJob } from "../../../agents/nomad/eligibility.js";
import type { DeclaredCheck, decodeCheckResults } from "../../../agents/nomad/health.js";

/** Says why an allocation does not count as healthy. */
export type HealthProblem =
  | { code: "starting" }
  /** Another version of the job can have other tasks and checks, and a deployment can stop it at any moment. */
  | { code: "other-version" }
  | { code: "task-down"; task: string }
  | { code: "task-restarted"; task: string }
  | { code: "check-failing"; check: string }
  /** Consul omits the checks that a token may not read, and does not report an error. */
  | { code: "checks-missing"; provider: DeclaredCheck["provider"] }
  | { code: "unreadable"; error: string };

/** Returns undefined for a healthy allocation. */
export type ProblemOf = (allocation: GroupAllocation) => HealthProblem | undefined;

/** A task in a crash loop runs for a while after each restart. */
const MIN_UPTIME_AFTER_RESTART_MS = 60_000;

/** Returns true if the allocation might be healthy, but the reader cannot tell. */
export function isUnknown({ code }: HealthProblem): boolean {
  return code === "checks-missing" || code === "unreadable";
}

/** Returns true if the allocation is known not to serve. A task that has just restarted might serve. */
export function isFailing({ code }: HealthProblem): boolean {
  return code === "task-down" || code === "check-failing";
}

/** Judges a live allocation by its tasks. Nomad calls an allocation running while any one of its tasks runs. */
export function taskProblem(allocation: GroupAllocation, job: MovableJob, nowMs: number): HealthProblem | undefined {
  const rules = job.groups.get(allocation.group)?.health;
  if (rules === undefined || allocation.jobVersion !== job.version) return { code: "other-version" };
  let isStarting = allocation.status !== "running" || allocation.wasHealthy === undefined;
  for (const task of rules.longLivedTasks) {
    const { state = "pending", restarts = 0, startedAtMs = nowMs } = allocation.tasks.get(task) ?? {};
    const uptimeMs = nowMs - startedAtMs;
    if (state === "dead" || (state !== "running" && restarts > 0)) return { code: "task-down", task };
    if (restarts > 0 && uptimeMs < MIN_UPTIME_AFTER_RESTART_MS) return { code: "task-restarted", task };
    isStarting ||= state !== "running" || uptimeMs < rules.minHealthyMs;
  }
  return isStarting ? { code: "starting" } : undefined;
}

/** Judges an allocation by all checks of its Consul node. If an agent dies, only the node's own check fails. */
export function consulCheckProblem(
  allocationId: string,
  declared: readonly DeclaredCheck[],
  onNode: readonly NodeCheck[],
): HealthProblem | undefined {
  // Nomad gives this prefix to the services of the group, of its tasks and of its Connect proxies.
  const own = onNode.filter(({ serviceId }) => serviceId.startsWith(`_nomad-task-${allocationId}`));
  const failing =
    onNode.find(({ serviceId, status }) => serviceId === "" && status !== "passing") ??
    own.find((check) => check.status !== "passing" && !isExcused(check, declared));
  if (failing !== undefined) return { code: "check-failing", check: failing.name };
  const registered = own.filter(({ id }) => id.startsWith("_nomad-check-"));
  return registered.length < declared.length ? { code: "checks-missing", provider: "consul" } : undefined;
}

function isExcused({ name, status }: NodeCheck, declared: readonly DeclaredCheck[]): boolean {
  const namesakes = declared.filter((check) => check.name === name);
  const excuses = ({ onUpdate }: DeclaredCheck) =>
    onUpdate === "ignore" || (onUpdate === "ignore_warnings" && status === "warning");
  return namesakes.length > 0 && namesakes.every(excuses);
}

export function nomadCheckProblem(
  declared: readonly DeclaredCheck[],
  results: ReturnType<typeof decodeCheckResults>,
): HealthProblem | undefined {
  const failing = results.find(({ isPassing, isIgnored }) => !isPassing && !isIgnored);
  if (failing !== undefined) return { code: "check-failing", check: failing.name };
  return results.length < declared.length ? { code: "checks-missing", provider: "nomad" } : undefined;
}
