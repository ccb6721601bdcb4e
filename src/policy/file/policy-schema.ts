/** Generates schemas/policy.schema.json from the table of fields, so that editors can check policy files. */
import { type FieldSpec, requiresUniqueItems, object } from "./field-spec.js";
import { VERSION_1_FIELDS, VERSION_2_FIELDS } from "./policy-fields.js";

type Schema = Record<string, unknown>;

export function policySchema(): Schema {
  return {
    $schema: "https://json-schema.org/draft/2020-12/schema",
    title: "IBRL policy",
    description: "Which nodes may run a workload, and which of them should. docs/how-to/write-a-policy.md",
    type: "object",
    if: { required: ["version"], type: "object" },
    // oxlint-disable-next-line unicorn/no-thenable -- a keyword of JSON Schema; this object is never awaited
    then: nonNullableSchema(object("Version 2.", VERSION_2_FIELDS), true),
    else: nonNullableSchema(
      object("A policy of Vistara Hypercore. Unknown fields are allowed.", VERSION_1_FIELDS),
      false,
    ),
  };
}

function schemaOf(spec: FieldSpec, strict: boolean): Schema {
  const schema = nonNullableSchema(spec, strict);
  // An optional field of version 1 can be null, because Vistara Hypercore reads null as absent.
  return strict || spec.required === true ? schema : { description: spec.help, anyOf: [schema, { type: "null" }] };
}

function nonNullableSchema(spec: FieldSpec, strict: boolean): Schema {
  const { help: description } = spec;
  if (spec.kind === "value") return { description, ...spec.schema };
  if (spec.kind === "list")
    return {
      description,
      type: "array",
      maxItems: spec.maxItems,
      ...(requiresUniqueItems(spec) && { uniqueItems: true }),
      items: nonNullableSchema(spec.of, strict),
    };
  const fields = Object.entries(spec.fields);
  const required = fields.flatMap(([name, field]) => (field.required === true ? [name] : []));
  return {
    description,
    type: "object",
    ...(required.length > 0 && { required }),
    ...(strict && { additionalProperties: false }),
    properties: Object.fromEntries(fields.map(([name, field]) => [name, schemaOf(field, strict)])),
    ...(spec.oneOf && { oneOf: spec.oneOf.map((name) => ({ required: [name] })) }),
  };
}
