/**
 * Simulates a cluster of sidecars in one process. The production loops that read and write Consul run on a virtual
 * clock against ModelConsul, with synthetic host data and probes. The same options always give the same results.
 */
import type { ConsulApi } from "../../src/agents/consul/api.js";
import { CHUNK_BYTES } from "../../src/beacon/quality/exchange.js";
import type { LinkSummary } from "../../src/beacon/quality/statistics.js";
import { ProbeWindow } from "../../src/beacon/quality/window.js";
import { parseSignedDocument, stateKey } from "../../src/beacon/records/consul-documents.js";
import { STATE, verifyRecord } from "../../src/beacon/records/envelope.js";
import type { NodeState, SignedLinkReport } from "../../src/beacon/records/record.js";
import type { NodeView } from "../../src/beacon/trust/node-view.js";
import type { Clock } from "../../src/runtime/clock.js";
import { readCoordinate } from "../../src/sidecar/measure/coordinates.js";
import type { Readings } from "../../src/sidecar/measure/reading.js";
import { choosePeers, DEFAULT_PEER_COUNT } from "../../src/sidecar/probe/peers/choose-peers.js";
import { DEFAULT_PROBE_SETTINGS } from "../../src/sidecar/probe/probe-settings.js";
import type { PeerReach, ReachHistory } from "../../src/sidecar/probe/thread/reach-history.js";
import type { ProbeReport } from "../../src/sidecar/probe/thread/probe-report.js";
import type { Probing, ProbingDeps } from "../../src/sidecar/probe/probing.js";
import { STARTUP_SPREAD_PER_NODE_MS } from "../../src/sidecar/publish/first-write.js";
import { ModelConsul } from "./model-consul.js";
import { seededRandom } from "./seeded-random.js";
import { VirtualTime } from "./virtual-time.js";
import type { wiredFeatures } from "./wired-features.js";
import { wiredSidecar } from "./wired-sidecar.js";

const STARTED_MS = 1_795_464_000_000;
/**
 * Nodes that only write measure less often, because the simulation would otherwise spend its time on measurements that
 * are never published.
 */
const WRITER_MEASURE_INTERVAL_MS = 60_000;
/** The random selection of peers changes at this interval (probe/probing.ts). */
const PEER_ROTATION_MS = 1_800_000;
const { intervalMs, reportMs } = DEFAULT_PROBE_SETTINGS;
/** A sidecar that reads runs these loops of the product, beside the publisher. */
const READER_LOOPS = ["sources", "own place", "probing"];
/** With the features, it runs the other loops that poll Consul too. "incident writer" reads the writer's lease. */
const POLLING_LOOPS = ["incident writer", "handshakes", "watchdog", "comparing published records"];
const INCIDENT_WRITER_LOOPS = ["incidents", "roster"];
/** The other sidecars begin to poll this much later than the listing one, which thus gets the writer's lease. */
const WRITER_HEAD_START_MS = 20_000;

interface SlowLink {
  sinceMs: number;
  untilMs: number;
  isListed: boolean;
  /** The key of the peer at the other end of the slow link. */
  peerKey: string | undefined;
}

/** Describes a node's change of address. */
interface AddressChange {
  name: string;
  address: string;
  atMs: number;
  /** The node's agent is running again at this time. */
  backMs: number;
  /** The ends of the node's links before the change. */
  ends: readonly { node: string; peer: string }[];
}

/**
 * Returns what happens to a probe sent at `atMs`. Undefined means a normal reply, and `anew` a reply in a new session.
 */
type Fate = (atMs: number) => "late" | "lost" | "anew" | undefined;

export interface SimulationOptions {
  nodes: number;
  /** If set, one sidecar lists the whole cluster (see `ask`), and from then on counts this many times. */
  asked?: number;
  /**
   * This many of the other sidecars read their peers' records, and their load is scaled up to represent all. By
   * default, all read.
   */
  reading?: number;
  /** If set, only this node and the nodes that probe it read records. */
  around?: string;
  /** With `wiredFeatures`, the readers also run the features' polls, and the listing sidecar is the incident writer. */
  features?: typeof wiredFeatures;
  seed?: number;
}

