/**
 * Validates a parsed JSON value against a table of fields. It reports all problems at once, each with its path and the
 * valid values.
 */
import { nearestName } from "../../base/text/nearest-name.js";
import { describeValidValues, type FieldSpec, requiresUniqueItems, object, type ObjectSpec } from "./field-spec.js";
import { isObject } from "../../base/json/read-json.js";

export interface PolicyProblem {
  /** The path looks like `rules.links[0].node`. It is empty if the problem concerns the whole file. */
  path: string;
  message: string;
}

export interface ValidationResult {
  problems: PolicyProblem[];
  /** Unknown fields are listed separately, because they are errors in version 2 but warnings in version 1. */
  unknown: PolicyProblem[];
}

/** Validates the file. If there are no problems, the caller can cast it to the `ParsedFields` type of these fields. */
export function readFields(fields: ObjectSpec["fields"], file: unknown): ValidationResult {
  const problems: PolicyProblem[] = [];
  const unknown: PolicyProblem[] = [];

  function read(spec: FieldSpec, value: unknown, path: string): void {
    const wrong = (found: string) =>
      problems.push({
        path,
        message:
          path === ""
            ? `must contain ${describeValidValues(spec)}`
            : `${found} is not valid. Use ${describeValidValues(spec)}`,
      });
    if (spec.kind === "object" && isObject(value)) readObject(spec, value, path);
    else if (spec.kind === "list" && Array.isArray(value)) {
      if (value.length > spec.maxItems) wrong(`a list of ${value.length} entries`);
      value.forEach((item, i) => read(spec.of, item, `${path}[${i}]`));
      value.forEach((item, i) => {
        if (requiresUniqueItems(spec) && value.indexOf(item) < i)
          problems.push({ path: `${path}[${i}]`, message: `${formatValue(item)} is listed twice` });
      });
    } else if (spec.kind !== "value" || !spec.fits(value)) wrong(formatValue(value));
  }

  function readObject({ fields: known, oneOf }: ObjectSpec, value: object, path: string): void {
    const at = (key: string): string => (path === "" ? key : `${path}.${key}`);
    for (const [key, item] of Object.entries(value)) {
      const field = Object.hasOwn(known, key) ? known[key] : undefined;
      if (field !== undefined) read(field, item, at(key));
      else unknown.push({ path: at(key), message: unknownFieldMessage(key, Object.keys(known)) });
    }
    for (const [key, field] of Object.entries(known))
      if (field.required === true && !Object.hasOwn(value, key))
        problems.push({ path: at(key), message: `is missing. Use ${describeValidValues(field)}` });
    if (oneOf !== undefined && oneOf.filter((key) => Object.hasOwn(value, key)).length !== 1)
      problems.push({ path, message: `must have exactly one of ${oneOf.join(", ")}` });
  }

  read(object("", fields), file, "");
  return { problems, unknown };
}

function unknownFieldMessage(key: string, known: readonly string[]): string {
  const meant = nearestName(key, known);
  return `unknown field. ${meant === undefined ? `Use one of ${known.join(", ")}` : `Did you mean ${meant}?`}`;
}

function formatValue(value: unknown): string {
  // JSON.stringify would show NaN and Infinity as null.
  if (typeof value === "number" || value === undefined) return String(value);
  const text = JSON.stringify(value);
  return text.length > 60 ? `${text.slice(0, 57)}...` : text;
}
