/** Estimates a node's latency to the nearest instance of a policy's target. It is pure. */
import type { Sites } from "./site-latencies.js";

/**
 * `ends` has the target's hosts and stand-ins. All sites that have one count as equally near. Otherwise a site of one
 * node, which has no latency within itself, would beat every larger one. Returns undefined if no link is probed.
 */
export function targetLatencyUs(node: string, ends: readonly string[], sites: Sites): number | undefined {
  const rttsUs = ends.flatMap((end) => sites.betweenUs(node, end) ?? []);
  if (rttsUs.length === 0) return undefined;
  const nearestUs = Math.min(...rttsUs);
  const withinUs = (one: string) => sites.betweenUs(one, one) ?? Infinity;
  // A node whose own link to the target is slow keeps that latency.
  const isBeside = ends.some((end) => sites.of(end) === sites.of(node)) && nearestUs <= withinUs(node);
  return isBeside ? Math.min(...ends.map(withinUs)) : nearestUs;
}
