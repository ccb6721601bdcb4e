/**
 * Keeps the diagnosis of this node's network up to date (beacon/diagnosis/own-host.ts). It normally needs only the
 * node's own state. While this node or a peer reports a fault on a link between them, it also reads the peers' states.
 */
import type { FindingKind } from "../../beacon/diagnosis/kinds.js";
import { diagnoseHost, type HostDiagnosis, isBoundaryOrClusterFinding } from "../../beacon/diagnosis/own-host.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { NodeState } from "../../beacon/records/record.js";
import { faultyPeers } from "../../beacon/records/record-digest.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import type { Clock } from "../../runtime/clock.js";
import type { Cadence } from "../self/cadence.js";
import type { Self } from "../self/self.js";
import type { PeerRecords } from "../watch/peer-records.js";

export interface OwnNetworkDiagnosis extends HostDiagnosis {
  node: string;
  /** The diagnosis was made at this Unix time. */
  atMs: number;
  /** The field is true if an operator has marked the node's fault as known. */
  isKnown: boolean;
}

export interface OwnDiagnosisDeps {
  clock: Pick<Clock, "nowMs" | "monoMs">;
  self: Pick<Self, "records"> & { cadence: Pick<Cadence, "publishIntervalMs"> };
  peerRecords: Pick<PeerRecords, "nodes" | "isAlive" | "faultReporters" | "reread">;
}

/**
 * While this node might be the cause of a fault, its peers' states are reread at this interval, which is just under the
 * tick of 5 s.
 */
const SUSPECT_READ_INTERVAL_MS = 4_500;
/**
 * While this node is not suspected of a fault, its peers' states are reread at least this far apart. The interval grows
 * with the cluster, because a network-wide fault makes all nodes read.
 */
const MIN_READ_INTERVAL_MS = 9_500;
const READ_INTERVAL_PER_NODE_MS = 250;
/** For this long after this sidecar has restarted or stalled, its peers might still report it as unresponsive. */
const RESTART_GRACE_MS = 30_000;
/**
 * For this long after a widespread fault, no single node is blamed, because the last links to recover can have a node
 * in common by chance.
 */
const RECOVERY_GRACE_MS = 60_000;

export class OwnDiagnosis {
  /** The diagnosis is undefined while this sidecar publishes nothing. */
  current: OwnNetworkDiagnosis | undefined;
  #peerStates: Awaited<ReturnType<PeerRecords["reread"]>> | undefined;
  #readAtMs = Number.NEGATIVE_INFINITY;
  #startedMs: number | undefined;
  /** The map has the monotonic time at which each kind of finding last affected many nodes. */
  readonly #widespreadAtMs = new Map<FindingKind, number>();

  constructor(private readonly deps: OwnDiagnosisDeps) {}

  /** Updates `current`. If Consul fails, it uses the records that it has, and then rejects with ConsulError. */
  async update(signal: AbortSignal): Promise<void> {
    const own = this.deps.self.records?.state.record;
    try {
      if (own !== undefined) await this.#readPeerStatesIfDue(own, signal);
    } finally {
      this.current = this.#diagnose();
    }
  }

  async #readPeerStatesIfDue(own: NodeState, signal: AbortSignal): Promise<void> {
    const { clock, self, peerRecords } = this.deps;
    const { links = [] } = own;
    const [faulty, reporters] = [faultyPeers(own), peerRecords.faultReporters()];
    const { findings = [], troubles = [] } = this.current ?? {};
    if (faulty.length + reporters.length + troubles.length === 0) {
      this.#peerStates = undefined;
      return;
    }
    const isSuspect =
      findings.some(({ scope }) => scope === "host") ||
      (!findings.some(isBoundaryOrClusterFinding) &&
        (reporters.length >= 2 || faulty.length * 2 > links.filter(({ sent }) => sent > 0).length));
    const usualMs = Math.max(MIN_READ_INTERVAL_MS, (peerRecords.nodes?.size ?? 0) * READ_INTERVAL_PER_NODE_MS);
    const intervalMs = isSuspect ? SUSPECT_READ_INTERVAL_MS : Math.min(usualMs, self.cadence.publishIntervalMs);
    if (clock.monoMs() - this.#readAtMs < intervalMs) return;
    this.#readAtMs = clock.monoMs();
    this.#peerStates = await peerRecords.reread([...links.map(({ peer }) => peer), ...reporters], signal);
  }

  #diagnose(): OwnNetworkDiagnosis | undefined {
    const { clock, self, peerRecords } = this.deps;
    const state = self.records?.state;
    if (state === undefined) return undefined;
    const nowMs = clock.nowMs();
    const { records = [], knownUntilMs = 0 } = this.#peerStates ?? {};
    const runsSinceMs = Math.max((this.#startedMs ??= nowMs), state.record.stalledAtMs ?? 0);
    const hasJustResumed = this.current?.state !== "bad" && Math.abs(nowMs - runsSinceMs) < RESTART_GRACE_MS;
    const diagnosis = diagnoseHost({
      own: toTrustedView(state),
      peers: records.filter(({ record }) => peerRecords.isAlive(record.node)).map(toTrustedView),
      isMember: (node) => peerRecords.nodes?.has(node) === true,
      isEnding: (kind) =>
        (hasJustResumed && (kind === "no-answer" || kind === "probe-port")) ||
        clock.monoMs() - (this.#widespreadAtMs.get(kind) ?? Number.NEGATIVE_INFINITY) < RECOVERY_GRACE_MS,
      nowMs,
    });
    for (const { kind } of diagnosis.findings.filter(isBoundaryOrClusterFinding))
      this.#widespreadAtMs.set(kind, clock.monoMs());
    return { node: state.record.node, atMs: nowMs, isKnown: knownUntilMs > nowMs, ...diagnosis };
  }
}

/** Wraps a state as a trusted view. The state must be this node's own, or one that PeerRecords trusts. */
function toTrustedView(state: Verified<NodeState>): NodeView {
  const { node: name, nodeId: id, address, datacenter } = state.record;
  return { name, id, address, datacenter, trust: "pinned", alive: true, state };
}
