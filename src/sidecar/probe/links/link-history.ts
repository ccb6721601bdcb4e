/**
 * A day of links, in steps of five minutes: how long round trips took, and what was lost. This sidecar's own links
 * always; those of the whole cluster on a sidecar that places work, because it reads them anyway. A moment of a link
 * takes 4 bytes: each value in one byte, in steps of 6 %.
 */
import { measuredLinks, type LinkView } from "../../../beacon/quality/links.js";
import type { SignedLinkHalf } from "../../../beacon/records/record.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import { omitUndefined } from "../../../beacon/omit-undefined.js";
import type { Clock } from "../../../runtime/clock.js";
import { every } from "../../../runtime/loops.js";

export const STEP_MS = 300_000;
export const STEPS = 288;
const VALUES = 4;
/** About 9 MB: as many as 1,000 nodes have. */
const MAX_LINKS = 8_000;

/** From the first node to the second one, whose names are in the order of the alphabet. */
export interface LinkMoment {
  /** Absent if no probe was answered. */
  p50Us?: number;
  p95Us?: number;
  /** 0..1. */
  toLossRatio: number;
  fromLossRatio: number;
}

export interface KeptHistory {
  /** Of which step each value of a link is. A step's place is its number modulo STEPS. */
  steps: readonly number[];
  /** By both names, with a space between them. */
  links: ReadonlyMap<string, Uint8Array>;
}

export class LinkHistory {
  readonly #links: Map<string, Uint8Array>;
  /** A clock that was wrong for a moment writes to places of its own, and what is there is in no day. */
  readonly #steps: number[];
  /** Of the last value. */
  #step: number;

  constructor(kept: KeptHistory = { steps: [], links: new Map() }) {
    this.#links = new Map([...kept.links].filter(([, values]) => values.length === STEPS * VALUES));
    this.#steps = Array.from({ length: STEPS }, (_, place) => kept.steps[place] ?? 0);
    this.#step = Math.max(...this.#steps);
  }

