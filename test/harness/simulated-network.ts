/**
 * Simulates hosts on a network in virtual time. The scanner, the detectors, the fault log, the publishing rule and the
 * diagnosis are the production code. Packets, Consul's gossip and the delivery of records are modelled.
 */
import { FaultLog } from "../../src/beacon/diagnosis/detect/fault-log.js";
import { type ClusterHealth, clusterHealthOf } from "../../src/beacon/diagnosis/verdict.js";
import { median } from "../../src/beacon/quality/statistics.js";
import type { ProbeSample } from "../../src/beacon/quality/statistics.js";
import type { NodeState, SignedLinkReport } from "../../src/beacon/records/record.js";
import type { NodeView } from "../../src/beacon/trust/node-view.js";
import { omitUndefined } from "../../src/beacon/omit-undefined.js";
import { choosePeers } from "../../src/sidecar/probe/choose-peers.js";
import { ReachHistory } from "../../src/sidecar/probe/links/reach-history.js";
import { hasStateChanged } from "../../src/sidecar/publish/significance.js";
import { type Random, seededRandom } from "./seeded-random.js";
import { PROBE_BYTES, SimulatedScans } from "./simulated-scans.js";
import { VirtualTime } from "./virtual-time.js";

/** Describes one round trip that host `from` initiates. Hosts are numbered from 1. */
export interface Packet {
  from: number;
  to: number;
  protocol: "probe" | "tcp" | "gossip";
  sourcePort: number;
  isNewFlow: boolean;
  bytes: number;
}

/** Returns the extra delay of a round trip in milliseconds, or undefined if the packet is lost. */
export type Impairment = (packet: Packet) => number | undefined;

const STARTED_MS = 1_795_464_000_000;
const REPORT_INTERVAL_S = 5;
const PUBLISH_INTERVAL_MS = 100_000;
const WARM_UP_PROBES = 30;
/** Consul marks a host as failed after this many seconds without gossip. */
const FAILED_AFTER_S = 10;

export const hostName = (number: number): string => `host-${number}`;

export class SimulatedNetwork {
  readonly time = new VirtualTime(STARTED_MS);
  readonly random: Random;
  readonly hosts: readonly SimulatedHost[];
  impairment: Impairment = () => 0;

  constructor(size: number, seed: number) {
    this.random = seededRandom(seed);
    const members = Array.from({ length: size }, (_, i) => hostName(i + 1));
    this.hosts = members.map((self, i) => {
      const usable = new Map(members.map((name) => [name, undefined]));
      const peers = choosePeers({ self, members, seed: String(seed), epoch: 0 }, usable);
      return new SimulatedHost(
        this,
        i + 1,
        peers.map((name) => members.indexOf(name) + 1),
      );
    });
  }

  host(number: number): SimulatedHost {
    return this.hosts[number - 1] as SimulatedHost;
  }

  /** Returns the round-trip time in milliseconds, or undefined if the packet is lost. */
  roundTrip(packet: Packet): number | undefined {
    const delayMs = this.impairment(packet);
    return delayMs === undefined ? undefined : 0.25 + 0.1 * this.random() + delayMs;
  }

  /** Returns the cluster health that a reader derives from the published records. */
  verdict(): ClusterHealth {
    return clusterHealthOf({ nodes: this.hosts.map((host) => host.view()), silent: [], nowMs: this.time.nowMs() });
  }
}

interface Link {
  peer: number;
  sequence: number;
  /** The peer's reflector has replied to this many probes. */
  replies: number;
  warmUpProbesLeft: number;
  /** This probe is counted as lost at the next tick. */
  lost?: ProbeSample;
  /** These probes are queued at a frozen peer, which replies late when it resumes. */
  waiting: ProbeSample[];
  /** This is the peer's `starts` counter at the last reply. */
  peerStarts: number;
}

export class SimulatedHost {
  readonly name: string;
  /** The host signs these state fields in addition to its links. */
  readonly stateFields: Partial<NodeState> = { scanMtu: 1_500 };
  readonly sent = { steadyBytes: 0, scanBytes: 0, maxProbesPerS: 0 };
  /** On a `frozen` host, all processes are paused but the kernel runs. On a `stopped` host, the sidecar has exited. */
  sidecar: "running" | "frozen" | "stopped" = "running";
  /** A test can replace this function to falsify the host's link reports before they are published. */
  forge: (half: SignedLinkReport) => SignedLinkReport = (half) => half;
  writes = 0;
  starts = 0;
  /** The scans hold the scanner and the source ports. A restart replaces them. */
  scans!: SimulatedScans;
  #reach!: ReachHistory;
  #faults!: FaultLog;
  #links!: Link[];
  #published: NodeState | undefined;
  #secondsWithoutGossip = 0;

