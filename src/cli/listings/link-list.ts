/**
 * Renders the default output of `cluster links`: one line per pair of nodes. Each value is the worse of the two nodes'
 * current measurements. The arrows give the direction: → is from the first node to the second, ← is the reverse.
 */
import type { LinkBandwidthResult } from "../../beacon/quality/capacity.js";
import { type LinkState, type LinkView, linkStateIgnoringRttDispute } from "../../beacon/quality/links.js";
import { compareIssues, type LinkIssue } from "../../beacon/diagnosis/link-issue.js";
import { linkIssueLookup, type ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import type { Silenced } from "../../beacon/diagnosis/silences/matching.js";
import { KINDS } from "../../beacon/diagnosis/kinds.js";
import { isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import {
  type Columns,
  GREY,
  layOutTable,
  warningMarkColor,
  type TableOptions,
  renderTableWithNotes,
} from "../terminal/columns.js";
import { printable } from "../terminal/printable.js";
import {
  formatDuration,
  pluralize,
  formatMbit,
  formatMs,
  formatPercent,
  formatRoundedPercent,
  formatOrDash,
} from "../terminal/format-values.js";

/** A link is green if both ends agree, red if they contradict each other, and yellow if only one end reported. */
const STATE_COLORS: Partial<Record<LinkState, number>> = { agreed: 32, disputed: 31, unconfirmed: 33 };
/** The latency, loss and state columns already show these kinds of issue, so they need no FAULT column. */
const KINDS_SHOWN_IN_OTHER_COLUMNS: ReadonlySet<string | undefined> = new Set([
  undefined,
  "no-answer",
  "loss",
  "slow",
  "disputed",
]);
export const INEXACT_NOTE = "≤ includes the wait for a CPU: an end lacks kernel timestamps";
const microsecondsCell = (us: number | undefined): string => formatOrDash(us, (known) => formatMs(known / 1_000));

type LinkRow = LinkView & {
  trouble: LinkIssue["kind"] | undefined;
  isSilenced: boolean;
  /** A pipe has no such mark, because programs read its numbers. */
  isMarkedInexact: boolean;
  shown: Pick<LinkView, "state" | "reason">;
};

const markColor = (cell: string, { isSilenced }: LinkRow) => warningMarkColor(cell, isSilenced);

export const LINK_COLUMNS: Columns<LinkRow> = {
  node: { cell: ({ a }) => a.name, isLeftAligned: true, shrinkOrder: 1 },
  peer: { cell: ({ b }) => b.name, isLeftAligned: true, shrinkOrder: 2 },
  p50: {
    cell: (link) => {
      const { trouble } = link;
      const latency = linkLatency(link);
      if (latency === undefined) return hasNoAnswer(link) ? KINDS["no-answer"].words.short : "unmeasured";
      const mark = latency.source === "estimated" ? "~" : link.isMarkedInexact ? "≤" : "";
      return `${trouble === "slow" ? "!" : ""}${mark}${formatMs(latency.ms)}`;
    },
    color: markColor,
  },
  p95: { cell: ({ rtt }) => microsecondsCell(rtt?.p95Us), dropOrder: 2 },
  jitter: { cell: ({ jitterUs }) => microsecondsCell(jitterUs), dropOrder: 3 },
  ...lossColumns("LOSS", formatPercent),
  /** The cell `→ 940 ← 310 Mbit/s` gives the throughput from the first node to the second, then the reverse. */
  bandwidth: {
    cell: ({ aToBTest, bToATest }) => {
      const text = [...directionBandwidthText("→", aToBTest), ...directionBandwidthText("←", bToATest)].join(" ");
      return /\d/.test(text) ? `${text} Mbit/s` : text || undefined;
    },
    dropOrder: 5,
  },
  probedBy: {
    heading: "PROBED BY",
    cell: ({ probedBy = "none", a, b }) =>
      probedBy === "both" || probedBy === "none" ? probedBy : `${(probedBy === "a" ? a : b).name} only`,
    isLeftAligned: true,
    dropOrder: 4,
  },
  state: {
    cell: ({ shown: { state, reason } }) => (reason === undefined ? state : `${state}: ${reason}`),
    isLeftAligned: true,
    dropOrder: 8,
    color: (_, { shown }) => STATE_COLORS[shown.state],
  },
  fault: {
    cell: ({ trouble }) => (trouble === undefined ? "" : KINDS[trouble].words.short),
    isLeftAligned: true,
    color: (_, { isSilenced }) => (isSilenced ? GREY : 31),
  },
  age: { cell: ({ ageMs }) => formatOrDash(ageMs, formatDuration), dropOrder: 1 },
};

/** A pipe keeps the heading LOSS, by which scripts find the column, and two decimals. */
const TERMINAL_LINK_COLUMNS: Columns<LinkRow> = { ...LINK_COLUMNS, ...lossColumns("LOSS ↔", formatRoundedPercent) };

function lossColumns(heading: string, write: (ratio: number) => string): Columns<LinkRow> {
  return {
    loss: {
      heading,
      cell: ({ trouble, lossRatio, isUnanswered }) =>
        formatOrDash(
          lossRatio,
          (ratio) =>
            `${isUnanswered || trouble === "loss" || trouble === "no-answer" || trouble === "probe-port" ? "!" : ""}${write(ratio)}`,
        ),
      color: markColor,
    },
    to: { heading: "LOSS →", cell: ({ aToBLossRatio }) => formatOrDash(aToBLossRatio, write), dropOrder: 7 },
    from: { heading: "LOSS ←", cell: ({ bToALossRatio }) => formatOrDash(bToALossRatio, write), dropOrder: 6 },
  };
}

function directionBandwidthText(arrow: string, test: LinkBandwidthResult | undefined): string[] {
  if (test === undefined) return [];
  if (test.kbit === undefined) return [`${arrow} refused`];
  const value = `${arrow} ${test.isSteady ? "" : "at least "}${formatMbit(test.kbit / 1_000).replace(" Mbit/s", "")}`;
  return [test.state === "agreed" ? value : `${value} (${test.state})`];
}

/**
 * Renders the table without a trailing newline. The verdict decides which links are marked as faulty. `unprobed` counts
 * the omitted pairs of nodes. `onlyNode` is set if only that node's links are shown.
 */
export function linkTable(
  links: readonly LinkView[],
  options: TableOptions & { verdict: Pick<ClusterHealth, "bad" | "degraded"> & Partial<Silenced>; unprobed?: number },
  onlyNode?: NodeView,
): string {
  const { unprobed = 0 } = options;
  const unprobedNote = `${pluralize(unprobed, "other pair")} not probed: --all shows all`;
  if (links.length === 0)
    return unprobed === 0 ? noLinksMessage(onlyNode) : `No link is measured yet.\n${unprobedNote}`;
  const troubleOf = linkIssueLookup(options.verdict);
  const silencedLinks = new Set<LinkIssue | undefined>(options.verdict.silencedLinks);
  const silencedDown = new Set(options.verdict.silenced?.map(({ lost }) => lost?.node));
  // The bandwidth column is hidden if no link was tested, as in a local development cluster.
  const isTested = links.some(({ aToBTest, bToATest }) => aToBTest !== undefined || bToATest !== undefined);
  // The FAULT column is never added in a pipe, where programs read the columns by position.
  const isUnmarked = (link: LinkView): boolean => !KINDS_SHOWN_IN_OTHER_COLUMNS.has(troubleOf(link)?.kind);
  const needsFaultColumn = options.columns !== Infinity && links.some(isUnmarked);
  const laidOut = layOutTable(
    options.columns === Infinity ? LINK_COLUMNS : TERMINAL_LINK_COLUMNS,
    links.map((link): LinkRow => {
      const trouble = troubleOf(link);
      const isSilenced = link.isUnanswered
        ? silencedDown.has(link.a.name) || silencedDown.has(link.b.name)
        : silencedLinks.has(trouble);
      const isMarkedInexact = options.columns !== Infinity && link.isExact !== true;
      return { trouble: trouble?.kind, isSilenced, isMarkedInexact, shown: linkStateIgnoringRttDispute(link), ...link };
    }),
    options,
    [...(isTested ? [] : ["bandwidth"]), ...(needsFaultColumn ? [] : ["fault"])],
  );
  const { p50 = [], loss = [], ...others } = laidOut.cells;
  return renderTableWithNotes(
    laidOut,
    [...p50, ...loss].some((cell) => cell.includes("!")) && "! much slower than usual, or too much loss",
    links.some(({ state }) => state === "estimated") && "~ estimated from Consul's coordinates, not probed",
    p50.some((cell) => cell.includes("≤")) && INEXACT_NOTE,
    [p50, loss, ...Object.values(others)].some((cells) => cells.includes("-")) && "- unmeasured",
    unprobed > 0 && unprobedNote,
  );
}

/** Sorts the links: first those of dead nodes, then the faulty ones by severity, then the rest by falling latency. */
export function sortLinksWorstFirst(
  links: readonly LinkView[],
  verdict: Pick<ClusterHealth, "bad" | "degraded">,
): LinkView[] {
  const troubleOf = linkIssueLookup(verdict);
  const found = links.map((link) => ({ link, trouble: troubleOf(link) }));
  const worse = (x: LinkIssue | undefined, y: LinkIssue | undefined): number =>
    x === undefined || y === undefined ? Number(x === undefined) - Number(y === undefined) : compareIssues(x, y);
  const silence = ({ isUnanswered }: LinkView): number => Number(isUnanswered === true);
  return found
    .sort(
      (x, y) =>
        silence(y.link) - silence(x.link) ||
        worse(x.trouble, y.trouble) ||
        (y.link.rtt?.p50Us ?? 0) - (x.link.rtt?.p50Us ?? 0),
    )
    .map(({ link }) => link);
}

export function hasNoAnswer({ rtt, lossRatio }: LinkView): boolean {
  return rtt === undefined && lossRatio === 1;
}

/** Returns the measured latency of a link, or else the estimated one, or undefined if there is neither. */
export function linkLatency({
  rtt,
  state,
  estimateUs,
}: Pick<LinkView, "rtt" | "state" | "estimateUs">): { ms: number; source: "measured" | "estimated" } | undefined {
  if (rtt !== undefined) return { ms: rtt.p50Us / 1_000, source: "measured" };
  return state === "estimated" && estimateUs !== undefined
    ? { ms: estimateUs / 1_000, source: "estimated" }
    : undefined;
}

/** Returns the message that explains an empty list. The parameter is the node that the user asked about, if any. */
export function noLinksMessage(onlyNode?: NodeView): string {
  const why =
    onlyNode === undefined
      ? "a link needs two nodes with a trusted sidecar"
      : isTrusted(onlyNode.trust)
        ? `no node other than ${onlyNode.name} is trusted`
        : `${onlyNode.name} is not trusted (${onlyNode.trust})`;
  return printable(`No links to show: ${why}.`);
}
