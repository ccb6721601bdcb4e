/** Holds the ranks and sides of one policy, and changes them only after a hold-down time. It does no I/O. */
import { groupBy } from "../../../base/group-by.js";
import { type Contender, nodesNeededForSample, rankByBands } from "./bands.js";
import type { Borrowed } from "./loans/lenders.js";
import { isGood, RANK, type Rank, type RankedClient, type Side } from "./rank.js";
import type { Standing, Standings } from "./standings.js";

/** A rank or a side must be wrong for this long before it changes. That outlasts the restart of a sidecar. */
const HOLD_DOWN_MS = 60_000;
const NO_DATA: Standing = { state: "noData", scorePpm: 0 };

interface DampedRank {
  rank: Rank;
  /** Every update since this monotonic time has computed another rank. */
  wrongSinceMs?: number;
  /** The last update computed this other rank. */
  next?: Rank;
  /** The rank that the last update would have computed if no client borrowed a standing. */
  withoutBorrowers?: Rank | undefined;
}

interface HeldSide {
  side: Side | undefined;
  /** No update has computed this side since this monotonic time. */
  wrongSinceMs?: number;
}

export interface RankRound {
  clients: readonly RankedClient[];
  monoMs: number;
  /** The IDs of the clients on which allocations fail to start. The resulting changes of rank skip the hold-down. */
  failing: ReadonlySet<string>;
  /** Returns what each borrower gets, given the standings of the other clients. */
  lend: (standingOf: (client: RankedClient) => Standing) => ReadonlyMap<string, Borrowed>;
}

export class DampedRanks {
  #byClient = new Map<string, DampedRank>();
  /** A side can change while its rank stays, so it has a hold-down of its own. */
  #sides = new Map<string, HeldSide>();
  #borrowed: ReadonlyMap<string, Borrowed> = new Map();
  #standings: Standings | undefined;

  constructor(private readonly policy: string) {}

  get isByDatacenter(): boolean {
    return this.#standings?.isByDatacenter === true;
  }

  get isAcrossPools(): boolean {
    return this.#standings?.isAcrossPools === true;
  }

  /** Returns the rank that the client's metadata should have. */
  rankOf(clientId: string): Rank | undefined {
    return this.#byClient.get(clientId)?.rank;
  }

  sideOf(clientId: string): Side | undefined {
    return this.#sides.get(clientId)?.side;
  }

  /** Returns the side that Nomad shows for the client, if the last update computed it too. */
  confirmedSide({ id, sides }: RankedClient): Side | undefined {
    const { side, wrongSinceMs } = this.#sides.get(id) ?? {};
    return wrongSinceMs === undefined && side === sides?.get(this.policy) ? side : undefined;
  }

  rankWithoutBorrowers(clientId: string): Rank | undefined {
    return this.#byClient.get(clientId)?.withoutBorrowers;
  }

  /** Returns true if the last update computed the rank that Nomad shows for the client. */
  confirms({ id, ranks }: RankedClient): boolean {
    const held = this.#byClient.get(id);
    return held !== undefined && held.wrongSinceMs === undefined && held.rank === ranks.get(this.policy);
  }

  /** Returns true if Nomad shows rank 3 or 4 for the client, and the last update computed one of them too. */
  confirmsLowRank({ id, ranks }: RankedClient): boolean {
    const held = this.#byClient.get(id);
    const computed = held?.wrongSinceMs === undefined ? held?.rank : held.next;
    return [ranks.get(this.policy), computed].every((rank) => rank === RANK.next || rank === RANK.rest);
  }

