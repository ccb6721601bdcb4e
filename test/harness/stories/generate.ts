/**
 * Draws a story from a seed. Two limits keep the right answer knowable. At most a quarter of the nodes are faulty, and
 * the liar is one of them. No healthy node has two faulty links of its own: a fault of a boundary or of the whole
 * network belongs to no node, and a story has at most one.
 */
import { omitUndefined } from "../../../src/base/omit-undefined.js";
import { DEFAULT_PEER_COUNT } from "../../../src/sidecar/probe/peers/choose-peers.js";
import { type Random, seededRandom } from "../seeded-random.js";
import { SimulatedNetwork } from "../simulated-network.js";
import { FAULT_KINDS, type FaultKindName, isBadSize } from "./fault-kinds.js";
import { LIES, pick } from "./lies.js";
import {
  type Fault,
  faultyHostOf,
  groupOf,
  type HostEvent,
  isWide,
  type Place,
  placeText,
  type Story,
} from "./story.js";

/** Most clusters are small, because a story's cost grows with the number of links. */
const SIZE_WEIGHTS = [
  [4, 34],
  [5, 24],
  [6, 8],
  [8, 21],
  [10, 6],
  [12, 3],
  [16, 2.2],
  [32, 1.2],
  [64, 0.6],
] as const;
const SCOPE_WEIGHTS = [
  ["host", 6],
  ["link", 2],
  ["boundary", 1.2],
  ["cluster", 1.2],
] as const;
/** Faults and events begin in this period. */
const [FIRST_START_S, LAST_START_S] = [75, 150];
/** A wide loss above this would break Consul's gossip into partitions, which the simulator does not model. */
const MAX_WIDE_LOSS_RATIO = 0.25;

/** This share of the stories gets a wrong clock, and this share has clients that reach only the servers. */
const [CLOCK_SHARE, CLIENTS_SHARE] = [0.1, 0.05];
const CLOCK_OFFSETS_S = [30, 86_400] as const;

/** A mistake in the set-up has random numbers of its own, so that a seed without one keeps its story. */
export function generateStory(seed: number): Story {
  const story = networkStory(seed);
  const random = seededRandom(Math.imul(seed, 0x85ebca6b));
  const [draw, sinceS] = [random(), pick(random, [0, startS(random)])];
  if (draw < CLIENTS_SHARE) {
    const place = { scope: "clients", servers: pick(random, story.size >= 8 ? [0, 1, 3] : [0, 1]) } as const;
    const { liar: _, ...rest } = story;
    return { ...rest, events: [], faults: [{ kind: "silence", place, size: 1, startS: sinceS }] };
  }
  const host = story.faults.map(faultyHostOf).find((one) => one !== undefined && one !== story.liar?.host);
  if (draw >= CLIENTS_SHARE + CLOCK_SHARE || host === undefined) return story;
  const size = pick(random, [1, -1]) * between(random, CLOCK_OFFSETS_S);
  const others = story.faults.filter((fault) => faultyHostOf(fault) !== host);
  return {
    ...story,
    faults: [...others, { kind: "clock", place: { scope: "host", hosts: [host] }, size, startS: sinceS }],
  };
}

function networkStory(seed: number): Story {
  const random = seededRandom(Math.imul(seed, 0x9e3779b1));
  const size = weighted(random, SIZE_WEIGHTS);
  const hosts = shuffled(
    random,
    Array.from({ length: size }, (_, i) => i + 1),
  );
  // The leaving host must not shrink the cluster below four nodes, or a zone below two.
  const leaver = size >= 6 && random() < 0.35 ? hosts.pop() : undefined;
  const suspects = hosts.splice(0, Math.min(4, Math.floor(hosts.length / 4)));
  const groups = random() < 0.5 ? drawGroups(random, size) : undefined;
  const faults = drawFaults(random, { seed, size, suspects, healthy: hosts, groups });
  const lies = shuffled(random, LIES).slice(0, 1 + Math.floor(3 * random()));
  const isFaulty = (host: number): boolean => faults.some((fault) => faultyHostOf(fault) === host);
  const liar = {
    host: suspects.find((host) => !isFaulty(host)) ?? pick(random, suspects),
    startS: startS(random),
    lies,
  };
  const events: HostEvent[] = [
    ...(leaver === undefined ? [] : [{ what: "leave", host: leaver, atS: startS(random) } as const]),
    ...(random() < 0.2 ? [{ what: "join", host: size + 1, atS: startS(random) } as const] : []),
    ...(random() < 0.12 ? hosts.slice(-4) : []).map((host, i) => ({ what: "blip", host, atS: 60 + 30 * i }) as const),
  ];
  return omitUndefined({
    seed,
    size,
    groups,
    pastHours: random() < 0.75 ? 6 : undefined,
    backgroundLossRatio: random() < 0.2 ? pick(random, [0.001, 0.003]) : undefined,
    firstRotationS: size > DEFAULT_PEER_COUNT + 1 ? Math.round(between(random, [100, 700])) : undefined,
    faults: random() < 0.55 ? withOneWorse(random, faults) : faults,
    events,
    liar: random() < (isFaulty(liar.host) ? 0.3 : 0.7) ? liar : undefined,
    restart: random() < 0.4 ? { downS: pick(random, [2, 5, 10]), isCrash: random() < 0.3 } : undefined,
  });
}

