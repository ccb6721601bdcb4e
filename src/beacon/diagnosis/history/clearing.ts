/**
 * Keeps a node's fault in one piece while it clears. The ends of its links confirm the repair one by one, so the node
 * soon has too few witnesses to be blamed, and the last links would look like faults of their own. This changes only
 * what is shown: placement does not read the history, and so does not treat a repaired node as bad. Pure.
 */
import { omitUndefined } from "../../../base/omit-undefined.js";
import { recoverySpreadMs } from "../evidence/link-state.js";
import { DETECTION_LAG_MS } from "../evidence/network.js";
import { compareFindings, type Finding } from "../findings.js";
import { compareKinds } from "../kinds.js";
import type { Episode } from "./episodes.js";

/**
 * Replaces the findings on the last links of each clearing node with one finding on the node. Returns the findings,
 * worst first, and the episodes of those nodes, which have not ended yet.
 */
export function joinClearingLinks(present: readonly Finding[], episodes: readonly Episode[], nowMs: number) {
  let findings = present;
  const clearing = new Set<Episode>();
  for (const episode of episodes.filter(({ place }) => place.scope === "host")) {
    const remains = remainsOf(episode, findings, nowMs);
    const links = remains.filter(({ scope }) => scope === "link");
    if (links[0] === undefined) continue;
    const { place, kind, level, sinceMs } = episode;
    const { worst, shareRatio } = links[0];
    const whole: Finding = omitUndefined({ kind, level, ...place, sinceMs, links: links.length, worst, shareRatio });
    const others = findings.filter((one) => !remains.includes(one));
    findings = [{ isClearing: true as const, ...whole }, ...others].sort(compareFindings);
    clearing.add(episode);
  }
  return { findings, clearing };
}

/** Returns the findings at the episode's node that began during the episode, and are not worse than it. */
function remainsOf(episode: Episode, findings: readonly Finding[], nowMs: number): Finding[] {
  const recovered = episode.faults.filter(({ isLasting, isCutShort }) => !isLasting && !isCutShort);
  // A link that is still faulty long after the others have recovered has a fault of its own.
  const recent = recovered.filter((fault) => nowMs < fault.untilMs + recoverySpreadMs(fault) + DETECTION_LAG_MS);
  if (recent.length === 0) return [];
  const recoveredAtMs = Math.max(...recent.map(({ untilMs }) => untilMs));
  return findings.filter(
    ({ scope, nodes, worst, sinceMs = Infinity, ...finding }) =>
      (scope === "link" || scope === "host") &&
      worst !== undefined &&
      nodes.some((node) => episode.place.nodes.includes(node)) &&
      episode.sinceMs <= sinceMs &&
      sinceMs <= recoveredAtMs &&
      compareKinds(episode, finding) <= 0,
  );
}
