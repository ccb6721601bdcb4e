/**
 * Formats the result of `hypercore probe --scan` as a checklist, with advice for each failure. A test that could not
 * run never counts as passed. schemas/probe.schema.json describes the JSON.
 */
import { BAD_LINK_LOSS_RATIO, MIN_LOSSES_FOR_FAULT, smallestVisibleLoss } from "../../beacon/diagnosis/detect/loss.js";
import { KINDS, type FindingKind } from "../../beacon/diagnosis/kinds.js";
import type { LinkIssue } from "../../beacon/diagnosis/link-issue.js";
import { lastHopText, traceLines } from "../../beacon/diagnosis/summary/hops.js";
import { tcpFailureText } from "../../beacon/diagnosis/summary/servers.js";
import { adviceText } from "../../beacon/diagnosis/wording.js";
import { bytesText, percentText, timeText } from "../../base/text/figure-text.js";
import type { ProbedHost } from "../../api/messages/message-codecs.js";
import type { ScanFigures } from "../../sidecar/probe/scan/on-demand-scan.js";
import { undefinedToNull, joinLines, printable } from "../terminal/printable.js";
import { formatIsoTime, pluralize } from "../terminal/format-values.js";
import {
  whySidecarDidNotProbe,
  clusterNodeRefusalText,
  STATELESS_FIREWALL_HINT,
  type SidecarReport,
} from "./probe-problem.js";
import { quoteForShell } from "../../base/text/shell-word.js";

const TEST_TITLES = {
  reply: "reply",
  loss: "loss",
  "new-flows": "new flows",
  paths: "paths",
  "large-packets": "large packets",
  tcp: "TCP",
} as const;
type TestName = keyof typeof TEST_TITLES;
const TEST_NAMES = Object.keys(TEST_TITLES) as TestName[];

interface CheckResult {
  status: "passed" | "failed" | "not-tested";
  message: string;
  /** The advice is absent if another failed test explains this failure. */
  advice?: string | undefined;
}

const STATUS_MARKS: Record<CheckResult["status"], string> = { passed: "ok", failed: "FAIL", "not-tested": "--" };

/** With fewer probes than this, missing replies do not prove that the node is unresponsive. */
const MIN_UNANSWERED_PROBES = 10;
/** A scan that was cut short below this many probes has not shown that the loss is low or that all paths work. */
const MIN_PROBES = 200;
/** A flow gets only a few probes, so on a lossy link some flows get no reply by chance. */
const MIN_ANSWERED_FLOW_SHARE = 0.9;
const TOO_FEW_PROBES_TEXT = "too few probes could be sent in time";

const passed = (message: string): CheckResult => ({ status: "passed", message });
const failed = (message: string, advice?: string): CheckResult => ({ status: "failed", message, advice });
const untested = (reason: string): CheckResult => ({ status: "not-tested", message: `not tested: ${reason}` });

export function scanHeaderLine({ node, address, port }: ProbedHost, sidecar: string): string {
  return printable(`SCAN ${node} (${address}) port ${port}, from the sidecar at ${sidecar}`);
}

export type ScanDocument = ReturnType<typeof scanDocument>;

export function scanDocument(given: string, sidecar: string, host: ProbedHost, figures: ScanFigures) {
  const { sent, lost, rttUs, badPaths, mtu, packetBytes, largePacketLossRatio, trace } = figures;
  const found = evaluateScan(host, figures);
  const checks = TEST_NAMES.map((test) => ({ test, ...found[test], advice: found[test].advice }));
  const has = (status: CheckResult["status"]): boolean => checks.some((check) => check.status === status);
  return undefinedToNull({
    schemaVersion: 1,
    type: "scan" as const,
    target: { host: given, node: host.node, address: host.address, port: host.port, sidecar },
    result: has("failed") ? ("failed" as const) : has("not-tested") ? ("incomplete" as const) : ("passed" as const),
    checks,
    sent,
    received: sent - lost,
    visibleLossRatio: sent < MIN_PROBES ? undefined : smallestVisibleLoss(sent),
    rttMs: rttUs === undefined ? undefined : Math.round(rttUs) / 1_000,
    exact: rttUs === undefined ? undefined : figures.isExact === true,
    badPaths,
    mtu,
    packetBytes,
    largePacketLossRatio,
    startedAtMs: figures.startedAtMs,
    sourceAddress: figures.sourceAddress,
    trace: trace && {
      atMs: trace.atMs,
      failingPorts: trace.failingPorts,
      lastHop: trace.failing?.hops.at(-1),
      failing: trace.failing && { sourcePort: trace.failing.sourcePort, hops: trace.failing.hops },
      passing: trace.passing && { sourcePort: trace.passing.sourcePort, hops: trace.passing.hops },
      text: traceText(trace, figures.sourceAddress ?? "this node", host.address),
    },
  });
}

