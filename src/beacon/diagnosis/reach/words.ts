/** Declares the causes of a finding of the kind `workload-ports`, each with its words and its fix. Pure. */
import type { CauseWords } from "../causes/words.js";

export const PORT_CAUSES = ["firewall", "address", "forwarding"] as const;

/** Other nodes cannot reach a client's dynamic ports or its containers. */
export interface PortsHint {
  type: "ports";
  cause: (typeof PORT_CAUSES)[number];
  /** The client's `POOL/DATACENTER/CLASS` in Nomad. */
  group: string;
  /** The address that Nomad gives to the client's allocations. */
  address: string;
  /** A port that fails. Absent if the containers that failed have stopped. */
  port?: number;
  /** True if a user's workload runs behind such a port. */
  isUsed?: true;
  /** The number of clients, if the hint stands for several. The other fields then describe one of them. */
  count?: number;
}

/** Returns whether callers miss a user's workload because of the finding. Even a degraded one then needs a message. */
export function hidesWorkloads({ hint }: { hint?: { type: string; isUsed?: true } }): boolean {
  return hint?.type === "ports" && hint.isUsed === true;
}

const LABELS = { firewall: "ports closed", address: "wrong address", forwarding: "no forwarding" } as const;

export function portsLabel({ cause }: PortsHint): string {
  return LABELS[cause];
}

/** `nodes` names one client or several, and `named` refers to them in the fix. */
export function portsWords(hint: PortsHint, nodes: string, named = nodes): CauseWords {
  const { cause, address, port, count } = hint;
  const endpoint = `${address.includes(":") ? `[${address}]` : address}:${port}`;
  const fails = `TCP connections to ${endpoint}${count === undefined ? "" : " and others"} fail`;
  if (cause === "address")
    return {
      text: `Nomad gives the workloads of ${nodes} a wrong address.`,
      past: `The workloads of ${nodes} had a wrong address`,
      proof: `From other nodes, ${address} does not lead to ${count === undefined ? "that client" : "the client that has it"}.`,
      cure:
        `Set network_interface in the client block of Nomad on ${named}, and restart Nomad. ` +
        "Then replace the allocations there, including the sidecar, because they keep their address.",
    };
  if (cause === "firewall")
    return {
      text: `Other nodes cannot reach the dynamic ports of ${nodes}.`,
      past: `The dynamic ports of ${nodes} were unreachable`,
      proof: `${fails}.`,
      cure:
        `Open Nomad's dynamic ports (TCP 20000 to 32000 by default) in the firewall of ${named}. ` +
        "If they are open, check that network_interface in Nomad's client block selects the right address.",
    };
  const retest =
    port === undefined ? " Then run a bridge or Docker job with an HTTP check there, so that IBRL can test again." : "";
  return {
    text: `Other nodes cannot reach the containers of ${nodes}.`,
    past: `The containers of ${nodes} were unreachable`,
    proof:
      port === undefined
        ? "The last containers that were tested there failed, and none has been reached since."
        : `${fails}, although the container answers on its own host.`,
    cure:
      `On ${named}, check that net.ipv4.ip_forward is 1, and that no firewall drops forwarded traffic. ` +
      `If a firewall reload has removed the NAT rules, restart Docker or replace the allocations.${retest}`,
  };
}
