/** The condition of each host by the verdict, and for how long the placement leader has seen it. Pure. */
import { hidesNodes, type Verdict } from "../../../beacon/diagnosis/verdict.js";
import { findingText } from "../../../beacon/diagnosis/wording.js";
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";

export interface HostCondition {
  /**
   * `bad`: a bad finding of scope host names it. `good`: it is measured, and no finding of scope host names it.
   * `unclear`: it is degraded or not measured. `silent`: its sidecar does not publish, or it has left the cluster.
   */
  condition: "bad" | "good" | "unclear" | "silent";
  /** The Nomad client that the host signs as its own. Nothing has checked that yet. */
  clientId?: string | undefined;
  /** The finding of a bad host, as a sentence. */
  finding?: string;
}

export type TimedCondition = HostCondition & { forMs: number };

export interface Conditions {
  /** By node name. */
  hosts: ReadonlyMap<string, TimedCondition>;
  /** When they were observed, on the monotonic clock. */
  atMs: number;
  /** A later attempt to observe them has failed. */
  isStale: boolean;
}

export const NO_CONDITIONS: Conditions = { hosts: new Map(), atMs: Number.NEGATIVE_INFINITY, isStale: true };

/** After a longer time without an observation, all durations start again at 0. */
const MAX_GAP_MS = 60_000;
const PUBLISHING_FAULTS: ReadonlySet<string | undefined> = new Set([undefined, "unhealthy", "no-answer"]);

/** Undefined while Consul does not answer, because the views are old then. */
export function conditionsOf(nodes: readonly NodeView[], verdict: Verdict): Map<string, HostCondition> | undefined {
  if (verdict.silent.some((source) => hidesNodes(source, verdict.silent))) return undefined;
  const ofHosts = verdict.findings.filter(({ scope }) => scope === "host");
  // The verdict has no findings for these hosts, whatever their network does.
  const unjudged = new Set([...verdict.unlinked, ...verdict.known.map(({ node }) => node)]);
  const conditionOf = ({ name, trust, alive, fault, state }: NodeView): HostCondition => {
    const clientId = state?.record.nomadNodeId;
    if (!isTrusted(trust) || alive !== true || !PUBLISHING_FAULTS.has(fault?.what) || state === undefined)
      return { condition: "silent", clientId };
    // The worst finding is the first.
    const finding = ofHosts.find(({ nodes: [node] }) => node === name);
    if (finding?.level === "bad") return { condition: "bad", clientId, finding: findingText(finding) };
    const isUnclear = finding !== undefined || unjudged.has(name) || fault?.isMaintenance === true;
    return { condition: isUnclear ? "unclear" : "good", clientId };
  };
  return new Map(nodes.map((view) => [view.name, conditionOf(view)]));
}

/**
 * Adds an observation, or with undefined a failed one. Only the time between two successful observations counts.
 * `noted`: hosts that count as silent if the observation does not have them.
 */
export function observe(
  before: Conditions,
  seen: ReadonlyMap<string, HostCondition> | undefined,
  noted: readonly string[],
  monoMs: number,
): Conditions {
  if (seen === undefined) return { ...before, isStale: true };
  const gapMs = monoMs - before.atMs;
  const hosts = new Map<string, TimedCondition>();
  for (const node of new Set([...seen.keys(), ...noted])) {
    const now = seen.get(node) ?? { condition: "silent" };
    const last = before.hosts.get(node);
    const continues = last?.condition === now.condition && gapMs <= MAX_GAP_MS;
    const forMs = continues ? last.forMs + (before.isStale ? 0 : gapMs) : 0;
    hosts.set(node, {
      forMs,
      ...now,
      clientId: now.clientId ?? (now.condition === "silent" ? last?.clientId : undefined),
    });
  }
  return { hosts, atMs: monoMs, isStale: false };
}
