/**
 * Renders `cluster metrics` as a table with one row per node. Columns that do not fit are dropped and named below it.
 * `-` marks an unknown value or a default price, `~` an estimate, `*` a self-reported value and `!` a bad value.
 * Parentheses mark the last known values of an unresponsive node. In a pipe, `--format table` omits the STATE and
 * VERSION columns, because scripts read the columns by position.
 */
import { isLossy } from "../../beacon/diagnosis/link-issue.js";
import { isCurrent, type NodeView } from "../../beacon/trust/node-view.js";
import { type NodeTableOptions, nodeStates, STATE_COLUMN, type StateText } from "../views/nodes/node-state.js";
import { trustText } from "../views/nodes/silence.js";
import { type Columns, layOut, signColor, withNotes } from "./columns.js";
import { type Figures, figuresOf } from "./figures.js";
import { age, dollars, megabits, milliseconds, percent, score, shown } from "./wording.js";

interface Row extends Figures {
  view: NodeView;
  nowMs: number;
  /** The state is undefined in a pipe, where the table has no STATE column. */
  state: StateText | undefined;
}

export const NODE_COLUMNS: Columns<Row> = {
  node: { cell: ({ view }) => view.name, isLeft: true, shrink: 1 },
  state: STATE_COLUMN,
  latency: {
    cell: (row) =>
      measured(row, row.latencyMs, (ms) => `${row.latencySource === "estimated" ? "~" : ""}${milliseconds(ms)}`),
    drop: 12,
  },
  jitter: { cell: (row) => measured(row, row.jitterMs, milliseconds), drop: 10 },
  loss: {
    cell: (row) => measured(row, row.lossRatio, (ratio) => `${isLossy(ratio) ? "!" : ""}${percent(ratio)}`),
    drop: 11,
    color: signColor,
  },
  queue: { cell: (row) => current(row, row.queueDepth, String), drop: 5 },
  bandwidth: { cell: bandwidthText, drop: 2 },
  price: { heading: "PRICE/GB", cell: ({ setPricePerGb }) => shown(setPricePerGb, dollars), drop: 4, usual: "-" },
  reputation: { cell: ({ reputation }) => shown(reputation, score), drop: 7 },
  capabilities: {
    cell: ({ capabilities }) => capabilities?.join(" "),
    isLeft: true,
    drop: 1,
  },
  workloads: { cell: (row) => current(row, row.workloads?.length, String), drop: 9 },
  trust: {
    cell: ({ view, state, nowMs }) => (state === undefined ? trustText(view, nowMs) : view.trust),
    isLeft: true,
    drop: 3,
    usual: "pinned",
  },
  age: { cell: ({ ageMs }) => shown(ageMs, age), drop: 6 },
  version: { isLeft: true, drop: 8, isForDifferences: true },
};

/** Renders the table without a trailing newline. */
export function table(nodes: readonly NodeView[], options: NodeTableOptions, nowMs = Date.now()): string {
  const isForPeople = options.columns !== Infinity;
  const states = isForPeople ? nodeStates(nodes, nowMs, options.verdict) : [];
  const rows = nodes.map((view, i) => ({ view, nowMs, state: states[i], ...figuresOf(view) }));
  const laidOut = layOut(NODE_COLUMNS, rows, options, isForPeople ? [] : ["state", "version"]);
  const has = (sign: string, ...columns: string[]): boolean =>
    columns.some(
      (column) => !laidOut.dropped.includes(column) && laidOut.cells[column]?.some((cell) => cell.includes(sign)),
    );
  return withNotes(
    { ...laidOut, hasWideFormat: true },
    has("~", "latency") && "~ estimated from Consul's coordinates",
    has("!", "loss") && "! too much loss: `hypercore cluster top` shows which links",
    has("*", "latency", "jitter", "loss", "bandwidth") &&
      (isForPeople ? "* declared, not measured by others" : "* declared, not measured"),
    nodes.some((view) => view.beacon !== undefined && !isCurrent(view)) && "( ) last value, not the present one",
  );
}

/** Formats a value, in parentheses if it is only the node's last known value. */
function current<T>({ view }: Row, value: T | undefined, write: (value: T) => string): string {
  return shown(value, (known) => (isCurrent(view) ? write(known) : `(${write(known)})`));
}

function measured(row: Row, value: number | undefined, write: (value: number) => string): string {
  const isOwnWord = row.state !== undefined && isCurrent(row.view) && row.measuredBy === "itself";
  return current(row, value, (known) => `${write(known)}${isOwnWord ? "*" : ""}`);
}

/** Returns a text such as `free 740 of 940 Mbit/s`, or only the usage if the node's limit is unknown. */
function bandwidthText({
  bandwidth: { limitMbit, usedMbit, freeMbit, limitSource, atLeast },
}: Figures): string | undefined {
  if (limitMbit === undefined) return shown(usedMbit, (mbit) => `uses ${megabits(mbit)}`);
  const limit = `of ${atLeast ? "at least " : ""}${megabits(limitMbit)}${limitSource === "declared" ? "*" : ""}`;
  return freeMbit === undefined ? limit : `free ${megabits(freeMbit).replace(" Mbit/s", "")} ${limit}`;
}
