/** Formats the verdict as JSON for every document that lists nodes, by the conventions of listings/documents.ts. */
import type { Finding, NodeTrace } from "../../beacon/diagnosis/findings.js";
import { figureUnitOf } from "../../beacon/diagnosis/silences/figures.js";
import { isBadFault } from "../../beacon/diagnosis/summary/faults.js";
import type { LinkTestSummary } from "../../beacon/diagnosis/summary/test-coverage.js";
import type { ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import { adviceText, findingText } from "../../beacon/diagnosis/wording.js";
import {
  faultMeasurementsJson,
  faultPortsJson,
  faultSidesJson,
  ratioToPercent,
  usToMs,
} from "../../beacon/incidents/figures-json.js";
import type { Silence } from "../../beacon/silence.js";
import { printable } from "../terminal/printable.js";
import { briefFaults } from "./fault-list.js";
import { statusLineOf } from "./status-line.js";

export type VerdictJson = ReturnType<typeof verdictJson>;

export function verdictJson(verdict: ClusterHealth, nowMs: number) {
  const { state, isBad, level, findings, tested, measured, bad, degraded, waiting, silenced, silencedLinks } = verdict;
  const { suspect, proof, advice, basis } = statusLineOf(verdict, nowMs);
  const alarms = briefFaults(verdict, [], (fault) => !fault.silence && (fault.lost !== undefined || isBadFault(fault)));
  return {
    state,
    /** True if an operator should investigate. */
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
    /** The findings that do not affect `state`, `bad` and `level`. */
    silenced: silenced.map((finding) => ({ ...findingJson(finding), silence: silenceJson(finding.silence) })),
    tested: tested === undefined ? null : testCoverageJson(tested),
    faults: alarms.map(({ what, hosts, sinceMs, untilMs, text }) => ({ what, hosts, sinceMs, untilMs, text })),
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
    /** The measurements of the finding's worst link. */
    figures: faultMeasurementsJson(worst, shareRatio),
    ...faultPortsJson(finding),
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

export function silenceJson({ id, mode, target, kind, upTo, untilMs, reason }: Silence) {
  const unit = upTo === undefined ? undefined : figureUnitOf(kind ?? "");
  const figure = (wanted: typeof unit, factor: number) =>
    unit === wanted ? Number(((upTo ?? 0) * factor).toPrecision(12)) : null;
  return {
    id,
    mode,
    nodes: "node" in target ? [target.node] : "link" in target ? target.link : [],
    meta: "meta" in target ? target.meta : null,
    cluster: "cluster" in target,
    kind: kind ?? null,
    upToPercent: figure("ratio", 100),
    upToMs: figure("us", 1 / 1_000),
    upToPacketBytes: figure("bytes", 1),
    untilMs: untilMs ?? null,
    reason,
  };
}
