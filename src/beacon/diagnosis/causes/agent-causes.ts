/**
 * Declares the faults of a Consul agent that look like faults of the network, with their words. Each is a hint on a kind
 * of kinds.ts, because an older reader ignores an unknown hint, but discards an incident of an unknown kind. Pure.
 */
import type { FindingKind } from "../kinds.js";

export const AGENT_CAUSE_NAMES = [
  "frozen",
  "gossip-stopped",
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
const SET_ADDRESS = "set advertise_addr on NODE to an address that the other nodes can reach, and restart its agent";

export const AGENT_CAUSES: Readonly<Record<AgentCauseName, AgentCause>> = {
  "local-address": {
    kind: "no-answer",
    onlyExplains: true,
    explains: UNREACHED,
    text: "NODE advertises ADDRESS, which is a local address on other nodes.",
    past: "NODE advertised the wrong address ADDRESS",
    proof: "Packets to that address never leave WITNESS. This is typical of a Docker bridge address.",
    cure: `Unless both agents share a host, ${SET_ADDRESS}.`,
  },
  address: {
    signedBy: "itself",
    kind: "consul-port",
    explains: UNREACHED,
    text: "NODE advertises ADDRESS, but receives no gossip at that address.",
    past: "NODE received no gossip at ADDRESS",
    proof: "The node reaches its peers, but its packets come from a different address.",
    cure:
      `If that address is wrong, ${SET_ADDRESS}. If it is correct (behind NAT, for example), forward the gossip port for UDP and TCP. ` +
      "`ip route get ADDRESS` on another node shows the route.",
  },
  "gossip-stopped": {
    signedBy: "itself",
    kind: "consul-port",
    explains: UNREACHED,
    text: "The Consul agent on NODE has stopped its gossip.",
    past: "The Consul agent on NODE had stopped its gossip",
    proof:
      "It runs, but has closed its gossip port, as an agent does if the cluster knows its name at another address.",
    cure: "Restart Consul on NODE, whose address has probably changed. If that does not help, look for a second host with this name.",
  },
  "gossip-key": {
    signedBy: "peer",
    kind: "consul-port",
    onlyExplains: true,
    explains: ["no-answer"],
    text: "The Consul agent on NODE has a different gossip key.",
    past: "The Consul agent on NODE had a different gossip key",
    proof: "WITNESS receives that agent's gossip, but it does not match the cluster's encryption settings.",
    cure: "Stop that agent, set `encrypt` to the cluster's key, delete serf/local.keyring in its data directory, and start it again.",
  },
  certificate: {
    signedBy: "peer",
    kind: "not-publishing",
    explains: ["not-publishing"],
    text: "Consul's servers reject the certificate of NODE.",
    past: "Consul's servers rejected the certificate of NODE",
    proof: "The agent can connect to the RPC port of WITNESS.",
    cure: "Renew the agent's certificate on NODE. `openssl verify -CAfile CA_FILE CERT_FILE` says what is wrong with it.",
  },
  "disk-full": {
    signedBy: "itself",
    kind: "not-publishing",
    explains: ["not-publishing"],
    text: "The disk of the Consul server NODE is full.",
    past: "The disk of the Consul server NODE was full",
    proof: "It cannot write its Raft log. If this happens on most servers, Consul stops accepting writes.",
    cure: "Do not stop any other server. Free some space for the data directory of NODE, but do not delete files in that directory.",
  },
  raft: {
    signedBy: "peer",
    kind: "not-publishing",
    explains: ["not-publishing"],
    text: "Raft replication to the Consul server NODE is failing.",
    past: "Raft replication to the Consul server NODE failed",
    proof: "The server is alive in gossip, but the leader WITNESS cannot replicate to it.",
    cure:
      "Do not stop any other server. Open the RPC port of NODE (TCP 8300 by default) to all servers, or check its " +
      "certificate and its disk. `hypercore doctor` on WITNESS shows whether the port is open.",
  },
  "udp-gossip": {
    signedBy: "itself",
    kind: "consul-port",
    explains: [],
    text: "Consul's gossip over UDP fails at NODE.",
    past: "Consul's gossip over UDP failed at NODE",
    proof: "The agent on WITNESS warns that its gossip probes succeed only over TCP.",
    cure:
      "Allow UDP to and from the gossip port (8301 by default) of NODE. If the agent runs in a container, " +
      "publish that port for UDP too, and look for stale entries in `conntrack -L -p udp`.",
  },
  frozen: {
    kind: "no-answer",
    onlyExplains: true,
    explains: ["no-answer"],
    text: "The Consul agent on NODE is running, but does not respond.",
    past: "The Consul agent on NODE did not respond",
    proof: "The kernel still accepts connections to its gossip port.",
    cure: "Check the CPU, memory and disk of NODE, and whether the agent was paused.",
  },
  replaced: {
    kind: "no-answer",
    onlyExplains: true,
    explains: ["no-answer"],
    text: "NODE is down, and WITNESS now uses the same address.",
    past: "NODE was down",
    proof: "Consul lists both nodes at ADDRESS.",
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
  "Check the agent's retry_join and gossip key (`encrypt`), and that the servers are running with their gossip port open. " +
  "The agent's log shows the cause. A wrong key appears there as a decryption error.";

/**
 * A node in one of these states cannot read or tell the cluster, so it says only what is true of itself. Each `text` is
 * data, so do not reword it: `ownAgentText` looks for it in the answer of a sidecar, which can be of another release.
 */
export const OWN_AGENT_STATES = {
  "not-joined": { text: "This node's Consul agent has not joined a cluster.", cure: JOIN_CURE },
  "no-servers": { text: "This node's Consul agent has not joined, or has lost all servers.", cure: JOIN_CURE },
  "calls-fail": {
    text: "This node's Consul agent reaches the servers' port, but its calls fail.",
    cure:
      "Check the certificates and TLS settings of this agent and of the servers, then their connection limits. " +
      "`consul monitor` on a server shows the reason.",
  },
  "no-leader": {
    text: "This node's Consul server sees no leader.",
    cure:
      "Run `consul operator raft list-peers` on another server. If it shows a leader, check the connection from there to " +
      "this server's RPC port (TCP 8300 by default), and the certificates. If not, too few servers can reach each other.",
  },
  frozen: {
    text: "This node's Consul agent runs, but does not respond.",
    cure: "Check this node's CPU, memory and disk, and whether the agent was paused.",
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
