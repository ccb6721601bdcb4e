/** Measures, pads and truncates text by its width on a terminal. Only visibleWidth() accepts escape sequences. */
import { stripVTControlCharacters } from "node:util";
import { eastAsianWidth } from "get-east-asian-width";

// This file replaces the npm package string-width, because loading that package would add 40 ms to every command.

/** Matches text in which every character is one column wide: ASCII and the symbols µ · … ← → ↔ ≤. */
const SINGLE_WIDTH_TEXT = /^[ -~\u00b5\u00b7\u2026\u2190\u2192\u2194\u2264]*$/;
const EMOJI = /^\p{Emoji_Presentation}|^\p{Emoji}(\ufe0f|\u20e3|\p{Emoji_Modifier})|\u200d\p{Extended_Pictographic}/u;
/** The last range has the vowels and final consonants of Hangul, which share a cell with the letter before them. */
const ZERO_WIDTH = /[\p{Default_Ignorable_Code_Point}\p{Cc}\p{Cf}\p{Cs}\p{Mn}\p{Me}\u1160-\u11ff]/gu;

/** The segmenter is created on first use, because it is slow to create and rarely needed. */
let segmenter: Intl.Segmenter | undefined;

function graphemesOf(text: string): string[] {
  segmenter ??= new Intl.Segmenter(undefined, { granularity: "grapheme" });
  return Array.from(segmenter.segment(text), ({ segment }) => segment);
}

export function displayWidth(text: string): number {
  if (SINGLE_WIDTH_TEXT.test(text)) return text.length;
  return graphemesOf(text).reduce((width, grapheme) => width + graphemeWidth(grapheme), 0);
}

export function visibleWidth(text: string): number {
  return displayWidth(stripVTControlCharacters(text));
}

function graphemeWidth(grapheme: string): number {
  if (EMOJI.test(grapheme)) return 2;
  return Array.from(grapheme.replace(ZERO_WIDTH, "")).reduce(
    (width, character) => width + eastAsianWidth(character.codePointAt(0) ?? 0),
    0,
  );
}

/** Pads the text with spaces to the width `columns`. Longer text is returned unchanged. */
export function padTo(text: string, columns: number, align: "left" | "right" = "left"): string {
  const space = " ".repeat(Math.max(0, columns - displayWidth(text)));
  return align === "left" ? text + space : space + text;
}

/** Shortens the text to at most `columns`, cutting between graphemes and ending with `…`. */
export function truncate(text: string, columns: number): string {
  if (displayWidth(text) <= columns) return text;
  let kept = "";
  for (const segment of graphemesOf(text)) {
    if (displayWidth(kept + segment) > columns - 1) break;
    kept += segment;
  }
  return columns < 1 ? "" : `${kept}…`;
}
