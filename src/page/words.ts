/** Formats the page's values and host states. */
import { formatDuration, formatMbit, formatMs } from "../cli/terminal/format-values.js";
import { nodeFaultWords } from "../cli/views/nodes/outages.js";
import { displayedStatusLineOf, type StatusLine } from "../cli/views/nodes/status-line.js";
import { KINDS } from "../beacon/diagnosis/kinds.js";
import { linkIssueText, linkNameText, stalledEndOf } from "../beacon/diagnosis/wording.js";
import { percentText } from "../beacon/figure-text.js";
import type { ClusterHealth } from "../beacon/diagnosis/verdict.js";
import { formatUtcTime, formatSinceUtc } from "../beacon/time-text.js";
import type { PageLink, PageNode } from "../sidecar/view/live-state.js";
import type { LinkMetric } from "./state.js";

export {
  formatDuration as age,
  formatUtcTime as clockText,
  formatMbit as megabits,
  formatMs as milliseconds,
  percentText as percent,
  displayedStatusLineOf,
  formatSinceUtc as sinceText,
  linkIssueText as troubleText,
  linkNameText,
};
export type { StatusLine as Sentence };

/**
 * Returns the link's value from `a` to `b`, or the reverse if `isBack`: in ms, in Mbit/s, or as a loss ratio. Returns
 * undefined if it was not measured. Unless `isOneWay` holds, the value is that of a round trip.
 */
export function linkValue(link: PageLink | undefined, measure: LinkMetric, isBack: boolean): number | undefined {
  if (link === undefined) return undefined;
  const value = {
    latency: link.rtt?.p50Us,
    jitter: link.jitterUs,
    loss: isOneWay(link, "loss") ? (isBack ? link.bToALossRatio : link.aToBLossRatio) : link.lossRatio,
    bandwidth: (isBack ? link.bToATest : link.aToBTest)?.kbit,
  }[measure];
  return value === undefined || measure === "loss" ? value : value / 1_000;
}

/** With fewer lost probes, an even loss often looks twice as high in one direction as in the other. */
const MIN_LOST_TO_SPLIT = 30;

/** Returns whether the link has a value of its own for each direction. */
export function isOneWay({ lossRatio, aToBLossRatio, ends }: PageLink, measure: LinkMetric): boolean {
  if (measure !== "loss") return measure === "bandwidth";
  const lost = ends.reduce((sum, { sent, received }) => sum + sent - received, 0);
  return aToBLossRatio !== undefined && (lossRatio === 0 || lost >= MIN_LOST_TO_SPLIT);
}

const FORMATTERS = { latency: formatMs, jitter: formatMs, loss: percentText, bandwidth: formatMbit };

export function valueText(value: number | undefined, measure: LinkMetric): string {
  return value === undefined ? "not measured" : FORMATTERS[measure](value);
}

/** Formats a value for a matrix cell, such as `0.45`, `33` or `12%`. The unit is shown once above the matrix. */
export function compactValueText(value: number, measure: LinkMetric): string {
  if (measure === "loss") return percentText(value).replace(" ", "");
  return value < 10 ? value.toFixed(value < 1 ? 2 : 1) : value.toFixed(0);
}

/** Formats a latency with few digits, because more would only flicker in a list. */
export function compactLatencyText(us: number): string {
  return `${compactValueText(us / 1_000, "latency")} ms`;
}

/** Describes a host's state according to the verdict. A host without a sidecar gets its status from Consul. */
export function hostStateText(
  { name, alive, fault, trust, latencyUs }: PageNode,
  verdict: ClusterHealth,
): [text: string, isBad: boolean] {
  const missed = verdict.missed.find(({ node }) => node === name);
  if (missed?.cause !== undefined) return [KINDS[missed.cause.kind].words.short, true];
  if (missed !== undefined) return [missed.isDown ? "down" : "no answer", true];
  const suspect = verdict.suspects.find(({ node }) => node === name);
  if (suspect !== undefined) return [KINDS[suspect.kind].words.short, true];
  const degraded = verdict.findings.find((one) => (one.scope === "host" ? one.nodes[0] : stalledEndOf(one)) === name);
  if (degraded !== undefined) return [`degraded: ${KINDS[degraded.kind].words.short}`, false];
  const silenced = verdict.silenced.find(({ scope, nodes }) => scope === "host" && nodes[0] === name);
  if (silenced !== undefined) return [`${KINDS[silenced.kind].words.short}, ${silenced.silence.mode}`, false];
  const refused = verdict.refused.find(({ node }) => node === name);
  if (refused !== undefined) return [`not trusted: ${refused.trust}`, true];
  if (fault?.isMaintenance === true) return ["in maintenance", false];
  // If only this sidecar's probes go unanswered, the link is at fault and not the host.
  if (fault !== undefined && (fault.what !== "no-answer" || alive !== true))
    return [nodeFaultWords(fault).text, fault.what !== "removed"];
  if (trust === "no-sidecar") return ["no-sidecar", false];
  if (alive !== true) return [alive === false ? "down" : "unknown", false];
  return [latencyUs === undefined || verdict.measured === 0 ? "up, not measured" : "good", false];
}