function drawGroups(random: Random, size: number): NonNullable<Story["groups"]> {
  if (size >= 12 && random() < 0.6) return { label: "rack", count: Math.max(3, size / 8) };
  return { label: "zone", count: size >= 10 ? pick(random, [2, 3]) : 2 };
}

interface Cast {
  seed: number;
  size: number;
  /** Only these hosts may be faulty. */
  suspects: readonly number[];
  healthy: readonly number[];
  groups: Story["groups"];
}

function drawFaults(random: Random, cast: Cast): Fault[] {
  const faults: Fault[] = [];
  for (const count = pick(random, [2, 3]); faults.length < count;) {
    const place = drawPlace(random, cast, faults);
    if (place === undefined) continue;
    const kinds = Object.entries(FAULT_KINDS).filter(([, { scopes }]) => scopes.some((scope) => scope === place.scope));
    const kind = weighted(
      random,
      kinds.map(([name, { weight }]) => [name as FaultKindName, weight] as const),
    );
    const { sizes, canGrow } = FAULT_KINDS[kind];
    // Slight losses are drawn rarely, because they take long to settle.
    const range = (random() < (kind === "delay" || kind === "queue" ? 0.4 : 0.15) ? sizes.degraded : sizes.bad) ??
      sizes.bad ??
      sizes.degraded ?? [0, 0];
    const rampS = canGrow && random() < 0.3 ? Math.round(between(random, [45, 180])) : undefined;
    const fault = omitUndefined({ kind, place, size: between(random, range), startS: startS(random), rampS });
    const isRepeated = faults.some((other) => other.kind === kind && placeText(other.place) === placeText(place));
    if (!isRepeated && isModelled(fault, fault.size)) faults.push(fault);
  }
  return faults;
}

/** Returns undefined if a fault in the drawn place would break the limits. */
function drawPlace(random: Random, cast: Cast, faults: readonly Fault[]): Place | undefined {
  const scope = weighted(random, SCOPE_WEIGHTS);
  if (scope === "host") return { scope, hosts: [pick(random, cast.suspects)] };
  // In a small cluster, a wide fault and a faulty link together can cover all links of a healthy node.
  const excludes = (fault: Fault): boolean =>
    scope === "link"
      ? cast.size < 8 && isWide(fault)
      : isWide(fault) || (cast.size < 8 && fault.place.scope === "link");
  if (faults.some(excludes)) return undefined;
  // With fewer than two healthy nodes on one side, a faulty boundary looks the same as a faulty node.
  const inside = cast.healthy.filter((host) => groupOf(omitUndefined(cast), host) === 0).length;
  if (scope === "boundary") return Math.min(inside, cast.healthy.length - inside) >= 2 ? { scope } : undefined;
  if (scope === "cluster") return { scope };
  const taken = faults.flatMap(({ place }) => (place.scope === "link" ? place.hosts : []));
  const free = cast.healthy.filter((host) => !taken.includes(host));
  if (free.length < 2) return undefined;
  const from = pick(random, free);
  const network = new SimulatedNetwork(cast.size, cast.seed);
  for (const { number, stateFields } of cast.groups?.label === "zone" ? network.hosts : [])
    stateFields.zone = `group-${groupOf(omitUndefined(cast), number)}`;
  const peers = network.host(from).peers.filter((peer) => free.includes(peer));
  return peers.length === 0 ? undefined : { scope, hosts: [from, pick(random, peers)] };
}

function withOneWorse(random: Random, faults: readonly Fault[]): readonly Fault[] {
  const fault = shuffled(random, faults).find(({ kind }) => FAULT_KINDS[kind].canGrow);
  const [low = 0, high = 0] = (fault && FAULT_KINDS[fault.kind].sizes.bad) ?? [];
  if (fault === undefined || 1.5 * fault.size > high) return faults;
  const worseSize = between(random, [isBadSize(fault.kind, fault.size) ? 1.5 * fault.size : low, high]);
  return faults.map((other) => (other === fault && isModelled(fault, worseSize) ? { ...fault, worseSize } : other));
}

function isModelled(fault: Fault, size: number): boolean {
  return !isWide(fault) || (FAULT_KINDS[fault.kind].lossRatio?.(size) ?? 0) <= MAX_WIDE_LOSS_RATIO;
}

function startS(random: Random): number {
  return Math.round(between(random, [FIRST_START_S, LAST_START_S]));
}

/** Draws a number of two significant digits, uniformly on a logarithmic scale. */
function between(random: Random, [low, high]: readonly [number, number]): number {
  return Number((low * (high / low) ** random()).toPrecision(2));
}

function weighted<T>(random: Random, choices: readonly (readonly [T, number])[]): T {
  let rest = random() * choices.reduce((sum, [, weight]) => sum + weight, 0);
  return (choices.find(([, weight]) => (rest -= weight) < 0) ?? choices[0])?.[0] as T;
}

function shuffled<T>(random: Random, values: readonly T[]): T[] {
  const ranked = values.map((value) => ({ value, rank: random() }));
  return ranked.sort((a, b) => a.rank - b.rank).map(({ value }) => value);
}
