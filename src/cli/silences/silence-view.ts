/** Formats silences for the commands `silence add`, `list` and `remove`. */
import type { Finding } from "../../beacon/diagnosis/findings.js";
import { endText, silenceText } from "../../beacon/diagnosis/silences/words.js";
import { findingText, linkIssueText } from "../../beacon/diagnosis/wording.js";
import { bytesText } from "../../base/text/figure-text.js";
import type { Silence, SilenceTarget } from "../../beacon/silence.js";
import { silenceJson } from "../faults/verdict-json.js";
import { type Columns, layOutTable, type TableOptions } from "../terminal/columns.js";
import { printable } from "../terminal/printable.js";

export function targetText(target: SilenceTarget): string {
  if ("node" in target) return target.node;
  if ("link" in target) return target.link.join(" ↔ ");
  if ("cluster" in target) return "the cluster";
  return `nodes with ${Object.entries(target.meta)
    .map((pair) => pair.join("="))
    .join(" and ")}`;
}

function upToText(silence: Silence): string | undefined {
  const { upToPercent, upToMs, upToPacketBytes } = silenceJson(silence);
  if (upToPacketBytes !== null) return `an MTU of ${bytesText(upToPacketBytes)}`;
  return upToPercent !== null ? `${upToPercent} %` : upToMs !== null ? `${upToMs} ms` : undefined;
}

/** Returns a text such as `3f2a9c01: loss at node-3, up to 30 %, accepted: Wi-Fi`. */
export function silenceSummary(silence: Silence): string {
  const { id, kind, target } = silence;
  const upTo = upToText(silence);
  return printable(`${id}: ${kind} at ${targetText(target)}, ${upTo ? `up to ${upTo}, ` : ""}${silenceText(silence)}`);
}

export function findingSummary(finding: Finding): string {
  const { worst, kind } = finding;
  return printable(`${findingText(finding).slice(0, -1)} (${worst ? `${kind}, ${linkIssueText(worst)}` : kind}).`);
}

const MAX_LISTED_FINDINGS = 5;

export function addedSilenceText(
  silence: Silence,
  { replaced, covered, uncovered }: { replaced: boolean; covered: readonly Finding[]; uncovered: readonly Finding[] },
): string {
  const lines = (label: string, findings: readonly Finding[]): string[] => [
    ...findings.slice(0, MAX_LISTED_FINDINGS).map((finding) => `${label}: ${findingSummary(finding)}`),
    ...(findings.length > MAX_LISTED_FINDINGS ? [`${label}: ${findings.length - MAX_LISTED_FINDINGS} more.`] : []),
  ];
  return [
    `${replaced ? "Replaced" : "Added"} ${silenceSummary(silence)}`,
    ...(covered.length === 0 ? ["It does not match any current fault."] : lines("Covered", covered)),
    ...lines("Not covered", uncovered),
  ].join("\n");
}

const COLUMNS: Columns<Silence> = {
  id: { isLeftAligned: true },
  place: { isLeftAligned: true, shrinkOrder: 2, cell: ({ target }) => targetText(target) },
  kind: { isLeftAligned: true },
  upTo: { heading: "UP TO", cell: upToText },
  mode: { isLeftAligned: true },
  until: { isLeftAligned: true, cell: ({ untilMs }) => (untilMs === undefined ? undefined : endText(untilMs)) },
  reason: { isLeftAligned: true, shrinkOrder: 1, wraps: true, cell: ({ reason }) => reason || undefined },
};

export function silenceTable(silences: readonly Silence[], options: TableOptions): string {
  return silences.length === 0 ? "There are no silences." : layOutTable(COLUMNS, silences, options).lines.join("\n");
}
