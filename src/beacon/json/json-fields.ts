/**
 * Lets the tables of records/fields.ts read stored JSON. Unlike a protobuf value, a JSON value can have any type, and
 * has no default. Unknown fields are ignored, so a later release can add some. Pure.
 */
import { type Field, type Fields, list, message, RecordError, type RecordOf } from "../records/fields.js";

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

export const string = checked<string>("a text", (value) => typeof value === "string");
export const text = checked<string>("a text that is not empty", (value) => string.read(value) !== "");
export const number = checked<number>("a number from 0", (value) => typeof value === "number" && value >= 0);
export const count = checked<number>("a count", (value) => Number.isSafeInteger(number.read(value)));
const anyArray = checked("a list", Array.isArray);
const anyObject = checked("an object", (value) => typeof value === "object" && value !== null);

export function array<T>(item: Field<T>): Field<readonly T[]> {
  return field((value) => list(item).read(anyArray.read(value)));
}

/** A list that is absent or null counts as empty. */
export const arrayOrEmpty = <T>(item: Field<T>) => field((items) => array(item).read(items ?? []));

export function object<F extends Fields>(fields: F): Field<RecordOf<F>> {
  const table = message(Object.fromEntries(Object.entries(fields).map(([wire, one]) => [wire, { ...one, wire }])));
  return field((value) => table.read(anyObject.read(value)) as RecordOf<F>);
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
