/** Decodes the blocks with which a job says where its allocations go, and the values of a client that they refer to. */
import { createHash } from "node:crypto";
import * as json from "../../../base/json/json-fields.js";
import { matchesWildcard } from "../../../base/text/wildcard.js";
import { constraintFields, stringMap } from "../decode.js";

export const isDistinctProperty = ({ Operand }: json.JsonObject): boolean => Operand === "distinct_property";

const blocksOf = (level: json.JsonObject, name: string) =>
  json.property(name, json.arrayOrEmpty(json.anyObject)).read(level);
const constraint = json.object(constraintFields);
const affinity = json.object({ ...constraintFields, weight: json.at("Weight", json.field(Number)) });
const spreadTargets = json.mapped(
  json.arrayOrEmpty(json.object({ Value: json.string, Percent: json.count })),
  (targets) => new Map(targets.map(({ Value, Percent }) => [Value, Percent])),
);
const spread = json.object({
  attribute: json.at("Attribute", json.string),
  /** Empty for an even spread. */
  percentByValue: json.at("SpreadTarget", spreadTargets),
});

/** The result includes the blocks of the job, and those of the group's tasks. */
export function decodePlacementRules(group: json.JsonObject, job: json.JsonObject) {
  const levels = [job, group, ...blocksOf(group, "Tasks")];
  const blocks = (name: string) => levels.flatMap((level) => blocksOf(level, name));
  const all = [job["Datacenters"], job["NodePool"], ...["Affinities", "Spreads", "Constraints"].map(blocks)];
  return {
    /** Versions of a job that differ only in other things, such as an image or a count, have the same hash. */
    rulesHash: createHash("sha256").update(JSON.stringify(all)).digest("hex").slice(0, 16),
    affinities: blocks("Affinities").map((one) => affinity.read(one)),
    spreads: blocks("Spreads").map((one) => spread.read(one)),
    hasDistinctHosts: blocks("Constraints").some(
      ({ Operand, RTarget }) => Operand === "distinct_hosts" && RTarget !== "false",
    ),
    distinctProperties: levels.flatMap((level) =>
      blocksOf(level, "Constraints")
        .filter(isDistinctProperty)
        .map((one) => constraint.read(one))
        .map(({ attribute, value }) => ({ attribute, limit: Number(value || 1), countsAllGroups: level === job })),
    ),
  };
}

const reservedPorts = json.arrayOrEmpty(
  json.property("ReservedPorts", json.arrayOrEmpty(json.property("Value", json.count))),
);
const networks = json.object({
  ofGroup: json.at("Networks", reservedPorts),
  // Older job files declare the network in a task's resources.
  ofTasks: json.at("Tasks", json.arrayOrEmpty(json.property("Resources.Networks", reservedPorts))),
});

export function staticPortsOf(group: json.JsonObject): number[] {
  const { ofGroup, ofTasks } = networks.read(group);
  return [ofGroup, ...ofTasks].flat(2);
}

/** Returns a client's values by the names that job files use, such as `${meta.zone}`. */
export function decodeClientProperties(node: json.JsonObject): ReadonlyMap<string, string> {
  const { ID, Name, Datacenter, NodeClass, NodePool } = node;
  const sources = {
    node: {
      "unique.id": ID,
      "unique.name": Name,
      datacenter: Datacenter,
      class: NodeClass ?? "",
      pool: NodePool ?? "",
    },
    attr: node["Attributes"],
    meta: node["Meta"],
  };
  return new Map(
    Object.entries(sources).flatMap(([prefix, values]) =>
      [...stringMap.read(values)].map(([key, value]) => [`\${${prefix}.${key}}`, value] as const),
    ),
  );
}

/** Returns true if a job with these `datacenters` may run in this one. */
export function allowsDatacenter(patterns: readonly string[], datacenter: string): boolean {
  return patterns.some((pattern) => matchesWildcard(pattern, datacenter));
}
