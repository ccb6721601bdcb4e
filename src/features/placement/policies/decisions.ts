/**
 * Makes placement decisions, signs them, and stores them in Consul KV under their IDs. A decision must be stored before
 * anything acts on it. policy/decide.ts ranks the nodes.
 *
 *   const { decision, sealed } = await decisions.make({ nodes, spawn, request }, { signal });
 *   const [first] = requireMatch(decision).best(1);
 *   await decisions.store(sealed, { signal });
 */
import type { Logger } from "pino";
import type { NomadJobs } from "../../../agents/nomad/api.js";
import { decide, type DecideInput, type Decision } from "../../../policy/decide.js";
import type { Evaluator } from "../../../policy/evaluate/evaluator.js";
import { ruleKindOf } from "../../../policy/evaluate/rules.js";
import { decisionKey, signDecision, type SealedDecision } from "../../../policy/decision/decision-document.js";
import type { CallOptions, ConsulApi } from "../../../agents/consul/api.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Self } from "../../../sidecar/self/self.js";
import type { PlacementMetrics } from "../metrics.js";
import type { ClusterPolicy } from "./cluster-policy.js";
import { type ListedDecision, readDecisionList, writeDecisionList } from "./decision-list.js";
import { PlacementError } from "../placement-error.js";
import { readTargets, type TargetSource } from "../targets/read-targets.js";
import { selectorsOf, servicesOf } from "../targets/target.js";
import { decodeJobMeta } from "../../../agents/nomad/job-meta.js";

/**
 * A node keeps this many of its newest decisions in KV, plus older ones that a job still refers to. Each takes about 2
 * KiB plus 200 bytes per candidate, and at most 430 KiB.
 */
export const MAX_RECENT_DECISIONS = 100;
/**
 * Each new decision triggers a check of this many old ones for deletion. It is more than one so that a backlog shrinks.
 */
const PRUNE_BATCH_SIZE = 2;

export interface DecisionsDeps {
  consul: Pick<ConsulApi, "kvPut" | "kvDelete">;
  targets: TargetSource;
  nomad: Pick<NomadJobs, "job">;
  /** The identity is read for each decision, because a key rotation replaces it. */
  self: Pick<Self, "identity" | "nodeRef">;
  /** The list of this node's decisions is stored in this directory. */
  stateDir: string;
  clusterPolicy: ClusterPolicy | undefined;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  metrics: Pick<PlacementMetrics, "policyEvaluation" | "policyViolation" | "policyDecision">;
  logger: Pick<Logger, "warn">;
}

export class Decisions {
  constructor(private readonly deps: DecisionsDeps) {}

  /**
   * Ranks the nodes by the cluster's policy and the request's policy `spawn`. It signs the decision, but does not store
   * it. Rejects with PlacementError `unavailable`, ConsulError, RecordError, RecordSizeError or WasmPolicyError.
   */
  async make(
    {
      spawn,
      ...input
    }: Pick<DecideInput, "nodes" | "among" | "mayTake" | "warned" | "loads" | "request"> & {
      spawn?: Evaluator | undefined;
    },
    options: CallOptions = {},
  ): Promise<{ decision: Decision; sealed: SealedDecision }> {
    const { clock, metrics, logger, clusterPolicy } = this.deps;
    const { identity, nodeRef } = this.deps.self;
    if (clusterPolicy?.fault !== undefined) throw new PlacementError("unavailable", clusterPolicy.fault);
    if (nodeRef === undefined)
      throw new PlacementError(
        "unavailable",
        "this sidecar has not joined a cluster yet, so it cannot place workloads",
      );
    const policies = { cluster: clusterPolicy?.evaluator, spawn };
    const context = { nodes: input.nodes, signal: options.signal };
    const services = servicesOf(await readTargets(this.deps.targets, selectorsOf(policies), context));
    const startedMs = clock.monoMs();
    let decision: Decision;
    try {
      decision = await decide({ ...input, policies, services, nowMs: clock.nowMs() });
    } catch (error) {
      metrics.policyEvaluation("failed");
      logger.warn({ err: error }, "the policy failed: no node was chosen");
      throw error;
    }
    metrics.policyDecision.observe((clock.monoMs() - startedMs) / 1_000);
    this.#reportDecision(decision);
    return { decision, sealed: signDecision(decision, nodeRef, identity) };
  }

  #reportDecision(decision: Decision): void {
    const { metrics, logger } = this.deps;
    const [first] = decision.best(1);
    metrics.policyEvaluation(first === undefined ? "no-match" : "match");
    for (const { evaluation } of decision.applied)
      for (const [rule, count] of evaluation.violations) metrics.policyViolation(ruleKindOf(rule), count);
    const logFields = { policies: decision.policyNames, job: decision.request.job };
    if (first === undefined)
      logger.warn({ ...logFields, nodes: decision.table.size }, "no node satisfies the policy: no node was chosen");
    else if (first.status === "violating")
      logger.warn(
        { ...logFields, node: first.node },
        "every node violates the permissive policy: chose the best one anyway",
      );
  }

  /** Writes the decision to KV and prunes old ones. If it rejects with ConsulError, nothing may act on the decision. */
  async store({ id, key, document, signed }: SealedDecision, options: CallOptions = {}): Promise<void> {
    const { job } = signed.record;
    this.#updateDecisionList((all) => [
      ...all.filter((other) => other.id !== id),
      { id, ...(job === undefined ? {} : { job }) },
    ]);
    await this.deps.consul.kvPut(key, document, options);
    await this.#pruneOldDecisions(options).catch((error: unknown) => this.#logPruneFailure(error));
  }

  async #pruneOldDecisions(options: CallOptions): Promise<void> {
    const { consul, nomad, stateDir } = this.deps;
    const decisionOf = async (job: string) =>
      decodeJobMeta((await nomad.job(job, options))?.meta ?? new Map())?.source.decisionId;
    for (const old of readDecisionList(stateDir).slice(0, -MAX_RECENT_DECISIONS).slice(0, PRUNE_BATCH_SIZE)) {
      // If Nomad cannot return the job, its decision is kept as still in use, and pruning goes on with the next
      // decision.
      const isReferenced = old.job !== undefined && (await decisionOf(old.job).catch(() => old.id)) === old.id;
      if (!isReferenced) await consul.kvDelete(decisionKey(old.id), options);
      // A decision that is still in use goes to the end of the old decisions, so that the others are checked first.
      this.#updateDecisionList((all) => {
        const others = all.filter(({ id }) => id !== old.id);
        return isReferenced ? others.toSpliced(-MAX_RECENT_DECISIONS, 0, old) : others;
      });
    }
  }

  /**
   * Updates the list on disk. Callers add a decision before they write it to KV and remove it after they delete it
   * there, so the list never misses one.
   */
  #updateDecisionList(of: (all: readonly ListedDecision[]) => ListedDecision[]): void {
    const { stateDir } = this.deps;
    try {
      writeDecisionList(stateDir, of(readDecisionList(stateDir)));
    } catch (error) {
      this.#logPruneFailure(error);
    }
  }

  /** A failed cleanup is only logged, because no placement depends on it. */
  #logPruneFailure(error: unknown): void {
    this.deps.logger.warn({ err: error }, "could not delete an old decision from Consul KV");
  }
}
