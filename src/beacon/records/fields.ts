/**
 * What the tables of signed records are made of. A record is one table of fields; its type, its reader and its writer
 * come from it. Also a well signed record can have impossible values, so every field is checked. Unknown is absent,
 * never 0. The table's names are those on the wire (proto/ibrl.proto) in another spelling.
 */
import type Long from "long";

/** An impossible value. `field` is the proto field, and `why` says what is wrong or allowed. */
export class RecordError extends Error {
  override readonly name = "RecordError";
  constructor(
    readonly field: string,
    private readonly why: string,
  ) {
    super(`${field}: ${why}`);
  }

  /** The same, as seen from the message that contains the field. */
  inside(outer: string): RecordError {
    return new RecordError([outer, this.field].filter((part) => part !== "").join("."), this.why);
  }
}

/** A decoded protobuf message. */
export type Message = Record<string, unknown>;

export interface Field<T> {
  /** From what the message has; undefined if the record does not have the field then. Throws RecordError. */
  read(value: unknown): T;
  /** `to`: the message around it, if the field is several of its fields. */
  write(value: Exclude<T, undefined>, to?: Message): unknown;
  /** Its name on the wire, if it is another one. Empty: it is several fields of the message, and gets all of it. */
  wire?: string;
  /**
   * Of its readable copy in the service's metadata, which has the unit of the wire. Readers refuse a record without it,
   * so a field has one from its first release, or never.
   */
  copy?: string;
}

export type Fields = Readonly<Record<string, Field<unknown>>>;
type Value<F extends Field<unknown>> = ReturnType<F["read"]>;
/** The record that a table describes. */
export type Of<F extends Fields> = {
  [K in keyof F as undefined extends Value<F[K]> ? never : K]: Value<F[K]>;
} & { [K in keyof F as undefined extends Value<F[K]> ? K : never]?: Exclude<Value<F[K]>, undefined> };

export const PPM = 1_000_000;
export const MAX_U32 = 0xffff_ffff;
/** The end of the year 9999: a Date beyond the year 275760 throws when it is shown. */
const MAX_TIME_MS = 253_402_300_799_999;
/** Nomad job IDs can have 1024 characters; no signed text is longer. */
const MAX_TEXT = 1_024;
const FEW_KEYS = 16;
/** Not allowed in texts, because they can rewrite a terminal. */
// oxlint-disable-next-line no-control-regex -- control characters are exactly what is refused
const CONTROL = /[\u0000-\u001f\u007f-\u009f\u2028-\u202e\u2066-\u2069]/;
/** For Consul node names and datacenters. They become parts of KV keys and DNS names. */
export const NAME_RULE = /^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$/;

/** Exact: a 64-bit value above 2^53 is refused, never rounded. An absent one is 0, as in proto3. */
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

/** Unix milliseconds. */
export const time = int(MAX_TIME_MS);

/** A measured number, which is rounded when it is signed. */
export function rounded(max: number): Field<number> {
  return { ...int(max), write: Math.round };
}

/** The field as another value in the record than on the wire. */
export function as<W, T>(field: Field<W>, read: (value: W) => T, write: (value: Exclude<T, undefined>) => W): Field<T> {
  return {
    ...field,
    read: (value) => read(field.read(value)),
    write: (value, to) => field.write(write(value) as never, to),
  };
}

/** 0..1, in steps of 1e-6. */
export function ratio(wire: string, maxPpm = PPM): Field<number> {
  return {
    wire,
    ...as(
      int(maxPpm),
      (ppm) => ppm / PPM,
      (value) => Math.round(value * PPM),
    ),
  };
}

/** Whole seconds on the wire, at least one. */
export function seconds(wire: string, maxMs: number): Field<number> {
  return {
    wire,
    ...as(
      int(maxMs / 1_000, 1),
      (s) => s * 1_000,
      (ms) => ms / 1_000,
    ),
  };
}

export const flag: Field<boolean> = { read: (value) => value === true, write: (value) => value };
/** Absent instead of false. */
export const mark: Field<true | undefined> = {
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

/** For people: of limited length, and without control characters. */
export const text: Field<string> = {
  read(value) {
    const s = (value ?? "") as string;
    if (s.length <= MAX_TEXT && !CONTROL.test(s)) return s;
    throw new RecordError("", `longer than ${MAX_TEXT} characters, or has control characters`);
  },
  write: (value) => value,
};

/** Somebody else's text as `text` allows it, and as a terminal can show it. */
export function recordable(given: string, most = MAX_TEXT): string {
  // The cut may split a surrogate pair.
  return given.slice(0, most).toWellFormed().replace(new RegExp(CONTROL, "g"), "\ufffd");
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

/** Bytes in lower-case hex. */
export function hex(length: number, max = length): Field<string> {
  return as(
    bytes(length, max),
    (found) => Buffer.from(found.buffer, found.byteOffset, found.length).toString("hex"),
    (value) => Buffer.from(value, "hex"),
  );
}

/** One of these texts. */
export function word<const T extends string>(all: readonly T[]): Field<T> {
  return {
    read(value) {
      const found = all.find((known) => known === value);
      if (found !== undefined) return found;
      throw new RecordError("", `${JSON.stringify(value)} is not one of ${all.join(", ")}`);
    },
    write: (value) => value,
  };
}

/** Its place in the list on the wire, from `first`. */
export function oneOf<const T extends string>(all: readonly T[], first = 1): Field<T> {
  return {
    read(value) {
      const found = all[((value ?? 0) as number) - first];
      if (found !== undefined) return found;
      throw new RecordError("", `${value} is none of ${all.join(", ")}`);
    },
    write: (value) => all.indexOf(value) + first,
  };
}

export function optional<T>(field: Field<T>): Field<T | undefined> {
  return { ...field, read: (value) => (isAbsent(value) ? undefined : field.read(value)) } as Field<T | undefined>;
}

/** A text, bytes or a list: absent if it is empty. */
export function filled<T>(field: Field<T>): Field<T | undefined> {
  const isEmpty = (value: unknown): boolean => isAbsent(value) || (value as ArrayLike<unknown>).length === 0;
  return { ...field, read: (value) => (isEmpty(value) ? undefined : field.read(value)) } as Field<T | undefined>;
}

/** At most `max`, each two neighbours in their order. */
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
      throw new RecordError("", "must be in their order, each once");
    },
    write: (all) => all.map((each) => item.write(each as Exclude<T, undefined>)),
  };
}

