/** Finds out why a task does not run properly, from its log and from Nomad's events. */
import { AgentError } from "../../../agents/agent-error.js";
import type { NomadAdmin } from "../../../agents/nomad/admin/connect.js";
import type { TaskAllocation } from "../../../agents/nomad/admin/jobs.js";
import * as json from "../../../base/json/json-fields.js";

const LOG_TAIL_BYTES = 16_384;

/** A task that starts normally has only these events. */
export const STARTUP_EVENTS: ReadonlySet<string> = new Set([
  "Received",
  "Task Setup",
  "Downloading Artifacts",
  "Started",
]);
/** The events that only say that a task has started, has ended or waits, and not why. */
const ROUTINE_EVENTS = new Set([
  ...STARTUP_EVENTS,
  "Restarting",
  "Not Restarting",
  "Terminated",
  "Killing",
  "Killed",
  "Alloc Unhealthy",
  "Waiting for shutdown delay",
]);

/**
 * A task cannot become healthy without these dependencies. Others, such as a webhook, do not hold it up. The names are
 * data: they are read from the logs of old and new tasks, so they must not be reworded.
 */
const REQUIRED_DEPENDENCIES = /^(consul|consul leader|joining the cluster|publishing (?!event).*|controller's agents)$/;
const SHELL_ERROR = /not found|No such file|No space left|denied|error while loading|FAILED|^gzip:/;

export async function readTaskProblem(nomad: NomadAdmin, allocation: TaskAllocation): Promise<string | undefined> {
  return taskProblem(allocation, await readLog(nomad, allocation));
}

/** A task that has never started has no log. */
async function readLog(nomad: NomadAdmin, { id, task }: TaskAllocation): Promise<string> {
  const chunks: Uint8Array[] = [];
  try {
    const request = { allocationId: id, task, stream: "stderr", follow: false, lastBytes: LOG_TAIL_BYTES } as const;
    for await (const chunk of await nomad.logs(request, { signal: AbortSignal.timeout(10_000) })) chunks.push(chunk);
  } catch (error) {
    if (!(error instanceof AgentError)) throw error;
  }
  return Buffer.concat(chunks).toString();
}

/** Returns undefined if nothing names a cause, as with a task that is only slow. */
export function taskProblem({ events }: TaskAllocation, log: string): string | undefined {
  // An event from before the task's start, such as a wait for a template, has not prevented that start.
  const sinceStart = events.slice(events.findLastIndex(({ type }) => type === "Started") + 1);
  const event =
    events.findLast(({ message }) => message.includes("OOM")) ??
    sinceStart.findLast(({ type, message }) => !ROUTINE_EVENTS.has(type) || message.startsWith("Template failed"));
  const hasExited = events.some(({ type, message }) => type === "Terminated" && !message.includes("OOM"));
  return causeInLog(log, hasExited) ?? (event && `${event.type}: ${event.message}`);
}

/** A cause is a required dependency that has not recovered, a refused key, or the last error of a task that has exited. */
function causeInLog(log: string, hasExited: boolean): string | undefined {
  const outages = new Map<string, string>();
  let lastError: string | undefined;
  for (const line of log.split("\n")) {
    const entry = json.parse(line, logEntry);
    if (entry === undefined) {
      // The first line of a log's tail can be a part of a JSON line.
      if (SHELL_ERROR.test(line) && !line.includes('"')) lastError = line;
      continue;
    }
    const { level, msg, dependency, problem, reason = entry.error } = entry;
    // A sidecar that waits for its host's former key publishes nothing, so only its log has the new one.
    if (problem === "job-key") {
      if (level === "error") outages.set(problem, msg.replace(/\.$/, ""));
      else outages.delete(problem);
    } else if (dependency === undefined) {
      if (level === "error") lastError = reason === undefined ? msg : `${msg}: ${reason}`;
    } else if (level === "info") outages.delete(dependency);
    else if (REQUIRED_DEPENDENCIES.test(dependency)) outages.set(dependency, reason ?? msg);
  }
  return (hasExited ? lastError : undefined) ?? [...outages.values()][0];
}

const logEntry = json.object({
  dependency: json.lenient(json.string),
  problem: json.lenient(json.string),
  level: json.string,
  msg: json.string,
  reason: json.lenient(json.string),
  error: json.at("err", json.lenient(json.property("message", json.string))),
});
