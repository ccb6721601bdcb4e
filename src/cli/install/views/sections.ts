/** Lays out a plan as labelled paragraphs. */
import { printable } from "../../terminal/printable.js";
import { wrapWords } from "../../terminal/wrap.js";

const LABEL_COLUMNS = 10;
const MAX_COLUMNS = 120;

/** Each text begins a line of its own. A label without a text is left out. */
export function sectionsText(sections: Readonly<Record<string, readonly (string | false)[]>>, columns: number): string {
  const width = Math.max(40, Math.min(columns, MAX_COLUMNS) - LABEL_COLUMNS - 2);
  return Object.entries(sections)
    .flatMap(([label, texts]) =>
      texts
        .flatMap((text) =>
          text === false
            ? []
            : wrapWords(printable(text), width).map((line, index) => (index === 0 ? line : `  ${line}`)),
        )
        .map((line, index) => (index === 0 ? label : "").padEnd(LABEL_COLUMNS) + line),
    )
    .join("\n");
}
