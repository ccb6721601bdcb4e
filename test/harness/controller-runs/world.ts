/** Holds everything around the controllers: Consul, Nomad, the nodes' records, the database and the faults. */
import { ClusterCache } from "../../../src/beacon/quality/cluster-cache.js";
import { measuredLinks } from "../../../src/beacon/quality/links.js";
import type { NodeView } from "../../../src/beacon/trust/node-view.js";
import { nearPolicy } from "../../../src/cli/placement/policies/derived-policy.js";
import { leaderLockKey } from "../../../src/features/placement/leader/leader-lock.js";
import { ledgerKey } from "../../../src/features/placement/leader/ledger-key.js";
import { storePause } from "../../../src/features/placement/leader/pause.js";
import { type Ledger, inPhase, parseLedger } from "../../../src/features/steering/ledger.js";
import { ModelConsul } from "../model-consul.js";
import { type HostSpec, RankedCluster, storePolicy } from "../ranked-cluster.js";
import { NOW_MS } from "../records.js";
import { VirtualTime } from "../virtual-time.js";
import { ActiveFaults } from "./active-faults.js";
import type { Allocation } from "./allocation.js";
import { CatalogMarks } from "./catalog-marks.js";
import { type JobSpec, MINUTE_MS, type Scenario, zoneOf } from "./generate.js";
import { ModelNomad, POLICY } from "./model-nomad.js";
import { Timeline } from "./timeline.js";

/** The nodes' records outlast a run, so they are renewed only when a link changes. */
const RECORD_VALIDITY_MS = 86_400_000;
const RTT_US = { sameZone: 150, closeZone: 650, distantZone: 10_000, slowNode: 15_000 };

export class World {
  readonly time = new VirtualTime(NOW_MS);
  readonly timeline = new Timeline(this.time);
  readonly faults = new ActiveFaults();
  readonly marks = new CatalogMarks(this);
  readonly cache = new ClusterCache();
  readonly consul: ModelConsul;
  readonly nomad: ModelNomad;
  /** The errors that a controller must not swallow, such as a call that the models lack. */
  readonly errors: unknown[] = [];
  database = 0;
  /** Runs just before a controller's stop takes effect. */
  onStop: (allocation: Allocation) => void = () => {};
  afterStop: (() => void) | undefined;
  /** The callback for each replacement that a controller calls failed. */
  onFailedReplacement: (jobId: string) => void = () => {};
  pause = { sinceMs: 0, untilMs: 0 };
  readonly #network: RankedCluster;
  readonly #viewOverrides = new Map<number, Partial<NodeView>>();
  #views: NodeView[] | undefined;

  constructor(readonly scenario: Scenario) {
    this.consul = new ModelConsul(this.time, scenario.nodes);
    this.nomad = new ModelNomad(scenario, this.faults, this.timeline);
    const zones = this.nomad.clients.map(({ index }) => `zone-${zoneOf(index, scenario.zones?.count)}`);
    this.#network = new RankedCluster(zones.map((zone) => ({ zone, ...(scenario.zones && { label: zone }) })));
    if (scenario.zones) this.#network.rttOf = (a, b) => this.#rttOf(a, b);
  }

  /** Does what `policy put near-db --near db` does. The shipped policy of that name would let close zones tie. */
  storeNearPolicy(): Promise<void> {
    const policy = JSON.parse(Buffer.from(nearPolicy(POLICY, { service: "db" })).toString()) as object;
    return storePolicy(this.consul.api(this.consul.agents[0]!), POLICY, policy);
  }

  async ledger(): Promise<Ledger | undefined> {
    const { value: entry } = await this.consul.api(this.consul.agents[0]!).kvGet(ledgerKey("dc1"));
    return entry ? parseLedger(entry.key, entry.value) : undefined;
  }

  /** The goal that the leader has recorded for its present move. */
  get goal(): string | undefined {
    const value = this.consul.storedValue(ledgerKey("dc1"));
    return value && inPhase(parseLedger(ledgerKey("dc1"), value), "stopping")[0]?.goal;
  }

