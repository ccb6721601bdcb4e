/**
 * Which peers a node probes. Pure: the same members and epoch give the same draws on any machine, so each node also
 * knows who may probe it.
 *
 * Members are drawn by rings. In each ring all members stand in the order of a hash, and each probes its successor. So
 * each member is probed once a ring, and nobody is left out, as 2 % of 1,000 nodes would be by independent draws. Each
 * ring has its own salt, which changes once in `REDRAW_EPOCHS` epochs and not in the same epoch as its neighbour's: a
 * quarter of the rings is drawn again each epoch.
 *
 * A quarter of the places goes to near peers: the nearest of those that were drawn before. No list of all coordinates
 * is needed for that.
 */

export interface Draw {
  self: string;
  /** Names, in any order; `self` may be among them. */
  members: readonly string[];
  /** The same for the whole cluster: its name. */
  seed: string;
  /** Counts up slowly and alike everywhere, such as Unix time divided by half an hour. */
  epoch: number;
  /** How many peers to probe. Default 8. */
  count?: number;
}

export const DEFAULT_PEER_COUNT = 8;
export const REDRAW_EPOCHS = 4;
const NEAR_SHARE = 1 / 4;
/** So many draws of a ring, the present one included, are remembered. */
const DRAWS = 4;
/**
 * If a successor cannot be used, or is chosen already, one more ring is drawn. Nodes that know each other by so many
 * can be in one.
 */
const SPARE_RINGS = 8;
/** Times `count`. */
const MOST_RINGS = 50;
const { imul } = Math;

/**
 * `count` of `usable`, or all if there are no more; sorted. Its values are estimated round trips from `self`, where
 * there is one.
 */
export function choosePeers(draw: Draw, usable: ReadonlyMap<string, number | undefined>): string[] {
  const { self, members, count = DEFAULT_PEER_COUNT } = draw;
  const others = new Set(members.filter((name) => name !== self && usable.has(name)));
  if (others.size <= count) return [...others].sort();
  const chosen = new Set<string>();
  let ring = 0;
  const fill = (size: number): void => {
    for (; chosen.size < size && ring < MOST_RINGS * count; ring += 1) {
      const { next } = neighbours(draw, ring, 0);
      if (others.has(next)) chosen.add(next);
    }
  };
  fill(count - Math.floor(count * NEAR_SHARE));
  const before = [...usable.values()].some((us) => us !== undefined)
    ? new Set(drawn(draw).map(({ next }) => next))
    : [];
  const near = [...before].flatMap((name) => {
    const us = usable.get(name);
    return us === undefined || chosen.has(name) ? [] : [{ name, us }];
  });
  for (const { name } of near.sort((a, b) => a.us - b.us || (a.name < b.name ? -1 : 1)).slice(0, count - chosen.size))
    chosen.add(name);
  fill(count);
  return [...chosen].sort();
}

/** Those that `self` may probe, and those that may probe it. */
export function relatives(draw: Draw): Set<string> {
  return new Set(drawn(draw).flatMap(({ next, previous }) => [next, previous]));
}

/** Its neighbours in all rings, in the last draws of each. */
function drawn(draw: Draw): Neighbours[] {
  const rings = (draw.count ?? DEFAULT_PEER_COUNT) + SPARE_RINGS;
  return Array.from({ length: rings * DRAWS }, (_, i) => neighbours(draw, i % rings, Math.floor(i / rings)));
}

interface Neighbours {
  next: string;
  previous: string;
}

/** Before and after `self` in a ring, as it was drawn so many draws ago. Of two equal hashes, the name decides. */
function neighbours({ self, members, seed, epoch }: Draw, ring: number, ago: number): Neighbours {
  const salt = hash(`${seed}/${ring}/${Math.floor((epoch + ring) / REDRAW_EPOCHS) - ago}`, 0);
  const own = hash(self, salt);
  const found = { next: self, previous: self };
  let [ahead, behind] = [Infinity, Infinity];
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

/** FNV-1a with the finaliser of MurmurHash3: 32 well-mixed bits, no defence against chosen names. */
function hash(text: string, salt: number): number {
  let value = (0x811c9dc5 ^ salt) >>> 0;
  for (let index = 0; index < text.length; index += 1) {
    value = imul(value ^ text.charCodeAt(index), 0x01000193);
  }
  value = imul(value ^ (value >>> 16), 0x85ebca6b);
  value = imul(value ^ (value >>> 13), 0xc2b2ae35);
  return (value ^ (value >>> 16)) >>> 0;
}
