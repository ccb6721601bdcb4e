/**
 * Moves a workload to another node. A move differs from a spawn (placer.ts) in three ways. It skips the nodes on which
 * the workload has just failed. It changes the registered job instead of building a new one. And it does not wait for
 * the start: the next check notices a failure, and the job's meta counts it.
 */
import type { Logger } from "pino";
import type { NomadJobs } from "../../../agents/nomad/api.js";
import { type PassedOverNode, parsePassedOver, reservedBandwidthKbit } from "../../../agents/nomad/job-meta.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Deadline } from "../deadline.js";
import type { JobPlacement } from "../job-placement.js";
import { stopTimeoutFields } from "../job/client-stops.js";
import { buildMovedJob } from "../job/job.js";
import { parseImageReference } from "../job/reference.js";
import type { WorkloadMetrics } from "../metrics.js";
import { PlacementError } from "../../placement/placement-error.js";
import { MHZ_PER_CORE } from "../spawn-order.js";
import { lastTaskExit } from "../workload-status.js";
import type { ClientDisconnects } from "./client-disconnects.js";
import { type JobChecks, type PlacedJob, toPlacedJob } from "./job-check.js";
import type { LeaderLock } from "../../placement/leader/leader-lock.js";
import { needsNewStopTimeout } from "./move-rules.js";
import type { MoveOutcomes } from "./placement-outcomes.js";
import type { PolicyWatch } from "./policy-watch.js";
import { isBetterForTraffic } from "./rebalance-targets.js";

type RegisteredJob = NonNullable<Awaited<ReturnType<NomadJobs["document"]>>>;

const MAX_NODES_TRIED = 10;
const SERVICE_EXITED_REASON = "its program ended with exit code 0, and a service must continue to run";

export interface JobMovesDeps {
  nomad: Pick<NomadJobs, "document" | "jobAllocations" | "isQueued" | "node" | "serverVersions" | "register">;
  placement: JobPlacement;
  checks: Pick<JobChecks, "check">;
  disconnects: Pick<ClientDisconnects, "claimStopTimeoutMs">;
  policies: Pick<PolicyWatch, "resultsFor">;
  lock: Pick<LeaderLock, "stillHeld">;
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
    const { nomad, placement, policies, lock, clock, logger, metrics } = this.deps;
    const current = await nomad.document(id, deadline);
    const job =
      current === null ? undefined : toPlacedJob(current.job, (await nomad.jobAllocations(id, deadline)).value);
    if (current === null || job === undefined) return undefined;
    // An earlier version on the same client still counts: if the node is cut off, that allocation may still run.
    const allocations =
      job.meta.placed.again === undefined
        ? job.allocations.filter(
            ({ jobVersion, nodeId }) => jobVersion === current.version || nodeId === job.pinnedNodeId,
          )
        : job.allocations;
    const leaving = await this.deps.checks.check({ ...job, allocations }, deadline);
    if (leaving === undefined) return undefined;
    const { meta, moveDecision, mayGoTo } = leaving;
    const { placed, source, policy: file } = meta;
    const [newest] = allocations;
    if (needsNewStopTimeout(moveDecision))
      await this.#assignNewStopTimeout(current, meta, newest?.nodeId ?? "", deadline, signal);
    if (moveDecision.state !== "move") return undefined;
    const { cause, atOnce, moves, tried } = moveDecision;
    const isUnscheduled = newest?.jobVersion !== current.version && ["unplaced", "stopped", "failed"].includes(cause);
    if (isUnscheduled && (await this.#isBeingScheduled(current, deadline))) return undefined;
    if (cause === "failed" && newest !== undefined && lastTaskExit(newest)?.exitCode === 0) {
      if (isFirstAttempt)
        logger.error(
          { job: id, node: placed.node },
          `workload is stuck: ${SERVICE_EXITED_REASON}. Use \`hypercore cluster run\` for a program that ends`,
        );
      return SERVICE_EXITED_REASON;
    }

    const { violations, targets } = policies.resultsFor(file) ?? {};
    const steady = cause === "policy" ? violations : undefined;
    const better = cause === "rebalance" ? targets?.targetFor(placed.node) : undefined;
    const move = { from: placed.node, cause, broken: [], ...steady?.violationOf(placed.node) };
    const generation = source.generation + 1;
    const rejected: PassedOverNode[] = [];
    let noMatch: string | undefined;
    try {
      const wanted = {
        job: id,
        move,
        // A workload that is down may move to a node that breaks its policy's limits. A running workload waits for a
        // node that satisfies them.
        limits: cause === "policy" || cause === "rebalance" ? ("hard" as const) : ("rank" as const),
        driver: parseImageReference(source.imageRef).driver,
        policy: placement.openRequestPolicy(file, true).policy,
        allowOverlap: source.allowOverlap,
        maxNodes: MAX_NODES_TRIED,
        dryRun: false,
        cpuMhz: meta.cpuMhz ?? source.cores * MHZ_PER_CORE,
        memoryMb: source.memoryMb,
        promisedKbit: reservedBandwidthKbit(current.job.meta),
        rejected,
        mayTake: (node: string) =>
          !tried.includes(node) &&
          mayGoTo !== (node === placed.node ? "other-nodes" : "same-node") &&
          (steady?.isStableTarget(node) ?? true) &&
          (better === undefined || better.to === node),
      };
      for await (const choice of placement.choices(wanted, deadline)) {
        const { name: node } = choice.node;
        if (better !== undefined && !isBetterForTraffic(choice.decision, placed.node, better))
          return `${node} has a better score, but not with this workload's measured traffic`;
        const { id: decisionId } = choice.sealed;
        const to = {
          node,
          atMs: clock.nowMs(),
          moves,
          tried,
          stopAfterMs: choice.stop?.afterMs ?? 0,
          killMs: placed.killMs,
          ...parsePassedOver([
            ...tried.map((failed) => ({ node: failed, reason: "the workload failed there" })),
            ...rejected,
          ]),
        };
        const next = { ...meta, source: { ...source, decisionId, generation }, placed: to };
        const document = buildMovedJob(current.document, next, choice.nomadNodeId, atOnce, choice.stop?.clause);
        if ((await placement.plan(wanted, choice, document, deadline)) === undefined) continue;
        if (!(await lock.stillHeld(signal))) return undefined;
        const index = await placement.register(choice, document, current.job.modifyIndex, deadline);
        if (index === undefined) return undefined; // Somebody else has changed the job. The next check sees the result.
        metrics.workloadMoved(cause);
        this.deps.outcomes.recordMove(id, cause, placed.node, node);
        logger.warn({ job: id, ...move, to: node, generation, decision: decisionId }, "workload moved");
        return undefined;
      }
    } catch (error) {
      if (!(error instanceof PlacementError)) throw error;
      noMatch = error.message;
    }

    if (mayGoTo === "same-node") return `it waits for ${placed.node}, which had lost contact with Nomad's servers`;
    const hasFailedOnAll = noMatch === undefined && rejected.length === 0 && tried.length > 0;
    if (isFirstAttempt && hasFailedOnAll && cause === "failed")
      logger.error({ job: id, nodes: tried }, "workload is stuck: it failed on every node that can run it");
    else if (isFirstAttempt && cause !== "rebalance")
      logger.warn(
        { job: id, from: placed.node, cause, reason: noMatch, rejected },
        "found no node to move a workload to",
      );
    if (hasFailedOnAll) return "it failed on every node that can run it";
    return (
      noMatch ?? (rejected.map(({ node, reason }) => `${node}: ${reason}`).join("; ") || "no other node can run it")
    );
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
