/** Gathers what `cluster explain` says about a job that has the blocks of `policy render`. */
import { AgentError } from "../../../agents/agent-error.js";
import { connectNomad } from "../../../agents/nomad/connect.js";
import { nomadSettingsFrom } from "../../../agents/nomad/settings.js";
import { ApiError } from "../../../api/messages/api-error.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import { fetchRankedJob } from "../../../features/placement/api/policy-client.js";
import { referencedServiceNames } from "../../../features/placement/policies/service-nodes.js";
import { isLeaderLockKey } from "../../../features/placement/leader/leader-lock.js";
import { PlacementError } from "../../../features/placement/placement-error.js";
import { explainJob, type JobExplanation } from "../../../features/steering/explain/job-explanation.js";
import {
  parseRankedJob,
  RANKED_JOB_DOCUMENT,
  type RankedJob,
  readRankedJob,
} from "../../../features/steering/explain/ranked-job.js";
import { parseLedger } from "../../../features/steering/ledger.js";
import { NamedPolicies } from "../../../features/steering/ranks/policies/named-policies.js";
import { parseRankStatus } from "../../../features/steering/ranks/rank-status.js";
import { decideForRanks, sitesOf } from "../../../features/steering/ranks/standings.js";
import type { Decision } from "../../../policy/decide.js";
import { nodesWithWarnings } from "../../../policy/node-warnings.js";
import { serviceWarnings } from "../../../policy/target-warnings.js";
import { WasmPolicyError } from "../../../policy/wasm/wasm-host.js";
import { rankStatusWarnings } from "../../views/work/rank-warnings.js";
import { openClusterPolicy } from "../live-decision.js";
import type { PlacementSource } from "../placement-source.js";
import { isLedgerKey } from "../../../features/placement/leader/ledger-key.js";

/** Returns the job, or a sentence that says why it cannot be explained. Rejects with SettingsError. */
export async function findRankedJob(
  jobId: string,
  namespace: string | undefined,
  { endpoint }: PlacementSource,
): Promise<RankedJob | string> {
  if (endpoint.kind === "consul" && !process.env["NOMAD_ADDR"])
    return "To explain a Nomad job without a sidecar, set NOMAD_ADDR, and with ACLs also NOMAD_TOKEN.";
  const given = namespace ?? process.env["NOMAD_NAMESPACE"];
  // Operators often set NOMAD_NAMESPACE to "*" for Nomad's listings.
  const name = { jobId, namespace: given && given !== "*" ? given : "default" };
  let job: RankedJob | undefined;
  try {
    if (endpoint.kind === "consul")
      job = await readRankedJob(connectNomad(nomadSettingsFrom(process.env)).eligibility, name);
    else {
      const document = (await fetchRankedJob(name, endpoint.options)).find((one) => one.name === RANKED_JOB_DOCUMENT);
      job = document && parseRankedJob(document.value);
    }
  } catch (error) {
    if (!(error instanceof Error && ["ApiError", "NomadError"].includes(error.name))) throw error;
    return `Cannot ask Nomad for such a job: ${error.message}`;
  }
  if (job === undefined) return `No such Nomad job was found in the namespace ${name.namespace} (--namespace).`;
  return job.rankings.length > 0 ? job : "The Nomad job of this name lacks the blocks of `hypercore policy render`.";
}

/** Applies the job's policies to the verified `nodes`, as the leader does. Rejects with ApiError or ConsulError. */
export async function readJobExplanation(
  job: RankedJob,
  source: PlacementSource,
  nodes: readonly NodeView[],
): Promise<JobExplanation & { warnings: string[] }> {
  const documents = await source.stored.eligibility();
  const lock = documents.find(({ name }) => isLeaderLockKey(name));
  const ledger = documents.find(({ name }) => isLedgerKey(name));
  const statusOf = (policy: string) => lock && parseRankStatus(lock.value, policy);
  const warnings = job.rankings.flatMap(({ policy }) => rankStatusWarnings(policy, statusOf(policy)));
  // Only a leader that ranks keeps its reasons up to date.
  const isRanked = job.rankings.some(({ policy }) => statusOf(policy) !== undefined);
  const stays = ledger && isRanked ? (parseLedger(ledger.name, ledger.value).following?.stays ?? []) : [];
  const currentPolicies = job.rankings.flatMap(({ policy }) =>
    statusOf(policy) && !statusOf(policy)?.problem ? policy : [],
  );

  const nowMs = Date.now();
  const named = new NamedPolicies({ stored: source.stored, wasm: {} });
  const cluster = await openClusterPolicy(undefined, source);
  const own = nodes.filter(({ trust }) => trust !== "federated");
  const sites = sitesOf({ nodes: own, clients: job.rankings.flatMap(({ clients }) => clients), nowMs });
  const incomparable: string[] = [];
  const decideBy = async (policy: string) => {
    const policies = { cluster, spawn: await named.open(policy) };
    const names = referencedServiceNames(policies);
    // Often only the placers may read the service. Consul then refuses the request, or shows no instance.
    const services = await source.services(names).catch((error: unknown) => {
      if (error instanceof ApiError || error instanceof AgentError) return undefined;
      throw error;
    });
    if (services ? serviceWarnings({ nodes: own, services, sites }).length > 0 : names.length > 0)
      incomparable.push(policy);
    return decideForRanks({ nodes: own, policies, services, sites, nowMs });
  };
  try {
    const decisions = new Map<string, Decision>();
    for (const { policy } of job.rankings) {
      try {
        decisions.set(policy, await decideBy(policy));
      } catch (error) {
        if (!(error instanceof PlacementError || error instanceof WasmPolicyError)) throw error;
        warnings.push(`Cannot compare the nodes: ${error.message}`);
      }
    }
    if (incomparable.some((policy) => currentPolicies.includes(policy)))
      warnings.push(
        "Cannot read the policy's service. To see why a node is worse, run this command on a placer's node.",
      );
    const warned = nodesWithWarnings(nodes, nowMs);
    return { ...explainJob(job, { nodes, decisions, incomparable, warned, stays, currentPolicies }), warnings };
  } finally {
    await named.close();
    await cluster?.close?.();
  }
}
