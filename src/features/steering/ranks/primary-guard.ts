/** Keeps the ranks from following a replica, or a stale primary as after a split brain. It does no I/O. */
import type { Policies } from "../../../policy/decide.js";
import { hasTag } from "../../../policy/evaluate/target-ends.js";
import { SEVERAL_HOSTS_TAG } from "../../../policy/file/policy-fields.js";
import { parseSelector } from "../../../policy/file/service-selector.js";
import type { Instance, Instances } from "../../placement/targets/instance.js";
import { hostsOf, meansOneHost } from "../../placement/targets/primaries.js";
import { selectorsOf, type Target } from "../../placement/targets/target.js";
import { hostsText } from "../../placement/targets/wording.js";

/** The last replica is alone once the primary has been deregistered, so only its past tells it from a primary that warns. */
export class ReplicaFilter {
  /** The hosts whose instance has warned ever since it stood beside a passing one, by selector. A new leader knows none. */
  #replicas = new Map<string, readonly string[]>();

  /** `nodesOf` returns the nodes on which a target has been since its last move. */
  constructor(private readonly nodesOf: (selector: string) => string[] | undefined) {}

  /** Marks the replicas as unusable. Call it in each round. */
  review(found: Instances): Instances {
    this.#replicas = new Map([...found].map(([selector, all]) => [selector, this.#replicasAmong(all, selector)]));
    const marked = (selector: string, one: Instance): Instance =>
      one.hasOwnWarning && this.#isReplica(selector, one.node) ? { ...one, unusable: one.unusable ?? "warning" } : one;
    return new Map([...found].map(([selector, all]) => [selector, all.map((one) => marked(selector, one))]));
  }

  #replicasAmong(all: readonly Instance[], selector: string): string[] {
    const tagged = all.filter((one) => hasTag(one, parseSelector(selector).tag));
    const hasPrimary = tagged.some((one) => one.unusable === undefined && !one.hasOwnWarning);
    const before = this.#replicas.get(selector) ?? [];
    return tagged.flatMap(({ node, hasOwnWarning }) =>
      hasOwnWarning && (hasPrimary || before.includes(node)) ? node : [],
    );
  }

  /** Without a tag, nothing announces a promotion, so an instance that warns counts only where the target already is. */
  #isReplica(selector: string, node: string): boolean {
    return parseSelector(selector).tag === undefined
      ? this.nodesOf(selector)?.includes(node) === false
      : this.#replicas.get(selector)?.includes(node) === true;
  }
}

/** The ranked policy decides for the services that it names, and the cluster policy for the others. */
export function isForOneHost(selector: string, policies: Policies): boolean {
  return meansOneHost(selector, (isOwn(selector, policies) ? policies.spawn : policies.cluster)?.policy);
}

/** Returns a problem for each target that belongs on one host, and has several. `name` is that of the ranked policy. */
export function secondHostProblems(name: string, policies: Policies, targets: readonly Target[]): string[] {
  return targets.flatMap(({ selector, places }) => {
    const hosts = hostsOf(places);
    if (hosts.length < 2 || !isForOneHost(selector, policies)) return [];
    const acceptAll = isOwn(selector, policies)
      ? `run \`hypercore policy put ${name} --several-hosts\``
      : `add the tag ${SEVERAL_HOSTS_TAG} to the cluster policy`;
    return (
      `${hostsText(selector, hosts)} The ranks are frozen, and may favour a stale host. ` +
      `Remove the stale instance or tag. If all are intended, ${acceptAll}.`
    );
  });
}

function isOwn(selector: string, { spawn }: Policies): boolean {
  return selectorsOf({ spawn }).includes(selector);
}
