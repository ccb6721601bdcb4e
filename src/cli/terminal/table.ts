/**
 * `cluster metrics` in a terminal: a row for each node. If the terminal is too narrow, columns are left out and named
 * below the table. `-` is unknown, or a price that nobody set, `~` an estimate, `*` declared by the node, `!` bad. Values
 * in brackets are the last ones of a node that does not answer. In a pipe, `--format table` has the columns that
 * programs know from before.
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
  /** Absent in a pipe. */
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

/** Without the last line's newline. */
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

/** In brackets if it is the last one. */
function current<T>({ view }: Row, value: T | undefined, write: (value: T) => string): string {
  return shown(value, (known) => (isCurrent(view) ? write(known) : `(${write(known)})`));
}

function measured(row: Row, value: number | undefined, write: (value: number) => string): string {
  const isOwnWord = row.state !== undefined && isCurrent(row.view) && row.measuredBy === "itself";
  return current(row, value, (known) => `${write(known)}${isOwnWord ? "*" : ""}`);
}

/** `free 740 of 940 Mbit/s`; if it is not known what the node can send, what is in use. */
function bandwidthText({
  bandwidth: { limitMbit, usedMbit, freeMbit, limitSource, atLeast },
}: Figures): string | undefined {
  if (limitMbit === undefined) return shown(usedMbit, (mbit) => `uses ${megabits(mbit)}`);
  const limit = `of ${atLeast ? "at least " : ""}${megabits(limitMbit)}${limitSource === "declared" ? "*" : ""}`;
  return freeMbit === undefined ? limit : `free ${megabits(freeMbit).replace(" Mbit/s", "")} ${limit}`;
}
