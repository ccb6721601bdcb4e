/** Implements the key handling and rendering of `cluster top` as pure functions. The command does all I/O. */
import { stripVTControlCharacters } from "node:util";
import { listedLinks, withUnanswered } from "../../../beacon/diagnosis/unanswered.js";
import { type LinkView, linksOfNode } from "../../../beacon/quality/links.js";
import type { Verdict } from "../../../beacon/diagnosis/verdict.js";
import type { NodeView, DependencyOutage } from "../../../beacon/trust/node-view.js";
import { SORT_KEYS, type SortKey, sortNodes } from "../../flags/choose-nodes.js";
import { UNLIMITED } from "../../terminal/columns.js";
import { printable } from "../../terminal/printable.js";
import { table } from "../../terminal/table.js";
import { displayWidth, padTo, truncate } from "../../terminal/width.js";
import { faultLines, faultsOf, FAULTS_HEADING, verdictJson } from "./faults.js";
import { linkList, worstFirst } from "./link-list.js";
import { listing } from "./listing.js";
import type { NodeTableOptions } from "./node-state.js";
import { documentHead, undatedWarnings } from "./silence.js";
import { headLines } from "./verdict.js";
import { listedWorkloads, workloadTable } from "./node-list.js";

export interface Top {
  tab: keyof typeof TABS;
  sort: SortKey;
  filter: string;
  /** The field is true while keystrokes edit the filter. */
  isTyping: boolean;
  selected: number;
  /** Holds the detail view that Enter opened for the node or job `of`. If `text` is set, it is shown unchanged. */
  detail: { of: string; text?: string } | undefined;
}
export const FIRST: Top = { tab: "nodes", sort: "name", filter: "", isTyping: false, selected: 0, detail: undefined };

export interface Cluster {
  nodes: readonly NodeView[];
  silent: readonly DependencyOutage[];
  verdict: Verdict;
  nowMs: number;
}

/** A tab renders a table and gives the node or job that Enter opens for each row. Its first letter selects it. */
interface Tab {
  text: (cluster: Cluster, options: NodeTableOptions & { verdict: Verdict }, sort: SortKey) => string;
  ids: (cluster: Cluster, sort: SortKey) => string[];
}
const TABS = {
  nodes: {
    text: ({ nodes, nowMs }, options, sort) => table(sortNodes(nodes, sort), options, nowMs),
    ids: ({ nodes }, sort) => sortNodes(nodes, sort).map(({ name }) => name),
  },
  links: {
    text: (cluster, options) => linkList(linksByTrouble(cluster), options),
    ids: (cluster) => linksByTrouble(cluster).map(({ a }) => a.name),
  },
  workloads: {
    text: ({ nodes, nowMs }, options) => workloadTable(listedWorkloads(nodes), options, nowMs).join("\n"),
    ids: ({ nodes }) => listedWorkloads(nodes).map(({ job }) => job),
  },
  faults: {
    text: ({ verdict, nowMs }, { columns }) =>
      [FAULTS_HEADING, ...faultLines(verdict, nowMs).map((line) => truncate(line, columns))].join("\n"),
    ids: ({ verdict }) => faultsOf(verdict).map(({ hosts: [host = ""] }) => host),
  },
} satisfies Record<string, Tab>;
const TAB_NAMES = Object.keys(TABS) as Top["tab"][];

/** Maps each navigation key (up, down, k, j, Page Up, Page Down) to the number of rows that it moves. */
const STEPS: Readonly<Record<string, number>> = {
  "\u001b[A": -1,
  k: -1,
  "\u001b[B": 1,
  j: 1,
  "\u001b[5~": -10,
  "\u001b[6~": 10,
};
const [ENTER, ESCAPE, BACKSPACE] = ["\r", "\u001b", "\u007f"];

export function press(top: Top, key: string, cluster: Cluster): Top {
  if (top.isTyping) {
    if (key === ENTER || key === ESCAPE) return { ...top, isTyping: false, filter: key === ENTER ? top.filter : "" };
    const more = key.startsWith(ESCAPE) ? "" : printable(key);
    return { ...top, filter: key === BACKSPACE ? top.filter.slice(0, -1) : top.filter + more, selected: 0 };
  }
  const next = { ...top, ...changeBy(key, top, cluster) };
  return { ...next, selected: Math.max(0, Math.min(next.selected, contentOf(next, cluster).rows.length - 1)) };
}

