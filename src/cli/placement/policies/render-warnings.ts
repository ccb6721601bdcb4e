/** Finds out why the blocks of `policy render` might not do what the user expects. */
import { readTargets } from "../../../features/placement/targets/read-targets.js";
import { problemsOf, selectorsOf, servicesOf } from "../../../features/placement/targets/target.js";
import { shippedPolicies } from "../../../features/placement/packaged-files.js";
import { isLeaderLockKey } from "../../../features/placement/leader/leader-lock.js";
import { PlacementError } from "../../../features/placement/placement-error.js";
import { NamedPolicies } from "../../../features/steering/ranks/policies/named-policies.js";
import { parseRankStatus } from "../../../features/steering/ranks/rank-status.js";
import { decideForRanks } from "../../../features/steering/ranks/standings.js";
import { AgentError } from "../../../agents/agent-error.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { UsageError } from "../../command/failure.js";
import type { SourceFlags } from "../../command/flags/flags.js";
import { rankStatusWarnings, spreadWarnings, unsharedRuleWarnings } from "./rank-warnings.js";
import { type PlacementSource, withPlacementSource } from "../../sources/placement-source.js";
import { readNodes } from "../../sources/source.js";

interface RenderRequest {
  name: string;
  hard: boolean;
  spread: boolean;
}

/**
 * A job's owner often has no access to Consul, and the blocks depend only on the name. Rejects with UsageError if the
 * cluster has no such policy, and with ApiError or ConsulError if the name for a constraint cannot be checked.
 */
export async function readRenderWarnings(request: RenderRequest, flags: SourceFlags): Promise<string[]> {
  const { name, hard, spread } = request;
  try {
    return await withPlacementSource(flags, (source) => warningsOfCluster(request, source));
  } catch (error) {
    if (error instanceof PlacementError) throw new UsageError(`Cannot render: ${error.message}.`);
    if (!(error instanceof ApiError || error instanceof AgentError)) throw error;
    const written = spread ? "ranks and sides" : "ranks";
    if (shippedPolicies().has(name))
      return [`Cannot check whether the ${written} of ${name} are being written: ${error.message}`];
    // With a misspelt name, the constraint would admit every client.
    if (hard) throw error;
    return [
      `The name ${name} is unchecked, and blocks with a wrong name steer nothing. Cannot read the cluster: ${error.message}`,
    ];
  }
}

async function warningsOfCluster({ name, spread }: RenderRequest, source: PlacementSource): Promise<string[]> {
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
    return [
      ...rankStatusWarnings(name, status),
      ...(spread ? spreadWarnings(policies.spawn.policy, status) : []),
      ...problemsOf(targets),
      ...(priceWarning === undefined ? [] : [priceWarning]),
      ...unsharedRuleWarnings(policies.spawn.policy),
    ];
  } finally {
    await named.close();
  }
}
