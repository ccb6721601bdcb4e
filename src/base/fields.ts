/**
 * Provides the building blocks for the codecs of signed records. Each record is declared as one table of fields, from
 * which its type, decoder and encoder are derived. Every field is validated, because a correctly signed record can
 * still contain impossible values. An unknown value is absent, never 0. A field's name in a table is its name in
 * proto/ibrl.proto in camel case.
 *
 * With one table, a sender has the same limits as a receiver, and no field is dropped unnoticed.
 */
import type Long from "long";

/** The error for an invalid value in a record's field. `field` is the field's protobuf name. */
export class RecordError extends Error {
  override readonly name = "RecordError";
  constructor(
    readonly field: string,
    readonly reason: string,
  ) {
    super(`${field}: ${reason}`);
  }

  /** Returns the same error with the name of the enclosing field in front of its path. */
  nestedUnder(outer: string): RecordError {
    return new RecordError([outer, this.field].filter((part) => part !== "").join("."), this.reason);
  }
}

export type ProtobufMessage = Record<string, unknown>;

export interface Field<T> {
  /**
   * Converts and validates a decoded protobuf value. Returns undefined for an absent optional field. Throws
   * RecordError.
   */
  read: (value: unknown) => T;
  /**
   * Converts the value for protobuf. A field that spans several protobuf fields writes them into the enclosing message
   * `to`.
   */
  write(value: Exclude<T, undefined>, to?: ProtobufMessage): unknown;
  /**
   * An override of the protobuf name. An empty name means that the field spans several fields of the enclosing message.
   */
  wire?: string;
  /**
   * Consul's service metadata has a human-readable copy of the field under this key, in the protobuf field's unit.
   * Readers reject a record whose copy is missing, so adding a copy to an existing field would reject older sidecars.
   */
  copy?: string;
}

export type Fields = Readonly<Record<string, Field<unknown>>>;
type FieldValue<F extends Field<unknown>> = ReturnType<F["read"]>;
/** The type of the record that a table of fields describes. */
export type RecordOf<F extends Fields> = {
  [K in keyof F as undefined extends FieldValue<F[K]> ? never : K]: FieldValue<F[K]>;
} & { [K in keyof F as undefined extends FieldValue<F[K]> ? K : never]?: Exclude<FieldValue<F[K]>, undefined> };

export const PPM = 1_000_000;
export const MAX_U32 = 0xffff_ffff;
/** The limit is the end of the year 9999, because formatting a Date beyond the year 275760 throws. */
export const MAX_TIME_MS = 253_402_300_799_999;
/** The longest signed text is a Nomad job ID, which can have 1,024 characters. */
const MAX_TEXT_LENGTH = 1_024;
const V8_MAX_FAST_PROPERTIES = 16;
/** Signed texts must not contain these characters, because they can manipulate a terminal. */
// oxlint-disable-next-line no-control-regex -- control characters are exactly what is refused
const CONTROL_CHARACTERS = /[\u0000-\u001f\u007f-\u009f\u2028-\u202e\u2066-\u2069]/;
/** Node and datacenter names must match this rule, because they become parts of KV keys and DNS names. */
export const NAME_RULE = /^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$/;

/**
 * Declares an integer field. A value above 2^53 is rejected rather than rounded. An absent value is 0, as in proto3.
 */
export function int(max = Number.MAX_SAFE_INTEGER, min = 0): Field<number> {
  return {
    read(value) {
      const n = typeof value === "number" ? value : isAbsent(value) ? 0 : (value as Long).toNumber();
      if (Number.isSafeInteger(n) && n >= min && n <= max) return n;
      throw new RecordError("", `${value} is not an integer from ${min} to ${max}`);
    },
    write: (value) => value,
  };
}

/** A time in Unix milliseconds. */
export const time = int(MAX_TIME_MS);

/** Declares a field for a measured number, which is rounded to an integer when it is encoded. */
export function rounded(max: number): Field<number> {
  return { ...int(max), write: Math.round };
}

/** Wraps a field with conversions between its value on the wire and its value in the record. */
export function converted<W, T>(
  field: Field<W>,
  read: (value: W) => T,
  write: (value: Exclude<T, undefined>) => W,
): Field<T> {
  return {
    ...field,
    read: (value) => read(field.read(value)),
    write: (value, to) => field.write(write(value) as never, to),
  };
}

/** Declares a ratio field, which is stored on the wire in parts per million. */
export function ratio(wire: string, maxPpm = PPM): Field<number> {
  return {
    wire,
    ...converted(
      int(maxPpm),
      (ppm) => ppm / PPM,
      (value) => Math.round(value * PPM),
    ),
  };
}

/** Declares a duration that is in milliseconds in the record and in whole seconds, at least 1, on the wire. */
export function seconds(wire: string, maxMs: number): Field<number> {
  return {
    wire,
    ...converted(
      int(maxMs / 1_000, 1),
      (s) => s * 1_000,
      (ms) => ms / 1_000,
    ),
  };
}

