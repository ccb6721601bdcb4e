/**
 * Runs one sidecar of a simulated host, from its start to its exit. Its probing and its check are the production code,
 * and this file models what they read from Consul.
 */
import type { Verified } from "../../src/beacon/records/envelope.js";
import type { NodeState } from "../../src/beacon/records/record.js";
import { faultyPeers, type RecordDigest } from "../../src/beacon/records/record-digest.js";
import type { SavedObservations } from "../../src/sidecar/disk/observation-file.js";
import { LinkHistory, recordHistory, type SavedHistory } from "../../src/sidecar/probe/links/link-history.js";
import type { Probe } from "../../src/sidecar/probe/create.js";
import { probeKeysFromPrivate } from "../../src/sidecar/probe/probe-keys.js";
import type { Probing } from "../../src/sidecar/probe/probing.js";
import { OwnProblems } from "../../src/sidecar/self/own-problems.js";
import { OwnDiagnosis } from "../../src/sidecar/view/own-diagnosis.js";
import { ClockClaims } from "../../src/sidecar/watch/clocks/clock-claims.js";
import type { SimulatedHost, SimulatedNetwork } from "./simulated-network.js";
import { SimulatedProber } from "./simulated-prober.js";
import { rethrow } from "./simulated-scans.js";
import { wiredProbe } from "./wired-probe.js";

export const PUBLISH_INTERVAL_MS = 100_000;
const VALIDITY_MS = 300_000;
/**
 * A real sidecar signs every five seconds, which would take a third of the simulation's time. While its faults stay the
 * same and its links have more than SETTLED_PROBES probes, the model pauses for up to this long.
 */
const MAX_SIGNING_PAUSE_MS = 20_000;
const SETTLED_PROBES = 30;
export const EMPTY_DIGEST: RecordDigest = { keyId: "", contact: "", ports: "", draws: [] };

/** The contents of the state directory survive a restart. */
export interface StateDirectory {
  observed: SavedObservations;
  history: SavedHistory;
}

export class SimulatedSidecar {
  readonly prober: SimulatedProber;
  readonly probing: Probing;
  /** The check "Network" shows this diagnosis. */
  readonly diagnosis: OwnDiagnosis;
  readonly #probe: Probe;
  readonly #clockClaims: ClockClaims;
  readonly #exit = new AbortController();
  #signed: Verified<NodeState> | undefined;
  /** The other nodes' records as they were when this sidecar last listed the nodes. */
  #listed = new Map<string, Verified<NodeState>>();
  #signedFingerprint = "";
  #failed = new Set<string>();