  /** The entries of --rebalance and --rebalance-except. Only its exact name selects a job that has a group without a check. */
  get selection(): { include: string[]; except: string[] } {
    const { scenario, faults } = this;
    const jobs = [...new Set(scenario.groups.map(({ job }) => job))];
    const hasChecks = (job: JobSpec) => scenario.groups.every((one) => one.job !== job || one.checks !== "none");
    const entryOf = (job: JobSpec) => `${hasChecks(job) ? "*" : job.namespace}/${job.id}`;
    return {
      include: jobs.filter((job) => job.isSelected && !faults.has("job left out of the selection", job)).map(entryOf),
      except: jobs.filter((job) => faults.has("job excepted from the selection", job)).map(entryOf),
    };
  }

  get hasDatabase(): boolean {
    return !this.faults.has("missing database") && !this.faults.isDead(this.database);
  }

  failOver(node: number): void {
    this.database = node;
    this.timeline.add("FAILOVER", `the database is on node-${node + 1}`);
  }

  /** Returns the nodes of this node's zone. */
  zoneAround(node: number): number[] {
    const { hosts } = this.#network;
    return [...hosts.keys()].filter((other) => hosts[other]?.zone === hosts[node]?.zone);
  }

  /** Returns false for a dead node, and for one whose sidecar publishes nothing. */
  hasSidecar(node: number): boolean {
    return this.#network.hosts[node]?.lacksSidecar !== true;
  }

  /** Returns the node of the controller that holds the lock. */
  get leader(): number | undefined {
    const agent = this.consul.lockHolder(leaderLockKey("dc1"));
    return agent && this.consul.agents.indexOf(agent);
  }

  /** Returns true once the session of a killed or paused leader must have ended. No session expires after that. */
  get areFaultsOver(): boolean {
    return this.timeline.nowMs > this.scenario.quietAtMs + MINUTE_MS;
  }

  /** Returns the nodes with the records that their sidecars would have signed. */
  views(): NodeView[] {
    return (this.#views ??= this.#measure());
  }

  /** `view` is what readers see of the node while it lacks a sidecar. */
  changeNode(node: number, host: HostSpec, view: Partial<NodeView>): void {
    this.#network.change(node, host);
    this.#viewOverrides.set(node, view);
    this.#views = undefined;
  }

  /** Readers keep the last records of a dead node. */
  loseNode(node: number): void {
    this.changeNode(
      node,
      { lacksSidecar: true },
      { ...this.views()[node], alive: false, fault: { what: "node-down" } },
    );
  }

  /** Makes the nodes' records show a change of their latency. */
  remeasure(): void {
    this.#views = undefined;
  }

  /** Does what `hypercore cluster pause` does. */
  pauseMoves(forMs: number): void {
    const { consul, timeline, time } = this;
    this.pause = { sinceMs: timeline.nowMs, untilMs: timeline.nowMs + forMs };
    storePause(consul.api(consul.agents[0]!), "dc1", time.nowMs() + forMs).catch((error) => this.errors.push(error));
  }

  /** Call this once a second. */
  advance(): void {
    const { faults } = this;
    this.nomad.advance();
    this.marks.advance();
    const canWrite = !faults.has("refused writes") && !faults.has("no Consul leader");
    if (canWrite && !this.areFaultsOver) this.consul.expireSessions();
    this.#network.hosts.forEach(({ isLossy = false }, node) => {
      if (isLossy === faults.has("lossy node", node)) return;
      this.#network.change(node, { isLossy: !isLossy });
      this.#views = undefined;
    });
  }

  #rttOf(a: HostSpec, b: HostSpec) {
    const apartUs = this.scenario.zones?.areClose ? RTT_US.closeZone : RTT_US.distantZone;
    const isSlow = this.#network.hosts.some(
      (one, node) => (one === a || one === b) && this.faults.has("slow node", node),
    );
    const minUs = (a.zone === b.zone ? RTT_US.sameZone : apartUs) + (isSlow ? RTT_US.slowNode : 0);
    return { minUs, p50Us: minUs };
  }

  #measure(): NodeView[] {
    const views = this.#network.resample(this.scenario.seed).map((view, node) => {
      const { state } = view;
      if (state === undefined) return { ...view, ...this.#viewOverrides.get(node) };
      const nomadNodeId = this.nomad.clients[node]?.id ?? "";
      return { ...view, state: { ...state, record: { ...state.record, nomadNodeId, validityMs: RECORD_VALIDITY_MS } } };
    });
    this.cache.storeLinks(views, measuredLinks(views, NOW_MS));
    return views;
  }
}
