/**
 * Orders the instances of a service by a policy, which ranks their nodes. Instances on the same node are in the order
 * of their IDs.
 */
import { decide, type DecideInput, type Decision } from "./decide.js";
import type { Status } from "./evaluate/evaluator.js";

export interface Instance {
  /** Consul node name, and the service ID there. */
  node: string;
  id: string;
  address: string;
  port: number;
}

export interface RoutedInstance extends Instance {
  status: Status;
  scorePpm: number;
}

export interface Route {
  /** Best first. Instances on excluded nodes are left out, and those on bad hosts unless no other is left. */
  instances: RoutedInstance[];
  decision: Decision;
}

/** `nodes`: all nodes of the cluster, because link rules can name nodes that do not run the service. */
export async function route(instances: readonly Instance[], input: Omit<DecideInput, "among">): Promise<Route> {
  const decision = await decide({ ...input, among: new Set(instances.map(({ node }) => node)) });
  const chosen = decision.able().flatMap(({ node, status, scorePpm }) =>
    instances
      .filter((instance) => instance.node === node)
      .sort((a, b) => (a.id < b.id ? -1 : 1))
      .map((instance) => ({ ...instance, status, scorePpm })),
  );
  return { instances: chosen, decision };
}
