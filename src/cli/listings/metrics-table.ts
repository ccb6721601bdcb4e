/**
 * Renders `cluster metrics` as a table with one row per node. Columns that do not fit are dropped and named below it.
 * `-` marks an unknown value or a default price, `~` an estimate, `*` a self-reported value and `!` a bad value.
 * Parentheses mark the last known values of an unresponsive node. In a pipe, `--format table` omits the state, the
 * version and the zone's two columns, because scripts read the columns by position.
 */
import { BAD_LINK_LOSS_RATIO } from "../../beacon/diagnosis/detect/loss.js";
import { isCurrent, type NodeView } from "../../beacon/trust/node-view.js";
import { type NodeTableOptions, nodeStates, STATE_COLUMN, type StateText } from "./node-state.js";
import { trustText } from "../faults/outages.js";
import {
  type Columns,
  layOutTable,
  warningMarkColor,
  renderTableWithNotes,
  UNLIMITED_WIDTH,
} from "../terminal/columns.js";
import { type NodeDisplayValues, nodeDisplayValues } from "../terminal/figures.js";
import {
  formatDuration,
  formatDollars,
  formatMbit,
  formatMs,
  formatPercent,
  formatRoundedPercent,
  formatScore,
  formatUptime,
  formatOrDash,
} from "../terminal/format-values.js";

interface Row extends NodeDisplayValues {
  view: NodeView;
  nowMs: number;
  /** The state is undefined in a pipe, where the table has no STATE column. */
  state: StateText | undefined;
}

export const NODE_COLUMNS: Columns<Row> = {
  node: { cell: ({ view }) => view.name, isLeftAligned: true, shrinkOrder: 1 },
  state: STATE_COLUMN,
  zone: { isLeftAligned: true, dropOrder: 11 },
  "in zone": { cell: (row) => formatMeasurement(row, row.zoneLatencyMs, formatMs), dropOrder: 12 },
  latency: {
    cell: (row) =>
      formatMeasurement(row, row.latencyMs, (ms) => `${row.latencySource === "estimated" ? "~" : ""}${formatMs(ms)}`),
    dropOrder: 14,
  },
  jitter: { cell: (row) => formatMeasurement(row, row.jitterMs, formatMs), dropOrder: 7 },
  loss: {
    cell: (row) => {
      const write = row.state === undefined ? formatPercent : formatRoundedPercent;
      return formatMeasurement(
        row,
        row.lossRatio,
        (ratio) => `${ratio >= BAD_LINK_LOSS_RATIO ? "!" : ""}${write(ratio)}`,
      );
    },
    dropOrder: 13,
    color: (cell, { state }) => warningMarkColor(cell, state?.tone === "silenced"),
  },
  queue: { cell: (row) => formatCurrentOrLastKnown(row, row.queueDepth, String), dropOrder: 6 },
  bandwidth: { cell: bandwidthText, dropOrder: 1 },
  price: {
    heading: "PRICE/GB",
    cell: (row) => `${basePriceText(row)}${row.state !== undefined && row.internetPricePerGb !== undefined ? "+" : ""}`,
    dropOrder: 10,
  },
  reputation: { cell: ({ reputation }) => formatOrDash(reputation, formatScore), dropOrder: 8 },
  capabilities: {
    cell: ({ capabilities }) => capabilities?.join(" "),
    isLeftAligned: true,
    dropOrder: 3,
  },
  workloads: { cell: (row) => formatCurrentOrLastKnown(row, row.workloads?.length, String), dropOrder: 4 },
  trust: {
    cell: ({ view, state, nowMs }) => (state === undefined ? trustText(view, nowMs) : view.trust),
    isLeftAligned: true,
    dropOrder: 9,
  },
  age: { cell: ({ ageMs }) => formatOrDash(ageMs, formatDuration), dropOrder: 2 },
  version: { isLeftAligned: true, dropOrder: 5, hideIfUniform: true },
};

const WIDE_COLUMNS: Columns<Row> = {
  ...NODE_COLUMNS,
  price: { ...NODE_COLUMNS["price"], cell: basePriceText },
  uptime: { cell: (row) => formatCurrentOrLastKnown(row, row.uptime?.ratio, formatUptime) },
  observed: { cell: ({ uptime }) => formatOrDash(uptime?.observedMs, formatDuration) },
  internet: { heading: "INTERNET/GB", cell: (row) => formatOrDash(row.internetPricePerGb, formatDollars) },
};

