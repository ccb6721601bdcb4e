/**
 * Wraps sentences between words. A command stays on one line, so that it can be pasted, and a pipe gets the text
 * unchanged. All that a command logs passes through here, so a view wraps only for a layout of its own.
 */
import { printable } from "./printable.js";
import { visibleWidth } from "./width.js";

/** The start of a command: any variables, and a program that our advice names. Prose writes Consul and Nomad. */
const COMMAND = String.raw`(?:[A-Z_]+=\S* )*(?:\S*/)?(?:hypercore|consul|nomad|np[mx]|sudo|ssh|curl|cat|chmod|export|unset) `;
/** A command without backticks begins a line or follows a colon, and ends with the line. */
const WORD = new RegExp(String.raw`(?<=^|: )${COMMAND}.*|(?:\x60[^\x60]*\x60|[^ ])+`, "g");
/** A line's indentation, with the label that two or more spaces separate from the text. */
const MARGIN = /^ *(?:\S+(?: \S+)* {2,})?/;

/** Breaks one paragraph into lines. Only a word or command that is wider than `columns` makes a longer line. */
export function wrapWords(text: string, columns: number): string[] {
  const lines: string[] = [];
  const paragraph = text.trimStart();
  let start = 0;
  for (const { 0: word, index } of paragraph.matchAll(WORD)) {
    if (index === start || visibleWidth(paragraph.slice(start, index + word.length)) <= columns) continue;
    lines.push(paragraph.slice(start, index).trimEnd());
    start = index;
  }
  return [...lines, paragraph.slice(start)];
}

/** Wraps the lines that are too wide for the stream's terminal. They keep their margin, and may have colours. */
export function wrapFor({ isTTY, columns }: { isTTY?: boolean; columns?: number }, text: string): string {
  return isTTY && columns ? text.replace(/.+/g, (line) => wrapLine(line, columns)) : text;
}

function wrapLine(line: string, columns: number): string {
  if (visibleWidth(line) <= columns) return line;
  const margin = MARGIN.exec(line)?.[0] ?? "";
  const text = line.slice(margin.length);
  const indent = visibleWidth(margin);
  const isTableRow = text.includes("  ") || indent > columns / 2;
  return isTableRow ? line : margin + wrapWords(text, columns - indent).join(`\n${" ".repeat(indent)}`);
}

/** Prints to standard error, also with --json. The text must be escaped already. */
export function printNote(text: string): void {
  process.stderr.write(`${wrapFor(process.stderr, text)}\n`);
}

/** Escapes the text, and prints it to standard error, also with --json. */
export function printWarning(text: string): void {
  printNote(`warning: ${printable(text)}`);
}
