/**
 * Lays out a table for the width of the terminal. If it does not fit, columns are dropped, and dropped columns that
 * still fit are added back. If it is still too wide, the shrinkable columns are truncated, widest first.
 */
import { printable } from "./printable.js";
import { displayWidth, padTo, truncate } from "./width.js";

export interface TableOptions {
  /** Gives the terminal's width in characters. It is Infinity in a pipe. */
  columns: number;
  color: boolean;
}

/** Returns the width and colour support of standard output. Node's hasColors honours NO_COLOR and TERM=dumb. */
export function textOptions(): TableOptions {
  const { stdout } = process;
  return stdout.isTTY
    ? { columns: stdout.columns || 80, color: stdout.hasColors() }
    : { columns: Infinity, color: false };
}

/** Returns the label for the first 8 bytes of a node's key. A pipe gets "Beacon ID", which scripts search for. */
export function keyIdLabel(): string {
  return process.stdout.isTTY ? "Key ID" : "Beacon ID";
}

/** This width keeps every column. Unlike Infinity, which stands for a pipe, it keeps the terminal format. */
export const UNLIMITED = Number.MAX_SAFE_INTEGER;

/** Defines one column of a table whose rows have the type `R`. */
export interface Column<R> {
  /** The heading defaults to the column's name in upper case. */
  heading?: string;
  /** Returns the cell's text, or undefined to show `-`. The default reads the row's property of the column's name. */
  cell?: (of: R) => string | undefined;
  /** The column is left-aligned if this is set, and right-aligned otherwise. */
  isLeft?: true;
  /** Sets the order in which columns are dropped, starting with 1. A column without it is never dropped. */
  drop?: number;
  /** Allows the column to be truncated. Among equally wide columns, the lowest number is truncated first. */
  shrink?: number;
  /** Hides the column if all rows have the same value, unless the wide format is requested. */
  isForDifferences?: true;
  /** If every cell equals this text, the column is uninformative and is dropped first. */
  usual?: string;
  /** Returns the ANSI colour code for a cell, or undefined for the default colour. */
  color?: (cell: string, of: R) => number | undefined;
}
export type Columns<R> = Readonly<Record<string, Column<R>>>;

export interface LaidOut {
  /** Holds the heading line and one line per row. */
  lines: string[];
  /** Names the columns that did not fit. */
  dropped: string[];
  /** Holds the cell texts by column name, including the dropped columns. */
  cells: Readonly<Record<string, readonly string[]>>;
}

const GAP = "  ";
const MIN_WIDTH = 8;

/** Lays out the rows as a table. Columns named in `hidden` are omitted and are not reported as dropped. */
export function layOut<R>(
  columns: Columns<R>,
  rows: readonly R[],
  { columns: room, color }: TableOptions,
  hidden: readonly string[] = [],
): LaidOut {
  const all = Object.entries(columns)
    .filter(([name]) => !hidden.includes(name))
    .map(([name, column]) => {
      const { heading = name.toUpperCase(), cell: cellOf = (row) => (row as Record<string, string>)[name] } = column;
      const cells = rows.map((row) => printable(cellOf(row) ?? "-"));
      // Math.max(...cells) would exceed the argument limit for the links of a few hundred nodes.
      const width = cells.reduce((most, cell) => Math.max(most, displayWidth(cell)), displayWidth(heading));
      const isUsual = cells.length > 0 && cells.every((cell) => cell === column.usual);
      return { ...column, isUsual, name, heading, cells, width, isGone: false };
    })
    .filter(
      ({ isForDifferences, cells }) =>
        !isForDifferences || room === UNLIMITED || new Set(cells.filter((cell) => cell !== "-")).size > 1,
    );
  const shown = (): typeof all => all.filter(({ isGone }) => !isGone);
  const over = (): number => shown().reduce((sum, { width }) => sum + GAP.length + width, -GAP.length) - room;

  const inDropOrder = all.filter(({ drop }) => drop !== undefined).sort((a, b) => (a.drop ?? 0) - (b.drop ?? 0));
  const usualFirst = [...inDropOrder].sort((a, b) => Number(b.isUsual) - Number(a.isUsual));
  for (const column of usualFirst) column.isGone = over() > 0;
  for (const column of usualFirst.filter(({ isGone }) => isGone).reverse()) {
    column.isGone = false;
    column.isGone = over() > 0;
  }
  for (let excess = over(); excess > 0; excess -= 1) {
    const [widest] = shown()
      .filter(({ shrink, width }) => shrink !== undefined && width > MIN_WIDTH)
      .sort((a, b) => b.width - a.width || (a.shrink ?? 0) - (b.shrink ?? 0));
    if (widest === undefined) break;
    widest.width -= 1;
  }

  const left = shown();
  const line = (row: number): string =>
    left
      .map(({ heading, cells, width, isLeft, color: codeOf }, i) => {
        const text = truncate(row < 0 ? heading : (cells[row] ?? ""), width);
        const cell = isLeft && i === left.length - 1 ? text : padTo(text, width, isLeft ? "left" : "right");
        const [on, off] = row < 0 ? [1, 22] : [codeOf?.(cell, rows[row] as R), 39];
        return color && on !== undefined ? `\u001b[${on}m${cell}\u001b[${off}m` : cell;
      })
      .join(GAP);
  return {
    lines: [-1, ...rows.keys()].map(line),
    dropped: inDropOrder.filter(({ isGone }) => isGone).map(({ name }) => name),
    cells: Object.fromEntries(all.map(({ name, cells }) => [name, cells])),
  };
}

/** Returns red for a cell that contains the warning mark "!". */
export const signColor = (cell: string): number | undefined => (cell.includes("!") ? 31 : undefined);

/** Returns the table as text, followed by the notes and a line that names the dropped columns. */
export function withNotes(
  { lines, dropped, hasWideFormat = false }: LaidOut & { hasWideFormat?: boolean },
  ...notes: readonly (string | false)[]
): string {
  const gone =
    dropped.length > 0 && `too narrow for: ${dropped.join(", ")}${hasWideFormat ? " (see --format wide)" : ""}`;
  return [...lines, ...notes, gone].filter((line) => line !== false).join("\n");
}
