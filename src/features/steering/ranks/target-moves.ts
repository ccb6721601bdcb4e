/** Notices when a policy's target has moved, as a database does in a failover. It does no I/O. */
import { createHash } from "node:crypto";
import { selectedInstances, type ServiceNodes } from "../../../policy/evaluate/target-ends.js";

/** A target that moves more often is flapping. */
const QUICK_MOVES = { limit: 2, withinMs: 1_800_000 };
/** This outlasts the writing of 1,000 clients' ranks. */
const QUICK_FOR_MS = 600_000;
/** A flapping target must stay in one place for this long. */
const REST_MS = 1_200_000;

export interface TargetState {
  /** The ID changes when the target moves. It is undefined if the policy names no service. */
  id: string | undefined;
  /** The target has just moved, and does not do so often. */
  isFollowedQuickly: boolean;
  /** The target is flapping, and will have rested at this Unix time unless it moves again. */
  flapsUntilMs?: number;
}

export class TargetMoves {
  /** For each service, the map has the places that it has had in every observation since its last move. */
  #placesByService = new Map<string, readonly string[]>();
  #id: string | undefined;
  /** The monotonic times of the last move, and of those in the half hour before it. */
  #movesMs: readonly number[] = [];
  #rest = { untilMonoMs: -Infinity, untilMs: 0 };

  /**
   * Takes services that all have an instance. Returns true if one has just left all its former places, and is to be
   * followed quickly.
   */
  observe(services: ServiceNodes | undefined, monoMs: number, nowMs: number): boolean {
    const before = this.#placesByService;
    const observed = [...(services?.keys() ?? [])].map((service) => {
      const places = selectedInstances(service, services).map(({ node, zone = "" }) => `${node}/${zone}`);
      // The old and the new primary can both be registered for a moment, so a new place is no former one.
      return { service, places: places.sort(), kept: before.get(service)?.filter((one) => places.includes(one)) };
    });
    this.#placesByService = new Map(
      observed.map(({ service, places, kept }) => [service, kept?.length ? kept : places]),
    );
    const hasMoved = observed.some(({ kept }) => kept?.length === 0);
    if (hasMoved || observed.some(({ kept }) => kept === undefined)) this.#id = hashOf([...this.#placesByService]);
    if (hasMoved) this.#movesMs = [...this.#movesMs.filter((atMs) => monoMs - atMs < QUICK_MOVES.withinMs), monoMs];
    if (hasMoved && (this.#movesMs.length > QUICK_MOVES.limit || monoMs < this.#rest.untilMonoMs))
      this.#rest = { untilMonoMs: monoMs + REST_MS, untilMs: nowMs + REST_MS };
    return hasMoved && this.state(monoMs).isFollowedQuickly;
  }

  state(monoMs: number): TargetState {
    if (monoMs < this.#rest.untilMonoMs)
      return { id: this.#id, isFollowedQuickly: false, flapsUntilMs: this.#rest.untilMs };
    const isRecent = monoMs - (this.#movesMs.at(-1) ?? -Infinity) < QUICK_FOR_MS;
    return { id: this.#id, isFollowedQuickly: isRecent };
  }
}

/** Each leader gets the same ID for the same places, so it also notices a move that happened before its term. */
function hashOf(places: unknown): string {
  return createHash("sha256").update(JSON.stringify(places)).digest("hex").slice(0, 16);
}
