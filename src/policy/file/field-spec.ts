/**
 * Describes the kinds of fields in a policy file. The parser (read-fields.ts), the JSON Schema (policy-schema.ts) and
 * the type of the parsed value are all derived from these descriptions.
 */

interface BaseSpec {
  help: string;
  required?: true;
}
export interface ValueSpec<T> extends BaseSpec {
  kind: "value";
  /**
   * The valid values are described three times: `means` in words, `schema` in JSON Schema keywords, and `fits` as a
   * check.
   */
  means: string;
  schema: object;
  fits: (value: unknown) => value is T;
}
interface ListSpec extends BaseSpec {
  kind: "list";
  of: FieldSpec;
  maxItems: number;
  repeats?: true;
}
export interface ObjectSpec extends BaseSpec {
  kind: "object";
  fields: Readonly<Record<string, FieldSpec>>;
  /** The object must have exactly one of these fields. */
  oneOf?: readonly string[];
}
export type FieldSpec = ValueSpec<unknown> | ListSpec | ObjectSpec;

type ParsedValue<S> =
  S extends ValueSpec<infer T>
    ? T
    : S extends { of: infer I }
      ? readonly ParsedValue<I>[]
      : S extends { fields: infer F }
        ? ParsedFields<F>
        : never;

/** Derives the type of a parsed object from the descriptions of its fields. */
export type ParsedFields<F> = { [K in keyof F as F[K] extends { required: true } ? K : never]: ParsedValue<F[K]> } & {
  [K in keyof F as F[K] extends { required: true } ? never : K]?: ParsedValue<F[K]> | undefined;
};

/** Describes a string field. `means` explains the pattern in words, for error messages. */
export function text(
  help: string,
  { min = 1, max, pattern, means }: { min?: number; max: number; pattern?: RegExp; means?: string },
): ValueSpec<string> {
  return {
    kind: "value",
    help,
    means: means ?? `a text of ${min} to ${max} characters`,
    schema: { type: "string", minLength: min, maxLength: max, ...(pattern && { pattern: pattern.source }) },
    fits: (value): value is string =>
      typeof value === "string" && value.length >= min && value.length <= max && pattern?.test(value) !== false,
  };
}

export function choice<const T extends string>(help: string, choices: readonly T[]): ValueSpec<T> {
  return {
    kind: "value",
    help,
    means: choices.map((each) => JSON.stringify(each)).join(" or "),
    schema: { type: "string", enum: choices },
    fits: (value): value is T => choices.some((each) => each === value),
  };
}

export function flag(help: string): ValueSpec<boolean> {
  return {
    kind: "value",
    help,
    means: "true or false",
    schema: { type: "boolean" },
    fits: (value) => typeof value === "boolean",
  };
}

/** Describes a number field. `unit` is a word such as "milliseconds", and `above` makes the minimum exclusive. */
export function number(
  unit: string,
  help: string,
  { min = 0, max, above, whole }: { min?: number; max?: number; above?: true; whole?: true } = {},
): ValueSpec<number> {
  const from = above ? `more than ${min}` : max === undefined ? `${min} or more` : `from ${min}`;
  const to = max === undefined ? "" : ` ${above ? "and at most" : "to"} ${max}`;
  const maximum = max ?? Number.MAX_SAFE_INTEGER; // JSON.parse gives Infinity for 1e999
  return {
    kind: "value",
    help,
    means: `a ${whole ? "whole " : ""}number (${unit}), ${from}${to}`,
    schema: { type: whole ? "integer" : "number", [above ? "exclusiveMinimum" : "minimum"]: min, maximum },
    fits: (value): value is number =>
      typeof value === "number" &&
      (above ? value > min : value >= min) &&
      value <= maximum &&
      (!whole || Number.isInteger(value)),
  };
}

export function list<Item extends FieldSpec>(help: string, maxItems: number, of: Item) {
  return { kind: "list", help, maxItems, of } as const;
}

/** Returns true if the list must not contain duplicates. */
export function requiresUniqueItems({ of, repeats }: ListSpec): boolean {
  return of.kind !== "object" && repeats !== true;
}

export function object<Fields extends ObjectSpec["fields"]>(help: string, fields: Fields) {
  return { kind: "object", help, fields } as const;
}

export function required<Spec extends FieldSpec>(spec: Spec) {
  return { ...spec, required: true } as const;
}

/** Describes the valid values in words that complete the sentence "Use …". */
export function describeValidValues(spec: FieldSpec): string {
  if (spec.kind === "list") return `a list of at most ${spec.maxItems} entries, each ${describeValidValues(spec.of)}`;
  return spec.kind === "object" ? `an object with ${Object.keys(spec.fields).join(", ")}` : spec.means;
}
