/**
 * Lays out a table for the width of the terminal. If it does not fit, columns are dropped, and dropped columns that
 * still fit are added back. If it is still too wide, the shrinkable columns are truncated, widest first.
 */
import { printable } from "./printable.js";
import { displayWidth, padTo, truncate } from "./width.js";
import { wrapWords } from "./wrap.js";

export interface TableOptions {
  /** Gives the terminal's width in characters. It is Infinity in a pipe. */
  columns: number;
  color: boolean;
}

/** Returns the width and colour support of standard output. Node's hasColors honours NO_COLOR and TERM=dumb. */
export function stdoutTableOptions(): TableOptions {
  const { stdout } = process;
  return stdout.isTTY
    ? { columns: stdout.columns || 80, color: stdout.hasColors() }
    : { columns: Infinity, color: false };
}

/** Returns the label for the first 8 bytes of a node's key. A pipe gets "Beacon ID", which scripts search for. */
export function keyIdLabel(): string {
  return process.stdout.isTTY ? "Key ID" : "Beacon ID";
}

/**
 * No column is dropped at this table width. A width of Infinity would also keep all columns, but it selects the format
 * for pipes.
 */
export const UNLIMITED_WIDTH = Number.MAX_SAFE_INTEGER;

/** Defines one column of a table whose rows have the type `R`. */
export interface Column<R> {
  /** The heading defaults to the column's name in upper case. */
  heading?: string;
  /** Returns the cell's text, or undefined to show `-`. The default reads the row's property of the column's name. */
  cell?: (of: R) => string | undefined;
  /** The column is left-aligned if this is set, and right-aligned otherwise. */
  isLeftAligned?: true;
  /** Sets the order in which columns are dropped, starting with 1. A column without it is never dropped. */
  dropOrder?: number;
  /** Allows the column to be truncated. Among equally wide columns, the lowest number is truncated first. */
  shrinkOrder?: number;
  /** Lets a shrunk column continue on further lines instead of being truncated. */
  wraps?: true;
  /** Hides the column if all rows have the same value, unless the wide format is requested. */
  hideIfUniform?: true;
  /** Returns the ANSI colour code for a cell, or undefined for the default colour. */
  color?: (cell: string, of: R) => number | undefined;
}
export type Columns<R> = Readonly<Record<string, Column<R>>>;

export interface TableLayout {
  /** Holds the heading line and one entry per row, which has line breaks if a column wraps. */
  lines: string[];
  /** Names the columns that did not fit. */
  dropped: string[];
  /** Holds the cell texts by column name, including the dropped columns. */
  cells: Readonly<Record<string, readonly string[]>>;
}

const MIN_TRUNCATED_WIDTH = 8;

/** Lays out the rows as a table. Columns named in `hidden` are omitted and are not reported as dropped. */
export function layOutTable<R>(
  columns: Columns<R>,
  rows: readonly R[],
  { columns: maxWidth, color, gap = "  " }: TableOptions & { gap?: string },
  hidden: readonly string[] = [],
): TableLayout {
  const all = Object.entries(columns)
    .filter(([name]) => !hidden.includes(name))
    .map(([name, column]) => {
      const { heading = name.toUpperCase(), cell: cellOf = (row) => (row as Record<string, string>)[name] } = column;
      const cells = rows.map((row) => printable(cellOf(row) ?? "-"));
      // Math.max(...cells) would exceed the argument limit for the links of a few hundred nodes.
      const width = cells.reduce((most, cell) => Math.max(most, displayWidth(cell)), displayWidth(heading));
      return { ...column, name, heading, cells, width, isDropped: false };
    })
    .filter(
      ({ hideIfUniform, cells }) =>
        !hideIfUniform || maxWidth === UNLIMITED_WIDTH || new Set(cells.filter((cell) => cell !== "-")).size > 1,
    );
  const shown = (): typeof all => all.filter(({ isDropped }) => !isDropped);
  const excessWidth = (): number =>
    shown().reduce((sum, { width }) => sum + gap.length + width, -gap.length) - maxWidth;

  const inDropOrder = all
    .filter(({ dropOrder }) => dropOrder !== undefined)
    .sort((a, b) => (a.dropOrder ?? 0) - (b.dropOrder ?? 0));
  for (const column of inDropOrder) column.isDropped = excessWidth() > 0;
  for (const column of inDropOrder.filter(({ isDropped }) => isDropped).reverse()) {
    column.isDropped = false;
    column.isDropped = excessWidth() > 0;
  }
  for (let excess = excessWidth(); excess > 0; excess -= 1) {
    const [widest] = shown()
      .filter(({ shrinkOrder, width }) => shrinkOrder !== undefined && width > MIN_TRUNCATED_WIDTH)
      .sort((a, b) => b.width - a.width || (a.shrinkOrder ?? 0) - (b.shrinkOrder ?? 0));
    if (widest === undefined) break;
    widest.width -= 1;
  }

  const left = shown();
  const line = (row: number): string => {
    const parts = left.map(({ heading, cells, width, wraps }) => {
      const whole = row < 0 ? heading : (cells[row] ?? "");
      return wraps && displayWidth(whole) > width ? wrapWords(whole, width) : [truncate(whole, width)];
    });
    const joinCells = (texts: readonly (string | undefined)[]) =>
      texts
        .map((text = "", i) => {
          const { width, isLeftAligned, color: codeOf } = left[i] as (typeof left)[number];
          const cell =
            isLeftAligned && i === texts.length - 1 ? text : padTo(text, width, isLeftAligned ? "left" : "right");
          const [on, off] = row < 0 ? [1, 22] : [codeOf?.(cell, rows[row] as R), 39];
          return color && on !== undefined ? `\u001b[${on}m${cell}\u001b[${off}m` : cell;
        })
        .join(gap);
    // A further line ends with its last wrapped cell.
    const textsAt = (at: number) =>
      parts.slice(0, parts.findLastIndex(({ length }) => length > at) + 1).map((part) => part[at]);
    const height = Math.max(1, ...parts.map(({ length }) => length));
    return Array.from({ length: height }, (_, at) => joinCells(textsAt(at))).join("\n");
  };
  return {
    lines: [-1, ...rows.keys()].map(line),
    dropped: inDropOrder.filter(({ isDropped }) => isDropped).map(({ name }) => name),
    cells: Object.fromEntries(all.map(({ name, cells }) => [name, cells])),
  };
}

/** The ANSI colour of a silenced fault. */
export const GREY = 90;

/** Returns red for a cell that contains the warning mark "!", or grey if its fault is silenced. */
export function warningMarkColor(cell: string, isSilenced: boolean): number | undefined {
  return cell.includes("!") ? (isSilenced ? GREY : 31) : undefined;
}

/** Returns the table as text, followed by the notes and a line that names the dropped columns. */
export function renderTableWithNotes(
  { lines, dropped, hasWideFormat = false }: TableLayout & { hasWideFormat?: boolean },
  ...notes: readonly (string | false)[]
): string {
  const gone =
    dropped.length > 0 && `too narrow for: ${dropped.join(", ")}${hasWideFormat ? " (see --format wide)" : ""}`;
  return [...lines, ...notes, gone].filter((line) => line !== false).join("\n");
}
