/** This node's workloads: Nomad allocations that run or wait to start. Without Nomad they are unknown, not none. */
import type { Workload } from "../../beacon/records/record.js";
import { promisedKbit, readMeta } from "../../agents/nomad/job-meta.js";
import type { NodeAllocation } from "../../agents/nomad/api.js";
import { measured, type Reading } from "./reading.js";
import type { Clock } from "../../runtime/clock.js";
import type { AgentSelf } from "../../agents/consul/api.js";
import type { LocalNomad } from "./local-nomad.js";

/** Of one allocation, that its node's signed state names. */
const MAX_ENDPOINTS = 64;

/** Sorted by allocation ID, so that the same workloads make the same record whatever order Nomad answers in. */
export function workloadsOf(allocations: Reading<readonly NodeAllocation[]>): Reading<Workload[]> {
  if (allocations.value === undefined) return allocations;
  const workloads = allocations.value.filter(isHere).map(workloadOf);
  return measured(workloads.sort((a, b) => (a.id < b.id ? -1 : a.id > b.id ? 1 : 0)));
}

/** What is promised to each, in kbit/s, by allocation. Without those that are promised nothing. */
export function promisesOf(allocations: Reading<readonly NodeAllocation[]>): Reading<Map<string, number>> {
  if (allocations.value === undefined) return allocations;
  return measured(
    new Map(
      allocations.value
        .filter(isHere)
        .map(({ id, meta }) => [id, promisedKbit(meta)] as const)
        .filter(([, kbit]) => kbit > 0),
    ),
  );
}

function isHere(allocation: NodeAllocation): boolean {
  return allocation.clientStatus === "running" || isQueued(allocation);
}

function workloadOf(a: NodeAllocation): Workload {
  const workload: Workload = {
    id: a.id,
    job: a.jobId,
    namespace: a.namespace,
    taskGroup: a.taskGroup,
    status: a.clientStatus,
    createdAtMs: a.createdAtMs,
  };
  const source = readMeta(a.meta)?.source;
  if (source !== undefined) workload.source = source;
  if (a.endpoints.length > 0) workload.endpoints = a.endpoints.slice(0, MAX_ENDPOINTS);
  return workload;
}

/** Placed on this node and not started yet. */
export function isQueued(allocation: NodeAllocation): boolean {
  return allocation.clientStatus === "pending" && allocation.desiredStatus === "run";
}

/**
 * Queue depth: the messages in the local agent's three Serf broadcast queues, plus Nomad's waiting work for this node.
 * That is allocations that have not started, and evaluations for this node that are blocked or pending. Without Consul
 * it is unknown. If Nomad is missing or does not show both, only the Serf queues count (`nomadWaiting` is then absent).
 *
 * Serf messages count only if they stay. Each sidecar's event is in every agent's queue for half a second, and all
 * sidecars have the same interval, so a sidecar that reads just after an event would always see a queue.
 */
export interface QueueDepth {
  total: number;
  serf: number;
  /** Absent if Nomad's part is unknown and not in the total. */
  nomadWaiting?: number;
}

/**
 * How often and after what time to read a queue again that is not empty. Together this is longer than an event stays in
 * it.
 */
const MORE_LOOKS = 2;
const LOOK_AGAIN_MS = 400;

/**
 * The smallest length of Serf's queues in this answer and, if they are not empty, in some more answers. Never rejects.
 */
export async function standingQueues(
  first: AgentSelf,
  ask: () => Promise<AgentSelf>,
  clock: Pick<Clock, "sleep">,
  signal?: AbortSignal,
): Promise<AgentSelf["serfQueues"]> {
  let least = first.serfQueues;
  for (let look = 0; look < MORE_LOOKS && sumOf(least) > 0; look += 1) {
    await clock.sleep(LOOK_AGAIN_MS, signal);
    try {
      const { serfQueues } = await ask();
      if (sumOf(serfQueues) < sumOf(least)) least = serfQueues;
    } catch {
      break; // use the answers so far; other parts report that the agent is away
    }
  }
  return least;
}

export function queueDepthOf(
  agent: Reading<Pick<AgentSelf, "serfQueues">>,
  { allocations, evaluations }: Pick<LocalNomad, "allocations" | "evaluations">,
): Reading<QueueDepth> {
  if (agent.value === undefined) return agent;
  const serf = sumOf(agent.value.serfQueues);
  if (allocations.value === undefined || evaluations.value === undefined) return measured({ total: serf, serf });
  const nomadWaiting = allocations.value.filter(isQueued).length + evaluations.value.length;
  return measured({ total: serf + nomadWaiting, serf, nomadWaiting });
}

export function sumOf({ intent, event, query }: AgentSelf["serfQueues"]): number {
  return intent + event + query;
}