function traceText(trace: NonNullable<ScanFigures["trace"]>, from: string, to: string): string {
  const last =
    trace.failing === undefined
      ? "No hop is known. Tracing needs traceroute, and a sidecar traces only one link every ten minutes."
      : lastHopText("this node", trace);
  const lines = [...traceLines(trace), ...(last === undefined ? [] : [last])].map((line) => `  ${line}`);
  return [`Flows from ${from} to ${to} at ${formatIsoTime(trace.atMs)}:`, ...lines]
    .map((one) => printable(one))
    .join("\n");
}

export function scanText({ checks, result, target, trace }: ScanDocument): string {
  const count = (status: CheckResult["status"]): number => checks.filter((check) => check.status === status).length;
  return joinLines(
    checks.map(
      ({ test, status, message }) => `  ${STATUS_MARKS[status].padEnd(6)}${TEST_TITLES[test].padEnd(15)}${message}`,
    ),
    "",
    {
      passed: `All ${checks.length} tests from this node to ${target.node} passed.`,
      failed: `${pluralize(count("failed"), "test")} of ${checks.length} failed.`,
      incomplete: `No test failed, but ${count("not-tested")} of ${checks.length} could not run.`,
    }[result],
    checks.flatMap(({ advice }) => advice?.split("\n") ?? []),
    trace === null ? [] : ["", ...trace.text.split("\n")],
  );
}

/** Explains why the sidecar refused to scan. */
export function scanRefusalText(given: string, report: SidecarReport): string {
  const { at, refusal, node = given } = report;
  const instead = `\`hypercore probe ${quoteForShell(given)}\` measures round trip and loss without a scan.`;
  if (refusal === "scans-off") return `The sidecar at ${at} runs with --probe-scans off. ${instead}`;
  if (refusal === "peer-takes-no-scans")
    return `${node} cannot be scanned: its sidecar runs with --probe-scans off. ${instead}`;
  return clusterNodeRefusalText(report) ?? whySidecarDidNotProbe(given, report);
}

function evaluateScan(host: ProbedHost, figures: ScanFigures): Record<TestName, CheckResult> {
  const { sent, lost, newFlows, answeredNewFlows, blocksNewFlows, newFlowLossRatio } = figures;
  if (lost === sent) return evaluateUnansweredScan(host, figures);
  const reply = passed(replyText(figures));
  const size = packetSizeCheck(host, figures);
  if (blocksNewFlows || answeredNewFlows === 0) {
    const rest = untested("new flows fail");
    const message =
      newFlowLossRatio === undefined
        ? `the existing flow works, but ${answeredNewFlows ? `only ${answeredNewFlows}` : "none"} of ${newFlows} new flows got a reply`
        : KINDS["new-flows"].figuresText({ lossRatio: 0, shareRatio: newFlowLossRatio });
    const flags =
      figures.tcp === "connected" && newFlowLossRatio === undefined
        ? { newTcpPasses: true as const }
        : tcpFlags(figures);
    const flows = blocksNewFlows
      ? failed(message, linkFaultAdvice("new-flows", host, flags))
      : untested(TOO_FEW_PROBES_TEXT);
    const tcp = { ...tcpCheck(host, figures), ...(flows.status === "failed" && { advice: undefined }) };
    return { reply, loss: rest, "new-flows": flows, paths: rest, "large-packets": size, tcp };
  }
  return {
    reply,
    loss: lossCheck(host, figures),
    "new-flows": passed(`${answeredNewFlows} of ${newFlows} new flows get replies`),
    paths: pathsCheck(host, figures),
    "large-packets": size,
    tcp: tcpCheck(host, figures),
  };
}

function replyText({ rttUs, isExact }: ScanFigures): string {
  if (rttUs === undefined) return "replies arrive";
  return isExact ? `round trip ${timeText(rttUs)}` : `round trip at most ${timeText(rttUs)}, including waits for a CPU`;
}

function evaluateUnansweredScan(host: ProbedHost, figures: ScanFigures): Record<TestName, CheckResult> {
  const { sent, tcp } = figures;
  const isUnresponsive = sent >= MIN_UNANSWERED_PROBES;
  const rest = untested(isUnresponsive ? "no probe gets a reply" : TOO_FEW_PROBES_TEXT);
  const message = `none of ${sent} probes got a reply`;
  return {
    reply: isUnresponsive
      ? failed(message, noReplyAdvice(host, tcp))
      : { ...rest, advice: "A bandwidth test or a busy sidecar can prevent a scan. Try again." },
    loss: rest,
    "new-flows": rest,
    paths: rest,
    "large-packets": rest,
    tcp: { ...tcpCheck(host, figures), advice: undefined },
  };
}

function noReplyAdvice(host: ProbedHost, tcp: ScanFigures["tcp"]): string {
  const { node, consulStatus } = host;
  if (tcp === "connected" || tcp === "refused")
    return `${node} is up. Check that its sidecar runs.\n${linkFaultAdvice("probe-port", host)}\n${STATELESS_FIREWALL_HINT}`;
  const status = consulStatus === "" || consulStatus === "alive" ? "" : `Consul reports ${node} as ${consulStatus}. `;
  return `${status}Check that ${node} is up, and that its connection table is not full.\n${linkFaultAdvice("no-answer", host)}`;
}

