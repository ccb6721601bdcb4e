/**
 * The faults of the last day that are over, from what the ends of the links signed (signed-faults.ts). Pure.
 *
 * Each kind is taken by itself, the worst first. The links that had it at one moment get their place by the same rules as
 * present faults (places.ts). A signed fault that no host, boundary or the cluster explains is a fault of its link.
 */
import { omitUndefined } from "../omit-undefined.js";
import { compareKinds } from "./kinds.js";
import { type Ends, endsOf, type Place, placesOf } from "./places.js";
import type { SignedFault, SignedFaults } from "./signed-faults.js";
import { compareTrouble, type LinkIssue } from "./link-issue.js";

export interface PastFault
  extends Omit<LinkIssue, "from" | "to" | "signers" | "sinceMs" | "untilMs">, Pick<Place, "scope" | "nodes" | "sides"> {
  /** The host that explains all of it, if one does. */
  node?: string;
  /** The worst link. */
  from: string;
  to: string;
  links: number;
  sinceMs: number;
  untilMs: number;
}

interface Span {
  sinceMs: number;
  untilMs: number;
}

/** A fault of one place, with the signed faults that give it its times and figures. */
interface Episode extends Span {
  place: Omit<Place, "troubles">;
  faults: readonly SignedFault[];
  /** All links that it explains. */
  pairs: ReadonlySet<string>;
}

/** Faults of one place that follow each other within this time are one. Its links begin and end about so far apart. */
const SAME_FAULT_MS = 60_000;
/** One link of a place can notice the beginning or the end so much later than the others. */
const LATE_MS = 120_000;
/** The hosts' clocks and probes are up to this time apart. */
const SAME_MOMENT_MS = 5_000;
/** The list has at most so many faults of each level. */
const MAX_PAST_FAULTS = 100;
/** Each placement looks at all links, so a large cluster places only the newest moments of each kind. */
const MAX_PLACED_LINKS = 400_000;

/** The newest first. */
export function pastFaults(signed: SignedFaults, nowMs: number): PastFault[] {
  const sorted = [...signed.faults].sort((a, b) => compareKinds(a, b) || b.untilMs - a.untilMs);
  const episodes: Episode[] = [];
  const byPair = new Map<string, Episode[]>();
  const isOpen = (fault: SignedFault): boolean => !byPair.get(fault.pair)?.some((worse) => isMostlyIn(fault, worse));
  const add = (found: readonly Episode[]): void => {
    episodes.push(...found);
    for (const episode of found)
      for (const pair of episode.pairs) byPair.set(pair, [...(byPair.get(pair) ?? []), episode]);
  };
  for (const level of ["bad", "degraded"] as const) {
    const ofLevel = sorted.filter((fault) => fault.level === level);
    const single = groupsOf(ofLevel, ({ kind }) => kind).flatMap((alike) => {
      const { wide, left } = placed(alike.filter(isOpen), signed);
      add(wide);
      return left;
    });
    // A host's links can also be bad in different ways, such as some silent and some lossy.
    const mixed = level === "bad" ? placed(single.filter(isOpen), signed) : { wide: [], left: single };
    add(mixed.wide);
    for (const alike of groupsOf(mixed.left, ({ kind }) => kind))
      add(joined(alike.filter(isOpen).map((fault) => episodeOf({ scope: "link", nodes: endsOf(fault) }, [fault]))));
  }
  const past = episodes
    .filter(({ faults, sinceMs }) => sinceMs <= nowMs && !faults.some(({ isLasting }) => isLasting))
    .map(pastFaultOf)
    .sort((a, b) => b.untilMs - a.untilMs);
  const kept = new Set(groupsOf(past, ({ level }) => level).flatMap((all) => all.slice(0, MAX_PAST_FAULTS)));
  return past.filter((fault) => kept.has(fault));
}

/** Since when the peers of a host that is down have had no reply. Empty until one of them signs that. */
export function silenceOf(node: string, { faults }: SignedFaults): { silentSinceMs?: number } {
  const silent = faults.filter(({ kind, to, isLasting }) => isLasting && kind === "no-answer" && to.name === node);
  return silent.length === 0 ? {} : { silentSinceMs: beginningOf(silent.map(({ sinceMs }) => sinceMs)) };
}

/** A silence that was too short for an alarm, and did not come back. */
export function isInterruption({ kind, level }: Pick<PastFault, "kind" | "level">): boolean {
  return kind === "no-answer" && level !== "bad";
}