export class SimulatedCluster {
  readonly time = new VirtualTime(STARTED_MS);
  readonly consul: ModelConsul;
  readonly #random: () => number;
  /** The nodes with these names read their peers' records. */
  readonly reading: string[] = [];
  /** Each entry is the time from a node signing a change until the listing sidecar showed it. */
  readonly delaysMs: number[] = [];
  /** Returns true while the listing sidecar holds the lease of the incident writer. */
  hasIncidentWriter = (): boolean => false;
  #listIntervalMs: number | undefined;
  #price = 10_000;
  #next = 0;
  /** Each node's new price and the time it was signed, until the price appears in the listing. */
  readonly #pendingPrices = new Map<string, { price: number; signedMs?: number }>();
  /** The slow link of each disturbed node, keyed by node name. */
  readonly #slowLinks = new Map<string, SlowLink>();
  /** The seconds until the listing showed that a link turned bad (`namedS`) or recovered (`calmS`). */
  readonly namedS: number[] = [];
  readonly calmS: number[] = [];
  /** This counts the Raft writes that the slow links caused. */
  faultWrites = 0;
  #move: AddressChange | undefined;
  /** Node names, keyed by public key. */
  readonly #names = new Map<string, string>();
  /** An entry for each node that reads, keyed by node name. */
  readonly #probing = new Map<string, Probing>();
  /** Nodes that only write publish these link reports, which are copied from a node that reads. */
  #links: readonly SignedLinkReport[] = [];

  constructor(private readonly options: SimulationOptions) {
    this.consul = new ModelConsul(this.time, options.nodes);
    this.#random = seededRandom(options.seed ?? 1);
  }

  /**
   * Starts all sidecars within one second. They begin to read after `readAfterMs`, so that in a large cluster all can
   * write first.
   */
  start(readAfterMs = 0): void {
    const { nodes, asked = 0, around } = this.options;
    const others = nodes - Math.sign(asked);
    const near = around === undefined ? undefined : this.#nodeAndProbers(around);
    const { reading = near?.size ?? others } = this.options;
    for (const [at, { name }] of this.consul.agents.entries()) {
      const isAsked = at >= others;
      const reads = isAsked || (near?.has(name) ?? (at * reading) % others < reading);
      const run = this.#sidecar(at, isAsked, isAsked ? asked : reads ? others / reading : 0);
      if (reads && !isAsked) this.reading.push(this.consul.agents[at]?.name ?? "");
      this.time.after(this.#random() * 1_000, () => void run(readAfterMs));
    }
  }

  /** Makes the listing sidecar list the cluster at this interval from here on. */
  ask(everyMs: number): void {
    this.#listIntervalMs = everyMs;
  }

  /**
   * Changes the price of the next `nodes` nodes, round-robin. `delaysMs` records how long each change took to be
   * listed.
   */
  change(nodes: number): void {
    this.#price += 1;
    for (let i = 0; i < nodes; i += 1)
      this.#pendingPrices.set(this.reading[this.#next++ % this.reading.length] ?? "", { price: this.#price });
  }

  /** Returns the number of price changes that have not been listed yet. */
  get waiting(): number {
    return this.#pendingPrices.size;
  }

  /** Slows down one link on each of the last `nodes` reading nodes, which `change` reaches last. */
  disturb(nodes: number): void {
    const sinceMs = this.time.nowMs();
    for (const name of this.reading.slice(-nodes)) {
      const peerKey = this.#probing
        .get(name)
        ?.links.linkReports()
        .find(({ sent }) => sent > 0)?.peerKey;
      this.#slowLinks.set(name, { sinceMs, untilMs: Infinity, isListed: false, peerKey });
    }
  }

  /** Restores the links that `disturb` slowed down. */
  calm(): void {
    for (const slowLink of this.#slowLinks.values()) slowLink.untilMs = this.time.nowMs();
  }

  /** Stops the node's agent, and restarts it with a new address after `awayMs`. */
  move(name: string, awayMs: number): void {
    const { time } = this;
    const agent = this.consul.agents.find((each) => each.name === name) as ModelConsul["agents"][number];
    agent.address = "172.16.0.1";
    agent.awayUntilMs = time.monoMs() + awayMs;
    const [atMs, ends] = [time.nowMs(), this.#endsAt(name)];
    this.#move = { name, address: agent.address, atMs, backMs: atMs + awayMs, ends };
  }

  /** Returns the node's name and the names of the nodes that probe it. */
  #nodeAndProbers(name: string): Set<string> {
    const members = this.consul.agents.map((each) => each.name);
    const usable = new Map(members.map((each) => [each, undefined]));
    const [seed, epoch] = ["dc1", Math.floor(this.time.nowMs() / PEER_ROTATION_MS)];
    const probes = (self: string): boolean => choosePeers({ self, members, seed, epoch }, usable).includes(name);
    return new Set([name, ...members.filter(probes)]);
  }

  /**
   * Returns the fate of probes between two nodes if one of them has changed its address. The sender has used its
   * current source and target addresses since `reachedMs`.
   */
  #fateOf(own: string, peer: string | undefined, reachedMs: number): Fate | undefined {
    const move = this.#move;
    if (move === undefined || (own !== move.name && peer !== move.name)) return undefined;
    const isNew = reachedMs >= move.atMs;
    return (atMs) => {
      if (atMs < move.atMs) return undefined;
      return isNew && atMs >= Math.max(reachedMs, move.backMs) ? "anew" : "lost";
    };
  }

  /** Returns each probing end of the node's links, as the reporting node and the peer that it probes. */
  #endsAt(name: string): { node: string; peer: string }[] {
    return [...this.#probing].flatMap(([node, probing]) =>
      probing.links
        .linkReports()
        .filter(({ peer, sent }) => sent > 0 && (node === name || peer === name))
        .map(({ peer }) => ({ node, peer })),
    );
  }