  constructor(
    private readonly network: SimulatedNetwork,
    readonly number: number,
    readonly peers: readonly number[],
  ) {
    this.name = hostName(number);
    this.restart();
    const firstS = Math.floor(network.random() * REPORT_INTERVAL_S);
    network.time.after(100 * Math.floor(network.random() * 10), () => this.#tick(firstS));
  }

  restart(): void {
    this.scans?.scanner.setTargets([]);
    this.scans = new SimulatedScans(this.network, this);
    [this.#reach, this.#faults] = [new ReachHistory(), new FaultLog()];
    const link = { sequence: 0, replies: 0, warmUpProbesLeft: WARM_UP_PROBES, peerStarts: 0 };
    this.#links = this.peers.map((peer) => ({ peer, waiting: [], ...link }));
    this.starts += 1;
    this.sidecar = "running";
  }

  get isFailed(): boolean {
    return this.#secondsWithoutGossip >= FAILED_AFTER_S;
  }

  view(): NodeView {
    const signed = { key: { hex: this.name }, record: this.#published };
    const view = { name: this.name, trust: "pinned", alive: true, beacon: signed, state: signed.record && signed };
    const fault = this.isFailed ? { alive: false, fault: { what: "node-down" } } : {};
    return { ...view, ...fault } as unknown as NodeView;
  }

  #tick(second: number): void {
    const { network } = this;
    network.time.after(1_000, () => this.#tick(second + 1));
    this.sent.maxProbesPerS = Math.max(this.sent.maxProbesPerS, this.scans.probesThisSecond);
    this.scans.probesThisSecond = 0;
    const gossip = { protocol: "gossip", from: this.number, sourcePort: 8_301, isNewFlow: false, bytes: 100 } as const;
    const isGossiping =
      this.sidecar !== "frozen" && this.peers.some((to) => network.roundTrip({ to, ...gossip }) !== undefined);
    this.#secondsWithoutGossip = isGossiping ? 0 : this.#secondsWithoutGossip + 1;
    if (this.sidecar !== "running") return;
    for (const link of this.#links) this.#probe(link);
    if (second % REPORT_INTERVAL_S === 0) this.#report();
  }

  #probe(link: Link): void {
    const peer = this.network.host(link.peer);
    const count = (sample: ProbeSample): void => {
      this.#reach.add([{ id: peer.name, sample }]);
      this.scans.scanner.onSample(peer.name, sample);
    };
    if (link.lost !== undefined) count(link.lost);
    delete link.lost;
    const packet = { from: this.number, to: link.peer, sourcePort: this.scans.steadyPort, isNewFlow: false };
    const rttMs = this.network.roundTrip({ protocol: "probe", bytes: PROBE_BYTES, ...packet });
    this.sent.steadyBytes += PROBE_BYTES;
    const head = { sequence: link.sequence, sentAtMs: this.network.time.nowMs() };
    if (rttMs === undefined || peer.sidecar !== "running") {
      if (link.warmUpProbesLeft-- > 0) return;
      link.sequence += 1;
      link.lost = { outcome: "lost", ...head };
      if (peer.sidecar === "frozen")
        link.waiting.push({ outcome: "late", reordered: false, reflectorSequence: 0, ...head });
      return;
    }
    link.waiting.splice(0).forEach(count);
    if (link.peerStarts !== peer.starts) link.replies = 0;
    Object.assign(link, { warmUpProbesLeft: 0, sequence: link.sequence + 1, peerStarts: peer.starts });
    count({ outcome: "received", rttUs: rttMs * 1_000, reflectorSequence: link.replies++, reordered: false, ...head });
  }

  #report(): void {
    const { network } = this;
    const nowMs = network.time.nowMs();
    const peers = this.peers.map((number) => network.host(number));
    const callers = network.hosts.filter((host) => host.peers.includes(this.number) && !peers.includes(host));
    const targetsOf = (hosts: readonly SimulatedHost[]) => hosts.flatMap((host) => this.scans.targetOf(host) ?? []);
    this.scans.scanner.setTargets(targetsOf(peers), targetsOf(callers));
    const scans = this.scans.scanner.results();
    const links = peers.map(({ name: peer }) => ({ peer, probes: this.#reach.probes(peer), scan: scans.get(peer) }));
    this.#faults.updateFaults(
      links.map((link) => ({ usualUs: undefined, ...link })),
      nowMs,
      true,
    );
    this.scans.scanner.tick();
    const reports = links.flatMap(({ peer, probes, scan }): SignedLinkReport[] => {
      const lost = probes.filter(({ outcome }) => outcome === "lost").length;
      const us = median(probes.slice(-30).map((probe) => (probe.outcome === "received" ? probe.rttUs : undefined)));
      const half = omitUndefined({
        peerKey: peer,
        peer,
        startMs: probes[0]?.sentAtMs ?? nowMs,
        endMs: nowMs,
        sent: probes.length,
        received: probes.length - lost,
        duplicates: 0,
        reordered: 0,
        longestBurst: 0,
        rtt: us === undefined ? us : { minUs: us, p50Us: us, p95Us: us, p99Us: us },
        faults: this.#faults.faultsForLinkReport(peer),
        isUndecided: this.#faults.isUndecided(peer) || undefined,
        watchedSinceMs: this.#faults.watchedSinceMs(peer),
        scanned: scan?.coverage,
      });
      return probes.length === 0 ? [] : [this.forge(half)];
    });
    const state = {
      node: this.name,
      issuedAtMs: nowMs,
      validityMs: 300_000,
      links: reports,
      ...this.stateFields,
    } as NodeState;
    const before = this.#published;
    const isDue =
      before === undefined || nowMs - before.issuedAtMs >= PUBLISH_INTERVAL_MS || hasStateChanged(before, state, 0);
    if (!isDue || this.isFailed) return;
    this.#published = state;
    this.writes += 1;
  }
}
