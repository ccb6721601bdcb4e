/** Decodes a JSON list while it arrives, so that only one entry's text is in memory at a time. */
import type { Field } from "../base/fields.js";
import { EntryDecoder, ShapeError, type SkippedEntry } from "./json.js";

const [QUOTE, BACKSLASH, COMMA, OPEN_LIST, CLOSE_LIST, OPEN_OBJECT, CLOSE_OBJECT] = Buffer.from('"\\,[]{}');
const SPACE = 0x20;
const NOT_A_LIST = "the answer is not a JSON list";

/** The reader only finds where each entry ends, and leaves the rest to JSON.parse(). Its methods throw ShapeError. */
export class JsonListReader<T> {
  /** The bytes received so far. */
  sizeBytes = 0;
  readonly #entries: EntryDecoder<T>;
  #hasBegun = false;
  #depth = 0;
  #isInString = false;
  #isEscaped = false;
  #entryParts: Buffer[] = [];
  #entryBytes = 0;

  constructor(
    entryField: Field<T>,
    private readonly skip: (skipped: SkippedEntry) => void,
    private readonly maxEntryBytes: number,
  ) {
    this.#entries = new EntryDecoder(entryField, skip);
  }

  push(chunk: Buffer): void {
    this.sizeBytes += chunk.length;
    let entryStart = 0;
    for (let at = 0; at < chunk.length; at += 1) {
      const byte = chunk[at] as number;
      if (this.#isInString) {
        this.#isInString = this.#isEscaped || byte !== QUOTE;
        this.#isEscaped = !this.#isEscaped && byte === BACKSLASH;
      } else if (this.#depth === 0) {
        if (byte > SPACE) this.#beginList(byte);
        entryStart = at + 1;
      } else if (this.#depth === 1 && (byte === COMMA || byte === CLOSE_LIST)) {
        this.#addPart(chunk.subarray(entryStart, at));
        this.#endEntry();
        entryStart = at + 1;
        if (byte === CLOSE_LIST) this.#depth = 0;
      } else if (byte === QUOTE) this.#isInString = true;
      else if (byte === OPEN_LIST || byte === OPEN_OBJECT) this.#depth += 1;
      else if (this.#depth > 1 && (byte === CLOSE_LIST || byte === CLOSE_OBJECT)) this.#depth -= 1;
    }
    this.#addPart(chunk.subarray(entryStart));
  }

  /** Returns the entries, without those that were malformed or too large. */
  end(): T[] {
    if (!this.#hasBegun || this.#depth > 0) throw new ShapeError(NOT_A_LIST);
    return this.#entries.end();
  }

  #beginList(byte: number): void {
    if (this.#hasBegun || byte !== OPEN_LIST) throw new ShapeError(NOT_A_LIST);
    this.#hasBegun = true;
    this.#depth = 1;
  }

  #addPart(part: Buffer): void {
    this.#entryBytes += part.length;
    if (this.#entryBytes <= this.maxEntryBytes) this.#entryParts.push(part);
  }

  #endEntry(): void {
    const text = Buffer.concat(this.#entryParts.splice(0)).toString();
    if (this.#entryBytes > this.maxEntryBytes)
      this.skip({ item: "an entry", reason: `it has more than ${this.maxEntryBytes} bytes` });
    else if (text.trim() !== "") this.#entries.add(parseEntry(text));
    this.#entryBytes = 0;
  }
}

function parseEntry(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    throw new ShapeError(NOT_A_LIST);
  }
}
