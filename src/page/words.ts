/** Sentences and values of the page. */
import { age, megabits, milliseconds, percent } from "../cli/terminal/wording.js";
import { FAULTS } from "../cli/views/nodes/silence.js";
import { type Sentence, sentenceOf } from "../cli/views/nodes/verdict.js";
import { KIND_WORDS, troubleText } from "../beacon/diagnosis/wording.js";
import type { Verdict } from "../beacon/diagnosis/verdict.js";
import { clockText, sinceText } from "../beacon/time-text.js";
import type { LiveLink, LiveNode } from "../sidecar/view/live-state.js";
import type { Measure } from "./state.js";

export { age, clockText, megabits, milliseconds, percent, sentenceOf, sinceText, troubleText };
export type { Sentence };

/** From `a` to `b`, or back: ms, Mbit/s, or 0..1. Undefined: not measured. */
export function valueOf(link: LiveLink | undefined, measure: Measure, isBack: boolean): number | undefined {
  if (link === undefined) return undefined;
  const value = {
    latency: link.rtt?.p50Us,
    jitter: link.jitterUs,
    loss: (isBack ? link.bToALossRatio : link.aToBLossRatio) ?? link.lossRatio,
    bandwidth: (isBack ? link.bToATest : link.aToBTest)?.kbit,
  }[measure];
  return value === undefined || measure === "loss" ? value : value / 1_000;
}

const WRITE = { latency: milliseconds, jitter: milliseconds, loss: percent, bandwidth: megabits };

export function valueText(value: number | undefined, measure: Measure): string {
  return value === undefined ? "not measured" : WRITE[measure](value);
}

/** For a cell, without a unit, because it is the same in all cells: `0.45`, `1.4`, `33`, `12%`. */
export function shortText(value: number, measure: Measure): string {
  if (measure === "loss") return `${Number((100 * value).toPrecision(value < 0.01 ? 1 : 2))}%`;
  return value < 10 ? value.toFixed(value < 1 ? 2 : 1) : value.toFixed(0);
}

/** For lists: digits that say nothing would only flicker. */
export function shortMs(us: number): string {
  return `${shortText(us / 1_000, "latency")} ms`;
}

/** How the host's peers see it, by the verdict; a host without a sidecar by Consul. */
export function stateOf({ name, alive, fault, latencyUs }: LiveNode, verdict: Verdict): [text: string, isBad: boolean] {
  const missed = verdict.missed.find(({ node }) => node === name);
  if (missed?.cause !== undefined) return [KIND_WORDS[missed.cause.kind].short, true];
  if (missed !== undefined) return [missed.isDown ? "down" : "no answer", true];
  const suspect = verdict.suspects.find(({ node }) => node === name);
  if (suspect !== undefined) return [KIND_WORDS[suspect.kind].short, true];
  const degraded = verdict.findings.find(({ scope, nodes }) => scope === "host" && nodes[0] === name);
  if (degraded !== undefined) return [`degraded: ${KIND_WORDS[degraded.kind].short}`, false];
  const known = verdict.known.find(({ node }) => node === name);
  if (known !== undefined) return [`known until ${clockText(known.untilMs, known.untilMs)} UTC`, false];
  const refused = verdict.refused.find(({ node }) => node === name);
  if (refused !== undefined) return [`not trusted: ${refused.trust}`, true];
  if (fault?.isMaintenance === true) return ["in maintenance", false];
  // What only this host's probes miss is a matter of the link.
  if (fault !== undefined && (fault.what !== "no-answer" || alive !== true))
    return [FAULTS[fault.what].text, fault.what !== "removed"];
  if (alive !== true) return [alive === false ? "down" : "unknown", false];
  return [latencyUs === undefined || verdict.measured === 0 ? "up, not measured" : "good", false];
}
