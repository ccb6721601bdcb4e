/** Computes the cells of the link matrix. Each cell summarizes the links from its row's hosts to its column's hosts. */
import { linkIssueText } from "../../beacon/diagnosis/wording.js";
import { coordinateDistanceUs } from "../../beacon/quality/coordinate.js";
import { MIN_PROBES_TO_JUDGE_LINK } from "../../beacon/quality/peer-measurements.js";
import type { FaultLevel } from "../../beacon/diagnosis/kinds.js";
import type { LinkIssue } from "../../beacon/diagnosis/link-issue.js";
import { formatSinceUtc } from "../../base/text/time-text.js";
import { formatMs } from "../../cli/terminal/format-values.js";
import type { LinkMetric } from "../address/address.js";
import type { MatrixBand } from "./matrix-bands.js";
import type { PageLink, PageState } from "../../sidecar/view/live-state.js";
import {
  faultAffectsLink,
  recentlyEndedFaults,
  unresponsiveHosts,
  nodeNameByIndex,
  nodeByIndex,
  issueBetween,
  isSilentHost,
  silencedIssueBetween,
  cluster,
} from "../state.js";
import { isOneWay, compactValueText, linkValue, valueText } from "../words.js";

export interface Cell {
  /**
   * The cell's CSS class. `wait` means too few probes so far, and `was` means bad until a moment ago. `tint` marks a
   * fault-free cell in the row or column of a suspected host, such as the return path of a lossy link.
   */
  look: "self" | "none" | "wait" | "good-1" | "good-2" | "good-3" | FaultLevel | "silenced" | "tint" | "was";
  /** True if a link's values date from before the current Consul outage. */
  isOld: boolean;
  text: string;
  /** The sentence that describes the cell below the matrix and for screen readers. */
  description: string;
  /** True if the cell has a figure for the way from its row to its column, and not for a round trip. */
  isOneWay?: boolean;
}

/** A good cell has one of three shades: up to the first threshold, up to the second, or above. */
export const SHADE_THRESHOLDS: Readonly<Record<LinkMetric, readonly [number, number]>> = {
  latency: [1, 10],
  jitter: [1, 10],
  loss: [0, 0.01],
  bandwidth: [100, 1_000],
};

/** The interface accumulates the links that fall into one cell. */
interface CellLinks {
  links: number;
  values: number[];
  /** Each faulty link is listed with the value that makes it faulty. */
  bad: (Pick<Cell, "text" | "description"> & { level: FaultLevel | "silenced"; isOneWay: boolean })[];
  /** True if one of the values is that of a round trip. */
  hasRoundTrip: boolean;
  /** The number of links that were bad until a moment ago. */
  recentlyBad: number;
  unanswered: number;
  isOld: boolean;
  isSettled: boolean;
}

export function computeMatrixCells(
  rows: readonly MatrixBand[],
  columns: readonly MatrixBand[],
  state: PageState,
  measure: LinkMetric,
): Cell[][] {
  const { verdict, atMs } = state;
  const outageSinceMs = verdict.silent[0]?.sinceMs ?? -Infinity;
  const gathered = rows.map(() =>
    columns.map((): CellLinks => ({
      links: 0,
      values: [],
      bad: [],
      hasRoundTrip: false,
      recentlyBad: 0,
      unanswered: 0,
      isOld: false,
      isSettled: false,
    })),
  );
  const [rowOf, columnOf] = [rows, columns].map(
    (bands) => new Map(bands.flatMap(({ members }, band) => members.map((index) => [index, band] as const))),
  );
  const add = (from: number, to: number, link: PageLink, isBack: boolean): void => {
    const cell = gathered[rowOf?.get(from) ?? -1]?.[columnOf?.get(to) ?? -1];
    if (cell === undefined) return;
    const [a, b] = [nodeNameByIndex(from), nodeNameByIndex(to)];
    const value = linkValue(link, measure, isBack);
    cell.links += 1;
    cell.isSettled ||= link.ends.some(({ sent }) => sent >= MIN_PROBES_TO_JUDGE_LINK);
    cell.isOld ||= link.ends.every(({ ageMs = Infinity }) => atMs - ageMs < outageSinceMs);
    if (link.isUnanswered) cell.unanswered += 1;
    const issue = issueBetween(a, b);
    const faulty = issue ?? silencedIssueBetween(a, b);
    // If a link loses packets in one direction only, the cell of the other direction is not marked.
    if (faulty !== undefined && (faulty.oneWayLossRatio === undefined || faulty.from.name === a)) {
      const shown = withLossOfCell(faulty, link, isBack);
      const since = shown.sinceMs === undefined ? "" : ` ${formatSinceUtc(shown.sinceMs, atMs)}`;
      cell.bad.push({
        level: issue?.level ?? "silenced",
        text: faultCellText(shown),
        description: `${linkIssueText(shown)}${since}${issue === undefined ? ", silenced" : ""}`,
        isOneWay: shown.oneWayLossRatio !== undefined,
      });
    } else if (value !== undefined && !link.isUnanswered) {
      const isWayBack = faulty !== undefined && measure === "loss";
      cell.values.push(isWayBack ? ((isBack ? link.bToALossRatio : link.aToBLossRatio) ?? 0) : value);
      cell.hasRoundTrip ||= !isWayBack && !isOneWay(link, measure);
    }
    if (recentlyEndedFaults.value.some((fault) => faultAffectsLink(fault, a, b))) cell.recentlyBad += 1;
  };
  for (const link of state.links) {
    add(link.a, link.b, link, false);
    add(link.b, link.a, link, true);
  }
  return gathered.map((line, row) =>
    line.map((cell, column) => computeCell(rows[row] as MatrixBand, columns[column] as MatrixBand, cell, measure)),
  );
}

