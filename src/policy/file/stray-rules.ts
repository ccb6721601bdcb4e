/**
 * Classifies the unknown fields of a policy without `version`. Some are harmless notes, such as `owner`. Others are
 * stray rules: they are meant to choose nodes, but have no effect because they are misspelled or misplaced.
 */
import { VERSION_1_FIELDS, VERSION_2_FIELDS } from "./policy-fields.js";
import { nearestName } from "../../beacon/nearest-name.js";
import { isObject } from "./read-fields.js";

const DESCRIPTIVE_FIELDS = ["$schema", "name", "description", "tags"];

/** These fields of either version affect which node is chosen. */
const DECIDING_FIELDS = [
  VERSION_2_FIELDS,
  VERSION_1_FIELDS.rules.fields,
  VERSION_2_FIELDS.rules.fields,
  VERSION_2_FIELDS.scoring.fields,
]
  .flatMap((fields) => Object.keys(fields))
  .filter((name) => !DESCRIPTIVE_FIELDS.includes(name));

/** A field whose name contains one of these words is probably meant as a rule or a weight. */
const RULE_WORDS =
  /latency|jitter|loss|queue|price|reputation|bandwidth|capabilit|affinity|weight|scoring|(?:^|[^a-z])rules?(?:$|[^a-z])/;

export function isDecidingField(name: string): boolean {
  return DECIDING_FIELDS.includes(name);
}

/** Returns true if an unknown top-level field, or any field nested in it, looks like a rule, a weight or a setting. */
export function isStrayRule(name: string, value: unknown): boolean {
  if (nearestName(name, DECIDING_FIELDS) === "version" && Number(value) === 2) return true;
  return looksLikeRule(name, value);
}

function looksLikeRule(name: string, value: unknown): boolean {
  // A field with a non-numeric text, such as "latency_comment" or "role", is a note unless its name is exactly a policy
  // field's.
  if (typeof value === "string" && Number.isNaN(Number.parseFloat(value)))
    return name !== "version" && isDecidingField(name);
  const meant = nearestName(name, DECIDING_FIELDS);
  return (meant !== undefined && meant !== "version") || RULE_WORDS.test(name) || containsRule(value);
}

function containsRule(value: unknown): boolean {
  if (Array.isArray(value)) return value.some(containsRule);
  return isObject(value) && Object.entries(value).some(([name, item]) => looksLikeRule(name, item));
}
