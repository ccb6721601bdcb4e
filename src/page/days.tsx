/**
 * The last 24 hours of the worst links, on one time axis and one scale. Half of the round trips are below the line, 19
 * of 20 in the band.
 */
import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import { isLossy, isSlow } from "../beacon/diagnosis/trouble.js";
import { USUAL_LINKS, type Verdict } from "../beacon/diagnosis/verdict.js";
import type { LinkMoment } from "../sidecar/view/link-history.js";
import {
  ask,
  badLinks,
  choose,
  chosen,
  cluster,
  faultsOf,
  isOf,
  justOver,
  linkBetween,
  missed,
  nameAt,
  shortName,
  troubleBetween,
  verdictKey,
} from "./state.js";
import { clockText, milliseconds, percent, shortMs, troubleText } from "./words.js";

const STEP_MS = 300_000;
const STEPS = 288;
const DAY_MS = STEPS * STEP_MS;
/** The last step changes until it is over. */
const READ_MS = 60_000;
/** Links that are shown at first. */
const SHOWN = 5;
const HIGH = 24;

type Moments = readonly (LinkMoment | null)[];
interface Pair {
  from: string;
  to: string;
}

/** Reads the links' days now and then, as long as they are shown. */
export function useDays(pairs: readonly Pair[]): (pair: Pair) => Moments {
  // Of these links, and no others: a page can stay open for months.
  const [read, setRead] = useState<ReadonlyMap<string, Moments>>(new Map());
  const key = pairs.map(({ from, to }) => `${from} ${to}`).join("\n");
  useEffect(() => {
    const all = async (): Promise<void> => {
      const days = await Promise.all(
        pairs.map(({ from, to }) =>
          ask<{ moments: Moments }>(`/page/day?${new URLSearchParams({ a: from, b: to }).toString()}`).then(
            ({ moments }) => [`${from} ${to}`, moments] as const,
            () => undefined,
          ),
        ),
      );
      setRead(new Map(days.filter((day) => day !== undefined)));
    };
    void all();
    const timer = setInterval(() => void all(), READ_MS);
    return () => clearInterval(timer);
  }, [key]);
  return ({ from, to }) => read.get(`${from} ${to}`) ?? [];
}

/**
 * The bad links, the worst first; if none is bad, those that just were, then the slowest. The order stays until the
 * verdict changes.
 */
function useWorst(): { pairs: Pair[]; isBad: boolean } {
  const kept = useRef<{ key: string; pairs: Pair[] }>({ key: "", pairs: [] });
  const { links = [] } = cluster.value ?? {};
  const bad = badLinks.value.map(({ from, to }) => ({ from: from.name, to: to.name }));
  const key = `${verdictKey.value}\n${links.length}`;
  if (kept.current.key !== key) {
    const others = (): Pair[] =>
      links
        .map(({ a, b, rtt }) => {
          const [from, to] = [nameAt(a), nameAt(b)];
          return { from, to, us: rtt?.p50Us ?? 0, was: Number(justOver.value.some((past) => isOf(past, from, to))) };
        })
        .sort((x, y) => y.was - x.was || y.us - x.us)
        .slice(0, SHOWN - 2);
    kept.current = { key, pairs: bad.length > 0 ? bad : others() };
  }
  return { pairs: kept.current.pairs, isBad: bad.length > 0 };
}

const isAllShown = signal(false);

export function Days() {
  const { pairs, isBad } = useWorst();
  const rows = (cluster.value?.nodes.length ?? 0) > 8 ? SHOWN : SHOWN - 2;
  const shown = isAllShown.value ? pairs.slice(0, 50) : pairs.slice(0, rows);
  const dayOf = useDays(shown);
  const highest = highestUs(shown.map(dayOf));
  const { atMs = 0, verdict } = cluster.value ?? {};
  return (
    <section class="days" aria-labelledby="days" hidden={chosen.value !== undefined}>
      <div class="head">
        <h2 id="days">Last 24 hours</h2>
        <span class="unit">UTC, 0 to {shortMs(highest)}</span>
      </div>
      <p class="axis">
        {[4, 3, 2, 1].map((quarters) => (
          <span key={quarters}>{clockText(atMs - (quarters * DAY_MS) / 4, atMs - DAY_MS).slice(0, 5)}</span>
        ))}
        <span>now</span>
      </p>
      <ul>
        <li>
          <strong>Whole cluster</strong>
          <span class={isBad ? "bad" : ""}>{clusterText(verdict)}</span>
          <Cluster />
        </li>
        {shown.map(({ from, to }) => {
          const trouble = troubleBetween(from, to);
          const rtt = linkBetween(from, to)?.rtt;
          return (
            <li key={`${from} ${to}`}>
              <button onClick={() => choose({ from, to })}>
                {shortName(from)} → {shortName(to)}
              </button>
              <span class={trouble === undefined ? "" : "bad"}>
                {trouble !== undefined ? troubleText(trouble) : rtt === undefined ? "" : shortMs(rtt.p50Us)}
              </span>
              <Day from={from} to={to} moments={dayOf({ from, to })} highest={highest} />
            </li>
          );
        })}
      </ul>
      {isBad && pairs.length > rows && (
        <button onClick={() => (isAllShown.value = !isAllShown.value)}>
          {isAllShown.value ? "fewer" : `${pairs.length - rows} more`}
        </button>
      )}
    </section>
  );
}

function clusterText(verdict: Verdict | undefined): string {
  if (verdict === undefined) return "";
  const { hosts, measured, bad, state, waiting } = verdict;
  if (missed.value.size > 0) return `${missed.value.size} of ${hosts.toLocaleString("en")} hosts missing`;
  if (bad.length > 0) return `${bad.length} of ${measured.toLocaleString("en")} links bad`;
  return state === "consul-silent" ? "old values" : waiting > 0 ? "measuring" : "all good";
}

