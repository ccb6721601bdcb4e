/** Sorts the nodes by what Consul knows about them, which decides whose links are diagnosed. Pure. */
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { SignedLinkReport } from "../../records/record.js";
import { workloadName } from "../../records/workload-name.js";
import { isTrusted, type NodeFault, type NodeView } from "../../trust/node-view.js";
import type { TrustState } from "../../trust/trust-state.js";
import type { Finding } from "../findings.js";

/** A node in one of these categories is counted, but does not affect the cluster's health. */
export const EXCLUSION_REASONS = ["left", "maintenance", "no-sidecar", "other-cluster", "not-trusted"] as const;

export interface Members {
  /** The nodes that are trusted and respond. */
  present: ReadonlyMap<string, NodeView>;
  /** The nodes that had a sidecar and are unresponsive. */
  missed: readonly UnresponsiveHost[];
  /**
   * The records of these nodes are refused, because of a key that differs from the pinned one, a duplicate ID, or two
   * contradicting signed states.
   */
  refused: readonly { node: string; trust: TrustState }[];
  aside: Readonly<Record<(typeof EXCLUSION_REASONS)[number], number>>;
}

/** The details from the node's last signed state. */
export interface HostDetails {
  zone?: string;
  /** The display names of the node's running and pending workloads. */
  workloads: readonly string[];
}

export interface UnresponsiveHost extends HostDetails, Pick<NodeFault, "failureTolerance" | "hasNotReturned"> {
  node: string;
  what: NodeFault["what"];
  /** True if Consul reports the node as down. Otherwise the node is only unresponsive. */
  isDown: boolean;
  sinceMs?: number;
  /**
   * According to the peers' signed faults, the node stopped replying at this time. `sinceMs` is when this process
   * noticed it.
   */
  silentSinceMs?: number;
  /** `observers` counts the nodes that probe this one, and `witnesses` those of them that get no reply. */
  witnesses: number;
  observers: number;
  /** Present if the node is running, and Consul reports it as failed only because of this network fault. */
  cause?: Finding;
  /** True if the node vanished together with another one, as nodes do in a partition. */
  isCutOff?: true;
  /** True if Consul reports the node as failed, but its agent answers on the gossip port. */
  agentAnswers?: true;
}

/** Only these trust states raise an alarm. The others are trusted or temporary, as for a new or returning node. */
const TRUST_CONFLICT_STATES: ReadonlySet<TrustState> = new Set(["pin-conflict", "id-collision", "equivocation"]);

export function membersOf(nodes: readonly NodeView[]): Members {
  const aside = { left: 0, maintenance: 0, "no-sidecar": 0, "other-cluster": 0, "not-trusted": 0 };
  const present = new Map<string, NodeView>();
  const unresponsive: NodeView[] = [];
  const refused: Members["refused"][number][] = [];
  for (const view of nodes) {
    const { name, trust } = view;
    const reason = exclusionReasonOf(view);
    if (reason !== undefined) aside[reason] += 1;
    else if (isUnresponsive(view)) unresponsive.push(view);
    else if (TRUST_CONFLICT_STATES.has(trust)) refused.push({ node: name, trust });
    else present.set(name, view);
  }
  const reports = reportsAbout(unresponsive, present.values());
  const missed = unresponsive.map((view) => unresponsiveHostOf(view, reports.get(view.name) ?? []));
  return { present, missed, refused, aside };
}

function exclusionReasonOf({ trust, fault, beacon }: NodeView): (typeof EXCLUSION_REASONS)[number] | undefined {
  if (trust === "federated") return "other-cluster";
  // A dead server also has no sidecar, because Consul removes it from the catalog, but it must count as down.
  if (trust === "no-sidecar" && fault?.what !== "node-down" && fault?.what !== "agent-down")
    return fault?.what === "removed" ? "left" : "no-sidecar";
  if (fault?.isMaintenance === true) return "maintenance";
  // An unlisted node, and any node in open mode, is untrusted by the operator's choice. An `unverified` node has a
  // beacon only in open mode.
  return trust === "unlisted" || (trust === "unverified" && beacon !== undefined) ? "not-trusted" : undefined;
}

/**
 * Returns whether the node, its Consul agent or its sidecar is down. A node that is alive in Consul and only fails to
 * reply to this sidecar's probes is not: its links are diagnosed instead. Consul lists only sidecars that ran within
 * the last day.
 */
function isUnresponsive({ alive, fault }: NodeView): boolean {
  if (alive === false) return true;
  return fault?.what === "agent-down" || fault?.what === "sidecar-down" || (fault?.what === "no-answer" && !alive);
}

