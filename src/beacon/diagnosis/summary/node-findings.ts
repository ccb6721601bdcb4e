/**
 * Finds what only a reader of the whole cluster can tell about single nodes: that one has stopped publishing, is too
 * busy to judge its links, has lost its Nomad client, or flaps, and that the reader's own node is the one in trouble.
 * Pure.
 */
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { SignedLinkReport } from "../../records/record.js";
import { isTrusted, type NodeView } from "../../trust/node-view.js";
import { isAboutClock } from "../causes/clocks.js";
import { RESOURCES } from "../causes/shortages.js";
import type { Diagnosis } from "../diagnosis.js";
import { MIN_WITNESSES } from "../faulty-nodes.js";
import type { Finding } from "../findings.js";
import { faultsByPeer } from "../history/signed-faults.js";
import { endsOf, issueFromFault, type LinkIssue } from "../link-issue.js";
import { getsNoReply, reportsAbout } from "./members.js";

/** A node rewrites its records within a third of their validity, plus a tenth of that as jitter. */
const MAX_PUBLISH_INTERVAL_PER_VALIDITY = 1.1 / 3;
/** This allows for a slow write, for the reader's lag, and for clocks that differ. */
const PUBLISH_GRACE_MS = 40_000;

/**
 * Returns a finding for each node that is alive in Consul and whose records are overdue. Call it only while Consul is
 * up. Before the records expire, a peer must get replies from the node, which otherwise may have just died. Consul
 * must have taken another node's write since the node's own was due. If all nodes are late, they share one finding.
 */
export function notPublishingFindings(
  { present, findings }: Pick<Diagnosis, "present" | "findings">,
  nowMs: number,
): Finding[] {
  const late = [...present.values()].filter(
    (view) => view.alive && (view.trust === "expired" || isOverdue(view, nowMs)),
  );
  if (late.length === 0 || isJustAfterOutage([...present.values()], nowMs)) return [];
  const clocks = findings.filter(isAboutClock);
  // To a reader whose own clock is the fast one, all other nodes seem late.
  if (clocks.length > 0 && late.length * 2 >= present.size) return [];
  if (late.length === present.size)
    return [
      { kind: "not-publishing", scope: "cluster", level: "bad", nodes: [], links: 0, hint: { type: "all-overdue" } },
    ];
  const lastWriteMs = [...present.values()]
    .filter((view) => !isOverdue(view, nowMs))
    .reduce((last, { wroteAtMs, state }) => Math.max(last, wroteAtMs ?? state?.record.issuedAtMs ?? 0), 0);
  const overdue = late
    .filter((view) => lastWriteMs > dueMs(view))
    .filter(({ name }) => !clocks.some(({ nodes }) => nodes.includes(name)));
  const reports = reportsAbout(overdue, present.values());
  return overdue.flatMap((view) => {
    if (view.trust === "expired") return degradedNode("not-publishing", view);
    const answers = reports.get(view.name)?.some((one) => !getsNoReply(one) && !isOverdue(one.signer, nowMs));
    return answers === true ? { sinceMs: lastSignedMs(view), ...degradedNode("not-publishing", view) } : [];
  });
}

/** Returns whether the node should have replaced its records by now, although they have not expired yet. */
export function isOverdue(view: NodeView, nowMs: number): boolean {
  return view.beacon !== undefined && nowMs - dueMs(view) > PUBLISH_GRACE_MS;
}

function dueMs(view: NodeView): number {
  if (view.beacon === undefined) return 0;
  return lastSignedMs(view) + view.beacon.record.validityMs * MAX_PUBLISH_INTERVAL_PER_VALIDITY;
}

function lastSignedMs({ state, beacon }: NodeView): number {
  return Math.max(state?.record.issuedAtMs ?? 0, beacon?.record.issuedAtMs ?? 0);
}

/** If most nodes that have just published had lacked Consul's servers too, the late ones only wait for their retry. */
function isJustAfterOutage(nodes: readonly NodeView[], nowMs: number): boolean {
  const states = nodes.flatMap(({ state }) => state?.record ?? []);
  const recent = states.filter(({ issuedAtMs }) => nowMs - issuedAtMs < PUBLISH_GRACE_MS);
  return recent.filter(({ hasLackedServers }) => hasLackedServers).length * 2 > recent.length;
}

/**
 * Returns a finding for each node that cannot open sockets. Unless another finding says that it stalls, a node also gets
 * one if it is starved, or too busy to confirm what one of its links shows.
 */
