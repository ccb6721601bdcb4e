/**
 * Gathers what move-rules.ts needs to decide whether a workload must move: its node's health in Consul, its client and
 * allocations in Nomad, and whether the node still satisfies its policies.
 */
import type { Logger } from "pino";
import { type JobMeta, type PlacementMeta, decodeJobMeta } from "../../../agents/nomad/job-meta.js";
import type { JobAllocation, NomadJob, NomadJobs } from "../../../agents/nomad/api.js";
import type { Clock } from "../../../runtime/clock.js";
import type { NodeSelection } from "../choose/node-selection.js";
import type { Deadline } from "../deadline.js";
import { OWN_JOB_ADVICE } from "../job/template-limits.js";
import { allocationsOfNewestVersion, lastTaskExit, runsOffPin } from "../workload-status.js";
import type { ClientDisconnects } from "./client-disconnects.js";
import {
  type NodeLiveness,
  type MoveDecision,
  type MoveTargets,
  decideMove,
  describeWait,
  moveTargets,
} from "./move-rules.js";
import type { PolicyWatch } from "./policy-watch.js";

/** Describes a job that IBRL has placed and that has not been stopped. */
export interface PlacedJob extends Pick<NomadJob, "id" | "modifyIndex" | "count" | "pinnedNodeId"> {
  meta: JobMeta & { placed: PlacementMeta };
  /** The allocations of the job's current version, newest first. */
  allocations: readonly JobAllocation[];
  /** True if Nomad has created an allocation since the placement, of any version of the job. */
  wasScheduled: boolean;
}

/** Describes a job that should leave its node, now or later. */
export interface JobToMove extends PlacedJob {
  moveDecision: Exclude<MoveDecision, { state: "fine" }>;
  mayGoTo: MoveTargets;
  /** Why and until when the move waits, if that is known. */
  wait: string | undefined;
}

/**
 * Each node's Nomad client ID is cached for this long. The IDs are read when Nomad loses an allocation on a live node.
 */
const CLIENT_IDS_TTL_MS = 10_000;

/** Returns undefined if IBRL did not place the job, or if the job was stopped. */
export function toPlacedJob(job: NomadJob, all: readonly JobAllocation[]): PlacedJob | undefined {
  const meta = job.stopped ? undefined : decodeJobMeta(job.meta);
  if (meta?.placed === undefined) return undefined;
  const { placed } = meta;
  return {
    ...job,
    meta: { ...meta, placed },
    allocations: allocationsOfNewestVersion(all).filter((allocation) => !runsOffPin(job, allocation)),
    wasScheduled: all.some(({ createdAtMs }) => createdAtMs >= placed.atMs),
  };
}

export interface JobChecksDeps {
  nomad: Pick<NomadJobs, "jobAllocations">;
  disconnects: Pick<ClientDisconnects, "read">;
  selection: Pick<NodeSelection, "nomadClientIds">;
  policies: Pick<PolicyWatch, "resultsFor">;
  /** Returns the status that Consul last reported for the node. */
  livenessOf: (node: string) => NodeLiveness;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  logger: Pick<Logger, "info" | "warn">;
}

export class JobChecks {
  /** The last text that was logged for each job and kind of message, so that nothing is logged twice. */
  readonly #lastLogged = new Map<string, Partial<Record<string, string>>>();
  /** The map caches, by job ID, whether a batch program that failed after a move had started at all. */
  readonly #batchRuns = new Map<string, { allocation: string; hasRun: boolean }>();
  /** The cached ID of each node's Nomad client, by Consul node name. */
  #clientIds: { atMs: number; byNode: ReadonlyMap<string, string> } = { atMs: -Infinity, byNode: new Map() };

  constructor(private readonly deps: JobChecksDeps) {}

