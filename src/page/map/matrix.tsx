/**
 * Shows the matrix of links, in which the row's host sends and the column's host receives. One red cell is a bad link,
 * a red row and column are a bad host, and several are a group of hosts. The table has one Tab stop: arrow keys move,
 * Enter opens a cell, and Escape goes back.
 */
import { computed, signal } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import { endsOf } from "../../beacon/diagnosis/link-issue.js";
import { formatMbit } from "../../cli/terminal/format-values.js";
import { LINK_METRICS, type LinkMetric } from "../address/address.js";
import { changeView, openItem, view } from "../address/router.js";
import { type MatrixBand, buildMatrixBands } from "./matrix-bands.js";
import { type Cell, computeMatrixCells, SHADE_THRESHOLDS } from "./cells.js";
import { cluster, isStale, recentlyEndedFaults, nodeNameByIndex, commonNamePrefix } from "../state.js";

const selectedMetric = computed(() => view.value.measure ?? "latency");
/** One entry for each group cell that the user has opened: the host names of its row and its column. */
const drillDownStack = signal<readonly (readonly [rows: readonly string[], columns: readonly string[]])[]>([]);
/** The Tab key moves the focus to this cell of the matrix. Column -1 holds the row names. */
const focusedCell = signal<readonly [row: number, column: number]>([0, 0]);
const pointedCell = signal<readonly [row: number, column: number] | undefined>(undefined);
const matrixWidthRem = signal(36);

/** The hosts that get their own row instead of staying in a group. A host keeps it for five minutes after its fault. */
const highlightedHosts = computed(() => {
  const { verdict } = cluster.value ?? {};
  if (verdict === undefined) return { suspects: [], ends: [] };
  const suspects = [...verdict.missed, ...verdict.suspects].map(({ node }) => node);
  const left = verdict.bad.filter(({ from, to }) => !suspects.includes(from.name) && !suspects.includes(to.name));
  const ends = [
    ...left.map(({ from, to }) => [from.name, to.name]),
    ...recentlyEndedFaults.value.map(({ finding: { scope, nodes, worst } }) =>
      scope === "host" ? nodes : endsOf(worst),
    ),
  ];
  // A host that is an end of several bad links comes first.
  const counts = new Map<string, number>();
  for (const name of ends.flat()) counts.set(name, (counts.get(name) ?? 0) + 1);
  return { suspects, ends: [...counts].sort(([, a], [, b]) => b - a).map(([name]) => name) };
});

interface Grid {
  rows: MatrixBand[];
  columns: MatrixBand[];
  cells: Cell[][];
}

const grid = computed((): Grid | undefined => {
  const state = cluster.value;
  if (state === undefined) return undefined;
  const hosts = state.nodes;
  // Hosts without a sidecar have no links, and hosts of other clusters are not probed, so both are left out.
  const missed = new Set(state.verdict.missed.map(({ node }) => node));
  const all = hosts.flatMap(({ name, publicKey, trust }, index) =>
    (publicKey === undefined && !missed.has(name)) || trust === "federated" ? [] : [index],
  );
  const [rows, columns] = (drillDownStack.value.at(-1) ?? [undefined, undefined]).map((names) =>
    buildMatrixBands(
      hosts,
      names === undefined ? all : all.filter((index) => names.includes(hosts[index]?.name ?? "")),
      highlightedHosts.value,
      commonNamePrefix.value,
    ),
  ) as [MatrixBand[], MatrixBand[]];
  return { rows, columns, cells: computeMatrixCells(rows, columns, state, selectedMetric.value) };
});

const bandHostNames = ({ members }: MatrixBand): string[] => members.map(nodeNameByIndex);

/** Opens the details of a link or a host, or drills down into a group. */
function openCell([row, column]: readonly [number, number]): void {
  const { rows = [], columns = [] } = grid.value ?? {};
  const from = rows[row];
  const to = column < 0 ? from : columns[column];
  if (from === undefined || to === undefined) return;
  const [a = "", b = ""] = [bandHostNames(from)[0], bandHostNames(to)[0]];
  if (from.isGroup || to.isGroup) {
    drillDownStack.value = [...drillDownStack.value, [bandHostNames(from), bandHostNames(to)]];
    focusedCell.value = [0, 0];
    pointedCell.value = undefined;
  } else openItem(a === b ? { type: "node", name: a } : { type: "link", from: a, to: b });
}

