/**
 * Keeps the diagnosis of this host up to date (beacon/diagnosis/own-host.ts). At rest it uses the host's own record and
 * reads nothing. While one of the host's links has a fault, it reads the records of the hosts at their other ends.
 *
 *   at rest ──this host signs a fault, or a peer's digest names this host──▶ reading ──no link has a fault──▶ at rest
 */
import type { FindingKind } from "../../beacon/diagnosis/kinds.js";
import { diagnoseHost, type HostDiagnosis, isWide } from "../../beacon/diagnosis/own-host.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { NodeState } from "../../beacon/records/record.js";
import { faultyPeers } from "../../beacon/records/record-digest.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import type { Clock } from "../../runtime/clock.js";
import type { Cadence } from "../self/cadence.js";
import type { Self } from "../self/self.js";
import type { PeerRecords } from "../watch/peer-records.js";

export interface OwnNetwork extends HostDiagnosis {
  node: string;
  /** Unix milliseconds of the diagnosis. */
  atMs: number;
  /** An operator has marked the host's trouble as known. */
  isKnown: boolean;
}

export interface OwnDiagnosisDeps {
  clock: Pick<Clock, "nowMs" | "monoMs">;
  self: Pick<Self, "records"> & { cadence: Pick<Cadence, "publishIntervalMs"> };
  peerRecords: Pick<PeerRecords, "nodes" | "isAlive" | "accusers" | "readAgain">;
}

/** Between two reads while a finding could name this host. It is a little less than a beat of 5 s. */
const SUSPECT_READ_MS = 4_500;
/** Otherwise the pause grows with the cluster, because a fault of the whole network makes all hosts read. */
const READ_MIN_MS = 9_500;
const READ_PER_NODE_MS = 250;
/** For so long after a restart or a stall, the peers' records can still say that this host does not answer. */
const RETURN_MS = 30_000;
/** After a fault of many hosts, the links recover one by one. The last ones can have one host in common by chance. */
const RECOVERY_MS = 60_000;

export class OwnDiagnosis {
  /** Undefined while this sidecar publishes nothing. */
  current: OwnNetwork | undefined;
  #read: Awaited<ReturnType<PeerRecords["readAgain"]>> | undefined;
  #readAtMs = Number.NEGATIVE_INFINITY;
  #startedMs: number | undefined;
  /** When a finding about many hosts last had each kind, on the monotonic clock. */
  readonly #wideAtMs = new Map<FindingKind, number>();

  constructor(private readonly deps: OwnDiagnosisDeps) {}

  /** Rejects with ConsulError, after a diagnosis by the records that were read before. */
  async update(signal: AbortSignal): Promise<void> {
    const own = this.deps.self.records?.state.record;
    try {
      if (own !== undefined) await this.#readIfDue(own, signal);
    } finally {
      this.current = this.#diagnose();
    }
  }

  async #readIfDue(own: NodeState, signal: AbortSignal): Promise<void> {
    const { clock, self, peerRecords } = this.deps;
    const { links = [] } = own;
    const [faulty, accusers] = [faultyPeers(own), peerRecords.accusers()];
    const { findings = [], troubles = [] } = this.current ?? {};
    if (faulty.length + accusers.length + troubles.length === 0) {
      this.#read = undefined;
      return;
    }
    const isSuspect =
      findings.some(({ scope }) => scope === "host") ||
      (!findings.some(isWide) &&
        (accusers.length >= 2 || faulty.length * 2 > links.filter(({ sent }) => sent > 0).length));
    const usualMs = Math.max(READ_MIN_MS, (peerRecords.nodes?.size ?? 0) * READ_PER_NODE_MS);
    const pauseMs = isSuspect ? SUSPECT_READ_MS : Math.min(usualMs, self.cadence.publishIntervalMs);
    if (clock.monoMs() - this.#readAtMs < pauseMs) return;
    this.#readAtMs = clock.monoMs();
    this.#read = await peerRecords.readAgain([...links.map(({ peer }) => peer), ...accusers], signal);
  }

  #diagnose(): OwnNetwork | undefined {
    const { clock, self, peerRecords } = this.deps;
    const state = self.records?.state;
    if (state === undefined) return undefined;
    const nowMs = clock.nowMs();
    const { records = [], knownUntilMs = 0 } = this.#read ?? {};
    const runsSinceMs = Math.max((this.#startedMs ??= nowMs), state.record.stalledAtMs ?? 0);
    const hasReturned = this.current?.state !== "bad" && Math.abs(nowMs - runsSinceMs) < RETURN_MS;
    const diagnosis = diagnoseHost({
      own: viewOf(state),
      peers: records.filter(({ record }) => peerRecords.isAlive(record.node)).map(viewOf),
      isMember: (node) => peerRecords.nodes?.has(node) === true,
      isEnding: (kind) =>
        (hasReturned && (kind === "no-answer" || kind === "probe-port")) ||
        clock.monoMs() - (this.#wideAtMs.get(kind) ?? Number.NEGATIVE_INFINITY) < RECOVERY_MS,
      nowMs,
    });
    for (const { kind } of diagnosis.findings.filter(isWide)) this.#wideAtMs.set(kind, clock.monoMs());
    return { node: state.record.node, atMs: nowMs, isKnown: knownUntilMs > nowMs, ...diagnosis };
  }
}

/** The record is this host's own, or one that peer-records.ts trusts. */
function viewOf(state: Verified<NodeState>): NodeView {
  const { node: name, nodeId: id, address, datacenter } = state.record;
  return { name, id, address, datacenter, trust: "pinned", alive: true, state };
}
