/** Formats the page's values, host states and sentences. */
import type { ComponentChildren } from "preact";
import { formatMbit, formatMs, formatMsNumber } from "../cli/terminal/format-values.js";
import { nodeFaultWords } from "../cli/faults/outages.js";
import { KINDS } from "../beacon/diagnosis/kinds.js";
import { portsLabel } from "../beacon/diagnosis/reach/words.js";
import { percentText } from "../base/text/figure-text.js";
import { drainStateOf } from "../beacon/diagnosis/summary/watchdog-reports.js";
import type { ClusterHealth } from "../beacon/diagnosis/verdict.js";
import type { PageLink, PageNode } from "../sidecar/view/live-state.js";
import type { LinkMetric } from "./address/address.js";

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
  return value < 1 ? formatMsNumber(value) : value.toFixed(value < 10 ? 1 : 0);
}

/** Formats a latency with few digits, because more would only flicker in a list. */
export function compactLatencyText(us: number): string {
  return `${compactValueText(us / 1_000, "latency")} ms`;
}

/** The terminal's sentences put commands between backticks. `plain` renders the text between the commands. */
export function Sentence({ text, plain }: { text: string; plain?: (text: string) => ComponentChildren }) {
  return text.split("`").map((part, i) => (i % 2 === 0 ? (plain?.(part) ?? part) : <code key={i}>{part}</code>));
}

/** Describes a host's state according to the verdict. A host without a sidecar gets its status from Consul. */
export function hostStateText(
  { name, alive, fault, trust, latencyUs }: PageNode,
  verdict: ClusterHealth,
): [text: string, isBad: boolean] {
  const { finding, condition, lost, silence } = verdict.faults.find(({ node }) => node === name) ?? {};
  if (finding !== undefined) {
    const short = finding.hint?.type === "ports" ? portsLabel(finding.hint) : KINDS[finding.kind].words.short;
    if (silence !== undefined) return [`${short}, ${silence.mode}`, false];
    if (condition !== undefined && lost?.isDown) return ["down", true];
    return lost !== undefined || finding.level === "bad" ? [short, true] : [`degraded: ${short}`, false];
  }
  const refused = verdict.refused.find(({ node }) => node === name);
  if (refused !== undefined) return [`not trusted: ${refused.trust}`, true];
  if (fault?.isMaintenance === true) return ["in maintenance", false];
  // If only this sidecar's probes go unanswered, the link is at fault and not the host.
  if (fault !== undefined && (fault.what !== "no-answer" || alive !== true))
    return [nodeFaultWords(fault).text, fault.what !== "removed"];
  const watched = verdict.watchedHosts?.find(({ node }) => node === name);
  if (watched !== undefined) return [watched.isMeasured ? "watched" : "not measured", false];
  if (trust === "no-sidecar") return [drainStateOf(name, verdict) ?? "no-sidecar", false];
  if (alive !== true) return [alive === false ? "down" : "unknown", false];
  return [latencyUs === undefined || verdict.measured === 0 ? "up, not measured" : "good", false];
}
