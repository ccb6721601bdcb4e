/**
 * Runs one node's probing on a manual clock, with the real loop, record reader, sender and windows. One real reflector
 * plays all peers, whose addresses a test can make unreachable. Consul is an in-memory store.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import { ProbeWindow } from "../../src/beacon/quality/window.js";
import { ConsulError, type Member } from "../../src/agents/consul/api.js";
import { stateDocument, stateKey } from "../../src/beacon/records/consul-documents.js";
import { digestKey, digestPrefix } from "../../src/beacon/records/record-digest.js";
import type { DependencyOutage } from "../../src/beacon/trust/node-view.js";
import type { KnownPeers, ProbePeer } from "../../src/sidecar/probe/peers/known-peers.js";
import type { LinkHistory } from "../../src/sidecar/probe/links/link-history.js";
import { ReachHistory } from "../../src/sidecar/probe/thread/reach-history.js";
import type { SignedLinks } from "../../src/sidecar/probe/links/signed-links.js";
import type { ProbePort } from "../../src/sidecar/probe/probe-port.js";
import { DEFAULT_PROBE_SETTINGS } from "../../src/sidecar/probe/probe-settings.js";
import type { ProbeReport } from "../../src/sidecar/probe/thread/probe-report.js";
import { Reflector } from "../../src/sidecar/probe/stamp/reflector.js";
import { SessionSender } from "../../src/sidecar/probe/stamp/session-sender.js";
import { seededRandom } from "./seeded-random.js";
import { probeKeysFromPrivate } from "../../src/sidecar/probe/probe-keys.js";
import type { ProbingDeps } from "../../src/sidecar/probe/probing.js";
import { OwnProblems } from "../../src/sidecar/self/own-problems.js";
import type { SavedObservations } from "../../src/sidecar/disk/observation-file.js";
import { PeerRecords } from "../../src/sidecar/watch/peer-records.js";
import { StateStore } from "../../src/sidecar/watch/records/state-store.js";
import { KvStore } from "./kv-store.js";
import { clusterPin } from "./pins.js";
import { ManualProbeClock } from "./probe-clock.js";
import { firstUsePins, identity, verifiedState } from "./records.js";
import { wiredProbe } from "./wired-probe.js";

const OWN_ADDRESS = "192.0.2.100";
const KEY = Buffer.alloc(32, 7);
const OWN_PROBE_KEYS = probeKeysFromPrivate(Buffer.alloc(32, 2));
const OWN_PROBE_KEY = Buffer.from(OWN_PROBE_KEYS.publicKey).toString("hex");
const RTT_MS = 4;
const OWN_KEY_SEED = 0;
const CLONE_NUMBER = 999;
/** The simulation starts at this Unix time. */
export const STARTS_AT_MS = 1_795_464_000_000;
const { windowMs, linkWindowMs } = DEFAULT_PROBE_SETTINGS;

export class ProbingNode {
  /** Peers with these addresses (see `peerAddress`) do not reply. */
  readonly unreachable = new Set<string>();
  /** Round trips to peers with these addresses take 40 ms longer. */
  readonly slow = new Set<string>();
  /** This share (0..1) of the probes to reachable peers is lost at random. */
  lossRatio = 0;
  /** If true, every read from Consul fails, as without an agent. */
  consulAway = false;
  /** The sidecar reports these outages of Consul. */
  outages: DependencyOutage[] = [];
  /** This counts how often the node has listed the nodes in KV. */
  lists = 0;
  /** The reflector reports this many probes from unknown senders. */
  unknownSenderProbes = 0;
  /** The node's wall clock is this far ahead of the true time. */
  aheadMs = 0;
  /** The node has saved these observations and faults to disk. */
  kept: SavedObservations = { observations: [], faults: [] };
  /** This provides the node's summary, link reports and faults. */
  readonly probing: SignedLinks;
  readonly history: LinkHistory;
  readonly port: ProbePort;
  readonly peers: KnownPeers;
  readonly #time = new ManualProbeClock(BigInt(STARTS_AT_MS) * 1_000_000n);
  readonly #store = new KvStore();
  readonly #pins = firstUsePins();
  #members: Member[] = [];
  readonly #ending = new AbortController();
  #sleeping: { untilMs: number; wake: () => void } | undefined;
  readonly #running: Promise<void>;

