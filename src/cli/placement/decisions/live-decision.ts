/**
 * Applies policies to the current cluster state, for commands that evaluate them locally and place nothing. It prints a
 * warning if the nodes have a cluster policy that could not be applied.
 */
import { Flags } from "@oclif/core";
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import { decideAmongAvailable, type Decision, type Policies } from "../../../policy/decide.js";
import type { Evaluator } from "../../../policy/evaluate/evaluator.js";
import { openPolicy } from "../../../policy/open-policy.js";
import { readTargets, type TargetReadOptions } from "../../../features/placement/targets/read-targets.js";
import { problemsOf, selectorsOf, servicesOf, type Target } from "../../../features/placement/targets/target.js";
import { type SourceFlags, sourceFlags } from "../../command/flags/flags.js";
import { printable } from "../../terminal/printable.js";
import { printWarning } from "../../terminal/wrap.js";
import { invalidPolicyError, loadPolicy } from "../policies/policy-source.js";
import type { ServiceNodes } from "../../../policy/evaluate/target-ends.js";
import { type PlacementSource, withPlacementSource } from "../../sources/placement-source.js";
import type { Wan } from "../../sources/wan-reader.js";
import { readNodes, type WanSource } from "../../sources/source.js";
import { resolveJobFlag } from "../../sources/workload-id.js";

export const policyFlag = {
  summary: "Policy file, name or SHA-256 of a stored policy, or name of a shipped policy such as cost-optimized.",
  helpValue: "FILE|NAME",
};
export const clusterPolicyFlag = Flags.string({
  summary:
    "Cluster-wide policy that applies in addition. Default: the sidecar's cluster policy, or none with --consul.",
  helpValue: "FILE|NAME",
});
export const policyEvaluationFlags = {
  ...sourceFlags,
  "cluster-policy": clusterPolicyFlag,
  job: Flags.string({
    summary: "Name or Nomad job ID of the workload, for policies with anti_affinity or spread.",
    helpValue: "ID",
  }),
};

export interface PolicyEvaluationFlags extends SourceFlags {
  "cluster-policy"?: string | undefined;
  job?: string | undefined;
  federated?: boolean;
}

export interface LiveView {
  nodes: NodeView[];
  targets: Target[];
  services: ServiceNodes;
}

export interface LiveDecisionSource {
  policies: Policies;
  /** Reads the nodes, and where the policies' targets are. */
  read(options?: TargetReadOptions): Promise<LiveView>;
  freeCapacity: PlacementSource["freeCapacity"];
  wan: WanSource | undefined;
}

/**
 * Opens the source and the policies, calls `use`, and closes them. If there is no policy at all, the default spawn
 * policy applies. Rejects with WasmPolicyError, UsageError, ApiError or ConsulError.
 */
export function withLiveDecisionSource<T>(
  policy: string | undefined,
  options: PolicyEvaluationFlags,
  use: (live: LiveDecisionSource) => Promise<T>,
): Promise<T> {
  return withPlacementSource(options, async (source) => {
    const policies: Policies = {};
    let warned = false;
    try {
      if (policy !== undefined) policies.spawn = (await loadPolicy(policy, source.stored)).evaluator;
      policies.cluster = await openClusterPolicy(options["cluster-policy"], source);
      return await use({
        policies,
        freeCapacity: source.freeCapacity,
        wan: source.wan,
        read: async (readOptions) => {
          const nodes = await readNodes(source, readOptions?.signal);
          const targets = await readTargets(source, selectorsOf(policies), { nodes, ...readOptions });
          warned ||= warnOfClusterPolicy(policies, nodes);
          return { nodes, targets, services: servicesOf(targets) };
        },
      });
    } finally {
      for (const evaluator of Object.values(policies)) await evaluator?.close?.();
    }
  });
}

/**
 * Computes what a spawn would decide now, and calls `use` while the policies are still open. Rejects like
 * withLiveDecisionSource.
 */
export async function withLiveDecision<T>(
  policy: string,
  options: PolicyEvaluationFlags,
  use: (decision: Decision, wan?: Wan) => Promise<T> | T,
): Promise<T> {
  return withLiveDecisionSource(policy, options, async ({ policies, read, freeCapacity, wan }) => {
    if (wan !== undefined) {
      const { rankDatacenters } = await import("./wan-rank.js");
      const ranked = await rankDatacenters(wan, policies, await resolveJobFlag(options));
      warnOfClusterPolicy(
        policies,
        ranked.wan.datacenters.flatMap(({ nodes }) => nodes),
      );
      return use(ranked.decision, ranked.wan);
    }
    const [{ nodes, targets, services }, job] = await Promise.all([read(), resolveJobFlag(options)]);
    warnOfTargets(targets);
    const known = await freeCapacity(nodes);
    const input = { nodes, policies, services, nowMs: Date.now(), request: { job } };
    return use(await decideAmongAvailable({ ...input, acceptsFederated: options.federated }, known));
  });
}

export function warnOfTargets(targets: readonly Target[]): void {
  for (const warning of [...problemsOf(targets), ...targets.flatMap(({ warnings }) => warnings)]) printWarning(warning);
}

/** Prints the warning about a partly priced cluster to standard error, also with --json. */
export function warnOfUnsetPrices({ priceWarning }: Decision): void {
  if (priceWarning !== undefined) printWarning(priceWarning);
}

/** Opens the cluster policy given on the command line, or else the sidecar's. Returns undefined if there is none. */
export async function openClusterPolicy(
  given: string | undefined,
  source: PlacementSource,
): Promise<Evaluator | undefined> {
  if (given !== undefined) return (await loadPolicy(given, source.stored)).evaluator;
  const document = await source.clusterPolicy();
  if (document === undefined) return undefined;
  const opened = openPolicy(document.value, document.name);
  if (!opened.ok) throw invalidPolicyError(`the cluster's policy of ${source.name}`, opened.problems);
  return opened.evaluator;
}

/** Warns, and returns true, if the nodes have a cluster policy that is not among `policies`. */
function warnOfClusterPolicy(policies: Policies, nodes: readonly NodeView[]): boolean {
  const missing = policies.cluster === undefined ? reportedClusterPolicyIds(nodes) : [];
  if (missing.length === 0) return false;
  const advice = "Query a sidecar that has this policy, or add --cluster-policy FILE.";
  printWarning(`the cluster's policy was not applied (${missing.join(", ")}). ${advice}`);
  return true;
}

/** Returns the IDs of the cluster policies that the trusted nodes report in their signed states. */
function reportedClusterPolicyIds(nodes: readonly NodeView[]): string[] {
  return [...new Set(nodes.flatMap(({ trust, state }) => (isTrusted(trust) ? (state?.record.policy?.id ?? []) : [])))]
    .sort()
    .map(printable);
}