  /** Returns the job with its move decision, or undefined if the job can stay where it is. */
  async check(job: PlacedJob, deadline: Deadline): Promise<JobToMove | undefined> {
    const { disconnects, policies, livenessOf, clock, logger } = this.deps;
    const { id, meta, allocations, wasScheduled, count = 1 } = job;
    if (count === 0) return undefined;
    if (count > 1 && this.shouldLog(id, "count", String(count)))
      logger.warn({ job: id, count, advice: OWN_JOB_ADVICE }, "all allocations of a workload are pinned to one node");
    const { placed, source, policy } = meta;
    const consul = livenessOf(placed.node);
    const [newest] = allocations;
    const mayBeAway = newest !== undefined && (consul !== "alive" || newest.clientStatus === "lost");
    const disconnect = mayBeAway ? await disconnects.read(newest.nodeId, deadline) : undefined;
    const isReplaced =
      consul === "alive" && newest?.clientStatus === "lost" && (await this.#hasNewClient(placed.node, newest.nodeId));
    const batch = meta.batch
      ? { hasRun: newest !== undefined && (await this.#hasBatchRun(id, placed, newest, deadline)) }
      : undefined;
    const { violations, targets } = policies.resultsFor(policy) ?? {};
    const better = targets?.targetFor(placed.node);
    if (better?.rebalance.dryRun === true && this.shouldLog(id, "dry run", `${placed.node} ${better.to}`)) {
      const { to, gain, savingUsd, heldForMs } = better;
      logger.info(
        { job: id, from: placed.node, to, gain, savingUsd, heldForMs },
        "dry run: a rebalance would move this workload",
      );
    }
    const input = {
      placed,
      allowOverlap: source.allowOverlap,
      batch,
      allocations,
      wasScheduled,
      consul,
      isReplaced,
      violatesPolicy: violations?.violationOf(placed.node) !== undefined,
      rebalanceCooldownMs: better?.rebalance.dryRun === false ? better.rebalance.cooldownMs : undefined,
      disconnect,
      nowMs: clock.nowMs(),
    };
    const moveDecision = decideMove(input);
    if (moveDecision.state === "fine") return undefined;
    const wait = describeWait(moveDecision, input);
    if (wait !== undefined && this.shouldLog(id, "wait", `${placed.atMs} ${moveDecision.cause}`))
      logger.info({ job: id, node: placed.node, cause: moveDecision.cause, reason: wait }, "a move waits");
    return { ...job, moveDecision, mayGoTo: moveTargets(input), wait };
  }

  /** Returns true unless `text` is what was last logged for this job and kind of message, and remembers it. */
  shouldLog(job: string, kind: string, text: string): boolean {
    const logged = this.#lastLogged.get(job);
    if (logged?.[kind] === text) return false;
    this.#lastLogged.set(job, { ...logged, [kind]: text });
    return true;
  }

  retainJobs(jobs: ReadonlySet<string>): void {
    for (const known of [this.#lastLogged, this.#batchRuns])
      for (const id of known.keys()) if (!jobs.has(id)) known.delete(id);
  }

  forget(): void {
    this.retainJobs(new Set());
  }

  /**
   * Returns true if the batch program ran and exited. After a move, a failed allocation may also never have started,
   * which only its task events show.
   */
  async #hasBatchRun(
    job: string,
    { moves }: PlacementMeta,
    { id, clientStatus, desiredStatus }: JobAllocation,
    deadline: Deadline,
  ): Promise<boolean> {
    if (desiredStatus !== "run" || (clientStatus !== "complete" && clientStatus !== "failed")) return false;
    if (clientStatus === "complete" || moves === 0) return true;
    const known = this.#batchRuns.get(job);
    if (known?.allocation === id) return known.hasRun;
    // The list of all allocations has no task events, so the job's own list is read.
    const { value: allocations } = await this.deps.nomad.jobAllocations(job, deadline);
    const hasRun = allocations.some((one) => one.id === id && lastTaskExit(one)?.exitCode !== undefined);
    this.#batchRuns.set(job, { allocation: id, hasRun });
    return hasRun;
  }

  /**
   * Returns true if the node has a new Nomad client, for example after it lost its data. A job is pinned to a client
   * ID, so Nomad cannot restart the job there by itself.
   */
  async #hasNewClient(node: string, nodeId: string): Promise<boolean> {
    const { clock, selection } = this.deps;
    if (clock.monoMs() - this.#clientIds.atMs > CLIENT_IDS_TTL_MS)
      this.#clientIds = { atMs: clock.monoMs(), byNode: await selection.nomadClientIds() };
    return (this.#clientIds.byNode.get(node) ?? nodeId) !== nodeId;
  }
}
