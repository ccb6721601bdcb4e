/** Applies one policy to the clients in each round, and says how its ranks fare. */
import { AgentError } from "../../../agents/agent-error.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import type { Policies } from "../../../policy/decide.js";
import type { Evaluator } from "../../../policy/evaluate/evaluator.js";
import { amongOf, type ClientValues } from "../../../policy/file/among.js";
import { hasTarget } from "../../../policy/file/policy.js";
import { isDnsName } from "../../../policy/file/service-selector.js";
import type { Instances } from "../../placement/targets/instance.js";
import { locateTargets } from "../../placement/targets/locate.js";
import { lookUpInstances, type Registries } from "../../placement/targets/look-up.js";
import { problemsOf, selectorsOf, servicesOf } from "../../placement/targets/target.js";
import type { HostRound } from "../hosts/host-keeper.js";
import { DampedRanks, type RankRound } from "./damped-ranks.js";
import { lend } from "./loans/lenders.js";
import type { Loan } from "./loans/loans.js";
import { isForOneHost, secondHostProblems } from "./primary-guard.js";
import { RANK, type Rank, type RankedClient, type RankScope, type Side, SIDES } from "./rank.js";
import type { RankStatus } from "./rank-status.js";
import { selectClients } from "./policies/selected-clients.js";
import type { Sites } from "../sites/site-latencies.js";
import { decideForRanks, standingsOf } from "./standings.js";
import type { TargetMoves, TargetState } from "./target-moves.js";
import { trueSidesOf } from "../sites/true-sides.js";

/** The limit for a target in the status, which has to fit into one KV value. Readers look a larger one up. */
const MAX_PUBLISHED_PLACES = 16;

/** All policies of a round are applied to this view. `atMs` is monotonic time, and `nowMs` is Unix time. */
export interface RoundView {
  atMs: number;
  nowMs: number;
  nodes: readonly NodeView[];
  warned: ReadonlyMap<string, string>;
  clients: readonly RankedClient[];
  /** Allocations fail to start on the clients with these IDs. */
  failing: ReadonlySet<string>;
  /** The running loans, by the ID of the client. */
  loans: ReadonlyMap<string, Loan>;
  sites: Sites;
  hosts: HostRound;
  valuesOf: (clientId: string) => ClientValues;
}

export class PolicyRanks {
  readonly damped: DampedRanks;
  #isTargetMissing = false;
  /** What the last round with a target saw, besides its moves. */
  #seen: Pick<TargetState, "targets" | "sides" | "isNear" | "dnsName"> = {};
  #outsiders: ReadonlySet<string> = new Set();
  /** Nomad has not yet shown these clients' ranks by this version of the policy. */
  #pending: { version: string; ids: ReadonlySet<string> } | undefined;

  constructor(
    private readonly policy: string,
    private readonly registries: Registries,
    private readonly moves: TargetMoves,
  ) {
    this.damped = new DampedRanks(policy);
  }