/** Gives a loss in both directions the figure of the cell's own direction, if enough probes show it. */
function withLossOfCell(issue: LinkIssue, link: PageLink, isBack: boolean): LinkIssue {
  const isPresent = issue.kind === "loss" && issue.lossRatio === link.lossRatio;
  if (!isPresent || issue.oneWayLossRatio !== undefined || !isOneWay(link, "loss")) return issue;
  return { ...issue, oneWayLossRatio: linkValue(link, "loss", isBack) ?? 0 };
}

/** Returns the value that makes a link bad, or a symbol for the kind of fault. */
function faultCellText({ kind, rttUs = 0, packetBytes, lossRatio, oneWayLossRatio }: LinkIssue): string {
  if (kind === "loss")
    return `${oneWayLossRatio === undefined ? "↔" : ""}${compactValueText(oneWayLossRatio ?? lossRatio, "loss")}`;
  if (kind === "slow" || kind === "late-tail") return compactValueText(rttUs / 1_000, "latency");
  if (kind === "large-packets") return `≤${packetBytes}`;
  return kind === "tcp" ? "TCP" : kind === "no-answer" || kind === "probe-port" ? "×" : "!";
}

function computeCell(
  row: MatrixBand,
  column: MatrixBand,
  { links, values, bad, hasRoundTrip, recentlyBad, unanswered, isOld, isSettled }: CellLinks,
  measure: LinkMetric,
): Cell {
  const isCross = row.isSuspect || column.isSuspect;
  const isSelf = !row.isGroup && !column.isGroup && row.members[0] === column.members[0];
  if (isSelf) return { look: row.isSuspect ? "bad" : "self", isOld: false, text: "", description: "the node itself" };
  if ([...row.members, ...column.members].every((index) => isSilentHost(nodeNameByIndex(index))))
    return { look: "none", isOld: false, text: "?", description: "unknown, because neither end answers" };
  const lost = [row, column].find(({ members }) =>
    members.every((index) => unresponsiveHosts.value.has(nodeNameByIndex(index))),
  );
  if (lost !== undefined) return { look: "bad", isOld: false, text: "×", description: unresponsiveText(lost) };
  if ([row, column].some(({ members }) => members.every(isSilencedOutage)))
    return { look: "silenced", isOld: false, text: "×", description: "no answer, silenced" };
  if (unanswered > 0 && unanswered === links)
    return { look: "none", isOld: false, text: "×", description: "no answer" };
  values.sort((a, b) => a - b);
  const median = values[Math.floor((values.length - 1) / 2)];
  const worst = bad.find(({ level }) => level === "bad") ?? bad.find(({ level }) => level === "degraded") ?? bad[0];
  const isOne = links === 1 && !row.isGroup && !column.isGroup;
  const description =
    links === 0
      ? unmeasuredText(row, column)
      : isOne
        ? (worst?.description ?? valueText(median, measure))
        : [
            bad.length === 0 ? `${links} links, all good` : `${bad.length} of ${links} links ${worst?.level}`,
            ...(worst === undefined ? [] : [worst.description]),
            ...(median === undefined ? [] : [`median ${valueText(median, measure)}`]),
          ].join(", ");
  if (worst !== undefined) return { look: worst.level, isOld, text: worst.text, description, isOneWay: worst.isOneWay };
  const arrow = measure === "loss" && hasRoundTrip ? "↔" : "";
  const text = median === undefined ? "" : `${arrow}${compactValueText(median, measure)}`;
  const cell = { isOld, text, description, isOneWay: median !== undefined && !hasRoundTrip };
  if (isCross) return { ...cell, look: "tint", isOld: isOld && links > 0 };
  if (recentlyBad > 0) return { ...cell, look: "was", description: `${description}, was bad a moment ago` };
  if (median === undefined) return { ...cell, look: "none", isOld: false };
  if (!isSettled) return { ...cell, look: "wait", description: `${description}, still measuring` };
  const [first, second] = SHADE_THRESHOLDS[measure];
  return { ...cell, look: median <= first ? "good-1" : median <= second ? "good-2" : "good-3" };
}

function isSilencedOutage(index: number): boolean {
  return cluster.value?.verdict.silenced.some(({ lost }) => lost?.node === nodeNameByIndex(index)) === true;
}

function unresponsiveText({ label, members: [index = -1] }: MatrixBand): string {
  const issue = unresponsiveHosts.value.get(nodeNameByIndex(index));
  return issue === undefined || issue.kind === "no-answer" ? `${label} does not answer` : linkIssueText(issue);
}

/** Describes a cell without links. Two single hosts get a latency estimate if both have signed coordinates. */
function unmeasuredText(row: MatrixBand, column: MatrixBand): string {
  if (row.isGroup || column.isGroup) return "no link is measured";
  const [a, b] = [row, column].map(({ members }) => nodeByIndex(members[0] ?? -1)?.coordinate);
  const us = a === undefined || b === undefined ? undefined : coordinateDistanceUs(a, b);
  return `these two do not probe each other${us === undefined ? "" : `, about ${formatMs(us / 1_000)} by Consul's coordinates`}`;
}
