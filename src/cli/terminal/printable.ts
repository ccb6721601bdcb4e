/**
 * Makes untrusted text safe for a terminal. Names, details and error messages come from other machines, and a control
 * character in them could move the cursor, overwrite the screen or reverse the reading direction. Controls (Cc), format
 * characters (Cf: bidi, zero-width, tags), lone surrogates and line separators are therefore shown as escapes.
 */
import { once } from "node:events";
import { StringDecoder } from "node:string_decoder";
import { escapeCharacter, UNSAFE_CHARACTERS, UNSAFE_CHARACTERS_EXCEPT_NEWLINE } from "../../runtime/unsafe-text.js";

/** Most lines are printable ASCII, and this test is faster than a search for unsafe characters. */
const PRINTABLE_ASCII = /^[ -~]*$/;

/** Escapes all unsafe characters, including line breaks, so that the result is one line. */
export function printable(text: string): string {
  return PRINTABLE_ASCII.test(text) ? text : text.replace(UNSAFE_CHARACTERS, escapeCharacter);
}

/** Escapes unsafe characters but keeps line breaks, for example in an error message. */
export function printableLines(text: string): string {
  return text.replace(UNSAFE_CHARACTERS_EXCEPT_NEWLINE, escapeCharacter);
}

/** Escapes unsafe characters in a program's output but keeps its tabs and line breaks. */
export function printableLog(text: string): string {
  return text
    .replace(/\r\n/g, "\n")
    .replace(UNSAFE_CHARACTERS_EXCEPT_NEWLINE, (character) =>
      character === "\t" ? character : escapeCharacter(character),
    );
}

/** Writes a workload's output: unchanged to a file or pipe, and escaped to a terminal. */
export class LogWriter {
  /** The decoder is needed because a UTF-8 character can be split across two chunks. */
  readonly #decoder = new StringDecoder("utf8");

  constructor(private readonly to: Pick<NodeJS.WriteStream, "isTTY" | "write">) {}

  /** Returns false if the caller should wait for the stream's `drain` event. */
  write(bytes: Uint8Array): boolean {
    return this.to.write(this.to.isTTY ? printableLog(this.#decoder.write(Buffer.from(bytes))) : bytes);
  }
}

/**
 * Copies a workload's log to stdout and stderr, with backpressure. If the log stream breaks, `print` can be called
 * again with the log from its beginning, and it skips the bytes that were already printed.
 */
export class ResumableLogPrinter {
  isComplete = false;
  readonly #printedBytes = { stdout: 0, stderr: 0 };
  readonly #writers = { stdout: new LogWriter(process.stdout), stderr: new LogWriter(process.stderr) };

  async print(
    log: AsyncIterable<{ stream?: string | null; data?: Uint8Array | null }>,
    signal: AbortSignal,
  ): Promise<void> {
    const read = { stdout: 0, stderr: 0 };
    for await (const { stream, data } of log) {
      const name = stream === "stderr" ? "stderr" : "stdout";
      const bytes = data ?? new Uint8Array();
      const fresh = bytes.subarray(Math.max(0, this.#printedBytes[name] - read[name]));
      read[name] += bytes.length;
      this.#printedBytes[name] = Math.max(this.#printedBytes[name], read[name]);
      if (fresh.length > 0 && !this.#writers[name].write(fresh))
        await once(process[name], "drain", { signal }).catch(() => {});
    }
    this.isComplete = true;
  }
}

/** Serializes to JSON and also escapes the unsafe characters that JSON.stringify leaves. The value is unchanged. */
export function safeJson(value: unknown, indent?: number): string {
  // JSON.stringify has escaped the controls below DEL, and a search by Unicode category is slow.
  return JSON.stringify(value, undefined, indent).replace(/[\u007f-\uffff]+/g, printable);
}

type Line = string | undefined | null | false;

/** Escapes each line and joins them with newlines. Undefined, null and false are skipped. */
export function joinLines(...parts: readonly (Line | readonly Line[])[]): string {
  return parts
    .flat()
    .filter((line) => typeof line === "string")
    .map(printable)
    .join("\n");
}

/** Returns aligned "label value" lines. A label gets one line per value, and no line if it has no value. */
export function labelledLines(width: number, all: Readonly<Record<string, Line | readonly string[]>>): string[] {
  return Object.entries(all).flatMap(([name, value]) => {
    const start = name.padEnd(width);
    return typeof value === "string" ? start + value : (value || []).map((one) => start + one);
  });
}

/** The type `T` with every undefined replaced by null. */
export type WithNulls<T> = T extends undefined ? null : T extends object ? { [K in keyof T]: WithNulls<T[K]> } : T;

/** Replaces undefined by null at any depth, so that JSON keeps unknown fields. Unchanged objects are not copied. */
export function undefinedToNull<T>(value: T): WithNulls<T> {
  if (value === undefined) return null as WithNulls<T>;
  if (typeof value !== "object" || value === null) return value as WithNulls<T>;
  let all = value as Record<string, unknown>;
  for (const name of Object.keys(value)) {
    const one = all[name];
    const next = undefinedToNull(one);
    if (next === one) continue;
    if (all === value) all = (Array.isArray(value) ? [...value] : { ...value }) as Record<string, unknown>;
    all[name] = next;
  }
  return all as WithNulls<T>;
}

/** Returns a copy that has only the named fields, in the given order. */
export function pick<T, K extends keyof T>(from: T, ...names: readonly K[]): { [name in K]: T[name] } {
  return Object.fromEntries(names.map((name) => [name, from[name]])) as { [name in K]: T[name] };
}
