/** Implements the key handling and rendering of `cluster top` as pure functions. The command does all I/O. */
import { stripVTControlCharacters } from "node:util";
import { linksIncludingDownNodes, markUnresponsiveNodeLinks } from "../../beacon/diagnosis/summary/unanswered.js";
import { STALLED_NODE_NOTE } from "../../beacon/diagnosis/wording.js";
import { type LinkView, linksOfNode } from "../../beacon/quality/links.js";
import type { ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import { formatUtcTime } from "../../base/text/time-text.js";
import { SORT_KEYS, type SortKey, sortNodes } from "../sources/choose-nodes.js";
import { UNLIMITED_WIDTH } from "../terminal/columns.js";
import { printable } from "../terminal/printable.js";
import { metricsTable } from "./metrics-table.js";
import { displayWidth, padTo, truncate } from "../terminal/width.js";
import { wrapWords } from "../terminal/wrap.js";
import { briefFaults } from "../faults/fault-list.js";
import { verdictJson } from "../faults/verdict-json.js";
import { linkTable, sortLinksWorstFirst } from "./link-list.js";
import { nodeMetricsLines } from "./metrics-listing.js";
import type { NodeTableOptions } from "./node-state.js";
import { documentHeader, invalidKnownDateWarnings } from "../faults/outages.js";
import { readFailureLines, statusHeaderLines, type ClusterSnapshot } from "../faults/status-line.js";
import { listedWorkloads, workloadTable } from "./node-list.js";

export interface TopState {
  tab: keyof typeof TABS;
  sort: SortKey;
  filter: string;
  /** True while keystrokes edit the filter. */
  isTyping: boolean;
  selected: number;
  /** Holds the detail view that Enter opened for the node or job `of`. If `text` is set, it is shown unchanged. */
  detail: { of: string; text?: string } | undefined;
  /** The detail view is scrolled down by this many lines. */
  scrolled: number;
}
export const INITIAL_TOP_STATE: TopState = {
  tab: "nodes",
  sort: "name",
  filter: "",
  isTyping: false,
  selected: 0,
  detail: undefined,
  scrolled: 0,
};

/**
 * Describes a tab of `cluster top`. `text` renders its table, and `ids` lists the node or job that Enter opens for each
 * row. The first letter of the tab's name selects it.
 */
interface Tab {
  text: (cluster: ClusterSnapshot, options: NodeTableOptions & { verdict: ClusterHealth }, sort: SortKey) => string;
  ids: (cluster: ClusterSnapshot, sort: SortKey) => string[];
}
const TABS = {
  nodes: {
    text: ({ nodes, nowMs }, options, sort) =>
      metricsTable(sortNodes(nodes, sort), { ...options, isInTop: true }, nowMs),
    ids: ({ nodes }, sort) => sortNodes(nodes, sort).map(({ name }) => name),
  },
  links: {
    text: (cluster, options) => linkTable(linksWorstFirst(cluster), options),
    ids: (cluster) => linksWorstFirst(cluster).map(({ a }) => a.name),
  },
  workloads: {
    text: ({ nodes, verdict, nowMs }, options) =>
      workloadTable(listedWorkloads(nodes, verdict.downWorkloads?.oldest), options, nowMs).join("\n"),
    ids: ({ nodes, verdict }) => listedWorkloads(nodes, verdict.downWorkloads?.oldest).map(({ job }) => job),
  },
  faults: {
    text: faultTable,
    ids: ({ verdict, incidents = [] }) => briefFaults(verdict, incidents).map(({ hosts: [host = ""] }) => host),
  },
} satisfies Record<string, Tab>;
const TAB_NAMES = Object.keys(TABS) as TopState["tab"][];

/** Maps each navigation key (up, down, k, j, Page Up, Page Down) to the number of rows that it moves. */
const ROWS_MOVED_BY_KEY: Readonly<Record<string, number>> = {
  "\u001b[A": -1,
  k: -1,
  "\u001b[B": 1,
  j: 1,
  "\u001b[5~": -10,
  "\u001b[6~": 10,
};
const [ENTER, ESCAPE, BACKSPACE] = ["\r", "\u001b", "\u007f"];

export function handleKey(top: TopState, key: string, cluster: ClusterSnapshot): TopState {
  if (top.isTyping) {
    if (key === ENTER || key === ESCAPE) return { ...top, isTyping: false, filter: key === ENTER ? top.filter : "" };
    const more = key.startsWith(ESCAPE) ? "" : printable(key);
    return { ...top, filter: key === BACKSPACE ? top.filter.slice(0, -1) : top.filter + more, selected: 0 };
  }
  const next = { ...top, ...stateChangeForKey(key, top, cluster) };
  return { ...next, selected: Math.max(0, Math.min(next.selected, tabContent(next, cluster).rows.length - 1)) };
}

function stateChangeForKey(key: string, top: TopState, cluster: ClusterSnapshot): Partial<TopState> {
  const tab = key === "\t" ? nextInCycle(TAB_NAMES, top.tab) : TAB_NAMES.find((name) => name[0] === key);
  if (tab !== undefined) return { tab, selected: 0, detail: undefined };
  switch (key) {
    case "s":
      return { sort: nextInCycle(SORT_KEYS, top.sort) };
    case "/":
      return { isTyping: true, detail: undefined };
    case ESCAPE:
      return top.detail === undefined ? { filter: "" } : { detail: undefined };
    case ENTER: {
      const of = tabContent(top, cluster).rows[top.selected]?.id;
      return { detail: of ? { of } : undefined, scrolled: 0 };
    }
    default: {
      const rows = ROWS_MOVED_BY_KEY[key] ?? 0;
      if (top.detail === undefined) return { selected: top.selected + rows };
      const last = detailLines(top.detail, cluster, UNLIMITED_WIDTH).length - 1;
      return { scrolled: Math.max(0, Math.min(top.scrolled + rows, last)) };
    }
  }
}

function nextInCycle<T>(all: readonly T[], one: T): T {
  return all[(all.indexOf(one) + 1) % all.length] as T;
}

/** Renders nodes, links and faults once, for output that is not a terminal. */
export function topText(cluster: ClusterSnapshot): string {
  const options = { columns: Infinity, color: false, verdict: cluster.verdict };
  return [
    statusHeaderLines(cluster, options).join("\n"),
    metricsTable(cluster.nodes, options, cluster.nowMs),
    TABS.links.text(cluster, options),
    TABS.faults.text(cluster, options),
  ].join("\n\n");
}

/** Builds the JSON output of `cluster top` (schemas/cluster-top.schema.json). */
export function topDocument({ silent, verdict, nowMs }: ClusterSnapshot) {
  return { ...documentHeader(silent), verdict: verdictJson(verdict, nowMs) };
}

/** Renders one screen that fits the given number of rows and columns. */
export function topFrame(
  top: TopState,
  cluster: ClusterSnapshot,
  { columns, rows: height, color }: { columns: number; rows: number; color: boolean },
  readFailure?: string,
): string {
  const inverted = (text: string): string => (color ? `\u001b[7m${text}\u001b[0m` : text);
  const head = [
    ...(readFailure === undefined
      ? statusHeaderLines(cluster, { columns, color })
      : readFailureLines(readFailure, { columns, color })),
    ...invalidKnownDateWarnings(cluster.nodes),
    "",
    TAB_NAMES.map((tab) => (tab === top.tab ? inverted(` ${tab} `) : ` ${tab} `)).join(" "),
    top.isTyping || top.filter !== "" ? `Filter: ${top.filter}${top.isTyping ? "▏" : ""}` : "",
  ].map((line) => fitToWidth(line, columns));
  const keys = fitToWidth("↑↓ select  Enter why  Tab next  s sort  / filter  Esc back  q quit", columns);
  const left = height - head.length - 1;
  const body =
    top.detail === undefined
      ? visibleTableLines(top, cluster, columns, left, inverted)
      : fitToHeight(detailLines(top.detail, cluster, columns).slice(top.scrolled), left);
  return [...head, ...body.slice(0, Math.max(1, left)), keys].join("\n");
}

function visibleTableLines(
  top: TopState,
  cluster: ClusterSnapshot,
  columns: number,
  height: number,
  inverted: (text: string) => string,
): string[] {
  const { heading, rows, notes } = tabContent(top, cluster, columns);
  if (rows.length === 0) return [heading, "Nothing to show."];
  // The list scrolls so that the selected row stays visible.
  const visible = Math.max(1, height - 1 - notes.length);
  const first = Math.max(0, Math.min(top.selected - visible + 1, rows.length - visible));
  const shown = rows.map(({ line }, i) => (i === top.selected ? inverted(padTo(line, columns)) : line));
  return [heading, ...shown.slice(first, first + visible), ...notes];
}

/** Returns the tab's filtered rows. The filter also matches columns that the terminal is too narrow to show. */
function tabContent({ tab, sort, filter }: TopState, cluster: ClusterSnapshot, columns = UNLIMITED_WIDTH) {
  const { ids, text }: Tab = TABS[tab];
  const linesAt = (width: number): string[] =>
    text(cluster, { columns: width, color: false, verdict: cluster.verdict }, sort).split("\n");
  const [heading = "", ...lines] = linesAt(columns);
  const wide = columns === UNLIMITED_WIDTH ? lines : linesAt(UNLIMITED_WIDTH).slice(1);
  const words = filter.toLowerCase().split(/\s+/);
  const all = ids(cluster, sort);
  return {
    heading,
    rows: all
      .map((id, i) => ({ id, line: lines[i] ?? "", whole: wide[i]?.toLowerCase() ?? "" }))
      .filter(({ whole }) => words.every((word) => whole.includes(word))),
    notes: lines.slice(all.length),
  };
}

/** The table has the column ID only if an incident is stored. */
function faultTable({ verdict, incidents = [], nowMs }: ClusterSnapshot, { columns }: NodeTableOptions): string {
  const timeText = (ms: number | null, absent: string): string => (ms === null ? absent : formatUtcTime(ms, nowMs));
  const line = (since: string, until: string, id: string, text: string): string =>
    [since.padEnd(8), until.padEnd(8), ...(incidents.length > 0 ? [id.padEnd(8)] : []), text].join("  ");
  const rows = briefFaults(verdict, incidents).map(({ sinceMs, untilMs, id, text }) =>
    truncate(line(timeText(sinceMs, "unknown"), timeText(untilMs, "now"), id ?? "-", text), columns),
  );
  return [line("SINCE", "UNTIL", "ID", "FAULT (UTC)"), ...rows].join("\n");
}

function linksWorstFirst({ nodes, verdict, nowMs }: ClusterSnapshot): LinkView[] {
  return sortLinksWorstFirst(linksIncludingDownNodes(nodes, verdict, nowMs), verdict);
}

function detailLines(
  { of, text }: NonNullable<TopState["detail"]>,
  { nodes, verdict, nowMs }: ClusterSnapshot,
  columns: number,
): string[] {
  const node = nodes.find(({ name }) => name === of);
  const options = { columns, color: false, verdict };
  const known = node && [
    linkTable(markUnresponsiveNodeLinks(linksOfNode(node, nodes, nowMs), nodes, verdict), options, node),
    ...(node.state?.record.isTooBusy && !node.state.record.hostDelay ? wrapWords(STALLED_NODE_NOTE, columns) : []),
    "",
    ...nodeMetricsLines(node, true).filter(Boolean).map(printable),
  ];
  return (text ?? known?.join("\n") ?? "Asking why …").split("\n").map((line) => fitToWidth(line, columns));
}

function fitToHeight(lines: readonly string[], height: number): readonly string[] {
  const kept = Math.max(1, height - 1);
  return lines.length <= kept + 1 ? lines : [...lines.slice(0, kept), `↓ ${lines.length - kept} more lines`];
}

/** Truncates a line to the terminal's width. Colour codes do not count, and a truncated line loses them. */
function fitToWidth(line: string, columns: number): string {
  const bare = stripVTControlCharacters(line);
  return displayWidth(bare) <= columns ? line : truncate(bare, columns);
}