export function highestUs(days: readonly Moments[]): number {
  return Math.max(1_000, ...days.flatMap((moments) => moments.map((moment) => moment?.p95Us ?? 0)));
}

/** How many links were bad at each time, by what both ends signed. */
function Cluster() {
  const { atMs = 0, verdict } = cluster.value ?? {};
  const { hosts = 0 } = verdict ?? {};
  const faults = [
    ...(verdict?.past ?? []),
    ...badLinks.value.map(({ to, sinceMs = atMs }) => ({
      links: missed.value.has(to.name) ? Math.min(hosts - 1, USUAL_LINKS) : 1,
      sinceMs,
      untilMs: atMs,
    })),
  ];
  const counts = Array.from({ length: STEPS }, () => 0);
  for (const fault of faults) for (const step of stepsOf(fault, atMs)) counts[step] = (counts[step] ?? 0) + fault.links;
  const most = Math.max(1, ...counts);
  return (
    <Chart
      said={badText(
        counts.map((count) => count > 0),
        atMs,
      )}
      bad={counts.map((count) => (count / most) * 0.8 * HIGH)}
    />
  );
}

export function Day({ from, to, moments, highest }: Pair & { moments: Moments; highest: number }) {
  const { atMs = 0 } = cluster.value ?? {};
  const times = moments.flatMap((moment) => moment?.p50Us ?? []).sort((a, b) => a - b);
  const usualUs = times[Math.floor(times.length / 2)];
  const high = (us: number): number => (HIGH - 1) * Math.min(1, us / highest);
  // The averages of five minutes do not show a short fault, or one that has just begun.
  const isAtFault = new Set(faultsOf(from, to).flatMap((fault) => stepsOf(fault, atMs)));
  const isBad = moments.map((moment, step) => {
    if (isAtFault.has(step)) return true;
    if (moment === null) return false;
    const { p50Us, toLossRatio, fromLossRatio } = moment;
    return p50Us === undefined || isLossy(Math.max(toLossRatio, fromLossRatio)) || isSlow(p50Us, usualUs ?? p50Us);
  });
  // Loss does not show in the times of what arrived.
  const heights = moments.map((moment, i) =>
    moment === null
      ? isBad[i] === true
        ? HIGH
        : 0
      : isBad[i] === true && !isSlow(moment.p50Us ?? 0, usualUs ?? 0)
        ? HIGH
        : Math.max(1, high(moment.p95Us ?? 0)),
  );
  const worst = Math.max(0, ...moments.map((moment) => Math.max(moment?.toLossRatio ?? 0, moment?.fromLossRatio ?? 0)));
  const usual =
    usualUs === undefined
      ? "Not measured yet"
      : `Usually ${milliseconds(usualUs / 1_000)}, at most ${percent(worst)} loss in 5 minutes`;
  return (
    <Chart
      said={`${usual}; ${badText(isBad, atMs)}`}
      band={heights.map((height, i) => (isBad[i] === true ? 0 : height))}
      bad={heights.map((height, i) => (isBad[i] === true ? height : 0))}
      line={moments.map((moment) =>
        moment?.p50Us === undefined || high(moment.p50Us) < 2 ? undefined : HIGH - high(moment.p50Us),
      )}
    />
  );
}

/** The steps of the day that the time touches. The last one is now. */
function stepsOf({ sinceMs, untilMs }: { sinceMs: number; untilMs: number }, atMs: number): number[] {
  const stepOf = (ms: number): number => STEPS - 1 + Math.floor(ms / STEP_MS) - Math.floor(atMs / STEP_MS);
  const first = Math.max(0, stepOf(sinceMs));
  return Array.from({ length: Math.max(0, stepOf(untilMs) - first + 1) }, (_, i) => first + i);
}

/** `bad 06:20 to 06:35 and since 02:40 UTC`. */
function badText(isBad: readonly boolean[], atMs: number): string {
  const timeOf = (step: number): string => clockText(atMs - (isBad.length - step) * STEP_MS, atMs - DAY_MS).slice(0, 5);
  const spans = isBad.flatMap((bad, step) => {
    if (!bad || isBad[step - 1] === true) return [];
    const end = isBad.indexOf(false, step);
    return [end === -1 ? `since ${timeOf(step)}` : `${timeOf(step)} to ${timeOf(end)}`];
  });
  return spans.length === 0 ? "no fault in the last 24 hours" : `bad ${spans.slice(-4).join(" and ")} UTC`;
}

interface Heights {
  /** In words, for those who do not see it. */
  said: string;
  /** One value for each step of the day, from the bottom. */
  band?: readonly number[];
  bad: readonly number[];
  /** From the top. */
  line?: readonly (number | undefined)[];
}

function Chart({ said, band = [], bad, line = [] }: Heights) {
  const bars = (heights: readonly number[]): string =>
    heights
      .map((height, i) =>
        height > 0 ? `M${STEPS - heights.length + i} ${HIGH}v${(-height).toFixed(1)}h1V${HIGH}z` : "",
      )
      .join("");
  return (
    <svg viewBox={`0 0 ${STEPS} ${HIGH}`} preserveAspectRatio="none" role="img" aria-label={said}>
      <title>{said}</title>
      <path class="usual" d={bars(band)} />
      <path class="bad" d={bars(bad)} />
      <path
        class="median"
        d={line.map((y, i) => (y === undefined ? "" : `M${STEPS - line.length + i} ${y.toFixed(1)}h1`)).join("")}
      />
    </svg>
  );
}
