/**
 * Tells a stray rule from a note. A policy without `version` can have unknown fields, such as `owner`. Others are meant
 * to choose nodes, but are misspelled or in the wrong place, and have no effect.
 */
import { VERSION_1, VERSION_2 } from "./policy-fields.js";
import { nearest } from "../../beacon/nearest-name.js";
import { isObject } from "./read-fields.js";

const LABELS = ["$schema", "name", "description", "tags"];

/** The fields of both versions that affect which node is chosen. */
const DECIDING_FIELDS = [VERSION_2, VERSION_1.rules.fields, VERSION_2.rules.fields, VERSION_2.scoring.fields]
  .flatMap((fields) => Object.keys(fields))
  .filter((name) => !LABELS.includes(name));

/** Parts of the names of rules and weights. */
const RULE_WORDS =
  /latency|jitter|loss|queue|price|reputation|bandwidth|capabilit|affinity|weight|scoring|(?:^|[^a-z])rules?(?:$|[^a-z])/;

export function isDecidingField(name: string): boolean {
  return DECIDING_FIELDS.includes(name);
}

/** Whether an unknown top-level field, or a field at any depth in it, looks like a rule, a weight or a setting. */
export function isStrayRule(name: string, value: unknown): boolean {
  if (nearest(name, DECIDING_FIELDS) === "version" && Number(value) === 2) return true;
  return looksLikeRule(name, value);
}

function looksLikeRule(name: string, value: unknown): boolean {
  // A text is a note, such as "latency_comment" or "role", unless it has the very name of a field.
  if (typeof value === "string" && Number.isNaN(Number.parseFloat(value)))
    return name !== "version" && isDecidingField(name);
  const meant = nearest(name, DECIDING_FIELDS);
  return (meant !== undefined && meant !== "version") || RULE_WORDS.test(name) || containsRule(value);
}

function containsRule(value: unknown): boolean {
  if (Array.isArray(value)) return value.some(containsRule);
  return isObject(value) && Object.entries(value).some(([name, item]) => looksLikeRule(name, item));
}
