/** Names the stages through which an install takes each client. Pure. */
import type { TaskAllocation } from "../../../agents/nomad/admin/jobs.js";
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import { RANK, type Rank } from "../../../features/steering/ranks/rank.js";
import type { TaskPhase } from "./task-phases.js";

/** A client waits at the first stage that it has not completed. */
export const STAGES = ["volumes", "allocation", "program", "start", "pin", "nomad", "rank", "done"] as const;
export type Stage = (typeof STAGES)[number];

export interface ClientState {
  hasVolumes: boolean;
  /** The client's newest allocation of the job's current version. */
  allocation: TaskAllocation | undefined;
  runsEarlierVersion: boolean;
  hasProgram: boolean;
  phase: TaskPhase | undefined;
  view: NodeView | undefined;
  /** Undefined if the install does not wait for a rank of this client. */
  ranks: readonly Rank[] | undefined;
}

const RESTARTS_OF_A_BROKEN_TASK = 3;

export function stageOf({ hasVolumes, allocation, hasProgram, phase, view, ranks }: ClientState): Stage {
  if (!hasVolumes) return "volumes";
  if (allocation === undefined || allocation.hasEnded || !allocation.isWanted) return "allocation";
  if (!hasProgram && phase === "waiting") return "program";
  if (phase !== "healthy") return "start";
  if (view === undefined || !isTrusted(view.trust)) return "pin";
  // Under a reused name, the earlier machine's records stay trusted until the new sidecar has written its pin.
  if (view.id !== "" && view.state !== undefined && view.state.record.nodeId !== view.id) return "pin";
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
