/**
 * Says where a policy's target is, and how IBRL knows. The leader publishes this in its lock, so it must contain nothing
 * that changes with each measurement.
 */
import * as json from "../../../base/json/json-fields.js";
import { stringEnum } from "../../../base/fields.js";
import type { Policies } from "../../../policy/decide.js";
import type { ServiceNodes } from "../../../policy/evaluate/target-ends.js";
import { parseSelector } from "../../../policy/file/service-selector.js";

export type Place = ReturnType<typeof place.read>;
const place = json.object({
  /** The name of a Consul node, the ID of a Nomad client, or a DNS name. */
  node: json.text,
  /** The Consul node whose sidecar runs beside the instance. */
  host: json.optional(json.text),
  /** The address by which the instance was located. */
  address: json.optional(json.text),
  zone: json.optional(json.text),
  /** The source of the location. README.md explains each. */
  how: stringEnum(["sidecar", "label", "datacenter", "subnet", "measured", "unknown"]),
  /** The nodes whose links count in place of the instance's own, if no running sidecar measures those. */
  standIns: json.array(json.text),
  /** True if the place is measured, and another site is about as near. */
  isZoneUncertain: json.optional(json.boolean),
});

export type Target = ReturnType<typeof targetField.read>;
export const targetField = json.object({
  selector: json.text,
  /** One place for each instance that counts. */
  places: json.array(place),
  /** The reason why no work can be placed near the target. */
  problem: json.optional(json.string),
  /** True if the problem is only that the first measurements are not in yet. */
  isBeingLocated: json.optional(json.boolean),
  /** The reasons why work might not be as near as the policy's owner expects. */
  warnings: json.array(json.string),
});

/** Returns the policies' targets as selectors, such as `postgres[tag=primary]`. A target that is a node needs none. */
export function selectorsOf(policies: Policies): string[] {
  const named = [policies.cluster, policies.spawn].flatMap((evaluator) => evaluator?.policy ?? []);
  const targets = named.flatMap(({ links, traffic }) => [
    ...links.map(({ target }) => target),
    ...traffic.map(({ to }) => to),
  ]);
  const services = targets.filter((target) => typeof target === "object" && "service" in target);
  return [...new Set(services.map(({ service }) => service))];
}

/** Returns the targets in the form that a policy's evaluation takes. */
export function servicesOf(targets: readonly Target[]): ServiceNodes {
  return new Map(
    targets.map(({ selector, places }) => {
      const tags = [parseSelector(selector).tag ?? []].flat();
      return [selector, places.map((one) => ({ tags, ...one }))];
    }),
  );
}

/** Returns the zones that the target is known to be in. A policy with several targets has no zone that is near. */
export function certainZonesOf(targets: readonly Target[]): string[] {
  const [target, second] = targets;
  if (target === undefined || target.problem !== undefined || second !== undefined) return [];
  return target.places.flatMap(({ zone, isZoneUncertain }) => (isZoneUncertain ? [] : (zone ?? [])));
}

export function problemsOf(targets: readonly Target[]): string[] {
  return targets.flatMap(({ problem }) => problem ?? []);
}
