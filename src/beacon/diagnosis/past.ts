/**
 * The bad faults of the last day that are over, from what the ends of the links signed. Pure. Faults that overlap or
 * follow each other closely are one, and get their place by the same rules as present ones (places.ts).
 */
import type { LinkView } from "../quality/links.js";
import type { LinkFault } from "../records/record.js";
import { withoutUnknown } from "../without-unknown.js";
import { type Ends, type LinkEvidence, type Place, placesOf } from "./places.js";
import { compareTrouble, pairOf, type Trouble, troubleSigned, withoutExplained } from "./trouble.js";

export interface PastFault
  extends Omit<Trouble, "from" | "to" | "signers" | "sinceMs" | "untilMs">, Pick<Place, "scope" | "nodes" | "sides"> {
  /** The host that explains all of it, if one does. */
  node?: string;
  /** The worst link. */
  from: string;
  to: string;
  links: number;
  sinceMs: number;
  untilMs: number;
}

type Ended = Trouble & Required<Pick<LinkFault, "sinceMs" | "untilMs">>;

const DAY_MS = 86_400_000;
/** Faults that follow each other within this time are one. */
const SAME_FAULT_MS = 60_000;
const MAX_PAST_FAULTS = 100;

/** The newest first. `links`: also those with hosts that are down now. */
export function pastFaults(links: readonly LinkView[], labelsOf: LinkEvidence["labelsOf"], nowMs: number): PastFault[] {
  const ended = links
    .flatMap(({ a, b, fromA, fromB }) => [
      ...withoutExplained(fromA?.half.faults ?? []).map((fault) => troubleSigned(fault, a, b)),
      ...withoutExplained(fromB?.half.faults ?? []).map((fault) => troubleSigned(fault, b, a)),
    ])
    .filter((fault): fault is Ended => fault.level === "bad" && (fault.untilMs ?? 0) >= nowMs - DAY_MS);
  const found = episodesOf(ended).flatMap((faults) => {
    const byLink = new Map<string, Ended[]>();
    for (const fault of faults) byLink.set(pairOf(fault), [...(byLink.get(pairOf(fault)) ?? []), fault]);
    const faulty = [...byLink.values()].map((own) => ({
      ...(own[0] as Ended),
      signers: own.flatMap(({ signers }) => signers),
    }));
    const good = links
      .filter(({ a, b }) => !byLink.has(pairOf({ from: a, to: b })))
      .map(({ a, b }): Ends => [a.name, b.name]);
    return placesOf({ faulty, good, undecided: [], labelsOf }).flatMap(({ troubles, ...place }) =>
      episodesOf(troubles.flatMap((trouble) => byLink.get(pairOf(trouble)) ?? [])).map((own) =>
        pastFaultOf(place, own),
      ),
    );
  });
  return found.sort((x, y) => y.untilMs - x.untilMs).slice(0, MAX_PAST_FAULTS);
}

/** Groups the faults that overlap or follow each other closely. */
function episodesOf(faults: readonly Ended[]): Ended[][] {
  const episodes: Ended[][] = [];
  let endMs = Number.NEGATIVE_INFINITY;
  for (const fault of [...faults].sort((x, y) => x.sinceMs - y.sinceMs)) {
    if (fault.sinceMs > endMs + SAME_FAULT_MS) episodes.push([]);
    episodes.at(-1)?.push(fault);
    endMs = Math.max(endMs, fault.untilMs);
  }
  return episodes;
}

function pastFaultOf(place: Omit<Place, "troubles">, faults: readonly Ended[]): PastFault {
  const [{ from, to, signers: _, ...worst }] = [...faults].sort(compareTrouble) as [Ended];
  return {
    ...worst,
    ...place,
    ...withoutUnknown({ node: place.scope === "host" ? place.nodes[0] : undefined }),
    from: from.name,
    to: to.name,
    links: new Set(faults.map(pairOf)).size,
    sinceMs: faults.reduce((first, { sinceMs }) => Math.min(first, sinceMs), Infinity),
    untilMs: faults.reduce((last, { untilMs }) => Math.max(last, untilMs), 0),
  };
}
