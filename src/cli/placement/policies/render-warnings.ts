/** Chooses the blocks of `policy render`, and finds out why they might not do what the user expects. */
import { readFileSync } from "node:fs";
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
import type { Evaluator } from "../../../policy/evaluate/evaluator.js";
import { amongOf } from "../../../policy/file/among.js";
import { hasTarget } from "../../../policy/file/policy.js";
import { readPolicy } from "../../../policy/file/policy-file.js";
import { nodesWithWarnings } from "../../../policy/node-warnings.js";
import { AgentError } from "../../../agents/agent-error.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { UsageError } from "../../command/failure.js";
import type { SourceFlags } from "../../command/flags/flags.js";
import { oneSideAdvice } from "./one-side-advice.js";
import { rankStatusWarnings, unsharedRuleWarnings } from "./rank-warnings.js";
import { type PlacementSource, withPlacementSource } from "../../sources/placement-source.js";
import { readNodes } from "../../sources/source.js";

interface RenderRequest {
  name: string;
  count: number | undefined;
  hard: boolean;
  /** Undefined without --spread and --no-spread. */
  spread: boolean | undefined;
}

interface BlockChoice {
  /** True if the blocks spread the job over the sides. */
  spread: boolean;
  /** Undefined if the policy cannot be read. */
  hasTarget: boolean | undefined;
  warnings: string[];
}

/**
 * The choice depends only on the request and the policy, so that a pipeline gets the same blocks during an outage. Rejects
 * with UsageError if the cluster has no such policy or a flag is needed, and with ApiError or ConsulError if the name for
 * a constraint cannot be checked.
 */
export async function checkRender(request: RenderRequest, flags: SourceFlags): Promise<BlockChoice> {
  try {
    return await withPlacementSource(flags, (source) => chooseWithCluster(request, source));
  } catch (error) {
    if (error instanceof PlacementError) throw new UsageError(`Cannot render: ${error.message}.`);
    if (!isUnreadable(error)) throw error;
    return chooseWithoutCluster(request, error);
  }
}

/** `isTargeted` is undefined if the policy cannot be read. */
export function chooseBlocks({ count, spread }: RenderRequest, isTargeted: boolean | undefined): BlockChoice {
  const obstacle = obstacleToSpread(count, isTargeted);
  return {
    spread: spread !== false && obstacle === undefined,
    hasTarget: isTargeted,
    warnings: spread && obstacle !== undefined ? [`--spread was ignored, because ${obstacle}`] : [],
  };
}

function obstacleToSpread(count: number | undefined, isTargeted: boolean | undefined): string | undefined {
  // A spread would send the canary of a single allocation to the far side.
  if (count === 1) return "a single allocation cannot be spread.";
  if (isTargeted !== false) return undefined;
  return "the policy has no target, such as a database. To use several zones, add your own spread block to the job.";
}

async function chooseWithCluster(request: RenderRequest, source: PlacementSource): Promise<BlockChoice> {
  const { name } = request;
  const named = new NamedPolicies({ stored: source.stored, wasm: {} });
  try {
    const evaluator = await named.open(name);
    const choice = chooseBlocks(request, hasTarget(evaluator.policy));
    const warnings = await clusterWarnings({ name, evaluator, spread: choice.spread }, source).catch(
      (error: unknown) => {
        if (!isUnreadable(error)) throw error;
        return [`Cannot check whether the ranks of ${name} are being written: ${error.message}`];
      },
    );
    return { ...choice, warnings: [...choice.warnings, ...warnings, ...unsharedRuleWarnings(evaluator.policy)] };
  } finally {
    await named.close();
  }
}

/** A job's owner often has no access to Consul. A stored policy can replace a shipped one, which the warning admits. */
function chooseWithoutCluster(request: RenderRequest, error: Error): BlockChoice {
  const { name, count, hard, spread } = request;
  const path = shippedPolicies().get(name);
  const shipped = path === undefined ? undefined : readPolicy(readFileSync(path));
  const isTargeted = shipped?.ok ? hasTarget(shipped.file.policy) : undefined;
  const cause = `Cannot read the cluster: ${error.message}`;
  // With a misspelt name, the constraint would admit every client.
  if (isTargeted === undefined && hard) throw error;
  if (isTargeted === undefined && spread === undefined && count !== 1)
    throw new UsageError(
      `Cannot tell whether the policy ${name} has a target, such as a database. If it has one, add --spread, so that ` +
        `the job survives the loss of that zone. Otherwise, add --no-spread. ${cause}`,
    );
  const unchecked =
    isTargeted === undefined
      ? `The policy name ${name} was not checked. If the name is wrong, this output will have no effect in your job.`
      : `These blocks are for the shipped policy ${name}, whose ranks might not be written.`;
  const choice = chooseBlocks(request, isTargeted);
  return { ...choice, warnings: [...choice.warnings, `${unchecked} ${cause}`] };
}

function isUnreadable(error: unknown): error is ApiError | AgentError {
  return error instanceof ApiError || error instanceof AgentError;
}

async function clusterWarnings(
  { name, evaluator, spread }: { name: string; evaluator: Evaluator; spread: boolean },
  source: PlacementSource,
): Promise<string[]> {
  const policies = { spawn: evaluator };
  const [nodes, documents] = await Promise.all([readNodes(source), source.stored.eligibility()]);
  const lock = documents.find((document) => isLeaderLockKey(document.name));
  const status = lock && parseRankStatus(lock.value, name);
  // A leader that ranks by the policy reports on its services, which this reader's token might not be able to see.
  const names = status === undefined ? selectorsOf(policies) : [];
  const targets = await readTargets(source, names, { nodes });
  const nowMs = Date.now();
  const decision = await decideForRanks({ nodes, policies, services: servicesOf(status?.targets ?? targets), nowMs });
  return [
    ...rankStatusWarnings(name, status),
    spread ? oneSideAdvice(evaluator.policy, status) : undefined,
    spread ? otherRegionWarning(decision, healthyClients(decision, nodes, nowMs)) : undefined,
    ...problemsOf(targets),
    decision.priceWarning,
  ].filter((warning) => warning !== undefined);
}

/** Returns no names for a policy with selectors, because only Nomad knows which clients match them. */
function healthyClients(decision: Decision, nodes: readonly NodeView[], nowMs: number): Set<string> {
  if (amongOf(decision.applied.at(-1)?.evaluator.policy).length > 0) return new Set();
  const { byNode } = standingsOf(decision, nodesWithWarnings(nodes, nowMs));
  const clients = nodes.filter(({ state }) => state?.record.nomadNodeId !== undefined).map(({ name }) => name);
  return new Set(clients.filter((name) => byNode.get(name)?.state === "good"));
}
