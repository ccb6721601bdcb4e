/** Classifies each node by the cluster's diagnosis, and tracks how long it has been in that condition. It does no I/O. */
import { isAboutClock } from "../../../beacon/diagnosis/causes/clocks.js";
import type { DiagnosisInputs } from "../../../beacon/diagnosis/diagnosis.js";
import type { Finding } from "../../../beacon/diagnosis/findings.js";
import type { PortAccess } from "../../../beacon/diagnosis/reach/access.js";
import { healthForWorkOf, outageHidesNodeStates, type CurrentHealth } from "../../../beacon/diagnosis/verdict.js";
import { findingText } from "../../../beacon/diagnosis/wording.js";
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";

export interface NodeCondition {
  /**
   * `bad`: the diagnosis blames the node itself for a bad fault. `good`: the node is measured and the diagnosis blames
   * it for nothing. `unclear`: the node is degraded, not measured or in maintenance. `unresponsive`: its sidecar does
   * not publish, or the node has left the cluster. A running node that Consul reports as failed only because of a bad
   * fault is `bad`.
   */
  condition: "bad" | "good" | "unclear" | "unresponsive";
  /** The node reports this Nomad client as its own. The claim is signed, but not yet checked against Nomad. */
  clientId?: string | undefined;
  /** If the node's condition is `bad`, this sentence describes its fault to the operator. */
  finding?: string;
  /** An `unclear` node might still be bad if it is not measured, is in maintenance, or has a fault marked as known. */
  isUnjudged?: boolean;
  /** True if the node is not `bad`, but is down in Consul, in maintenance, or has a fault that is marked as known. */
  isUnfit?: boolean;
  /** True if the node's sidecar stalls too much to notice a fault. That leaves its condition as it is. */
  isTooBusy?: boolean;
  /** True if the node is `unresponsive` only because it has no sidecar, and Consul reports it as alive. */
  isAliveWithoutSidecar?: boolean;
  /** True if the node's links have a bad fault for which no single node is to blame. That leaves its condition as it is. */
  sharesFault?: boolean;
  /** Says whether the other nodes reach the node's workloads. That leaves its condition as it is. */
  ports?: PortAccess | undefined;
}

/** The durations are those that the placement leader has observed itself. */
export interface TimedNodeCondition extends NodeCondition {
  /** The node has been in this condition for this long without interruption. */
  forMs: number;
  /** The node has been bad for this long in its current fault. Time as `unclear` or `unresponsive` pauses the count. */
  badForMs: number;
  /** The node has not been bad for this long. */
  notBadForMs: number;
}

/**
 * Holds the nodes' conditions as the placement leader has observed them. `nodes` is keyed by node name, and `atMs` is
 * monotonic time.
 */
export type ObservedConditions =
  /** This sidecar has observed nothing since it became the leader. */
  | { state: "none"; nodes: ReadonlyMap<string, never> }
  /** The last attempt to observe the nodes succeeded, at `atMs`. */
  | { state: "fresh"; nodes: ReadonlyMap<string, TimedNodeCondition>; atMs: number }
  /** An attempt has failed since the observation at `atMs`. */
  | { state: "stale"; nodes: ReadonlyMap<string, TimedNodeCondition>; atMs: number };

export const NO_CONDITIONS: ObservedConditions = { state: "none", nodes: new Map<string, never>() };

/**
 * If two observations are further apart than this, the time that each node has spent in its condition restarts at 0.
 */
const MAX_OBSERVATION_GAP_MS = 60_000;
/** A fault is over when the node is good, or has not been bad for this long. */
const MAX_FAULT_PAUSE_MS = 300_000;
/** A node with no fault, or with one of these, still publishes its records. */
const FAULTS_THAT_STILL_PUBLISH: ReadonlySet<string | undefined> = new Set([undefined, "unhealthy", "no-answer"]);

/**
 * Returns each node's condition by name, or undefined during a Consul outage, because the node views are stale then.
 * A view does not say whether a node without a sidecar is alive. That needs the names of the nodes that have `failed` in Consul.
 */
