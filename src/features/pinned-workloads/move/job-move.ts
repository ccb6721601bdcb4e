/**
 * Moves a workload to another node. A move differs from a spawn (placer.ts) in three ways. It skips the nodes on which
 * the workload has just failed. It changes the registered job instead of building a new one. And it does not wait for
 * the start: the next check notices a failure, and the job's meta counts it.
 */
import type { Logger } from "pino";
import type { JobAllocation, NomadJobs } from "../../../agents/nomad/api.js";
import { type PassedOverNode, parsePassedOver, reservedBandwidthKbit } from "../../../agents/nomad/job-meta.js";
import type { Clock } from "../../../runtime/clock.js";
import type { NodeChoice } from "../choose/node-selection.js";
import type { Deadline } from "../deadline.js";
import type { JobPlacement, JobToPlace } from "../job-placement.js";
import { stopTimeoutFields } from "../job/client-stops.js";
import { buildMovedJob } from "../job/job.js";
import { parseImageReference } from "../job/reference.js";
import type { WorkloadMetrics } from "../metrics.js";
import { PlacementError } from "../../placement/placement-error.js";
import { MHZ_PER_CORE } from "../spawn-order.js";
import { lastTaskExit } from "../workload-status.js";
import type { ClientDisconnects } from "./client-disconnects.js";
import { type JobChecks, type JobToMove, type PlacedJob, toPlacedJob } from "./job-check.js";
import type { LeaderLock } from "../../placement/leader/leader-lock.js";
import type { PauseReader } from "../../placement/leader/pause.js";
import { type DueMove, type FailedSearch, type MovePlan, type NoMove, planMove, whyNoMove } from "./move-plan.js";
import { isPolicyMove, needsNewStopTimeout } from "./move-rules.js";
import type { MoveOutcomes } from "./placement-outcomes.js";
import type { PolicyWatch } from "./policy-watch.js";
import { isBetterForTraffic } from "./rebalance-targets.js";

type RegisteredJob = NonNullable<Awaited<ReturnType<NomadJobs["document"]>>>;

interface CheckedJob extends JobToMove {
  registered: RegisteredJob;
  newest: JobAllocation | undefined;
}

/** `overtaken` means that another leader has the lock, the job was changed, or a pause has begun. */
type MoveOutcome =
  | { state: "moved" }
  | { state: "overtaken" }
  | { state: "not-better"; node: string }
  | ({ state: "no-node" } & FailedSearch);

const MAX_NODES_TRIED = 10;
const SERVICE_EXITED_REASON = "its program exited with code 0, but a service must keep running";

export interface JobMovesDeps {
  nomad: Pick<NomadJobs, "document" | "jobAllocations" | "isQueued" | "node" | "serverVersions" | "register">;
  placement: JobPlacement;
  checks: Pick<JobChecks, "check">;
  disconnects: Pick<ClientDisconnects, "claimStopTimeoutMs">;
  policies: Pick<PolicyWatch, "resultsFor">;
  lock: Pick<LeaderLock, "stillHeld">;
  pause: Pick<PauseReader, "allowsMoves">;
  outcomes: Pick<MoveOutcomes, "recordMove">;
  clock: Pick<Clock, "nowMs">;
  metrics: Pick<WorkloadMetrics, "workloadMoved">;
  logger: Pick<Logger, "warn" | "error">;
}

export class JobMoves {
  constructor(private readonly deps: JobMovesDeps) {}

