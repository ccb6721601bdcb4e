/**
 * Simulates hosts on a network in virtual time. The choice of peers, the scanner, the detectors, the fault log, the link
 * history, the publishing rule, the check "Network" and the diagnosis are the production code (simulated-sidecar.ts).
 * Packets, Consul's gossip and the delivery of records are modelled.
 */
import { claimsOfUntimely } from "../../src/beacon/diagnosis/causes/clocks.js";
import { type ClusterHealth, clusterHealthOf } from "../../src/beacon/diagnosis/verdict.js";
import type { Verified } from "../../src/beacon/records/envelope.js";
import { isNotInFuture, type NodeState, type SignedLinkReport } from "../../src/beacon/records/record.js";
import type { NodeView } from "../../src/beacon/trust/node-view.js";
import { choosePeers } from "../../src/sidecar/probe/peers/choose-peers.js";
import { findPeerZones } from "../../src/sidecar/probe/peers/peer-zones.js";
import { HISTORY_STEP_MS, LinkHistory } from "../../src/sidecar/probe/links/link-history.js";
import { LOSS_WINDOW_PROBES } from "../../src/sidecar/probe/scan/link-estimator.js";
import { hasStateChanged } from "../../src/sidecar/publish/significance.js";
import type { OwnNetworkDiagnosis } from "../../src/sidecar/view/own-diagnosis.js";
import { type Random, seededRandom } from "./seeded-random.js";
import { SimulatedClocks } from "./simulated-clock.js";
import type { SimulatedProber } from "./simulated-prober.js";
import type { SimulatedScans } from "./simulated-scans.js";
import {
  asVerified,
  EMPTY_DIGEST,
  PUBLISH_INTERVAL_MS,
  SimulatedSidecar,
  type StateDirectory,
} from "./simulated-sidecar.js";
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

export interface NetworkOptions {
  /** The sidecars first resample their peers after this time, and then every half hour. */
  firstRotationMs?: number;
  /** If set, each sidecar keeps its check "Network" up to date, which makes the simulation slower. */
  hasChecks?: boolean;
  /** The hosts' seconds begin at multiples of this time. Hosts that share their timers simulate faster. */
  phaseStepMs?: number;
}

const EPOCH_MS = 1_800_000;
const FIRST_ROTATION_AT_MS = 1_795_464_000_000 + EPOCH_MS;
const REPORT_INTERVAL_S = 5;
/** A real sidecar updates its check after each report, which would take a third of the simulation's time. */
const REPORTS_PER_CHECK = 2;
/** Consul marks a host as failed after this many seconds without gossip. */
const FAILED_AFTER_S = 10;
/** The TTL check of a sidecar that has crashed turns critical after this many seconds. */
const SIDECAR_DOWN_AFTER_S = 15;

export const hostName = (number: number): string => `host-${number}`;

export class SimulatedNetwork {
  readonly time: VirtualTime;
  readonly random: Random;
  /** The name of the datacenter seeds the choice of peers. */
  readonly datacenter: string;
  /** The list includes the hosts that have left. */
  readonly hosts: SimulatedHost[] = [];
  readonly hasChecks: boolean;
  readonly phaseStepMs: number;
  readonly clocks: SimulatedClocks;
  impairment: Impairment = () => 0;
  /** If set, each host gossips with servers that have no sidecar, and so stays alive in Consul. */
  hasOtherServers = false;
  /** If set, each link report counts exactly the probes of its window, which makes the simulation slower. */
  hasExactWindows = false;

  constructor(
    size: number,
    seed: number,
    { firstRotationMs = EPOCH_MS, hasChecks = false, phaseStepMs = 100 }: NetworkOptions = {},
  ) {
    this.time = new VirtualTime(FIRST_ROTATION_AT_MS - firstRotationMs);
    this.clocks = new SimulatedClocks(this.time);
    this.random = seededRandom(seed);
    this.datacenter = String(seed);
    this.hasChecks = hasChecks;
    this.phaseStepMs = phaseStepMs;
    while (this.hosts.length < size) this.join();
  }

  host(number: number): SimulatedHost {
    return this.hosts[number - 1] as SimulatedHost;
  }

  /** Adds a host, whose sidecar starts within a second. Set its zone and rack in `stateFields`. */
  join(): SimulatedHost {
    const host = new SimulatedHost(this, this.hosts.length + 1);
    this.hosts.push(host);
    return host;
  }

