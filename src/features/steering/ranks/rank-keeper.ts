/**
 * Keeps the ranks of --nomad-policies in the metadata of Nomad's clients. Only the placement leader acts. Each round
 * reads the clients, ranks them by each policy, and writes the ranks that differ. If anything cannot be read, the ranks
 * in Nomad stay as they are.
 */
import type { Logger } from "pino";
import type { ConsulApi } from "../../../agents/consul/api.js";
import { NomadError } from "../../../agents/nomad/api.js";
import { heldIds, type Hold } from "../../../agents/nomad/steering/stuck-job.js";
import type { NomadUserJobs } from "../../../agents/nomad/user-jobs.js";
import type { ClusterCache } from "../../../beacon/quality/cluster-cache.js";
import { measuredLinks } from "../../../beacon/quality/links.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import { nodesWithWarnings } from "../../../policy/node-warnings.js";
import type { Clock } from "../../../runtime/clock.js";
import { errorMessage } from "../../../runtime/error-message.js";
import { onTick } from "../../../runtime/loops.js";
import type { ClusterPolicy } from "../../placement/policies/cluster-policy.js";
import { HostKeeper } from "../hosts/host-keeper.js";
import type { SteeringMetrics } from "../metrics.js";
import { PlacementError } from "../../placement/placement-error.js";
import { parseSelector } from "../../../policy/file/service-selector.js";
import { selectorsOf } from "../../placement/targets/target.js";
import { DnsNames, type Resolve } from "../../placement/targets/ways/dns-name.js";
import { type ClientMetadata, type MetadataChange, WRITE_VISIBLE_AFTER_MS } from "./client-metadata.js";
import type { FailingClients } from "./failing-clients.js";
import { Loans, type LoansDeps } from "./loans/loans.js";
import { LOAN_KEY, loanMark } from "./loans/mark.js";
import { MissingPolicyError, type NamedPolicies } from "./policies/named-policies.js";
import { PolicyRanks, type RoundView } from "./policy-ranks.js";
import { isGood, type RankedClient, rankKey, type RankScope, sideKey, WITHIN_EACH_POOL } from "./rank.js";
import { statusWithHolds } from "./held-client-status.js";
import type { RankStatus } from "./rank-status.js";
import { expandNames, isPattern, matchesPattern } from "./policies/ranked-names.js";
import { sitesOf } from "./standings.js";
import { TargetHistory } from "./target-history.js";
import type { TargetState } from "./target-moves.js";
import type { UpdateGuard } from "../update-guard.js";
import { readWrittenPolicies } from "./policies/written-policies.js";

const ROUND_INTERVAL_MS = 10_000;
/** Nothing is written or moved by a view that is older than this, as after a pause of the process. */
const MAX_VIEW_AGE_MS = 45_000;
const SHARED_POOL_WARNING =
  "Each Consul datacenter has its own best nodes, so the ranks do not choose between datacenters.";

export interface RankKeeperDeps {
  /** The names and patterns in --nomad-policies. */
  names: readonly string[];
  policies: Pick<NamedPolicies, "open" | "close" | "storedNames">;
  clusterPolicy: ClusterPolicy | undefined;
  metadata: ClientMetadata;
  guard: Pick<UpdateGuard, "check">;
  failingClients: FailingClients;
  consul: Pick<ConsulApi, "kvGet" | "kvPut" | "kvDelete" | "serviceInstances" | "nodes" | "members" | "nodeEntry">;
  nomad: LoansDeps["nomad"];
  userJobs: Pick<NomadUserJobs, "serviceInstances" | "clientsOutside">;
  /** Resolves with the nodes of this cluster, or with undefined during a Consul outage. */
  nodes: () => Promise<NodeView[] | undefined>;
  cache?: ClusterCache;
  /** A replacement for the host's DNS servers. */
  resolve?: Resolve;
  /** Returns the datacenter if this sidecar was the placement leader at the last check, otherwise undefined. */
  leads: () => string | undefined;
  /** The election's term, which changes each time that this sidecar wins the lock. */
  term: () => number | undefined;
  /** Asks Consul whether this sidecar still holds the leader lock. */
  stillLeads: (signal: AbortSignal) => Promise<boolean>;
  /** The keeper calls this after each round, with the error if the round failed and otherwise with undefined. */
  onRound: (error: unknown) => void;
  clock: Pick<Clock, "nowMs" | "monoMs" | "sleep">;
  metrics: Pick<SteeringMetrics, "rankWrites" | "setRanksCurrent">;
  logger: Pick<Logger, "info" | "warn">;
}