/** With long names or states, a short heading and then narrow gaps make room before a value of the beacon is dropped. */
const NARROW_COLUMNS: Columns<Row> = {
  ...NODE_COLUMNS,
  reputation: { ...NODE_COLUMNS["reputation"], heading: "REP." },
};
const BEACON_COLUMNS = ["latency", "jitter", "loss", "queue", "price", "reputation", "trust"];

/** Renders the table without a trailing newline. */
export function metricsTable(
  nodes: readonly NodeView[],
  { isInTop = false, ...options }: NodeTableOptions & { isInTop?: boolean },
  nowMs = Date.now(),
): string {
  const isTerminal = options.columns !== Infinity;
  const states = isTerminal ? (options.states ?? nodeStates(nodes, nowMs, options.verdict)) : [];
  const rows = nodes.map((view, i) => ({ view, nowMs, state: states[i], ...nodeDisplayValues(view) }));
  const allColumns = options.columns === UNLIMITED_WIDTH ? WIDE_COLUMNS : NODE_COLUMNS;
  const internetPrices = rows.flatMap(({ internetPricePerGb }) => internetPricePerGb ?? []);
  const hasZones = isTerminal && new Set(rows.flatMap(({ zone }) => zone ?? [])).size > 1;
  const omitted = [
    ...(isTerminal ? [] : ["state", "version"]),
    ...(hasZones ? [] : ["zone", "in zone"]),
    ...(internetPrices.length === 0 ? ["internet"] : []),
  ];
  let laidOut = layOutTable(allColumns, rows, options, omitted);
  for (const gap of ["  ", " "])
    if (laidOut.dropped.some((name) => BEACON_COLUMNS.includes(name)))
      laidOut = layOutTable(NARROW_COLUMNS, rows, { ...options, gap }, omitted);
  const has = (sign: string, ...columns: string[]): boolean =>
    columns.some(
      (column) => !laidOut.dropped.includes(column) && laidOut.cells[column]?.some((cell) => cell.includes(sign)),
    );
  return renderTableWithNotes(
    { ...laidOut, hasWideFormat: !isInTop },
    has("~", "latency") && "~ estimated from Consul's coordinates",
    has("!", "loss") && `! too much loss: ${isInTop ? "Enter" : "`hypercore cluster top`"} shows which links`,
    has("*", "in zone", "latency", "jitter", "loss", "bandwidth") &&
      (isTerminal ? "* declared, not measured by others" : "* declared, not measured"),
    has("+", "price") && `+ has prices by destination: the internet costs ${priceRangeText(internetPrices)}`,
    nodes.some((view) => view.beacon !== undefined && !isCurrent(view)) && "( ) last value, not the present one",
  );
}

function basePriceText({ setPricePerGb }: Row): string {
  return formatOrDash(setPricePerGb, formatDollars);
}

function priceRangeText(prices: readonly number[]): string {
  return [...new Set([Math.min(...prices), Math.max(...prices)].map((usd) => formatDollars(usd)))].join(" to ");
}

/** Formats a value, in parentheses if it is only the node's last known value. */
function formatCurrentOrLastKnown<T>({ view }: Row, value: T | undefined, write: (value: T) => string): string {
  return formatOrDash(value, (known) => (isCurrent(view) ? write(known) : `(${write(known)})`));
}

function formatMeasurement(row: Row, value: number | undefined, write: (value: number) => string): string {
  const isSelfReported = row.state !== undefined && isCurrent(row.view) && row.measuredBy === "itself";
  return formatCurrentOrLastKnown(row, value, (known) => `${write(known)}${isSelfReported ? "*" : ""}`);
}

/** Returns a text such as `free 740 of 940 Mbit/s`, or only the usage if the node's limit is unknown. */
function bandwidthText({
  bandwidth: { limitMbit, usedMbit, freeMbit, limitSource, atLeast },
}: NodeDisplayValues): string | undefined {
  if (limitMbit === undefined) return formatOrDash(usedMbit, (mbit) => `uses ${formatMbit(mbit)}`);
  const limit = `of ${atLeast ? "at least " : ""}${formatMbit(limitMbit)}${limitSource === "declared" ? "*" : ""}`;
  return freeMbit === undefined ? limit : `free ${formatMbit(freeMbit).replace(" Mbit/s", "")} ${limit}`;
}