  /**
   * Gives each host the link history of earlier hours on today's network, with the peers that it had then, and the
   * counts of lost probes of its present links. Call it before any time passes.
   */
  addPastHours(hours: number): void {
    const nowMs = this.time.nowMs();
    for (const host of this.hosts) {
      const history = new LinkHistory();
      const probe = (to: number): number | undefined =>
        this.roundTrip({ protocol: "probe", from: host.number, to, sourcePort: 0, isNewFlow: false, bytes: 0 });
      for (let epochMs = nowMs - hours * 3_600_000; epochMs < nowMs; epochMs += EPOCH_MS) {
        const steps = host.peersAt(epochMs).map((to) => {
          const timesMs = Array.from({ length: 9 }, () => probe(to) ?? []);
          const us = timesMs.flatMap((ms) => ms).map((ms) => ms * 1_000);
          us.sort((a, b) => a - b);
          const rtt = { p50Us: us[us.length >> 1] as number, p95Us: us.at(-1) as number };
          return [host.name, hostName(to), { toLossRatio: 0, fromLossRatio: 0, ...rtt }] as const;
        });
        for (let ms = 0; ms < EPOCH_MS; ms += HISTORY_STEP_MS) history.add(epochMs + ms, steps);
      }
      const links = host.peers.map((to) => {
        const counts = { sent: 0, lost: 0, atMs: nowMs };
        for (; counts.sent < LOSS_WINDOW_PROBES; counts.sent += 1) if (probe(to) === undefined) counts.lost += 1;
        return { peer: hostName(to), watchedSinceMs: nowMs, series: [], counts };
      });
      host.disk.history = history.all();
      host.disk.observed = { ...host.disk.observed, links };
      host.restart();
    }
  }

  /** Returns the round-trip time in milliseconds, or undefined if the packet is lost. */
  roundTrip(packet: Packet): number | undefined {
    const delayMs = this.host(packet.to).hasLeft ? undefined : this.impairment(packet);
    return delayMs === undefined ? undefined : 0.25 + 0.1 * this.random() + delayMs;
  }

  /** Returns the nodes as a reader sees them in Consul. */
  views(): NodeView[] {
    return this.hosts.map((host) => host.view());
  }

  /** Returns the cluster health that a reader derives from the published records. */
  verdict(): ClusterHealth {
    return clusterHealthOf({ nodes: this.views(), silent: [], nowMs: this.time.nowMs() });
  }
}

export class SimulatedHost {
  readonly name: string;
  /** The host signs these state fields in addition to its links. */
  readonly stateFields: Partial<NodeState> = { scanMtu: 1_500 };
  readonly sent = { steadyBytes: 0, scanBytes: 0, maxProbesPerS: 0 };
  /** These count the records of other nodes that the check "Network" has read. */
  readonly checkReads = { records: 0, beyondPeersAndReporters: 0 };
  readonly disk: StateDirectory = { observed: { observations: [], faults: [] }, history: new LinkHistory().all() };
  /** On a `frozen` host, all processes are paused but the kernel runs. On a `stopped` host, the sidecar has exited. */
  sidecar: "running" | "frozen" | "stopped" = "running";
  /** A test can replace this function to falsify the host's link reports before they are published. */
  forge: (report: SignedLinkReport) => SignedLinkReport = (report) => report;
  /** A test can replace this function to falsify the rest of the host's state. */
  forgeState: (state: NodeState) => NodeState = (state) => state;
  /** Returns how late a timer of the sidecar fires. A test replaces it to starve the sidecar of CPU time. */
  timerDelayMs: () => number = () => 0;
  /** If true, the kernel stamps the sidecar's packets. A link's times are exact if that holds for both ends. */
  hasTimestamps = false;
  /** Returns how long a packet waits for the sidecar. Without timestamps, that is part of the round trip. */
  packetWaitMs: () => number = () => 0;
  /** Consul KV has this state. */
  published: Verified<NodeState> | undefined;
  writes = 0;
  #run!: SimulatedSidecar;
  #leftAtMs: number | undefined;
  #writeDueMs = 0;
  #reports = 0;
  #secondsRunning = 0;
  #secondsNotRunning = 0;
  #secondsWithoutGossip = 0;
  readonly #reportSecond: number;

  constructor(
    private readonly network: SimulatedNetwork,
    readonly number: number,
  ) {
    this.name = hostName(number);
    this.restart();
    this.#reportSecond = Math.floor(network.random() * REPORT_INTERVAL_S);
    network.time.after(network.phaseStepMs * Math.floor((network.random() * 1_000) / network.phaseStepMs), () =>
      this.#tick(),
    );
  }

  /** Starts a new sidecar, which reads what the last one has saved. */
  restart(): void {
    this.#run?.exit();
    this.#run = new SimulatedSidecar(this.network, this);
    this.#run.start();
    this.#writeDueMs = this.#secondsRunning = this.#secondsNotRunning = 0;
    this.sidecar = "running";
  }

  /** Stops the sidecar as SIGTERM does, so that it deletes its records. Setting `sidecar` to `stopped` is a crash. */
  stop(): void {
    this.#run.exit();
    this.sidecar = "stopped";
    this.published = undefined;
  }

  /** Stops the sidecar, removes the node from Consul and switches the host off. */
  leave(): void {
    this.stop();
    this.#leftAtMs = this.network.time.nowMs();
  }

  get hasLeft(): boolean {
    return this.#leftAtMs !== undefined;
  }

  get isFailed(): boolean {
    return this.#secondsWithoutGossip >= FAILED_AFTER_S;
  }

  get prober(): SimulatedProber {
    return this.#run.prober;
  }