  /** Of this step. Of two values of one link in it, the later one counts. */
  add(atMs: number, moments: Iterable<readonly [a: string, b: string, LinkMoment]>): void {
    const place = this.#begin(stepOf(atMs));
    for (const [a, b, moment] of moments) {
      const isBack = a > b;
      const key = keyOf(a, b);
      const values = this.#links.get(key) ?? new Uint8Array(STEPS * VALUES);
      const [to, from] = isBack
        ? [moment.fromLossRatio, moment.toLossRatio]
        : [moment.toLossRatio, moment.fromLossRatio];
      values.set([timeByte(moment.p50Us), timeByte(moment.p95Us), lossByte(to), lossByte(from)], place * VALUES);
      if (this.#links.has(key) || this.#links.size < MAX_LINKS) this.#links.set(key, values);
    }
  }

  /** The oldest first, up to `atMs`. Undefined: nothing was measured. From `a` to `b`. */
  band(a: string, b: string, atMs: number): (LinkMoment | undefined)[] {
    const values = this.#links.get(keyOf(a, b)) ?? new Uint8Array();
    return Array.from({ length: STEPS }, (_, i) => {
      const step = stepOf(atMs) - STEPS + 1 + i;
      const place = step % STEPS;
      return this.#steps[place] === step
        ? momentIn(values.subarray(place * VALUES, (place + 1) * VALUES), a > b)
        : undefined;
    });
  }

  /** The median of the day. Undefined before there are three values. */
  usualUs(a: string, b: string): number | undefined {
    const values = this.#links.get(keyOf(a, b));
    if (values === undefined) return undefined;
    const times = this.#steps
      .map((step, place) => (step > this.#step - STEPS && step <= this.#step ? (values[place * VALUES] ?? 0) : 0))
      .filter((byte) => byte > 0)
      .sort((x, y) => x - y);
    return times.length < 3 ? undefined : timeOf(times[Math.floor(times.length / 2)] ?? 0);
  }

  all(): KeptHistory {
    return { steps: this.#steps, links: this.#links };
  }

  /** Clears the place of this step. Links without any value are forgotten. */
  #begin(step: number): number {
    const place = step % STEPS;
    this.#step = step;
    if (this.#steps[place] === step) return place;
    this.#steps[place] = step;
    for (const [key, values] of this.#links) {
      values.fill(0, place * VALUES, (place + 1) * VALUES);
      if (values.every((byte) => byte === 0)) this.#links.delete(key);
    }
    return place;
  }
}

export interface HistoryKeeperDeps {
  history: LinkHistory;
  clock: Clock;
  /** This node's own links; its name. */
  own: () => { node: string; halves: readonly SignedLinkHalf[] };
  /** Every node; undefined if this sidecar places no work. */
  nodes: (() => Promise<NodeView[]>) | undefined;
  /** Throws StateError. */
  keep: (all: KeptHistory) => void;
  onKept: (error: unknown) => void;
}

/** Adds a value to each link in each step, and keeps all on disk, until the signal aborts. Never rejects. */
export function keepHistory(
  { history, clock, own, nodes, keep, onKept }: HistoryKeeperDeps,
  signal: AbortSignal,
): Promise<void> {
  const turn = async (): Promise<void> => {
    // Just before the step ends: the values are of the last five minutes.
    await clock.sleep(STEP_MS - (clock.nowMs() % STEP_MS) - 1_000, signal);
    const nowMs = clock.nowMs();
    const all = (await nodes?.().catch(() => undefined)) ?? [];
    const { node, halves } = own();
    history.add(nowMs, [
      ...measuredLinks(all, nowMs).map((link) => [link.a.name, link.b.name, momentOf(link)] as const),
      ...halves.filter(({ sent }) => sent > 0).map((half) => [node, half.peer, momentOfHalf(half)] as const),
    ]);
    keep(history.all());
  };
  return every(clock, 2_000, turn, { onResult: onKept })(signal);
}

export function momentOf({ fiveMinutes = {} }: LinkView): LinkMoment {
  const { rtt, lossRatio = 0, aToBLossRatio, bToALossRatio } = fiveMinutes;
  return omitUndefined({
    p50Us: rtt?.p50Us,
    p95Us: rtt?.p95Us,
    toLossRatio: aToBLossRatio ?? lossRatio,
    fromLossRatio: bToALossRatio ?? lossRatio,
  });
}

function momentOfHalf({ rtt, sent, received, direction }: SignedLinkHalf): LinkMoment {
  const lost = sent - received;
  return omitUndefined({
    p50Us: rtt?.p50Us,
    p95Us: rtt?.p95Us,
    toLossRatio: (direction?.forwardLost ?? lost) / sent,
    fromLossRatio: (direction?.backwardLost ?? lost) / sent,
  });
}

function stepOf(atMs: number): number {
  return Math.floor(atMs / STEP_MS);
}

function keyOf(a: string, b: string): string {
  return a < b ? `${a} ${b}` : `${b} ${a}`;
}

/** From 10 µs to 20 s. 0: nothing was measured, 255: no answer. */
const FIRST_US = 10;
const FACTOR = 1.06;
const NO_ANSWER = 255;

function timeByte(us: number | undefined): number {
  return us === undefined
    ? NO_ANSWER
    : Math.min(NO_ANSWER - 1, Math.max(1, 1 + Math.round(Math.log(us / FIRST_US) / Math.log(FACTOR))));
}

function timeOf(byte: number): number | undefined {
  return byte === 0 || byte === NO_ANSWER ? undefined : FIRST_US * FACTOR ** (byte - 1);
}

/** From 0.01 % to all. 0: nothing was lost. */
const FIRST_LOSS = 0.0001;
const LAST_LOSS = 254;

function lossByte(ratio: number): number {
  return ratio <= 0
    ? 0
    : Math.min(
        LAST_LOSS,
        Math.max(1, 1 + Math.round((Math.log(ratio / FIRST_LOSS) / Math.log(1 / FIRST_LOSS)) * (LAST_LOSS - 1))),
      );
}

function lossOf(byte: number): number {
  return byte === 0 ? 0 : FIRST_LOSS ** (1 - (byte - 1) / (LAST_LOSS - 1));
}

function momentIn([p50 = 0, p95 = 0, to = 0, from = 0]: Uint8Array, isBack: boolean): LinkMoment | undefined {
  if (p50 === 0) return undefined;
  return omitUndefined({
    p50Us: timeOf(p50),
    p95Us: timeOf(p95),
    toLossRatio: lossOf(isBack ? from : to),
    fromLossRatio: lossOf(isBack ? to : from),
  });
}
