/**
 * Finds the nodes that the cluster's health summary warns about. Recent warnings count too, because packet loss often
 * comes and goes. decide.ts chooses such a node only if no other can run the workload.
 */
import { FAULT_MERGE_WINDOW_MS } from "../beacon/diagnosis/detect/fault-log.js";
import { healthForWorkOf } from "../beacon/diagnosis/verdict.js";
import type { ClusterCache } from "../beacon/quality/cluster-cache.js";
import { measuredLinks } from "../beacon/quality/links.js";
import { isInService, type NodeView } from "../beacon/trust/node-view.js";
import { KINDS } from "../beacon/diagnosis/kinds.js";
import { timeText } from "../base/text/figure-text.js";
import { formatSinceUtc } from "../base/text/time-text.js";

/**
 * Maps each node with a warning to a description of its problem. Nodes that are down are omitted, because every policy
 * excludes them.
 */
export function nodesWithWarnings(
  nodes: readonly NodeView[],
  nowMs: number,
  cache?: ClusterCache,
): Map<string, string> {
  const { faulty, starved } = warningsByCause(nodes, nowMs, cache);
  return new Map([...starved, ...faulty]);
}

/** Separates the nodes with a network fault from those that are short of CPU. A node can be both. */
export function warningsByCause(
  nodes: readonly NodeView[],
  nowMs: number,
  cache?: ClusterCache,
): Record<"faulty" | "starved", Map<string, string>> {
  const links = cache?.links(nodes, nowMs) ?? measuredLinks(nodes, nowMs);
  const { missed, suspects, findings } = healthForWorkOf({
    nodes,
    links,
    silent: [],
    nowMs,
    badAfterMs: nowMs - FAULT_MERGE_WINDOW_MS,
  });
  const down = new Set(nodes.filter((view) => isInService(view) === false).map(({ name }) => name));
  const since = (atMs: number | undefined): string => (atMs === undefined ? "" : ` ${formatSinceUtc(atMs, nowMs)}`);
  const faulty = new Map([
    ...missed
      .filter(({ node }) => !down.has(node))
      .map(({ node, sinceMs }): [string, string] => [node, `${KINDS["no-answer"].words.one}${since(sinceMs)}`]),
    ...suspects.map(({ node, kind, links: count, sinceMs }): [string, string] => [
      node,
      `${KINDS[kind].words.one}${since(sinceMs)}: ${count} of its links are bad, or were within the last 2 minutes`,
    ]),
  ]);
  // A starved node that pauses for seconds has the finding `host-stalled`. An accepted finding is not in this list.
  const busy = new Set(
    findings.flatMap((one) => (one.kind === "too-busy" || one.kind === "host-stalled" ? one.nodes : [])),
  );
  const starved = new Map<string, string>();
  for (const { name, state } of nodes) {
    const { starvedSinceMs, hostDelay } = state?.record ?? {};
    if (busy.has(name) && starvedSinceMs !== undefined && hostDelay !== undefined)
      starved.set(
        name,
        `is short of CPU${since(starvedSinceMs)}: one packet in 20 waits ${timeText(hostDelay.p95Us)} or more`,
      );
  }
  return { faulty, starved };
}
