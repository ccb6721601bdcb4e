/** Says for each client and controller why a rollout did not finish there. */
import type { TaskAllocation } from "../../../agents/nomad/admin/jobs.js";
import { listText } from "../../../base/text/figure-text.js";
import { consulAdvice } from "../plan/agent-advice.js";
import type { Connections } from "../connections.js";
import { CONTROLLER_JOB, SIDECAR_JOB } from "../names.js";
import type { Plan } from "../plan/plan.js";
import type { ClientProgress, RolloutResult } from "./rollout.js";
import type { Supply } from "./supply.js";
import { readTaskProblem } from "./task-problem.js";
import { quoteForShell } from "../../../base/text/shell-word.js";

export interface Problem {
  /** A client's name, or a group of the controller job. */
  name: string;
  reason: string;
}

interface Context {
  connections: Connections;
  plan: Plan;
  supply: Supply;
}

/** A client that has been drained or has gone down meanwhile has no problem, and is returned as left out. */
export async function problemsOf(context: Context, { clients, missingTasks, canSpread }: RolloutResult) {
  const { nomad } = context.connections;
  const problems: Problem[] = [];
  const leftOut: Problem[] = [];
  const isUpdateHeld =
    !canSpread && clients.some(({ state }) => state.allocation !== undefined && state.phase !== "healthy");
  for (const progress of clients.filter(({ stage }) => stage !== "done")) {
    const { id, name } = progress.client;
    const now = await nomad.clientDetails(id);
    if (now?.isReady !== true || !now.isEligible) leftOut.push({ name, reason: "went down or became ineligible" });
    else problems.push({ name, reason: await clientReason(context, progress, isUpdateHeld) });
  }
  for (const { group, allocation } of missingTasks) {
    const reason = await (allocation ? taskReason(context, allocation) : placementReason(context, CONTROLLER_JOB));
    problems.push({ name: `${CONTROLLER_JOB}.${group}`, reason });
  }
  return { problems, leftOut };
}

async function clientReason(
  context: Context,
  { client, stage, state, obstacle }: ClientProgress,
  isUpdateHeld: boolean,
) {
  const { plan, supply } = context;
  const { allocation, view } = state;
  if (obstacle !== undefined) return obstacle;
  if (stage === "volumes")
    return `Its volume is not ready: ${supply.problems.get(client.id) ?? "the client does not report it"}.`;
  if (stage === "program")
    return (
      `The program has not been uploaded: ${supply.problems.get(client.id) ?? "the upload has not started"}. ` +
      "If `nomad alloc exec` is not available, use --url."
    );
  if (allocation === undefined) {
    if (!state.runsEarlierVersion) return placementReason(context, SIDECAR_JOB);
    return (
      "The client is still running the previous " +
      `version${isUpdateHeld ? ", because an unhealthy sidecar is blocking the update" : ""}.`
    );
  }
  if (state.phase === "verifying" || state.phase === "unpacking")
    return taskReason(context, allocation, "The task has not finished unpacking the program");
  if (view?.trust === "unlisted")
    return `This node's key is not on your allow-list. To add the key, run \`hypercore trust allow ${quoteForShell(view.name)}\`.`;
  if (view?.trust === "pin-conflict")
    return (
      "A different key is pinned for this node name. " +
      `If the node was rebuilt, run \`nomad alloc exec ${allocation.id.slice(0, 8)} ` +
      `/local/hypercore identity show\`, and then \`hypercore trust allow ${quoteForShell(view.name)}=KEY\`.`
    );
  if (stage === "pin" && view?.detail !== undefined)
    return `This node's beacon (its signed measurements) is not trusted: ${view.detail}`;
  if (stage !== "rank")
    return taskReason(context, allocation, stage === "nomad" ? "The sidecar cannot read from Nomad" : undefined);
  return state.ranks?.length === 0
    ? "IBRL has not ranked this client. " + "To find out why, check `hypercore policy list` and the controllers' logs."
    : "The client has no network measurements, so it has rank 5 (no data), or a temporary rank borrowed from other " +
        `clients. Open UDP port ${plan.listeners.ports["probe"] ?? 8_862} between the clients.`;
}

async function taskReason(
  { connections, plan, supply }: Context,
  allocation: TaskAllocation,
  what = "The task is not healthy",
) {
  const problem = await readTaskProblem(connections.nomad, allocation);
  const log = `\`nomad alloc logs -stderr ${allocation.id.slice(0, 8)}\``;
  if (problem === undefined) {
    if (!supply.hasProgram(allocation.clientId) && supply.problems.has(allocation.clientId))
      return "The task is waiting for the program to be uploaded.";
    return `${what}. See ${log}. If the client is just slow, increase --timeout.`;
  }
  return `${what}: ${problem}. ${consulAdvice(plan, problem) ?? `See ${log}.`}`;
}

async function placementReason({ connections }: Context, jobId: string): Promise<string> {
  const exhausted = [...new Set(await connections.nomad.exhaustedResources(jobId))];
  const reason = exhausted.length === 0 ? "" : `, because these resources are exhausted: ${listText(exhausted)}`;
  return `Nomad has not placed the task${reason}. See \`nomad job status ${jobId}\`.`;
}
