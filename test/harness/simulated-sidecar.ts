/**
 * Runs one sidecar of a simulated host, from its start to its exit. It joins the production classes as
 * sidecar/probe/create.ts does, and models what they read from Consul.
 */
import type { Verified } from "../../src/beacon/records/envelope.js";
import type { NodeState } from "../../src/beacon/records/record.js";
import { faultyPeers } from "../../src/beacon/records/record-digest.js";
import { omitUndefined } from "../../src/beacon/omit-undefined.js";
import type { SavedObservations } from "../../src/sidecar/disk/observation-file.js";
import { LinkHistory, recordHistory, type SavedHistory } from "../../src/sidecar/probe/links/link-history.js";
import { Probing, type ProbingDeps } from "../../src/sidecar/probe/probing.js";
import { DEFAULT_PEER_COUNT } from "../../src/sidecar/probe/choose-peers.js";
import { OwnDiagnosis, type OwnDiagnosisDeps } from "../../src/sidecar/view/own-diagnosis.js";
import type { SimulatedHost, SimulatedNetwork } from "./simulated-network.js";
import { SimulatedProber } from "./simulated-prober.js";

export const PUBLISH_INTERVAL_MS = 100_000;
const VALIDITY_MS = 300_000;
/**
 * A real sidecar signs every five seconds, which would take a third of the simulation's time. While its faults stay the
 * same and its links have more than SETTLED_PROBES probes, the model pauses for up to this long.
 */
const MAX_SIGNING_PAUSE_MS = 20_000;
const SETTLED_PROBES = 30;
const KEYS = { outgoing: new Uint8Array(), incoming: new Uint8Array() };
const RETHROW = {
  onResult: (error: unknown): void => {
    if (error !== undefined) throw error;
  },
};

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
  readonly #history: LinkHistory;
  /** The baselines change only when the history is saved. */
  readonly #baselines = new Map<string, ReturnType<LinkHistory["baseline"]>>();
  readonly #exit = new AbortController();
  #signed: Verified<NodeState> | undefined;
  /** The map has the other nodes' records as they were when this sidecar last listed the nodes. */
  #listed = new Map<string, Verified<NodeState>>();
  #faultsFingerprint = "";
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
      cadence: { publishIntervalMs: PUBLISH_INTERVAL_MS },
      get records() {
        return records();
      },
    };
    const peerRecords = this.#peerRecords();
    this.prober = new SimulatedProber(network, host, isLinked);
    this.#history = new LinkHistory(structuredClone(disk.history));
    this.probing = new Probing({
      // The model has only those members of these three that the production classes use here.
      ...({ prober: this.prober, peerRecords, self } as unknown as Pick<
        ProbingDeps,
        "prober" | "peerRecords" | "self"
      >),
      clock,
      logger: { debug: () => {} },
      intervalMs: 1_000,
      peers: DEFAULT_PEER_COUNT,
      bind: undefined,
      advertiseAddr: undefined,
      publicKey: name,
      deriveKeys: () => KEYS,
      baselineOf: (peer) => {
        if (!this.#baselines.has(peer)) this.#baselines.set(peer, this.#history.baseline(name, peer));
        return this.#baselines.get(peer);
      },
      saved: { ...structuredClone(disk.observed), write: (observed) => (disk.observed = observed) },
      onJudged: (faults) => {
        this.#faultsFingerprint = faults
          .map(({ peer, fault: f }) => `${peer} ${f.what} ${f.untilMs} ${f.tcpPasses} ${f.packetBytes}`)
          .join();
      },
      portHealth: RETHROW,
      recordsHealth: RETHROW,
      diskHealth: RETHROW,
    });
    this.diagnosis = new OwnDiagnosis({ clock, self, peerRecords } as unknown as OwnDiagnosisDeps);
  }

  start(): void {
    const { host } = this;
    const own = () => ({ node: host.name, halves: host.sidecar === "running" ? this.probing.links.linkReports() : [] });
    const keep = (history: SavedHistory): void => {
      host.disk.history = history;
      this.#baselines.clear();
    };
    const deps = { history: this.#history, clock: this.network.time, own, nodes: undefined, keep };
    void recordHistory({ onKept: RETHROW.onResult, ...deps }, this.#exit.signal);
  }

  exit(): void {
    this.#exit.abort();
    this.prober.scans.scanner.setTargets([]);
  }

  /** Takes the prober's report, reads the peers' records, chooses the peers and evaluates the links. */
  async evaluate(): Promise<void> {
    this.probing.port.scanMtu = this.host.stateFields.scanMtu;
    this.prober.makeReport();
    await this.probing.refreshPeers(this.#exit.signal);
  }

  /** Returns a new state, or undefined if nothing in it can call for an early write and `isNeeded` is false. */
  sign(isNeeded: boolean): NodeState | undefined {
    const { name, number, stateFields } = this.host;
    const { links } = this.probing;
    const own = { ...links.stallFields(), ...stateFields };
    const { issuedAtMs = 0, links: before = [] } = this.#signed?.record ?? {};
    const scans = this.prober.report?.outgoing.map(({ id, scan }) => `${id} ${scan?.isUndecided}`);
    const fingerprint = `${this.#faultsFingerprint} ${scans?.join()} ${JSON.stringify(own)}`;
    const isSettled = before.every(({ sent, isUndecided }) => !isUndecided && (sent === 0 || sent > SETTLED_PROBES));
    const isRecent = this.network.time.nowMs() - issuedAtMs < MAX_SIGNING_PAUSE_MS && before.length > 0;
    if (!isNeeded && isSettled && isRecent && fingerprint === this.#signedFingerprint) return undefined;
    this.#signedFingerprint = fingerprint;
    const reports = links.linkReports();
    const otherFaults = links.otherFaults(reports);
    const record = omitUndefined({
      node: name,
      issuedAtMs: this.network.time.nowMs(),
      validityMs: VALIDITY_MS,
      probe: { address: name, port: number, publicKey: name },
      links: reports,
      otherFaults: otherFaults.length === 0 ? undefined : otherFaults,
      ...own,
    }) as NodeState;
    this.#signed = asVerified(record);
    return record;
  }

  updateCheck(): Promise<void> {
    return this.diagnosis.update(this.#exit.signal);
  }

  #peerRecords() {
    const { network, host } = this;
    const listed = () => this.#listed;
    const others = () => [...this.#listed.values()].filter(({ record }) => record.node !== host.name);
    const isAlive = (node: string) => !this.#failed.has(node);
    const faultReporters = () =>
      others().flatMap(({ record }) =>
        isAlive(record.node) && faultyPeers(record).includes(host.name) ? [record.node] : [],
      );
    return {
      get nodes() {
        return listed();
      },
      servers: [],
      isAlive,
      hasLeft: (node: string) => network.hosts.some(({ name, hasLeft }) => hasLeft && name === node),
      faultReporters,
      records: others,
      gossipEndpointOf: (node: string) => this.#listed.get(node)?.record.probe,
      retry: () => {},
      list: async () => {
        if (host.isFailed) return;
        this.#listed = new Map(network.hosts.flatMap(({ name, published }) => (published ? [[name, published]] : [])));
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
        return { records: known.flatMap(({ published }) => published ?? []), knownUntilMs: undefined };
      },
    };
  }
}

export function asVerified(record: NodeState): Verified<NodeState> {
  return { key: { hex: record.node }, record } as Verified<NodeState>;
}
