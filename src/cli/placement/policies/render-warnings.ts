/** Finds out why the blocks of `policy render` might not do what the user expects, and how Nomad names the zones. */
import { readTargets } from "../../../features/placement/targets/read-targets.js";
import { problemsOf, selectorsOf, servicesOf } from "../../../features/placement/targets/target.js";
import { shippedPolicies } from "../../../features/placement/packaged-files.js";
import { isLeaderLockKey } from "../../../features/placement/leader/leader-lock.js";
import { PlacementError } from "../../../features/placement/placement-error.js";
import { NamedPolicies } from "../../../features/steering/ranks/policies/named-policies.js";
import { parseRankStatus, type RankStatus } from "../../../features/steering/ranks/rank-status.js";
import { decideForRanks } from "../../../features/steering/ranks/standings.js";
import { AgentError } from "../../../agents/agent-error.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { UsageError } from "../../command/failure.js";
import type { SourceFlags } from "../../command/flags/flags.js";
import { rankStatusWarnings, unsharedRuleWarnings } from "./rank-warnings.js";
import { type PlacementSource, withPlacementSource } from "../../sources/placement-source.js";
import { readNodes } from "../../sources/source.js";

interface RenderFacts {
  warnings: string[];
  zoneAttribute?: RankStatus["zoneAttribute"];
}

/**
 * A job file is often written far from the cluster, so a shipped policy needs no connection. Rejects with UsageError if
 * there is no such policy, and with ApiError or ConsulError if it cannot be looked up.
 */
export async function readRenderFacts(name: string, flags: SourceFlags): Promise<RenderFacts> {
  try {
    return await withPlacementSource(flags, (source) => factsOfCluster(name, source));
  } catch (error) {
    if (error instanceof PlacementError) throw new UsageError(`Cannot render: ${error.message}.`);
    if (!(error instanceof ApiError || error instanceof AgentError) || !shippedPolicies().has(name)) throw error;
    return { warnings: [`Cannot check whether the ranks of ${name} are being written: ${error.message}`] };
  }
}

async function factsOfCluster(name: string, source: PlacementSource): Promise<RenderFacts> {
  const named = new NamedPolicies({ stored: source.stored, wasm: {} });
  try {
    const policies = { spawn: await named.open(name) };
    const [nodes, documents] = await Promise.all([readNodes(source), source.stored.eligibility()]);
    const lock = documents.find((document) => isLeaderLockKey(document.name));
    const status = lock && parseRankStatus(lock.value, name);
    // A leader that ranks by the policy reports on its services, which this reader's token might not be able to see.
    const names = status === undefined ? selectorsOf(policies) : [];
    const targets = await readTargets(source, names, { nodes });
    const { priceWarning } = await decideForRanks({
      nodes,
      policies,
      services: servicesOf(targets),
      nowMs: Date.now(),
    });
    const warnings = [
      ...rankStatusWarnings(name, status),
      ...problemsOf(targets),
      ...(priceWarning === undefined ? [] : [priceWarning]),
      ...unsharedRuleWarnings(policies.spawn.policy),
    ];
    return { warnings, zoneAttribute: status?.zoneAttribute };
  } finally {
    await named.close();
  }
}
