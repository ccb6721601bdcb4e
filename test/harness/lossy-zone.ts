/**
 * Simulates three zones, of which the last loses packets for a while. Each zone has a database's host without a sidecar.
 * The probes, the handshakes, the diagnosis and the whole incidents feature are the production code.
 */
import { Registry } from "prom-client";
import { measuredLinks } from "../../src/beacon/quality/links.js";
import type { NodeView } from "../../src/beacon/trust/node-view.js";
import type { Core } from "../../src/feature.js";
import { createIncidents } from "../../src/features/incidents/create.js";
import type { Message } from "../../src/features/incidents/notify/messages.js";
import { clusterObserver } from "../../src/features/incidents/observer.js";
import { Handshaker, type HandshakerDeps } from "../../src/features/steering/hosts/handshaker.js";
import { targetHostsKey } from "../../src/sidecar/view/target-hosts.js";
import { KvStore } from "./kv-store.js";
import { bareView } from "./node-views.js";
import { identity } from "./records.js";
import { type SimulatedHost, SimulatedNetwork } from "./simulated-network.js";

const ZONES = ["a", "b", "c"];
const LOSSY_ZONE = "c";
const MEASURERS_PER_ZONE = 2;
/** The kernel repeats a SYN after this time, and the test of a port allows for one repetition. */
const SYN_TIMEOUT_MS = 1_000;

export interface LossyZoneOptions {
  seed: number;
  /** The number of sidecars in the zones a, b and c. */
  sizes: readonly number[];
  /** False if the nodes sign no zone, as with Nomad datacenters. */
  isLabelled: boolean;
}

export class LossyZone {
  readonly network: SimulatedNetwork;
  /** The share of packets that are lost in each direction between zone c and the others. */
  lossRatio = 0;
  /** The share of packets that each database's host loses in each direction, by its name: db-a, db-b or db-c. */
  readonly hostLossRatios = new Map<string, number>();
  readonly messages: (Message & { atMs: number })[] = [];
  readonly #zones: string[];
  readonly #kv = new KvStore();
  readonly #running = new AbortController();
  /** Each node as the reader has it. The records of zone c cross the lossy boundary too, and so arrive late. */
  readonly #delivered = new Map<number, NodeView>();

  constructor({ seed, sizes, isLabelled }: LossyZoneOptions) {
    this.#zones = ZONES.flatMap((zone, i) => Array<string>(sizes[i] ?? 0).fill(zone));
    const network = new SimulatedNetwork(this.#zones.length, seed);
    this.network = network;
    network.hasOtherServers = true;
    network.impairment = ({ from, to }) => (this.#passes(this.zoneOf(from), this.zoneOf(to)) ? 0 : undefined);
    for (const { number, name, stateFields } of network.hosts)
      Object.assign(stateFields, { nomadNodeId: name }, isLabelled && { zone: this.zoneOf(number) });
  }

  zoneOf(host: number): string {
    return this.#zones[host - 1] as string;
  }

  /** Starts the handshakes and the writer of the incidents, and lets all links settle. */
  async start(): Promise<void> {
    const { hosts, time, datacenter } = this.network;
    const measurers = ZONES.flatMap((zone) =>
      hosts.filter(({ number }) => this.zoneOf(number) === zone).slice(0, MEASURERS_PER_ZONE),
    );
    const databases = ZONES.map((zone) => ({ node: `db-${zone}`, nodeId: `db-${zone}`, service: "db", reachedBy: [] }));
    const list = { writtenAtMs: time.nowMs(), measurers: measurers.map(({ name }) => name), hosts: databases };
    await this.#kv.kvPut(targetHostsKey(datacenter), JSON.stringify(list));
    for (const host of measurers) await this.#startHandshakes(host);
    this.#deliverRecords();
    await time.pass(60_000);
    this.#startIncidents();
    await time.pass(120_000);
  }

  stop(): void {
    this.#running.abort();
  }

  views(): NodeView[] {
    return [...this.#delivered.values(), ...ZONES.map((zone) => bareView(`db-${zone}`, { id: `db-${zone}` }))];
  }

  /** Returns true if a request and its reply both arrive. */
  #passes(from: string, to: string, ownLossRatio = 0): boolean {
    const lossRatio = (from === LOSSY_ZONE) === (to === LOSSY_ZONE) ? 0 : this.lossRatio;
    return this.network.random() < ((1 - lossRatio) * (1 - ownLossRatio)) ** 2;
  }

  #deliverRecords(): void {
    for (const host of this.network.hosts)
      if (this.#passes(this.zoneOf(host.number), "a") || !this.#delivered.has(host.number))
        this.#delivered.set(host.number, host.view());
    this.network.time.after(2_000, () => this.#deliverRecords());
  }

  async #startHandshakes({ name, number, stateFields }: SimulatedHost): Promise<void> {
    const { time, random, datacenter } = this.network;
    const test: HandshakerDeps["test"] = async ({ address }, signal) => {
      const passes = () => this.#passes(this.zoneOf(number), address.slice(-1), this.hostLossRatios.get(address));
      if (passes()) return { result: "connected", connectMs: 0.5 };
      await time.sleep(SYN_TIMEOUT_MS, signal);
      return passes() ? { result: "connected", connectMs: SYN_TIMEOUT_MS } : { result: "blocked" };
    };
    const handshaker = new Handshaker({
      consul: this.#kv,
      clock: time,
      random,
      self: { nodeRef: { node: name, datacenter } },
      peerRecords: { hasLeft: () => false, gossipEndpointOf: (address: string) => ({ address, port: 8_301 }) },
      test,
    } as unknown as HandshakerDeps);
    Object.defineProperty(stateFields, "handshakes", { enumerable: true, get: () => handshaker.reports() });
    await handshaker.followList(this.#running.signal);
  }

  #startIncidents(): void {
    const { time, random, datacenter } = this.network;
    const nodeRef = { node: "host-1", datacenter };
    const outages = () => [];
    const core = {
      settings: {},
      runtime: { clock: time, random, logger: { info() {}, warn() {} }, metrics: { registry: new Registry() } },
      agents: { consul: this.#kv, consulHealth: { outages, health: () => ({ onResult: throwIfError }) } },
      self: { nodeRef, signing: { ...nodeRef, identity: identity(1) }, records: { state: {} }, problems: new Set() },
      watch: {
        trust: { trustOf: () => ({ by: "pin" }) },
        states: new Map(),
        registry: {},
        peerRecords: { nodes: new Set(this.network.hosts), statusOf: () => undefined },
        demand: { keepAlive() {} },
      },
      view: { outages, peek: async () => this.views(), cache: { links: measuredLinks } },
      diagnosis: {},
    } as unknown as Core;
    const webhook = { url: () => new URL("http://chat.test"), format: "full", proxy: undefined } as const;
    const post = async (_: unknown, message: Message) => void this.messages.push({ ...message, atMs: time.nowMs() });
    const { loops } = createIncidents(core, { incidents: true, webhook }, { post, observe: clusterObserver(core) });
    // The simulation has no gossip members to keep a roster of, no Nomad and no watchdog.
    for (const [name, loop] of Object.entries(loops))
      if (!["roster", "departures", "own failures"].includes(name)) void loop?.(this.#running.signal);
  }
}

function throwIfError(error: unknown): void {
  if (error !== undefined) throw error;
}