export function classifyNodes(
  nodes: readonly NodeView[],
  verdict: CurrentHealth,
  failed?: readonly string[],
  ports?: ReadonlyMap<string, PortAccess>,
): Map<string, NodeCondition> | undefined {
  if (verdict.silent.some((source) => outageHidesNodeStates(source, verdict.silent))) return undefined;
  const nodeFindings = verdict.findings.filter(({ scope }) => scope === "host");
  // The diagnosis cannot judge these nodes, so the lack of a finding does not mean that their network is good.
  const known = verdict.silenced.flatMap(({ silence: { mode, target } }) =>
    mode === "known" && "node" in target ? target.node : [],
  );
  const unjudged = new Set([...verdict.unlinked, ...known]);
  const failedByNetwork = new Set(verdict.missed.flatMap(({ node, cause }) => (cause?.level === "bad" ? node : [])));
  const sharedFaults = verdict.findings.filter(isSharedFault);
  const hasClusterFault = sharedFaults.some(({ scope }) => scope === "cluster");
  const endsOfFaults = new Set(sharedFaults.flatMap(({ nodes: ends }) => ends));
  const conditionOf = ({ name, trust, alive, fault, state }: NodeView): NodeCondition => {
    const clientId = state?.record.nomadNodeId;
    const isRunning = (alive === true && FAULTS_THAT_STILL_PUBLISH.has(fault?.what)) || failedByNetwork.has(name);
    // A node still counts as drained if its sidecar has not started again.
    const isInMaintenance = fault?.isMaintenance === true && fault.isDrained !== true;
    const unfit = (alive === false || isInMaintenance || known.includes(name)) && { isUnfit: true };
    if (trust === "no-sidecar" && fault === undefined && !unfit && failed?.includes(name) === false)
      return { condition: "unresponsive", isAliveWithoutSidecar: true };
    if (!isTrusted(trust) || !isRunning || state === undefined)
      return { condition: "unresponsive", clientId, ...unfit };
    // The findings are sorted worst first.
    const finding = nodeFindings.find(({ nodes: [node] }) => node === name);
    // A wrong clock harms the measurements, and not the network on which work depends.
    if (finding?.level === "bad" && !isAboutClock(finding))
      return { condition: "bad", clientId, finding: findingText(finding) };
    const isUnjudged = unjudged.has(name) || fault?.isMaintenance === true;
    const sharesFault = hasClusterFault || endsOfFaults.has(name);
    return {
      condition: finding !== undefined || isUnjudged ? "unclear" : "good",
      clientId,
      isUnjudged,
      sharesFault,
      ...(state.record.isTooBusy && { isTooBusy: true }),
      ...unfit,
    };
  };
  return new Map(nodes.map((view) => [view.name, { ...conditionOf(view), ports: ports?.get(view.name) }]));
}

/** Returns the IDs of the clients that the leader would find bad with the same records. */
export function badClientIds(inputs: DiagnosisInputs): string[] {
  const conditions = classifyNodes(inputs.nodes, healthForWorkOf({ ...inputs, silent: [] }))?.values() ?? [];
  return [...conditions].flatMap(({ condition, clientId }) => (condition === "bad" && clientId) || []);
}

/** A link counts too, because a new node's fault shows on its links before they have enough probes to blame it. */
function isSharedFault(finding: Finding): boolean {
  const { scope, level, links } = finding;
  return scope !== "host" && level === "bad" && links > 0 && !isAboutClock(finding);
}

/**
 * Returns the conditions after one more observation. `seen` is undefined if the observation failed. Only the time
 * between two successful observations adds to a duration. A node of `inLedger` that is missing from `seen` counts as
 * unresponsive.
 */
export function addObservation(
  before: ObservedConditions,
  seen: ReadonlyMap<string, NodeCondition> | undefined,
  inLedger: readonly string[],
  monoMs: number,
): ObservedConditions {
  if (seen === undefined) return before.state === "fresh" ? { ...before, state: "stale" } : before;
  const gapMs = before.state === "none" ? Infinity : monoMs - before.atMs;
  const elapsedMs = before.state === "fresh" ? gapMs : 0;
  const nodes = new Map<string, TimedNodeCondition>();
  for (const node of new Set([...seen.keys(), ...inLedger])) {
    const now = seen.get(node) ?? { condition: "unresponsive" };
    const last = before.nodes.get(node);
    nodes.set(node, {
      ...durationsOf(now, gapMs <= MAX_OBSERVATION_GAP_MS ? last : undefined, elapsedMs),
      ...now,
      clientId: now.clientId ?? (now.condition === "unresponsive" ? last?.clientId : undefined),
    });
  }
  return { state: "fresh", nodes, atMs: monoMs };
}

/** Returns the IDs of the bad and the unresponsive clients. One whose sidecar was removed is avoided only for a while. */
export function avoidedClients(nodes: Iterable<TimedNodeCondition>): Set<string> {
  const isAvoided = ({ condition, isAliveWithoutSidecar, forMs }: TimedNodeCondition) =>
    condition === "bad" || (condition === "unresponsive" && !(isAliveWithoutSidecar && forMs >= MAX_FAULT_PAUSE_MS));
  return new Set([...nodes].filter(isAvoided).flatMap(({ clientId }) => clientId ?? []));
}

function durationsOf({ condition }: NodeCondition, last: TimedNodeCondition | undefined, elapsedMs: number) {
  if (last === undefined) return { forMs: 0, badForMs: 0, notBadForMs: 0 };
  const forMs = last.condition === condition ? last.forMs + elapsedMs : 0;
  const badForMs = last.badForMs + (last.condition === "bad" ? elapsedMs : 0);
  const notBadForMs = condition === "bad" || last.condition === "bad" ? 0 : last.notBadForMs + elapsedMs;
  const isOver = condition === "good" || notBadForMs >= MAX_FAULT_PAUSE_MS;
  return { forMs, badForMs: isOver ? 0 : badForMs, notBadForMs };
}
