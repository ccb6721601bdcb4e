/**
 * Finds nodes for a job, the best first, and registers the job on one of them. A spawn (placer.ts) and a failover
 * (move/job-move.ts) both take these steps:
 *
 *   select and reserve → recheck the node → Nomad's plan → store the decision → register the job
 *         ▲                        rejected │
 *         └────────── next node ────────────┘
 *
 * Only choose/node-selection.ts decides which node is the best.
 */
import type { Logger } from "pino";
import { undefinedOnError } from "../../agents/agent-error.js";
import type { JobDocument, NomadJobs } from "../../agents/nomad/api.js";
import type { PassedOverNode } from "../../agents/nomad/job-meta.js";
import type { WasmHostOptions } from "../../policy/wasm/wasm-host.js";
import type { Decisions } from "../placement/policies/decisions.js";
import type { NodeChoice, SelectionRequest, NodeSelection } from "./choose/node-selection.js";
import type { ChosenNodeCheck } from "./choose/recheck.js";
import type { ReservationStore } from "./choose/reservations.js";
import type { Deadline } from "./deadline.js";
import type { JobLocks } from "./job/job-locks.js";
import type { StopClaims } from "./job/stop-claims.js";
import { invalidFieldError, PlacementError } from "../placement/placement-error.js";
import { openPolicy } from "../../policy/open-policy.js";
import { policyHash } from "../../policy/stored-policy.js";
import { problemText } from "../../policy/wording.js";

export interface JobToPlace extends SelectionRequest {
  /** The search for a node ends after this many nodes were tried. */
  maxNodes: number;
  /**
   * If this is false, the workload must never run twice, so the node's Nomad client must be able to stop it by itself.
   */
  allowOverlap: boolean;
  /** The job has this many allocations. The default is 1. */
  copies?: number;
  /** The nodes that cannot run the job and are not chosen. The list grows during the search. */
  rejected: PassedOverNode[];
}

export interface JobPlacementDeps {
  nomad: Pick<NomadJobs, "plan" | "job" | "register">;
  selection: Pick<NodeSelection, "select">;
  recheck: Pick<ChosenNodeCheck, "check">;
  decisions: Pick<Decisions, "store">;
  reservations: Pick<ReservationStore, "release">;
  stopClaims: Pick<StopClaims, "release">;
  locks: Pick<JobLocks, "hold">;
  wasm: WasmHostOptions;
  logger: Pick<Logger, "info">;
}

export class JobPlacement {
  constructor(private readonly deps: JobPlacementDeps) {}

  /**
   * Parses the policy of a spawn request, and returns it with warnings about parts that have no effect. If `isInUse` is
   * true, a running job has this policy, so it is accepted even if only an earlier release would accept it. Throws
   * PlacementError `invalid`.
   */
  openRequestPolicy(
    policy: Uint8Array | undefined,
    isInUse: boolean,
  ): Pick<JobToPlace, "policy"> & { warnings: string[] } {
    if (policy === undefined) return { warnings: [] };
    const opened = openPolicy(policy, `module-${policyHash(policy).slice(0, 8)}`, this.deps.wasm, isInUse);
    if (opened.ok) return { policy: opened.evaluator, warnings: opened.warnings.map(problemText) };
    throw invalidFieldError(
      "policy",
      opened.problems.map(({ path, message }) => (path === "" ? message : `${path}: ${message}`)).join("; "),
    );
  }

  /**
   * Yields nodes that can run the job, the best first. The caller either leaves the loop, or adds to `rejected` why the
   * job does not run there and gets the next node. The reservation is released unless the job ends up registered.
   * Rejects as NodeSelection.select() and ChosenNodeCheck.check() do.
   */
  async *choices(job: JobToPlace, deadline: Deadline): AsyncGenerator<NodeChoice, void, undefined> {
    const { selection, recheck, reservations, stopClaims, logger } = this.deps;
    const mayTake = (node: string) =>
      job.rejected.every((other) => other.node !== node) && job.mayTake?.(node) !== false;
    let choice: NodeChoice | undefined;
    let isReserved = false;
    try {
      for (let tried = 0; tried < job.maxNodes; tried++) {
        choice = await selection.select({ ...job, mayTake }, deadline).catch((error: unknown) => {
          // After the first attempt, the reasons why nodes were rejected tell the caller more than "no match".
          if (tried > 0 && error instanceof PlacementError && error.code === "no-match") return undefined;
          throw error;
        });
        if (choice === undefined) return;
        isReserved = !job.dryRun;
        const problem = await recheck.check(choice, job, deadline);
        if (problem === undefined) yield choice;
        else job.rejected.push({ node: choice.node.name, reason: problem });
        choice.isRegistered = false; // The caller asked for another node, so the job does not run on this one.
        logger.info({ job: job.job, ...job.rejected.at(-1) }, "node rejected");
      }
    } finally {
      if (isReserved && choice?.isRegistered !== true)
        await Promise.all([reservations.release(job.job), stopClaims.release(job.job)]);
    }
  }

  /**
   * Asks Nomad to plan the job on the chosen node. If the job fits, it stores the decision and returns the plan as a
   * JSON value. Otherwise it adds the node to `rejected` and returns undefined.
   */
  async plan({ rejected }: JobToPlace, choice: NodeChoice, document: JobDocument, deadline: Deadline) {
    const { nomad, decisions } = this.deps;
    const { problems, answer } = await nomad.plan(document, deadline);
    if (problems.length === 0) await decisions.store(choice.sealed, { signal: deadline.signal });
    else rejected.push({ node: choice.node.name, reason: problems.join(", ") });
    return problems.length === 0 ? answer : undefined;
  }

  /**
   * Registers the job if its modify index in Nomad is still `expectedIndex` (0 for a new job). Resolves with the new
   * index, or with undefined if somebody else has changed the job.
   */
  async register(
    choice: NodeChoice,
    document: JobDocument,
    expectedIndex: number,
    deadline: Deadline,
  ): Promise<number | undefined> {
    const { nomad, locks } = this.deps;
    const index = await locks.hold(document.ID, deadline, async (lockedDeadline) => {
      if (((await nomad.job(document.ID, lockedDeadline))?.modifyIndex ?? 0) !== expectedIndex) return undefined;
      return undefinedOnError("conflict", nomad.register(document, expectedIndex, lockedDeadline));
    });
    choice.isRegistered = index !== undefined;
    return index;
  }
}