/** `check` throws RecordError if the fields do not go together. */
export function message<F extends Fields>(fields: F, check?: (record: Of<F>) => void, prefix = ""): Field<Of<F>> {
  const entries = entriesOf(fields, prefix);
  return {
    read(value) {
      const from = (value ?? {}) as Message;
      const record: Message = {};
      for (const { key, field, wire } of entries) {
        try {
          const known = field.read(wire === "" ? from : from[wire]);
          if (known !== undefined) record[key] = known;
        } catch (error) {
          throw error instanceof RecordError ? error.inside(wire) : error;
        }
      }
      check?.(record as Of<F>);
      // V8 gives an object with so many keys set one by one no hidden class, and its copy has one.
      return (entries.length > FEW_KEYS ? { ...record } : record) as Of<F>;
    },
    write(record, to = {}) {
      for (const { key, field, wire } of entries) {
        const value = (record as Message)[key];
        if (value === undefined) continue;
        if (wire === "") field.write(value, to);
        else to[wire] = field.write(value);
      }
      return to;
    },
  };
}

/**
 * All of these fields of the message around them, or none. None of them may be 0 or empty, unless it is `optional` in
 * the proto. `prefix`: of their names on the wire.
 */
export function together<F extends Fields>(
  fields: F,
  prefix = "",
  check?: (record: Of<F>) => void,
): Field<Of<F> | undefined> {
  const all = message(fields, check, prefix);
  const names = entriesOf(fields, prefix).map(({ wire }) => wire);
  return {
    ...all,
    wire: "",
    read(value) {
      const has = (wire: string): boolean => isSent(value as Message, wire);
      if (!names.some(has)) return undefined;
      if (names.every(has)) return all.read(value);
      throw new RecordError(names.find((wire) => !has(wire)) ?? "", `is missing beside ${names.join(", ")}`);
    },
  } as Field<Of<F> | undefined>;
}

/** The readable copies of a record's fields, by name. That of an unknown value must be absent. */
export function copiesOf<F extends Fields>(fields: F, record: Of<F>): Record<string, string | undefined> {
  const copies: Record<string, string | undefined> = {};
  for (const key in fields) {
    const field = fields[key];
    const value = (record as Message)[key];
    if (field?.copy !== undefined) copies[field.copy] = value === undefined ? value : String(field.write(value));
  }
  return copies;
}

/** Whether a JSON object has the fields of the table, by the same names, with the values that a record has. */
export function hasFields<F extends Fields>(fields: F, value: unknown): value is Of<F> {
  try {
    return Object.entries(fields).every(([key, field]) => {
      const found = (value as Message)[key];
      return field.read(found) === found;
    });
  } catch {
    return false;
  }
}

/** The codec of a payload. `type` makes the message class when it is first used. */
export function payload<R>(
  type: () => MessageClass,
  record: Field<R>,
): { encode(record: R): Uint8Array; decode(payload: Uint8Array): R } {
  return {
    encode(value) {
      const written = record.write(value as Exclude<R, undefined>) as Message;
      record.read(written); // what is sent has the same limits as what is received
      const unsent = Object.keys(written).find((wire) => !(wire in type().prototype));
      if (unsent !== undefined) throw new RecordError(unsent, "is missing in proto/ibrl.proto");
      return type().encode(written).finish();
    },
    /** Throws RecordError, and nothing else. protobufjs throws several kinds of errors for invalid bytes. */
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
  encode(message: Message): { finish(): Uint8Array };
  decode(payload: Uint8Array): unknown;
}

function entriesOf(fields: Fields, prefix: string) {
  return Object.entries(fields).map(([key, field]) => {
    const wire = field.wire ?? prefix + key.replaceAll(/[A-Z]/g, "_$&").replaceAll("-", "_").toLowerCase();
    return { key, field, wire };
  });
}

/** What a decoded message inherits are defaults, and its lists are always there. */
function isSent(from: Message, wire: string): boolean {
  const value = Object.hasOwn(from, wire) ? from[wire] : undefined;
  return !isAbsent(value) && !(Array.isArray(value) && value.length === 0);
}

function isAbsent(value: unknown): value is null | undefined {
  return value === null || value === undefined;
}
