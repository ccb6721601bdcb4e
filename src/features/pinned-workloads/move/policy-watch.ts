/**
 * Checks all nodes against the policies of running workloads: the cluster's, and each distinct policy of a spawn
 * request. The results are kept only in memory, so a new placement leader times violations and better nodes from 0
 * again.
 */
import type { Logger } from "pino";
import type { ClusterCache } from "../../../beacon/quality/cluster-cache.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import { decide, type Policies, NONE_WARNED } from "../../../policy/decide.js";
import { openPolicy } from "../../../policy/open-policy.js";
import { policyHash } from "../../../policy/stored-policy.js";
import { nodesWithWarnings } from "../../../policy/node-warnings.js";
import type { WasmHostOptions } from "../../../policy/wasm/wasm-host.js";
import type { Clock } from "../../../runtime/clock.js";
import type { ClusterPolicy } from "../../placement/policies/cluster-policy.js";
import { readTargets, type TargetSource } from "../../placement/targets/read-targets.js";
import { selectorsOf, servicesOf } from "../../placement/targets/target.js";
import { PolicyViolations } from "./policy-violations.js";
import { RebalanceTargets } from "./rebalance-targets.js";

/** If two policy checks are further apart than this, violations and better nodes are timed from 0 again. */
const MAX_CHECK_GAP_MS = 20_000;

interface WatchedPolicies {
  /**
   * `policies.spawn` is undefined if the spawn request had no policy, or if the policy in the job's meta is unreadable.
   */
  policies: Policies;
  violations: PolicyViolations;
  targets: RebalanceTargets;
}

export interface PolicyWatchDeps {
  targets: TargetSource;
  /** Lists the nodes of this cluster, without those of federated clusters. */
  nodes: () => Promise<NodeView[]>;
  cache?: ClusterCache;
  clusterPolicy: ClusterPolicy | undefined;
  wasm: WasmHostOptions;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  logger: Pick<Logger, "debug">;
}

export class PolicyWatch {
  readonly #watchedPolicies = new Map<string, WatchedPolicies>();

  constructor(private readonly deps: PolicyWatchDeps) {}

  /**
   * Ranks the nodes by each policy in `inUse`, where undefined stands for a request without its own policy. It skips a
   * policy that fails.
   */
  async check(inUse: readonly (Uint8Array | undefined)[], signal: AbortSignal): Promise<void> {
    const { nodes, clock, logger } = this.deps;
    const monoMs = clock.monoMs();
    const byKey = new Map(inUse.map((policy) => [policyKey(policy), policy]));
    for (const key of this.#watchedPolicies.keys()) if (!byKey.has(key)) this.#stopWatching(key);
    for (const [key, policy] of byKey)
      if (!this.#watchedPolicies.has(key)) this.#watchedPolicies.set(key, this.#startWatching(policy));
    const watched = [...this.#watchedPolicies.values()].filter(
      ({ policies }) => policies.cluster !== undefined || policies.spawn !== undefined,
    );
    if (watched.length === 0) return;
    const views = await nodes();
    const warned = nodesWithWarnings(views, clock.nowMs(), this.deps.cache);
    for (const { policies, violations, targets } of watched) {
      try {
        const located = await readTargets(this.deps.targets, selectorsOf(policies), { nodes: views, signal });
        const services = servicesOf(located);
        const decision = await decide({ nodes: views, policies, nowMs: clock.nowMs(), services, warned: NONE_WARNED });
        violations.update(decision, { monoMs, maxGapMs: MAX_CHECK_GAP_MS });
        targets.update(decision, { monoMs, maxGapMs: MAX_CHECK_GAP_MS, warned });
      } catch (error) {
        logger.debug({ err: error }, "could not check the nodes against a policy");
      }
    }
  }

  resultsFor(policy: Uint8Array | undefined): Pick<WatchedPolicies, "violations" | "targets"> | undefined {
    return this.#watchedPolicies.get(policyKey(policy));
  }

  /** Forgets all results, and ends the worker threads of WebAssembly policies. */
  forget(): void {
    for (const key of this.#watchedPolicies.keys()) this.#stopWatching(key);
  }

  #startWatching(policy: Uint8Array | undefined): WatchedPolicies {
    const { clusterPolicy, wasm } = this.deps;
    const opened = policy === undefined ? undefined : openPolicy(policy, "spawn", wasm, true);
    const spawn = opened?.ok === true ? opened.evaluator : undefined;
    return {
      policies: { cluster: clusterPolicy?.evaluator, spawn },
      violations: new PolicyViolations(),
      targets: new RebalanceTargets(),
    };
  }

  #stopWatching(key: string): void {
    const { spawn } = this.#watchedPolicies.get(key)?.policies ?? {};
    this.#watchedPolicies.delete(key);
    void spawn
      ?.close?.()
      .catch((error: unknown) => this.deps.logger.debug({ err: error }, "could not end the worker of a policy module"));
  }
}

function policyKey(policy: Uint8Array | undefined): string {
  return policy === undefined ? "" : policyHash(policy);
}
