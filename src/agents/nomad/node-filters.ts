/**
 * Finds what limits a task group to certain clients, and words it as a filter for Nomad's list of nodes. Nomad then
 * judges all clients in one call, and runs a user's regular expression itself. The operators follow checkConstraint()
 * in Nomad's scheduler/feasible/feasible.go.
 */
import * as json from "../../base/json/json-fields.js";
import { constraintFields, taskGroups } from "./decode.js";

export interface NodeRequirement {
  /** The requirement's name for a person, as in `constraint ${node.class} = compute`. */
  name: string;
  /** The filter for the clients that meet the requirement. It is absent if no filter can say that. */
  filter?: string | undefined;
  /** Absent for a requirement that is not about an attribute, such as a volume. */
  constraint?: Constraint;
  /** True for a driver, and for a constraint that Nomad has added. */
  isImplicit?: true;
}

type Constraint = ReturnType<typeof constraint.read>;
const constraint = json.object(constraintFields);
const named = json.object({ Name: json.stringOrEmpty });
const volume = json.object({ Type: json.stringOrEmpty, Source: json.stringOrEmpty, PerAlloc: json.anyValue });
const volumes = json.property("Volumes", json.mapOf(volume));
const blocksOf = (level: json.JsonObject, path: string) =>
  json.property(path, json.arrayOrEmpty(json.anyObject)).read(level);

/** Returns the requirements of each group by its name. They include those of the job and of the group's tasks. */
export function requirementsByGroup(job: json.JsonObject): Map<string, NodeRequirement[]> {
  return new Map(taskGroups.read(job).map((group) => [named.read(group).Name, requirementsOf(group, job)]));
}

function requirementsOf(group: json.JsonObject, job: json.JsonObject): NodeRequirement[] {
  const tasks = blocksOf(group, "Tasks");
  const all = [
    ...[job, group, ...tasks]
      .flatMap((level) => blocksOf(level, "Constraints"))
      .map((one) => constraint.read(one))
      .filter(({ operator }) => !operator.startsWith("distinct_"))
      .map(constraintRequirement),
    ...tasks.flatMap(({ Driver }) => (typeof Driver === "string" ? driverRequirement(Driver) : [])),
    ...[...volumes.read(group).values()].map(({ Type, Source, PerAlloc }) => ({
      name: `volume "${Source}"`,
      filter: Type === "host" && !PerAlloc && canQuote(Source) ? `${quote(Source)} in HostVolumes` : undefined,
    })),
    ...tasks
      .flatMap((task) => blocksOf(task, "Resources.Devices"))
      .map((device) => ({ name: `device "${named.read(device).Name}"` })),
  ];
  return [...new Map(all.map((one) => [one.name, one])).values()];
}

/** A client has this attribute for each driver that it has detected. */
function driverRequirement(driver: string): NodeRequirement {
  const detected = { attribute: `\${attr.driver.${driver}}`, operator: "=", value: "1" };
  return { ...constraintRequirement(detected), name: `driver ${driver}`, isImplicit: true };
}

/** Nomad adds such constraints for services, secrets and bridges. Nearly every client with the attribute meets them. */
const IMPLICIT_ATTRIBUTE = /^\$\{attr\.((consul|vault)(\.[\w-]+)?\.(version|grpc)|nomad\.version|plugins\.cni\..+)\}$/;

function constraintRequirement(given: Constraint): NodeRequirement {
  const { attribute, operator, value } = given;
  const isImplicit = IMPLICIT_ATTRIBUTE.test(attribute) && ["semver", ">"].includes(operator);
  return {
    name: `constraint ${attribute} ${operator} ${value}`.trimEnd(),
    filter: filterOf(isImplicit ? { attribute, operator: "is_set", value: "" } : given),
    constraint: given,
    ...(isImplicit && { isImplicit }),
  };
}

/** Returns the filter for the clients that meet the constraint, or undefined if no filter can say that. */
export function filterOf({ attribute, operator, value }: Constraint): string | undefined {
  const field = fieldOf(attribute);
  if (field === undefined || value.startsWith("${") || !canQuote(value)) return undefined;
  const { path, isSet } = field;
  const equals = `${isSet} and ${path} == ${quote(value)}`;
  const matches = (pattern: string) => `${path} matches ${quote(pattern)}`;
  const items = value.split(",").map((item) => escapeRegExp(item.trim()));
  const contains = (item: string) => matches(`(^|,)\\s*(${item})\\s*(,|$)`);
  switch (operator) {
    case "=":
    case "==":
    case "is":
      return equals;
    case "!=":
    case "not":
      return `not (${equals})`;
    case "is_set":
      return isSet;
    case "is_not_set":
      return `not (${isSet})`;
    case "regexp":
      return `${isSet} and ${matches(value)}`;
    case "set_contains":
    case "set_contains_all":
      return [isSet, ...items.map(contains)].join(" and ");
    case "set_contains_any":
      return `${isSet} and ${contains(items.join("|"))}`;
    default:
      return undefined;
  }
}

const NODE_FIELDS = new Map([
  ["${node.unique.id}", "ID"],
  ["${node.unique.name}", "Name"],
  ["${node.datacenter}", "Datacenter"],
  ["${node.class}", "NodeClass"],
  ["${node.pool}", "NodePool"],
]);

/** A filter fails on a key that a map lacks, so `isSet` must come first. A node's own fields always count as set. */
function fieldOf(attribute: string): { path: string; isSet: string } | undefined {
  const path = NODE_FIELDS.get(attribute);
  if (path !== undefined) return { path, isSet: "ID is not empty" };
  const [, source, key] = /^\$\{(attr|meta)\.([^"`\\]+)\}$/.exec(attribute) ?? [];
  if (key === undefined) return undefined;
  const map = source === "attr" ? "Attributes" : "Meta";
  return { path: `${map}[${quote(key)}]`, isSet: `${quote(key)} in ${map}` };
}

/** A filter's raw string has no escapes. In double quotes, a value that begins with a slash would be taken for a path. */
const quote = (text: string) => `\`${text}\``;
const canQuote = (text: string) => !text.includes("`");
const escapeRegExp = (text: string) => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
