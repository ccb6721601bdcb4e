/**
 * Estimates round-trip times from network coordinates (Vivaldi). An estimate is never evidence of a working link:
 * coordinates are inaccurate below a millisecond, and also exist for nodes that cannot reach each other. The formula is
 * that of Serf's Coordinate.DistanceTo, which `consul rtt` prints. Pure.
 */
import type { Coordinate } from "../records/record.js";

/** Vector, height and adjustment share one unit: seconds in Consul, and nanoseconds in a signed state. */
export interface Vivaldi {
  vector: readonly number[];
  height: number;
  adjustment: number;
  /** Serf's relative error, which has no unit. */
  error: number;
}

/** A coordinate without any measurement has this error (VivaldiErrorMax in Serf's default configuration). */
const INITIAL_ERROR = 1.5;
const NS_PER_S = 1e9;
const NS_PER_US = 1_000;

/** Returns whether the coordinate is still at the origin where Serf starts every node, so that it gives no distance. */
export function isInitialCoordinate({ vector, error }: Vivaldi): boolean {
  return error >= INITIAL_ERROR && vector.every((x) => x === 0);
}

export function isUsable(c: Vivaldi): boolean {
  const finite = [...c.vector, c.error, c.adjustment, c.height].every((x) => Number.isFinite(x));
  return finite && c.vector.length > 0 && !isInitialCoordinate(c);
}

/**
 * Returns the estimated round-trip time in the coordinates' unit, or undefined if one is unusable or their dimensions
 * differ.
 */
export function distance(a: Vivaldi, b: Vivaldi): number | undefined {
  if (a.vector.length !== b.vector.length || !isUsable(a) || !isUsable(b)) return undefined;
  let sumOfSquares = 0;
  a.vector.forEach((x, i) => {
    const difference = x - (b.vector[i] ?? Number.NaN);
    sumOfSquares += difference * difference;
  });
  const raw = Math.sqrt(sumOfSquares) + a.height + b.height;
  const adjusted = raw + a.adjustment + b.adjustment;
  return adjusted > 0 ? adjusted : raw;
}

/**
 * Converts nanoseconds to microseconds, after truncating them as Serf does. Returns undefined for an invalid duration.
 */
export function durationUs(ns: number): number | undefined {
  const wholeNs = Math.trunc(ns);
  return Number.isSafeInteger(wholeNs) && wholeNs >= 0 ? wholeNs / NS_PER_US : undefined;
}

/** Returns the round-trip time that two signed coordinates predict, or undefined if they allow no estimate. */
export function coordinateDistanceUs(a: Coordinate, b: Coordinate): number | undefined {
  const ns = distance(toVivaldiInNs(a), toVivaldiInNs(b));
  return ns === undefined ? undefined : durationUs(ns);
}

/**
 * Converts a coordinate from Consul's seconds to the nanoseconds of a state record. Returns undefined if it is not
 * usable.
 */
export function toRecordCoordinate(seconds: Vivaldi): Coordinate | undefined {
  if (!isUsable(seconds)) return undefined;
  const ns = (value: number): number => Math.round(value * NS_PER_S) + 0; // Adding 0 turns -0 into 0.
  return {
    vectorNs: seconds.vector.map(ns),
    adjustmentNs: ns(seconds.adjustment),
    heightNs: Math.max(0, ns(seconds.height)),
    errorRatio: seconds.error,
  };
}

function toVivaldiInNs({ vectorNs, heightNs, adjustmentNs, errorRatio }: Coordinate): Vivaldi {
  return { vector: vectorNs, height: heightNs, adjustment: adjustmentNs, error: errorRatio };
}