  /** The scans hold the scanner and the source ports. A restart replaces them. */
  get scans(): SimulatedScans {
    return this.prober.scans;
  }

  /** The check "Network" shows this diagnosis. It is undefined unless the network `hasChecks`. */
  get check(): OwnNetworkDiagnosis | undefined {
    return this.sidecar === "stopped" ? undefined : this.#run.diagnosis.current;
  }

  /** The hash rings give the host these peers now. Its sidecar can keep others as well. */
  get peers(): number[] {
    return this.peersAt(this.network.time.nowMs());
  }

  peersAt(atMs: number): number[] {
    const { hosts, datacenter: seed } = this.network;
    const members = hosts.filter(({ hasLeft }) => !hasLeft).map(({ name }) => name);
    const zones = findPeerZones({
      self: this.name,
      digests: new Map(members.map((name) => [name, EMPTY_DIGEST])),
      signed: new Map(hosts.map(({ name, stateFields }) => [name, stateFields.zone])),
      isAlive: () => true,
    });
    const draw = { self: this.name, members, seed, epoch: Math.floor(atMs / EPOCH_MS), zones };
    const peers = choosePeers(draw, new Map(members.map((name) => [name, undefined])));
    return peers.map((peer) => 1 + hosts.findIndex(({ name }) => name === peer));
  }

  view(): NodeView {
    const { name, published: state } = this;
    const nowMs = this.network.time.nowMs();
    const node = { name, id: name, address: name, datacenter: this.network.datacenter };
    if (this.#leftAtMs !== undefined)
      return { trust: "no-sidecar", alive: false, fault: { what: "removed", sinceMs: this.#leftAtMs }, ...node };
    if (state === undefined) return { trust: "no-sidecar", ...node };
    const isExpired = nowMs - state.record.issuedAtMs > state.record.validityMs;
    const records =
      isExpired || !isNotInFuture(state.record.issuedAtMs, nowMs)
        ? { trust: isExpired ? "expired" : "unverified", untimelyClaims: claimsOfUntimely(state.record, nowMs) }
        : { trust: "pinned", beacon: state, state };
    const isSidecarDown = this.sidecar === "stopped" && this.#secondsNotRunning >= SIDECAR_DOWN_AFTER_S;
    const what = this.isFailed ? "node-down" : isSidecarDown ? "sidecar-down" : undefined;
    return { alive: !this.isFailed, ...node, ...records, ...(what && { fault: { what } }) } as NodeView;
  }

  #tick(): void {
    if (this.hasLeft) return;
    const { network, scans } = this;
    network.time.after(1_000, () => this.#tick());
    this.sent.maxProbesPerS = Math.max(this.sent.maxProbesPerS, scans.probesThisSecond);
    scans.probesThisSecond = 0;
    this.#secondsWithoutGossip = this.#isGossiping() ? 0 : this.#secondsWithoutGossip + 1;
    if (this.sidecar !== "running") return void (this.#secondsNotRunning += 1);
    this.#wakeUp(1_000 * this.#secondsNotRunning + this.timerDelayMs());
    this.#secondsNotRunning = 0;
    this.prober.probeAll();
    // A sidecar publishes its port first, and then looks for peers at once.
    const second = this.#secondsRunning++;
    if (second === 0) this.#publish();
    else if (second === 1 || second % REPORT_INTERVAL_S === this.#reportSecond) void this.#report();
  }

  #isGossiping(): boolean {
    const { network, number: from } = this;
    const reaches = ({ number: to }: SimulatedHost): boolean =>
      to !== from &&
      network.roundTrip({ protocol: "gossip", from, to, sourcePort: 8_301, isNewFlow: false, bytes: 100 }) !==
        undefined;
    return this.sidecar !== "frozen" && (network.hasOtherServers || network.hosts.some(reaches));
  }

  /** Tells the stall monitor that a sleep of the probing loop has ended this late. */
  #wakeUp(lateMs: number): void {
    const { stallMonitor } = this.#run.probing.links;
    const beganMs = this.network.time.monoMs() - lateMs - 1_000;
    stallMonitor.endSleep(beganMs + stallMonitor.beginSleep(beganMs) + lateMs);
  }

  async #report(): Promise<void> {
    await this.#run.evaluate();
    this.#publish();
    if (this.network.hasChecks && this.#reports++ % REPORTS_PER_CHECK === 0) await this.#run.updateCheck();
  }

  #publish(): void {
    const { time, random } = this.network;
    const before = this.published?.record;
    const isDue = before === undefined || time.monoMs() >= this.#writeDueMs;
    const signed = this.#run.sign(isDue);
    if (signed === undefined || this.isFailed) return;
    const state = this.forgeState({ ...signed, links: (signed.links ?? []).map((report) => this.forge(report)) });
    if (!isDue && !hasStateChanged(before, state, 0)) return;
    this.published = asVerified(state);
    this.#writeDueMs = time.monoMs() + PUBLISH_INTERVAL_MS * (1 + 0.1 * random());
    this.writes += 1;
  }
}