  /**
   * Starts a node with `count` peers, named node-1 and so on, and links to `linked` of them. All peers probe the node,
   * the even ones for longer than one observation slot.
   */
  constructor(
    private readonly count: number,
    linked = count,
    kept: SavedObservations = { observations: [], faults: [] },
  ) {
    for (let n = 1; n <= count; n += 1) this.publish(n);
    this.setAliveMembers(() => true);
    const published = { address: OWN_ADDRESS, port: 8862, publicKey: OWN_PROBE_KEY };
    const self = {
      key: "00".repeat(32),
      identity: verifiedState({}, identity(OWN_KEY_SEED)),
      nodeRef: { node: "node-0", datacenter: "dc1" },
      memberAddress: OWN_ADDRESS,
      newest: undefined,
      problems: new OwnProblems(),
      published: verifiedState({ probe: published }).record,
      cadence: { publishIntervalMs: 100_000 },
    };
    const clock = {
      nowMs: () => this.#nowMs() + this.aheadMs,
      monoMs: () => this.#monoMs(),
      sleep: (ms: number): Promise<void> =>
        new Promise((wake) => (this.#sleeping = { untilMs: this.#monoMs() + ms, wake })),
    };
    const { probing, history, forgetMachine } = wiredProbe({
      prober: this.#prober(),
      keys: OWN_PROBE_KEYS,
      peerRecords: new PeerRecords({
        consul: {
          kvKeys: async (...args) => ((this.lists += 1), this.#callConsul(() => this.#store.kvKeys(...args))),
          members: async () => this.#callConsul(async () => this.#members),
        },
        clock,
        self,
        states: new StateStore(
          {
            kvKeys: (...args) => this.#callConsul(() => this.#store.kvKeys(...args)),
            kvList: (...args) => this.#callConsul(() => this.#store.kvList(...args)),
          },
          clock,
        ),
        trust: this.#pins,
        syncPin: async () => {},
      }),
      clock,
      self,
      outages: () => this.outages,
      settings: { probePeers: linked, probeScans: false },
      saved: { ...kept, write: (all) => (this.kept = all) },
    });
    this.probing = probing.links;
    this.history = history;
    this.#pins.onSuccession(forgetMachine);
    this.port = probing.port;
    this.peers = probing.peers;
    this.#running = probing.run(this.#ending.signal);
  }

  get known(): readonly ProbePeer[] {
    return this.peers.all();
  }

  /** Publishes the record of peer `n`, as when it joins. The record is signed with the key of peer `by`. */
  publish(n: number, by = n, port = 8862, version?: string): void {
    const record = {
      node: `node-${String(n)}`,
      sequence: this.#monoMs(),
      issuedAtMs: this.#nowMs(),
      probe: { address: peerAddress(n), port, publicKey: by === OWN_KEY_SEED ? OWN_PROBE_KEY : "11".repeat(32) },
      ...(version !== undefined && { version }),
    };
    const state = verifiedState(record, identity(by));
    void this.#store.kvTxn([
      ...[...this.#store.entries.keys()]
        .filter((key) => key.startsWith(digestPrefix(record.node)))
        .map((key) => ({ delete: key })),
      { set: stateKey(state.record.node), value: stateDocument(state) },
      { set: digestKey(state), value: "" },
    ]);
  }

  /** Passes the name of peer `n` to a machine with the key `by`, which has yet to publish its record. */
  pinSuccessor(n: number, by: number): void {
    const next = clusterPin(`node-${n}`, by);
    this.#pins.update([{ stored: this.#pins.pinOf(next.node, next.datacenter)!, next }]);
  }

  /** Adds a node that runs with a copy of this node's state directory. */
  addClone(): void {
    this.#members = [
      ...this.#members,
      { name: `node-${CLONE_NUMBER}`, address: peerAddress(CLONE_NUMBER), status: "alive" },
    ];
    this.publish(CLONE_NUMBER, OWN_KEY_SEED);
  }

  setAliveMembers(alive: (n: number) => boolean, others: Member["status"] = "failed"): void {
    this.#members = Array.from({ length: this.count }, (_, i) => ({
      name: `node-${String(i + 1)}`,
      address: peerAddress(i + 1),
      status: alive(i + 1) ? "alive" : others,
    }));
  }

  /** Makes this node and the given peers Consul's servers. */
  setServers(...peers: number[]): void {
    const names = peers.map((n) => `node-${n}`);
    this.#members = [
      { name: "node-0", address: OWN_ADDRESS, status: "alive", serverId: "node-0" },
      ...this.#members.map((member) => (names.includes(member.name) ? { ...member, serverId: member.name } : member)),
    ];
  }

  async #callConsul<T>(answer: () => Promise<T>): Promise<T> {
    if (this.consulAway) throw new ConsulError("unreachable", "kv.keys", "no Consul agent answers");
    return answer();
  }

  /** Stalls the node's main thread for this time. The prober keeps running, because it has its own thread. */
  async stallMainThread(ms: number): Promise<void> {
    this.#time.advance(ms);
    await this.pass(1);
  }

  async pass(ms: number): Promise<void> {
    for (const endMs = this.#monoMs() + ms; this.#monoMs() < endMs;) {
      await nextTurn();
      const { untilMs, wake } = this.#sleeping ?? { untilMs: 0, wake: () => {} };
      this.#time.advance(Math.max(0, Math.min(untilMs, endMs) - this.#monoMs()));
      if (this.#monoMs() >= untilMs) wake();
    }
    await nextTurn();
  }

  async stop(): Promise<void> {
    this.#ending.abort();
    this.#sleeping?.wake();
    await this.#running;
  }

  #nowMs(): number {
    return Number(this.#time.unixNsAt(this.#time.monotonicNs()) / 1_000_000n);
  }

  #monoMs(): number {
    return Number(this.#time.monotonicNs() / 1_000_000n);
  }

  #prober(): ProbingDeps["prober"] {
    const time = this.#time;
    const random = seededRandom(1);
    const reach = new ReachHistory();
    const windows = new Map<string, { window: ProbeWindow; link: ProbeWindow }>();
    const reflector = new Reflector(
      { ...DEFAULT_PROBE_SETTINGS.reflector, answersPerSecond: 1e6, burst: 1e6, sessionsPerPeer: 100 },
      time,
    );
    reflector.setSenders([{ id: "self", address: OWN_ADDRESS, key: KEY }]);
    const sender: SessionSender = new SessionSender(DEFAULT_PROBE_SETTINGS, {
      clock: time,
      timers: time,
      random,
      send: (packet, to) => {
        if (this.unreachable.has(to.address) || random() < this.lossRatio) return undefined;
        const answer = reflector.reflect(packet, { address: OWN_ADDRESS, port: 5_000 }, time.monotonicNs());
        if (answer.ok)
          time.after(RTT_MS + (this.slow.has(to.address) ? 40 : 0), () =>
            sender.receive(answer.reply, to, time.monotonicNs()),
          );
        return undefined;
      },
      onSample: ({ id }, sample) => {
        reach.add([{ id, sample }]);
        windows.get(id)?.window.add(sample);
        windows.get(id)?.link.add(sample);
      },
    });
    const exchangesOf = (id: string) => {
      const exchanges = sender
        .sessions()
        .find(({ target }) => target.id === id)
        ?.exchanges.record();
      return exchanges && { exchanges };
    };
    const atMs = (): number => this.#nowMs() + this.aheadMs;
    const incoming = () =>
      this.known.map(({ key: id, name }) => {
        const lastChunk = Number(name.slice(5)) % 2 === 0 ? 4 : 3;
        return {
          id,
          answered: 0,
          reordered: 0,
          exchanges: { session: 7, firstChunk: 0, lastChunk, chunks: new Uint8Array() },
        };
      });
    const counters = () => ({
      ...reflector.counters,
      dropped: { ...reflector.counters.dropped, "unknown-peer": this.unknownSenderProbes },
    });
    /** The getters compute the report at the moment when it is read. */
    const report: ProbeReport = {
      get atMs() {
        return atMs();
      },
      get incoming() {
        return incoming();
      },
      get outgoing() {
        return [...windows].map(([id, { window, link }]) => ({
          id,
          summary: window.summary(atMs()),
          link: link.summary(atMs()),
          ...exchangesOf(id),
        }));
      },
      sender: sender.counters,
      get reflector() {
        return counters();
      },
      callers: [],
    };
    return {
      reach,
      report,
      start: async () => {
        sender.start();
        return [{ address: OWN_ADDRESS, port: 8862 }];
      },
      setPeers: ({ targets }) => {
        const ids = new Set(targets.map(({ id }) => id));
        for (const id of windows.keys()) if (!ids.has(id)) windows.delete(id);
        for (const id of ids) {
          const of = (ms: number) => new ProbeWindow({ windowMs: ms, reflector: "stateful" });
          if (!windows.has(id)) windows.set(id, { window: of(windowMs), link: of(linkWindowMs) });
        }
        reach.retainTargets(ids);
        sender.setTargets(targets.map((target) => ({ ...target, key: KEY })));
      },
      stop: async () => sender.stop(),
    };
  }
}

export const peerAddress = (n: number): string => (n < 100 ? `192.0.2.${n}` : `10.0.${n >> 8}.${n & 255}`);