function lossCheck(host: ProbedHost, { sent, lost, isLossy, badPaths }: ScanFigures): CheckResult {
  // The scan retries the flows that lose, so its share of lost probes exceeds that of the link.
  if (badPaths !== undefined) return failed(`${lost} of ${sent} probes lost, including the retries on bad paths`);
  const message = `${lost} of ${sent} probes lost${lost === 0 ? "" : ` (${percentText(lost / sent)})`}`;
  if (isLossy) return failed(message, linkFaultAdvice("loss", host));
  if (sent < MIN_PROBES) return untested(TOO_FEW_PROBES_TEXT);
  const limit = `This scan can detect a loss of ${percentText(smallestVisibleLoss(sent))} or more`;
  if (lost < MIN_LOSSES_FOR_FAULT || lost / sent < BAD_LINK_LOSS_RATIO) return passed(`${message}. ${limit}`);
  const advice = "The sidecars measure smaller losses over minutes: see `hypercore cluster links`.";
  return { status: "not-tested", message: `${message}, which may be due to chance. ${limit}`, advice };
}

function pathsCheck(host: ProbedHost, { sent, newFlows, answeredNewFlows, badPaths }: ScanFigures): CheckResult {
  if (badPaths !== undefined) {
    const { shareRatio, lossRatio } = badPaths;
    const what = lossRatio > 0.9 ? "fail" : `have ${percentText(lossRatio)} loss`;
    return failed(`${percentText(shareRatio)} of the flows ${what}`, linkFaultAdvice("some-paths", host));
  }
  if (sent < MIN_PROBES) return untested(TOO_FEW_PROBES_TEXT);
  if (answeredNewFlows < MIN_ANSWERED_FLOW_SHARE * newFlows) return untested("too many probes are lost");
  return passed(`none of ${newFlows} flows loses clearly more than the others`);
}

function packetSizeCheck(host: ProbedHost, { mtu, packetBytes, largePacketLossRatio }: ScanFigures): CheckResult {
  if (largePacketLossRatio !== undefined) {
    const message = `${percentText(largePacketLossRatio)} of the packets of ${bytesText(mtu)} are lost`;
    return failed(message, linkFaultAdvice("large-packets", host, { shareRatio: largePacketLossRatio }));
  }
  if (packetBytes === undefined) return untested("too many small probes are lost, or the time ran out");
  if (packetBytes >= mtu) return passed(`${bytesText(packetBytes)} pass`);
  const message = `packets over ${bytesText(packetBytes)} are lost, but the nodes' MTU is ${bytesText(mtu)}`;
  return failed(message, linkFaultAdvice("large-packets", host, { packetBytes }));
}

function tcpFlags({ tcpFailure }: ScanFigures): Partial<LinkIssue> {
  return tcpFailure === undefined ? {} : tcpFailure === "stalled" ? { isStalled: true } : { isRejected: true };
}

function tcpCheck(host: ProbedHost, figures: ScanFigures): CheckResult {
  const { tcp, tcpPort, tcpFailure, sent, lost } = figures;
  if (tcpPort === undefined) return untested(`the sidecar does not know the gossip port of ${host.node}`);
  const port = `Consul's gossip port ${tcpPort}`;
  if (tcp === "connected") return passed(`${port} accepts a connection`);
  // The route to a host that is down also gives an ICMP error.
  if (tcpFailure !== undefined && lost < sent)
    return failed(
      `a connection to ${port} ${tcpFailureText(tcpFailure)}`,
      linkFaultAdvice("tcp", host, tcpFlags(figures)),
    );
  if (tcp === "blocked") return failed(`no connection to ${port}`, linkFaultAdvice("tcp", host));
  if (tcp === "unknown") return untested("the handshakes gave no clear result");
  return failed(
    `${port} refuses the connection`,
    `Check that the Consul agent of ${host.node} runs, and that no firewall rejects its port.`,
  );
}

/**
 * Returns advice that blames the link rather than one node, because a scan from one node cannot tell which of the two
 * is at fault.
 */
function linkFaultAdvice(kind: FindingKind, { node }: ProbedHost, figures: Partial<LinkIssue> = {}): string {
  const ends = { from: { name: "this node", publicKey: "" }, to: { name: node, publicKey: "" } };
  const worst: LinkIssue = {
    kind,
    level: "bad",
    what: KINDS[kind].basicKind,
    lossRatio: 0,
    ...figures,
    signers: [],
    ...ends,
  };
  const advice = adviceText({ kind, level: "bad", scope: "link", nodes: [ends.from.name, node], links: 1, worst });
  return advice.replace("between them", () => `between this node and ${node}`);
}
