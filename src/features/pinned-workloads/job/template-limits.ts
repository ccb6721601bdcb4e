/** Finds the parts of a job template that do not fit a workload, which is one allocation that is pinned to one node. */
import type { SpawnSpec } from "../spawn-order.js";
import type { Json, JsonObject } from "./job-template.js";

export const OWN_JOB_ADVICE =
  "For such a job, paste the output of `hypercore policy render POLICY` into your own job file";

/** Returns why the template cannot start this workload, or undefined if it can. `namespace` is the sidecar's. */
export function templateRefusal(
  template: JsonObject,
  namespace: string,
  { allowOverlap, batch }: Pick<SpawnSpec, "allowOverlap" | "batch">,
): string | undefined {
  const { Namespace, Periodic, ParameterizedJob } = template;
  // Nomad's own export of a job says "default", and NOMAD_NAMESPACE overrides that.
  if (typeof Namespace === "string" && !["", "default", namespace].includes(Namespace))
    return (
      `has the namespace "${Namespace}", but this sidecar places and watches jobs only in "${namespace}". ` +
      "Remove Namespace from the template, or set NOMAD_NAMESPACE on all sidecars"
    );
  if (Periodic || ParameterizedJob) return `is periodic or parameterized, so it starts nothing. ${OWN_JOB_ADVICE}`;
  if (copiesOf(template) === 0) return "has the count 0, so it starts nothing. Set Count to 1";
  if (isSystemJob(template) && !allowOverlap && !batch)
    return "is a system job, which Nomad does not stop on a node that is cut off. Start it with `nomad job run FILE`";
  return undefined;
}

/** Says how the pin changes the template's meaning, or returns undefined if it does not. */
export function templateWarning(template: JsonObject): string | undefined {
  const group = groupOf(template);
  const count = copiesOf(template);
  const parts = [template, group, group["Tasks"]].flat() as (JsonObject | null | undefined)[];
  const has = (field: string) => parts.some((part) => isFilledList(part?.[field]));
  const changes = [
    count > 1 && `all ${count} allocations run there`,
    has("Spreads") && "its spread has no effect",
    has("Affinities") && "its affinity has no effect",
    isSystemJob(template) && "the system job runs only there",
  ].filter((change) => change !== false);
  return changes.length === 0 ? undefined : `is pinned to one node, so ${changes.join(", and ")}. ${OWN_JOB_ADVICE}`;
}

export function copiesOf(template: JsonObject): number {
  return Number(groupOf(template)["Count"] ?? 1);
}

function groupOf(template: JsonObject): JsonObject {
  return (template["TaskGroups"] as readonly JsonObject[])[0] ?? {};
}

function isSystemJob({ Type }: JsonObject): boolean {
  return Type === "system" || Type === "sysbatch";
}

function isFilledList(value: Json | undefined): boolean {
  return Array.isArray(value) && value.length > 0;
}
