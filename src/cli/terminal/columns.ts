/**
 * Aligns rows in columns for the width of the terminal. If they do not fit, columns are left out, and narrow ones come
 * back if there is room. Then those that can shrink are cut, the widest first.
 */
import { printable } from "./printable.js";
import { displayWidth, padTo, truncate } from "./width.js";

export interface TableOptions {
  /** Width of the terminal; Infinity in a pipe. */
  columns: number;
  color: boolean;
}

/** Of standard output. NO_COLOR and TERM=dumb are read by hasColors. */
export function textOptions(): TableOptions {
  const { stdout } = process;
  return stdout.isTTY
    ? { columns: stdout.columns || 80, color: stdout.hasColors() }
    : { columns: Infinity, color: false };
}

/** The first 8 bytes of a node's key. In a pipe they have the label that programs look for. */
export function keyIdLabel(): string {
  return process.stdout.isTTY ? "Key ID" : "Beacon ID";
}

/** Of a terminal on which a table keeps all its columns. */
export const UNLIMITED = Number.MAX_SAFE_INTEGER;

/** All that there is to say of a column. `R` is what a row is made of. */
export interface Column<R> {
  /** Default: its name. */
  heading?: string;
  /** `-` if it is unknown. Default: the text that the row has under the column's name. */
  cell?: (of: R) => string | undefined;
  /** Others are aligned to the right. */
  isLeft?: true;
  /** 1 is left out first. A column without a number always stays. */
  drop?: number;
  /** It can be cut. Of columns that are equally wide, 1 is cut first. */
  shrink?: number;
  /** Left out if it says the same of all rows, unless every column is asked for. */
  isForDifferences?: true;
  /** If every cell has this text, the column says little, and is the first to be left out. */
  usual?: string;
  /** ANSI code of a cell. */
  color?: (cell: string, of: R) => number | undefined;
}
export type Columns<R> = Readonly<Record<string, Column<R>>>;

export interface LaidOut {
  /** The headings, and a line for each row. */
  lines: string[];
  /** Columns for which there is no room. */
  dropped: string[];
  /** By column, also of those that were dropped. */
  cells: Readonly<Record<string, readonly string[]>>;
}

const GAP = "  ";
const MIN_WIDTH = 8;

/** `hidden`: columns that say nothing now. */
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
      // Not Math.max(...cells): the links of a few hundred nodes are too many arguments for a call.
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

/** Red for what has the sign of something bad. */
export const signColor = (cell: string): number | undefined => (cell.includes("!") ? 31 : undefined);

/** The table as a text, with these notes below it, and which columns were left out. */
export function withNotes(
  { lines, dropped, hasWideFormat = false }: LaidOut & { hasWideFormat?: boolean },
  ...notes: readonly (string | false)[]
): string {
  const gone =
    dropped.length > 0 && `too narrow for: ${dropped.join(", ")}${hasWideFormat ? " (see --format wide)" : ""}`;
  return [...lines, ...notes, gone].filter((line) => line !== false).join("\n");
}
