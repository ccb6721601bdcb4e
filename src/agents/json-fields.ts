/**
 * Provides field codecs (see beacon/records/fields.ts) for values that are stored as JSON in Nomad job metadata and in
 * Consul KV.
 */
import { type Field, type Fields, message, type RecordOf, RecordError } from "../beacon/records/fields.js";

/** Returns a codec that stores the field's value as a JSON string. */
export function jsonString<T>(field: Field<T>): Field<T> {
  return {
    read: (text) => withPresenceCheck(field).read(JSON.parse(text as string)),
    write: (value) => JSON.stringify(field.write(value)),
  };
}

/** Returns a codec for a JSON object whose property names are the keys of `fields`. */
export function jsonObject<F extends Fields>(fields: F): Field<RecordOf<F>> {
  return message(
    Object.fromEntries(
      Object.entries(fields).map(([key, field]) => [key, { ...withPresenceCheck(field), wire: key }]),
    ) as F,
  );
}

/**
 * Wraps a codec so that it throws if a required JSON field is absent or null. The plain codec would read that as 0 or
 * empty, as protobuf does.
 */
function withPresenceCheck<T>(field: Field<T>): Field<T> {
  return {
    ...field,
    read(value) {
      const known = field.read(value);
      if (known !== undefined && (value ?? undefined) === undefined) throw new RecordError("", "is missing");
      return known;
    },
  };
}