/** A browser imitates a mouse there, which leaves the matrix just before a tap reaches the button below it. */
const isTouchScreen = (): boolean => matchMedia("(hover: none)").matches;
const closeGroup = (): unknown => (drillDownStack.value = drillDownStack.value.slice(0, -1));
const UNITS: Readonly<Record<LinkMetric, string>> = {
  latency: "round trip in ms",
  loss: "lost packets",
  jitter: "jitter in ms",
  bandwidth: "Mbit/s",
};
const ARROW_KEY_MOVES: Readonly<Record<string, readonly [number, number]>> = {
  ArrowUp: [-1, 0],
  ArrowDown: [1, 0],
  ArrowLeft: [0, -1],
  ArrowRight: [0, 1],
};

export function Matrix() {
  const table = useRef<HTMLTableElement>(null);
  useLayoutEffect(() => {
    const fit = (): void => {
      const rem = Number.parseFloat(getComputedStyle(document.documentElement).fontSize);
      matrixWidthRem.value = (table.current?.parentElement?.clientWidth ?? 0) / rem;
    };
    fit(); // Measuring before the first paint keeps the columns from moving after it.
    const watcher = new ResizeObserver(fit);
    if (table.current?.parentElement) watcher.observe(table.current.parentElement);
    return () => watcher.disconnect();
  }, []);
  const { rows: all, columns, cells } = grid.value ?? { rows: [], columns: [], cells: [] };
  const rows =
    matrixWidthRem.value < NARROW_SCREEN_REM ? all.map((band) => ({ ...band, label: band.short ?? band.label })) : all;
  const sizes = layoutMatrix(rows, columns, matrixWidthRem.value);
  const [atRow, atColumn] = [
    Math.min(focusedCell.value[0], rows.length - 1),
    Math.min(focusedCell.value[1], columns.length - 1),
  ];
  const onKeyDown = (event: KeyboardEvent): void => {
    // With Alt, the arrows are the browser's Back and Forward.
    if (event.altKey) return;
    const step = ARROW_KEY_MOVES[event.key];
    if (step !== undefined) {
      const row = Math.max(0, Math.min(rows.length - 1, atRow + step[0]));
      const column = Math.max(-1, Math.min(columns.length - 1, atColumn + step[1]));
      focusedCell.value = [row, column];
      (table.current?.tBodies[0]?.rows[row]?.cells[column + 1] as HTMLElement | undefined)?.focus();
    } else if (event.key === "Enter") openCell([atRow, atColumn]);
    else if (event.key === "Escape" && drillDownStack.value.length > 0) closeGroup();
    else return;
    event.preventDefault();
  };
  /** Row headers and data cells share these props. */
  const cellProps = (row: number, column: number) => ({
    tabIndex: row === atRow && column === atColumn ? 0 : -1,
    "aria-describedby": "cell",
    onFocus: () => (pointedCell.value = focusedCell.value = [row, column]),
    onMouseEnter: () => (pointedCell.value = [row, column]),
    // On a touch screen, a tap only selects the cell. The button below the matrix opens it.
    onClick: () => (isTouchScreen() ? (pointedCell.value = [row, column]) : openCell([row, column])),
  });
  return (
    <section class="map" aria-labelledby="map">
      <div class="head">
        <h2 id="map">Links</h2>
        <span class="unit">{UNITS[selectedMetric.value]}</span>
        {drillDownStack.value.length > 0 && <button onClick={closeGroup}>← back</button>}
        <div class="choice" role="radiogroup" aria-label="Value">
          {LINK_METRICS.map((name) => (
            <label key={name}>
              <input
                type="radio"
                name="measure"
                checked={selectedMetric.value === name}
                onChange={() => changeView({ measure: name })}
              />
              <span>{name}</span>
            </label>
          ))}
        </div>
      </div>
      <div class="frame" onMouseLeave={() => isTouchScreen() || (pointedCell.value = undefined)}>
        <table ref={table} role="grid" class={isStale.value ? "old" : ""} onKeyDown={onKeyDown}>
          <caption>
            {UNITS[selectedMetric.value]}. Loss and bandwidth are from the row to the column, unless ↔ marks a round
            trip.
          </caption>
          <colgroup>
            <col style={{ width: `${sizes.nameRem}rem` }} />
            {columns.map(({ key, share }) => (
              <col key={key} style={{ width: `${share * sizes.widthRem}rem` }} />
            ))}
          </colgroup>
          <thead>
            <tr class={sizes.letters === undefined ? "" : "letters"}>
              <td>{commonNamePrefix.value === "" ? "" : `${commonNamePrefix.value}…`}</td>
              {columns.map((band, column) => (
                <th key={band.key} scope="col" class={hostLabelCssClass(band)} title={band.label}>
                  {sizes.letters === undefined ? (
                    band.label
                  ) : sizes.namedColumns.has(column) ? (
                    <span class={`flag${sizes.namedColumns.get(column) === "end" ? " end" : ""}`}>{band.label}</span>
                  ) : (
                    (sizes.letters[column] ?? <span class="hidden">{band.label}</span>)
                  )}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {rows.map((band, row) => (
              <tr key={band.key} style={{ height: `${band.share * sizes.heightRem}rem` }}>
                <th scope="row" class={hostLabelCssClass(band)} title={band.label} {...cellProps(row, -1)}>
                  {sizes.letters !== undefined && rows.length === columns.length && (
                    <span class="letter">{sizes.letters[row]} </span>
                  )}
                  {band.label}
                </th>
                {columns.map(({ key, share }, column) => {
                  const { look, isOld: isCellOld, text } = cells[row]?.[column] ?? EMPTY_CELL;
                  const spaceRem = Math.min(share * sizes.widthRem, band.share * sizes.heightRem * 4);
                  return (
                    <td
                      key={key}
                      class={`${look}${isCellOld ? " old" : ""}${textClass(text, look === "bad" || look === "degraded", spaceRem)}`}
                      {...cellProps(row, column)}
                    >
                      {text}
                    </td>
                  );
                })}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <CellDescription />
      <Legend />
    </section>
  );
}

const EMPTY_CELL: Cell = { look: "none", isOld: false, text: "", description: "" };
const hostLabelCssClass = ({ isSuspect }: MatrixBand): string => (isSuspect ? "suspect" : "");

const canvasContext = document.createElement("canvas").getContext("2d");
/** Measuring text is slow, so each glyph's width in rem is cached, keyed by font weight and glyph. */
const glyphWidthCache = new Map<string, number>();

/** Returns the text's width in rem, in the page's font at 13 px. */
function textWidthRem(text: string, isBold = false): number {
  return Array.from(text).reduce((sum, letter) => {
    const key = `${isBold ? "600" : "400"} ${letter}`;
    let width = glyphWidthCache.get(key);
    if (width === undefined && canvasContext !== null) {
      canvasContext.font = `${key.slice(0, 3)} 100px ${getComputedStyle(document.body).fontFamily}`;
      width = (canvasContext.measureText(letter).width / 100) * 0.8125;
      glyphWidthCache.set(key, width);
    }
    return sum + (width ?? 0.5);
  }, 0);
}

/** Returns the CSS class that fits the text into its cell: normal, small, or visible only to screen readers. */
function textClass(text: string, isBold: boolean, spaceRem: number): string {
  const rem = textWidthRem(text, isBold);
  if (rem + 0.25 <= spaceRem) return "";
  return rem * SMALL_TEXT_SCALE + 0.125 <= spaceRem ? " small" : " mute";
}
/** Small text has this fraction of the normal width, because it is 11 px with tighter spacing. */
const SMALL_TEXT_SCALE = 0.82;

interface MatrixLayout {
  nameRem: number;
  /** The width of a full column and the height of a full row. */
  widthRem: number;
  heightRem: number;
  /** If the names do not fit above the columns, these letters stand for them. Absent otherwise. */
  letters?: readonly (string | undefined)[];
  /**
   * If the columns are headed by letters, these columns show their full name too: centred, or right-aligned at the
   * table's edge.
   */
  namedColumns: ReadonlyMap<number, "middle" | "end">;
}

/** Row names get at most this fraction of the width and are cut off beyond it. Narrow screens give them more. */
const MAX_NAME_FRACTION = 0.34;
const NARROW_MAX_NAME_FRACTION = 0.4;
const NARROW_SCREEN_REM = 30;

function layoutMatrix(rows: readonly MatrixBand[], columns: readonly MatrixBand[], allRem: number): MatrixLayout {
  const sum = (bands: readonly MatrixBand[]): number => bands.reduce((total, { share }) => total + share, 0);
  const longest = Math.max(0, ...rows.map(({ label, isSuspect }) => textWidthRem(label, isSuspect)));
  const [highRem, nameShare] = allRem < NARROW_SCREEN_REM ? [19, NARROW_MAX_NAME_FRACTION] : [25.5, MAX_NAME_FRACTION];
  const heightRem = Math.min(2.875, Math.max(1, highRem / Math.max(1, sum(rows))));
  const widthFor = (nameRem: number): number => (allRem - nameRem) / Math.max(1, sum(columns));
  const nameRem = Math.min(longest + 0.5, allRem * nameShare);
  if (columns.every(({ label, share, isSuspect }) => textWidthRem(label, isSuspect) + 0.3 <= widthFor(nameRem) * share))
    return { nameRem, widthRem: widthFor(nameRem), heightRem, namedColumns: new Map() };
  const withLetters = Math.min(longest + 1.5, allRem * nameShare);
  let letter = 0;
  const letters = columns.map(({ isGroup, isSuspect }) =>
    isGroup || (!isSuspect && columns.every((band) => !band.isGroup)) ? String.fromCharCode(65 + letter++) : undefined,
  );
  const namedColumns = new Map<number, "middle" | "end">();
  const widthRem = widthFor(withLetters);
  let atRem = 0;
  let freeRem = -Infinity;
  columns.forEach(({ label, share, isGroup }, column) => {
    const middleRem = atRem + (share * widthRem) / 2;
    const halfRem = textWidthRem(label, true) / 2;
    atRem += share * widthRem;
    if (isGroup || letters[column] !== undefined || middleRem - halfRem < freeRem) return;
    namedColumns.set(column, middleRem + halfRem > allRem - withLetters ? "end" : "middle");
    freeRem = middleRem + halfRem + 0.3;
  });
  return { nameRem: withLetters, widthRem, heightRem, letters, namedColumns };
}

function LegendEntry({ look, text }: { look: string; text: string }) {
  return (
    <span>
      <i class={look} /> {text}
    </span>
  );
}

function Legend() {
  const looks = new Set<string>();
  for (const { look, isOld: isCellOld, text } of (grid.value?.cells ?? []).flat()) {
    looks.add(isCellOld ? "old" : look);
    if (text === "×") looks.add("×");
    if (text.startsWith("↔")) looks.add("↔");
  }
  const [first, second] = SHADE_THRESHOLDS[selectedMetric.value];
  const upTo = {
    latency: `up to ${first}, ${second}, more ms`,
    jitter: `up to ${first}, ${second}, more ms`,
    loss: "none, up to 1 %, more",
    bandwidth: `up to ${first}, ${formatMbit(second)}, more`,
  };
  return (
    <p class="legend">
      <span>{selectedMetric.value === "bandwidth" ? "Row → column" : "Loss: row → column"}</span>
      {looks.has("↔") && <span>↔ round trip</span>}
      <LegendEntry look="one" text="one cell: a link" />
      <LegendEntry look="cross" text="cross: a node" />
      <span>
        <i class="good-1" />
        <i class="good-2" />
        <i class="good-3" /> {upTo[selectedMetric.value]}
      </span>
      {looks.has("×") && <span>× no answer</span>}
      {looks.has("tint") && <LegendEntry look="tint" text="no fault seen" />}
      {looks.has("silenced") && <LegendEntry look="silenced" text="silenced" />}
      {looks.has("was") && <LegendEntry look="was" text="was bad" />}
      {(looks.has("old") || isStale.value) && <LegendEntry look="old" text="old value" />}
    </p>
  );
}

/** Describes in words the cell that has the pointer or the focus. */
function CellDescription() {
  const { rows = [], columns = [], cells = [] } = grid.value ?? {};
  const at = pointedCell.value;
  const [row, column] = at === undefined ? [] : [rows[at[0]], columns[at[1]]];
  const cell = at && cells[at[0]]?.[at[1]];
  const description =
    at === undefined || row === undefined
      ? ""
      : column === undefined
        ? bandHostNames(row).join(", ")
        : `${row.label} ${cell?.isOneWay ? "→" : "↔"} ${column.label}: ${cell?.description ?? ""}`;
  return (
    <p class="pointed">
      <span id="cell">{description}</span>
      {at !== undefined && row !== undefined && <button onClick={() => openCell(at)}>Open</button>}
    </p>
  );
}
