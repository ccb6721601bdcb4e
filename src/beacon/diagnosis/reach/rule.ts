/**
 * Decides whether a client's closed port is a fault, and finds its cause. A firewall policy closes ports too, so a failed
 * call counts only if the client's like are open to such callers, or if the port was reached before. Pure.
 */
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { PortKind } from "../../records/codecs/reach-codec.js";
import { commonStartMs } from "../evidence/network.js";
import { MIN_WITNESSES } from "../faulty-nodes.js";
import type { FaultsByLink, Finding } from "../findings.js";
import { endsOf } from "../link-issue.js";
import { type Call, type Client, hasRightAddress, isReached, isRecent, marginOf } from "./calls.js";
import { type Like, likeOf } from "./like.js";
import type { PortsHint } from "./words.js";

/** The failure of one kind of a client's ports, which no policy explains. */
interface Failure {
  port: number;
  sinceMs: number;
  wasReached: boolean;
  /** True if each offered port of this kind has failed. */
  isComplete: boolean;
  isWrongAddress: boolean;
  /** True if the client's like are closed too. */
  isShared: boolean;
}

interface ClientFinding {
  finding: Finding & { hint: PortsHint };
  isShared: boolean;
}

/** Returns the cluster's findings of the kind `workload-ports`. */
export function workloadPortFindings(clients: readonly Client[], faults: FaultsByLink, nowMs: number): Finding[] {
  const found = clientFindings(clients, faults, nowMs);
  const shared = found.filter(({ isShared }) => isShared).map(({ finding }) => finding);
  const worst = shared.find(({ level }) => level === "bad") ?? shared.find(({ hint }) => hint.isUsed) ?? shared[0];
  if (worst === undefined || shared.length === 1) return found.map(({ finding }) => finding);
  // If most of a group has closed, no single client is to blame.
  const sinceMs = commonStartMs(shared.flatMap((finding) => finding.sinceMs ?? []));
  return [
    ...found.flatMap(({ finding, isShared }) => (isShared ? [] : finding)),
    { ...worst, scope: "cluster", nodes: [], sinceMs, hint: { ...worst.hint, count: shared.length } },
  ];
}

/** Returns a node's finding on itself. It reads only its peers, and so cannot count the clients that share the fault. */
export function ownPortFindings(node: string, clients: readonly Client[], faults: FaultsByLink, nowMs: number) {
  return clientFindings(clients, faults, nowMs).flatMap(({ finding }) => (finding.nodes[0] === node ? finding : []));
}

function clientFindings(all: readonly Client[], faults: FaultsByLink, nowMs: number): ClientFinding[] {
  const hasFailure = ({ offer, calls }: Client) =>
    offer.containersClosedSinceMs !== undefined || !calls.host.every(isReached) || !calls.container.every(isReached);
  if (!all.some(hasFailure)) return [];
  const clients = withoutBadLinks(all, faults);
  const like = likeOf(clients, nowMs);
  return clients.filter(hasFailure).flatMap((client) => clientFinding(client, like, nowMs) ?? []);
}

/** A bad link has its own finding, which explains the calls that fail on it. */
function withoutBadLinks(clients: readonly Client[], faults: FaultsByLink): readonly Client[] {
  const bad = [...faults.values()].flatMap(([worst]) => (worst.level === "bad" ? [endsOf(worst)] : []));
  const pairs = new Set(bad.flatMap((ends) => [ends.join("\n"), ends.toReversed().join("\n")]));
  if (pairs.size === 0) return clients;
  return clients.map((client) => {
    const { node, calls } = client;
    const counts = (call: Call) => isReached(call) || !pairs.has(`${call.caller}\n${node}`);
    return { ...client, calls: { host: calls.host.filter(counts), container: calls.container.filter(counts) } };
  });
}

