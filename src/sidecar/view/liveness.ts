/**
 * Decides whether a node is alive, from what Consul reports and from this node's probes. Consul decides while its
 * catalog is current, but a reply to a probe always counts. Pure.
 */
import type { NodeFault, NodeView } from "../../beacon/trust/node-view.js";
import type { SidecarNodes } from "../../beacon/trust/registry.js";
import type { PeerReach } from "../probe/thread/reach-history.js";
import type { MissingNode } from "./missing-nodes.js";

type Liveness = Pick<NodeView, "alive" | "fault">;

export interface ConsulReports {
  /** The name of the local node. It is absent in the CLI. */
  own?: string;
  sidecars: SidecarNodes | undefined;
  /** Each node that has left Consul's catalog, by name, with the reason. */
  removed?: ReadonlyMap<string, NodeFault>;
  missing?: readonly MissingNode[];
  /** True if Consul's health data on the nodes is current. */
  isCatalogCurrent: boolean;
}

type ConsulReport =
  /** The node has left the catalog, or has no sidecar and is missed by the roster. */
  | { state: "gone"; fault: NodeFault }
  /** One of the node's checks fails. */
  | { state: "failing"; fault: NodeFault }
  | { state: "passing" }
  | { state: "no-sidecar" }
  /** The catalog is out of date, and had this fault when it was last read. */
  | { state: "stale"; lastFault: NodeFault | undefined };

type ProbeResult = { state: "replying" } | { state: "silent"; sinceMs: number } | { state: "unknown" };

export function judgeLiveness(node: string, reports: ConsulReports, reach: PeerReach = {}): Liveness {
  const consul = consulReportOn(node, reports);
  const probes = probeResultOf(reach);
  switch (consul.state) {
    case "gone":
      return overruleOrDate(consul.fault, probes) ?? { alive: false, fault: consul.fault };
    case "failing":
      return overruleOrDate(consul.fault, probes) ?? judgeFailingCheck(consul.fault, probes);
    case "passing":
      return probes.state === "silent" ? { alive: true, fault: noAnswerSince(probes.sinceMs) } : { alive: true };
    case "no-sidecar":
      return {};
    case "stale":
      return judgeByProbes(probes, consul.lastFault);
  }
}

function consulReportOn(node: string, reports: ConsulReports): ConsulReport {
  const { own, sidecars, removed, missing, isCatalogCurrent } = reports;
  const hasSidecar = node === own || sidecars?.has(node) === true;
  const ofRoster = missing?.find((one) => one.node === node)?.fault;
  // The roster knows whether a dead node is a server, and since when it is missed.
  const withRoster = (fault: NodeFault) => (fault.what === "node-down" ? { ...ofRoster, ...fault } : fault);
  // If the catalog has a sidecar on the node, its checks decide whether the node is down.
  const departure = removed?.get(node) ?? (hasSidecar ? undefined : ofRoster);
  if (departure !== undefined) return { state: "gone", fault: withRoster(departure) };

  const ofChecks = sidecars?.get(node);
  // The local sidecar is evidently running, whatever Consul reports.
  const fault = node === own && ofChecks?.what !== "unhealthy" ? undefined : ofChecks;
  if (!isCatalogCurrent) return { state: "stale", lastFault: fault };
  if (fault !== undefined) return { state: "failing", fault: withRoster(fault) };
  return hasSidecar ? { state: "passing" } : { state: "no-sidecar" };
}

function probeResultOf({ answeredAtMs, silentSinceMs }: PeerReach): ProbeResult {
  if (silentSinceMs !== undefined) return { state: "silent", sinceMs: silentSinceMs };
  return answeredAtMs === undefined ? { state: "unknown" } : { state: "replying" };
}

/** Returns what the probes add if Consul reports the node as down, or undefined if they add nothing. */
function overruleOrDate(fault: NodeFault, probes: ProbeResult): Liveness | undefined {
  if (fault.what !== "node-down") return undefined;
  if (probes.state === "replying") return { alive: true, fault: { ...fault, what: "agent-down" } };
  if (probes.state === "unknown" || fault.sinceMs === undefined) return undefined;
  // Consul notices dead nodes one by one. The probes show when each one vanished.
  return { alive: false, fault: { ...fault, sinceMs: Math.min(fault.sinceMs, probes.sinceMs), isSilent: true } };
}

function judgeFailingCheck(fault: NodeFault, probes: ProbeResult): Liveness {
  return { alive: fault.what !== "node-down", fault: probes.state === "silent" ? { ...fault, isSilent: true } : fault };
}

function judgeByProbes(probes: ProbeResult, lastFault: NodeFault | undefined): Liveness {
  switch (probes.state) {
    case "silent":
      return { fault: noAnswerSince(probes.sinceMs) };
    case "replying":
      // A reply disproves that the node or its sidecar is down, but not that another check fails.
      return lastFault?.what === "unhealthy" ? { alive: true, fault: lastFault } : { alive: true };
    case "unknown":
      return lastFault === undefined ? {} : { fault: lastFault };
  }
}

function noAnswerSince(sinceMs: number): NodeFault {
  return { what: "no-answer", sinceMs };
}
