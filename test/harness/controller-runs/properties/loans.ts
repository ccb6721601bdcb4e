/** Borrowed ranks: which clients get a loan, which rank it gives them, when it ends, and that no stop follows from it. */
import type { Autoscaler, Machine } from "../autoscaler.js";
import { MINUTE_MS, zoneOf } from "../generate.js";
import { POLICY } from "../model-nomad.js";
import { PRICE_POLICY, PRICES } from "../turnover.js";
import type { World } from "../world.js";
import { OUTAGES } from "./failing-clients.js";
import type { Stop } from "./safety.js";

/** A round, the least time between two writes, and the delay until Nomad shows one. */
const WRITTEN_WITHIN_MS = 50_000;
/** The same after a hold-down. */
const CHANGED_WITHIN_MS = MINUTE_MS + WRITTEN_WITHIN_MS;
const NO_DATA = 5;

const isMarked = ({ client }: Machine) => client.meta.has("unique.ibrl.borrowed_until");
const rankOf = ({ client }: Machine, policy: string) => Number(client.meta.get(`unique.ibrl.rank.${policy}`) ?? 0);
const hasRecords = ({ records }: Machine) => records === "few" || records === "enough";
const nameOf = ({ client }: Machine) => `node-${client.index + 1}`;

export class Loans {
  /** The machines that have borrowed. */
  readonly borrowers = new Set<Machine>();
  readonly #ended = new Set<Machine>();
  readonly #lastRanks = new Map<string, number>();
  /** The last times at which each named condition was true, and false. */
  readonly #trueAtMs = new Map<string, number>();
  readonly #falseAtMs = new Map<string, number>();
  /** The last time at which no leader might have been able to write. */
  #disturbedAtMs = 0;

  constructor(
    private readonly world: World,
    private readonly autoscaler: Autoscaler,
  ) {}

