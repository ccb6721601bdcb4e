/**
 * Keeps the ranks of --nomad-policies in the metadata of Nomad's clients. Only the placement leader acts. Each round
 * reads the clients, ranks them by each policy, and writes the ranks that differ. If anything cannot be read, the ranks
 * in Nomad stay as they are.
 */
import type { Logger } from "pino";
import type { ConsulApi } from "../../../agents/consul/api.js";
import type { ClusterCache } from "../../../beacon/quality/cluster-cache.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import { nodesWithWarnings } from "../../../policy/node-warnings.js";
import type { Clock } from "../../../runtime/clock.js";
import { errorMessage } from "../../../runtime/error-message.js";
import { onTick } from "../../../runtime/loops.js";
import type { ClusterPolicy } from "../../placement/policies/cluster-policy.js";
import { findServiceNodes, referencedServiceNames, serviceWarnings } from "../../placement/policies/service-nodes.js";
import type { SteeringMetrics } from "../metrics.js";
import { PlacementError } from "../../placement/placement-error.js";
import { type ClientMetadata, type MetadataChange, WRITE_VISIBLE_AFTER_MS } from "./client-metadata.js";
import { HeldRanks } from "./held-ranks.js";
import type { NamedPolicies } from "./named-policies.js";
import { type RankedClient, rankKey } from "./rank.js";
import type { RankStatus } from "./rank-status.js";
import type { Sites } from "./site-latencies.js";
import { decideForRanks, sitesOf, standingsOf } from "./standings.js";
import { readWrittenPolicies, storeWrittenPolicies } from "./written-policies.js";

const ROUND_INTERVAL_MS = 10_000;
/** Nothing is written or moved by a view that is older than this, as after a pause of the process. */
const MAX_VIEW_AGE_MS = 45_000;
const SHARED_POOL_WARNING = "Each Consul datacenter has its own best nodes, so the ranks do not choose between them.";

export interface RankKeeperDeps {
  /** These are the names in --nomad-policies. */
  names: readonly string[];
  policies: Pick<NamedPolicies, "open" | "close">;
  clusterPolicy: ClusterPolicy | undefined;
  metadata: ClientMetadata;
  consul: Pick<ConsulApi, "kvGet" | "kvPut" | "kvDelete" | "serviceInstances" | "nodes">;
  /** Resolves with the nodes of this cluster, or with undefined during a Consul outage. */
  nodes: () => Promise<NodeView[] | undefined>;
  cache?: ClusterCache;
  /** Returns the datacenter if this sidecar was the placement leader at the last check, otherwise undefined. */
  leads: () => string | undefined;
  /** Asks Consul whether this sidecar still holds the leader lock. */
  stillLeads: (signal: AbortSignal) => Promise<boolean>;
  /** The keeper calls this after each round, with the error if the round failed and otherwise with undefined. */
  onRound: (error: unknown) => void;
  clock: Pick<Clock, "nowMs" | "monoMs" | "sleep">;
  metrics: Pick<SteeringMetrics, "rankWrites" | "setRanksCurrent">;
  logger: Pick<Logger, "info" | "warn">;
}

/** All policies of a round are applied to this view. `atMs` is monotonic time. */
interface RoundView {
  atMs: number;
  nodes: readonly NodeView[];
  warned: ReadonlyMap<string, string>;
  clients: readonly RankedClient[];
  sites: Sites;
}

/** A term is this sidecar's time as the leader. It is idle if there is nothing to write or to remove. */
interface Term {
  sinceMs: number;
  isIdle: boolean;
}

export class RankKeeper {
  #term: Term | undefined;
  /** The map has the policies that the last round could apply to `#view`. */
  readonly #held = new Map<string, HeldRanks>();
  #view: Pick<RoundView, "atMs" | "clients" | "sites"> | undefined;
  #status: readonly RankStatus[] | undefined;

  constructor(private readonly deps: RankKeeperDeps) {}

