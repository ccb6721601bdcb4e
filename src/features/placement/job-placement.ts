/**
 * The nodes for a job, the best first, and the job's registration there. A spawn (placer.ts) and a failover
 * (move/job-move.ts) both take these steps:
 *
 *   select and reserve → check the node again → Nomad's plan → keep the decision → register the job
 *         ▲                          rejected │
 *         └──────────── the others ───────────┘
 *
 * Which node is the best is decided in choose/node-selection.ts alone.
 */
import { unless } from "../../agents/agent-error.js";
import type { JobDocument } from "../../agents/nomad/api.js";
import type { PassedOver } from "../../agents/nomad/job-meta.js";
import type { Choice, SelectionRequest } from "./choose/node-selection.js";
import type { Recheck } from "./choose/recheck.js";
import type { Budget, Parts } from "./parts.js";
import { invalid, PlacementError } from "./placement-error.js";
import { openPolicy } from "../../policy/open-policy.js";
import { policyHash } from "../../policy/stored-policy.js";
import { problemText } from "../../policy/wording.js";

export interface JobToPlace extends SelectionRequest {
  /** How many nodes are tried. */
  maxNodes: number;
  /** If no second copy may run, the node's Nomad client must be able to stop its copy by itself. */
  allowOverlap: boolean;
  /** The nodes that cannot run it, and why. They are not chosen. */
  rejected: PassedOver[];
}

export class JobPlacement {
  constructor(
    private readonly deps: Pick<
      Parts,
      "nomad" | "decisions" | "selection" | "reservations" | "locks" | "wasm" | "logger"
    >,
    private readonly recheck: Pick<Recheck, "check">,
  ) {}

  /**
   * Opens the policy of a request, for choices(), and says in words what has no effect in it. `isInUse`: as openPolicy()
   * has it. Throws PlacementError `invalid`.
   */
  open(policy: Uint8Array | undefined, isInUse: boolean): Pick<JobToPlace, "policy"> & { warnings: string[] } {
    if (policy === undefined) return { warnings: [] };
    const opened = openPolicy(policy, `module-${policyHash(policy).slice(0, 8)}`, this.deps.wasm, isInUse);
    if (opened.ok) return { policy: opened.evaluator, warnings: opened.warnings.map(problemText) };
    throw invalid(
      "policy",
      opened.problems.map(({ path, message }) => (path === "" ? message : `${path}: ${message}`)).join("; "),
    );
  }

  /**
   * One node after another that can run the job. The caller adds to `rejected` why it does not run there, and gets the
   * next one, or it leaves the loop. What is reserved is given back if Nomad does not have the job then. Rejects as
   * NodeSelection.select() and Recheck.check() do.
   */
  async *choices(job: JobToPlace, budget: Budget): AsyncGenerator<Choice, void, undefined> {
    const { selection, reservations, logger } = this.deps;
    const mayTake = (node: string) =>
      job.rejected.every((other) => other.node !== node) && job.mayTake?.(node) !== false;
    let choice: Choice | undefined;
    let isReserved = false;
    try {
      for (let tried = 0; tried < job.maxNodes; tried++) {
        choice = await selection.select({ ...job, mayTake }, budget).catch((error: unknown) => {
          // The reasons of the nodes that were tried say more.
          if (tried > 0 && error instanceof PlacementError && error.code === "no-match") return undefined;
          throw error;
        });
        if (choice === undefined) return;
        isReserved = !job.dryRun;
        const problem = await this.recheck.check(choice, job, budget);
        if (problem === undefined) yield choice;
        else job.rejected.push({ node: choice.node.name, reason: problem });
        choice.isRegistered = false; // it does not run there
        logger.info({ job: job.job, ...job.rejected.at(-1) }, "node rejected");
      }
    } finally {
      if (isReserved && choice?.isRegistered !== true) await reservations.release(job.job);
    }
  }

  /**
   * Nomad's plan of the job there, as a JSON value. The decision is then kept, before anything is done by it. Undefined
   * if Nomad would not run the job: then the node is in `rejected`.
   */
  async plan({ rejected }: JobToPlace, choice: Choice, document: JobDocument, budget: Budget) {
    const { nomad, decisions } = this.deps;
    const { problems, answer } = await nomad.plan(document, budget);
    if (problems.length === 0) await decisions.keep(choice.sealed, { signal: budget.signal });
    else rejected.push({ node: choice.node.name, reason: problems.join(", ") });
    return problems.length === 0 ? answer : undefined;
  }

  /**
   * `from`: the job's index in Nomad as it was read, 0 if there was no job. Resolves with the new index, or with
   * undefined if somebody else has changed the job.
   */
  async register(choice: Choice, document: JobDocument, from: number, budget: Budget): Promise<number | undefined> {
    const { nomad, locks } = this.deps;
    const index = await locks.hold(document.ID, budget, async (at) => {
      if (((await nomad.job(document.ID, at))?.modifyIndex ?? 0) !== from) return undefined;
      return unless("conflict", nomad.register(document, from, at));
    });
    choice.isRegistered = index !== undefined;
    return index;
  }
}
