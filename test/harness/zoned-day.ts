/**
 * Simulates a day of changing peers in a cluster with zones. The digest keys, the choice of peers, each sidecar's summary
 * and link reports, and the listing are the production code. Packets are not modelled: a link has its statistics at once.
 */
import { withNetworkValues } from "../../src/beacon/quality/peer-measurements.js";
import { type LinkSummary, summarizeProbes } from "../../src/beacon/quality/statistics.js";
import type { Verified } from "../../src/beacon/records/envelope.js";
import type { NodeState } from "../../src/beacon/records/record.js";
import { parseDigests, type RecordDigest } from "../../src/beacon/records/record-digest.js";
import type { NetworkValues, NodeView } from "../../src/beacon/trust/node-view.js";
import type { Probe } from "../../src/sidecar/probe/create.js";
import { probeKeysFromPrivate } from "../../src/sidecar/probe/probe-keys.js";
import type { ProbeReport } from "../../src/sidecar/probe/thread/probe-report.js";
import { ReachHistory } from "../../src/sidecar/probe/thread/reach-history.js";
import { DigestWriter } from "../../src/sidecar/publish/state-writer.js";
import { OwnProblems } from "../../src/sidecar/self/own-problems.js";
import { KvStore } from "./kv-store.js";
import { seededRandom } from "./seeded-random.js";
import { type ProbeModel, wiredProbe } from "./wired-probe.js";

export const WITHIN_ZONE_US = 50;
export const EPOCHS_PER_DAY = 48;
const EPOCH_MS = 1_800_000;
const START_MS = 1_795_464_000_000;
/** Each link's times are up to this share above the nominal ones. */
const NOISE_SHARE = 0.1;
const JITTER_SHARE = 0.1;

export interface ZoneLayout {
  /** The number of nodes in each zone. The zone `none` stands for nodes without one. */
  sizes: Readonly<Record<string, number>>;
  /** The round trip between two zones, keyed by their names in alphabetical order, such as `ab`. The default is 1 ms. */
  betweenUs?: Readonly<Record<string, number>>;
}

export interface ZonedNode {
  name: string;
  zone: string;
  /** The node would sign these values. */
  signed: NetworkValues;
  listed: NetworkValues;
  peers: readonly string[];
}

interface Sidecar {
  zone: string;
  state: Verified<NodeState>;
  probe: Probe;
  prober: { report: ProbeReport | undefined };
  /** The nodes whose records the sidecar reads, and whose probes it therefore answers. */
  known: ReadonlySet<string>;
}

export class ZonedDay {
  /** Returns a delay that a test adds to a link. Nodes are named after their zone, as in `a-1`. */
  extraUs: (from: string, to: string) => number = () => 0;
  readonly #sidecars = new Map<string, Sidecar>();
  readonly #random = seededRandom(1);
  #digests: ReadonlyMap<string, RecordDigest> | undefined;
  #nowMs = START_MS;

  constructor(private readonly layout: ZoneLayout) {
    for (const [zone, size] of Object.entries(layout.sizes))
      for (let n = 1; n <= size; n += 1) this.#start(`${zone}-${n}`, zone);
  }

  /** Stops the node's sidecar, which deletes its records. */
  drain(name: string): void {
    this.#sidecars.delete(name);
    this.#digests = undefined;
  }