  constructor(
    private readonly network: SimulatedNetwork,
    private readonly host: SimulatedHost,
  ) {
    const { disk, name } = host;
    const clock = network.time;
    const isLinked = (peer: string) => this.probing.peers.linked.has(peer) || this.probing.peers.dead.has(peer);
    const records = () => this.#signed && { state: this.#signed };
    const self = {
      nodeRef: { node: name, datacenter: network.datacenter },
      memberAddress: name,
      get newest() {
        return records();
      },
      published: undefined,
      problems: new OwnProblems(),
      cadence: { publishIntervalMs: PUBLISH_INTERVAL_MS },
      get records() {
        return records();
      },
    };
    const peerRecords = this.#peerRecords();
    this.prober = new SimulatedProber(network, host, isLinked);
    this.#probe = wiredProbe({
      prober: this.prober,
      peerRecords,
      self,
      clock,
      keys: probeKeysFromPrivate(Buffer.from(name.padEnd(32))),
      history: new CachedHistory(structuredClone(disk.history)),
      saved: { ...structuredClone(disk.observed), write: (observed) => (disk.observed = observed) },
      onResult: rethrow,
    });
    const ownClock = { nowMs: () => network.clocks.nowMsOf(name), monoMs: () => clock.monoMs() };
    this.#clockClaims = new ClockClaims({ clock: ownClock, self, peerRecords });
    this.probing = this.#probe.probing;
    this.diagnosis = new OwnDiagnosis({ clock, self, peerRecords });
  }

  start(): void {
    const { host } = this;
    const { history, linkReports, bind } = this.#probe;
    const own = () => ({ node: host.name, reports: host.sidecar === "running" ? linkReports() : [] });
    const keep = (saved: SavedHistory): void => void (host.disk.history = saved);
    const deps = { history, clock: this.network.time, own, nodes: undefined, keep, onKept: rethrow };
    void recordHistory(deps, this.#exit.signal);
    void bind();
  }

  exit(): void {
    this.#exit.abort();
    void this.prober.stop();
  }

  /** Takes the prober's report, reads the peers' records, chooses the peers and evaluates the links. */
  async evaluate(): Promise<void> {
    this.probing.port.scanMtu = this.host.stateFields.scanMtu;
    const { clocks, hosts } = this.network;
    for (const { name, sidecar, isFailed } of clocks.areAllRight || this.host.isFailed ? [] : hosts)
      if (sidecar === "running" && !isFailed) this.#clockClaims.observe(clocks.lastEventOf(name), false);
    this.prober.makeReport();
    await this.probing.refreshPeers(this.#exit.signal);
  }

  /** Returns a new state, or undefined if nothing in it can call for an early write and `isNeeded` is false. */
  sign(isNeeded: boolean): NodeState | undefined {
    const { name } = this.host;
    const stateFields = { ...this.host.stateFields, ...this.#clockClaims.stateFields() };
    const nowMs = this.network.clocks.nowMsOf(name);
    const { links } = this.probing;
    const own = { ...links.stallFields(), ...stateFields };
    const { issuedAtMs = 0, links: before = [] } = this.#signed?.record ?? {};
    const scans = this.prober.report?.outgoing.map(({ id, scan }) => `${id} ${scan?.isUndecided}`);
    const faults = links
      .faults()
      .map(({ peer, fault: f }) => `${peer} ${f.what} ${f.untilMs} ${f.tcpPasses} ${f.packetBytes}`);
    const fingerprint = `${faults.join()} ${scans?.join()} ${JSON.stringify(own)}`;
    const isSettled = before.every(({ sent, isUndecided }) => !isUndecided && (sent === 0 || sent > SETTLED_PROBES));
    const isRecent = Math.abs(nowMs - issuedAtMs) < MAX_SIGNING_PAUSE_MS && before.length > 0;
    if (!isNeeded && isSettled && isRecent && fingerprint === this.#signedFingerprint) return undefined;
    this.#signedFingerprint = fingerprint;
    // The model leaves reputation out, and a test sets the MTU in the host's own fields.
    const { draws: _draws, observations: _observations, scanMtu: _mtu, ...probed } = this.#probe.stateFields();
    const header = { issuedAtMs: nowMs, validityMs: VALIDITY_MS };
    const record = { node: name, ...header, ...probed, ...stateFields } as NodeState;
    this.#signed = asVerified(record);
    return record;
  }

  updateCheck(): Promise<void> {
    return this.diagnosis.update(this.#exit.signal);
  }

  #peerRecords() {
    const { network, host } = this;
    const nodes = new Map<string, RecordDigest>();
    const others = () => [...this.#listed.values()].filter(({ record }) => record.node !== host.name);
    const isTimely = ({ record }: Verified<NodeState>) => network.clocks.accepts(host.name, record);
    const isAlive = (node: string) => !this.#failed.has(node);
    const faultReporters = () =>
      others().flatMap(({ record }) =>
        isAlive(record.node) && faultyPeers(record).includes(host.name) ? [record.node] : [],
      );
    return {
      nodes,
      servers: [],
      isAlive,
      hasLeft: (node: string) => network.hosts.some(({ name, hasLeft }) => hasLeft && name === node),
      faultReporters,
      records: others,
      gossipEndpointOf: (node: string) => this.#listed.get(node)?.record.probe,
      retry: () => {},
      list: async () => {
        if (host.isFailed) return;
        const all = network.hosts.flatMap(({ name, published }) => (published ? [[name, published] as const] : []));
        // A sidecar keeps the keys of a peer that it has once accepted.
        this.#listed = new Map(all.filter(([name, state]) => this.#listed.has(name) || isTimely(state)));
        nodes.clear();
        for (const [name] of all) nodes.set(name, EMPTY_DIGEST);
      },
      // While a node is failed, the choice of peers also depends on its replies, so there is always news.
      read: async () => {
        const failed = network.hosts.filter((other) => other !== host && (other.isFailed || other.hasLeft));
        const hasNews = this.#failed.size !== failed.length || failed.some(({ isFailed }) => isFailed);
        this.#failed = new Set(failed.map(({ name }) => name));
        return hasNews;
      },
      reread: async (nodes: Iterable<string>) => {
        const names = new Set(nodes);
        const allowed = new Set([...(this.#signed?.record.links ?? []).map(({ peer }) => peer), ...faultReporters()]);
        host.checkReads.records += names.size;
        host.checkReads.beyondPeersAndReporters += Math.max(0, names.size - allowed.size);
        const known = network.hosts.filter(({ name }) => names.has(name) && this.#listed.has(name));
        return { records: known.flatMap(({ published }) => published ?? []).filter(isTimely), knownUntilMs: undefined };
      },
    };
  }
}

/** Keeps each link's baseline until the history changes, because computing it is slow. */
class CachedHistory extends LinkHistory {
  readonly #baselines = new Map<string, ReturnType<LinkHistory["baseline"]>>();

  override add(...step: Parameters<LinkHistory["add"]>): void {
    this.#baselines.clear();
    super.add(...step);
  }

  override baseline(own: string, peer: string, isExact = false) {
    const key = `${peer} ${isExact}`;
    if (!this.#baselines.has(key)) this.#baselines.set(key, super.baseline(own, peer, isExact));
    return this.#baselines.get(key);
  }
}

export function asVerified(record: NodeState): Verified<NodeState> {
  return { key: { hex: record.node }, record } as Verified<NodeState>;
}
