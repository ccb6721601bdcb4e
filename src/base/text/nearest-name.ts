/** Suggests a known name for a mistyped flag, variable or policy field. */
import { distance } from "fastest-levenshtein";

/**
 * Returns the known name that was probably meant, or undefined if none is close, because a wrong suggestion misleads.
 */
export function nearestName(name: string, known: readonly string[]): string | undefined {
  const wanted = toSnakeCase(name);
  const [best] = known
    .map((candidate) => ({ candidate, distance: distance(wanted, toSnakeCase(candidate)) }))
    .sort((a, b) => a.distance - b.distance || (a.candidate < b.candidate ? -1 : 1));
  if (best === undefined) return undefined;
  return best.distance <= Math.max(1, Math.floor(wanted.length / 3)) ? best.candidate : undefined;
}

/** Converts a name to snake case, so that maxLatencyMs, max-latency-ms and max_latency_ms are equal. */
function toSnakeCase(name: string): string {
  return name
    .slice(0, 64)
    .replace(/([a-z])([A-Z])/g, "$1_$2")
    .replaceAll("-", "_")
    .toLowerCase();
}
