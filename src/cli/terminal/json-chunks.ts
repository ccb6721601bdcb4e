/** Serializes a large document piece by piece, so that its text is never in memory as a whole. */
import { safeJson } from "./printable.js";

/** A chunk of this size is worth a write, and still small enough for V8 to free it at once. */
const CHUNK_CHARS = 64 * 1024;

/** Yields the text of `safeJson(document, 2)` and a line break. */
export function* jsonChunks(document: object): Iterable<string> {
  const indented = (value: unknown, margin: string) => safeJson(value, 2).replaceAll("\n", `\n${margin}`);
  const fields = Object.entries(document).filter(([, value]) => value !== undefined);
  let chunk = "{";
  for (const [position, [name, value]] of fields.entries()) {
    chunk += `${position === 0 ? "" : ","}\n  ${safeJson(name)}: `;
    if (!Array.isArray(value) || value.length === 0) {
      chunk += indented(value, "  ");
      continue;
    }
    for (const [i, item] of value.entries()) {
      chunk += `${i === 0 ? "[" : ","}\n    ${indented(item, "    ")}`;
      if (chunk.length < CHUNK_CHARS) continue;
      yield chunk;
      chunk = "";
    }
    chunk += "\n  ]";
  }
  yield `${chunk}${fields.length === 0 ? "" : "\n"}}\n`;
}
