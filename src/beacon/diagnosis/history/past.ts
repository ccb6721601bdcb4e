/** Lists the faults that ended in the last day, from what the ends of the links signed (signed-faults.ts). Pure. */
import { groupBy } from "../../../base/group-by.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { NodeView } from "../../trust/node-view.js";
import type { Diagnosis } from "../diagnosis.js";
import { commonStartMs, NODE_OUTAGE_SPREAD_MS } from "../evidence/network.js";
import type { Finding } from "../findings.js";
import { compareIssues, endsOf } from "../link-issue.js";
import { type EndedFault, isBadFault } from "../summary/faults.js";
import { joinClearingLinks } from "./clearing.js";
import { type Episode, episodesOf } from "./episodes.js";
import { signedFaultsOf } from "./signed-faults.js";

/** The list of past faults has at most this many bad ones and this many degraded ones. */
const MAX_PAST_FAULTS = 100;

export interface History {
  /** The faults that ended in the last day. The newest is first. */
  ended: readonly EndedFault[];
  /** For each unresponsive node, since when its peers have had no reply, if they have signed that. */
  outageStartsMs: ReadonlyMap<string, number>;
  /** The present findings, in which the last links of a node's fault are one finding on that node. */
  findings: readonly Finding[];
}

export function historyOf(
  nodes: readonly NodeView[],
  diagnosis: Pick<Diagnosis, "missed" | "findings">,
  nowMs: number,
): History {
  const down = new Set(
    diagnosis.missed.filter(({ cause, what }) => cause === undefined && what !== "agent-down").map(({ node }) => node),
  );
  const signed = signedFaultsOf(nodes, (node) => down.has(node), nowMs);
  const outages = signed.faults.filter(({ kind, isLasting }) => isLasting && kind === "no-answer");
  const starts = groupBy(outages, ({ to }) => to.name).map(
    (faults) =>
      [
        faults[0].to.name,
        commonStartMs(
          faults.map(({ sinceMs }) => sinceMs),
          NODE_OUTAGE_SPREAD_MS,
        ),
      ] as const,
  );
  const episodes = episodesOf(signed);
  const { findings, clearing } = joinClearingLinks(diagnosis.findings, episodes, nowMs);
  const ended = pastFaults(
    episodes.filter((episode) => !clearing.has(episode)),
    nowMs,
  );
  return { ended, outageStartsMs: new Map(starts), findings };
}

/** Returns the faults that have ended, newest first. */
function pastFaults(episodes: readonly Episode[], nowMs: number): EndedFault[] {
  const ended = episodes
    .filter(({ faults, sinceMs }) => sinceMs <= nowMs && !faults.some(({ isLasting }) => isLasting))
    .map(faultOfEpisode)
    .sort((a, b) => b.untilMs - a.untilMs || Number(isBadFault(b)) - Number(isBadFault(a)));
  const newest = new Set(groupBy(ended, isBadFault).flatMap((all) => all.slice(0, MAX_PAST_FAULTS)));
  return ended.filter((fault) => newest.has(fault));
}

/**
 * Converts an episode to a past fault with the figures of its worst link. The result has `isCutShort` if probing
 * stopped before the last link recovered.
 */
function faultOfEpisode({ place, level, faults, links, sinceMs, repairedAtMs: untilMs }: Episode): EndedFault {
  const worst = faults.reduce((one, other) => (compareIssues(other, one) < 0 ? other : one));
  const { link: _link, isLasting: _lasting, isCutShort: _cut, sinceMs: _since, untilMs: _until, ...issue } = worst;
  const { isCutShort } = faults.reduce((latest, fault) => (fault.untilMs > latest.untilMs ? fault : latest));
  // The two nodes of a single link are listed in the direction of its worst fault.
  const nodes = place.scope === "link" ? endsOf(worst) : place.nodes;
  const { kind, shareRatio } = worst;
  const finding = { kind, level, ...place, nodes, links: links.size, worst: { ...issue, level }, shareRatio };
  return omitUndefined({ finding: omitUndefined(finding), sinceMs, untilMs, isCutShort });
}
