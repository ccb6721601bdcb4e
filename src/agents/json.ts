/**
 * Checks of JSON that an agent sent. Every field that is used is read with one of them. Others are ignored, so that a
 * newer agent can add some. All throw ShapeError, which names the field.
 */
export class ShapeError extends Error {}

export type Json = Readonly<Record<string, unknown>>;

/** The JSON of an answer. */
export function parse({ headers, text }: { headers: { "content-type"?: string | undefined }; text: string }): unknown {
  try {
    return JSON.parse(text);
  } catch {
    throw new ShapeError(
      `not JSON (${excerpt(headers["content-type"] ?? "no content type")}): ${excerpt(text) || "empty"}`,
    );
  }
}

/** One line of foreign text, for messages. */
export function excerpt(text: string): string {
  const line = text
    .slice(0, 1_000)
    .replace(/[\p{Cc}\p{Cf}\s]+/gu, " ")
    .trim();
  return line.length > 200 ? `${line.slice(0, 200)}…` : line;
}

export function object(value: unknown, path: string): Json {
  if (typeof value !== "object" || value === null || Array.isArray(value))
    throw new ShapeError(`${path} is not an object`);
  return value as Json;
}

export function array(value: unknown, path: string): readonly unknown[] {
  if (!Array.isArray(value)) throw new ShapeError(`${path} is not a list`);
  return value as readonly unknown[];
}

/** A part of an object. It can be absent or null, as Go writes an empty one. */
export function part(from: Json, name: string): Json {
  return object(from[name] ?? {}, name);
}

export function objects(value: unknown, path: string): Json[] {
  return array(value, path).map((item) => object(item, `an entry of ${path}`));
}

/** An entry of a list that could not be read. */
export interface Skipped {
  /** Its ID or name, as far as it has one. */
  item: string;
  reason: string;
}

/** Called for each entry that is left out of the response to `operation`. */
export type OnSkipped = (operation: string, skipped: Skipped) => void;

/**
 * Decodes each entry of a list. An entry with the wrong shape is left out and reported, so that it does not hide the
 * others. If all have the wrong shape, this is not the list that was asked for, and it throws.
 */
export function entries<T>(
  value: unknown,
  path: string,
  decode: (entry: unknown) => T,
  skip: (skipped: Skipped) => void,
): T[] {
  let problem: ShapeError | undefined;
  const decoded = array(value, path).flatMap((entry) => {
    try {
      return [decode(entry)];
    } catch (error) {
      if (!(error instanceof ShapeError)) throw error;
      problem = error;
      skip({ item: nameOf(entry), reason: error.message });
      return [];
    }
  });
  if (problem !== undefined && decoded.length === 0) throw problem;
  return decoded;
}

function nameOf(entry: unknown): string {
  const { Node, Key, ID, Name } = (entry ?? {}) as Json;
  const names = [Node, (Node as Json | null | undefined)?.["Node"], Key, ID, Name];
  return excerpt(names.find((name): name is string => typeof name === "string" && name !== "") ?? "an unnamed entry");
}

/** The objects of a list, which can be absent or null. */
export function list(from: Json, name: string): Json[] {
  return objects(from[name] ?? [], name);
}

/** A string that is not empty. */
export function text(from: Json, name: string): string {
  const value = string(from, name);
  if (value === "") throw new ShapeError(`${name} is empty`);
  return value;
}

/** Can be empty. */
export function string(from: Json, name: string): string {
  const value = from[name];
  if (typeof value !== "string") throw new ShapeError(`${name} is not a text`);
  return value;
}

export function finite(from: Json, name: string): number {
  const value = from[name];
  if (typeof value !== "number" || !Number.isFinite(value)) throw new ShapeError(`${name} is not a number`);
  return value;
}

/** An integer from 0 on. */
export function count(from: Json, name: string): number {
  const value = finite(from, name);
  if (!Number.isSafeInteger(value) || value < 0) throw new ShapeError(`${name} is not a count`);
  return value;
}

/** Go writes an empty list as null. */
export function strings(from: Json, name: string): string[] {
  const all = from[name] === null ? [] : array(from[name], name);
  return all.map((item) => string({ [name]: item }, name));
}

export function stringMap(from: Json, name: string): Record<string, string> {
  const all = from[name] === null ? {} : object(from[name], name);
  // fromEntries defines properties, so a key such as __proto__ stays a plain key.
  return Object.fromEntries(Object.keys(all).map((key) => [key, string(all, key)]));
}

/** Standard base64 with its padding; null, which Go writes for no bytes, is empty. */
export function base64(from: Json, name: string): Uint8Array {
  const value = from[name];
  if (value === null) return new Uint8Array(0);
  const bytes = Buffer.from(typeof value === "string" ? value : "", "base64");
  // Node skips what is not base64. To write it again is quicker than to look at each character.
  if (bytes.toString("base64") !== value) throw new ShapeError(`${name} is not base64`);
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length);
}