function changeBy(key: string, top: Top, cluster: Cluster): Partial<Top> {
  const tab = key === "\t" ? after(TAB_NAMES, top.tab) : TAB_NAMES.find((name) => name[0] === key);
  if (tab !== undefined) return { tab, selected: 0, detail: undefined };
  switch (key) {
    case "s":
      return { sort: after(SORT_KEYS, top.sort) };
    case "/":
      return { isTyping: true, detail: undefined };
    case ESCAPE:
      return top.detail === undefined ? { filter: "" } : { detail: undefined };
    case ENTER: {
      const of = contentOf(top, cluster).rows[top.selected]?.id;
      return { detail: of ? { of } : undefined };
    }
    default:
      return { selected: top.selected + (STEPS[key] ?? 0) };
  }
}

function after<T>(all: readonly T[], one: T): T {
  return all[(all.indexOf(one) + 1) % all.length] as T;
}

/** Renders nodes, links and faults once, for output that is not a terminal. */
export function topText(cluster: Cluster): string {
  const options = { columns: Infinity, color: false, verdict: cluster.verdict };
  return [
    headLines(cluster, options).join("\n"),
    table(cluster.nodes, options, cluster.nowMs),
    TABS.links.text(cluster, options),
    TABS.faults.text(cluster, options),
  ].join("\n\n");
}

/** Builds the JSON output of `cluster top` (schemas/cluster-top.schema.json). */
export function topDocument({ silent, verdict, nowMs }: Cluster) {
  return { ...documentHead(silent), verdict: verdictJson(verdict, nowMs) };
}

/** Renders one screen that fits the given number of rows and columns. */
export function topFrame(
  top: Top,
  cluster: Cluster,
  { columns, rows: room, color }: { columns: number; rows: number; color: boolean },
): string {
  const inverted = (text: string): string => (color ? `\u001b[7m${text}\u001b[0m` : text);
  const head = [
    ...headLines(cluster, { columns, color }),
    ...undatedWarnings(cluster.nodes),
    "",
    TAB_NAMES.map((tab) => (tab === top.tab ? inverted(` ${tab} `) : ` ${tab} `)).join(" "),
    top.isTyping || top.filter !== "" ? `Filter: ${top.filter}${top.isTyping ? "▏" : ""}` : "",
  ].map((line) => fitted(line, columns));
  const keys = fitted("↑↓ select  Enter why  Tab next  s sort  / filter  Esc back  q quit", columns);
  const left = room - head.length - 1;
  const body =
    top.detail === undefined ? list(top, cluster, columns, left, inverted) : detailOf(top.detail, cluster, columns);
  return [...head, ...body.slice(0, Math.max(1, left)), keys].join("\n");
}

function list(top: Top, cluster: Cluster, columns: number, room: number, inverted: (text: string) => string): string[] {
  const { heading, rows, notes } = contentOf(top, cluster, columns);
  if (rows.length === 0) return [heading, "Nothing to show."];
  // The list scrolls so that the selected row stays visible.
  const visible = Math.max(1, room - 1 - notes.length);
  const first = Math.max(0, Math.min(top.selected - visible + 1, rows.length - visible));
  const shown = rows.map(({ line }, i) => (i === top.selected ? inverted(padTo(line, columns)) : line));
  return [heading, ...shown.slice(first, first + visible), ...notes];
}

/** Returns the tab's filtered rows. The filter also matches columns that the terminal is too narrow to show. */
function contentOf({ tab, sort, filter }: Top, cluster: Cluster, columns = UNLIMITED) {
  const { ids, text }: Tab = TABS[tab];
  const linesAt = (room: number): string[] =>
    text(cluster, { columns: room, color: false, verdict: cluster.verdict }, sort).split("\n");
  const [heading = "", ...lines] = linesAt(columns);
  const wide = columns === UNLIMITED ? lines : linesAt(UNLIMITED).slice(1);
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

function linksByTrouble({ nodes, verdict, nowMs }: Cluster): LinkView[] {
  return worstFirst(listedLinks(nodes, verdict, nowMs), verdict);
}

function detailOf(
  { of, text }: NonNullable<Top["detail"]>,
  { nodes, verdict, nowMs }: Cluster,
  columns: number,
): string[] {
  const node = nodes.find(({ name }) => name === of);
  const options = { columns, color: false, verdict };
  const known = node && [
    listing([node], options),
    linkList(withUnanswered(linksOfNode(node, nodes, nowMs), nodes, verdict), options, node),
  ];
  return (text ?? known?.join("\n") ?? "Asking why …").split("\n").map((line) => fitted(line, columns));
}

/** Truncates a line to the terminal's width. Colour codes do not count, and a truncated line loses them. */
function fitted(line: string, columns: number): string {
  const bare = stripVTControlCharacters(line);
  return displayWidth(bare) <= columns ? line : truncate(bare, columns);
}
