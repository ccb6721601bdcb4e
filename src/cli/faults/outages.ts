/** Describes outages and their start times, both of Consul and of individual nodes. */
import { splitAdvice } from "../../agents/consul/advice.js";
import {
  isCurrent,
  isTrusted,
  INVALID_ACKNOWLEDGEMENT_DATE,
  type NodeFault,
  type NodeView,
  type DependencyOutage,
} from "../../beacon/trust/node-view.js";
import { isOwnAgentFaulty, ownAgentText } from "../../beacon/diagnosis/causes/agent-causes.js";
import { isTokenRevoked, REVOKED_TOKEN_FIX } from "../../beacon/diagnosis/summary/own-failures.js";
import { lostQuorumWords } from "../../beacon/diagnosis/summary/quorum.js";
import { outageHidesNodeStates } from "../../beacon/diagnosis/verdict.js";
import { formatSinceUtc } from "../../base/text/time-text.js";
import { undefinedToNull, pick, printable } from "../terminal/printable.js";
import { formatDuration } from "../terminal/format-values.js";

/** Returns the first fields of every JSON document that lists nodes. `silentSources` lists Consul's outages. */
export function documentHeader(silent: readonly DependencyOutage[]) {
  return {
    schemaVersion: 1,
    silentSources: silent.map((one) => undefinedToNull(pick(one, "source", "reason", "detail", "sinceMs", "forMs"))),
  };
}

/**
 * Returns the lines printed above the node list, which describe each Consul outage and how stale the values are. The
 * result can be empty.
 */
export function outageLines(silent: readonly DependencyOutage[], nowMs: number): string[] {
  if (silent.length === 0) return [];
  const staleForMs = silent.filter((one) => outageHidesNodeStates(one, silent)).map(({ forMs }) => forMs);
  return [
    ...silent.map((one) => {
      const { advice } = splitAdvice(one.detail ?? "");
      const text = outageSentence(one, sinceWithAge(one.sinceMs, nowMs));
      const isLeaderless = ownAgentText(one) !== undefined && !isOwnAgentFaulty(one);
      if (one.downServers !== undefined) return printable(`${text} ${consulAdvice(one)}`);
      return advice === undefined || isLeaderless ? text : `${text} ${printable(advice)}`;
    }),
    ...(staleForMs.length === 0
      ? []
      : [
          `Consul cannot report which nodes are alive. Values below are up to ${formatDuration(Math.max(...staleForMs))} old.`,
        ]),
    "",
  ];
}

/** Returns advice for a Consul outage. It prefers the sidecar's own advice, which names the wrong setting. */
export function consulAdvice(outage: DependencyOutage): string {
  const { source, reason, detail = "", downServers } = outage;
  if (downServers !== undefined) return lostQuorumWords(downServers).cure;
  const { advice } = splitAdvice(detail);
  if (advice !== undefined) return advice;
  if (isTokenRevoked(outage))
    return `The sidecar's Consul token was revoked, has expired or is mistyped. ${REVOKED_TOKEN_FIX}`;
  if (reason === "refused") return "Check the sidecar's Consul token.";
  // A server that cannot write its log gives up the leadership.
  if (reason === "no-leader")
    return "Check Consul's servers, their free disk space, and the connection to them (TCP 8300 by default).";
  // An agent that cannot reach its servers can hang too.
  return source === "consul-agent"
    ? "Check this node's Consul agent, its connection to the servers (TCP 8300 by default), and the sidecar's CONSUL_HTTP_ADDR."
    : "Check Consul's servers, and the connection to them (TCP 8300 by default).";
}

/**
 * At most this many faulty nodes are named above the node list. More would push the list off the screen, and each
 * node's row shows its fault anyway.
 */
const MAX_NODES_NAMED = 5;

/**
 * Returns the lines printed above the node list, which name the nodes that are down or have a key conflict. The result
 * can be empty.
 */
export function nodeFaultLines(nodes: readonly NodeView[], nowMs: number): string[] {
  const away = nodes.flatMap((view) => {
    const isConflict = view.trust === "pin-conflict" && view.detail !== undefined;
    const fault = isConflict ? view.detail : faultText(view, nowMs);
    const isLast = !isConflict && view.beacon !== undefined && !isCurrent(view);
    return fault === undefined
      ? []
      : [printable(`${view.name}: ${fault}.${isLast ? " Showing its last known values." : ""}`)];
  });
  if (away.length === 0) return [];
  const others = away.length - MAX_NODES_NAMED;
  return [
    ...away.slice(0, MAX_NODES_NAMED),
    ...(others > 0 ? [`${others} more nodes with problems are marked below.`] : []),
    "",
  ];
}

/**
 * Returns the warnings for stderr: why a node is not trusted, what is wrong with a trusted one, and which
 * acknowledgements of a fault ("known" keys in Consul KV) have an invalid date. Nodes without a sidecar get no warning.
 */