  /** Call this once a second. */
  violations(): string[] {
    const { faults, leader, timeline } = this.world;
    if (leader === undefined || faults.has("slow writes") || OUTAGES.some((kind) => faults.has(kind)))
      this.#disturbedAtMs = timeline.nowMs;
    return this.autoscaler.machines.flatMap((machine) => {
      if (machine.joinsAtMs === undefined)
        return isMarked(machine) ? `${nameOf(machine)} borrows in the first ranking` : [];
      const wrong = [
        this.#wrongLoan(machine),
        ...[POLICY, PRICE_POLICY].map((policy) => this.#wrongRank(machine, policy)),
      ];
      return wrong.flatMap((text) => (text === undefined ? [] : `${nameOf(machine)} ${text}`));
    });
  }

  stopViolation({ allocation, isOffGoodNode }: Stop): string | undefined {
    if (!isOffGoodNode) return undefined;
    const { machines } = this.autoscaler;
    const own = machines[allocation.placed.client]!;
    if (isMarked(own)) return `${allocation.label} is stopped on a borrower`;
    const hasReason = machines.some((one) => !isMarked(one) && (rankOf(one, POLICY) || NO_DATA) < rankOf(own, POLICY));
    return hasReason ? undefined : `${allocation.label} is stopped, but only borrowers are better`;
  }

  /** Call this every few seconds. The leader reviews a move once it has no other work. */
  async falseMiss(): Promise<string | undefined> {
    const { nomad } = this.world;
    const ledger = await this.world.ledger();
    // A move counts as a miss for as long as it is open, as it is while its replacement has a warning.
    const open = new Set(
      ledger?.moves.filter(({ phase }) => phase === "replacing").map(({ allocationId }) => allocationId),
    );
    const attempts = (ledger?.following?.groupAttempts ?? []).filter(({ allocationId }) => !open.has(allocationId));
    const missed = attempts.find(({ allocationId, misses }) => {
      const landed = nomad.allocations.find(({ placed }) => placed.id === allocationId)?.next;
      if (misses === 0 || landed?.isHealthy !== true) return false;
      const machine = this.autoscaler.machines[landed.placed.client]!;
      // A later change of the group can undo the gain.
      const group = nomad.groupOf(landed);
      const isUnchanged = group.newest.every(
        (one) => one?.isHealthy && one.placed.createdAtMs <= landed.placed.createdAtMs,
      );
      return isUnchanged && isMarked(machine) && rankOf(machine, POLICY) < NO_DATA;
    });
    return this.#hasLasted("miss", missed !== undefined, 4 * MINUTE_MS)
      ? `the move of ${missed?.allocationId} to a borrower counts as a miss`
      : undefined;
  }

  #wrongLoan(machine: Machine): string | undefined {
    const { id } = machine.client;
    const mayEnd = this.#wasTrue(`${id} may end`, this.#mayEnd(machine), Infinity);
    const overdue = this.#overdueEnd(machine);
    const isUnranked = rankOf(machine, POLICY) === 0;
    if (this.#hasLasted(`${id} unranked`, isUnranked, WRITTEN_WITHIN_MS)) return "has no rank";
    if (isUnranked) return undefined;
    if (isMarked(machine)) {
      this.borrowers.add(machine);
      if (machine.isExcluded) return "borrows outside the install's scope";
      return this.#ended.has(machine) ? "borrows a second time" : overdue && `still borrows after ${overdue}`;
    }
    this.#ended.add(machine);
    if (!hasRecords(machine) && rankOf(machine, POLICY) < NO_DATA)
      return "has a good rank, but neither data nor a mark";
    return mayEnd ? undefined : "has no loan, and no reason for that";
  }

  #mayEnd(machine: Machine): boolean {
    const { records, isExcluded, client, joinsAtMs = 0, firstRecordAtMs = Infinity } = machine;
    const { nomad, faults, timeline } = this.world;
    if (isExcluded || records === "enough" || records === "refused") return true;
    // If every ranked client has changed since this one joined, the next leader cannot tell that from a first ranking,
    // which lends nothing. ClientMetadata.hasJoinedRankedCluster() states that limit.
    const showsEarlierRank = this.autoscaler.machines.some(
      (one) => one.client.modifyIndex < client.createIndex && rankOf(one, POLICY) > 0,
    );
    if (this.world.leader === undefined && rankOf(machine, POLICY) === 0 && !showsEarlierRank) return true;
    if (records === "few" && (faults.has("lossy node") || this.#peersOf(machine).length === 0)) return true;
    if (timeline.nowMs - firstRecordAtMs >= 5 * MINUTE_MS) return true;
    if (!this.autoscaler.turnover.isInstalled && timeline.nowMs - joinsAtMs >= 10 * MINUTE_MS) return true;
    return (
      nomad.allocations.filter(({ placed, status }) => placed.clientId === client.id && status === "failed").length >= 2
    );
  }

  /** Returns the event that should have ended the machine's loan by now. */
  #overdueEnd(machine: Machine): string | undefined {
    const { records, client } = machine;
    const peers = this.#peersOf(machine);
    const isLossy = (one: Machine) => this.world.faults.has("lossy node", one.client.index);
    // The diagnosis blames a node only if peers with good links of their own confirm its fault.
    const canBlame = peers.filter((one) => one.records === "enough").length >= 3 && !peers.some(isLossy);
    const events: [string, boolean, number][] = [
      ["20 probes", [machine, ...peers].every((one) => one.records === "enough"), 0],
      ["a fault", hasRecords(machine) && isLossy(machine) && canBlame, 0],
      ["a refused key", records === "refused", MINUTE_MS],
      ["five minutes with records", hasRecords(machine), 5 * MINUTE_MS],
      ["ten minutes without an install", !this.autoscaler.turnover.isInstalled, 10 * MINUTE_MS],
    ];
    const overdue = events.filter(([event, holds, forMs]) =>
      this.#hasLasted(`${client.id} ${event}`, holds, forMs + WRITTEN_WITHIN_MS),
    );
    return overdue[0]?.[0];
  }

  #wrongRank(machine: Machine, policy: string): string | undefined {
    const key = `${machine.client.id} ${policy}`;
    const [last, rank] = [this.#lastRanks.get(key) ?? 0, rankOf(machine, policy)];
    this.#lastRanks.set(key, rank);
    const { ranks, isDenied, mayBeDenied } = this.#expectationOf(machine, policy);
    const hadReason = this.#wasTrue(`${key} may be denied`, mayBeDenied, CHANGED_WITHIN_MS);
    const wasAllowed = this.#wasTrue(`${key} allowed`, !isDenied, CHANGED_WITHIN_MS);
    const isOff = rank < NO_DATA && !ranks.includes(rank) && !this.world.faults.has("lossy node");
    const staysOff = this.#hasLasted(`${key} off`, isOff, CHANGED_WITHIN_MS);
    if (!isMarked(machine) || rank === 0) return undefined;
    if (rank >= NO_DATA) return last === rank || hadReason ? undefined : `is ranked down by ${policy} for being new`;
    if (last >= NO_DATA || (last === 0 && !wasAllowed)) return `must not borrow by ${policy}`;
    return staysOff ? `has rank ${rank} by ${policy} instead of ${ranks.join(" or ")}` : undefined;
  }

  #expectationOf(machine: Machine, policy: string) {
    const isCompared = ({ isSpot }: Machine) => policy !== PRICE_POLICY || !isSpot;
    const zone = zoneOf(machine.client.index);
    const neighbours = this.#peersOf(machine).filter((one) => zoneOf(one.client.index) === zone && isCompared(one));
    const refused = neighbours.filter(({ price }) => policy === PRICE_POLICY && price === PRICES.refused);
    const alike = neighbours.filter(({ price }) => price === machine.price);
    const lent = alike
      .filter((one) => !isMarked(one))
      .map((one) => rankOf(one, policy))
      .filter((rank) => rank < NO_DATA);
    const byZone = policy === POLICY && zone !== zoneOf(this.world.database) ? 3 : 1;
    const isPriced = machine.price !== undefined;
    const withoutLenders = isPriced ? [1, 2, 3, 4].filter((rank) => rank >= byZone) : [byZone];
    // If the database's host has vanished, no client has data, although each still holds its rank.
    const hasTarget = hasRecords(this.autoscaler.machines[this.world.database]!);
    const mayLackLenders = lent.length === 0 || !hasTarget || this.world.faults.has("lossy node");
    // While the ranks are frozen, a client that has vanished still lends its own.
    const frozen = this.autoscaler.machines
      .filter((one) => !hasTarget && zoneOf(one.client.index) === zone && one.price === machine.price && !isMarked(one))
      .map((one) => rankOf(one, policy));
    const lacksLenders = alike.length === 0 && !frozen.some((rank) => rank > 0 && rank < NO_DATA);
    return {
      ranks: [...(lent.length > 0 ? lent : withoutLenders), ...frozen],
      isDenied: !isCompared(machine) || refused.some((one) => rankOf(one, policy) === 9) || (isPriced && lacksLenders),
      mayBeDenied: !isCompared(machine) || refused.length > 0 || (isPriced && mayLackLenders),
    };
  }

  #peersOf(machine: Machine): Machine[] {
    return this.autoscaler.machines.filter((one) => one !== machine && hasRecords(one));
  }

  /** Returns true if the condition has held for this long, while a leader could act on it. */
  #hasLasted(name: string, holds: boolean, forMs: number): boolean {
    const { nowMs } = this.world.timeline;
    if (!holds || !this.#falseAtMs.has(name)) this.#falseAtMs.set(name, nowMs);
    return nowMs - Math.max(this.#falseAtMs.get(name)!, this.#disturbedAtMs) > forMs;
  }

  #wasTrue(name: string, holds: boolean, withinMs: number): boolean {
    const { nowMs } = this.world.timeline;
    if (holds) this.#trueAtMs.set(name, nowMs);
    return nowMs - (this.#trueAtMs.get(name) ?? -Infinity) < withinMs;
  }
}