  /** Runs until the signal aborts. The keys stay, so that a restart or another leader does not disturb any job. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, onRound, policies } = this.deps;
    await onTick(clock, ROUND_INTERVAL_MS, (until) => this.#runRound(until), { onResult: onRound })(signal);
    await policies.close();
  }

  /**
   * Returns the clients, each with those of its ranks in Nomad that the last round confirmed. Returns undefined if this
   * sidecar is not ranking, or its view is stale.
   */
  current(): RankedClient[] | undefined {
    if (!this.#isViewFresh() || this.#held.size === 0 || this.deps.leads() === undefined) return undefined;
    return this.#view?.clients.map((client) => ({
      ...client,
      ranks: new Map([...client.ranks].filter(([policy]) => this.#held.get(policy)?.confirms(client))),
    }));
  }

  isRankedByDatacenter(policy: string): boolean {
    return this.#held.get(policy)?.isByDatacenter === true;
  }

  status(): readonly RankStatus[] {
    return this.#status ?? this.#failedStatus("it was elected a moment ago");
  }

  async #runRound(signal: AbortSignal): Promise<void> {
    const { leads, clock } = this.deps;
    const datacenter = leads();
    if (datacenter === undefined) return this.#endTerm();
    this.#term ??= { sinceMs: clock.monoMs(), isIdle: false };
    if (this.#term.isIdle) return;
    // A time without a view does not count towards the hold-down.
    if (!this.#isViewFresh()) this.#held.clear();
    try {
      this.#report(await this.#reconcile(datacenter, this.#term, signal));
    } catch (error) {
      this.#view = undefined;
      if (!signal.aborted) this.#report(this.#failedStatus(errorMessage(error)));
      throw error;
    }
  }

  async #reconcile(datacenter: string, term: Term, signal: AbortSignal) {
    const { names, consul, metadata, clock } = this.deps;
    const recorded = await readWrittenPolicies(consul, datacenter, signal);
    term.isIdle = names.length === 0 && recorded.length === 0;
    if (term.isIdle) return [];

    const view = await this.#readView(datacenter, signal);
    const status: RankStatus[] = [];
    for (const name of names) status.push(await this.#rank(name, view, signal));
    this.#view = { atMs: view.atMs, clients: view.clients, sites: view.sites };

    // The servers might not show the last writes of the previous leader yet.
    const isEarly = clock.monoMs() - term.sinceMs < WRITE_VISIBLE_AFTER_MS;
    const retired = recorded.filter(
      (name) => !names.includes(name) && (isEarly || view.clients.some(({ ranks }) => ranks.has(name))),
    );
    const written = [...names, ...retired].sort();
    if (written.join() !== recorded.join()) await storeWrittenPolicies(consul, datacenter, written, signal);

    const changes = view.clients.flatMap((client) => this.#changeFor(client, retired) ?? []);
    await this.#write(changes, signal);
    const error = changes.map(({ client }) => metadata.writeErrorOf(client.id)).find(Boolean);
    if (error === undefined) return status;
    // A leader that only removes keys has no policy's status to report the error in.
    if (names.length === 0) throw error;
    // One unreachable client must not hold up the ranks of the others, but a missing permission concerns all.
    if (error.code === "permission") return this.#failedStatus(error.message);
    const warning = `A client's rank could not be written: ${error.message}`;
    return status.map((one) => ({ ...one, warnings: [...one.warnings, warning] }));
  }

  async #readView(datacenter: string, signal: AbortSignal): Promise<RoundView> {
    const { metadata, clock, cache } = this.deps;
    const clients = await metadata.read(datacenter, signal);
    const atMs = clock.monoMs();
    const nodes = await this.deps.nodes();
    if (nodes === undefined) throw new PlacementError("unavailable", "the view of the nodes is stale");
    const warned = nodesWithWarnings(nodes, clock.nowMs(), cache);
    // Any client can claim to run beside a good node, so the node must have signed the client's ID too.
    const signedIds = new Map(nodes.map(({ name, state }) => [name, state?.record.nomadNodeId]));
    const checked = clients.map((one) =>
      signedIds.get(one.node ?? "") === one.id ? one : { ...one, node: undefined },
    );
    const sites = sitesOf({ nodes, clients, nowMs: clock.nowMs() }, cache, this.#view?.sites);
    return { atMs, nodes, warned, clients: checked, sites };
  }

  /** A policy that fails keeps its ranks in Nomad, and does not stop the other policies. */
  async #rank(
    policy: string,
    { atMs, nodes, warned, clients, sites }: RoundView,
    signal: AbortSignal,
  ): Promise<RankStatus> {
    const { consul, clusterPolicy, clock, metadata } = this.deps;
    try {
      if (clusterPolicy?.fault !== undefined) throw new PlacementError("invalid", clusterPolicy.fault);
      const policies = { cluster: clusterPolicy?.evaluator, spawn: await this.deps.policies.open(policy, { signal }) };
      const services = await findServiceNodes(consul, referencedServiceNames(policies), { signal });
      const missing = serviceWarnings(services, nodes);
      // Without the service, the other terms alone would rank the nodes, and jobs would follow them away from it.
      const ranked = missing.length > 0 ? [] : nodes;
      const decision = await decideForRanks({ nodes: ranked, policies, services, sites, nowMs: clock.nowMs() });
      const held = this.#held.get(policy) ?? new HeldRanks(policy);
      held.update(clients, standingsOf(decision, warned), atMs);
      this.#held.set(policy, held);
      const shared = metadata.isPoolShared(clients) ? [SHARED_POOL_WARNING] : [];
      return { policy, warnings: missing.length > 0 ? missing : [...held.warnings(clients), ...shared] };
    } catch (error) {
      if (signal.aborted) throw error;
      this.#held.delete(policy);
      return { policy, problem: errorMessage(error), warnings: [] };
    }
  }

  #changeFor(client: RankedClient, retired: readonly string[]): MetadataChange | undefined {
    const meta: Record<string, string | null> = {};
    for (const policy of retired) if (client.ranks.has(policy)) meta[rankKey(policy)] = null;
    for (const [policy, held] of this.#held) {
      const rank = held.rankOf(client.id);
      if (rank !== client.ranks.get(policy)) meta[rankKey(policy)] = String(rank);
    }
    return Object.keys(meta).length === 0 ? undefined : { client, meta };
  }

