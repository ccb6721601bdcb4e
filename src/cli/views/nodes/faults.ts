/**
 * Formats the ongoing faults and those of the last 24 hours, as lines for `cluster top` and as JSON for every document
 * that lists nodes. The JSON follows the conventions of documents.ts.
 */
import type { Finding, NodeTrace } from "../../../beacon/diagnosis/findings.js";
import { KINDS } from "../../../beacon/diagnosis/kinds.js";
import type { LinkTestSummary } from "../../../beacon/diagnosis/summary/test-coverage.js";
import type { PastFault, ClusterHealth } from "../../../beacon/diagnosis/verdict.js";
import { adviceText, findingText } from "../../../beacon/diagnosis/wording.js";
import {
  faultMeasurementsJson,
  faultSidesJson,
  ratioToPercent,
  usToMs,
} from "../../../beacon/incidents/figures-json.js";
import { formatUtcTime } from "../../../beacon/time-text.js";
import { printable } from "../../terminal/printable.js";
import { silenceJson } from "../silences.js";
import { outageText, silencedFindingText, unresponsiveNodeText } from "./problems.js";
import { endedFaultText, statusLineOf } from "./status-line.js";

export type VerdictJson = ReturnType<typeof verdictJson>;

export function verdictJson(verdict: ClusterHealth, nowMs: number) {
  const { state, isBad, level, findings, tested, measured, bad, degraded, waiting, silenced, silencedLinks } = verdict;
  const { suspect, proof, advice, basis } = statusLineOf(verdict, nowMs);
  return {
    state,
    /** The field is true if an operator should investigate. */
    bad: isBad,
    level,
    /** The next three fields are the status line: the suspected cause, the evidence, and what to do. */
    suspect,
    proof,
    advice,
    /** If all is good, this text says what was tested. Otherwise it is empty. */
    basis,
    links: { measured, bad: bad.length, degraded: degraded.length, waiting, silenced: silencedLinks.length },
    findings: findings.map(findingJson),
    /** These findings do not affect `state`, `bad` and `level`. */
    silenced: silenced.map((finding) => ({ ...findingJson(finding), silence: silenceJson(finding.silence) })),
    tested: tested === undefined ? null : testCoverageJson(tested),
    faults: ongoingAndEndedFaults(verdict, "bad"),
  };
}

function findingJson(finding: Finding) {
  const { kind, scope, level, nodes, sides, sinceMs, links, worst, shareRatio } = finding;
  return {
    kind,
    scope,
    level,
    nodes,
    sides: faultSidesJson(sides),
    sinceMs: sinceMs ?? null,
    links,
    /** These measurements are those of the finding's worst link. */
    figures: faultMeasurementsJson(worst, shareRatio),
    traces: (finding.traces ?? []).map(traceJson),
    text: printable(findingText(finding)),
    advice: printable(adviceText(finding)),
  };
}

/** `lastHop` is the last router that answered on the failing flow. */
export function traceJson({ node, peer, atMs, port, failingPorts, failing, passing }: NodeTrace) {
  const flowJson = (flow: typeof failing) =>
    flow === undefined ? null : { sourcePort: flow.sourcePort, hops: flow.hops };
  const flows = { failing: flowJson(failing), passing: flowJson(passing) };
  return { from: node, to: peer, atMs, port, failingPorts, lastHop: failing?.hops.at(-1) ?? null, ...flows };
}

function testCoverageJson({ maxLossRatio, unscanned, packetBytes, paths, tcp, slowest }: LinkTestSummary) {
  return {
    maxLossPercent: ratioToPercent(maxLossRatio),
    packetBytes: packetBytes ?? null,
    paths: paths ?? null,
    tcp,
    unscannedLinks: unscanned,
    slowest: slowest === undefined ? null : { nodes: [slowest.from, slowest.to], latencyMs: usToMs(slowest.rttUs) },
  };
}

/**
 * Returns the ongoing faults, then those that ended in the last 24 hours, newest first. `level` filters
 * them, and leaves out the silenced ones.
 */
export function ongoingAndEndedFaults(verdict: ClusterHealth, level?: "bad") {
  const { silent, missed, findings } = verdict;
  const past = level === undefined ? endedFaults(verdict) : verdict.past;
  const isMissed = ({ scope, nodes }: Finding): boolean =>
    scope === "host" && missed.some(({ node }) => node === nodes[0]);
  /**
   * Builds one entry. `hosts` is empty if the fault is in Consul or the whole network. `untilMs` is null if ongoing.
   */
  const fault = (
    what: string,
    hosts: readonly string[],
    sinceMs: number | undefined,
    text: string,
    untilMs: number | null = null,
  ) => ({ what, hosts, sinceMs: sinceMs ?? null, untilMs, text: printable(text) });
  return [
    ...silent.map((one) =>
      fault(one.source === "this-host" ? one.source : `consul-${one.reason}`, [], one.sinceMs, outageText(one)),
    ),
    ...missed.map((host) => fault(host.what, [host.node], host.sinceMs, unresponsiveNodeText(host))),
    ...findings
      .filter((one) => !isMissed(one) && one.level === (level ?? one.level))
      .map((one) => fault(KINDS[one.kind].release02, one.nodes, one.sinceMs, findingText(one))),
    ...(level === undefined ? verdict.silenced : []).map((one) =>
      fault(KINDS[one.kind].release02, one.nodes, one.sinceMs, silencedFindingText(one)),
    ),
    ...past.map((one) => fault(one.what, one.nodes, one.sinceMs, `${endedFaultText(one)}.`, one.untilMs)),
  ];
}

/** Returns the ended faults of both levels (bad and degraded), newest first. */
export function endedFaults({ past, pastDegraded }: ClusterHealth): PastFault[] {
  return [...past, ...pastDegraded].sort((a, b) => b.untilMs - a.untilMs);
}

/** Returns one line per fault, without the heading. */
export function faultLines(verdict: ClusterHealth, nowMs: number): string[] {
  return ongoingAndEndedFaults(verdict).map(({ sinceMs, untilMs, text }) => {
    const since = sinceMs === null ? "unknown" : formatUtcTime(sinceMs, nowMs);
    const until = untilMs === null ? "now" : formatUtcTime(untilMs, nowMs);
    return `${since.padEnd(TIME_COLUMN_WIDTH)}  ${until.padEnd(TIME_COLUMN_WIDTH)}  ${text}`;
  });
}

const TIME_COLUMN_WIDTH = "00:00:00".length;
export const FAULTS_HEADING = `${"SINCE".padEnd(TIME_COLUMN_WIDTH)}  ${"UNTIL".padEnd(TIME_COLUMN_WIDTH)}  FAULT (UTC)`;
