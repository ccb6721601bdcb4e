/** Takes from the cluster's verdict the faults that incidents are made of. Pure. */
import type { Finding } from "../diagnosis/findings.js";
import { isInterruption, type PastFault } from "../diagnosis/history/past.js";
import type { UnresponsiveHost } from "../diagnosis/summary/members.js";
import type { ClusterHealth } from "../diagnosis/verdict.js";
import { omitUndefined } from "../omit-undefined.js";
import type { Silence } from "../silence.js";
import type { Incident, NodeCondition } from "./incident.js";

export type Fault = Pick<Incident, "finding" | "condition" | "silence">;
export type EndedFault = Fault & Required<Pick<Incident, "sinceMs" | "untilMs">> & Pick<Incident, "isCutShort">;

/** Returns the faults that last: the unresponsive nodes, the findings with the worst first, and the silenced ones. */
export function presentFaultsOf(verdict: Pick<ClusterHealth, "missed" | "findings" | "silenced">): Fault[] {
  const { missed, findings, silenced } = verdict;
  const lost = new Set(missed.map(({ node }) => node));
  return [
    ...missed.map((host) => faultOfLostNode(host, findings)),
    ...findings
      .filter(({ scope, nodes }) => scope !== "host" || !lost.has(nodes[0] ?? ""))
      .map((finding) => ({ finding })),
    ...silenced.map(({ silence, lost: node, ...finding }) => ({
      silence: silenceOf(silence),
      ...(node === undefined ? { finding } : faultOfLostNode(node)),
    })),
  ];
}

/** Returns the faults that ended in the last day, oldest first. A single short interruption is no incident. */
export function endedFaultsOf({ past, pastDegraded }: Pick<ClusterHealth, "past" | "pastDegraded">): EndedFault[] {
  return [...past, ...pastDegraded.filter((one) => !isInterruption(one))]
    .map(endedFaultOf)
    .sort((a, b) => a.sinceMs - b.sinceMs);
}

export function endedFaultOf(past: PastFault): EndedFault {
  const { scope, nodes, sides, node: _, links, from, to, sinceMs, untilMs, isCutShort, ...figures } = past;
  const { kind, level, shareRatio } = figures;
  const worst = { from: { name: from, publicKey: "" }, to: { name: to, publicKey: "" }, signers: [], ...figures };
  const finding = omitUndefined({ kind, level, scope, nodes, sides, links, worst, shareRatio });
  return omitUndefined({ finding, sinceMs, untilMs, isCutShort });
}

function faultOfLostNode(host: UnresponsiveHost, findings: readonly Finding[] = []): Fault {
  const { node, cause, witnesses: links, silentSinceMs, sinceMs } = host;
  const { traces } = findings.find(({ scope, nodes }) => scope === "host" && nodes[0] === node) ?? {};
  if (cause !== undefined) return { finding: { ...cause, ...omitUndefined({ traces }) } };
  const details = omitUndefined({ sinceMs: silentSinceMs ?? sinceMs, traces });
  const finding: Finding = { kind: "no-answer", scope: "host", level: "bad", nodes: [node], links, ...details };
  return { finding, condition: conditionOf(host) };
}

export function conditionOf({ what, isDown, isCutOff, agentAnswers }: UnresponsiveHost): NodeCondition {
  if (agentAnswers === true) return "gossip-lost";
  if (isCutOff === true) return "cut-off";
  return what === "agent-down" || what === "sidecar-down" ? what : isDown ? "down" : "silent";
}

function silenceOf({ id, mode, reason, untilMs }: Silence): NonNullable<Incident["silence"]> {
  return omitUndefined({ id, mode, reason, untilMs });
}