export function nodeWarnings(nodes: readonly NodeView[]): string[] {
  const untrusted = nodes.flatMap(({ name, trust, detail }) => {
    if (trust === "no-sidecar" || trust === "federated") return [];
    // nodeFaultLines already prints the detail of a pin conflict.
    const reason = trust === "pin-conflict" ? undefined : detail;
    const why = [isTrusted(trust) || reason?.startsWith(`${trust}: `) ? undefined : trust, reason].filter(
      (text) => text !== undefined,
    );
    return why.length === 0 ? [] : [printable(`warning: ${name}: ${why.join(": ")}`)];
  });
  return [...untrusted, ...invalidKnownDateWarnings(nodes)];
}

export const INVALID_KNOWN_DATE_WARNING = `the node's "known" key in Consul KV, which acknowledges its fault, is ignored: the value must be a date as YYYY-MM-DD`;

export function invalidKnownDateWarnings(nodes: readonly NodeView[]): string[] {
  return nodes
    .filter(({ knownUntilMs }) => knownUntilMs === INVALID_ACKNOWLEDGEMENT_DATE)
    .map(({ name }) => printable(`warning: ${name}: ${INVALID_KNOWN_DATE_WARNING}`));
}

function outageSentence({ source, reason, detail = "", leader }: DependencyOutage, when: string): string {
  // The name of the failed API call is removed from the start of the message.
  const why = detail === "" ? "" : `: ${splitAdvice(detail).failure.replace(/^[a-z.]+: /, "")}`;
  if (source === "this-host") return printable(detail || "This host is not in the cluster.");
  const ofAgent = ownAgentText({ detail });
  if (ofAgent !== undefined && isOwnAgentFaulty({ detail })) return ofAgent;
  if (reason === "no-leader") return `No Consul leader has been reachable ${when}.`;
  if (reason === "no-writes")
    return printable(`Consul has not accepted any writes ${when}.${leader ? ` Its leader is ${leader}.` : ""}`);
  if (reason === "refused") return printable(`Consul has refused the sidecar's requests ${when}${why}.`);
  if (source === "consul-catalog") return printable(`Consul's catalog could not be read ${when}${why}.`);
  return `${source === "consul-agent" ? "The Consul agent has" : "Consul's servers have"} not answered ${when}.`;
}

/** Holds the text for each node fault. "since …" can follow `text`, and `short` replaces it in table columns. */
const NODE_FAULT_TEXTS: Readonly<Record<NodeFault["what"], { text: string; short?: string }>> = {
  "node-down": { text: "down" },
  "agent-down": { text: "Consul agent down", short: "agent down" },
  "sidecar-down": { text: "sidecar down" },
  unhealthy: { text: "unhealthy in Consul", short: "unhealthy" },
  "no-answer": { text: "no answer to probes", short: "no answer" },
  removed: { text: "no longer in Consul's catalog", short: "removed" },
};

export function nodeFaultWords({ what, agentAnswers, agentCause, isDrained }: NodeFault): {
  text: string;
  short?: string;
} {
  if (isDrained) return { text: "drained and offline", short: "drained" };
  if (agentCause === "frozen") return { text: "Consul agent not responding", short: "agent hangs" };
  return agentAnswers
    ? { text: "running, but marked as failed in Consul", short: "no gossip" }
    : NODE_FAULT_TEXTS[what];
}

/** Returns a text such as "down since 09:12:40 UTC (2 min ago)", or undefined if no fault is known. */
function faultText({ fault, alive }: NodeView, nowMs: number): string | undefined {
  if (fault === undefined) return alive === false ? "down" : undefined;
  const { text } = nodeFaultWords(fault);
  return fault.sinceMs === undefined ? text : `${text} ${sinceWithAge(fault.sinceMs, nowMs)}`;
}

/** Returns a table cell such as "down 2 min", or undefined if no fault is known. */
export function shortFaultText({ fault, alive, beacon }: NodeView, nowMs: number): string | undefined {
  if (fault === undefined)
    return alive === false ? "down" : alive === undefined && beacon !== undefined ? "alive unknown" : undefined;
  const { text, short = text } = nodeFaultWords(fault);
  return fault.sinceMs === undefined ? short : `${short} ${formatDuration(nowMs - fault.sinceMs)}`;
}

/** Returns a table cell with the node's trust state, followed by its fault if it has one. */
export function trustText(view: NodeView, nowMs: number): string {
  const fault = shortFaultText(view, nowMs);
  return fault === undefined ? view.trust : `${view.trust}, ${fault}`;
}

/** Returns "yes", "no" or "unknown", followed by the node's fault if it has one. */
export function aliveText(view: NodeView, nowMs: number): string {
  const word = view.alive === undefined ? "unknown" : view.alive ? "yes" : "no";
  const fault = faultText(view, nowMs);
  return fault === undefined ? word : `${word}, ${view.alive === true ? "but " : ""}${fault}`;
}

/** Gives both the time of day and the age, so that the reader need not look at a clock. */
function sinceWithAge(atMs: number, nowMs: number): string {
  return `${formatSinceUtc(atMs, nowMs)} (${formatDuration(nowMs - atMs)} ago)`;
}