  async #write(changes: readonly MetadataChange[], signal: AbortSignal): Promise<void> {
    const { metadata, stillLeads, metrics, logger } = this.deps;
    if (changes.length === 0 || !(await stillLeads(signal)) || !this.#isViewFresh()) return;
    for (const { client, meta } of await metadata.write(changes, signal)) {
      metrics.rankWrites.inc();
      logger.info({ node: client.node, clientId: client.id, meta }, "changed a client's ranks in Nomad");
    }
  }

  #report(status: readonly RankStatus[]): void {
    const { logger, metrics } = this.deps;
    const logged = new Set(this.#status?.map((one) => JSON.stringify(one)));
    for (const one of status) {
      if (logged.has(JSON.stringify(one))) continue;
      if (one.problem !== undefined) logger.warn(one, "cannot update the ranks of a policy");
      else if (one.warnings.length > 0) logger.warn(one, "the ranks of a policy have a limited effect");
    }
    this.#status = status;
    metrics.setRanksCurrent(new Map(status.map(({ policy, problem }) => [policy, problem === undefined])));
  }

  async #endTerm(): Promise<void> {
    if (this.#term === undefined) return;
    this.#term = undefined;
    this.#view = undefined;
    this.#status = undefined;
    this.deps.metrics.setRanksCurrent(new Map());
    await this.deps.policies.close();
  }

  #failedStatus(problem: string): RankStatus[] {
    return this.deps.names.map((policy) => ({ policy, problem, warnings: [] }));
  }

  #isViewFresh(): boolean {
    return this.#view !== undefined && this.deps.clock.monoMs() - this.#view.atMs <= MAX_VIEW_AGE_MS;
  }
}