  /** The first update starts from the ranks and sides that Nomad shows, so that a new leader changes nothing. */
  update({ clients, monoMs, failing, lend }: RankRound, standings: Standings, isFailover: boolean): void {
    const { byNode, tolerancePpm, farNodes } = standings;
    this.#standings = standings;
    const ownStanding = ({ id, node = "" }: RankedClient) => standingOf(byNode.get(node), failing.has(id));
    const borrowed = lend(ownStanding);
    const lossyIds = new Set(clients.filter(({ node = "" }) => standings.lossyNodes?.has(node)).map(({ id }) => id));
    const contenderOf = (client: RankedClient): Contender => {
      const { id, isSchedulable } = client;
      const judged = borrowed.has(id) ? borrowed.get(id)?.lender : client;
      const rank = this.#lastRank(client, borrowed.has(id));
      return { id, isSchedulable, rank, ...(judged ? ownStanding(judged) : NO_DATA) };
    };
    const updated = new Map<string, DampedRank>();
    for (const scope of this.#groupByScope(clients)) {
      const contenders = scope.map(contenderOf);
      const computed = rankByBands(contenders, tolerancePpm);
      const measured = contenders.filter(({ id }) => !borrowed.has(id));
      const withoutBorrowers = measured.length < scope.length ? rankByBands(measured, tolerancePpm) : undefined;
      // A client's first rank is not held. If it is the best one, the clients that it displaces must not share it.
      const hasNewBest = contenders.some(({ id, rank }) => !isRanked(rank) && computed.get(id) === RANK.best);
      const hasNewFailing = contenders.some(({ id, rank }) => failing.has(id) && isGood(rank));
      for (const { id, rank } of contenders) {
        const next = borrowed.get(id)?.rank ?? (computed.get(id) as Rank);
        const skipsHoldDown = hasNewBest || ((isFailover || hasNewFailing) && isGood(rank));
        // If the target has failed over because its zone loses packets, that zone must lose the best rank at once.
        const isDue = skipsHoldDown && (isGood(next) || failing.has(id) || lossyIds.has(id));
        const held = isDue ? { rank: next } : this.#hold(id, rank, next, monoMs);
        updated.set(id, { ...held, withoutBorrowers: withoutBorrowers?.get(id) });
      }
    }
    const heldSideOf = (client: RankedClient): HeldSide => {
      const { rank, next = rank } = updated.get(client.id) as DampedRank;
      if (farNodes === undefined || !isGood(rank)) return { side: undefined };
      const { lender = client, side: lent } = borrowed.get(client.id) ?? {};
      const side = lent ?? (farNodes.has(lender.node ?? "") ? "far" : "near");
      // A node without a good rank keeps its last side, because missing data would make it look near.
      if (!isGood(next)) return { side: this.#lastSide(client), wrongSinceMs: monoMs };
      const hasNewRank = rank !== this.#lastRank(client, borrowed.has(client.id));
      return isFailover || hasNewRank ? { side } : this.#holdSide(client, side, monoMs);
    };
    this.#sides = new Map(clients.map((client) => [client.id, heldSideOf(client)]));
    this.#byClient = updated;
    this.#borrowed = borrowed;
  }

  /** Takes the place of an update if there are no scores. Only new clients, faults and recoveries change a rank. */
  keep({ clients, monoMs, failing, lend }: RankRound, warned: ReadonlyMap<string, string>): void {
    const isHealthy = ({ node }: RankedClient) => node !== undefined && !warned.has(node);
    const frozenRank = (client: RankedClient) => {
      const last = this.#lastRank(client, isHealthy(client)) ?? RANK.noData;
      return failing.has(client.id) && isGood(last) ? RANK.noData : last;
    };
    const borrowed = lend((client) => standingOfRank(frozenRank(client), isHealthy(client)));
    const heldOf = (client: RankedClient): DampedRank => {
      const { id, node = "" } = client;
      const loan = borrowed.get(id);
      if (loan) return this.#hold(id, this.#lastRank(client, true), loan.rank ?? frozenRank(loan.lender), monoMs);
      const rank = frozenRank(client);
      const ifHealthy = rank === RANK.poor ? RANK.noData : rank;
      return this.#hold(id, rank, warned.has(node) && rank !== RANK.refused ? RANK.poor : ifHealthy, monoMs);
    };
    this.#byClient = new Map(clients.map((client) => [client.id, heldOf(client)]));
    const frozenSideOf = (client: RankedClient): HeldSide => {
      const { lender = client, side: lent } = borrowed.get(client.id) ?? {};
      const side = this.#lastSide(client) ?? lent ?? this.#lastSide(lender);
      return { side: isGood(this.rankOf(client.id)) ? side : undefined };
    };
    this.#sides = new Map(clients.map((client) => [client.id, frozenSideOf(client)]));
    this.#borrowed = borrowed;
  }

  /** Returns the reasons why jobs would gain less from these ranks than their owners expect. */
  warnings(clients: readonly RankedClient[]): string[] {
    const scopes = this.#groupByScope(clients.filter(({ isSchedulable }) => isSchedulable));
    const countBest = (scope: RankedClient[]) => scope.filter(({ id }) => this.rankOf(id) === RANK.best).length;
    const pools = this.isAcrossPools ? 1 : new Set(scopes.map(([client]) => client?.pool)).size;
    const measured = scopes.map((scope) => scope.filter(({ id }) => !this.#borrowed.has(id)));
    const warnings: string[] = [];
    const isHealthy = ({ id }: RankedClient) => (this.rankOf(id) ?? RANK.noData) < RANK.noData;
    if (scopes.every((scope) => countBest(scope) === 0))
      warnings.push(
        scopes.flat().some(isHealthy)
          ? "No node with the best rank can currently accept work, so jobs are placed on nodes with worse ranks."
          : "No node has a good rank, because each one is refused by the policy or has missing measurements.",
      );
    else if (scopes.some((scope) => countBest(scope) < nodesNeededForSample(scope.length)))
      warnings.push(
        "Fewer than 5 % of the nodes have the best rank. " +
          "Nomad scores a sample of only 100 nodes, which might not include any of the best.",
      );
    else if (measured.some((scope) => this.#doZonesTie(scope)))
      warnings.push(
        "Other zones tie with the target's zone, because they are close. " +
          `To let the target's zone win, run \`hypercore policy put ${this.policy} --prefer-zone\`.`,
      );
    else if (measured.some((scope) => countBest(scope) > 1) && !scopes.flat().some(({ id }) => this.#breaksTie(id))) {
      const within = this.isByDatacenter ? " within each datacenter" : pools > 1 ? " within each node pool" : "";
      warnings.push(`All healthy nodes tie${within}. ${this.#standings?.reasonForTie}`);
    }
    if (scopes.flat().some(({ ranks }) => !ranks.has(this.policy)))
      warnings.push(
        "Nomad does not show a rank for every client yet, " +
          "and treats a client without a rank like one with the best rank.",
      );
    if (pools < scopes.length)
      warnings.push("Each Nomad datacenter has its own best nodes, so the ranks do not choose between datacenters.");
    return warnings;
  }

  /**
   * Returns the rank from which the hold-down starts. A borrowed rank is dropped when its loan ends, because it would
   * then look like a measured one. It is also dropped once Nomad shows a rank that is not good.
   */
  #lastRank({ id, ranks, loanEndsAtMs }: RankedClient, mayKeepBorrowed: boolean): Rank | undefined {
    const shown = ranks.get(this.policy);
    const wasBorrowed = this.#byClient.has(id) ? this.#borrowed.has(id) : loanEndsAtMs !== undefined;
    return wasBorrowed && !(mayKeepBorrowed && isGood(shown ?? RANK.best)) ? undefined : (this.rankOf(id) ?? shown);
  }

  #hold(id: string, rank: Rank | undefined, next: Rank, monoMs: number): DampedRank {
    const wrongSinceMs = this.#byClient.get(id)?.wrongSinceMs ?? monoMs;
    const isHeld = isRanked(rank) && rank !== next && monoMs - wrongSinceMs < HOLD_DOWN_MS;
    return isHeld ? { rank, wrongSinceMs, next } : { rank: next };
  }

  #lastSide({ id, sides }: RankedClient): Side | undefined {
    return this.#sides.has(id) ? this.sideOf(id) : sides?.get(this.policy);
  }

  #holdSide(client: RankedClient, next: Side, monoMs: number): HeldSide {
    const side = this.#lastSide(client) ?? next;
    const wrongSinceMs = this.#sides.get(client.id)?.wrongSinceMs ?? monoMs;
    return side !== next && monoMs - wrongSinceMs < HOLD_DOWN_MS ? { side, wrongSinceMs } : { side: next };
  }

  /** Returns true if the zone rule would divide the clients that have the best rank. */
  #doZonesTie(scope: readonly RankedClient[]): boolean {
    const best = scope.filter(({ id }) => this.rankOf(id) === RANK.best && !this.#breaksTie(id));
    return new Set(best.map(({ node = "" }) => this.#standings?.sparedOutsiders.has(node))).size > 1;
  }

  /** Returns true if the client is outscored or refused, or its rank is about to change. */
  #breaksTie(clientId: string): boolean {
    const { rank = RANK.noData, wrongSinceMs } = this.#byClient.get(clientId) ?? {};
    return wrongSinceMs !== undefined || (rank !== RANK.best && rank !== RANK.noData && rank !== RANK.poor);
  }

  /** Most jobs reach only one node pool, so by default each pool has best nodes of its own. */
  #groupByScope(clients: readonly RankedClient[]): RankedClient[][] {
    return groupBy(clients, ({ pool, datacenter }) =>
      JSON.stringify([this.isAcrossPools || pool, this.isByDatacenter && datacenter]),
    );
  }
}

/** A fault or a broken rule takes precedence over failed starts. */
function standingOf(standing: Standing | undefined, isFailing: boolean): Standing {
  return standing === undefined || (isFailing && standing.state === "good") ? NO_DATA : standing;
}

/** While the ranks are frozen, they stand in for the scores. */
function standingOfRank(rank: Rank, isHealthy: boolean): Standing {
  if (rank === RANK.refused) return { state: "refused", scorePpm: 0 };
  return isHealthy && isGood(rank) ? { state: "good", scorePpm: -rank } : NO_DATA;
}

function isRanked(rank: Rank | undefined): rank is Rank {
  return rank !== undefined && rank !== RANK.noData;
}
