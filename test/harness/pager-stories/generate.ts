/** Generates the stories that run from signed faults through incidents to a receiver. All times are whole minutes. */
import { seededRandom } from "../seeded-random.js";

export interface Span {
  from: number;
  until: number;
}

export interface StoryFault extends Span {
  what: "down" | "restart" | "loss" | "slow" | "slight-loss" | "slight-delay";
  /** The fault is at these nodes, on one link, between the even and the odd nodes, or everywhere. */
  at: { nodes: number[] } | { link: [number, number] } | "zones" | "cluster";
  isSilenced?: boolean;
  /**
   * The Consul agents of nodes that were down return this many minutes before their sidecars. In the first `unnoticed`
   * of them, Consul has not yet found that the sidecars are missing.
   */
  agentsEarly?: { minutes: number; unnoticed: number };
}

const TROUBLES = [
  "consul-outage",
  "snapshot",
  "writer-dies",
  "writer-blocked",
  "writer-clock",
  "liar",
  "receiver-down",
  "receiver-waits",
] as const;

export interface Story {
  seed: number;
  nodes: number;
  minutes: number;
  /** These nodes form a third zone. */
  smallZone?: number[];
  faults: StoryFault[];
  troubles: Partial<Record<(typeof TROUBLES)[number], Span>>;
  clockOffsetMs: number;
  /** The receiver refuses a larger body, and each body with the name of this node. */
  maxBodyBytes: number;
  refusedNode: number | undefined;
}

/** These nodes have the webhook's URL. */
export const SENDERS = [0, 1, 2];
export const LIAR = 3;

export const nameOf = (node: number): string => `node-${node}`;
export const isDuring = (span: Span | undefined, minute: number): boolean =>
  span !== undefined && span.from <= minute && minute < span.until;

/** Every tenth story has 200 nodes. Every fifth lasts an hour, so that incidents settle. */
export function generateStory(seed: number): Story {
  const random = seededRandom(seed);
  const between = (min: number, max: number): number => min + Math.floor(random() * (max - min + 1));
  const pick = <T>(...choices: T[]): T => choices[between(0, choices.length - 1)] as T;
  const [nodes, minutes] = seed % 10 === 0 ? [200, 26] : [between(7, 10) * 2, seed % 5 === 1 ? 60 : 26];
  const span = (min: number, max: number, earliest = 2, latest = minutes - max - 7): Span => {
    const from = between(earliest, latest);
    return { from, until: from + between(min, max) };
  };
  const range = (first: number, count: number) => ({ nodes: Array.from({ length: count }, (_, i) => first + i) });
  const sometimes = <T>(chance: number, ...items: T[]): T[] => (random() < chance ? items : []);
  const kind = () => pick<StoryFault["what"]>("down", "loss", "slow");
  const twice = { what: kind(), at: range(4, 1) };
  const vanishing = span(3, 7, 2, minutes - 20);
  const faults: StoryFault[] = [
    { ...twice, ...span(3, 5, 2, 4) },
    { ...twice, ...span(3, 5, 13) },
    { what: kind(), at: range(5, 1), isSilenced: true, ...span(2, 8) },
    { what: pick("loss", "slow"), at: { link: [6, 7] }, ...span(3, 10) },
    ...sometimes<StoryFault>(0.6, {
      what: pick("slight-loss", "slight-delay", "loss", "slow"),
      at: pick("zones", "cluster"),
      isSilenced: random() < 0.3,
      from: pick(1, between(2, 12)),
      until: Infinity,
    }),
    ...sometimes<StoryFault>(
      nodes === 200 ? 0.8 : 0.3,
      { what: "down", at: range(8, nodes / 2 - (nodes === 200 ? 0 : 2)), ...vanishing },
      { what: "down", at: range(8, 1), ...span(3, 3, vanishing.until + 3) },
    ),
    ...sometimes<StoryFault>(0.25, { what: "restart", at: range(LIAR, nodes - LIAR), ...span(1, 2) }),
  ];
  return {
    seed,
    nodes,
    minutes,
    faults,
    troubles: Object.fromEntries(
      TROUBLES.flatMap((name) =>
        sometimes(0.3, [name, span(2, /^(writer|liar)/.test(name) ? minutes / 2 : 6)] as const),
      ),
    ),
    clockOffsetMs: pick(-600_000, 600_000, 31 * 86_400_000),
    maxBodyBytes: pick(4_096, 28_000, Infinity),
    refusedNode: pick(4, undefined, undefined),
  };
}

/** A small zone loses its power, and boots again. */
export function generateZoneStory(seed: number): Story {
  const random = seededRandom(seed);
  const between = (min: number, max: number): number => min + Math.floor(random() * (max - min + 1));
  const nodes = between(7, 10) * 2;
  const smallZone = Array.from({ length: between(2, 4) }, (_, i) => nodes - 1 - 3 * i);
  const agentsEarly = { minutes: between(1, 3), unnoticed: between(0, 1) };
  const from = between(2, 4);
  const outage = { from, until: from + between(1, 7) + agentsEarly.minutes };
  return {
    seed,
    nodes,
    minutes: 20,
    smallZone,
    faults: [{ what: "down", at: { nodes: smallZone }, agentsEarly, ...outage }],
    troubles: {},
    clockOffsetMs: 0,
    maxBodyBytes: Infinity,
    refusedNode: undefined,
  };
}