/** A term is this sidecar's time as the leader. It is idle if there is nothing to write or to remove. */
interface Term {
  number: number | undefined;
  /** The leader has ranked by these policies since the monotonic time `namesSinceMs`. */
  names: readonly string[];
  namesSinceMs: number;
  history: TargetHistory;
  hosts: HostKeeper;
  loans: Loans;
  isIdle: boolean;
}

/** What a complete round has found in Consul and in Nomad. */
export interface PolicyInventory {
  /** The policies that are stored, ranked or being removed. A name in --nomad-policies is not enough. */
  known: readonly string[];
  readyClients: readonly RankedClient[];
}

export class RankKeeper {
  #inventory: PolicyInventory | undefined;
  #term: Term | undefined;
  /** The policies that the last round could apply to `#view`. */
  readonly #ranks = new Map<string, PolicyRanks>();
  /** The policies that the last round found neither stored nor shipped. */
  readonly #missing = new Set<string>();
  /** The services that each policy named as targets when it was last read. A failed round does not change them. */
  readonly #targetServices = new Map<string, string[]>();
  readonly #dns: DnsNames;
  #view: Pick<RoundView, "atMs" | "clients" | "sites" | "loans"> | undefined;
  /** The holds that kept changes of the last round waiting. */
  #holds: readonly Hold[] = [];
  #status: readonly RankStatus[] | undefined;

  constructor(private readonly deps: RankKeeperDeps) {
    this.#dns = new DnsNames(deps.resolve);
  }

