/** Judges the hosts that have no sidecar, by the handshakes that other nodes have signed (features/steering/hosts/). Pure. */
import { groupByKey } from "../../../base/group-by.js";
import {
  FAST_HANDSHAKES,
  type HandshakeReport,
  handshakeStatusOf,
  REPORTED_HANDSHAKES,
} from "../../records/codecs/handshake-codec.js";
import { isCurrent, isTrusted, type NodeView } from "../../trust/node-view.js";
import { MIN_WITNESSES } from "../faulty-nodes.js";
import type { Finding } from "../findings.js";
import { issueFromFault } from "../link-issue.js";
import { KINDS_THAT_DROP_PACKETS } from "./agent-findings.js";

/** The most that a window of handshakes loses on a path whose own loss is only slight. */
const MAX_SLIGHT_LOSS_RATIO = 0.15;
const PUBLISHING_MS = 30_000;

export interface SignedHandshakes extends HandshakeReport {
  signer: string;
}

/** The reports on each host, by its name. */
export type HandshakesByHost = ReadonlyMap<string, readonly SignedHandshakes[]>;

export interface WatchedHost {
  node: string;
  /** False if the host has never answered, as behind a firewall. */
  isMeasured: boolean;
}

/** Returns the current reports of trusted nodes on the members that have no sidecar. */
export function handshakesByHost(nodes: readonly NodeView[]): HandshakesByHost {
  const signers = nodes.filter((view) => view.state?.record.handshakes && isTrusted(view.trust) && isCurrent(view));
  const reports = signers.flatMap(
    ({ name, state }) => state?.record.handshakes?.map((report) => ({ signer: name, ...report })) ?? [],
  );
  const ids = new Map(nodes.filter(({ trust }) => trust === "no-sidecar").map(({ name, id }) => [name, id]));
  return groupByKey(
    reports.filter(({ node, nodeId }) => ids.get(node) === nodeId),
    ({ node }) => node,
  );
}

/**
 * `others` has the findings on the sidecars' own links. `findingsWithin` returns those of the last milliseconds, including
 * the ended ones. A host that is down or has left is not judged.
 */
export function judgeWatchedHosts(
  nodes: readonly NodeView[],
  others: readonly Finding[],
  findingsWithin: (ms: number) => readonly Finding[] = () => [],
): { hosts: WatchedHost[]; findings: Finding[] } {
  const watched = [...handshakesByHost(nodes)].filter(([node]) => !nodes.find(({ name }) => name === node)?.fault);
  const present = others.filter(dropsPackets);
  const suspected = watched.filter(([, reports]) => findingOf(reports, present, []) !== undefined);
  // After a repair, the links recover long before the lost handshakes have left their window.
  const recent = suspected.length === 0 ? [] : findingsWithin(windowMs(watched.length)).filter(dropsPackets);
  return {
    hosts: watched.map(([node, reports]) => ({ node, isMeasured: reports.some(({ sent }) => sent > 0) })),
    findings: suspected.flatMap(([, reports]) => findingOf(reports, present, recent) ?? []),
  };
}

/** Returns true while the reports still show the finding's fault, even if another finding has come to explain it. */
export function isStillReported({ kind, nodes: [node = ""] }: Finding, nodes: readonly NodeView[]): boolean {
  const reports = handshakesByHost(nodes).get(node) ?? [];
  // A sidecar that has restarted counts losses for a while before it names the fault again.
  const isSuspicious = (report: HandshakeReport) =>
    kind === "loss" && report.lost > 1 && report.sent < REPORTED_HANDSHAKES.full;
  return reports.filter((report) => handshakeStatusOf(report) === kind || isSuspicious(report)).length >= MIN_WITNESSES;
}

/** Returns true if each sidecar that has ever reached the finding's host reports a fault of it. */
export function isSeenByAllMeasurers({ nodes: [node = ""] }: Finding, nodes: readonly NodeView[]): boolean {
  return (handshakesByHost(nodes).get(node) ?? []).every((report) => handshakeStatusOf(report) !== "good");
}

/** Returns the time in which a measurer of this many hosts replaces all handshakes of its windows, and publishes that. */
function windowMs(hosts: number): number {
  return (
    Math.ceil(hosts / FAST_HANDSHAKES.hosts) * REPORTED_HANDSHAKES.full * FAST_HANDSHAKES.intervalMs + PUBLISHING_MS
  );
}

function dropsPackets({ kind }: Finding): boolean {
  return KINDS_THAT_DROP_PACKETS.includes(kind);
}

function findingOf(
  reports: readonly SignedHandshakes[],
  present: readonly Finding[],
  recent: readonly Finding[],
): Finding | undefined {
  const faulty = reports.flatMap((report) => (report.fault === undefined ? [] : { ...report, ...report.fault }));
  const signers = faulty.map(({ signer }) => signer);
  const witnesses = faulty
    .filter((report) => !present.some((cause) => explains(cause, report, signers)))
    .filter((report) => !recent.some((cause) => hasExplained(cause, report, signers)))
    .sort((a, b) => a.lossRatio - b.lossRatio);
  const links = new Set(witnesses.map(({ signer }) => signer)).size;
  // The median, because each figure rests on a few handshakes at first.
  const typical = witnesses[Math.floor((witnesses.length - 1) / 2)];
  if (typical === undefined || links < MIN_WITNESSES) return undefined;
  const { node, service, signer, sinceMs, lossRatio } = typical;
  const kind = handshakeStatusOf(typical) === "no-answer" ? "no-answer" : "loss";
  const worst = issueFromFault(
    { what: kind, sinceMs, lossRatio },
    { name: signer, publicKey: "" },
    { name: node, publicKey: "" },
  );
  return {
    kind,
    scope: "host",
    level: "bad",
    nodes: [node],
    sinceMs,
    links,
    worst,
    hint: { type: "target-host", service },
  };
}

/** An ended fault leaves lost handshakes behind only at its own nodes, and never makes a host stop answering. */
function hasExplained(
  cause: Finding,
  report: SignedHandshakes & { lossRatio: number },
  signers: readonly string[],
): boolean {
  const isAffected = cause.sides?.some(({ nodes }) => nodes.includes(report.signer)) ?? true;
  return isAffected && handshakeStatusOf(report) === "loss" && explains(cause, report, signers);
}

/** `signers` has all nodes that report a fault of the host. A boundary lies on the paths of only one of its sides. */
function explains(
  { scope, level, nodes, sides }: Finding,
  { signer, lossRatio }: { signer: string; lossRatio: number },
  signers: readonly string[],
): boolean {
  if (level !== "bad" && lossRatio > MAX_SLIGHT_LOSS_RATIO) return false;
  if (sides !== undefined) return !sides.every((side) => signers.some((one) => side.nodes.includes(one)));
  return scope === "cluster" || nodes.includes(signer);
}
