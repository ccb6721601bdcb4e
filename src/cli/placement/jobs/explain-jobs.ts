/** Gathers what `cluster explain` needs besides the jobs: the leader's status, its reasons and the current scores. */
import type { NodeView } from "../../../beacon/trust/node-view.js";
import { PlacementError } from "../../../features/placement/placement-error.js";
import { noneIfUnreadable, readTargets } from "../../../features/placement/targets/read-targets.js";
import { problemsOf, selectorsOf, servicesOf, type Target } from "../../../features/placement/targets/target.js";
import { serviceAccessAdvice } from "../../../features/steering/explain/group-notes.js";
import { explainJob, type JobExplanation } from "../../../features/steering/explain/job-explanation.js";
import type { StoredDocument } from "../../../features/placement/stored-records.js";
import { leaderStateOf } from "../../../features/steering/explain/leader-state.js";
import type { RankedJob } from "../../../features/steering/explain/ranked-job.js";
import { nearClientsByPolicy } from "../../../features/steering/explain/row/nearness.js";
import { NamedPolicies } from "../../../features/steering/ranks/policies/named-policies.js";
import { decideForRanks, sitesOf } from "../../../features/steering/ranks/standings.js";
import { badClientIds } from "../../../features/steering/round/node-conditions.js";
import { lossyBoundaryWarning, withLossyZones } from "../../../features/steering/explain/lossy-zones.js";
import type { Decision } from "../../../policy/decide.js";
import { nodesWithWarnings } from "../../../policy/node-warnings.js";
import { WasmPolicyError } from "../../../policy/wasm/wasm-host.js";
import { rankStatusWarnings } from "../policies/rank-warnings.js";
import { openClusterPolicy } from "../decisions/live-decision.js";
import type { PlacementSource } from "../../sources/placement-source.js";

export interface ExplainContext {
  /** Undefined if the command reads only Nomad. */
  source: PlacementSource | undefined;
  /** The nodes are verified. */
  nodes: readonly NodeView[];
  /** The result of `StoredRecords.eligibility()`. */
  documents: readonly StoredDocument[];
  sourceArguments: readonly string[];
}

/** Rejects with ApiError or ConsulError. */
export async function explainJobs(
  jobs: readonly RankedJob[],
  { source, nodes, documents, sourceArguments }: ExplainContext,
): Promise<{ jobs: JobExplanation[]; warnings: string[] }> {
  const rankings = new Map(jobs.flatMap((job) => job.rankings.map(({ policy, clients }) => [policy, clients])));
  const policies = [...rankings.keys()];
  const nowMs = Date.now();
  const { statusOf, inputs: fromLeader } = leaderStateOf(documents, policies, nowMs);
  if (source === undefined) {
    const unknown = {
      ...fromLeader,
      nodes,
      decisions: new Map(),
      incomparable: [],
      warned: new Map(),
      sourceArguments,
    };
    return { jobs: jobs.map((job) => explainJob(job, unknown)), warnings: [] };
  }
  const { currentPolicies } = fromLeader;
  const { decisions, incomparable, failures, sites } = await applyPolicies(
    rankings,
    fromLeader.targets,
    source,
    nodes,
    nowMs,
  );
  const warnings = policies.flatMap((policy) => {
    const [status, failure] = [statusOf(policy), failures.get(policy)];
    // No setting of the leader helps a policy that is gone.
    if (failure !== undefined && !currentPolicies.includes(policy)) return `The ranks are frozen, because ${failure}.`;
    // The leader's warnings do not name their policy.
    const prefix = policies.length > 1 && currentPolicies.includes(policy) ? `${policy}: ` : "";
    const ofRanks = rankStatusWarnings(policy, status).concat(decisions.get(policy)?.priceWarning ?? []);
    return [
      ...ofRanks.map((warning) => prefix + warning),
      ...(failure === undefined ? [] : [`Cannot compare the nodes: ${failure}`]),
    ];
  });
  const readsConsul = source.endpoint.kind === "consul";
  for (const policy of incomparable.filter((one) => currentPolicies.includes(one)))
    warnings.push(
      `Cannot read the target service of the policy ${policy}, so the reasons for the ranks are not ` +
        `shown. ${serviceAccessAdvice(readsConsul)}`,
    );
  warnings.push(...sites.lossyBoundaries.map(lossyBoundaryWarning));
  const clients = [...rankings.values()].flat();
  const warned = withLossyZones(nodesWithWarnings(nodes, nowMs), sites.lossyBoundaries, nodes, clients);
  const faults = { warned, badClientIds: badClientIds({ nodes, nowMs }) };
  const inputs = { ...fromLeader, ...faults, nodes, sites, decisions, incomparable, readsConsul, sourceArguments };
  const nearClients = nearClientsByPolicy(rankings, inputs);
  return { jobs: jobs.map((job) => explainJob(job, { ...inputs, nearClients })), warnings: [...new Set(warnings)] };
}

/** Applies each policy to the nodes as the leader does. `rankings` has the ranked clients by policy. */
async function applyPolicies(
  rankings: ReadonlyMap<string, RankedJob["rankings"][number]["clients"]>,
  leadersTargets: ReadonlyMap<string, readonly Target[]>,
  source: PlacementSource,
  nodes: readonly NodeView[],
  nowMs: number,
) {
  const named = new NamedPolicies({ stored: source.stored, wasm: {} });
  const cluster = await openClusterPolicy(undefined, source);
  const own = nodes.filter(({ trust }) => trust !== "federated");
  const sites = sitesOf({ nodes: own, clients: [...rankings.values()].flat(), nowMs });
  const decisions = new Map<string, Decision>();
  const failures = new Map<string, string>();
  const incomparable: string[] = [];
  const decideBy = async (policy: string) => {
    const policies = { cluster, spawn: await named.open(policy) };
    const names = selectorsOf(policies);
    // Often only the placers may read the service. Consul then refuses the request, or shows no instance.
    const targets = await readTargets(source, names, { nodes: own, sites }).catch(noneIfUnreadable);
    const isUnread = targets.length < names.length || problemsOf(targets).length > 0;
    if (isUnread) incomparable.push(policy);
    const services = servicesOf(isUnread ? (leadersTargets.get(policy) ?? []) : targets);
    return decideForRanks({ nodes: own, policies, services, sites, nowMs });
  };
  try {
    for (const policy of rankings.keys()) {
      try {
        decisions.set(policy, await decideBy(policy));
      } catch (error) {
        if (!(error instanceof PlacementError || error instanceof WasmPolicyError)) throw error;
        failures.set(policy, error.message);
      }
    }
    return { decisions, incomparable, failures, sites };
  } finally {
    await named.close();
    await cluster?.close?.();
  }
}