/**
 * When a fault of several links began, from when each of them did. A link that was faulty long before most of the others
 * had another fault then, such as one of the host at its other end.
 */
export function beginningOf(timesMs: readonly number[]): number {
  const sorted = [...timesMs].sort((a, b) => a - b);
  const medianMs = sorted[Math.floor(sorted.length / 2)] ?? 0;
  return sorted.find((ms) => ms >= medianMs - SAME_FAULT_MS) ?? medianMs;
}

/** The episodes of hosts, boundaries and the cluster, and the faults that they do not explain. */
function placed(faults: readonly SignedFault[], signed: SignedFaults): { wide: Episode[]; left: SignedFault[] } {
  const wide: Episode[] = [];
  const moments: number[] = [];
  for (const fault of faults) {
    if (fault.isLasting || moments.length * signed.links.size > MAX_PLACED_LINKS) continue;
    const [rest] = unexplained(fault, wide);
    if (rest === undefined) continue;
    const atMs = (rest.sinceMs + rest.untilMs) / 2;
    if (moments.some((ms) => Math.abs(ms - atMs) < SAME_MOMENT_MS / 2)) continue;
    const then = faults.filter((one) => one.sinceMs - SAME_MOMENT_MS <= atMs && atMs <= one.untilMs + SAME_MOMENT_MS);
    // Only links that share a host can have a wider place.
    const ends = endsOf(fault);
    if (!then.some((one) => one.pair !== fault.pair && endsOf(one).some((end) => ends.includes(end)))) continue;
    moments.push(atMs);
    wide.push(...wideEpisodes(then, atMs, signed));
  }
  return { wide: joined(wide), left: faults.filter((fault) => unexplained(fault, wide).length > 0) };
}

/** The parts of the fault's time that the episodes do not explain. */
function unexplained(fault: SignedFault, episodes: readonly Episode[]): Span[] {
  return episodes
    .filter((episode) => isAt(fault, episode) && overlapMs(fault, episode) >= -SAME_MOMENT_MS)
    .reduce<Span[]>(
      (spans, { sinceMs, untilMs }) =>
        spans
          .flatMap((span) => [
            { sinceMs: span.sinceMs, untilMs: Math.min(span.untilMs, sinceMs - LATE_MS) },
            { sinceMs: Math.max(span.sinceMs, untilMs + LATE_MS), untilMs: span.untilMs },
          ])
          .filter((span) => span.sinceMs < span.untilMs),
      [fault],
    );
}

function isAt(fault: SignedFault, { place, pairs }: Episode): boolean {
  return pairs.has(fault.pair) || (place.scope === "host" && endsOf(fault).includes(place.nodes[0] ?? ""));
}

/** Places the faults that all lasted at this moment. */
function wideEpisodes(faults: readonly SignedFault[], atMs: number, { links, labelsOf }: SignedFaults): Episode[] {
  const byLink = new Map<LinkIssue, SignedFault[]>(
    groupsOf(faults, ({ pair }) => pair).map((own) => [
      { ...(own[0] as SignedFault), signers: own.flatMap(({ signers }) => signers) },
      own,
    ]),
  );
  const pairs = new Set(faults.map(({ pair }) => pair));
  const down = downHostsIn(faults);
  const others = [...links].flatMap(([pair, link]) =>
    pairs.has(pair) || link.ends.some((end) => down.includes(end)) ? [] : [link],
  );
  const place = (faulty: readonly LinkIssue[], good: readonly { ends: Ends }[]): Place[] =>
    placesOf({ faulty, good: good.map(({ ends }) => ends), undecided: [], labelsOf });
  const all = [...byLink.keys()];
  const outages = down.map((node): Place => {
    return { scope: "host", nodes: [node], troubles: all.filter((trouble) => endsOf(trouble).includes(node)) };
  });
  const rest = all.filter((trouble) => !endsOf(trouble).some((end) => down.includes(end)));
  const whole = down.length > 1 ? place(all, others) : [];
  // A rack or a zone that was down is one fault.
  const isLabelled = whole.some(({ sides }) => sides?.[0].label !== undefined);
  const first = isLabelled ? whole : [...outages, ...place(rest, others)];
  // Links that began later do not clear a host that had several faulty ones. They still vouch for its witnesses.
  const single = first.flatMap(({ scope, troubles }) => (scope === "link" ? troubles : []));
  const accused = new Set(groupsOf(single.flatMap(endsOf), String).flatMap((names) => names.slice(1)));
  const watched = others.filter((link) => link.watchedSinceMs <= atMs || !link.ends.some((end) => accused.has(end)));
  const second = watched.length === others.length ? [] : place(single, watched);
  return [...first, ...second]
    .filter(({ scope }) => scope !== "link")
    .map(({ troubles, ...where }) =>
      episodeOf(
        where,
        troubles.flatMap((trouble) => byLink.get(trouble) ?? []),
      ),
    );
}

