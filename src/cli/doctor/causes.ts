/** Names the faults whose cause is a Consul agent or a route of this node, and not the network. */
import {
  AGENT_CAUSES,
  type AgentCauseName,
  agentWords,
  OWN_AGENT_STATES,
} from "../../beacon/diagnosis/causes/agent-causes.js";
import { BOTH_PORTS_TEXT } from "../../beacon/diagnosis/causes/closed-group.js";
import type { FaultLevel, FindingKind } from "../../beacon/diagnosis/kinds.js";
import { bridgeAdvice } from "../../beacon/diagnosis/summary/hops.js";
import { NODE_ID_CURE, ownAgentCure } from "../../sidecar/self/agent-faults/failed-join.js";
import type { Examination } from "./examine.js";
import { isSilence, type TestedMember } from "./findings.js";
import type { MemberFault } from "./member-test.js";
import { capitalize, hostsText } from "../faults/problems.js";

export interface Statement {
  kind: FindingKind;
  level: FaultLevel;
  /** `this-node` is the node that runs the command, and a `peer` includes the path to it. */
  place: "this-node" | "peer";
  nodes: string[];
  fault?: MemberFault;
  /** Present if the cause is not the network. */
  cause?: string;
  text: string;
  proof: string;
  advice: string;
}

/** Returns the cause that makes the member's figures say nothing about the network. */
export function causeOf(
  member: TestedMember,
  { agent, node, bridges, warned = [] }: Examination,
): AgentCauseName | "bridge-route" | undefined {
  const isSilent = isSilence(member.faults[0]);
  // An agent that binds all addresses answers in the member's place. Otherwise two agents can share a host.
  const isOwnPort = node === agent.nodeName && agent.bindAddress === undefined && member.port === agent.gossipPort;
  if (member.isOnThisHost && (isOwnPort || (isSilent && member.address !== agent.address))) return "local-address";
  // A live member with another key is in the middle of a rotation, or of turning encryption on.
  if (member.isFailed && member.hasOtherKey) return "gossip-key";
  if (warned.some((one) => one.node === member.name && one.cause === "gossip-key")) return "gossip-key";
  if (!isSilent) return undefined;
  if (member.tcp === "hung") return "frozen";
  return member.tcp !== "refused" && bridges.some(({ covers }) => covers.includes(member.address))
    ? "bridge-route"
    : undefined;
}

/** `measured` has the statements on the network. A fault there explains the agent's warnings about its UDP probes. */
export function causeStatements(examination: Examination, measured: readonly Statement[]): Statement[] {
  const { node, agent, members, agentState, failedJoin, warned = [] } = examination;
  const ofMembers = members.flatMap((member) => {
    const cause = causeOf(member, examination);
    return cause === undefined || cause === "bridge-route" ? [] : { cause, node: member.name, address: member.address };
  });
  const ofAddress = isMisaddressed(examination) ? [{ cause: "address" as const, node, address: agent.address }] : [];
  const ofWarnings = warned.filter(({ cause, node: name }) => {
    if (cause === "address" || cause === "gossip-key") return false;
    if (name !== node && examination.choice.by === "name" && members.every((one) => one.name !== name)) return false;
    return cause !== "udp-gossip" || !measured.some(({ nodes }) => nodes.includes(name) || nodes.includes(node));
  });
  const statements = [...ofAddress, ...ofMembers, ...ofWarnings].map((fault): Statement => {
    const { cause } = fault;
    const { text, proof, cure: advice } = agentWords({ ...fault, witness: node });
    const place = fault.node === node ? "this-node" : "peer";
    return { kind: AGENT_CAUSES[cause].kind, level: "bad", place, nodes: [fault.node], cause, text, proof, advice };
  });
  const own = { level: "bad" as const, place: "this-node" as const, nodes: [node] };
  for (const { name, covers } of examination.bridges) {
    const peers = members.filter((one) => covers.includes(one.address) && causeOf(one, examination) === "bridge-route");
    if (peers.length === 0) continue;
    statements.unshift({
      ...own,
      kind: "no-answer",
      cause: "bridge-route",
      text: `This node, ${node}, routes ${hostsText(peers.map((peer) => ({ node: peer.name })))} to its bridge ${name}.`,
      proof: `Nothing on that bridge answers at ${peers[0]?.address}.`,
      advice: bridgeAdvice(name),
    });
  }
  if (failedJoin?.reason === "node-id") {
    const text = `${agent.nodeName} has the same Consul node ID as ${failedJoin.twin}.`;
    const proof = "Its agent reports the conflict when it tries to join.";
    return [
      { ...own, kind: "not-publishing", cause: "node-id", text, proof, advice: capitalize(NODE_ID_CURE) },
      ...statements,
    ];
  }
  if (agentState === undefined) return statements;
  const [{ text }, advice] = [OWN_AGENT_STATES[agentState], ownAgentCure(agentState, failedJoin)];
  return [{ ...own, kind: "not-publishing", cause: agentState, text, proof: "", advice }, ...statements];
}

/** Returns the other clients if the servers answer and none of them does. One that Consul calls alive shows that they run. */
export function unreachedClients({ agent, choice }: Examination, members: readonly TestedMember[]): TestedMember[] {
  const isSilent = ({ faults, tcp }: TestedMember): boolean => isSilence(faults[0]) && tcp !== "refused";
  const clients = members.filter(({ isServer }) => !isServer);
  const reachesServer = members.some(({ isServer, faults }) => isServer && !isSilence(faults[0]));
  const areAllSilent = clients.length > 1 && clients.every(isSilent) && clients.some(({ isFailed }) => !isFailed);
  return !agent.isServer && choice.by !== "name" && reachesServer && areAllSilent ? clients : [];
}

export function unreachedClientsStatement(clients: readonly TestedMember[], { node }: Examination): Statement {
  return {
    kind: "no-answer",
    level: "bad",
    place: "this-node",
    nodes: [node],
    text: `This node, ${node}, reaches Consul's servers, but no other client.`,
    proof: `None of the ${clients.length} clients answers.`,
    advice: `In the firewall or security group between the clients, open ${BOTH_PORTS_TEXT}.`,
  };
}

export function isMisaddressed({ isInboundBlocked, sendsFromOtherAddress, warned = [] }: Examination): boolean {
  return (isInboundBlocked === true && sendsFromOtherAddress) || warned.some(({ cause }) => cause === "address");
}