export function tooBusyFindings({ present, findings }: Pick<Diagnosis, "present" | "findings">): Finding[] {
  const stalled = new Set(
    findings
      .filter(({ kind }) => kind === "host-stalled")
      .map(({ scope, nodes, hint, worst }) =>
        scope === "host" ? nodes[0] : hint && "node" in hint ? hint.node : worst?.to.name,
      ),
  );
  const busyFinding = (view: NodeView): Finding | undefined => {
    if (!view.state?.record.isTooBusy || stalled.has(view.name)) return undefined;
    return (
      starvedFinding(view) ?? (view.state.record.links?.some(isUnjudged) ? degradedNode("too-busy", view) : undefined)
    );
  };
  return [...present.values()].flatMap((view) =>
    [shortageFinding(view), busyFinding(view)].flatMap((one) => one ?? []),
  );
}

/** Returns a finding if the node signs that packets wait too long for its sidecar. */
export function starvedFinding(view: NodeView): Finding | undefined {
  const { starvedSinceMs: sinceMs, hostDelay } = view.state?.record ?? {};
  if (sinceMs === undefined || hostDelay === undefined) return undefined;
  return { sinceMs, hint: { type: "starved", p95Us: hostDelay.p95Us }, ...degradedNode("too-busy", view) };
}

/** Returns a finding if the node signs that it cannot open sockets. A resource of a later release is ignored. */
export function shortageFinding(view: NodeView): Finding | undefined {
  const { shortage } = view.state?.record ?? {};
  const cause = RESOURCES.find((known) => known === shortage?.resource);
  return (
    shortage &&
    cause && { sinceMs: shortage.sinceMs, hint: { type: "shortage", cause }, ...degradedNode("no-sockets", view) }
  );
}

/** A sidecar discards the round trips that it timed during a stall, so a link can have replies and no round trip. */
function isUnjudged({ isUndecided, received, rtt }: SignedLinkReport): boolean {
  return isUndecided === true || (received > 0 && rtt === undefined);
}

/** Returns a finding for each node that signs that it has lost its own Nomad client. */
export function nomadClientFindings({ present }: Pick<Diagnosis, "present">): Finding[] {
  return [...present.values()].flatMap((view): Finding[] => {
    const sinceMs = isTrusted(view.trust) ? view.state?.record.nomadDownSinceMs : undefined;
    return sinceMs === undefined
      ? []
      : [{ sinceMs, hint: { type: "nomad-client" }, ...degradedNode("nomad-servers", view) }];
  });
}

function degradedNode(kind: Finding["kind"], { name }: NodeView): Finding {
  return { kind, scope: "host", level: "degraded", nodes: [name], links: 0 };
}

/** Returns a finding for each node that does not answer at this moment, and that its peers know to flap. */
export function flappingFindings({ present, missed, suspects }: Diagnosis): Finding[] {
  const silent = [
    ...missed.filter(({ cause }) => cause === undefined),
    ...suspects.filter(({ kind }) => kind === "no-answer"),
  ];
  const issuesByNode = new Map(silent.map(({ node }): [string, LinkIssue[]] => [node, []]));
  for (const { name, state } of silent.length === 0 ? [] : present.values())
    for (const [peer, faults] of state === undefined ? [] : faultsByPeer(state.record)) {
      const fault = faults.find(({ what, untilMs }) => what === "flapping" && untilMs === undefined);
      if (fault !== undefined)
        issuesByNode.get(peer)?.push(issueFromFault(fault, { name, publicKey: "" }, { name: peer, publicKey: "" }));
    }
  return [...issuesByNode].flatMap(([node, issues]) =>
    issues.length < MIN_WITNESSES ? [] : (badNode(node, issues) ?? []),
  );
}

/** Returns a finding that blames the node for these issues, of which the first is the worst. */
function badNode(node: string, [worst, ...others]: readonly LinkIssue[]): Finding | undefined {
  if (worst === undefined) return undefined;
  const since = omitUndefined({ sinceMs: worst.sinceMs });
  return { kind: worst.kind, scope: "host", level: "bad", nodes: [node], links: 1 + others.length, worst, ...since };
}

/**
 * Returns a finding on the reader's own node if all its links are bad. Call it only during an outage of Consul: no
 * peer can then be read as a witness, and the reader's own state is the only one that is still renewed.
 */
export function ownNodeFinding({ present, links, bad }: Diagnosis): Finding | undefined {
  const signedMs = ({ state }: NodeView): number => state?.record.issuedAtMs ?? 0;
  const [own] = [...present.values()].sort((a, b) => signedMs(b) - signedMs(a));
  if (own === undefined) return undefined;
  const issues = bad.filter((issue) => endsOf(issue).includes(own.name));
  const count = links.filter(({ a, b }) => a.name === own.name || b.name === own.name).length;
  return issues.length < Math.max(count, MIN_WITNESSES) ? undefined : badNode(own.name, issues);
}
