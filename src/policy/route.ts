/**
 * Orders the instances of a service by the rank that a policy gives their nodes. Instances on the same node are sorted
 * by ID.
 */
import { decide, type DecideInput, type Decision } from "./decide.js";
import type { CandidateStatus } from "./evaluate/evaluator.js";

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
}

export interface Route {
  /**
   * The best instance comes first. Instances on excluded nodes are omitted, and so are those on bad nodes unless no
   * other remains.
   */
  instances: RoutedInstance[];
  decision: Decision;
}

/**
 * Ranks the instances. `input.nodes` must have the whole cluster, because link rules can name nodes that do not run the
 * service.
 */
export async function route(instances: readonly Instance[], input: Omit<DecideInput, "among">): Promise<Route> {
  const decision = await decide({ ...input, among: new Set(instances.map(({ node }) => node)) });
  const chosen = decision.usable().flatMap(({ node, status, scorePpm }) =>
    instances
      .filter((instance) => instance.node === node)
      .sort((a, b) => (a.id < b.id ? -1 : 1))
      .map((instance) => ({ ...instance, status, scorePpm })),
  );
  return { instances: chosen, decision };
}
