/**
 * Validates the JSON that an agent sends. Every field that is used is read with one of these functions. Other fields
 * are ignored, so a newer agent can add some. The functions throw ShapeError, which names the field.
 */
export class ShapeError extends Error {}

export type JsonObject = Readonly<Record<string, unknown>>;

/** Parses a response body as JSON, and throws ShapeError with an excerpt if that fails. */
export function parseJsonBody({
  headers,
  text,
}: {
  headers: { "content-type"?: string | undefined };
  text: string;
}): unknown {
  try {
    return JSON.parse(text);
  } catch {
    throw new ShapeError(
      `not JSON (${excerpt(headers["content-type"] ?? "no content type")}): ${excerpt(text) || "empty"}`,
    );
  }
}

/** Shortens untrusted text to one line without control characters, for use in messages. */
export function excerpt(text: string): string {
  const line = text
    .slice(0, 1_000)
    .replace(/[\p{Cc}\p{Cf}\s]+/gu, " ")
    .trim();
  return line.length > 200 ? `${line.slice(0, 200)}…` : line;
}

export function asObject(value: unknown, path: string): JsonObject {
  if (typeof value !== "object" || value === null || Array.isArray(value))
    throw new ShapeError(`${path} is not an object`);
  return value as JsonObject;
}

export function asArray(value: unknown, path: string): readonly unknown[] {
  if (!Array.isArray(value)) throw new ShapeError(`${path} is not a list`);
  return value as readonly unknown[];
}

/** Reads a nested object. An absent or null value, which is how Go writes an empty map, becomes an empty object. */
export function optionalObject(from: JsonObject, name: string): JsonObject {
  return asObject(from[name] ?? {}, name);
}

export function asObjectArray(value: unknown, path: string): JsonObject[] {
  return asArray(value, path).map((item) => asObject(item, `an entry of ${path}`));
}

/** Describes a list entry that was skipped because it is malformed. */
export interface SkippedEntry {
  /** This is the entry's ID or name, if it has one. */
  item: string;
  reason: string;
}

/**
 * The Consul or Nomad client calls this function for each malformed list entry that it skips in the response to
 * `operation`.
 */
export type OnSkipped = (operation: string, skipped: SkippedEntry) => void;

/**
 * Decodes each entry of a list. A malformed entry is skipped and reported, so that it does not hide the others. If all
 * entries are malformed, the response is not the expected list, and the function throws.
 */
export function decodeEntries<T>(
  value: unknown,
  path: string,
  decode: (entry: unknown) => T,
  skip: (skipped: SkippedEntry) => void,
): T[] {
  let problem: ShapeError | undefined;
  const decoded = asArray(value, path).flatMap((entry) => {
    try {
      return [decode(entry)];
    } catch (error) {
      if (!(error instanceof ShapeError)) throw error;
      problem = error;
      skip({ item: nameForErrorMessage(entry), reason: error.message });
      return [];
    }
  });
  if (problem !== undefined && decoded.length === 0) throw problem;
  return decoded;
}

function nameForErrorMessage(entry: unknown): string {
  const { Node, Key, ID, Name } = (entry ?? {}) as JsonObject;
  const names = [Node, (Node as JsonObject | null | undefined)?.["Node"], Key, ID, Name];
  return excerpt(names.find((name): name is string => typeof name === "string" && name !== "") ?? "an unnamed entry");
}

/** Reads an array of objects. An absent or null value becomes an empty array. */
export function readObjects(from: JsonObject, name: string): JsonObject[] {
  return asObjectArray(from[name] ?? [], name);
}

/** Reads a string that must not be empty. */
export function readText(from: JsonObject, name: string): string {
  const value = readString(from, name);
  if (value === "") throw new ShapeError(`${name} is empty`);
  return value;
}

/** Reads a string that can be empty. */
export function readString(from: JsonObject, name: string): string {
  const value = from[name];
  if (typeof value !== "string") throw new ShapeError(`${name} is not a text`);
  return value;
}

export function readNumber(from: JsonObject, name: string): number {
  const value = from[name];
  if (typeof value !== "number" || !Number.isFinite(value)) throw new ShapeError(`${name} is not a number`);
  return value;
}

/** Reads a non-negative integer. */
export function readCount(from: JsonObject, name: string): number {
  const value = readNumber(from, name);
  if (!Number.isSafeInteger(value) || value < 0) throw new ShapeError(`${name} is not a count`);
  return value;
}

/** Reads an array of strings. Null is accepted, because Go writes an empty slice as null. */
export function readStrings(from: JsonObject, name: string): string[] {
  const all = from[name] === null ? [] : asArray(from[name], name);
  return all.map((item) => readString({ [name]: item }, name));
}

export function readStringMap(from: JsonObject, name: string): Record<string, string> {
  const all = from[name] === null ? {} : asObject(from[name], name);
  // fromEntries defines properties, so a key such as __proto__ stays a plain key.
  return Object.fromEntries(Object.keys(all).map((key) => [key, readString(all, key)]));
}

/** Decodes standard, padded base64. Null is accepted, because Go writes an empty byte slice as null. */
export function readBase64(from: JsonObject, name: string): Uint8Array {
  const value = from[name];
  if (value === null) return new Uint8Array(0);
  const bytes = Buffer.from(typeof value === "string" ? value : "", "base64");
  // Buffer.from() ignores invalid base64 characters. Encoding the bytes again and comparing detects them faster than a
  // check of each character.
  if (bytes.toString("base64") !== value) throw new ShapeError(`${name} is not base64`);
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length);
}
