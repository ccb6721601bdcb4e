/**
 * Declares the faults of a Consul agent that look like faults of the network, with their words. Each is a hint on a kind
 * of kinds.ts, because release 0.4 ignores an unknown hint, but discards an incident of an unknown kind. Pure.
 */
import type { FindingKind } from "../kinds.js";

export const AGENT_CAUSE_NAMES = [
  "frozen",
  "local-address",
  "address",
  "gossip-key",
  "certificate",
  "disk-full",
  "raft",
  "udp-gossip",
  "replaced",
] as const;
export type AgentCauseName = (typeof AGENT_CAUSE_NAMES)[number];

/** The agent on `node` advertises `address`. The evidence comes from the node `witness`. */
export interface AgentHint {
  type: "agent";
  cause: AgentCauseName;
  node: string;
  address: string;
  witness: string;
}

interface AgentCause {
  /** A finding that only this cause raises has this kind. */
  kind: FindingKind;
  /**
   * A reader accepts the cause only from this signer. Without one, the reader must find the cause itself. One peer can
   * lie, so a cause that a peer signs must never make a node bad.
   */
  signedBy?: "itself" | "peer";
  /** If this is true, the cause only explains findings, and a sidecar raises none for it. */
  onlyExplains?: true;
  /** The cause explains a finding of these kinds on its node. */
  explains: readonly FindingKind[];
  /** In the following texts, `NODE`, `ADDRESS` and `WITNESS` are replaced. `past` is a clause. */
  text: string;
  past: string;
  proof: string;
  cure: string;
}

const UNREACHED = ["no-answer", "probe-port", "flapping", "consul-port", "tcp"] as const;
const SET_ADDRESS = "set advertise_addr of NODE to an address that the other nodes reach, and restart its agent";

export const AGENT_CAUSES: Readonly<Record<AgentCauseName, AgentCause>> = {
  "local-address": {
    kind: "no-answer",
    onlyExplains: true,
    explains: UNREACHED,
    text: "NODE advertises ADDRESS, which is a local address on other nodes.",
    past: "NODE advertised the wrong address ADDRESS",
    proof: "Packets to it never leave WITNESS, as with the address of Docker's bridge.",
    cure: `Unless both agents share a host, ${SET_ADDRESS}.`,
  },
  address: {
    signedBy: "itself",
    kind: "consul-port",
    explains: UNREACHED,
    text: "NODE advertises ADDRESS, and gets no gossip there.",
    past: "NODE got no gossip at ADDRESS",
    proof: "It reaches its peers, but from another address.",
    cure:
      `If that address is wrong, ${SET_ADDRESS}. If it is right, as behind NAT, forward the gossip port for UDP and TCP. ` +
      "`ip route get ADDRESS` on another node shows where it leads.",
  },
  "gossip-key": {
    signedBy: "peer",
    kind: "consul-port",
    onlyExplains: true,
    explains: ["no-answer"],
    text: "The Consul agent on NODE has another gossip key.",
    past: "The Consul agent on NODE had another gossip key",
    proof: "WITNESS gets its messages, but they do not match the cluster's encryption.",
    cure: "Stop that agent, set `encrypt` as on the others, delete serf/local.keyring in its data directory, and start it.",
  },
  certificate: {
    signedBy: "peer",
    kind: "not-publishing",
    explains: ["not-publishing"],
    text: "Consul's servers reject the certificate of NODE.",
    past: "Consul's servers rejected the certificate of NODE",
    proof: "Its connections reach the RPC port of WITNESS.",
    cure: "Renew the agent's certificate on NODE. `openssl verify -CAfile CA_FILE CERT_FILE` says what is wrong with it.",
  },
  "disk-full": {
    signedBy: "itself",
    kind: "not-publishing",
    explains: ["not-publishing"],
    text: "The disk of the Consul server NODE is full.",
    past: "The disk of the Consul server NODE was full",
    proof: "Its agent cannot store Raft's log, and Consul accepts no writes if most servers cannot.",
    cure: "Stop no other server. Free some space for the data directory of NODE, but delete nothing in it.",
  },
  raft: {
    signedBy: "peer",
    kind: "not-publishing",
    explains: ["not-publishing"],
    text: "Raft does not reach the Consul server NODE.",
    past: "Raft did not reach the Consul server NODE",
    proof: "It is alive in gossip, but the leader WITNESS cannot replicate to it.",
    cure:
      "Stop no other server. Open the RPC port of NODE (TCP 8300 by default) to all servers, or look at its " +
      "certificate and its disk. `hypercore doctor` on WITNESS shows whether the port is open.",
  },
  "udp-gossip": {
    signedBy: "itself",
    kind: "consul-port",
    explains: [],
    text: "Consul's gossip over UDP fails at NODE.",
    past: "Consul's gossip over UDP failed at NODE",
    proof: "The agent on WITNESS warns that these probes pass only over TCP.",
    cure:
      "Allow UDP from and to the gossip port (8301 by default) of NODE. If the agent runs in a container, " +
      "publish that port for UDP too, and look for stale entries in `conntrack -L -p udp`.",
  },
  frozen: {
    kind: "no-answer",
    onlyExplains: true,
    explains: ["no-answer"],
    text: "The Consul agent on NODE runs, but does not respond.",
    past: "The Consul agent on NODE did not respond",
    proof: "The kernel still accepts connections to its gossip port.",
    cure: "Look at the processor, memory and disk of NODE, and whether the agent was paused.",
  },
  replaced: {
    kind: "no-answer",
    onlyExplains: true,
    explains: ["no-answer"],
    text: "NODE is down, and WITNESS has its address now.",
    past: "NODE was down",
    proof: "Both have ADDRESS in Consul.",
    cure: "If NODE is gone for good, run `hypercore cluster retire NODE`.",
  },
};

