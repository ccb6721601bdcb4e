/** Has what the clients of Consul and Nomad need besides field tables (base/json/json-fields.ts) to read a response. */
import * as json from "../base/json/json-fields.js";
import { type Field, RecordError } from "../base/fields.js";

/** The response as a whole is not what the agent sends. */
export class ShapeError extends Error {}

/** Says what is wrong with a malformed response, or with the entry `whole`. Throws any other error again. */
export function malformedReason(error: unknown, whole = "the answer"): string {
  if (error instanceof RecordError) return `${error.field || whole} ${error.reason}`;
  if (error instanceof ShapeError) return error.message;
  throw error;
}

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

/** Describes a list entry that was skipped because it is malformed. */
export interface SkippedEntry {
  /** The entry's ID or name, if it has one. */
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
 * entries are malformed, the response is not the expected list, and end() throws.
 */
export class EntryDecoder<T> {
  readonly #decoded: T[] = [];
  #reason: string | undefined;

  constructor(
    private readonly entryField: Field<T>,
    private readonly skip: (skipped: SkippedEntry) => void,
  ) {}

  add(entry: unknown): void {
    try {
      this.#decoded.push(this.entryField.read(entry));
    } catch (error) {
      this.#reason = malformedReason(error, "an entry");
      this.skip({ item: nameForErrorMessage(entry), reason: this.#reason });
    }
  }

  end(): T[] {
    if (this.#reason !== undefined && this.#decoded.length === 0) throw new ShapeError(this.#reason);
    return this.#decoded;
  }
}

/** Decodes a whole list by the rules of EntryDecoder. */
export function decodeEntries<T>(value: unknown, entryField: Field<T>, skip: (skipped: SkippedEntry) => void): T[] {
  const entries = new EntryDecoder(entryField, skip);
  for (const entry of json.anyArray.read(value)) entries.add(entry);
  return entries.end();
}

function nameForErrorMessage(entry: unknown): string {
  const { Node, Key, ID, Name } = (entry ?? {}) as json.JsonObject;
  const names = [Node, (Node as json.JsonObject | null | undefined)?.["Node"], Key, ID, Name];
  return excerpt(names.find((name): name is string => typeof name === "string" && name !== "") ?? "an unnamed entry");
}

/** The agents write the numbers in their statistics as strings. */
export const countInText = json.mapped(
  json.checked("a count", (value) => /^\d{1,15}$/.test(json.text.read(value))),
  Number,
);

/** Consul's metadata. Go writes an empty map as null. */
export const stringRecord = json.field((value) => {
  const record = value === null ? {} : json.anyObject.read(value);
  for (const entry of Object.values(record)) json.string.read(entry);
  return record as Record<string, string>;
});

/** Standard, padded base64. Go writes an empty byte slice as null. */
export const base64 = json.field((value): Uint8Array => {
  if (value === null) return new Uint8Array(0);
  const bytes = Buffer.from(typeof value === "string" ? value : "", "base64");
  // Buffer.from() ignores invalid base64 characters. Encoding the bytes again and comparing detects them faster than a
  // check of each character.
  if (bytes.toString("base64") !== value) throw new RecordError("", "is not base64");
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length);
});