export const flag: Field<boolean> = { read: (value) => value === true, write: (value) => value };
/** A boolean that is absent from the record instead of being false. */
export const trueOrAbsent: Field<true | undefined> = {
  read: (value) => (value === true ? value : undefined),
  write: () => true,
};

export function matching(rule: RegExp): Field<string> {
  return {
    read(value = "") {
      if (typeof value === "string" && rule.test(value)) return value;
      throw new RecordError("", `${JSON.stringify(value)} does not match ${rule}`);
    },
    write: (value) => value,
  };
}

export const name = matching(NAME_RULE);

/** Free text of limited length without control characters. */
export const text: Field<string> = {
  read(value) {
    const s = (value ?? "") as string;
    if (s.length <= MAX_TEXT_LENGTH && !CONTROL_CHARACTERS.test(s)) return s;
    throw new RecordError("", `longer than ${MAX_TEXT_LENGTH} characters, or has control characters`);
  },
  write: (value) => value,
};

/** The characters of an IPv4 or IPv6 address, and nothing that a shell or a resolver would interpret. */
export const ADDRESS_RULE = /^(?:\d{1,3}(?:\.\d{1,3}){3}|[\da-f]{0,4}:[\da-f:.]{1,40})$/i;
/** Linux limits the name of an interface to 15 bytes. The rule also keeps the name safe in a command of the advice. */
export const DEVICE_RULE = /^\w[\w.@-]{0,14}$/;

/**
 * Declares a text that the advice quotes, and that is read as absent unless it matches the rule. The record stays
 * valid, because releases up to 0.5 can sign any text there.
 */
export function quotable(rule: RegExp): Field<string | undefined> {
  return converted(
    text,
    (value) => (rule.test(value) ? value : undefined),
    (value) => value,
  );
}

/** Truncates untrusted text and replaces its control characters, so that it is safe to sign and to print. */
export function sanitizeText(given: string, maxLength = MAX_TEXT_LENGTH): string {
  // Truncation can split a surrogate pair.
  return given.slice(0, maxLength).toWellFormed().replace(new RegExp(CONTROL_CHARACTERS, "g"), "\ufffd");
}

export function bytes(length: number, max = length): Field<Uint8Array> {
  return {
    read(value) {
      const found = (value ?? new Uint8Array()) as Uint8Array;
      if (found.length >= length && found.length <= max) return found;
      const allowed = max === length ? String(length) : `${length} to ${max}`;
      throw new RecordError("", `${found.length} bytes; it must have ${allowed}`);
    },
    write: (value) => value,
  };
}

/** Declares a bytes field whose value in the record is lower-case hex. */
export function hex(length: number, max = length): Field<string> {
  return converted(
    bytes(length, max),
    (found) => Buffer.from(found.buffer, found.byteOffset, found.length).toString("hex"),
    (value) => Buffer.from(value, "hex"),
  );
}

/** Declares a string field that must have one of the given values. */
export function stringEnum<const T extends string>(all: readonly T[]): Field<T> {
  return {
    read(value) {
      const found = all.find((known) => known === value);
      if (found !== undefined) return found;
      throw new RecordError("", `${JSON.stringify(value)} is not one of ${all.join(", ")}`);
    },
    write: (value) => value,
  };
}

/** Declares an enum field. On the wire it is the value's index in the list plus `first`. */
export function numericEnum<const T extends string>(all: readonly T[], first = 1): Field<T> {
  return {
    read(value) {
      const found = all[((value ?? 0) as number) - first];
      if (found !== undefined) return found;
      throw new RecordError("", `${value} is not one of ${all.join(", ")}`);
    },
    write: (value) => all.indexOf(value) + first,
  };
}

export function optional<T>(field: Field<T>): Field<T | undefined> {
  return { ...field, read: (value) => (isAbsent(value) ? undefined : field.read(value)) } as Field<T | undefined>;
}

/** Makes a string, bytes or list field optional, and treats an empty value as absent. */
export function nonEmpty<T>(field: Field<T>): Field<T | undefined> {
  const isEmpty = (value: unknown): boolean => isAbsent(value) || (value as ArrayLike<unknown>).length === 0;
  return { ...field, read: (value) => (isEmpty(value) ? undefined : field.read(value)) } as Field<T | undefined>;
}

/** Declares a list of at most `max` items, in which each pair of neighbours must satisfy `isInOrder`. */
export function list<T>(
  item: Field<T>,
  max = Infinity,
  isInOrder: (before: T, after: T) => boolean = () => true,
): Field<readonly T[]> {
  return {
    read(value) {
      const listed = (value ?? []) as readonly unknown[];
      if (listed.length > max) throw new RecordError("", `${listed.length} entries; at most ${max}`);
      const all = listed.map((each) => item.read(each));
      if (all.every((each, i) => i === 0 || isInOrder(all[i - 1] as T, each))) return all;
      throw new RecordError("", "must be sorted and have no duplicates");
    },
    write: (all) => all.map((each) => item.write(each as Exclude<T, undefined>)),
  };
}