  get scope(): RankScope {
    const { isByDatacenter, isAcrossPools } = this.damped;
    return { isByDatacenter, isAcrossPools, outsiders: this.#outsiders };
  }

  /** Returns undefined while the target is missing, or has a second primary. */
  target(monoMs: number): TargetState | undefined {
    if (this.#isTargetMissing) return undefined;
    return { ...this.moves.state(monoMs), ...this.#seen };
  }

  /**
   * Returns the client's rank if a move may rely on it. A borrowed rank must never cause a stop. So a borrower gets the
   * rank for no data, and the other clients are ranked no worse than they would be without the borrowers.
   */
  rankForMoves(client: RankedClient): Rank | undefined {
    if (client.loanEndsAtMs !== undefined) return RANK.noData;
    const rank = this.#confirmedRank(client);
    return rank && (Math.min(rank, this.damped.rankWithoutBorrowers(client.id) ?? rank) as Rank);
  }

  /** Returns the client's side if a move may rely on it, which excludes a borrowed or a frozen one. */
  sideForMoves(client: RankedClient): Side | undefined {
    return this.#isTargetMissing || client.loanEndsAtMs !== undefined ? undefined : this.damped.confirmedSide(client);
  }

  /** Without the target, no healthy client counts as worse. */
  #confirmedRank(client: RankedClient): Rank | undefined {
    const rank = client.ranks.get(this.policy);
    if (this.#isTargetMissing && rank !== RANK.best && rank !== RANK.poor) return undefined;
    if (this.damped.confirms(client)) return rank;
    // Two zones that are about equally far take turns at rank 3. That must not restart the wait of an allocation in them.
    return this.damped.confirmsLowRank(client) ? RANK.next : undefined;
  }

  /** Rejects with WasmPolicyError. */
  async update(policies: Policies & { spawn: Evaluator }, view: RoundView, signal: AbortSignal): Promise<RankStatus> {
    const { policy, damped } = this;
    const { atMs, nowMs, nodes, warned, failing, sites } = view;
    const { clients, outsiders, among, noMatch } = selectClients(amongOf(policies.spawn.policy), view);
    this.#outsiders = outsiders;
    const { hash } = policies.spawn.identity;
    const { instances, targets, missing } = await this.#findTargets(policies, view, signal);
    const published = targets.filter(({ places }) => places.length <= MAX_PUBLISHED_PLACES);
    const hasBothSides = SIDES.every((side) =>
      clients.some((one) => one.isSchedulable && one.sides?.get(policy) === side),
    );
    const status: Omit<RankStatus, "warnings"> = {
      policy,
      hash,
      hasBothSides,
      ...(published.length > 0 && { targets: published }),
    };
    const secondHosts = secondHostProblems(policy, policies, targets);
    const lending = { ...view, policy, clients, outsiders, targets };
    const round: RankRound = { clients, monoMs: atMs, failing, lend: (standingOf) => lend(lending, standingOf) };
    this.#isTargetMissing = missing.length > 0 || secondHosts.length > 0;
    if (this.#isTargetMissing) {
      // The ranks are frozen. Without the target, the policy's other terms would decide, and could lead jobs away from it.
      damped.keep(round, warned);
      if (secondHosts.length > 0)
        return { ...status, hasSecondPrimary: true, problem: secondHosts.join(" "), warnings: [] };
      if (targets.filter(({ isBeingLocated }) => isBeingLocated).length === missing.length)
        return {
          ...status,
          pendingClients: view.clients.length,
          warnings: missing,
          ...(among && { hasMatch: noMatch === undefined }),
        };
      return { ...status, problem: `${missing.join(" ")} Healthy nodes keep their ranks.`, warnings: [] };
    }
    const services = servicesOf(targets);
    const decision = await decideForRanks({ nodes, policies, services, sites, nowMs, ...(among && { among }) });
    // Failovers are detected from the registered instances. Their locations would also change with the measurements.
    const isFailover = this.moves.observe(instances, atMs, nowMs);
    const dnsName = dnsNameOf(instances);
    const standings = standingsOf(decision, warned);
    const sides = trueSidesOf({ clients, nodes }, standings, targets);
    this.#seen = { targets, sides, isNear: hasTarget(policies.spawn.policy), ...(dnsName && { dnsName }) };
    damped.update(round, standings, isFailover);
    const ofTargets = targets.flatMap((target) => target.warnings);
    const warnings = noMatch ? [noMatch] : [...ofTargets, ...damped.warnings(clients)];
    const pendingClients = this.#countPending(hash, view.clients);
    return { ...status, pendingClients, warnings, ...(among && { hasMatch: noMatch === undefined }) };
  }

  async #findTargets(policies: Policies, { nodes, sites, hosts }: RoundView, signal: AbortSignal) {
    try {
      const found = await lookUpInstances(this.registries, selectorsOf(policies), { signal });
      const instances = this.moves.replicas.review(found);
      const context = { nodes, sites, isForOneHost: (selector: string) => isForOneHost(selector, policies) };
      const targets = locateTargets(await hosts.measure(instances), context);
      return { instances, targets, missing: problemsOf(targets) };
    } catch (error) {
      if (!(error instanceof AgentError) || signal.aborted) throw error;
      const lacksRule = error.name === "ConsulError" && error.code === "permission";
      const advice = lacksRule
        ? [
            "The placement leader's Consul token needs the ACL policy printed by " +
              "`hypercore acl render --role services`.",
          ]
        : [];
      return { targets: [], missing: [`Cannot read the policy's target service: ${error.message}.`, ...advice] };
    }
  }

  /** The count only falls until the policy is replaced, so that later changes of rank cause no write of the status. */
  #countPending(version: string, clients: readonly RankedClient[]): number {
    const before = this.#pending?.version === version ? this.#pending.ids : undefined;
    const pending = clients.filter(
      (one) => one.isSchedulable && before?.has(one.id) !== false && !this.damped.confirms(one),
    );
    this.#pending = { version, ids: new Set(pending.map(({ id }) => id)) };
    return pending.length;
  }
}

function dnsNameOf(instances: Instances = new Map()): TargetState["dnsName"] {
  if (![...instances.keys()].some(isDnsName)) return undefined;
  return { isChanging: [...instances.values()].flat().some(({ isChanging }) => isChanging) };
}
