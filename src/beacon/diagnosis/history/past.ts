/**
 * Lists the faults that ended in the last day, from what the ends of the links signed (signed-faults.ts). Pure.
 *
 * Signed faults are grouped into episodes, one kind at a time and the worst kind first. Faults that a node, a boundary
 * or the whole cluster explains become one episode (wide-episodes.ts). Each remaining fault is an episode of its link.
 */
import { omitUndefined } from "../../omit-undefined.js";
import { commonStartMs, type Episode, buildEpisode, groupBy, mergeEpisodes, overlapMs } from "./episodes.js";
import { compareKinds, FAULT_LEVELS } from "../kinds.js";
import { compareIssues, type LinkIssue } from "../link-issue.js";
import { endsOf, type FaultLocation } from "../places.js";
import type { NodeView } from "../../trust/node-view.js";
import type { Diagnosis } from "../diagnosis.js";
import { type SignedFault, type SignedFaults, signedFaultsOf } from "./signed-faults.js";
import { findMultiLinkEpisodes } from "./wide-episodes.js";

export interface PastFault
  extends
    Omit<LinkIssue, "from" | "to" | "signers" | "sinceMs" | "untilMs">,
    Pick<FaultLocation, "scope" | "nodes" | "sides"> {
  /** The field names the faulty node if the scope is `host`. */
  node?: string;
  /** `from` and `to` are the ends of the worst link. */
  from: string;
  to: string;
  /** This is the number of affected links. */
  links: number;
  sinceMs: number;
  untilMs: number;
}

/** The list of past faults has at most this many bad ones and this many degraded ones. */
const MAX_PAST_FAULTS = 100;

export interface History {
  /** These faults ended in the last day. The newest is first. */
  ended: readonly PastFault[];
  /** The map has, for each unresponsive node, since when its peers have had no reply, if they have signed that. */
  outageStartsMs: ReadonlyMap<string, number>;
}

export function historyOf(
  nodes: readonly NodeView[],
  { missed, known }: Pick<Diagnosis, "missed" | "known">,
  nowMs: number,
): History {
  const down = new Set(
    [
      ...known.filter(({ what }) => what === "down"),
      ...missed.filter(({ cause, what }) => cause === undefined && what !== "agent-down"),
    ].map(({ node }) => node),
  );
  const signed = signedFaultsOf(nodes, (node) => down.has(node), nowMs);
  const outages = signed.faults.filter(({ kind, isLasting }) => isLasting && kind === "no-answer");
  const starts = groupBy(outages, ({ to }) => to.name).map(
    (faults) => [faults[0].to.name, commonStartMs(faults.map(({ sinceMs }) => sinceMs))] as const,
  );
  return { ended: pastFaults(signed, nowMs), outageStartsMs: new Map(starts) };
}

/** Returns the faults that have ended, newest first. */
function pastFaults(signed: SignedFaults, nowMs: number): PastFault[] {
  const ended = groupIntoEpisodes(signed)
    .filter(({ faults, sinceMs }) => sinceMs <= nowMs && !faults.some(({ isLasting }) => isLasting))
    .map(episodeToPastFault)
    .sort((a, b) => b.untilMs - a.untilMs);
  const newest = new Set(groupBy(ended, ({ level }) => level).flatMap((all) => all.slice(0, MAX_PAST_FAULTS)));
  return ended.filter((fault) => newest.has(fault));
}

/** Returns whether the fault is a single outage that was too short to raise an alarm. */
export function isInterruption({ kind, level }: Pick<PastFault, "kind" | "level">): boolean {
  return kind === "no-answer" && level !== "bad";
}

function groupIntoEpisodes(signed: SignedFaults): readonly Episode[] {
  const worstFirst = [...signed.faults].sort((a, b) => compareKinds(a, b) || b.untilMs - a.untilMs);
  const found = new EpisodeList();

  /** Adds the episodes that span several links, and returns the faults that they do not explain. */
  function addMultiLinkEpisodes(faults: readonly SignedFault[]): SignedFault[] {
    const { episodes, unexplained } = findMultiLinkEpisodes(found.withoutCoveredFaults(faults), signed);
    found.add(episodes);
    return unexplained;
  }

  for (const level of FAULT_LEVELS) {
    const ofLevel = worstFirst.filter((fault) => fault.level === level);
    let remaining = groupByKind(ofLevel).flatMap(addMultiLinkEpisodes);
    // One node's links can also be bad in different ways, such as some dead and some lossy.
    if (level === "bad") remaining = addMultiLinkEpisodes(remaining);
    for (const ofKind of groupByKind(remaining))
      found.add(mergeEpisodes(found.withoutCoveredFaults(ofKind).map(singleLinkEpisode)));
  }
  return found.all;
}

/**
 * Collects episodes and indexes them by link. Worse ones are added first, and hide the milder faults that they cover.
 */
class EpisodeList {
  readonly all: Episode[] = [];
  readonly #byLink = new Map<string, Episode[]>();

  add(episodes: readonly Episode[]): void {
    for (const episode of episodes) {
      this.all.push(episode);
      for (const pair of episode.pairs) this.#byLink.set(pair, [...(this.#byLink.get(pair) ?? []), episode]);
    }
  }

  /**
   * Returns the faults that are not covered yet. A fault is covered if an episode on its link spans over half of its
   * time.
   */
  withoutCoveredFaults(faults: readonly SignedFault[]): SignedFault[] {
    return faults.filter((fault) => {
      const durationMs = fault.untilMs - fault.sinceMs;
      return !this.#byLink.get(fault.pair)?.some((episode) => overlapMs(fault, episode) * 2 > durationMs);
    });
  }
}

function groupByKind(faults: readonly SignedFault[]): SignedFault[][] {
  return groupBy(faults, ({ kind }) => kind);
}

function singleLinkEpisode(fault: SignedFault): Episode {
  return buildEpisode({ scope: "link", nodes: endsOf(fault) }, [fault]);
}

/**
 * Converts an episode to a past fault with the figures of its worst link. The result has `isCutShort` if probing
 * stopped before the last link recovered.
 */
function episodeToPastFault({ place, faults, pairs, sinceMs, untilMs }: Episode): PastFault {
  const [worst] = [...faults].sort(compareIssues) as [SignedFault];
  const { from, to, signers: _signers, pair: _pair, isLasting: _isLasting, isCutShort: _cutShort, ...figures } = worst;
  const last = faults.reduce((latest, fault) => (fault.untilMs > latest.untilMs ? fault : latest));
  return {
    ...figures,
    ...place,
    // The two nodes of a single link are listed in the direction of its worst fault.
    ...(place.scope === "link" && { nodes: endsOf(worst) }),
    ...omitUndefined({
      node: place.scope === "host" ? place.nodes[0] : undefined,
      isCutShort: last.isCutShort,
    }),
    from: from.name,
    to: to.name,
    links: pairs.size,
    sinceMs,
    untilMs,
  };
}
