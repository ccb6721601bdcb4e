/**
 * Tracks the workloads that should run and do not. The sidecar signs them into its node record, so that every reader's
 * status line has them without a call to Nomad.
 */
import type { Logger } from "pino";
import { NomadError } from "../../../agents/nomad/api.js";
import { sanitizeText } from "../../../base/fields.js";
import { type DownWorkload, MAX_DOWN_WORKLOADS, type NodeState } from "../../../beacon/records/codecs/state-codec.js";
import { workloadName } from "../../../beacon/records/workload-name.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import type { Clock } from "../../../runtime/clock.js";
import { every, type Loop } from "../../../runtime/loops.js";
import type { WorkloadMetrics } from "../metrics.js";
import type { WorkloadStatus } from "../workload-status.js";
import type { Workloads } from "../workloads.js";
import type { PlacedJob } from "./job-check.js";
import type { LeaderLock } from "../../placement/leader/leader-lock.js";
import type { PlacementLeader } from "./placement-leader.js";

const DOWN_CHECK_INTERVAL_MS = 5_000;
/** A restart, or a move after a drain, takes less than this and is not reported. */
const GRACE_MS = 15_000;
const MAX_REASON_LENGTH = 300;
/** Nomad quotes the URL of an artifact that it cannot download, which can contain a secret. */
const URL_IN_TEXT = /https?:\/\/[^\s"]+/g;

type NotRunning = Omit<WorkloadStatus, "allocationId" | "exitCode" | "passedOver">;

export interface DownWorkloadsDeps {
  clock: Pick<Clock, "nowMs">;
  metrics: Pick<WorkloadMetrics, "setDown">;
}

export class DownWorkloads {
  /** The time since which each workload has not run, by job ID. */
  #sinceMs = new Map<string, number>();
  #report: NodeState["downWorkloads"];

  constructor(private readonly deps: DownWorkloadsDeps) {}

  /** Returns the number of workloads that are down, and those that have been down longest. */
  get report(): NodeState["downWorkloads"] {
    return this.#report;
  }

  /** `statuses` has all workloads that do not run now. */
  update(statuses: readonly NotRunning[]): void {
    const { clock, metrics } = this.deps;
    const nowMs = clock.nowMs();
    const all = statuses
      .filter(({ isFinishedBatch }) => !isFinishedBatch)
      .map(({ id, name = id, node, status, reason, sinceMs, decisionId }): DownWorkload => ({
        id: sanitizeText(id),
        name: sanitizeText(name),
        node: sanitizeText(node),
        status,
        decisionId,
        reason: sanitizeText(reason.replaceAll(URL_IN_TEXT, "(URL)").replaceAll(/\s+/g, " "), MAX_REASON_LENGTH),
        sinceMs: this.#sinceMs.get(id) ?? Math.min(sinceMs || nowMs, nowMs),
      }));
    // A workload must be seen twice, because one that was just scaled up still has the time of its last allocation.
    const down = all.filter(({ id, sinceMs }) => this.#sinceMs.has(id) && nowMs - sinceMs >= GRACE_MS);
    const oldest = down.toSorted((a, b) => a.sinceMs - b.sinceMs).slice(0, MAX_DOWN_WORKLOADS);
    this.#sinceMs = new Map(all.map(({ id, sinceMs }) => [id, sinceMs]));
    this.#report = down.length === 0 ? undefined : { count: down.length, oldest };
    metrics.setDown(oldest, nowMs);
  }
}

export interface DownWatchDeps {
  down: Pick<DownWorkloads, "update">;
  workloads: Pick<Workloads, "status">;
  lock: Pick<LeaderLock, "isHeldByOtherPlacer">;
  leader: Pick<PlacementLeader, "seesAllRunning" | "lastSeenJobs">;
  nodes: () => Promise<NodeView[]>;
  clock: Pick<Clock, "nowMs" | "sleep">;
  logger: Pick<Logger, "debug">;
}

/**
 * Returns the loop that feeds `down`. Every placing sidecar reports if there is no leader, because nothing moves then,
 * and if a controller leads, because it signs no record.
 */
export function watchDownWorkloads({ down, workloads, lock, leader, nodes, clock, logger }: DownWatchDeps): Loop {
  let listed: readonly NotRunning[] = [];
  let listedAtMs = clock.nowMs();
  const check = async (signal: AbortSignal): Promise<void> => {
    try {
      listed = lock.isHeldByOtherPlacer || leader.seesAllRunning ? [] : await workloads.status(undefined, { signal });
      listedAtMs = clock.nowMs();
      down.update(listed);
    } catch (error) {
      // Only this node may have lost Nomad. So Nomad must lack a leader, or the workload's node must have lost it too.
      const { cause } = error as Error;
      const hasNoLeader = cause instanceof NomadError && cause.code === "no-leader";
      const inContact = hasNoLeader ? [] : (await nodes()).filter(({ state }) => state?.record.workloads !== undefined);
      const stopped = leader.lastSeenJobs
        .flatMap((job) => stopWithoutServers(job, listedAtMs) ?? [])
        .filter(({ node, sinceMs }) => sinceMs <= clock.nowMs() && inContact.every(({ name }) => name !== node));
      down.update([...listed.filter(({ id }) => stopped.every((other) => other.id !== id)), ...stopped]);
      throw error;
    }
  };
  return every(clock, DOWN_CHECK_INTERVAL_MS, check, {
    onResult: (error) => error && logger.debug({ err: error }, "could not list the workloads that are down"),
  });
}

/** Describes the stop of a running workload by its Nomad client, if the servers have been away since `awayAtMs`. */
function stopWithoutServers({ id, meta, allocations }: PlacedJob, awayAtMs: number): NotRunning | undefined {
  const { source, placed } = meta;
  if (source.allowOverlap || allocations[0]?.clientStatus !== "running") return undefined;
  return {
    id,
    name: workloadName({ job: id, source }),
    node: placed.node,
    status: "lost",
    reason: `Nomad is not responding. If ${placed.node} cannot reach the Nomad servers, it stops workloads that were started without --allow-overlap`,
    sinceMs: awayAtMs + placed.stopAfterMs,
    decisionId: source.decisionId,
  };
}
