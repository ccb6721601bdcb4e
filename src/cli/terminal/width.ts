/** Measures, pads and truncates text by its width on a terminal. The text must not contain escape sequences. */
import stringWidth from "string-width";

/**
 * Matches text in which every character is one column wide: ASCII and the symbols µ · … ← →. This fast path avoids
 * loading string-width, which takes longer than reading a small cluster. The symbols are escaped because the bundle is
 * read as Latin-1.
 */
const SINGLE_WIDTH_TEXT = /^[ -~\u00b5\u00b7\u2026\u2190\u2192]*$/;

export function displayWidth(text: string): number {
  return SINGLE_WIDTH_TEXT.test(text) ? text.length : stringWidth(text);
}

/** Pads the text with spaces to the width `columns`. Longer text is returned unchanged. */
export function padTo(text: string, columns: number, align: "left" | "right" = "left"): string {
  const space = " ".repeat(Math.max(0, columns - displayWidth(text)));
  return align === "left" ? text + space : space + text;
}

/** Shortens the text to at most `columns`, cutting between graphemes and ending with `…`. */
export function truncate(text: string, columns: number): string {
  if (displayWidth(text) <= columns) return text;
  // The segmenter is created here because it is slow to create and rarely needed.
  const graphemes = new Intl.Segmenter(undefined, { granularity: "grapheme" });
  let kept = "";
  for (const { segment } of graphemes.segment(text)) {
    if (displayWidth(kept + segment) > columns - 1) break;
    kept += segment;
  }
  return columns < 1 ? "" : `${kept}…`;
}
