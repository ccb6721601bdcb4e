/** Explains why a probe run measured nothing, as far as this host and its sidecar can tell, and what to do. */
import type { ProbedHost } from "../../api/messages/message-codecs.js";
import type { PingResult } from "../../sidecar/probe/thread/ping.js";
import { ON_DEMAND_LIMITS } from "../../sidecar/probe/probe-settings.js";
import { printable } from "../terminal/printable.js";
import { pluralize } from "../terminal/format-values.js";
import { quoteForShell } from "../../base/text/shell-word.js";

export interface ProbedTarget {
  /** Holds the host as the user typed it. */
  host: string;
  /** Holds the resolved IP address. */
  address: string;
  port: number;
  authenticated: boolean;
  /** The size is that of the UDP payload. */
  sizeBytes: number;
  /** The Consul node name and the address of the sending sidecar are set only if the target is a cluster node. */
  node?: string;
  sidecar?: string;
}

/** Holds what the local sidecar reported about the target, or why it did not send the probes. */
export interface SidecarReport extends Partial<ProbedHost> {
  /** Holds the sidecar's address as HOST:PORT. */
  at: string;
  /** Holds the refusal code from proto/ibrl.proto. It is absent if the sidecar sent the probes or was unreachable. */
  refusal?: string;
  /** Says why the call to the sidecar failed, and what to do. */
  failure?: string;
}

export interface ProbeFindings extends Omit<PingResult, "refused"> {
  refused: Readonly<Record<string, number>>;
  /** The report is absent if no sidecar was asked. */
  sidecarReport?: SidecarReport;
  /** Says whether minimum-size probes got a reply after the large ones got none. It is absent if not tested. */
  smallProbesPass?: boolean;
}

export const STATELESS_FIREWALL_HINT =
  "A stateless firewall must also allow the replies, which go to random ports unless you set --probe-source-ports.";

export interface ProbeProblem {
  code: "port-unreachable" | "unreachable" | "not-permitted" | "bad-hmac" | "no-stamp" | "no-answer" | "none-finished";
  message: string;
}

/** Returns true if any reply arrived, even a late one. */
export function wasAnswered({ summary }: Pick<ProbeFindings, "summary">): boolean {
  return summary.received + summary.late > 0;
}

/** Diagnoses a run without replies. Returns undefined if any probe got a reply. */
export function diagnoseUnansweredRun(target: ProbedTarget, findings: ProbeFindings): ProbeProblem | undefined {
  if (wasAnswered(findings)) return undefined;
  const { address, port } = target;
  const { summary, refused, unreachable, sidecarReport } = findings;
  const { "bad-hmac": badHmac = 0, ...others } = refused;
  const reasons = Object.entries(others).flatMap(([reason, count]) => (count > 0 ? [`${reason} ${count}`] : []));
  if (badHmac > 0)
    return {
      code: "bad-hmac",
      message:
        `${pluralize(badHmac, "answer")} had no HMAC, or an HMAC made with a different key. ` +
        "Use the reflector's key with --key-file. Without it, probes are unauthenticated.",
    };
  if (reasons.length > 0)
    return {
      code: "no-stamp",
      message: `The answers are not STAMP answers to these probes (${reasons.join(", ")}). Another program uses this port.`,
    };
  if (findings.smallProbesPass === true) {
    const packetBytes = target.sizeBytes + (address.includes(":") ? 48 : 28);
    const scan =
      target.node === undefined
        ? ""
        : `\n\`hypercore probe ${quoteForShell(printable(target.node))} --scan\` finds the largest size that gets through.`;
    return {
      code: "no-answer",
      message:
        `Small probes get through, but these do not (IP packets of ${packetBytes} bytes). ` +
        `Check the MTU of the tunnels and switch ports on the path.${scan}`,
    };
  }
  const isClosed = unreachable === "ECONNREFUSED";
  const clusterReason = sidecarReport && clusterNodeNoReplyText(target, findings, sidecarReport);
  if (clusterReason !== undefined) return { code: isClosed ? "port-unreachable" : "no-answer", message: clusterReason };
  const outside = sidecarReport === undefined ? "" : `${whySidecarDidNotProbe(target.host, sidecarReport)}\n`;
  if (isClosed)
    return {
      code: "port-unreachable",
      message:
        `${outside}No program uses UDP port ${port} on ${address}. ` +
        "Start the reflector, or give its port as HOST:PORT. The default port of a sidecar is 8862, of other STAMP reflectors 862.",
    };
  if (unreachable === "EPERM" || unreachable === "EACCES")
    return {
      code: "not-permitted",
      message: `This host does not allow sending the probes (${unreachable}). Check its firewall.`,
    };
  if (unreachable !== undefined)
    return {
      code: "unreachable",
      message: `${outside}Cannot reach ${address} (${unreachable}). Check the address and this host's routes.`,
    };
  if (summary.sent === 0)
    return { code: "none-finished", message: "The command ended before the first probe was answered or timed out." };
  const mode = target.authenticated
    ? "A reflector with another key, or without a key, does not answer."
    : "A reflector in authenticated mode answers only if you use its key (--key-file).";
  return {
    code: "no-answer",
    message: `${outside}${mode} Otherwise the host is down, or a firewall blocks UDP port ${port}.`,
  };
}