/**
 * The hosts that two others got no answer from, and that missed no running host themselves. They were down, however many
 * they are: a host that is only cut off signs the silence too.
 */
function downHostsIn(faults: readonly SignedFault[]): string[] {
  const silences = faults.filter(({ kind, level }) => kind === "no-answer" && level === "bad");
  const signers = new Set(silences.map(({ from }) => from.name));
  const running = new Set(silences.flatMap(({ from, to }) => (signers.has(to.name) ? [from.name] : [])));
  return groupsOf(silences, ({ to }) => to.name).flatMap((own) => {
    const { name } = (own[0] as SignedFault).to;
    return !running.has(name) && new Set(own.map(({ from }) => from.name)).size >= 2 ? [name] : [];
  });
}

/** A link whose fault began much earlier or ended much later than the others' gives neither times nor figures. */
function episodeOf(place: Episode["place"], all: readonly SignedFault[]): Episode {
  const sinceMs = beginningOf(all.map((fault) => fault.sinceMs));
  // A fault that was cut short says only that it lasted until then.
  const seen = all.filter(({ isCutShort }) => isCutShort !== true);
  const untilMs =
    seen.length * 3 >= all.length
      ? -beginningOf(seen.map((fault) => -fault.untilMs))
      : all.reduce((last, fault) => Math.max(last, fault.untilMs), 0);
  const within = all.filter((fault) => fault.sinceMs >= sinceMs && fault.untilMs <= untilMs);
  const faults = within.length > 0 ? within : all;
  return { place, faults, pairs: new Set(all.map(({ pair }) => pair)), sinceMs, untilMs };
}

/** Joins the episodes of one place that overlap or follow each other closely. */
function joined(episodes: readonly Episode[]): Episode[] {
  const keyOf = ({ place: { scope, nodes, sides } }: Episode): string =>
    JSON.stringify([scope, sides?.map((side) => side.label ?? side.nodes) ?? [...nodes].sort()]);
  return groupsOf(episodes, keyOf).flatMap((own) => {
    const all: Episode[] = [];
    for (const next of own.sort((a, b) => a.sinceMs - b.sinceMs)) {
      const last = all.at(-1);
      if (last === undefined || next.sinceMs > last.untilMs + SAME_FAULT_MS) all.push(next);
      else
        all[all.length - 1] = {
          ...last,
          faults: [...last.faults, ...next.faults],
          pairs: new Set([...last.pairs, ...next.pairs]),
          untilMs: Math.max(last.untilMs, next.untilMs),
        };
    }
    return all;
  });
}

function pastFaultOf({ place, faults, pairs, sinceMs, untilMs }: Episode): PastFault {
  const [first] = [...faults].sort(compareTrouble) as [SignedFault];
  const { from, to, signers: _, pair: __, isLasting: ___, isCutShort: ____, ...worst } = first;
  const { isCutShort } = faults.reduce((last, fault) => (fault.untilMs > last.untilMs ? fault : last));
  return {
    ...worst,
    ...place,
    // A link has the direction of its worse end.
    ...(place.scope === "link" && { nodes: endsOf(first) }),
    ...omitUndefined({
      node: place.scope === "host" ? place.nodes[0] : undefined,
      isCutShort,
    }),
    from: from.name,
    to: to.name,
    links: pairs.size,
    sinceMs,
    untilMs,
  };
}

/** A worse fault of the same link explains one that it covers for the most part. */
function isMostlyIn(fault: Span, worse: Span): boolean {
  return overlapMs(fault, worse) * 2 > fault.untilMs - fault.sinceMs;
}

/** Negative if there is a gap between them. */
function overlapMs(a: Span, b: Span): number {
  return Math.min(a.untilMs, b.untilMs) - Math.max(a.sinceMs, b.sinceMs);
}

function groupsOf<T>(items: readonly T[], keyOf: (item: T) => string): T[][] {
  const groups = new Map<string, T[]>();
  for (const item of items) void (groups.get(keyOf(item))?.push(item) ?? groups.set(keyOf(item), [item]));
  return [...groups.values()];
}
