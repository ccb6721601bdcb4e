/** Finds out whether --spread suits the cluster, and why the blocks of `policy render` might not do what the user expects. */
import { readTargets } from "../../../features/placement/targets/read-targets.js";
import { problemsOf, selectorsOf, servicesOf } from "../../../features/placement/targets/target.js";
import { shippedPolicies } from "../../../features/placement/packaged-files.js";
import { isLeaderLockKey } from "../../../features/placement/leader/leader-lock.js";
import { PlacementError } from "../../../features/placement/placement-error.js";
import { NamedPolicies } from "../../../features/steering/ranks/policies/named-policies.js";
import { parseRankStatus } from "../../../features/steering/ranks/rank-status.js";
import { decideForRanks, standingsOf } from "../../../features/steering/ranks/standings.js";
import { otherRegionWarning } from "../../../features/steering/sites/other-regions.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import type { Decision } from "../../../policy/decide.js";
import { amongOf } from "../../../policy/file/among.js";
import { nodesWithWarnings } from "../../../policy/node-warnings.js";
import { AgentError } from "../../../agents/agent-error.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { UsageError } from "../../command/failure.js";
import type { SourceFlags } from "../../command/flags/flags.js";
import {
  checkSpread,
  rankStatusWarnings,
  SPREAD_NEEDS_SIDES,
  type SpreadCheck,
  unsharedRuleWarnings,
  withoutSpread,
} from "./rank-warnings.js";
import { type PlacementSource, withPlacementSource } from "../../sources/placement-source.js";
import { readNodes } from "../../sources/source.js";

interface RenderRequest {
  name: string;
  count: number | undefined;
  hard: boolean;
  spread: boolean;
}

/**
 * A job's owner often has no access to Consul, and the blocks depend only on the name. Rejects with UsageError if the
 * cluster has no such policy, and with ApiError or ConsulError if the name for a constraint cannot be checked.
 */
export async function checkRender(request: RenderRequest, flags: SourceFlags): Promise<SpreadCheck> {
  const { name, count, hard, spread } = request;
  // A spread would send the canary of a single allocation to the far side.
  if (spread && count === 1) {
    const { warnings } = await checkRender({ ...request, spread: false }, flags);
    return {
      spread: false,
      warnings: [...warnings, ...withoutSpread("a single allocation cannot be spread.").warnings],
    };
  }
  try {
    return await withPlacementSource(flags, (source) => checkWithCluster(request, source));
  } catch (error) {
    if (error instanceof PlacementError) throw new UsageError(`Cannot render: ${error.message}.`);
    if (!(error instanceof ApiError || error instanceof AgentError)) throw error;
    const isShipped = shippedPolicies().has(name);
    // With a misspelt name, the constraint would admit every client.
    if (hard && !isShipped) throw error;
    const unchecked = isShipped
      ? `Cannot check whether the ranks of ${name} are being written: ${error.message}`
      : `The policy name ${name} was not checked. If the name is wrong, this output will have no effect in ` +
        `your job. Cannot read the cluster: ${error.message}`;
    return { spread, warnings: spread ? [unchecked, SPREAD_NEEDS_SIDES] : [unchecked] };
  }
}

async function checkWithCluster({ name, spread }: RenderRequest, source: PlacementSource): Promise<SpreadCheck> {
  const named = new NamedPolicies({ stored: source.stored, wasm: {} });
  try {
    const policies = { spawn: await named.open(name) };
    const [nodes, documents] = await Promise.all([readNodes(source), source.stored.eligibility()]);
    const lock = documents.find((document) => isLeaderLockKey(document.name));
    const status = lock && parseRankStatus(lock.value, name);
    // A leader that ranks by the policy reports on its services, which this reader's token might not be able to see.
    const names = status === undefined ? selectorsOf(policies) : [];
    const targets = await readTargets(source, names, { nodes });
    const nowMs = Date.now();
    const decision = await decideForRanks({ nodes, policies, services: servicesOf(status?.targets ?? targets), nowMs });
    const check = spread ? checkSpread(policies.spawn.policy, status) : { spread, warnings: [] };
    const warnings = [
      ...rankStatusWarnings(name, status),
      ...check.warnings,
      check.spread ? otherRegionWarning(decision, healthyClients(decision, nodes, nowMs)) : undefined,
      ...problemsOf(targets),
      decision.priceWarning,
      ...unsharedRuleWarnings(policies.spawn.policy),
    ].filter((warning) => warning !== undefined);
    return { spread: check.spread, warnings };
  } finally {
    await named.close();
  }
}

/** Returns no names for a policy with selectors, because only Nomad knows which clients match them. */
function healthyClients(decision: Decision, nodes: readonly NodeView[], nowMs: number): Set<string> {
  if (amongOf(decision.applied.at(-1)?.evaluator.policy).length > 0) return new Set();
  const { byNode } = standingsOf(decision, nodesWithWarnings(nodes, nowMs));
  const clients = nodes.filter(({ state }) => state?.record.nomadNodeId !== undefined).map(({ name }) => name);
  return new Set(clients.filter((name) => byNode.get(name)?.state === "good"));
}