/** Explains why the sidecar refuses to probe a cluster node. Returns undefined for other kinds of refusal. */
export function clusterNodeRefusalText({
  at,
  refusal,
  node: name = "",
  consulStatus = "",
}: SidecarReport): string | undefined {
  const node = printable(name);
  if (refusal === "itself") return `${node} is the node that sends the probes. Name another one.`;
  if (refusal === "busy")
    return `The sidecar at ${at} is busy sending probes for another user. Try again when that has finished.`;
  if (node === "" || (refusal !== "no-sidecar" && refusal !== "not-trusted")) return undefined;
  if (isDown(consulStatus)) return `${consulStatusText(node, consulStatus)} Check if the node is up.`;
  if (refusal === "no-sidecar")
    return `No sidecar runs on ${node}. Run \`hypercore install\` again, or start one there with \`hypercore sidecar\`.`;
  return `The sidecar at ${at} cannot use the record of ${node}. \`hypercore cluster list --node ${quoteForShell(node)}\` says why.`;
}

/** Explains why a cluster node did not reply. Returns undefined if the sidecar's report adds nothing. */
function clusterNodeNoReplyText(
  { port, address }: ProbedTarget,
  { summary, unreachable }: ProbeFindings,
  report: SidecarReport,
): string | undefined {
  if (report.refusal !== undefined) return clusterNodeRefusalText(report);
  const { node: name = "", consulStatus = "" } = report;
  const node = printable(name);
  if (node === "" || (summary.sent === 0 && unreachable === undefined)) return undefined;
  if (isDown(consulStatus)) return `${consulStatusText(node, consulStatus)} Check if the node is up.`;
  if (unreachable === "ECONNREFUSED")
    return `No program uses UDP port ${port} on ${node} (${address}). Start the sidecar there.`;
  if (unreachable !== undefined) return undefined;
  return (
    `Consul does not report ${node} as down. ` +
    `Its sidecar has stopped, or a firewall blocks UDP port ${port}.\n${STATELESS_FIREWALL_HINT}`
  );
}

const isDown = (consulStatus: string): boolean => consulStatus !== "" && consulStatus !== "alive";
const consulStatusText = (node: string, consulStatus: string): string =>
  printable(`Consul reports ${node} as ${consulStatus}.`);

/** Explains why the sidecar sent no probes: the call failed, it is not ready, or it does not know this host or port. */
export function whySidecarDidNotProbe(
  host: string,
  { at, failure, refusal, node = "", port = 0 }: SidecarReport,
): string {
  if (failure !== undefined) return `Only a sidecar can measure nodes of its cluster: ${failure}`;
  if (refusal === "other-port" && port !== 0)
    return `The sidecar of ${printable(node)} answers probes at port ${port}.`;
  if (refusal === "not-ready")
    return `The sidecar at ${at} does not send probes: it has not joined the cluster yet, or its probing is off.`;
  if (refusal === "unknown-host")
    return `${printable(host)} is not a node of this cluster. \`hypercore cluster list\` shows all.`;
  return `The sidecar at ${at} did not send the probes: ${printable(refusal ?? "it gave no reason")}.`;
}

/** Returns the notes printed before the first probe, which say why a cluster node may not reply at once. */
export function notesBeforeProbing({ node, consulStatus, isKnown }: ProbedHost): string[] {
  if (isDown(consulStatus)) return [consulStatusText(node, consulStatus)];
  return isKnown
    ? []
    : [printable(`${node} did not answer this sidecar before. The first answer can take some seconds.`)];
}

/** Returns the error message for options that exceed the sidecar's limits for probing a cluster node. */
export function overLimitsText(host: string): string {
  const { count, intervalMs, sizeBytes } = ON_DEMAND_LIMITS;
  const limits = `-c ${count.max} or fewer, -i ${intervalMs.min}ms or longer, and --size ${sizeBytes.min} or more`;
  return `${printable(host)} is a node of the cluster: use ${limits}`;
}
