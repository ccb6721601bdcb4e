/** Judges a live allocation by its tasks, because Nomad calls it running while any one of them runs. It does no I/O. */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { DeclaredTask, HealthRules } from "../../../agents/nomad/steering/health.js";
import type { HealthProblem } from "./health.js";

interface TaskEvent {
  type: string;
  message: string;
}

/** A task in a crash loop runs for a while after each restart, and a check can still show its result from before. */
const MIN_UPTIME_AFTER_RESTART_MS = 60_000;
/** One task's harmless restart must not hide the crash of another. */
const WORST_FIRST = ["task-down", "task-restarted", "task-restarting", "starting", "task-settling"];

/** Returns the tasks that should be running now. */
export function expectedTasks(allocation: GroupAllocation, { tasks }: HealthRules): DeclaredTask[] {
  return tasks.filter(({ name, mayFinish }) => {
    const task = allocation.tasks.get(name);
    return !(mayFinish && task?.state === "dead" && !task.failed);
  });
}

export function taskProblem(allocation: GroupAllocation, rules: HealthRules, nowMs: number): HealthProblem | undefined {
  const problems = expectedTasks(allocation, rules).flatMap((task) => judgeTask(task, allocation, rules, nowMs) ?? []);
  // Nomad judges a replacement by the job's `migrate` block, whose deadline a slow one can miss. Only the end of that
  // first check matters here, and not its result.
  if (allocation.status !== "running" || allocation.wasHealthy === undefined) problems.push({ code: "starting" });
  return problems.sort((a, b) => WORST_FIRST.indexOf(a.code) - WORST_FIRST.indexOf(b.code))[0];
}

function judgeTask(
  { name: task, mayFinish, services }: DeclaredTask,
  allocation: GroupAllocation,
  { minHealthyMs }: HealthRules,
  nowMs: number,
): HealthProblem | undefined {
  const { state = "pending", restarts = 0, startedAtMs = nowMs, events = [] } = allocation.tasks.get(task) ?? {};
  if (state === "dead") return { code: "task-down", task };
  if (state !== "running" && restarts === 0) return { code: "starting" };
  // After the signal, a task still counts as running during its `shutdown_delay` and its `kill_timeout`.
  const pendingSignal = state === "running" ? signalOfLastRun(events) : undefined;
  // The restart of a one-off script is harmless, because it often needs several tries until the main task listens.
  const isScript = mayFinish && services.length === 0;
  const isHarmless = isScript || isOrdered(pendingSignal ?? signalOfLastRestart(events));
  if (state !== "running" || pendingSignal !== undefined)
    return { code: isHarmless ? "task-restarting" : "task-down", task };
  const uptimeMs = nowMs - startedAtMs;
  const hasJustRestarted = restarts > 0 && uptimeMs < MIN_UPTIME_AFTER_RESTART_MS;
  if (hasJustRestarted && !isHarmless) return { code: "task-restarted", task };
  if (uptimeMs < minHealthyMs) return { code: "starting" };
  return hasJustRestarted ? { code: "task-settling", task } : undefined;
}

/** Returns the signal to restart that the task has received since its last attempt to start. */
function signalOfLastRun(events: readonly TaskEvent[]): TaskEvent | undefined {
  const last = events.findLast(({ type }) => ["Restart Signaled", "Restarting", "Started"].includes(type));
  return last?.type === "Restart Signaled" ? last : undefined;
}

function signalOfLastRestart(events: readonly TaskEvent[]): TaskEvent | undefined {
  const index = events.findLastIndex(({ type }) => type === "Restarting");
  return index < 0 ? undefined : signalOfLastRun(events.slice(0, index));
}

/** `check_restart` sends the same signal as a template, a renewed secret or a person. A restart without one is a crash. */
function isOrdered(signal: TaskEvent | undefined): boolean {
  return signal !== undefined && !signal.message.startsWith("healthcheck:");
}
