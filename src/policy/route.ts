/**
 * Orders the instances of a service by the rank that a policy gives their nodes. Instances on the same node are sorted
 * by ID.
 */
import { isInService } from "../beacon/trust/node-view.js";
import { decide, type DecideInput, type Decision, NONE_WARNED } from "./decide.js";
import type { CandidateStatus, Evaluator } from "./evaluate/evaluator.js";
import { JsonEvaluator } from "./evaluate/json-evaluator.js";
import { type TargetContext, targetEnds } from "./evaluate/target-ends.js";
import type { LinkTarget } from "./file/policy.js";
import { warningsByCause } from "./node-warnings.js";

export interface Instance {
  /** The Consul node name and the service ID on that node identify the instance. */
  node: string;
  id: string;
  address: string;
  port: number;
}

export interface RoutedInstance extends Instance {
  status: CandidateStatus;
  scorePpm: number;
  /** True if the instance is behind the others only because its node is short of CPU. */
  isStarved?: true;
}

export interface Route {
  /**
   * The best instance comes first. Instances on excluded nodes are omitted, and so are those on bad nodes unless no
   * other remains. Those on starved nodes come last.
   */
  instances: RoutedInstance[];
  decision: Decision;
  /** True if the instances are usable only because unknown links count as neutral. */
  ignoresUnknownLinks?: true;
}

/**
 * Ranks the instances. `input.nodes` must have the whole cluster, because link rules can name nodes that do not run the
 * service. A missing target makes every link to it unknown, which must not take a healthy service off the network.
 */
export async function route(instances: readonly Instance[], input: Omit<DecideInput, "among">): Promise<Route> {
  const strict = await rankInstances(instances, input);
  if (strict.instances.length > 0) return strict;
  const cluster = tolerateMissingTarget(input.policies.cluster, input);
  const spawn = tolerateMissingTarget(input.policies.spawn, input);
  const lenient = await rankInstances(instances, { ...input, policies: { cluster, spawn } });
  return lenient.instances.length > 0 ? { ...lenient, ignoresUnknownLinks: true } : strict;
}

/** Makes unknown links neutral if one of the policy's targets is missing. The policy keeps its name and hash. */
function tolerateMissingTarget(evaluator: Evaluator | undefined, context: TargetContext): Evaluator | undefined {
  if (!(evaluator instanceof JsonEvaluator)) return evaluator;
  const { file, policy } = evaluator;
  if (!policy.allowsMissingTarget || !policy.links.some(({ target }) => isMissing(target, context))) return evaluator;
  return new JsonEvaluator({ ...file, policy: { ...policy, unknown: { ...policy.unknown, link: "neutral" } } });
}

/** A dead host counts too, because a leader that died with it still names it as the target's place. */
function isMissing(target: LinkTarget, context: TargetContext): boolean {
  const { hosts, standIns } = targetEnds(target, context);
  return standIns.length === 0 && !context.nodes.some((view) => hosts.includes(view.name) && isInService(view));
}

async function rankInstances(instances: readonly Instance[], input: DecideInput): Promise<Route> {
  const { faulty, starved } = input.warned ?? warningsByCause(input.nodes, input.nowMs);
  const among = new Set(instances.map(({ node }) => node));
  // A starved node still serves, and its load must not fall on the others for want of an address.
  const decision = await decide({ ...input, among, warned: { ...NONE_WARNED, faulty } });
  const ranked = instancesInOrder(instances, decision);
  const first = ranked.filter(({ node }) => !starved.has(node));
  if (first.length === 0) return { instances: ranked, decision };
  const last = ranked.filter(({ node }) => starved.has(node));
  return { instances: [...first, ...last.map((one) => ({ ...one, isStarved: true as const }))], decision };
}

function instancesInOrder(instances: readonly Instance[], decision: Decision): RoutedInstance[] {
  return decision.usable().flatMap(({ node, status, scorePpm }) =>
    instances
      .filter((instance) => instance.node === node)
      .sort((a, b) => (a.id < b.id ? -1 : 1))
      .map((instance) => ({ ...instance, status, scorePpm })),
  );
}
