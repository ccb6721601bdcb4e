/** Puts a node's counters, slow ports and traffic into words for all outputs. Pure. */
import type { BusyPeriod, Cause, CounterReport, SlowPort } from "../../records/record.js";
import { withCommas } from "../../../base/text/figure-text.js";
import { formatSinceUtc } from "../../../base/text/time-text.js";
import { CAUSE_WORDS } from "./sources.js";

/** One node's report, with the causes that belong to a finding. */
export interface NodeCounters extends CounterReport {
  node: string;
}

/** A finding whose cause is known has these sentences. `past` is a clause. */
export interface CauseWords {
  text: string;
  past: string;
  proof: string;
  cure: string;
}

/** The advice names at most this many causes. */
const MAX_NAMED_CAUSES = 2;

/** Returns sentences such as `eth0 of node-3 has counted 4,100 CRC errors since 03:12:05 UTC. Replace its cable…` */
export function causeText(node: string, cause: Cause): string {
  const { fact, cure } = causeWords(node, cause);
  return `${fact} ${formatSinceUtc(cause.sinceMs, cause.untilMs)}. ${cure}`.trimEnd();
}

/** Returns what the counter shows, without a time, and its cure, which is empty for an unknown counter. */
export function causeWords(
  node: string,
  { counter, device = "", peer = "", count }: Cause,
): { fact: string; cure: string } {
  const { text = `The counter ${counter} of NODE has risen by COUNT`, cure = "" } = sourceOf(counter) ?? {};
  const values: Record<string, string> = { NODE: node, DEVICE: device, PEER: peer, COUNT: withCommas(count) };
  const fill = (words: string): string =>
    words
      .replace(/\{(.*?)\|(.*?)\}/g, count === 1 ? "$1" : "$2")
      .replace(/NODE|DEVICE|PEER|COUNT/g, (name) => values[name] ?? name);
  return { fact: fill(text), cure: fill(cure) };
}

/** Returns the first causes with their cures, or undefined if no counter rose. */
export function causesText(reports: readonly NodeCounters[]): string | undefined {
  const texts = reports.flatMap(({ node, causes }) => causes.map((cause) => causeText(node, cause)));
  return texts.length === 0 ? undefined : texts.slice(0, MAX_NAMED_CAUSES).join(" ");
}

/** Returns the reports with only the sends that a node's kernel has refused. They prove where the packets are lost. */
export function refusalsOf(reports: readonly NodeCounters[] = []): NodeCounters[] {
  return reports
    .map((report) => ({ ...report, causes: report.causes.filter(({ peer }) => peer !== undefined) }))
    .filter(({ causes }) => causes.length > 0);
}

/** Returns a sentence such as `No error counter on node-3 rose during the fault (checked: carrier, CRC).`, if there is a report. */
export function noCauseText(reports: readonly NodeCounters[]): string | undefined {
  const read = reports[0]?.read.filter((name) => reports.every((report) => report.read.includes(name))) ?? [];
  if (read.length === 0) return undefined;
  const nodes = reports.map(({ node }) => node).join(" or ");
  return `No error counter on ${nodes} rose during the fault (checked: ${read.map((name) => sourceOf(name)?.label ?? name).join(", ")}).`;
}

/** Returns a sentence such as `eth0 of node-3 runs at 100 Mbit/s instead of 1 Gbit/s: check its cable…` */
export function slowPortText(node: string, { device, mbit, formerMbit, isHalfDuplex }: SlowPort): string {
  const former = formerMbit === undefined ? "" : ` instead of ${rateText(formerMbit * 1_000)}`;
  const mode = `${rateText(mbit * 1_000)}${former}${isHalfDuplex ? ", half duplex" : ""}`;
  return `${device} of ${node} runs at ${mode}: check its cable and its switch port.`;
}

/** Returns a sentence such as `node-3 is busy: it receives 95 Mbit/s.` */
export function busyText(node: string, { kbit, isSending }: Pick<BusyPeriod, "kbit" | "isSending">): string {
  return `${node} is busy: it ${isSending ? "sends" : "receives"} ${rateText(kbit)}.`;
}

function rateText(kbit: number): string {
  const [value, unit] = kbit >= 999_500 ? [kbit / 1e6, "Gbit/s"] : [kbit / 1e3, "Mbit/s"];
  return `${value >= 10 ? Math.round(value) : Number(value.toFixed(1))} ${unit}`;
}

function sourceOf(counter: string) {
  return CAUSE_WORDS.find(({ name }) => name === counter);
}
