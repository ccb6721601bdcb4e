/**
 * Returns the next number in [0, 1). `seededRandom` uses mulberry32, so the same 32-bit seed gives the same sequence.
 */
export type Random = () => number;

export function seededRandom(seed: number): Random {
  let state = seed >>> 0;
  return () => {
    state = (state + 0x6d2b79f5) >>> 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
  };
}

export function pick<T>(items: readonly T[], random: Random): T {
  return items[Math.floor(items.length * random())] as T;
}

/** Returns a copy in random order, by the inside-out form of the Fisher-Yates shuffle. */
export function shuffled<T>(items: readonly T[], random: Random): T[] {
  const copy = [...items];
  items.forEach((item, i) => {
    const place = Math.floor((i + 1) * random());
    copy[i] = copy[place] as T;
    copy[place] = item;
  });
  return copy;
}
