/** Joins what is known about the nodes' Consul agents with the findings on the network. Pure. */
import { groupBy } from "../../group-by.js";
import { isTrusted, type NodeView } from "../../trust/node-view.js";
import { AGENT_CAUSE_NAMES, AGENT_CAUSES, type AgentHint } from "../causes/agent-causes.js";
import type { Finding } from "../findings.js";
import { MIN_NODES_FOR_CLUSTER } from "./servers.js";

/** The map has the first of AGENT_CAUSE_NAMES that applies to each node. */
export type AgentHints = ReadonlyMap<string, { hint: AgentHint; sinceMs?: number }>;

export function agentHintsOf(nodes: readonly NodeView[]): AgentHints {
  const local = nodes.filter(({ trust }) => trust !== "federated");
  const viewOf = (node: string) => local.find(({ name }) => name === node);
  const signed = local.flatMap(({ name: witness, trust, state }) =>
    ((isTrusted(trust) && state?.record.agentFaults) || []).flatMap(({ cause: given, node, address, sinceMs }) => {
      const cause = AGENT_CAUSE_NAMES.find((name) => name === given);
      const view = viewOf(node);
      if (cause === undefined || view === undefined || view.fault?.isMaintenance || view.fault?.what === "removed")
        return [];
      if (AGENT_CAUSES[cause].signedBy !== (node === witness ? "itself" : "peer")) return [];
      // No signer can explain away that another node is down, and the last word of a dead one does not count.
      if (node !== witness && (view.alive === false || viewOf(witness)?.alive === false)) return [];
      return { sinceMs, hint: { type: "agent" as const, cause, node, address, witness } };
    }),
  );
  const seen = local.flatMap(({ name: node, address, fault }): { hint: AgentHint }[] => {
    if (fault?.agentCause !== undefined)
      return [{ hint: { type: "agent", cause: fault.agentCause, node, address, witness: "the sender" } }];
    if (fault?.what !== "node-down" || /^127\.|^::1$/.test(address)) return [];
    const [heir, another] = local.filter((other) => other.address === address && other.name !== node);
    return heir?.alive && !another
      ? [{ hint: { type: "agent", cause: "replaced", node, address, witness: heir.name } }]
      : [];
  });
  const rank = ({ hint }: { hint: AgentHint }): number => AGENT_CAUSE_NAMES.indexOf(hint.cause);
  const sorted = [...signed, ...seen].sort((a, b) => rank(a) - rank(b));
  return new Map(groupBy(sorted, ({ hint }) => hint.node).map(([first]) => [first.hint.node, first]));
}

/** Adds the hint that explains a node's finding. The kind and the level stay. */
export function withAgentHint(finding: Finding, hints: AgentHints): Finding {
  const { hint } = (finding.scope === "host" && hints.get(finding.nodes[0] ?? "")) || {};
  return hint !== undefined && AGENT_CAUSES[hint.cause].explains.includes(finding.kind)
    ? { ...finding, hint }
    : finding;
}

/** Adds the hints, and leaves out the findings on links that a wrong address of one end explains. */
export function withAgentHints(findings: readonly Finding[], hints: AgentHints): Finding[] {
  const hinted = findings.map((finding) => withAgentHint(finding, hints));
  const shown = hinted.flatMap(({ hint }) => (hint?.type === "agent" ? hint : []));
  return hinted.filter((finding) => !shown.some((hint) => explainsLink(hint, finding)));
}

function explainsLink({ cause, node }: AgentHint, { scope, nodes, kind }: Finding): boolean {
  return cause === "address" && scope === "link" && nodes.includes(node) && AGENT_CAUSES[cause].explains.includes(kind);
}

/** Returns a finding for each faulty agent, unless its node is lost, or a fault of the network can cause its warnings. */
export function agentFindings(
  hints: AgentHints,
  others: readonly Finding[],
  lost: readonly { node: string }[],
): Finding[] {
  const findings = [...hints].flatMap(([node, { hint, ...since }]): Finding[] => {
    const { kind, onlyExplains, explains } = AGENT_CAUSES[hint.cause];
    const isCovered = others.some(
      (other) =>
        (other.scope === "cluster" || (other.scope !== "link" && other.nodes.includes(node))) &&
        (explains.includes(other.kind) || ["loss", "some-paths", "no-answer", "flapping"].includes(other.kind)),
    );
    if (onlyExplains || isCovered || lost.some((host) => host.node === node)) return [];
    const links = others.filter((other) => explainsLink(hint, other)).length;
    // With dead links it is the same fault as in the moments in which Consul calls the node failed.
    const rank = links > 0 ? ({ kind: "no-answer", level: "bad" } as const) : ({ kind, level: "degraded" } as const);
    return [{ scope: "host", nodes: [node], links, hint, ...rank, ...since }];
  });
  const ofUdp = findings.filter(({ hint }) => hint?.type === "agent" && hint.cause === "udp-gossip");
  if (ofUdp[0] === undefined || ofUdp.length < MIN_NODES_FOR_CLUSTER) return findings;
  return [{ ...ofUdp[0], scope: "cluster", nodes: [] }, ...findings.filter((one) => !ofUdp.includes(one))];
}