/** Declares a message from a table of fields. `check` throws RecordError if the fields contradict each other. */
export function message<F extends Fields>(
  fields: F,
  check?: (record: RecordOf<F>) => void,
  prefix = "",
): Field<RecordOf<F>> {
  const entries = listFieldsWithWireNames(fields, prefix);
  return {
    read(value) {
      const from = (value ?? {}) as ProtobufMessage;
      const record: ProtobufMessage = {};
      for (const { key, field, wire } of entries) {
        try {
          const known = field.read(wire === "" ? from : from[wire]);
          if (known !== undefined) record[key] = known;
        } catch (error) {
          throw error instanceof RecordError ? error.nestedUnder(wire) : error;
        }
      }
      check?.(record as RecordOf<F>);
      // V8 stores an object in slow dictionary mode if many properties are added one by one. A copy is fast again.
      return (entries.length > V8_MAX_FAST_PROPERTIES ? { ...record } : record) as RecordOf<F>;
    },
    write(record, to = {}) {
      for (const { key, field, wire } of entries) {
        const value = (record as ProtobufMessage)[key];
        if (value === undefined) continue;
        if (wire === "") field.write(value, to);
        else to[wire] = field.write(value);
      }
      return to;
    },
  };
}

/**
 * Groups fields of the enclosing message that must be all present or all absent. A field can be 0 or empty only if it
 * is `optional` in the proto file. Their protobuf names begin with `prefix`.
 */
export function allOrNone<F extends Fields>(
  fields: F,
  prefix = "",
  check?: (record: RecordOf<F>) => void,
): Field<RecordOf<F> | undefined> {
  const all = message(fields, check, prefix);
  const names = listFieldsWithWireNames(fields, prefix).map(({ wire }) => wire);
  return {
    ...all,
    wire: "",
    read(value) {
      const has = (wire: string): boolean => wasOnWire(value as ProtobufMessage, wire);
      if (!names.some(has)) return undefined;
      if (names.every(has)) return all.read(value);
      throw new RecordError(
        names.find((wire) => !has(wire)) ?? "",
        `is missing; these fields must be set together: ${names.join(", ")}`,
      );
    },
  } as Field<RecordOf<F> | undefined>;
}

/** Returns the fields' readable copies for the service metadata. The copy of an absent field is undefined. */
export function readableCopiesOf<F extends Fields>(fields: F, record: RecordOf<F>): Record<string, string | undefined> {
  const copies: Record<string, string | undefined> = {};
  for (const key in fields) {
    const field = fields[key];
    const value = (record as ProtobufMessage)[key];
    if (field?.copy !== undefined) copies[field.copy] = value === undefined ? value : String(field.write(value));
  }
  return copies;
}

/**
 * Creates the encoder and decoder of a payload. `type` is a function so that the protobuf class is loaded on first use.
 */
export function payload<R>(
  type: () => MessageClass,
  record: Field<R>,
): { encode(record: R): Uint8Array; decode(payload: Uint8Array): R } {
  return {
    encode(value) {
      const written = record.write(value as Exclude<R, undefined>) as ProtobufMessage;
      record.read(written); // Outgoing records are validated with the same limits as incoming ones.
      const unsent = Object.keys(written).find((wire) => !(wire in type().prototype));
      if (unsent !== undefined) throw new RecordError(unsent, "is missing in proto/ibrl.proto");
      return type().encode(written).finish();
    },
    /** Throws only RecordError. The various errors of protobufjs for invalid bytes are converted. */
    decode(bytes) {
      let decoded: unknown;
      try {
        decoded = type().decode(bytes);
      } catch (error) {
        throw new RecordError("payload", error instanceof Error ? error.message : String(error));
      }
      return record.read(decoded);
    },
  };
}

interface MessageClass {
  prototype: object;
  encode(message: ProtobufMessage): { finish(): Uint8Array };
  decode(payload: Uint8Array): unknown;
}

function listFieldsWithWireNames(fields: Fields, prefix: string) {
  return Object.entries(fields).map(([key, field]) => {
    const wire = field.wire ?? prefix + key.replaceAll(/[A-Z]/g, "_$&").replaceAll("-", "_").toLowerCase();
    return { key, field, wire };
  });
}

/** Returns whether the field was on the wire. A decoded message inherits its defaults and always has its lists. */
function wasOnWire(from: ProtobufMessage, wire: string): boolean {
  const value = Object.hasOwn(from, wire) ? from[wire] : undefined;
  return !isAbsent(value) && !(Array.isArray(value) && value.length === 0);
}

function isAbsent(value: unknown): value is null | undefined {
  return value === null || value === undefined;
}

export function toHex(value: Uint8Array): string {
  return Buffer.from(value).toString("hex");
}

export function toBase64(value: Uint8Array): string {
  return Buffer.from(value).toString("base64");
}

/** Compares by UTF-16 code unit rather than by locale, because readers check a record's order in the same way. */
export function compareStrings(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0;
}
