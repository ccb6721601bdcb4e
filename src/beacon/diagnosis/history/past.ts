/** Lists the faults that ended in the last day, from what the ends of the links signed (signed-faults.ts). Pure. */
import { groupBy } from "../../group-by.js";
import { omitUndefined } from "../../omit-undefined.js";
import type { NodeView } from "../../trust/node-view.js";
import type { Diagnosis } from "../diagnosis.js";
import { commonStartMs } from "../evidence/network.js";
import { compareIssues, endsOf, type LinkIssue } from "../link-issue.js";
import type { Place } from "../places.js";
import { type Episode, episodesOf } from "./episodes.js";
import { type SignedFaults, signedFaultsOf } from "./signed-faults.js";

export interface PastFault extends Omit<LinkIssue, "from" | "to" | "signers" | "sinceMs" | "untilMs">, Place {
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

export function historyOf(nodes: readonly NodeView[], { missed }: Pick<Diagnosis, "missed">, nowMs: number): History {
  const down = new Set(
    missed.filter(({ cause, what }) => cause === undefined && what !== "agent-down").map(({ node }) => node),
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
  const ended = episodesOf(signed)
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

/**
 * Converts an episode to a past fault with the figures of its worst link. The result has `isCutShort` if probing
 * stopped before the last link recovered.
 */
function episodeToPastFault({ place, level, faults, links, sinceMs, untilMs }: Episode): PastFault {
  const worst = faults.reduce((one, other) => (compareIssues(other, one) < 0 ? other : one));
  const { from, to, signers: _signers, link: _link, isLasting: _isLasting, isCutShort: _cutShort, ...figures } = worst;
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
    level,
    links: links.size,
    sinceMs,
    untilMs,
  };
}
