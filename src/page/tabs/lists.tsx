/** Filters and pages the long lists of the tabs. */
import { useState } from "preact/hooks";

const ROWS_PER_PAGE = 50;

/** Returns the rows to draw, and the button that adds a page of them. */
export function usePages<Row>(all: readonly Row[], firstRows = ROWS_PER_PAGE) {
  const [maxRows, setMaxRows] = useState(firstRows);
  const more = all.length > maxRows && (
    <button class="more" onClick={() => setMaxRows(maxRows + ROWS_PER_PAGE)}>
      {(all.length - maxRows).toLocaleString("en")} more
    </button>
  );
  return { rows: all.slice(0, maxRows), more };
}

/** Returns true if each word of the filter is in one of the `texts` that a row shows, or begins one of its hidden `ids`. */
export function matches(filter: string, texts: readonly (string | undefined)[], ids: readonly string[] = []): boolean {
  const text = texts.join(" ").toLowerCase();
  return filter
    .toLowerCase()
    .split(/\s+/)
    .every((word) => text.includes(word) || ids.some((id) => id.toLowerCase().startsWith(word)));
}

/** `text` is usually a signal. */
export function Filter({ text, what, example }: { text: { value: string }; what: string; example: string }) {
  return (
    <input
      type="search"
      placeholder={`Filter: ${example}`}
      aria-label={`Filter ${what}`}
      value={text.value}
      onInput={({ currentTarget }) => (text.value = currentTarget.value)}
    />
  );
}
