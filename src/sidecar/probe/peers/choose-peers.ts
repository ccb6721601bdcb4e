/**
 * Chooses the peers that a node probes. The choice is pure: the same members and epoch give the same sample on every
 * machine, so each node also knows which nodes may probe it.
 *
 * Peers are sampled from hash rings. Each ring orders all members by a salted hash, and each member probes its
 * successor. Every member is thus probed once per ring, whereas independent sampling would leave 2 % of 1,000 nodes
 * unprobed. A ring's salt changes every `RESAMPLE_EPOCHS` epochs, staggered so that a quarter of the rings changes in
 * each epoch.
 *
 * A quarter of the peers are near ones: the nearest among those of recent samples. This needs no list of all
 * coordinates.
 *
 * A node's latency must not depend on the draw, so in a cluster with zones the sample is stratified: it has two peers
 * in the own zone and in each major one. They take the places of the peers that were drawn last.
 */
import type { PeerZones } from "./peer-zones.js";

export interface PeerSamplingParams {
  self: string;
  /** The names of the cluster's nodes, in any order. The list may include `self`. */
  members: readonly string[];
  /** A value that all nodes share, such as the name of the datacenter. */
  seed: string;
  /** A slow counter that all nodes agree on, such as Unix time divided by half an hour. */
  epoch: number;
  /** How many peers to probe. The default is 8. */
  count?: number;
  zones?: PeerZones;
}

export const DEFAULT_PEER_COUNT = 8;
export const RESAMPLE_EPOCHS = 4;
const NEARBY_PEER_SHARE = 1 / 4;
/**
 * Nearby peers are chosen from a node's successors in this many recent orderings of each hash ring, including the
 * current one.
 */
const RECENT_RING_ORDERINGS = 4;
/**
 * If a node's successor in a hash ring is unusable or already chosen, the next ring is tried. Nodes read the records of
 * their neighbours in this many extra rings, so that such a link works at once.
 */
const SPARE_HASH_RINGS = 8;
/** The search for peers gives up after trying this many hash rings for each wanted peer. */
const MAX_RINGS_PER_PEER = 50;
/** The lower median of two links is the better one, so one far peer or bad link does not change a zone's figure. */
const PEERS_PER_ZONE = 2;
/** The nodes of each zone have this many hash rings of their own, because the others rarely lead into a small zone. */
const ZONE_HASH_RINGS = 4;
const { imul } = Math;

/**
 * Returns the sorted names of `count` peers from `usable`, or all of them if there are no more. `usable` maps each name
 * to its estimated round-trip time in µs, if there is one.
 */
export function choosePeers(draw: PeerSamplingParams, usable: ReadonlyMap<string, number | undefined>): string[] {
  const { self, members, count = DEFAULT_PEER_COUNT } = draw;
  const others = new Set(members.filter((name) => name !== self && usable.has(name)));
  if (others.size <= count) return [...others].sort();
  const chosen = new Set<string>();
  let ring = 0;
  const fill = (size: number): void => {
    for (; chosen.size < size && ring < MAX_RINGS_PER_PEER * count; ring += 1) {
      const { next } = findRingNeighbours(draw, ring, 0);
      if (others.has(next)) chosen.add(next);
    }
  };
  fill(count - Math.floor(count * NEARBY_PEER_SHARE));
  const before = [...usable.values()].some((us) => us !== undefined)
    ? new Set(recentRingNeighbours(draw).map(({ next }) => next))
    : [];
  const near = [...before].flatMap((name) => {
    const us = usable.get(name);
    return us === undefined || chosen.has(name) ? [] : [{ name, us }];
  });
  for (const { name } of near.sort((a, b) => a.us - b.us || (a.name < b.name ? -1 : 1)).slice(0, count - chosen.size))
    chosen.add(name);
  fill(count);
  return withEachZone(draw, [...chosen], others).sort();
}

/**
 * Replaces peers of `drawn` until each zone has its share. With more than four zones there is room for only one peer in
 * some, and with more than eight for none. The first peer always stays, so that every node is probed.
 */