  /**
   * Moves the job if a fresh read confirms that it must move. Resolves with the reason if no node was found, otherwise
   * with undefined. The reason is logged only if `isFirstAttempt` is true.
   */
  async move(
    id: string,
    isFirstAttempt: boolean,
    deadline: Deadline,
    signal: AbortSignal,
  ): Promise<string | undefined> {
    const job = await this.#readAndCheck(id, deadline);
    if (job === undefined) return undefined;
    const { registered, meta, newest, moveDecision, mayGoTo } = job;
    if (needsNewStopTimeout(moveDecision))
      await this.#assignNewStopTimeout(registered, meta, newest?.nodeId ?? "", deadline, signal);
    if (moveDecision.state !== "move") return undefined;
    const due: DueMove = { ...moveDecision, from: meta.placed.node, mayGoTo };

    if (lacksAllocation(job, due) && (await this.#isBeingScheduled(registered, deadline))) return undefined;
    if (hasExitedWithZero(job, due)) {
      if (isFirstAttempt)
        this.deps.logger.error(
          { job: id, node: due.from },
          `workload is stuck: ${SERVICE_EXITED_REASON}. ` +
            "Use `hypercore cluster run --image-ref IMAGE` for a program that runs to completion",
        );
      return SERVICE_EXITED_REASON;
    }

    const outcome = await this.#registerOnBestNode(job, due, deadline, signal);
    if (outcome.state === "moved" || outcome.state === "overtaken") return undefined;
    if (outcome.state === "not-better")
      return `${outcome.node} has a better score, but not with this workload's measured traffic`;
    const noMove = whyNoMove(due, outcome);
    if (isFirstAttempt) this.#logNoMove(id, due, noMove, outcome);
    return noMove.text;
  }

  /** Resolves with undefined if the job is gone, or can stay on its node. */
  async #readAndCheck(id: string, deadline: Deadline): Promise<CheckedJob | undefined> {
    const { nomad, checks } = this.deps;
    const registered = await nomad.document(id, deadline);
    if (registered === null) return undefined;
    const job = toPlacedJob(registered.job, (await nomad.jobAllocations(id, deadline)).value);
    if (job === undefined) return undefined;
    // An earlier version on the same client still counts: if the node is cut off, that allocation may still run.
    const counts = ({ jobVersion, nodeId }: JobAllocation) =>
      jobVersion === registered.version || nodeId === job.pinnedNodeId;
    const allocations = job.meta.placed.again === undefined ? job.allocations.filter(counts) : job.allocations;
    const leaving = await checks.check({ ...job, allocations }, deadline);
    return leaving && { ...leaving, registered, newest: allocations[0] };
  }

  async #registerOnBestNode(
    job: CheckedJob,
    due: DueMove,
    deadline: Deadline,
    signal: AbortSignal,
  ): Promise<MoveOutcome> {
    const { placement, policies, lock, pause, clock } = this.deps;
    const plan = planMove(due, policies.resultsFor(job.meta.policy));
    const rejected: PassedOverNode[] = [];
    try {
      const request = this.#requestFor(job, plan, rejected);
      for await (const choice of placement.choices(request, deadline)) {
        if (plan.target !== undefined && !isBetterForTraffic(choice.decision, due.from, plan.target))
          return { state: "not-better", node: choice.node.name };
        const meta = metaAfterMove(job.meta, due, choice, rejected, clock.nowMs());
        const { nomadNodeId, stop } = choice;
        const document = buildMovedJob(job.registered.document, meta, nomadNodeId, due.atOnce, stop?.clause);
        if ((await placement.plan(request, choice, document, deadline)) === undefined) continue;
        if (!(await lock.stillHeld(signal))) return { state: "overtaken" };
        if (isPolicyMove(due) && !(await pause.allowsMoves(signal))) return { state: "overtaken" };
        const index = await placement.register(choice, document, job.registered.job.modifyIndex, deadline);
        if (index === undefined) return { state: "overtaken" };
        this.#recordMove(job.id, due, plan, meta);
        return { state: "moved" };
      }
      return { state: "no-node", error: undefined, rejected };
    } catch (error) {
      if (!(error instanceof PlacementError)) throw error;
      return { state: "no-node", error: error.message, rejected };
    }
  }

