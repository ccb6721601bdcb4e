/**
 * Keeps the diagnosis of this node's network up to date (beacon/diagnosis/own-host.ts). It normally needs only the
 * node's own state. While this node or a peer reports a fault on a link between them, it also reads the peers' states.
 */
import type { CatalogNode } from "../../agents/consul/api.js";
import { diagnoseHost, type HostDiagnosis, isBoundaryOrClusterFinding } from "../../beacon/diagnosis/own-host.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { NodeState } from "../../beacon/records/record.js";
import { faultyPeers } from "../../beacon/records/record-digest.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import type { Clock } from "../../runtime/clock.js";
import type { Cadence } from "../self/cadence.js";
import type { SignedRecords } from "../self/self.js";
import type { PeerRecords } from "../watch/peer-records.js";
import { attachSilences, type SilenceReader } from "./silence-reader.js";
import { agentHintsOf, withAgentHint } from "../../beacon/diagnosis/summary/agent-findings.js";

export interface OwnNetworkDiagnosis extends HostDiagnosis, Pick<NodeState, "slowPorts"> {
  node: string;
  /** The diagnosis was made at this Unix time. */
  atMs: number;
}

export interface OwnDiagnosisDeps {
  clock: Pick<Clock, "nowMs" | "monoMs">;
  self: { records: Pick<SignedRecords, "state"> | undefined; cadence: Pick<Cadence, "publishIntervalMs"> };
  peerRecords: Pick<PeerRecords, "nodes" | "records" | "isAlive" | "faultReporters" | "reread">;
  silences?: Pick<SilenceReader, "current" | "refresh" | "catalogOf">;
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
/** This many nodes of the same rack are read, which is enough to show that the rack shares this node's fault. */
const RACK_NEIGHBOURS_TO_READ = 2;

export class OwnDiagnosis {
  /** The diagnosis is undefined while this sidecar publishes nothing. */
  current: OwnNetworkDiagnosis | undefined;
  #peerStates: Awaited<ReturnType<PeerRecords["reread"]>> | undefined;
  #catalog: readonly CatalogNode[] = [];
  #readAtMs = Number.NEGATIVE_INFINITY;
  #startedMs: number | undefined;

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
    const { clock, self, peerRecords, silences } = this.deps;
    const { links = [] } = own;
    const [faulty, reporters] = [faultyPeers(own), peerRecords.faultReporters()];
    const { findings = [], troubles = [] } = this.current ?? {};
    if (faulty.length + reporters.length + troubles.length === 0) {
      this.#peerStates = undefined;
      return;
    }
    const isHit = reporters.length >= 2 || faulty.length * 2 > links.filter(({ sent }) => sent > 0).length;
    // A workload's port can stay closed for months, so reports about it are reread only at the usual interval.
    const areOnlyPortsClosed = troubles.length === 0 && this.#hasFailedCalls(own);
    const isSuspect =
      findings.some(({ scope, kind }) => scope === "host" && kind !== "workload-ports") ||
      (isHit && !areOnlyPortsClosed && !findings.some(isBoundaryOrClusterFinding));
    const usualMs = Math.max(MIN_READ_INTERVAL_MS, (peerRecords.nodes?.size ?? 0) * READ_INTERVAL_PER_NODE_MS);
    const intervalMs = isSuspect ? SUSPECT_READ_INTERVAL_MS : Math.min(usualMs, self.cadence.publishIntervalMs);
    if (clock.monoMs() - this.#readAtMs < intervalMs) return;
    this.#readAtMs = clock.monoMs();
    const peers = new Set([...reporters, ...links.map(({ peer }) => peer)]);
    // The neighbours take the places of the last peers, so that no more records are read.
    const wanted = new Set([...(isHit || isSuspect ? this.#rackNeighbours(own, peers) : []), ...peers]);
    if (silences !== undefined) {
      await silences.refresh(own.datacenter, signal);
      this.#catalog = await silences.catalogOf([own.node, ...peers], signal);
    }
    this.#peerStates = await peerRecords.reread([...wanted].slice(0, peers.size), signal);
  }

  /** Returns whether the states that were last read have a failed call from or to this node. */
  #hasFailedCalls(own: NodeState): boolean {
    const states = this.#peerStates?.records.map(({ record }) => record) ?? [];
    const calls = states.flatMap(({ portTests = [] }) => portTests.filter(({ peer }) => peer === own.node));
    return states.length > 0 && [...calls, ...(own.portTests ?? [])].some(({ failure }) => failure !== undefined);
  }

  /** Returns a few nodes of this node's rack, or else of its zone. In a large cluster none of them might be a peer. */
  #rackNeighbours(own: NodeState, peers: ReadonlySet<string>): string[] {
    const { peerRecords } = this.deps;
    const label = own.rack === undefined ? "zone" : "rack";
    return (own[label] === undefined ? [] : peerRecords.records())
      .filter(
        ({ record }) => record[label] === own[label] && record.node !== own.node && peerRecords.isAlive(record.node),
      )
      .map(({ record }) => record.node)
      .sort((a, b) => Number(peers.has(b)) - Number(peers.has(a)))
      .slice(0, RACK_NEIGHBOURS_TO_READ);
  }

  #diagnose(): OwnNetworkDiagnosis | undefined {
    const { clock, self, peerRecords } = this.deps;
    const state = self.records?.state;
    if (state === undefined) return undefined;
    const nowMs = clock.nowMs();
    const { records = [], knownUntilMs = 0 } = this.#peerStates ?? {};
    const runsSinceMs = Math.max((this.#startedMs ??= nowMs), state.record.stalledAtMs ?? 0);
    const hasJustResumed = this.current?.state !== "bad" && Math.abs(nowMs - runsSinceMs) < RESTART_GRACE_MS;
    const labelled = records.length === 0 ? [] : [...peerRecords.records(), ...records, state];
    const labels = new Map(labelled.map(({ record }) => [record.node, record]));
    const { node, links = [], slowPorts } = state.record;
    const silences = [
      ...new Set([node, ...links.map(({ peer }) => peer), ...records.map(({ record }) => record.node)]),
    ].map((name) => ({ name, ...(name === node && { knownUntilMs }) }));
    attachSilences(silences, this.deps.silences?.current ?? [], this.#catalog, (name) => labels.get(name));
    const diagnosis = diagnoseHost({
      own: toTrustedView(state),
      peers: records.filter(({ record }) => peerRecords.isAlive(record.node)).map(toTrustedView),
      isMember: (node) => peerRecords.nodes?.has(node) === true,
      labelsOf: (node) => labels.get(node) ?? {},
      hasJustResumed,
      silences,
      nowMs,
    });
    const hints = agentHintsOf([toTrustedView(state)]);
    const findings = diagnosis.findings.map((finding) => withAgentHint(finding, hints));
    return { node, atMs: nowMs, ...diagnosis, findings, ...(slowPorts && { slowPorts }) };
  }
}

/** Wraps a state as a trusted view. The state must be this node's own, or one that PeerRecords trusts. */
function toTrustedView(state: Verified<NodeState>): NodeView {
  const { node: name, nodeId: id, address, datacenter } = state.record;
  return { name, id, address, datacenter, trust: "pinned", alive: true, state };
}
