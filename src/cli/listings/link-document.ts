/** Builds the JSON output of `cluster links` (schemas/cluster-links.schema.json). An unknown value is null, never 0. */
import type { LinkBandwidthResult } from "../../beacon/quality/capacity.js";
import type { LinkEnd, LinkNode, LinkValues, LinkView } from "../../beacon/quality/links.js";
import type { DependencyOutage } from "../../beacon/trust/node-view.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { undefinedToNull } from "../terminal/printable.js";
import { hasNoAnswer, linkLatency } from "./link-list.js";
import { documentHeader } from "../faults/outages.js";

export function linksDocument(links: readonly LinkView[], silent: readonly DependencyOutage[] = [], unprobed = 0) {
  let entries: ReturnType<typeof linkJson>[] | undefined;
  return {
    ...documentHeader(silent),
    /** The entries are built on first use, because without --json only a host CLI reads them. */
    get links() {
      return (entries ??= links.map(linkJson));
    },
    set links(replaced) {
      entries = replaced;
    },
    /** Counts the node pairs that are omitted because neither node probes the other. It is absent if there are none. */
    ...(unprobed > 0 && { unprobedPairs: unprobed }),
  };
}

function linkJson(link: LinkView) {
  const { state, estimateUs, fiveMinutes = {} } = link;
  return undefinedToNull({
    a: nodeJson(link.a),
    b: nodeJson(link.b),
    state,
    reason: link.reason,
    probedBy: link.probedBy,
    ageMs: link.ageMs,
    ...linkMeasurementsJson(omitUndefined({ state, estimateUs, ...fiveMinutes })),
    /**
     * `present` has the current values, which tables and policies use. The sibling fields `latency`, `jitter` and
     * `loss` cover the last five minutes.
     */
    present: { noAnswer: hasNoAnswer(link), ...linkMeasurementsJson(link), usualLatency: durationJson(link.usualUs) },
    estimate: durationJson(estimateUs),
    /** Gives the throughput in each direction, as measured by the latest bandwidth test. */
    bandwidth: { aToB: bandwidthTestJson(link.aToBTest), bToA: bandwidthTestJson(link.bToATest) },
    fromA: link.fromA && linkEndJson(link.fromA),
    fromB: link.fromB && linkEndJson(link.fromB),
  });
}

function linkMeasurementsJson(link: LinkValues & Pick<LinkView, "state" | "estimateUs">) {
  const latency = linkLatency(link);
  return {
    latency: latency && {
      ms: latency.ms,
      p95Ms: usToMs(link.rtt?.p95Us),
      source: latency.source,
      exact: link.isExact === true,
    },
    jitter: durationJson(link.jitterUs),
    loss:
      link.lossRatio === undefined
        ? undefined
        : {
            ratio: roundRatio(link.lossRatio),
            aToBRatio: roundRatio(link.aToBLossRatio),
            bToARatio: roundRatio(link.bToALossRatio),
          },
  };
}

function bandwidthTestJson(test: LinkBandwidthResult | undefined) {
  if (test === undefined) return undefined;
  const { state, kbit, isSteady, endedAtMs } = test;
  // `mbit` is unknown if the node refused the test.
  return { state, mbit: kbit === undefined ? undefined : kbit / 1_000, atLeast: !isSteady, endedAtMs };
}

function nodeJson({ name, publicKey }: LinkNode) {
  return { node: name, publicKey };
}

function linkEndJson({ report, ageMs, loss, joined }: LinkEnd) {
  const { startMs, endMs, sent, received, rtt, pdv, duplicates, reordered, longestBurst } = report;
  return {
    startMs,
    endMs,
    ageMs,
    sent,
    received,
    rtt: rtt && {
      minMs: usToMs(rtt.minUs),
      p50Ms: usToMs(rtt.p50Us),
      p95Ms: usToMs(rtt.p95Us),
      p99Ms: usToMs(rtt.p99Us),
    },
    jitter: durationJson(report.jitterUs),
    pdv: pdv && { p95Ms: usToMs(pdv.p95Us), p99Ms: usToMs(pdv.p99Us) },
    /** The loss is null if this node only reflects the link's probes and sends none. */
    loss: loss && {
      ratio: roundRatio(loss.ratio),
      forwardRatio: roundRatio(loss.out),
      backwardRatio: roundRatio(loss.back),
    },
    duplicates,
    reordered,
    longestBurst,
    joined,
  };
}

function durationJson(us: number | undefined) {
  return us === undefined ? undefined : { ms: us / 1_000 };
}

function usToMs(us: number | undefined): number | undefined {
  return durationJson(us)?.ms;
}

/** Rounds to six decimals, which is the precision of ratios in signed records. */
export function roundRatio(value: number | undefined): number | undefined {
  return value === undefined ? undefined : Math.round(value * 1_000_000) / 1_000_000;
}
