/** Finds the nodes that sign that they cannot reach Nomad's servers, and has the words for a closed RPC port. Pure. */
import { hostPortText } from "../../../base/text/figure-text.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { TcpFailure } from "../../records/codecs/link-codec.js";
import { isTrusted, type NodeView } from "../../trust/node-view.js";
import type { Finding, ServerHint } from "../findings.js";

/** If the agents of this many nodes have the same fault, they share one finding, so that it sends one message. */
export const MIN_NODES_FOR_CLUSTER = 3;

const FAILURE_TEXTS: Readonly<Record<TcpFailure, string>> = {
  blocked: "gets no reply",
  rejected: "has no route or is rejected by a firewall",
  refused: "is refused",
  stalled: "opens, but then hangs",
};

/** Returns a phrase that continues "A connection to this port …". */
export function tcpFailureText(failure: TcpFailure): string {
  return FAILURE_TEXTS[failure];
}

export function endpointText({ address, port }: { address: string; port: number }): string {
  return hostPortText(address, port);
}

export function unreachedServerAdvice(service: "Consul" | "Nomad", server: Omit<ServerHint, "type">): string {
  const { name, address, port, failure, advertiser } = server;
  const cure = {
    blocked: `Open TCP ${port} in the firewalls on the path.`,
    rejected: `If \`ping ${address}\` works, a firewall is the cause: open TCP ${port} in it.`,
    refused: `Check that the server is running, and that no firewall rejects TCP ${port}.`,
    stalled: "Look for a stateful firewall that sees only one direction of the traffic.",
  }[failure];
  const where = `${name === undefined ? "" : `${name} `}at ${endpointText(server)}`;
  const advice = service === "Nomad" && name === undefined ? nomadAddressAdvice(address, advertiser, cure) : cure;
  return `A connection to ${service}'s server ${where} ${tcpFailureText(failure)}. ${advice}`;
}

/** This advice is for a server whose address belongs to no node of the cluster. `cure` is that of a closed port. */
export function nomadAddressAdvice(address: string, advertiser: string | undefined, cure: string): string {
  return advertiser === undefined
    ? `${cure} If ${address} is not the server's address on this network, ` +
        "correct `advertise` in its Nomad configuration: see `nomad server members`."
    : `Nomad's server on ${advertiser} answers at its node's address, but advertises a different one: see \`nomad server members\`. ` +
        "Correct `advertise` in its configuration, and restart it. If the advertised address is correct, allow traffic to it.";
}

/** A server on a node that does not respond is left out, because that node has its own finding. */
export function nomadServerFindings(nodes: readonly NodeView[], present: ReadonlyMap<string, NodeView>): Finding[] {
  const findings = [...present.values()].flatMap(({ name, trust, state }): Finding[] => {
    const unreached = isTrusted(trust) ? state?.record.unreachedNomadServer : undefined;
    if (unreached === undefined) return [];
    const { sinceMs, ...server } = unreached;
    const hosts = nodes.filter(({ address }) => address === server.address);
    if (hosts.some(({ alive }) => alive === false)) return [];
    const hint = omitUndefined({
      type: "server" as const,
      name: hosts.length === 1 ? hosts[0]?.name : undefined,
      ...server,
    });
    return [{ kind: "nomad-servers", scope: "host", level: "degraded", nodes: [name], links: 0, sinceMs, hint }];
  });
  const [first] = findings.toSorted((a, b) => (a.sinceMs ?? 0) - (b.sinceMs ?? 0));
  if (first === undefined || findings.length < MIN_NODES_FOR_CLUSTER) return findings;
  return [{ ...first, scope: "cluster", nodes: [] }];
}
