/**
 * Formats the output of `hypercore probe`: one line per finished probe, then a summary. Round-trip times exclude the
 * reflector's processing time. The JSON output has the types `probe` and `summary`, uses milliseconds and ratios, and
 * gives unknown values as null (schemas/probe.schema.json).
 */
import type { LinkSummary, ProbeSample } from "../../beacon/quality/statistics.js";
import { labelledLines, undefinedToNull, joinLines, pick, printable } from "../terminal/printable.js";
import { type ProbedTarget, type ProbeFindings, diagnoseUnansweredRun, wasAnswered } from "./probe-problem.js";
import { pluralize, formatPercent } from "../terminal/format-values.js";

export function probeHeaderLine(target: ProbedTarget): string {
  const mode = target.authenticated ? "authenticated" : "unauthenticated";
  const by = target.sidecar === undefined ? "" : `, sent by the sidecar at ${target.sidecar}`;
  return printable(`PROBE ${targetText(target)} (UDP, STAMP, ${mode}), ${target.sizeBytes} bytes${by}`);
}

const OUTCOME_TEXTS: Readonly<Record<Exclude<ProbeSample["outcome"], "received">, string>> = {
  discarded: "answered, but without a usable time",
  lost: "no answer",
  late: "answered too late",
  duplicate: "duplicate answer",
};

export function probeLine(sample: ProbeSample): string {
  const outcome = sample.outcome === "received" ? `${usAsMsText(sample.rttUs)} ms` : OUTCOME_TEXTS[sample.outcome];
  return `seq=${sample.sequence}  ${outcome}${"reordered" in sample && sample.reordered ? ", out of order" : ""}`;
}

/** Returns the closing statistics, preceded by an empty line. */
export function probeSummary(target: ProbedTarget, findings: ProbeFindings): string {
  const { summary, maxUs, leftOut } = findings;
  const { sent, received, rtt, jitterUs, pdv } = summary;
  return joinLines(
    "",
    `--- ${targetText(target)} ---`,
    !wasAnswered(findings) && `not measured: ${pluralize(sent, "probe")} sent, none answered`,
    labelledLines(8, {
      probes: wasAnswered(findings) && countsText(summary),
      lost: summary.lost > 0 && received > 0 && lossDirectionText(summary),
      rtt:
        rtt &&
        maxUs !== undefined &&
        `min ${usAsMsText(rtt.minUs)}  p50 ${usAsMsText(rtt.p50Us)}  ` +
          `p95 ${usAsMsText(rtt.p95Us)}  p99 ${usAsMsText(rtt.p99Us)}  max ${usAsMsText(maxUs)} ms`,
      jitter: jitterUs !== undefined && `${usAsMsText(jitterUs)} ms (RFC 3550)`,
      pdv: pdv && `p95 ${usAsMsText(pdv.p95Us)}  p99 ${usAsMsText(pdv.p99Us)} ms over the minimum (RFC 5481)`,
      timing:
        rtt && (summary.isExact ? "exact, by the kernels of both hosts" : "inexact: it can include a wait for a CPU"),
      window: leftOut > 0 && `only the last ${sent} probes; ${leftOut} samples before them are left out`,
    }),
    received === 0 && summary.late > 0 && "All answers were too late. Set a longer time with -W.",
    diagnoseUnansweredRun(target, findings)?.message.split("\n"),
  );
}

function countsText({ sent, received, lossRatio, discarded, late, duplicates, reordered }: LinkSummary): string {
  const more = Object.entries({ late, duplicates, reordered, "not measured": discarded }).filter(
    ([, count]) => count > 0,
  );
  return [
    `${sent} sent`,
    `${received} received`,
    ...(lossRatio === undefined ? [] : [`${formatPercent(lossRatio)} lost`]),
    ...more.map(([name, count]) => `${count} ${name}`),
  ].join(", ");
}

/** Describes the loss by direction, which is known only if the reflector numbers its own replies (stateful mode). */
function lossDirectionText({ direction, bursts }: LinkSummary): string {
  const ways =
    direction === undefined
      ? "direction unknown (the reflector does not count its answers)"
      : `${direction.forwardLost} forward, ${direction.backwardLost} backward, ${direction.undetermined} not known`;
  return `${ways}, longest burst ${bursts.longest}`;
}

function targetText({ host: given, address, node: host = given, port }: ProbedTarget): string {
  return `${host === address ? address : `${host} (${address})`} port ${port}`;
}

/** Three decimals are needed because a hop within a rack takes about 50 µs. */
function usAsMsText(us: number): string {
  return (us / 1_000).toFixed(3);
}

export function probeDocument(sample: ProbeSample) {
  return {
    schemaVersion: 1,
    type: "probe" as const,
    ...pick(sample, "sequence", "sentAtMs", "outcome"),
    rttMs: sample.outcome === "received" ? usToMs(sample.rttUs) : null,
    exact: sample.outcome === "received" ? sample.isExact === true : null,
    reordered: "reordered" in sample && sample.reordered,
  };
}

export function summaryDocument(target: ProbedTarget, findings: ProbeFindings) {
  const { summary, maxUs, leftOut } = findings;
  const { lossRatio: ratio, bursts, direction, rtt, jitterUs, pdv } = summary;
  const answered = wasAnswered(findings);
  return undefinedToNull({
    schemaVersion: 1,
    type: "summary" as const,
    target,
    ...pick(summary, "startMs", "endMs"),
    answered,
    ...pick(summary, "sent", "received", "lost", "late", "duplicates", "reordered", "discarded"),
    leftOut,
    loss: ratio === undefined || !answered ? undefined : { ratio, bursts, direction },
    exact: rtt && summary.isExact === true,
    rtt: rtt && {
      minMs: usToMs(rtt.minUs),
      p50Ms: usToMs(rtt.p50Us),
      p95Ms: usToMs(rtt.p95Us),
      p99Ms: usToMs(rtt.p99Us),
      maxMs: usToMs(maxUs ?? rtt.p99Us),
    },
    jitter: jitterUs === undefined ? undefined : { ms: usToMs(jitterUs) },
    pdv: pdv && { p95Ms: usToMs(pdv.p95Us), p99Ms: usToMs(pdv.p99Us) },
    problem: diagnoseUnansweredRun(target, findings),
  });
}

/** Converts to milliseconds and rounds to a nanosecond, which is finer than the clocks' resolution. */
function usToMs(us: number): number {
  return Math.round(us * 1_000) / 1_000_000;
}
