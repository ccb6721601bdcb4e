/** Decodes the blocks with which a job says where its allocations go, and the values of a client that they refer to. */
import { createHash } from "node:crypto";
import { type JsonObject, optionalObject, readCount, readObjects, readString } from "../json.js";
import { decodeMeta } from "./decode.js";

export const isDistinctProperty = ({ Operand }: JsonObject): boolean => Operand === "distinct_property";

/** The result includes the blocks of the job, and those of the group's tasks. */
export function decodePlacementRules(group: JsonObject, job: JsonObject) {
  const levels = [job, group, ...readObjects(group, "Tasks")];
  const blocks = (name: string) => levels.flatMap((level) => readObjects(level, name));
  const all = [job["Datacenters"], job["NodePool"], ...["Affinities", "Spreads", "Constraints"].map(blocks)];
  return {
    /** Versions of a job that differ only in other things, such as an image or a count, have the same hash. */
    rulesHash: createHash("sha256").update(JSON.stringify(all)).digest("hex").slice(0, 16),
    affinities: blocks("Affinities").map((affinity) => ({
      attribute: readString(affinity, "LTarget"),
      operator: readString(affinity, "Operand"),
      value: readString(affinity, "RTarget"),
      weight: Number(affinity["Weight"]),
    })),
    spreads: blocks("Spreads").map((spread) => ({
      attribute: readString(spread, "Attribute"),
      /** The map is empty for an even spread. */
      percentByValue: new Map(
        readObjects(spread, "SpreadTarget").map((one) => [readString(one, "Value"), readCount(one, "Percent")]),
      ),
    })),
    hasDistinctHosts: blocks("Constraints").some(
      ({ Operand, RTarget }) => Operand === "distinct_hosts" && RTarget !== "false",
    ),
    distinctProperties: levels.flatMap((level) =>
      readObjects(level, "Constraints")
        .filter(isDistinctProperty)
        .map((constraint) => ({
          attribute: readString(constraint, "LTarget"),
          limit: Number(constraint["RTarget"] || 1),
          countsAllGroups: level === job,
        })),
    ),
  };
}

/** Returns a client's values by the names that job files use, such as `${meta.zone}`. */
export function decodeClientProperties(node: JsonObject): ReadonlyMap<string, string> {
  const { ID, Name, Datacenter, NodeClass, NodePool } = node;
  const sources = {
    node: {
      "unique.id": ID,
      "unique.name": Name,
      datacenter: Datacenter,
      class: NodeClass ?? "",
      pool: NodePool ?? "",
    },
    attr: optionalObject(node, "Attributes"),
    meta: optionalObject(node, "Meta"),
  };
  return new Map(
    Object.entries(sources).flatMap(([prefix, values]) =>
      [...decodeMeta(values)].map(([key, value]) => [`\${${prefix}.${key}}`, value] as const),
    ),
  );
}

/** Returns true if a job with these `datacenters` may run in this one. Nomad's only wildcard is `*`. */
export function allowsDatacenter(patterns: readonly string[], datacenter: string): boolean {
  return patterns.some((pattern) => {
    const [first = "", ...middle] = pattern.split("*");
    const last = middle.pop();
    if (last === undefined || !datacenter.startsWith(first)) return pattern === datacenter;
    let rest = datacenter.slice(first.length);
    for (const part of middle) {
      if (!rest.includes(part)) return false;
      rest = rest.slice(rest.indexOf(part) + part.length);
    }
    return rest.endsWith(last);
  });
}
