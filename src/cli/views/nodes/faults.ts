/**
 * What is wrong and what was, in the last day: for `cluster top`, and as JSON in every document that lists nodes. Units
 * as in documents.ts.
 */
import type { Verdict } from "../../../beacon/diagnosis/verdict.js";
import { clockText } from "../../../policy/wording.js";
import { printable } from "../../terminal/printable.js";
import { lostText, pastText, sentenceOf, silentText, suspectText, troubledLinkText } from "./verdict.js";

export type VerdictJson = ReturnType<typeof verdictJson>;

export function verdictJson(verdict: Verdict, nowMs: number) {
  const { state, isBad, measured, bad, waiting } = verdict;
  const { suspect, proof, advice } = sentenceOf(verdict, nowMs);
  return {
    state,
    /** Somebody should look. */
    bad: isBad,
    /** The first sentence, what proves it, and what to do. */
    suspect,
    proof,
    advice,
    links: { measured, bad: bad.length, waiting },
    faults: faultsOf(verdict),
  };
}

/** Of the last day: what lasts, then what is over, the newest first. */
function faultsOf({ silent, missed, suspects, bad, past }: Verdict) {
  const names = new Set(suspects.map(({ node }) => node));
  /** `hosts`: the one that explains it, or the two ends of a link. Empty: Consul. `untilMs` null: it lasts. */
  const fault = (
    what: string,
    hosts: string[],
    sinceMs: number | undefined,
    text: string,
    untilMs: number | null = null,
  ) => ({ what, hosts, sinceMs: sinceMs ?? null, untilMs, text: printable(text) });
  return [
    ...silent.map((one) =>
      fault(one.source === "this-host" ? one.source : `consul-${one.reason}`, [], one.sinceMs, silentText(one)),
    ),
    ...missed.map((host) => fault(host.what, [host.node], host.sinceMs, lostText([host]))),
    ...suspects.map((host) => fault(host.worst.what, [host.node], host.sinceMs, suspectText([host]))),
    ...bad
      .filter(({ from, to }) => !names.has(from.name) && !names.has(to.name))
      .map((link) => fault(link.what, [link.from.name, link.to.name], link.sinceMs, troubledLinkText(link))),
    ...past.map((one) => {
      const hosts = one.node === undefined ? [one.from, one.to] : [one.node];
      return fault(one.what, hosts, one.sinceMs, `${pastText(one)}.`, one.untilMs);
    }),
  ];
}

/** A line for each, without headings. */
export function faultLines(verdict: Verdict, nowMs: number): string[] {
  return faultsOf(verdict).map(({ sinceMs, untilMs, text }) => {
    const since = sinceMs === null ? "unknown" : clockText(sinceMs, nowMs);
    const until = untilMs === null ? "now" : clockText(untilMs, nowMs);
    return `${since.padEnd(SINCE)}  ${until.padEnd(SINCE)}  ${text}`;
  });
}

const SINCE = "00:00:00".length;
export const FAULTS_HEADING = `${"SINCE".padEnd(SINCE)}  ${"UNTIL".padEnd(SINCE)}  FAULT (UTC)`;
