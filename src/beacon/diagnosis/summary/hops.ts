/** Adds the traces that the nodes have signed to the findings on dead links, and puts them into words. Pure. */
import type { PathTrace } from "../../records/codecs/link-codec.js";
import { isTrusted, type NodeView } from "../../trust/node-view.js";
import type { Finding, NodeTrace } from "../findings.js";

const TRACED_KINDS: ReadonlySet<Finding["kind"]> = new Set(["no-answer", "some-paths", "probe-port"]);

/** Gives each finding at most one trace from each side, if possible of the same link. */
export function withTraces(findings: readonly Finding[], present: ReadonlyMap<string, NodeView>): readonly Finding[] {
  if (!findings.some(({ kind }) => TRACED_KINDS.has(kind))) return findings;
  const all = [...present.values()].flatMap(({ name, trust, state }) =>
    ((isTrusted(trust) && state?.record.traces) || []).map((trace): NodeTrace => ({ node: name, ...trace })),
  );
  return findings.map((finding) => {
    const own = TRACED_KINDS.has(finding.kind) ? all.filter((trace) => crosses(trace, finding)) : [];
    const reverseOf = (trace: NodeTrace) => own.find(({ node, peer }) => node === trace.peer && peer === trace.node);
    const first = own.find(({ bridge }) => bridge) ?? own.find(reverseOf) ?? own[0];
    if (first === undefined) return finding;
    const second = reverseOf(first) ?? own.find(({ node }) => node === first.peer);
    return { ...finding, traces: second === undefined ? [first] : [first, second] };
  });
}

function crosses({ node, peer }: NodeTrace, { scope, nodes, sides }: Finding): boolean {
  if (sides !== undefined) return sides.every((side) => side.nodes.includes(node) !== side.nodes.includes(peer));
  const ends = [node, peer].filter((end) => nodes.includes(end)).length;
  return scope === "cluster" || ends >= (scope === "link" ? 2 : 1);
}

/** Returns whether hops answer on the failing flow, but fewer than on the passing one. */
export function endsEarly({ failing, passing }: PathTrace): boolean {
  const count = failing?.hops.length ?? 0;
  return count > 0 && count < (passing?.hops.length ?? Infinity);
}

/** Returns a sentence on the last hop that answered, or undefined if none did. `from` names the node that traced. */
export function lastHopText(from: string, trace: PathTrace): string | undefined {
  const { failing, peer, bridge } = trace;
  if (bridge !== undefined) return `${from} routes traffic for ${peer} to its local bridge ${bridge}.`;
  const last = failing?.hops.at(-1);
  if (failing === undefined || last === undefined) return undefined;
  const hop = `${last} (hop ${failing.hops.length})`;
  if (failing.isRejected === true) return `From ${from}, the traced flow is rejected by a firewall at ${hop}.`;
  return endsEarly(trace)
    ? `From ${from}, the last hop that answers on a failing flow is ${hop}.`
    : `From ${from}, failing and working flows both reach ${hop}, so packets are lost after that hop or on the return path.`;
}

export function bridgeAdvice(bridge: string): string {
  return (
    `If that address is on another host, move ${bridge} to a different subnet. ` +
    "If it belongs to a container, check that Consul agent and its advertise_addr."
  );
}

/** Returns the failing ports and the hops of both flows, one line each. */
export function traceLines({ port, failingPorts, failing, passing }: PathTrace): string[] {
  const flows = Object.entries({ Failing: failing, Passing: passing }).flatMap(([title, flow]) => {
    const hops = flow?.hops.join(" > ") || "no hop answers";
    return flow === undefined ? [] : `${title} flow from port ${flow.sourcePort}: ${hops}`;
  });
  return [`Failing UDP source ports, to port ${port}: ${failingPorts.join(", ")}`, ...flows];
}
