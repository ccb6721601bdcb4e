/** Notices when a policy's target has moved, as a database does in a failover. It does no I/O. */
import { createHash } from "node:crypto";
import * as json from "../../../base/json/json-fields.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { selectedInstances } from "../../../policy/evaluate/target-ends.js";
import type { Instance, Instances } from "../../placement/targets/instance.js";
import type { Target } from "../../placement/targets/target.js";
import { ReplicaFilter } from "./primary-guard.js";
import type { Side } from "./rank.js";

/** A target that moves more often is flapping. */
const QUICK_MOVES = { limit: 2, withinMs: 1_800_000 };
/** This outlasts the writing of 1,000 clients' ranks. */
const QUICK_FOR_MS = 600_000;
/** A flapping target must stay in one place for this long. */
const REST_MS = 1_200_000;
/** The limit that keeps the stored record small. A service on more hosts hardly ever leaves them all at once. */
const MAX_STORED_PLACES = 16;

export interface TargetState {
  /** The ID changes when the target moves. It is undefined if the policy names no service. */
  id: string | undefined;
  /** The target has just moved, and does not do so often. */
  isFollowedQuickly: boolean;
  /** The service that moved last, and the Unix time of that, and the place that it left. */
  lastMove?: { selector: string; atMs: number; from?: Place };
  /** The places as of that observation. The published status can be a round older. */
  targets?: readonly Target[];
  /** The side of each client as of that observation, by ID, whatever its rank (sites/true-sides.ts). */
  sides?: ReadonlyMap<string, Side>;
  /** The target is flapping, and will have rested at this Unix time unless it moves again. */
  flapsUntilMs?: number;
  /** True if the policy keeps work near its target, unlike one that only compares prices. */
  isNear?: boolean;
  /** Present if the target is a DNS name. It is changing if a recent answer was in another zone than the ranks assume. */
  dnsName?: { isChanging: boolean };
}

type Place = ReturnType<typeof place.read>;
/** The address is the first that the place had. It is only for display. */
const place = json.object({ node: json.text, zone: json.optional(json.string), address: json.optional(json.string) });

export type StoredMoves = ReturnType<typeof storedMoves.read>;
export const storedMoves = json.object({
  id: json.text,
  targets: json.array(json.object({ selector: json.text, places: json.array(place) })),
  /** The Unix times of the last moves, oldest first. */
  movedAtMs: json.array(json.time),
  /** The selector of the service that moved last. Release 0.13 does not store it. */
  moved: json.optional(json.text),
  /** The place that it left. */
  from: json.optional(place),
  /** True if the target was flapping at its last move. */
  wasFlapping: json.boolean,
});

export class TargetMoves {
  readonly replicas = new ReplicaFilter((selector) => this.nodesOf(selector));
  /** For each selector, the map has the places that it has had in every observation since its last move. */
  #placesBySelector = new Map<string, readonly Place[]>();
  #id: string | undefined;
  /** The last move, and the latest ones in the half hour before it. */
  #moves: readonly { monoMs: number; unixMs: number }[] = [];
  #moved: string | undefined;
  #from: Place | undefined;
  #wasFlapping = false;

  /**
   * Takes services that all have an instance. Returns true if one has just left all its former places, and is to be
   * followed quickly.
   */
  observe(services: Instances | undefined, monoMs: number, nowMs: number): boolean {
    const before = this.#placesBySelector;
    const observed = [...(services?.keys() ?? [])].map((selector) => {
      const places = selectedInstances(selector, services).map(placeOf);
      const keys = new Set(places.map(keyOf));
      // Only places that were there before are kept. Otherwise a failover would go unnoticed if both primaries overlap.
      return { selector, places, kept: before.get(selector)?.filter((one) => keys.has(keyOf(one))) };
    });
    this.#placesBySelector = new Map(
      observed.map(({ selector, places, kept }) => [selector, kept?.length ? kept : places]),
    );
    const moved = observed.find(({ kept }) => kept?.length === 0)?.selector;
    if (moved !== undefined || observed.some(({ kept }) => kept === undefined))
      this.#id = hashOf(this.#placesBySelector);
    if (moved === undefined) return false;
    this.#moved = moved;
    this.#from = before.get(moved)?.[0];
    const recent = this.#moves.filter((move) => monoMs - move.monoMs < QUICK_MOVES.withinMs).slice(-QUICK_MOVES.limit);
    this.#wasFlapping = recent.length === QUICK_MOVES.limit || this.state(monoMs).flapsUntilMs !== undefined;
    this.#moves = [...recent, { monoMs, unixMs: nowMs }];
    return !this.#wasFlapping;
  }

  state(monoMs: number): TargetState {
    const last = this.#moves.at(-1) ?? { monoMs: -Infinity, unixMs: 0 };
    const lastMove = this.#moved && {
      selector: this.#moved,
      atMs: last.unixMs,
      ...omitUndefined({ from: this.#from }),
    };
    const known = { id: this.#id, ...(lastMove && { lastMove }) };
    if (this.#wasFlapping && monoMs - last.monoMs < REST_MS)
      return { ...known, isFollowedQuickly: false, flapsUntilMs: last.unixMs + REST_MS };
    return { ...known, isFollowedQuickly: monoMs - last.monoMs < QUICK_FOR_MS };
  }

  /** Returns the nodes on which the target has been since its last move, or undefined if it was never seen. */
  nodesOf(selector: string): string[] | undefined {
    return this.#placesBySelector.get(selector)?.map(({ node }) => node);
  }

  /** Returns what the next leader needs, or undefined if there is nothing to store. */
  toStored(): StoredMoves | undefined {
    const targets = [...this.#placesBySelector]
      .map(([selector, places]) => ({ selector, places }))
      .filter(({ places }) => places.length <= MAX_STORED_PLACES);
    if (this.#id === undefined || targets.length === 0) return undefined;
    const movedAtMs = this.#moves.map(({ unixMs }) => unixMs);
    return {
      id: this.#id,
      targets,
      movedAtMs,
      ...omitUndefined({ moved: this.#moved, from: this.#from }),
      wasFlapping: this.#wasFlapping,
    };
  }

  /** Continues from an earlier leader's observations. A time in the future comes from a wrong clock, and is ignored. */
  restore({ id, targets, movedAtMs, moved, from, wasFlapping }: StoredMoves, monoMs: number, nowMs: number): void {
    const past = movedAtMs.filter((unixMs) => unixMs <= nowMs);
    this.#id = id;
    this.#placesBySelector = new Map(targets.map(({ selector, places }) => [selector, places]));
    this.#moves = past.map((unixMs) => ({ unixMs, monoMs: monoMs - (nowMs - unixMs) }));
    this.#moved = past.length === movedAtMs.length ? moved : undefined;
    this.#from = from;
    this.#wasFlapping = wasFlapping && past.length === movedAtMs.length;
  }
}

function placeOf({ node, zone, address }: Instance): Place {
  return { node, ...omitUndefined({ zone, address }) };
}

function keyOf({ node, zone = "" }: Place): string {
  return `${node}/${zone}`;
}

/** Each leader gets the same ID for the same places. */
function hashOf(placesBySelector: ReadonlyMap<string, readonly Place[]>): string {
  const keys = [...placesBySelector].map(([selector, places]) => [selector, places.map(keyOf).sort()]);
  return createHash("sha256").update(JSON.stringify(keys)).digest("hex").slice(0, 16);
}
