/** Holds the ranks of one policy, and changes a rank only after a hold-down time. It does no I/O. */
import { groupBy } from "../../../beacon/group-by.js";
import { nodesNeededForSample, rankByBands } from "./bands.js";
import { RANK, type Rank, type RankedClient } from "./rank.js";
import type { Standing, Standings } from "./standings.js";

/** A rank must be wrong for this long before it changes. That outlasts the restart of a sidecar. */
const HOLD_DOWN_MS = 60_000;
const NO_DATA: Standing = { state: "noData", scorePpm: 0 };

interface HeldRank {
  rank: Rank;
  /** Every update since this monotonic time has computed another rank. */
  wrongSinceMs?: number;
  /** The last update computed this other rank. */
  next?: Rank;
}

/** These events are no noise, so the ranks that they change are not held. */
interface RankEvents {
  isFailover?: boolean;
  /** Allocations fail to start on the clients with these IDs. */
  failing?: ReadonlySet<string>;
}

export class HeldRanks {
  #byClient = new Map<string, HeldRank>();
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

  /** The first update starts from the ranks that Nomad shows, so that a new leader changes nothing. */
  update(clients: readonly RankedClient[], standings: Standings, monoMs: number, events: RankEvents = {}): void {
    const { isFailover = false, failing = new Set() } = events;
    const { byNode, tolerancePpm } = standings;
    this.#standings = standings;
    const updated = new Map<string, HeldRank>();
    for (const scope of this.#groupByScope(clients)) {
      const contenders = scope.map(({ id, node, isSchedulable, ranks }) => ({
        id,
        isSchedulable,
        rank: this.rankOf(id) ?? ranks.get(this.policy),
        ...standingOf(byNode.get(node ?? ""), failing.has(id)),
      }));
      const computed = rankByBands(contenders, tolerancePpm);
      // A client's first rank is not held. If it is the best one, the clients that it displaces must not share it.
      const hasNewBest = contenders.some(({ id, rank }) => !isRanked(rank) && computed.get(id) === RANK.best);
      const hasNewFailing = contenders.some(({ id, rank }) => failing.has(id) && isGood(rank));
      for (const { id, rank } of contenders) {
        const next = computed.get(id) as Rank;
        const wrongSinceMs = this.#byClient.get(id)?.wrongSinceMs ?? monoMs;
        const skipsHoldDown = hasNewBest || ((isFailover || hasNewFailing) && isGood(rank));
        const isDue = monoMs - wrongSinceMs >= HOLD_DOWN_MS || (skipsHoldDown && (isGood(next) || failing.has(id)));
        updated.set(id, isRanked(rank) && rank !== next && !isDue ? { rank, wrongSinceMs, next } : { rank: next });
      }
    }
    this.#byClient = updated;
  }

  /** Takes the place of an update if there are no scores. Only new clients, faults and recoveries change a rank. */
  keep(
    clients: readonly RankedClient[],
    warned: ReadonlyMap<string, string>,
    failing: ReadonlySet<string>,
    monoMs: number,
  ): void {
    const kept = clients.map(({ id, node = "", ranks }): [string, HeldRank] => {
      const last = this.rankOf(id) ?? ranks.get(this.policy) ?? RANK.noData;
      const rank = failing.has(id) && isGood(last) ? RANK.noData : last;
      const ifHealthy = rank === RANK.poor ? RANK.noData : rank;
      const next = warned.has(node) && rank !== RANK.refused ? RANK.poor : ifHealthy;
      const wrongSinceMs = this.#byClient.get(id)?.wrongSinceMs ?? monoMs;
      const isHeld = isRanked(rank) && rank !== next && monoMs - wrongSinceMs < HOLD_DOWN_MS;
      return [id, isHeld ? { rank, wrongSinceMs } : { rank: next }];
    });
    this.#byClient = new Map(kept);
  }

  /** Returns the reasons why jobs would gain less from these ranks than their owners expect. */
  warnings(clients: readonly RankedClient[]): string[] {
    const scopes = this.#groupByScope(clients.filter(({ isSchedulable }) => isSchedulable));
    const countBest = (scope: RankedClient[]) => scope.filter(({ id }) => this.rankOf(id) === RANK.best).length;
    const pools = this.isAcrossPools ? 1 : new Set(scopes.map(([client]) => client?.pool)).size;
    const warnings: string[] = [];
    const isHealthy = ({ id }: RankedClient) => (this.rankOf(id) ?? RANK.noData) < RANK.noData;
    if (scopes.every((scope) => countBest(scope) === 0))
      warnings.push(
        scopes.flat().some(isHealthy)
          ? "No node with the best rank can take work at present, so jobs go to worse ranks."
          : "No node has a good rank, because each is refused or lacks data.",
      );
    else if (scopes.some((scope) => countBest(scope) < nodesNeededForSample(scope.length)))
      warnings.push("Fewer than 5 % of the nodes have the best rank. Nomad scores only 100 nodes, and can miss them.");
    else if (scopes.some((scope) => this.#doZonesTie(scope)))
      warnings.push(
        "Other zones tie with the target's zone, because they are close. " +
          `To let the target's zone win, run \`hypercore policy put ${this.policy} --prefer-zone\`.`,
      );
    else if (scopes.some((scope) => countBest(scope) > 1) && !scopes.flat().some(({ id }) => this.#breaksTie(id))) {
      const within = this.isByDatacenter ? " within each datacenter" : pools > 1 ? " within each node pool" : "";
      warnings.push(`All healthy nodes tie${within}. ${this.#standings?.reasonForTie}`);
    }
    if (scopes.flat().some(({ ranks }) => !ranks.has(this.policy)))
      warnings.push("Nomad does not show a rank for every client yet, and treats such a client like the best.");
    if (pools < scopes.length)
      warnings.push("Each Nomad datacenter has its own best nodes, so the ranks do not choose between datacenters.");
    return warnings;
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

function isGood(rank: Rank | undefined): boolean {
  return rank !== undefined && rank <= RANK.rest;
}

function isRanked(rank: Rank | undefined): rank is Rank {
  return rank !== undefined && rank !== RANK.noData;
}
