/** Derives this node's workloads and queue depth from Nomad's allocations and Serf's queues. */
import type { Workload } from "../../beacon/records/record.js";
import type { NodeAllocation } from "../../agents/nomad/api.js";
import { measured, type Reading } from "./reading.js";
import type { Clock } from "../../runtime/clock.js";
import type { AgentSelf } from "../../agents/consul/api.js";
import type { LocalNomadReadings } from "./local-nomad.js";
import { withoutArguments } from "../../beacon/records/workload-name.js";
import { omitUndefined } from "../../base/omit-undefined.js";

/** The signed state lists at most this many endpoints of one allocation. */
const MAX_ENDPOINTS = 64;

/**
 * Returns the running and queued allocations. They are sorted by ID, so that Nomad's order cannot change the record.
 */
export function workloadsOf(allocations: Reading<readonly NodeAllocation[]>): Reading<Workload[]> {
  if (allocations.value === undefined) return allocations;
  const workloads = allocations.value.filter(isRunningOrQueued).map(allocationToWorkload);
  return measured(workloads.sort((a, b) => (a.id < b.id ? -1 : a.id > b.id ? 1 : 0)));
}

/** Returns the reserved bandwidth in kbit/s by allocation ID, for the allocations that have a reservation. */
export function reservationsOf(allocations: Reading<readonly NodeAllocation[]>): Reading<Map<string, number>> {
  if (allocations.value === undefined) return allocations;
  return measured(
    new Map(
      allocations.value
        .filter(isRunningOrQueued)
        .map(({ id, reservedKbit }) => [id, reservedKbit] as const)
        .filter(([, kbit]) => kbit > 0),
    ),
  );
}

function isRunningOrQueued(allocation: NodeAllocation): boolean {
  return allocation.clientStatus === "running" || isQueued(allocation);
}

function allocationToWorkload(a: NodeAllocation): Workload {
  return omitUndefined({
    id: a.id,
    job: a.jobId,
    namespace: a.namespace,
    taskGroup: a.taskGroup,
    status: a.clientStatus,
    createdAtMs: a.createdAtMs,
    source: a.source && { ...a.source, imageRef: withoutArguments(a.source.imageRef) },
    endpoints: a.endpoints.length === 0 ? undefined : a.endpoints.slice(0, MAX_ENDPOINTS),
  });
}

/** Returns true if the allocation is placed on this node but has not started. */
export function isQueued(allocation: NodeAllocation): boolean {
  return allocation.clientStatus === "pending" && allocation.desiredStatus === "run";
}

/**
 * The queue depth is the number of messages in the local agent's three Serf broadcast queues, plus the queued
 * allocations of this node in Nomad. It is unknown without Consul.
 */
export interface QueueDepth {
  total: number;
  serf: number;
  /** Nomad's queued allocations. If they are unknown, the total leaves them out. */
  nomadWaiting?: number;
}

/** A non-empty queue is sampled this many more times. The samples span more time than an event stays in the queue. */
const EXTRA_QUEUE_SAMPLES = 2;
const QUEUE_SAMPLE_INTERVAL_MS = 400;

/**
 * Returns the shortest of a few samples of Serf's queues, so that only a lasting backlog counts. Each sidecar's event
 * sits in every agent's queue for half a second, and all sidecars tick together, so a single sample could always be
 * non-empty. Never rejects.
 */
export async function sampleSerfBacklog(
  first: AgentSelf,
  readAgent: () => Promise<AgentSelf>,
  clock: Pick<Clock, "sleep">,
  signal?: AbortSignal,
): Promise<AgentSelf["serfQueues"]> {
  let shortest = first.serfQueues;
  for (let sample = 0; sample < EXTRA_QUEUE_SAMPLES && totalQueueLength(shortest) > 0; sample += 1) {
    await clock.sleep(QUEUE_SAMPLE_INTERVAL_MS, signal);
    try {
      const { serfQueues } = await readAgent();
      if (totalQueueLength(serfQueues) < totalQueueLength(shortest)) shortest = serfQueues;
    } catch {
      break; // The samples so far are enough, and ConsulHealth reports the outage.
    }
  }
  return shortest;
}

export function queueDepthOf(
  agent: Reading<Pick<AgentSelf, "serfQueues">>,
  { allocations }: Pick<LocalNomadReadings, "allocations">,
): Reading<QueueDepth> {
  if (agent.value === undefined) return agent;
  const serf = totalQueueLength(agent.value.serfQueues);
  if (allocations.value === undefined) return measured({ total: serf, serf });
  const nomadWaiting = allocations.value.filter(isQueued).length;
  return measured({ total: serf + nomadWaiting, serf, nomadWaiting });
}

export function totalQueueLength({ intent, event, query }: AgentSelf["serfQueues"]): number {
  return intent + event + query;
}
