/**
 * Lets the tables of records/fields.ts read JSON: the agents' responses, KV values and state files. Unlike a protobuf
 * value, a JSON value can have any type, and has no default. Unknown fields are ignored, so a later release can add
 * some. Reading throws RecordError, which names the field. Pure.
 */
import { type Field, type Fields, list, MAX_TIME_MS, message, RecordError, type RecordOf } from "../fields.js";
import { isObject, parseObject } from "./read-json.js";

export type JsonObject = Readonly<Record<string, unknown>>;

/** Declares a field by its reader alone, because JSON.stringify() does the writing. */
export function field<T>(read: (value: unknown) => T): Field<T> {
  return { read, write: (value) => value };
}

export function checked<T>(what: string, isValid: (value: unknown) => boolean): Field<T> {
  return field((value) => {
    if (isValid(value)) return value as T;
    throw new RecordError("", `is not ${what}`);
  });
}

/** Converts the value after it has been validated. */
export function mapped<From, To>(valid: Field<From>, convert: (value: From) => To): Field<To> {
  return field((value) => convert(valid.read(value)));
}

export const string = checked<string>("a text", (value) => typeof value === "string");
export const text = checked<string>("a text that is not empty", (value) => string.read(value) !== "");
export const signedNumber = checked<number>("a number", Number.isFinite);
export const number = checked<number>("a number from 0", (value) => typeof value === "number" && value >= 0);
export const count = checked<number>("a count", (value) => Number.isSafeInteger(number.read(value)));
export const boolean = checked<boolean>("a boolean", (value) => typeof value === "boolean");
export const anyArray = checked<readonly unknown[]>("a list", Array.isArray);
export const anyObject = checked<JsonObject>("an object", isObject);

// These fields accept every value.
export const anyValue = field((value) => value);
export const stringOrEmpty = field((value) => (typeof value === "string" ? value : ""));
export const textOrAbsent = mapped(stringOrEmpty, (value) => value || undefined);
export const equals = (wanted: string | boolean) => field((value) => value === wanted);

export function integer(min: number, max: number): Field<number> {
  const isInRange = (value: unknown) => Number.isInteger(value) && Number(value) >= min && Number(value) <= max;
  return checked(`an integer from ${min} to ${max}`, isInRange);
}

/** A Unix time in milliseconds that a signed record can hold. */
export const time = integer(0, MAX_TIME_MS);
/** Base64, in which invalid characters are ignored. It suits bytes whose signature is verified afterwards. */
export const bytes = mapped(string, (base64): Uint8Array => Buffer.from(base64, "base64"));

export function array<T>(item: Field<T>, maxLength?: number): Field<readonly T[]> {
  const items = list(item, maxLength);
  return { ...items, read: (value) => items.read(anyArray.read(value)) };
}

/** Reads `fallback` in place of an absent value or null. Go writes an empty list or map as null. */
export function withDefault<T>(present: Field<T>, fallback: unknown): Field<T> {
  return field((value) => present.read(value ?? fallback));
}

export const arrayOrEmpty = <T>(item: Field<T>) => withDefault(array(item), []);

/** Declares a list whose invalid items are left out. */
export function validItems<T>(item: Field<T | undefined>): Field<T[]> {
  return mapped(array(lenient(item)), (items) => items.filter((one) => one !== undefined));
}

/** Declares an object with arbitrary keys. An absent value or null counts as empty. */
export function mapOf<T>(item: Field<T>): Field<Map<string, T>> {
  return field((value) => {
    const entries = Object.entries(anyObject.read(value ?? {}));
    return new Map(entries.map(([key, one]) => [key, item.read(one)]));
  });
}

/** Declares an object. A field has the same name in JSON as in the table, unless it is declared with at(). */
export function object<F extends Fields>(fields: F): Field<RecordOf<F>> {
  const named = Object.entries(fields).map(([key, one]) => [
    key,
    { ...one, wire: "jsonName" in one ? one.jsonName : key },
  ]);
  const table = message(Object.fromEntries(named) as F);
  return { ...table, read: (value) => table.read(anyObject.read(value)) };
}

/**
 * Gives a field of a table its place in JSON, such as `NodeID` or `Config.ACL.Enabled`. An object on the way that is
 * absent or null counts as empty. The empty path is the table's own object.
 */
export function at<T>(path: string, inner: Field<T>): Field<T> & { jsonName: string } {
  const [jsonName = "", ...rest] = path.split(".");
  return { jsonName, ...(rest.length === 0 ? inner : withDefault(property(rest.join("."), inner), {})) };
}

/** Declares an object of which only one value is wanted. */
export function property<T>(path: string, inner: Field<T>): Field<T> {
  return mapped(object<Fields>({ value: at(path, inner) }), ({ value }) => value as T);
}

const formatVersion = property("v", integer(1, 1));

/** Declares a document in KV or on disk, which must also have the format version `"v": 1`. */
export function versioned<T>(table: Field<T>): Field<T> {
  return field((value) => {
    formatVersion.read(value);
    return table.read(value);
  });
}

/** Declares a string that holds a value as JSON. Reading also throws SyntaxError. */
export function jsonString<T>(inner: Field<T>): Field<T> {
  return {
    read: (value) => inner.read(JSON.parse(string.read(value))),
    write: (value) => JSON.stringify(inner.write(value)),
  };
}

export function optional<T>(present: Field<T>): Field<T | undefined> {
  return field((value) => (value === undefined ? undefined : present.read(value)));
}

/** An invalid value counts as absent, so that it does not spoil a whole document that any user can write. */
export function lenient<T>(valid: Field<T>): Field<T | undefined> {
  const read = (value: unknown) => {
    try {
      return value === undefined ? undefined : valid.read(value);
    } catch {
      return undefined;
    }
  };
  return { read, write: (value) => valid.write(value as Exclude<T, undefined>) };
}

/** Returns undefined unless the source is the JSON of an object that the table accepts. */
export function parse<T>(source: string | Uint8Array | undefined, table: Field<T>): T | undefined {
  return source === undefined ? undefined : lenient(table).read(parseObject(source));
}
