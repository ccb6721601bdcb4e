/** Keeps the ranks from following a replica, or a stale primary as after a split brain. It does no I/O. */
import type { Policies } from "../../../policy/decide.js";
import { SEVERAL_HOSTS_TAG } from "../../../policy/file/policy-fields.js";
import { parseSelector } from "../../../policy/file/service-selector.js";
import type { Instance, Instances } from "../../placement/targets/instance.js";
import { hostsOf, meansOneHost } from "../../placement/targets/primaries.js";
import { selectorsOf, type Target } from "../../placement/targets/target.js";
import { hostsText } from "../../placement/targets/wording.js";
import type { TargetMoves } from "./target-moves.js";

/**
 * Without a tag, only a warning tells a replica from the primary. The last replica is alone once the primary has been
 * deregistered, so an instance that warns counts only on the host where the target already is.
 */
export function withoutReplicas(found: Instances, moves: Pick<TargetMoves, "nodesOf">): Instances {
  return new Map(
    [...found].map(([selector, instances]) => {
      const known = parseSelector(selector).tag === undefined ? moves.nodesOf(selector) : undefined;
      const review = (one: Instance): Instance =>
        one.hasOwnWarning && known?.includes(one.node) === false
          ? { ...one, unusable: one.unusable ?? "warning" }
          : one;
      return [selector, instances.map(review)];
    }),
  );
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