  /** Throws PlacementError if the job's policy cannot be opened. */
  #requestFor({ id, meta, registered }: CheckedJob, plan: MovePlan, rejected: PassedOverNode[]): JobToPlace {
    const { source } = meta;
    return {
      job: id,
      move: plan.reason,
      limits: plan.limits,
      mayTake: plan.mayTake,
      driver: parseImageReference(source.imageRef).driver,
      policy: this.deps.placement.openRequestPolicy(meta.policy, true).policy,
      allowOverlap: source.allowOverlap,
      maxNodes: MAX_NODES_TRIED,
      dryRun: false,
      cpuMhz: meta.cpuMhz ?? source.cores * MHZ_PER_CORE,
      memoryMb: source.memoryMb,
      promisedKbit: reservedBandwidthKbit(registered.job.meta),
      rejected,
    };
  }

  #recordMove(id: string, { cause, from }: DueMove, { reason }: MovePlan, { source, placed }: PlacedJob["meta"]): void {
    const { metrics, outcomes, logger } = this.deps;
    const { generation, decisionId: decision } = source;
    metrics.workloadMoved(cause);
    outcomes.recordMove(id, cause, from, placed.node);
    logger.warn({ job: id, ...reason, to: placed.node, generation, decision }, "workload moved");
  }

  #logNoMove(id: string, { from, cause, tried }: DueMove, { state }: NoMove, { error, rejected }: FailedSearch): void {
    const { logger } = this.deps;
    if (state === "waits-for-node" || cause === "rebalance") return;
    if (state === "failed-everywhere" && cause === "failed")
      logger.error({ job: id, nodes: tried }, "workload is stuck: it failed on every node that can run it");
    else logger.warn({ job: id, from, cause, reason: error, rejected }, "found no node to move a workload to");
  }

  /** The allocations are read after the queue, so that one which Nomad creates in between is not missed. */
  async #isBeingScheduled({ job, version }: RegisteredJob, deadline: Deadline): Promise<boolean> {
    const { nomad } = this.deps;
    if (await nomad.isQueued(job.id, deadline)) return true;
    return (await nomad.jobAllocations(job.id, deadline)).value.some(({ jobVersion }) => jobVersion >= version);
  }

  /**
   * Registers the job on the same node with a different `stop_on_client_after` timeout. If the node comes back and
   * Nomad restarts the job there, the new allocation's timeout does not collide with the old one's (see
   * client-stops.ts).
   */
  async #assignNewStopTimeout(
    { document, job, version }: RegisteredJob,
    meta: PlacedJob["meta"],
    nodeId: string,
    deadline: Deadline,
    signal: AbortSignal,
  ): Promise<void> {
    const { nomad, lock } = this.deps;
    const [{ attributes }, servers] = await Promise.all([nomad.node(nodeId, deadline), nomad.serverVersions(deadline)]);
    const stopAfterMs = this.deps.disconnects.claimStopTimeoutMs(nodeId, meta.placed.stopAfterMs);
    const clause = stopTimeoutFields([attributes.get("nomad.version") ?? "", ...servers], stopAfterMs);
    if (clause === undefined || !(await lock.stillHeld(signal))) return;
    const placed = { ...meta.placed, again: { version: version + 1, stopAfterMs } };
    await nomad.register(
      buildMovedJob(document, { ...meta, placed }, nodeId, false, clause),
      job.modifyIndex,
      deadline,
    );
  }
}

/** Returns true if the cause of the move may be only that Nomad has not scheduled the job's current version yet. */
function lacksAllocation({ newest, registered }: CheckedJob, { cause }: DueMove): boolean {
  return newest?.jobVersion !== registered.version && ["unplaced", "stopped", "failed"].includes(cause);
}

/** Such a program would end on any other node too. */
function hasExitedWithZero({ newest }: CheckedJob, { cause }: DueMove): boolean {
  return cause === "failed" && newest !== undefined && lastTaskExit(newest)?.exitCode === 0;
}

function metaAfterMove(
  meta: PlacedJob["meta"],
  { moves, tried }: DueMove,
  choice: NodeChoice,
  rejected: readonly PassedOverNode[],
  nowMs: number,
): PlacedJob["meta"] {
  const failed = tried.map((node) => ({ node, reason: "the workload failed there" }));
  return {
    ...meta,
    source: { ...meta.source, decisionId: choice.sealed.id, generation: meta.source.generation + 1 },
    placed: {
      node: choice.node.name,
      atMs: nowMs,
      moves,
      tried,
      stopAfterMs: choice.stop?.afterMs ?? 0,
      killMs: meta.placed.killMs,
      ...parsePassedOver([...failed, ...rejected]),
    },
  };
}