function withEachZone(draw: PeerSamplingParams, drawn: string[], usable: ReadonlySet<string>): string[] {
  const { zones } = draw;
  if (zones === undefined || zones.weights.size === 0) return drawn;
  const neighbours = [...recentRingNeighbours(draw), ...zoneRingNeighbours(draw)];
  const candidates = new Set([...drawn, ...neighbours.map(({ next }) => next).filter((name) => usable.has(name))]);
  const wanted = [...Map.groupBy(candidates, (name) => zones.byNode.get(name))]
    .filter(([zone]) => zone !== undefined && (zone === zones.own || zones.weights.has(zone)))
    .sort(([a], [b]) => Number(b === zones.own) - Number(a === zones.own));
  const inTurn = Array.from({ length: PEERS_PER_ZONE }, (_, turn) => wanted.flatMap(([, names]) => names[turn] ?? []));
  return [...new Set([...drawn.slice(0, 1), ...inTurn.flat(), ...drawn])].slice(0, drawn.length);
}

/** Returns the nodes that `self` might probe, and the nodes that might probe `self`. */
export function possiblePeers(draw: PeerSamplingParams): Set<string> {
  const neighbours = [...recentRingNeighbours(draw), ...zoneRingNeighbours(draw)];
  return new Set(neighbours.flatMap(({ next, previous }) => [next, previous]));
}

function zoneRingNeighbours(draw: PeerSamplingParams): RingNeighbours[] {
  const members = draw.zones?.mates ?? [];
  if (members.length < 2) return [];
  return Array.from({ length: ZONE_HASH_RINGS }, (_, ring) => findRingNeighbours({ ...draw, members }, ring, 0));
}

/** Returns the neighbours of `self` in every hash ring, in each of the ring's recent orderings. */
function recentRingNeighbours(draw: PeerSamplingParams): RingNeighbours[] {
  const rings = (draw.count ?? DEFAULT_PEER_COUNT) + SPARE_HASH_RINGS;
  return Array.from({ length: rings * RECENT_RING_ORDERINGS }, (_, i) =>
    findRingNeighbours(draw, i % rings, Math.floor(i / rings)),
  );
}

interface RingNeighbours {
  next: string;
  previous: string;
}

/**
 * Returns the nodes before and after `self` in a hash ring, as it was ordered `ago` reshuffles ago. Names break ties
 * between hashes.
 */
function findRingNeighbours(
  { self, members, seed, epoch }: PeerSamplingParams,
  ring: number,
  ago: number,
): RingNeighbours {
  const salt = hash(`${seed}/${ring}/${Math.floor((epoch + ring) / RESAMPLE_EPOCHS) - ago}`, 0);
  const own = hash(self, salt);
  const found = { next: self, previous: self };
  let ahead = Infinity;
  let behind = Infinity;
  for (const name of members) {
    if (name === self) continue;
    const step = (hash(name, salt) - own) >>> 0;
    const isAfter = step > 0 || name > self;
    const [toNext, toPrevious] = isAfter ? [step, 2 ** 32 - step] : [2 ** 32, 0];
    if (toNext < ahead || (toNext === ahead && name < found.next)) [found.next, ahead] = [name, toNext];
    if (toPrevious < behind || (toPrevious === behind && name > found.previous))
      [found.previous, behind] = [name, toPrevious];
  }
  return found;
}

/** Computes FNV-1a with the finaliser of MurmurHash3. The 32 bits are well mixed, but the hash is not cryptographic. */
function hash(text: string, salt: number): number {
  let value = (0x811c9dc5 ^ salt) >>> 0;
  for (let index = 0; index < text.length; index += 1) {
    value = imul(value ^ text.charCodeAt(index), 0x01000193);
  }
  value = imul(value ^ (value >>> 16), 0x85ebca6b);
  value = imul(value ^ (value >>> 13), 0xc2b2ae35);
  return (value ^ (value >>> 16)) >>> 0;
}
