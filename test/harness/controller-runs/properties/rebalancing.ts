/** Rebalancing: a group is evened out only if it is uneven and the cluster is calm, and not again soon after a miss. */
import { MINUTE_MS } from "../generate.js";
import type { ModelGroup, ModelNomad } from "../model-nomad.js";
import type { World } from "../world.js";
import type { Stop } from "./safety.js";

const CALM_MS = 5 * MINUTE_MS;
const HOUR_MS = 60 * MINUTE_MS;
const POOR_RANK = 6;
/** The leader acts on the last round of the ranks, and so cannot know of a newer change. */
const UNNOTICED_MS = 20_000;

interface EveningStop extends Stop {
  /** The clients on which the replacement would make the group more even. */
  gains: readonly number[];
}

export class Rebalancing {
  readonly #stops: EveningStop[] = [];
  #drainedAtMs = -Infinity;
  /** The time at which each client was last down, ineligible or faulty, and at which it last was none of these. */
  readonly #unfitAtMs = new Map<number, number>();
  readonly #soundAtMs = new Map<number, number>();

  constructor(private readonly world: World) {}

  /** Call this once a second. */
  observe(): void {
    const { nomad, faults, timeline } = this.world;
    if (nomad.clients.some(({ isDraining }) => isDraining)) this.#drainedAtMs = timeline.nowMs;
    for (const { index, isDown, isEligible } of nomad.clients) {
      const isFaulty = faults.isDead(index) || faults.has("lossy node", index);
      if (!isFaulty) this.#soundAtMs.set(index, timeline.nowMs);
      if (isFaulty || isDown || !isEligible) this.#unfitAtMs.set(index, timeline.nowMs);
    }
  }

  stops() {
    return this.#stops.map((stop) => ({ isWasted: isWasted(stop) }));
  }

  /** Call this once for each stop that the leader makes to rebalance a group. */
  violation(stop: Stop): string | undefined {
    const wrong = this.#wrong(stop);
    const { nomad } = this.world;
    const from = stop.allocation.placed.client;
    const { countOn, countBeside } = tallyOf(nomad, nomad.groupOf(stop.allocation));
    const helps = (to: number) =>
      countOn(from) - countOn(to) > 1 ||
      (stop.allocation.placed.group.ownSpread === "zone" && countBeside(from) - countBeside(to) > 1);
    this.#stops.push({ ...stop, gains: [...nomad.clients.keys()].filter(helps) });
    return wrong && `${stop.allocation.label} is rebalanced ${wrong}`;
  }

  #wrong({ allocation, atMs }: Stop): string | undefined {
    const { nomad, faults } = this.world;
    const group = nomad.groupOf(allocation);
    const { job } = group.spec;
    if (faults.has("job excepted from the selection", job)) return "although its job is excepted";
    // A job that follows its ranks is also rebalanced without the selection.
    if (
      job.isSelected &&
      faults.has("job left out of the selection", job) &&
      (!job.followsRanks || group.spec.hasNoPolicy)
    )
      return "although its job is not selected";
    if (atMs - this.#drainedAtMs < CALM_MS - UNNOTICED_MS) return "during a drain, or just after one";
    const isGuarded = (client: number) =>
      group.spec.hasGuard && !group.spec.hasNoPolicy && nomad.rankOf(client) === POOR_RANK;
    const faulty = nomad
      .feasible(group)
      .find((one) => atMs - (this.#soundAtMs.get(one) ?? 0) > UNNOTICED_MS && !isGuarded(one));
    if (faulty !== undefined) return `while Nomad can choose the faulty node-${faulty + 1}`;
    const isProven = (client: number) => {
      const unfitForMs = atMs - (this.#unfitAtMs.get(client) ?? 0);
      return unfitForMs >= CALM_MS - UNNOTICED_MS || unfitForMs <= UNNOTICED_MS;
    };
    if (!evenerClients(nomad, group, allocation.placed.client, [...nomad.clients.keys()]).some(isProven))
      return "without a client that would even the group out, and has been healthy for long enough";
    const miss = this.#stops.findLast((one) => one.allocation.placed.group === group.spec && isWasted(one));
    return miss && atMs - miss.atMs < HOUR_MS ? "within an hour of a miss" : undefined;
  }
}

function isWasted({ allocation: { next }, gains }: EveningStop): boolean {
  return next !== undefined && !gains.includes(next.placed.client);
}

function tallyOf(nomad: ModelNomad, group: ModelGroup) {
  const used = nomad.live(group).map(({ placed }) => placed.client);
  return {
    countOn: (client: number) => used.filter((one) => one === client).length,
    countBeside: (client: number) => used.filter((one) => nomad.zoneOf(one) === nomad.zoneOf(client)).length,
  };
}

/** Returns those `clients` to which the move of an allocation would even the group out, whatever their ranks. */
export function evenerClients(nomad: ModelNomad, group: ModelGroup, from: number, clients: readonly number[]) {
  const { countOn, countBeside } = tallyOf(nomad, group);
  const { ownSpread } = group.spec;
  return clients.filter((to) => {
    const isRelief = countOn(to) === 0 && countOn(from) >= 2 && 2 * countOn(from) >= group.count;
    if (ownSpread === "client") return countOn(from) - countOn(to) > 1;
    if (ownSpread === undefined || nomad.zoneOf(to) === nomad.zoneOf(from)) return isRelief;
    return countBeside(from) - countBeside(to) > Number(!isRelief);
  });
}