function clientFinding(client: Client, like: Like, nowMs: number): ClientFinding | undefined {
  const { node, offer } = client;
  const [host, container] = (["host", "container"] as const).map((kind) => {
    const failure = failureOf(client, kind, like);
    return failure && isRecent(failure.sinceMs, nowMs) && awaitsResults(failure, client, kind, like)
      ? undefined
      : failure;
  });
  const failed = container ?? host;
  const sinceMs = failed?.sinceMs ?? rememberedSinceMs(client, like, nowMs);
  if (sinceMs === undefined) return undefined;
  // A firewall does not explain the failure of containers that were still reached after it had closed the host's port.
  const failedLater = host && container?.wasReached && !isRecent(host.sinceMs, container.sinceMs);
  const isFirewall = host !== undefined && !(failedLater && host.sinceMs < sinceMs);
  // An address that leads nowhere fails just as a firewall does, but is on another interface than those of the like. A
  // client that is meant to differ, and also has a firewall, is taken for one with a wrong address.
  const leadsNowhere =
    host?.wasReached === false && !client.calls.container.some(isReached) && like.hasOddAddress(client);
  const cause =
    leadsNowhere || (host ?? container)?.isWrongAddress ? "address" : isFirewall ? "firewall" : "forwarding";
  // Docker's ports bypass the host's firewall, so a closed host port says nothing about containers.
  const areContainersHit = cause !== "firewall" || container !== undefined;
  const isUsed = (host && offer.usesHostPorts) || (areContainersHit && offer.usesContainerPorts) || undefined;
  const { address, group } = offer;
  const hint = omitUndefined({ type: "ports", cause, group, address, port: failed?.port, isUsed } as const);
  // Only a container's port is a user's own.
  const level = container?.isComplete && container.wasReached ? "bad" : "degraded";
  return {
    finding: { kind: "workload-ports", scope: "host", level, nodes: [node], links: 0, sinceMs, hint },
    isShared: failed?.isShared === true,
  };
}

/** Returns whether results that may still arrive could show that a recent failure is not this client's fault. */
function awaitsResults(failure: Failure, client: Client, kind: PortKind, like: Like): boolean {
  // A stale NAT rule breaks only one container.
  if (!failure.isComplete) return true;
  if (failure.wasReached) return !failure.isShared && like.areClosing(client, kind) === true;
  // In a new cluster, the like may turn out to be closed too.
  return kind === "container" && like.areOpen(client, kind) === undefined;
}

/** Ports have failed if at least two witnesses say so, and outnumber the callers that reach them. */
function failureOf(client: Client, kind: PortKind, like: Like): Failure | undefined {
  const calls = client.calls[kind];
  const failures = calls.filter((call) => !isReached(call));
  // Behind a policy, only liars say that they reached the port, and two of them must not suffice.
  const hasClosed = marginOf(calls, ({ wasReached }) => wasReached) >= 0;
  // A caller can have `wasReached` from the offer, although the port was only ever open to another group.
  const isNews = (call: Call) => hasClosed && call.wasReached && !like.isKeptOut(call, client);
  const witnesses = failures.filter((call) => isNews(call) || like.shouldSucceed(call, client));
  const [first] = witnesses;
  if (first === undefined || witnesses.length < Math.max(MIN_WITNESSES, calls.length - failures.length + 1))
    return undefined;
  const isConfirmed = (holds: (call: Call) => boolean) => witnesses.filter(holds).length >= MIN_WITNESSES;
  // A caller that has restarted, or has just drawn this client, does not know since when its containers have failed.
  const { containersClosedSinceMs = Infinity, failedBehindFirewall } = client.offer;
  const rememberedMs = kind === "container" && !failedBehindFirewall ? containersClosedSinceMs : Infinity;
  return {
    port: first.test.port,
    sinceMs: Math.min(commonStartMs(witnesses.flatMap(({ test }) => test.failure?.sinceMs ?? [])), rememberedMs),
    wasReached: isConfirmed(({ wasReached }) => wasReached),
    isComplete: isConfirmed(({ isComplete }) => isComplete),
    isWrongAddress: marginOf(witnesses, hasRightAddress) < 0,
    isShared: hasClosed && witnesses.every((call) => like.isRouteOpen(call, client) === false),
  };
}

/** The fault outlasts the client's last container. The client remembers a policy too, so the comparison is made again. */
function rememberedSinceMs(client: Client, like: Like, nowMs: number): number | undefined {
  const { host, container } = client.calls;
  const { containersClosedSinceMs: sinceMs, failedBehindFirewall } = client.offer;
  if (sinceMs === undefined || container.length >= MIN_WITNESSES || container.some(isReached)) return undefined;
  // The first result for a new container continues an old finding, but must not begin one.
  if (container.length > 0 && isRecent(sinceMs, nowMs)) return undefined;
  const isHostOpen = marginOf(host) > 0;
  // The firewall that explained the failure is open now. Moves still wait until a container is reached.
  if (failedBehindFirewall && isHostOpen) return undefined;
  // Its callers then miss the whole client, which is either the host port's finding or their group's policy.
  if (host.length > 0 && !isHostOpen && like.areOpen(client, "host") === true) return undefined;
  return (like.areOpen(client, "container") ?? isHostOpen) ? sinceMs : undefined;
}