/** `subject` can name several nodes with the same cause. */
export function agentWords({ cause, node, address, witness }: Omit<AgentHint, "type">, subject = node) {
  const values: Record<string, string> = { NODE: subject, ADDRESS: address, WITNESS: witness };
  const fill = (words: string): string => words.replace(/NODE|ADDRESS|WITNESS/g, (name) => values[name] ?? name);
  const { text, past, proof, cure } = AGENT_CAUSES[cause];
  return { text: fill(text), past: fill(past), proof: fill(proof), cure: fill(cure) };
}

const JOIN_CURE =
  "Look at its retry_join, its gossip key (`encrypt`), and whether the servers run and their gossip port is open. " +
  "The agent's log says which: with another key, it cannot decrypt.";

/** A node in one of these states cannot read or tell the cluster, so it says only what is true of itself. */
export const OWN_AGENT_STATES = {
  "not-joined": { text: "This node's Consul agent has not joined a cluster.", cure: JOIN_CURE },
  "no-servers": { text: "This node's Consul agent has not joined, or has lost all servers.", cure: JOIN_CURE },
  "calls-fail": {
    text: "This node's Consul agent reaches the servers' port, but its calls fail.",
    cure:
      "Look at the certificates and TLS settings of this agent and of the servers, then at their connection limits. " +
      "`consul monitor` on a server shows the reason.",
  },
  "no-leader": {
    text: "This node's Consul server sees no leader.",
    cure:
      "Run `consul operator raft list-peers` on another server. If that has a leader, look at the way from there to " +
      "this server's RPC port (TCP 8300 by default), and at the certificates. If not, too few servers reach each other.",
  },
  frozen: {
    text: "This node's Consul agent runs, but does not respond.",
    cure: "Look at this node's processor, memory and disk, and whether the agent was paused.",
  },
};
export type OwnAgentState = keyof typeof OWN_AGENT_STATES;

/** Returns the sentence with which an outage's `detail` begins, if the sidecar knows the state of its agent. */
export function ownAgentText({ detail = "" }: { detail?: string }): string | undefined {
  return Object.values(OWN_AGENT_STATES).find(({ text }) => detail.startsWith(text))?.text;
}

/** Returns true if the outage is this node's own. A server without a leader cannot know that. */
export function isOwnAgentFaulty(outage: { detail?: string }): boolean {
  return ![undefined, OWN_AGENT_STATES["no-leader"].text].includes(ownAgentText(outage));
}