/** Returns, for each of `subjects`, the link reports of the trusted `signers` that probe it. */
export function reportsAbout(
  subjects: readonly NodeView[],
  signers: Iterable<NodeView>,
): Map<string, { signer: NodeView; report: SignedLinkReport }[]> {
  const byPeer: ReturnType<typeof reportsAbout> = new Map(subjects.map(({ name }) => [name, []]));
  if (subjects.length === 0) return byPeer;
  for (const signer of signers)
    for (const report of (isTrusted(signer.trust) && signer.state?.record.links) || [])
      if (report.sent > 0) byPeer.get(report.peer)?.push({ signer, report });
  return byPeer;
}

export function getsNoReply({ report: { faults, received } }: { report: SignedLinkReport }): boolean {
  return faults === undefined ? received === 0 : faults.some(({ what, untilMs }) => what === "no-answer" && !untilMs);
}

function unresponsiveHostOf(view: NodeView, reports: readonly { report: SignedLinkReport }[]): UnresponsiveHost {
  const { name, alive, fault } = view;
  return {
    node: name,
    what: fault?.what ?? "node-down",
    isDown: alive === false,
    witnesses: reports.filter(getsNoReply).length,
    observers: reports.length,
    ...hostDetailsOf(view),
    ...(fault?.agentAnswers && { agentAnswers: true }),
    ...omitUndefined({
      sinceMs: fault?.sinceMs,
      failureTolerance: fault?.failureTolerance,
      hasNotReturned: fault?.hasNotReturned,
    }),
  };
}

/**
 * Returns the finding for an unresponsive node. There is none if only its Consul agent is down, which is not a network
 * fault, unless that agent is a server.
 */
export function unresponsiveNodeFindings(host: UnresponsiveHost): Finding[] {
  if (host.cause !== undefined) return [host.cause];
  return host.what === "agent-down" && host.failureTolerance === undefined ? [] : [outageFinding(host, host.sinceMs)];
}

export function outageFinding(
  { node, witnesses, failureTolerance }: UnresponsiveHost,
  sinceMs: number | undefined,
): Finding {
  const hint = failureTolerance === undefined ? undefined : { type: "quorum" as const, failureTolerance };
  return {
    kind: "no-answer",
    scope: "host",
    level: "bad",
    nodes: [node],
    links: witnesses,
    ...omitUndefined({ sinceMs, hint }),
  };
}

/** The outages of nodes that one event cut off begin at most this far apart. */
const SAME_MOMENT_MS = 5_000;

/**
 * Marks the nodes that vanished together. Hosts rarely fail in the same seconds, but the way to them does. `remaining`
 * counts the nodes that are left.
 */
export function markCutOffHosts(missed: readonly UnresponsiveHost[], remaining: number): UnresponsiveHost[] {
  const vanished = missed.filter(
    ({ what, cause, hasNotReturned }) => (what === "node-down" || what === "no-answer") && !cause && !hasNotReturned,
  );
  const cutOff = new Set([...atSameMoment(vanished, "silentSinceMs"), ...atSameMoment(vanished, "sinceMs")]);
  const firstMs = Math.min(...[...cutOff].map(({ sinceMs = Infinity }) => sinceMs));
  // Consul notices nodes one by one, and a node that has lost all its peers signs their outages late and one by one.
  const undated = vanished.filter(({ silentSinceMs, sinceMs = Infinity }) => !silentSinceMs && sinceMs >= firstMs);
  if (cutOff.size > 0) for (const host of undated) cutOff.add(host);
  else if (remaining === 1 && undated.length > 0 && vanished.length > 1) for (const host of vanished) cutOff.add(host);
  return missed.map((host) => (cutOff.has(host) ? { isCutOff: true, ...host } : host));
}

function atSameMoment(hosts: readonly UnresponsiveHost[], time: "silentSinceMs" | "sinceMs"): UnresponsiveHost[] {
  const dated = hosts.flatMap((host) => (host[time] === undefined ? [] : [{ host, atMs: host[time] }]));
  dated.sort((a, b) => a.atMs - b.atMs);
  const isNear = (i: number, atMs: number): boolean => Math.abs((dated[i]?.atMs ?? Infinity) - atMs) <= SAME_MOMENT_MS;
  return dated.filter(({ atMs }, i) => isNear(i - 1, atMs) || isNear(i + 1, atMs)).map(({ host }) => host);
}

/** The sidecar itself runs as this Nomad job, so the job is not among the work that a fault affects. */
export const SIDECAR_JOB = "hypercore-ibrl";

export function hostDetailsOf(view: NodeView | undefined): HostDetails {
  const { zone, workloads = [] } = view?.state?.record ?? {};
  return {
    ...(zone === undefined ? {} : { zone }),
    workloads: workloads
      .filter(({ job, status }) => job !== SIDECAR_JOB && (status === "running" || status === "pending"))
      .map(workloadName),
  };
}
