/**
 * Renders `cluster links --matrix`, which shows median latency in milliseconds. A matrix wider than the terminal is
 * printed in blocks of columns, because dropping a column would hide a node.
 */
import { type LinkView, linkStateIgnoringRttDispute } from "../../beacon/quality/links.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { linkLatency, noLinksMessage } from "./link-list.js";
import { formatMsNumber } from "../terminal/format-values.js";
import { printable } from "../terminal/printable.js";
import { displayWidth, padTo, truncate } from "../terminal/width.js";

/** If any node name is wider than this, the columns are headed by row numbers instead of names. */
const MAX_HEADING_WIDTH = 12;
const COLUMN_GAP = "  ";
const LEGEND =
  "median latency in ms, the worse of both nodes' measurements · ~ estimated · ! disputed · x no answer · ? not measured";

/** Renders the matrix without a trailing newline. If a node is given, the matrix has only that node's column. */
export function linkMatrix(links: readonly LinkView[], { columns }: { columns: number }, onlyNode?: NodeView): string {
  const [first] = links;
  if (first === undefined) return noLinksMessage(onlyNode);
  // The links are in node order, so the first link's `a` followed by each distinct `b` lists all nodes.
  const across =
    onlyNode === undefined ? [...new Set([first.a.name, ...links.map(({ b }) => b.name)])] : [first.a.name];
  const down = onlyNode === undefined ? across : links.map(({ b }) => b.name);
  const isNumbered = onlyNode === undefined && across.some((name) => displayWidth(printable(name)) > MAX_HEADING_WIDTH);
  const labels = down.map((name, i) => printable(isNumbered ? `${i + 1} ${name}` : name));
  const labelWidth = Math.min(widthOf(labels), Math.max(MAX_HEADING_WIDTH, Math.floor(columns / 2)));

  const cells = new Map(links.map((link) => [pairKey(link.a.name, link.b.name), latencyCellText(link)]));
  const texts = across.map((name, i) => [
    isNumbered ? String(i + 1) : printable(name),
    ...down.map((row) => (row === name ? "" : (cells.get(pairKey(row, name)) ?? "?"))),
  ]);
  const blocks = splitIntoBlocks(texts, columns - labelWidth).map((block) =>
    ["", ...labels]
      .map((label, row) =>
        [
          padTo(truncate(label, labelWidth), labelWidth),
          ...block.map((column) => padTo(column[row] ?? "", widthOf(column), "right")),
        ]
          .join(COLUMN_GAP)
          .trimEnd(),
      )
      .join("\n"),
  );
  return [...blocks, LEGEND.length > columns ? LEGEND.replace(" · ", "\n") : LEGEND].join("\n\n");
}

function latencyCellText(link: LinkView): string {
  const latency = linkLatency(link);
  const mark = linkStateIgnoringRttDispute(link).state === "disputed" ? "!" : "";
  // A link whose replies came too late to be measured is shown as "?", since the peer did reply.
  if (latency === undefined) return `${link.lossRatio === 1 ? "x" : "?"}${mark}`;
  return `${latency.source === "estimated" ? "~" : ""}${formatMsNumber(latency.ms)}${mark}`;
}

/** Returns the same key for both orders. NUL is a safe separator because Consul node names cannot contain it. */
function pairKey(...names: [string, string]): string {
  return names.sort().join("\0");
}

/** Splits the columns into blocks that fit the given width. Each block has at least one column. */
function splitIntoBlocks(texts: readonly string[][], maxWidth: number): string[][][] {
  const blocks: string[][][] = [];
  let left = 0;
  for (const column of texts) {
    const needed = COLUMN_GAP.length + widthOf(column);
    if (needed > left) {
      blocks.push([]);
      left = maxWidth;
    }
    blocks.at(-1)?.push(column);
    left -= needed;
  }
  return blocks;
}

function widthOf(column: readonly string[]): number {
  return Math.max(...column.map(displayWidth));
}
