/** Names the stages through which an install takes each client, and says why a client stays at one. Pure. */
import type { TaskAllocation } from "../../../agents/nomad/admin/jobs.js";
import * as json from "../../../beacon/json/json-fields.js";
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import { RANK, type Rank } from "../../../features/steering/ranks/rank.js";
import type { TaskPhase } from "./task-phases.js";

/** A client waits at the first stage that it has not completed. */
export const STAGES = ["volumes", "allocation", "program", "start", "pin", "nomad", "rank", "done"] as const;
export type Stage = (typeof STAGES)[number];

export interface ClientState {
  hasVolumes: boolean;
  /** This is the client's newest allocation of the job's current version. */
  allocation: TaskAllocation | undefined;
  runsEarlierVersion: boolean;
  hasProgram: boolean;
  phase: TaskPhase | undefined;
  view: NodeView | undefined;
  /** The field is undefined if the install does not wait for a rank of this client. */
  ranks: readonly Rank[] | undefined;
}

const RESTARTS_OF_A_BROKEN_TASK = 3;

export function stageOf({ hasVolumes, allocation, hasProgram, phase, view, ranks }: ClientState): Stage {
  if (!hasVolumes) return "volumes";
  if (allocation === undefined || allocation.hasEnded || !allocation.isWanted) return "allocation";
  if (!hasProgram && phase === "waiting") return "program";
  if (phase !== "healthy") return "start";
  if (view === undefined || !isTrusted(view.trust)) return "pin";
  if (view.state?.record.nomadNodeId === undefined) return "nomad";
  return ranks === undefined || ranks.some((rank) => rank !== RANK.noData) ? "done" : "rank";
}

/**
 * Nomad does not always place a sidecar when its volume becomes ready, and never replaces a failed one by itself. After
 * a failed deployment, each evaluation updates one more client, so during an update all new sidecars must be healthy.
 */
export function needsEvaluation(clients: readonly { stage: Stage; state: ClientState }[], isUpdating: boolean) {
  const isHealthy = ({ allocation, phase }: ClientState) => allocation?.isWanted !== true || phase === "healthy";
  const isSafe = !isUpdating || clients.every(({ state }) => isHealthy(state));
  return isSafe && clients.some(({ stage }) => stage === "allocation");
}

/** Returns true if waiting will not help. */
export function isBroken({ allocation, view }: Pick<ClientState, "allocation" | "view">): boolean {
  const restarts = allocation?.events.filter(({ type }) => type === "Restarting").length ?? 0;
  return (
    restarts >= RESTARTS_OF_A_BROKEN_TASK ||
    allocation?.hasEnded === true ||
    view?.trust === "pin-conflict" ||
    view?.trust === "unlisted"
  );
}

/** These events only say that a task has ended or waits, and not why. */
const ROUTINE_EVENTS =
  /^(Received|Task Setup|Started|Restarting|Not Restarting|Terminated|Killing|Killed|Alloc Unhealthy|Downloading Artifacts|Waiting for shutdown delay)$/;

/** A task cannot become healthy without these dependencies. Others, such as a webhook, do not hold it up. */
const REQUIRED_DEPENDENCIES = /^(consul|consul leader|joining the cluster|publishing (?!event).*|controller's agents)$/;
const SHELL_ERROR = /not found|No such file|No space left|denied|error while loading|FAILED|^gzip:/;

/** Returns why the task does not run properly, from its log or from an event of Nomad. */
export function taskProblem({ events }: TaskAllocation, log: string): string | undefined {
  // An event from before the task's start, such as a wait for a template, has not prevented that start.
  const sinceStart = events.slice(events.findLastIndex(({ type }) => type === "Started") + 1);
  const event =
    events.findLast(({ message }) => message.includes("OOM")) ??
    sinceStart.findLast(({ type, message }) => !ROUTINE_EVENTS.test(type) || message.startsWith("Template failed"));
  const hasExited = events.some(({ type, message }) => type === "Terminated" && !message.includes("OOM"));
  return causeInLog(log, hasExited) ?? (event && `${event.type}: ${event.message}`);
}

/** A cause is a required dependency that has not recovered, or the last error of a task that has exited. */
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
    const { level, msg, dependency, reason = entry.error } = entry;
    if (dependency === undefined) {
      if (level === "error") lastError = reason === undefined ? msg : `${msg}: ${reason}`;
    } else if (level === "info") outages.delete(dependency);
    else if (REQUIRED_DEPENDENCIES.test(dependency)) outages.set(dependency, reason ?? msg);
  }
  return (hasExited ? lastError : undefined) ?? [...outages.values()][0];
}

const logEntry = json.object({
  dependency: json.lenient(json.string),
  level: json.string,
  msg: json.string,
  reason: json.lenient(json.string),
  error: json.at("err", json.lenient(json.property("message", json.string))),
});
