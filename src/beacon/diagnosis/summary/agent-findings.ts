/** Joins what is known about the nodes' Consul agents with the findings on the network. Pure. */
import { groupBy } from "../../../base/group-by.js";
import { isTrusted, type NodeView } from "../../trust/node-view.js";
import { AGENT_CAUSE_NAMES, AGENT_CAUSES, type AgentCauseName, type AgentHint } from "../causes/agent-causes.js";
import type { Finding } from "../findings.js";
import type { FindingKind } from "../kinds.js";
import { MIN_NODES_FOR_CLUSTER } from "./servers.js";

interface DatedHint {
  hint: AgentHint;
  sinceMs?: number;
}

/** The first of AGENT_CAUSE_NAMES that applies to each node. */
export type AgentHints = ReadonlyMap<string, DatedHint>;

/** These faults drop an agent's own packets too, so it warns although its settings are right. */
export const KINDS_THAT_DROP_PACKETS: readonly FindingKind[] = ["loss", "some-paths", "no-answer", "flapping"];
const LOOPBACK_ADDRESS = /^127\.|^::1$/;

export function agentHintsOf(nodes: readonly NodeView[]): AgentHints {
  const local = nodes.filter(({ trust }) => trust !== "federated");
  const hints = [
    ...local.flatMap((signer) => hintsSignedBy(signer, local)),
    ...local.flatMap((view) => hintFoundByReader(view, local) ?? []),
  ];
  const priority = ({ hint }: DatedHint): number => AGENT_CAUSE_NAMES.indexOf(hint.cause);
  hints.sort((a, b) => priority(a) - priority(b));
  return new Map(groupBy(hints, ({ hint }) => hint.node).map(([first]) => [first.hint.node, first]));
}

function hintsSignedBy(signer: NodeView, nodes: readonly NodeView[]): DatedHint[] {
  if (!isTrusted(signer.trust)) return [];
  return (signer.state?.record.agentFaults ?? []).flatMap(({ cause: signedCause, node, address, sinceMs }) => {
    const cause = AGENT_CAUSE_NAMES.find((name) => name === signedCause);
    const subject = nodes.find(({ name }) => name === node);
    if (cause === undefined || subject === undefined) return [];
    if (isOutOfService(subject) || !mayReport(signer, cause, subject)) return [];
    return { sinceMs, hint: { type: "agent", cause, node, address, witness: signer.name } };
  });
}

function isOutOfService({ fault }: NodeView): boolean {
  return fault?.isMaintenance === true || fault?.what === "removed";
}

function mayReport(signer: NodeView, cause: AgentCauseName, subject: NodeView): boolean {
  const { signedBy } = AGENT_CAUSES[cause];
  if (signer.name === subject.name) return signedBy === "itself";
  // Both nodes must be up. A peer's report must not hide that a node is down, and a dead peer's report is out of date.
  return signedBy === "peer" && subject.alive !== false && signer.alive !== false;
}

/** Returns the cause that the reader's test of the gossip port, or Consul's catalog, shows. */
function hintFoundByReader(view: NodeView, nodes: readonly NodeView[]): DatedHint | undefined {
  const { name: node, address, fault } = view;
  if (fault?.agentCause !== undefined)
    return { hint: { type: "agent", cause: fault.agentCause, node, address, witness: "the sender" } };
  const replacement = fault?.what === "node-down" ? replacementOf(view, nodes) : undefined;
  return replacement && { hint: { type: "agent", cause: "replaced", node, address, witness: replacement.name } };
}

/** Returns the live node that has taken over the address. Agents on one host, or behind one NAT, only share it. */
function replacementOf({ name, address }: NodeView, nodes: readonly NodeView[]): NodeView | undefined {
  if (LOOPBACK_ADDRESS.test(address)) return undefined;
  const others = nodes.filter((other) => other.address === address && other.name !== name);
  return others.length === 1 ? others.find(({ alive }) => alive) : undefined;
}

/** Adds the hint that explains a node's finding. The kind and the level stay. */
export function withAgentHint(finding: Finding, hints: AgentHints): Finding {
  if (finding.scope !== "host") return finding;
  const hint = hints.get(finding.nodes[0] ?? "")?.hint;
  return hint !== undefined && explainsKind(hint, finding.kind) ? { ...finding, hint } : finding;
}

/** Adds the hints, and leaves out the findings on links that a wrong address of one end explains. */
export function withAgentHints(findings: readonly Finding[], hints: AgentHints): Finding[] {
  const hinted = findings.map((finding) => withAgentHint(finding, hints));
  const shown = hinted.flatMap(({ hint }) => (hint?.type === "agent" ? hint : []));
  return hinted.filter((finding) => !shown.some((hint) => explainsLink(hint, finding)));
}

function explainsKind({ cause }: AgentHint, kind: FindingKind): boolean {
  return AGENT_CAUSES[cause].explains.includes(kind);
}

function explainsLink(hint: AgentHint, { scope, nodes, kind }: Finding): boolean {
  return hint.cause === "address" && scope === "link" && nodes.includes(hint.node) && explainsKind(hint, kind);
}

/** Returns a finding for each faulty agent, unless its node is lost, or a fault of the network can cause its warnings. */
export function agentFindings(
  hints: AgentHints,
  others: readonly Finding[],
  lost: readonly { node: string }[],
): Finding[] {
  const needsOwnFinding = ({ hint }: DatedHint): boolean =>
    !AGENT_CAUSES[hint.cause].onlyExplains &&
    !lost.some(({ node }) => node === hint.node) &&
    !others.some((other) => accountsForWarnings(other, hint));
  return joinUdpFindings([...hints.values()].filter(needsOwnFinding).map((dated) => findingOf(dated, others)));
}

function accountsForWarnings({ scope, nodes, kind }: Finding, hint: AgentHint): boolean {
  const coversNode = scope === "cluster" || (scope !== "link" && nodes.includes(hint.node));
  return coversNode && (explainsKind(hint, kind) || KINDS_THAT_DROP_PACKETS.includes(kind));
}

function findingOf(dated: DatedHint, others: readonly Finding[]): Finding {
  const { hint } = dated;
  const links = others.filter((other) => explainsLink(hint, other)).length;
  const finding = { scope: "host" as const, nodes: [hint.node], links, ...dated };
  // Consul reports a node with dead links as failed on and off. So this finding gets the kind and the level of a failed
  // node, and both count as one fault.
  if (links > 0) return { kind: "no-answer", level: "bad", ...finding };
  return { kind: AGENT_CAUSES[hint.cause].kind, level: "degraded", ...finding };
}

/** If gossip over UDP fails at many nodes, the cause is a firewall rule that they share. */
function joinUdpFindings(findings: Finding[]): Finding[] {
  const ofUdp = findings.filter(({ hint }) => hint?.type === "agent" && hint.cause === "udp-gossip");
  if (ofUdp[0] === undefined || ofUdp.length < MIN_NODES_FOR_CLUSTER) return findings;
  return [{ ...ofUdp[0], scope: "cluster", nodes: [] }, ...findings.filter((one) => !ofUdp.includes(one))];
}