  /** Runs until the signal aborts. The keys stay, so that a restart or another leader does not disturb any job. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, onRound, policies } = this.deps;
    await onTick(clock, ROUND_INTERVAL_MS, (until) => this.#runRound(until), { onResult: onRound })(signal);
    await policies.close();
  }

  /**
   * Returns the clients, each with those of its ranks in Nomad that the last round confirmed. A held client has the
   * ranks that it would have without the hold. Returns undefined if this sidecar is not ranking, or its view is stale.
   */
  current(): RankedClient[] | undefined {
    if (!this.#isViewFresh() || this.#ranks.size === 0 || this.deps.leads() === undefined) return undefined;
    const byPolicy = <T>(valueOf: (ranks: PolicyRanks) => T | undefined) =>
      new Map(
        [...this.#ranks].flatMap(([policy, ranks]) => {
          const value = valueOf(ranks);
          return value === undefined ? [] : [[policy, value] as const];
        }),
      );
    const heldClients = heldIds(this.#holds);
    const asIfWritten = (client: RankedClient): RankedClient => ({
      ...client,
      ranks: byPolicy(({ damped }) => damped.rankOf(client.id)),
      sides: byPolicy(({ damped }) => damped.sideOf(client.id)),
      loanEndsAtMs: this.#view?.loans.get(client.id)?.endsAtMs,
    });
    return this.#view?.clients.map((client) => {
      const isHeld = heldClients.has(client.id);
      const written = isHeld ? asIfWritten(client) : client;
      return {
        ...client,
        ...(isHeld && { held: { ranks: client.ranks } }),
        ...(client.loanEndsAtMs !== undefined && {
          borrowedPolicies: [...client.ranks.keys()].filter((policy) => isGood(client.ranks.get(policy))),
        }),
        ranks: byPolicy((ranks) => ranks.rankForMoves(written)),
        confirmedSides: byPolicy((ranks) => ranks.sideForMoves(written)),
      };
    });
  }

  scopeOf(policy: string): RankScope {
    return this.#ranks.get(policy)?.scope ?? WITHIN_EACH_POOL;
  }

  /** Returns undefined if the last round could not read the policy, or find its target. */
  targetOf(policy: string): TargetState | undefined {
    return this.#ranks.get(policy)?.target(this.deps.clock.monoMs());
  }

  /** Returns the names of the services that are the target of a ranked policy, whether or not they can be found. */
  targetServices(): string[] {
    const names = this.#term?.names ?? [];
    return [...new Set(names.flatMap((name) => this.#targetServices.get(name) ?? []))].sort();
  }

  /** Returns true while Nomad shows outdated ranks because of the rate limit. */
  areWritesBehind(): boolean {
    return this.deps.metadata.isBehind();
  }

  /** Returns undefined while the view is stale. An idle leader has no policy. */
  inventory(): PolicyInventory | undefined {
    if (this.#term?.isIdle) return { known: [], readyClients: [] };
    return this.#isViewFresh() ? this.#inventory : undefined;
  }

  status(): readonly RankStatus[] {
    const { names } = this.deps;
    const isAlsoListed = (name: string) =>
      !isPattern(name) && names.includes(name) && names.some((entry) => matchesPattern(entry, name));
    const all = this.#status ?? this.#failedStatus("it was elected a moment ago");
    return all.map((one) => (isAlsoListed(one.policy) ? { isAlsoListed: true, ...one } : one));
  }

  async #runRound(signal: AbortSignal): Promise<void> {
    const { leads, clock, consul, stillLeads } = this.deps;
    const [datacenter, number] = [leads(), this.deps.term()];
    if (datacenter === undefined) return this.#endTerm();
    // A frozen process can lose and regain the lock between two rounds, while another leader sees the target move.
    if (this.#term !== undefined && this.#term.number !== number) await this.#endTerm();
    this.#term ??= {
      number,
      names: [],
      namesSinceMs: clock.monoMs(),
      history: new TargetHistory({ dns: this.#dns, ...this.deps }),
      hosts: new HostKeeper(consul, stillLeads),
      loans: new Loans(this.deps),
      isIdle: false,
    };
    if (this.#term.isIdle) return;
    // A time without a view does not count towards the hold-down.
    if (!this.#isViewFresh()) this.#ranks.clear();
    try {
      this.#report(await this.#reconcile(datacenter, this.#term, signal));
    } catch (error) {
      this.#view = undefined;
      if (!signal.aborted) this.#report(this.#failedStatus(errorMessage(error)));
      throw error;
    }
  }

  async #reconcile(datacenter: string, term: Term, signal: AbortSignal) {
    const { names: entries, consul, policies, clock } = this.deps;
    const written = await readWrittenPolicies(consul, datacenter, signal);
    term.isIdle = entries.length === 0 && written.names.length === 0;
    if (term.isIdle) return [];

    const stored = entries.some(isPattern) ? await policies.storedNames({ signal }) : [];
    const { names, patterns } = expandNames(entries, stored, written.names);
    if (names.join() !== term.names.join()) {
      Object.assign(term, { names, namesSinceMs: clock.monoMs() });
      for (const name of this.#ranks.keys()) if (!names.includes(name)) this.#ranks.delete(name);
      await policies.close(names);
    }
    await term.history.load(datacenter, signal);
    term.history.retain(names);
    await this.#dns.refresh();
    const view = await this.#readView(datacenter, term, signal);
    const status: RankStatus[] = [];
    this.#missing.clear();
    for (const name of names) status.push(await this.#rank(name, term, view, signal));
    this.#view = { atMs: view.atMs, clients: view.clients, sites: view.sites, loans: view.loans };

    // The servers might not show the last writes for a removed policy yet, or those of the previous leader.
    const isEarly = clock.monoMs() - term.namesSinceMs < WRITE_VISIBLE_AFTER_MS;
    const retired = written.names.filter(
      (name) => !names.includes(name) && (isEarly || view.clients.some(({ ranks }) => ranks.has(name))),
    );
    const readyClients = view.clients.filter(({ id }) => this.deps.metadata.isReady(id));
    const found = names.filter((name) => !this.#missing.has(name));
    this.#inventory = { known: [...stored, ...found, ...retired], readyClients };
    await written.store([...names, ...retired]);

    const { warnings, ...failure } = await this.#apply(view, retired, signal);
    // A write that hangs, as in an election of Consul, must not delay the next round.
    void term.history.store(datacenter, signal);
    if (names.length === 0) term.hosts.forget();
    await view.hosts.store();
    const failingClients = this.deps.failingClients.marked();
    const ranked = status
      .map((one) => ({
        ...one,
        ...(failingClients.length > 0 && { failingClients }),
        warnings: [...one.warnings, ...warnings],
      }))
      .map((one) => statusWithHolds(one, this.#ranks.get(one.policy), view.clients, this.#holds));
    return [...ranked, ...patterns].map((one) => ({ ...one, ...failure }));
  }

  /** Writes the ranks that differ, and returns the part of the status that all policies share. */
  async #apply(view: RoundView, retired: readonly string[], signal: AbortSignal) {
    const { names, metadata, guard, failingClients } = this.deps;
    const { clients } = view;
    const changes = clients
      .filter(({ id }) => metadata.isReady(id))
      .flatMap((client) => this.#changeFor(client, retired, view) ?? []);
    const warnings = [...failingClients.warnings(), ...(metadata.isPoolShared(clients) ? [SHARED_POOL_WARNING] : [])];
    const named = changes.map(({ client }) => ({ ...client, name: client.name ?? client.id }));
    try {
      this.#holds = await guard.check(named, signal);
    } catch (error) {
      this.#holds = [];
      // A failed round would restart the hold-down, and the problem would then come and go.
      if (!(error instanceof NomadError) || signal.aborted || names.length === 0) throw error;
      return { problem: `Cannot check the jobs of all namespaces for failed updates: ${error.message}`, warnings };
    }
    const held = heldIds(this.#holds);
    const admitted = changes.filter(({ client }) => !held.has(client.id));
    await this.#write(admitted, signal);
    const error = admitted.map(({ client }) => metadata.writeErrorOf(client.id)).find(Boolean);
    if (error === undefined) return { warnings };
    // If the leader only removes keys, there is no policy status that could report the error, so the round fails.
    if (names.length === 0) throw error;
    // One unreachable client must not hold up the ranks of the others, but a missing permission concerns all.
    if (error.code === "permission") return { problem: error.message, warnings };
    return { warnings: [...warnings, `A client's rank could not be written: ${error.message}`] };
  }

  async #readView(datacenter: string, { hosts, loans }: Term, signal: AbortSignal): Promise<RoundView> {
    const { metadata, failingClients, clock, cache } = this.deps;
    const clients = await metadata.read(datacenter, signal);
    const atMs = clock.monoMs();
    await failingClients.update(clients, signal);
    const nodes = await this.deps.nodes();
    if (nodes === undefined)
      throw new PlacementError("unavailable", "the leader's data about the nodes is out of date");
    const warned = nodesWithWarnings(nodes, clock.nowMs(), cache);
    // Any client can claim to run beside a good node, so the node must have signed the client's ID too.
    const signedIds = new Map(nodes.map(({ name, state }) => [name, state?.record.nomadNodeId]));
    const checked = clients.map((one) =>
      signedIds.get(one.node ?? "") === one.id ? one : { ...one, node: undefined },
    );
    const sites = sitesOf({ nodes, clients, atMs, nowMs: clock.nowMs() }, cache, this.#view?.sites);
    const failing = new Set(failingClients.marked().map(({ id }) => id));
    const view = { atMs, nowMs: clock.nowMs(), nodes, warned, failing };
    const links = () => cache?.links(nodes, view.nowMs) ?? measuredLinks(nodes, view.nowMs);
    return {
      ...view,
      clients: checked,
      loans: await loans.update({ ...view, datacenter, clients, links }, signal),
      sites,
      hosts: await hosts.beginRound(datacenter, { nodes, warned, sites, atMs, nowMs: clock.nowMs() }, signal),
      valuesOf: (id) => metadata.valuesOf(id),
    };
  }

  /** A policy that fails keeps its ranks in Nomad, and does not stop the other policies. */
  async #rank(policy: string, { history }: Term, view: RoundView, signal: AbortSignal): Promise<RankStatus> {
    const { clusterPolicy } = this.deps;
    try {
      if (clusterPolicy?.fault !== undefined) throw new PlacementError("invalid", clusterPolicy.fault);
      const policies = { cluster: clusterPolicy?.evaluator, spawn: await this.deps.policies.open(policy, { signal }) };
      this.#targetServices.set(
        policy,
        selectorsOf(policies).map((selector) => parseSelector(selector).service),
      );
      const ranks =
        this.#ranks.get(policy) ?? new PolicyRanks(policy, { dns: this.#dns, ...this.deps }, history.of(policy));
      const status = await ranks.update(policies, view, signal);
      this.#ranks.set(policy, ranks);
      return status;
    } catch (error) {
      if (signal.aborted) throw error;
      this.#ranks.delete(policy);
      if (error instanceof MissingPolicyError) this.#missing.add(policy);
      return { policy, problem: errorMessage(error), warnings: [] };
    }
  }

  #changeFor(client: RankedClient, retired: readonly string[], view: RoundView): MetadataChange | undefined {
    const meta: Record<string, string | null> = {};
    for (const policy of retired) if (client.ranks.has(policy)) meta[rankKey(policy)] = null;
    // A side goes with its policy, also if the rank has already been removed.
    for (const policy of client.sides?.keys() ?? [])
      if (retired.includes(policy) || !(client.ranks.has(policy) || this.#ranks.has(policy)))
        meta[sideKey(policy)] = null;
    for (const [policy, { damped }] of this.#ranks) {
      const rank = damped.rankOf(client.id);
      if (rank !== client.ranks.get(policy)) meta[rankKey(policy)] = String(rank);
      const side = damped.sideOf(client.id);
      if (side !== client.sides?.get(policy)) meta[sideKey(policy)] = side ?? null;
    }
    // The loan's mark is added and removed in the same write as the ranks that it describes.
    const hasRanks = this.#ranks.size > 0 || [...client.ranks.keys()].some((policy) => !retired.includes(policy));
    const loan = hasRanks ? view.loans.get(client.id) : undefined;
    if (loan?.endsAtMs !== client.loanEndsAtMs) meta[LOAN_KEY] = loan ? loanMark(loan.endsAtMs) : null;
    const isUrgent = view.warned.has(client.node ?? "") || view.failing.has(client.id);
    return Object.keys(meta).length === 0 ? undefined : { client, meta, isUrgent };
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
    const keyOf = ({ policy, problem, warnings }: RankStatus) => JSON.stringify([policy, problem, warnings]);
    const logged = new Set(this.#status?.map(keyOf));
    for (const one of status) {
      if (logged.has(keyOf(one))) continue;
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
    this.#dns.forget();
    this.deps.metrics.setRanksCurrent(new Map());
    await this.deps.policies.close();
  }

  #failedStatus(problem: string): RankStatus[] {
    const names = new Set([...(this.#term?.names ?? []), ...this.deps.names]);
    return [...names].map((policy) => ({ policy, problem, warnings: [] }));
  }

  #isViewFresh(): boolean {
    return this.#view !== undefined && this.deps.clock.monoMs() - this.#view.atMs <= MAX_VIEW_AGE_MS;
  }
}
