/** Names the stages through which an install takes each client, and says why a client stays at one. Pure. */
import type { TaskAllocation } from "../../../agents/nomad/admin/jobs.js";
import * as json from "../../../beacon/json/json-fields.js";
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import { RANK, type Rank } from "../../../features/steering/ranks/rank.js";

/** A client waits at the first stage that it has not completed. */
export const STAGES = ["volumes", "allocation", "program", "start", "pin", "nomad", "rank", "done"] as const;
export type Stage = (typeof STAGES)[number];

export interface ClientState {
  hasVolumes: boolean;
  /** This is the client's newest allocation of the job's current version. */
  allocation: TaskAllocation | undefined;
  hasProgram: boolean;
  passesChecks: boolean;
  view: NodeView | undefined;
  /** The field is undefined if the install expects no ranks. */
  ranks: readonly Rank[] | undefined;
}

const RESTARTS_OF_A_BROKEN_TASK = 3;

export function stageOf({ hasVolumes, allocation, hasProgram, passesChecks, view, ranks }: ClientState): Stage {
  if (!hasVolumes) return "volumes";
  if (allocation === undefined || allocation.hasEnded || !allocation.isWanted) return "allocation";
  if (!hasProgram && allocation.isTaskRunning) return "program";
  if (!passesChecks) return "start";
  if (view === undefined || !isTrusted(view.trust)) return "pin";
  if (view.state?.record.nomadNodeId === undefined) return "nomad";
  return ranks === undefined || ranks.some((rank) => rank !== RANK.noData) ? "done" : "rank";
}

/**
 * Nomad does not always place a sidecar when its volume becomes ready, and never replaces a failed one by itself. After
 * a failed deployment, each evaluation updates one more client, so during an update all new sidecars must be healthy.
 */
export function needsEvaluation(clients: readonly { stage: Stage; state: ClientState }[], isUpdating: boolean) {
  const isHealthy = ({ allocation, passesChecks }: ClientState) => allocation?.isWanted !== true || passesChecks;
  const isSafe = !isUpdating || clients.every(({ state }) => isHealthy(state));
  return isSafe && clients.some(({ stage }) => stage === "allocation");
}

/** Returns true if waiting will not help. */
export function isBroken({ allocation, view }: Pick<ClientState, "allocation" | "view">): boolean {
  const restarts = allocation?.events.filter(({ type }) => type === "Restarting").length ?? 0;
  return restarts >= RESTARTS_OF_A_BROKEN_TASK || allocation?.hasEnded === true || view?.trust === "pin-conflict";
}

/** These events only say that a task has ended or waits, and not why. */
const ROUTINE_EVENTS =
  /^(Received|Task Setup|Started|Restarting|Not Restarting|Terminated|Killing|Killed|Alloc Unhealthy|Downloading Artifacts|Waiting for shutdown delay)$/;

/** Returns why the task does not run properly: an event of Nomad, or else the last complaint in its log. */
export function taskProblem({ events }: TaskAllocation, log: string): string | undefined {
  const event = events.findLast(({ type, message }) => !ROUTINE_EVENTS.test(type) || message.includes("OOM"));
  return lastComplaint(log) ?? (event && `${event.type}: ${event.message}`);
}

function lastComplaint(log: string): string | undefined {
  // The first line of a log's tail can be a part of one.
  const complaints = log.split("\n").flatMap((line) => {
    const entry = json.parse(line, logEntry);
    if (entry === undefined)
      return /not found|No such file|denied|error while loading|FAILED/.test(line) && !line.includes('"') ? line : [];
    const detail = entry.reason ?? entry.error;
    return entry.level === "warn" || entry.level === "error" ? `${entry.msg}${detail ? `: ${detail}` : ""}` : [];
  });
  return complaints.at(-1);
}

const logEntry = json.object({
  level: json.string,
  msg: json.string,
  reason: json.lenient(json.string),
  error: json.at("err", json.lenient(json.property("message", json.string))),
});