  /**
   * Checks whether Consul has the moved node's new address, and whether each link end has reported replies since the
   * move.
   */
  async moved(): Promise<{ isPublished: boolean; isMeasured: boolean }> {
    const { name, address, atMs, ends } = this.#move as AddressChange;
    const recordOf = async (node: string): Promise<NodeState | undefined> => {
      const { value } = await this.consul
        .api(this.consul.agents[0] as ModelConsul["agents"][number])
        .kvGet(stateKey(node));
      const sealed = parseSignedDocument(value?.value ?? new Uint8Array())?.sealed ?? new Uint8Array();
      const opened = verifyRecord(STATE, sealed, { nowMs: this.time.nowMs(), node, datacenter: "dc1" });
      return opened.ok ? opened.verified.record : undefined;
    };
    const measured = ends.map(async ({ node, peer }) =>
      (await recordOf(node))?.links?.some(
        (report) => report.peer === peer && report.received > 0 && report.endMs > atMs,
      ),
    );
    return {
      isPublished: (await recordOf(name))?.probe?.address === address,
      isMeasured: (await Promise.all(measured)).every((is) => is === true),
    };
  }

  #recordListing(views: readonly NodeView[]): void {
    for (const { name, state } of views) {
      const slowLink = this.#slowLinks.get(name);
      const isListed = state?.record.links?.some(({ faults = [] }) =>
        faults.some(({ untilMs }) => untilMs === undefined),
      );
      if (slowLink === undefined || isListed === undefined || isListed === slowLink.isListed) continue;
      slowLink.isListed = isListed;
      if (isListed) this.namedS.push((this.time.nowMs() - slowLink.sinceMs) / 1_000);
      else this.calmS.push((this.time.nowMs() - slowLink.untilMs) / 1_000);
    }
    for (const { name, beacon } of views) {
      const { price, signedMs } = this.#pendingPrices.get(name) ?? {};
      if (signedMs === undefined || beacon?.record.priceMicroUsdPerGb !== price) continue;
      this.#pendingPrices.delete(name);
      this.delaysMs.push(this.time.monoMs() - signedMs);
    }
  }

  /**
   * Builds a sidecar and returns the function that runs it. Its reads count for `weight` nodes, and with 0 it only
   * writes.
   */
  #sidecar(at: number, isAsked: boolean, weight: number) {
    const { time: clock } = this;
    const random = this.#random;
    // Real sidecars have link reports a minute after their first write. Without this stagger, all write-only nodes
    // would get theirs at the same moment as the first reading node.
    const linksFromMs = (1 + (at % 100) / 100) * STARTUP_SPREAD_PER_NODE_MS * this.options.nodes;
    const agent = this.consul.agents[at] as ModelConsul["agents"][number];
    const reader = this.consul.api(agent, () => (isAsked && this.#listIntervalMs === undefined ? 1 : weight));
    const features = weight > 0 ? this.options.features : undefined;
    const sidecar = wiredSidecar({
      number: at + 1,
      clock,
      random,
      settings: weight > 0 ? {} : { measureIntervalMs: WRITER_MEASURE_INTERVAL_MS * (1 + random()) },
      consul: { forReading: isAsked ? withSlowLists(reader, clock) : reader, forPublishing: this.consul.api(agent) },
      prober: fakeProber(clock, (key, reachedMs) => {
        const slowLink = this.#slowLinks.get(agent.name);
        if (slowLink === undefined) return this.#fateOf(agent.name, this.#names.get(key), reachedMs);
        return (atMs) =>
          key === slowLink.peerKey && slowLink.sinceMs <= atMs && atMs < slowLink.untilMs ? "late" : undefined;
      }),
      createFeatures: features,
      measure: this.#measurementsOf(agent.name),
      linksToSign: (own) => (weight > 0 ? (this.#links = own) : clock.monoMs() < linksFromMs ? [] : this.#links),
      onChangeWritten: () => {
        // Each state write is followed by a beacon write.
        if (this.#slowLinks.has(agent.name)) this.faultWrites += 2;
      },
    });
    this.#names.set(sidecar.key, agent.name);
    if (weight > 0) this.#probing.set(agent.name, sidecar.probing);
    if (isAsked) this.hasIncidentWriter = sidecar.isIncidentWriter;
    const measureCoordinate = async () => {
      for (; ; await clock.sleep(15_000)) await readCoordinate(reader, agent.name);
    };
    const poll = async () => {
      if (features === undefined) return;
      if (!isAsked) await clock.sleep(WRITER_HEAD_START_MS);
      await Promise.all([...POLLING_LOOPS, ...(isAsked ? INCIDENT_WRITER_LOOPS : [])].map(sidecar.run));
    };
    const read = () => Promise.all([...READER_LOOPS.map(sidecar.run), measureCoordinate(), poll()]);
    const ask = async () => {
      for (; ; await clock.sleep(this.#listIntervalMs ?? 1_000))
        if (this.#listIntervalMs !== undefined) this.#recordListing(await sidecar.view.list());
    };
    return async (readAfterMs: number) => {
      await sidecar.publishFirst();
      const loops = [sidecar.run("publisher")];
      if (weight > 0) loops.push(clock.sleep(readAfterMs).then(read));
      if (isAsked) loops.push(sidecar.run("watcher"), ask());
      await Promise.all(loops);
    };
  }

  /** Returns the function that measures a node's host, of which only the price changes. */
  #measurementsOf(name: string): () => Readings {
    let priceMicroUsdPerGb = this.#price;
    return () => {
      const change = this.#pendingPrices.get(name);
      if (change !== undefined) {
        change.signedMs ??= this.time.monoMs();
        priceMicroUsdPerGb = change.price;
      }
      return {
        capabilities: ["container"],
        latency: { us: 1_000, source: "measured" },
        jitterUs: 100,
        lossRatio: 0,
        queueDepth: 0,
        priceMicroUsdPerGb,
      };
    };
  }
}

/**
 * Makes each list of KV entries take a millisecond. The pause between two reads of all states begins when a read ends,
 * so a real incident writer just misses the round in which an instant one would read again.
 */
function withSlowLists(api: ConsulApi, clock: Clock): ConsulApi {
  return { ...api, kvList: (...args) => clock.sleep(1).then(() => api.kvList(...args)) };
}

/**
 * Returns a fake prober whose peers always reply with the same RTT, unless `fateOf` says otherwise. Its records have
 * realistic sizes. To save time, it generates individual probes only for peers that have a fate.
 */
function fakeProber(clock: Clock, fateOf: (key: string, reachedMs: number) => Fate | undefined): ProbingDeps["prober"] {
  const [answered, silent] = (["received", "lost"] as const).map(summaryOf) as [LinkSummary, LinkSummary];
  const exchangeWith = (id: string) => (fate(id)?.(clock.nowMs()) === "anew" ? { ...exchange, session: 8 } : exchange);
  const exchange = {
    session: 7,
    firstChunk: 0,
    lastChunk: 31,
    chunks: new Uint8Array(32 * CHUNK_BYTES).fill(0xff),
  };
  let [probed, known]: [string[], string[]] = [[], []];
  let boundMs = 0;
  /** The address at which each peer is probed and since when, keyed by public key. */
  const probedAt = new Map<string, { address: string; sinceMs: number }>();
  const fate = (key: string) => fateOf(key, Math.max(boundMs, probedAt.get(key)?.sinceMs ?? 0));
  const report = {
    get atMs() {
      return clock.nowMs();
    },
    get outgoing() {
      return probed.map((id) => {
        const [of, nowMs] = [fate(id), clock.nowMs()];
        const summary = of?.(nowMs) === "lost" ? silent : answered;
        const link = of === undefined ? summary : { ...summary, startMs: nowMs - 60_000, endMs: nowMs };
        return { id, summary, link, exchanges: exchangeWith(id) };
      });
    },
    get incoming() {
      return known.map((id) => ({ id, answered: 0, reordered: 0, exchanges: exchangeWith(id) }));
    },
    reflector: { dropped: {} },
  } as unknown as ProbeReport;
  const probes: ReachHistory["probes"] = (key) => {
    const of = fate(key);
    const untilMs = Math.floor(clock.nowMs() / reportMs) * reportMs;
    return Array.from({ length: of === undefined ? 0 : 60 }, (_, i) => {
      const sentAtMs = untilMs - (60 - i) * intervalMs;
      const head = { sequence: i, sentAtMs };
      if (of?.(sentAtMs) === "lost") return { ...head, outcome: "lost" };
      const rttUs = of?.(sentAtMs) === "late" ? 42_000 : 1_000;
      return { ...head, outcome: "received", rttUs, reflectorSequence: i, reordered: false };
    });
  };
  const reachOf = (key: string): PeerReach => {
    const [of, nowMs] = [fate(key), clock.nowMs()];
    const isSilent = [0, 1, 2, 3].every((ago) => of?.(nowMs - ago * intervalMs) === "lost");
    return { answeredAtMs: nowMs, ...(isSilent && { silentSinceMs: nowMs - 3 * intervalMs }) };
  };
  return {
    start: async (at) => {
      boundMs = clock.nowMs();
      return at?.listen ?? [];
    },
    setPeers: ({ targets, senders }) => {
      probed = targets.map(({ id }) => id);
      for (const { id, address } of targets)
        if (probedAt.get(id)?.address !== address) probedAt.set(id, { address, sinceMs: clock.nowMs() });
      known = senders.slice(0, 2 * DEFAULT_PEER_COUNT).map(({ id }) => id);
    },
    report,
    reach: {
      of: (key) => (probed.includes(key) ? reachOf(key) : {}),
      list: () => new Map(probed.map((key) => [key, reachOf(key)])),
      probes,
    } as ReachHistory,
    stop: async () => {},
  };
}

/** Returns the summary of 64 probes that all have this outcome. */
function summaryOf(outcome: "received" | "lost"): LinkSummary {
  const window = new ProbeWindow({ windowMs: 64, reflector: "stateful" });
  for (let i = 0; i < 64; i++) {
    const head = { sequence: i, sentAtMs: i };
    window.add(
      outcome === "lost"
        ? { ...head, outcome }
        : { ...head, outcome, rttUs: 1_000 + (i % 7), reflectorSequence: i, reordered: false },
    );
  }
  return window.summary(64);
}