  /** Lets half an hour pass, and returns the figures a few seconds after the sidecars have changed their peers. */
  async nextEpoch(): Promise<ZonedNode[]> {
    this.#nowMs += EPOCH_MS;
    this.#digests ??= await this.#writeDigests();
    const all = [...this.#sidecars];
    for (const [, { probe }] of all) await probe.probing.refreshPeers(new AbortController().signal);
    const nodes = all.map(([name, sidecar]) => {
      const peers = [...sidecar.probe.probing.peers.linked];
      const outgoing = peers.map((id) => {
        const summary = this.#measure(name, sidecar, id);
        return { id, summary, link: summary };
      });
      const report = { atMs: this.#nowMs, outgoing, incoming: [], reflector: { dropped: {} } };
      sidecar.prober.report = report as unknown as ProbeReport;
      return { name, zone: sidecar.zone, signed: sidecar.probe.summary() ?? {}, peers };
    });
    const views = all.map(([name, { state, probe }]) => {
      const signed = { ...state, record: { ...state.record, issuedAtMs: this.#nowMs, links: probe.linkReports() } };
      return { name, trust: "pinned", alive: true, beacon: signed, state: signed } as unknown as NodeView;
    });
    const listed = withNetworkValues(views, this.#nowMs);
    return nodes.map((node, i) => ({ ...node, listed: listed[i]?.network ?? {} }));
  }

  #measure(name: string, { zone, prober }: Sidecar, peerName: string): LinkSummary {
    const peer = this.#sidecars.get(peerName) as Sidecar;
    if (!peer.known.has(name)) throw new Error(`${peerName} would not answer ${name}, whose record it has not read`);
    const nominalUs =
      zone === peer.zone ? WITHIN_ZONE_US : (this.layout.betweenUs?.[[zone, peer.zone].sort().join("")] ?? 1_000);
    const us = (nominalUs + this.extraUs(name, peerName)) * (1 + NOISE_SHARE * this.#random());
    const isNew = prober.report?.outgoing.every(({ id }) => id !== peerName) === true;
    const sent = isNew ? 5 : 300;
    return {
      ...summarizeProbes([], { startMs: this.#nowMs - 1_000 * sent, endMs: this.#nowMs }),
      sent,
      received: sent,
      rtt: { minUs: us, p50Us: us, p95Us: us, p99Us: us },
      jitterUs: JITTER_SHARE * us,
    };
  }

  async #writeDigests(): Promise<Map<string, RecordDigest>> {
    const store = new KvStore();
    for (const { state } of this.#sidecars.values()) await store.kvTxn(await new DigestWriter(store).planUpdate(state));
    return parseDigests([...store.entries.keys()]);
  }

  #start(name: string, zone: string): void {
    // Consul's coordinates tell the own zone from the others, so the two near peers are in it.
    const vectorNs = Object.keys(this.layout.sizes).map((other) => (other === zone ? 1_000_000 : 0));
    const record = {
      node: name,
      validityMs: 300_000,
      probe: { address: name, port: 1, publicKey: Buffer.from(name.padEnd(32)).toString("hex") },
      coordinate: { vectorNs, adjustmentNs: 0, heightNs: 0, errorRatio: 0.2 },
      ...(zone !== "none" && { zone }),
    };
    const state = { key: { hex: name }, beaconId: "0".repeat(16), record } as unknown as Verified<NodeState>;
    const prober = { report: undefined, reach: new ReachHistory(), setPeers: () => {} };
    const peerRecords = {
      nodes: this.#digests,
      servers: [],
      isAlive: () => true,
      hasLeft: () => false,
      retry: () => {},
      list: async () => void (peerRecords.nodes = this.#digests),
      read: async (names: readonly string[]) => void (sidecar.known = new Set(names)),
      records: () => [...sidecar.known].flatMap((peer) => this.#sidecars.get(peer)?.state ?? []),
    };
    const self = {
      nodeRef: { node: name, datacenter: "dc1" },
      newest: { state },
      problems: new OwnProblems(),
      cadence: { publishIntervalMs: 100_000 },
    };
    const clock = { nowMs: () => this.#nowMs, monoMs: () => this.#nowMs - START_MS };
    const keys = probeKeysFromPrivate(Buffer.from(name.padEnd(32)));
    const probe = wiredProbe({ prober, peerRecords, self, clock, keys } as unknown as ProbeModel);
    const sidecar: Sidecar = { zone, state, probe, prober, known: new Set() };
    this.#sidecars.set(name, sidecar);
  }
}
