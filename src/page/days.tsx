/**
 * Charts the worst links on a common time axis and scale, for the last day, the last hour, or the time around a fault.
 * The line is the median round-trip time, and the band reaches up to the 95th percentile.
 */
import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import type { FaultLevel } from "../beacon/diagnosis/kinds.js";
import { isInterruption } from "../beacon/diagnosis/history/past.js";
import { isLossy, isSlow } from "../beacon/diagnosis/link-issue.js";
import { LINKS_PER_NODE, type ClusterHealth } from "../beacon/diagnosis/verdict.js";
import type { ListedFault } from "../cli/views/nodes/fault-list.js";
import type { LinkStepStats } from "../sidecar/probe/links/link-history.js";
import {
  fetchJson,
  badLinks,
  openDetails,
  detailsTarget,
  cluster,
  linkFaultPeriods,
  faultAffectsLink,
  recentlyEndedFaults,
  linkBetween,
  unresponsiveHosts,
  nodeNameByIndex,
  chartPeriod,
  shortName,
  issueBetween,
  verdictKey,
} from "./state.js";
import { clockText, milliseconds, percent, compactLatencyText, troubleText } from "./words.js";

const HISTORY_STEP_MS = 300_000;
const STEPS_PER_DAY = 288;
const DAY_MS = STEPS_PER_DAY * HISTORY_STEP_MS;
/**
 * The history is polled more often than it gains a 5-minute step, because the values of the current step still change.
 */
const HISTORY_POLL_INTERVAL_MS = 60_000;
/** At most this many links are charted until the user asks for more. */
const MAX_INITIAL_CHARTS = 5;
/** The height is in units of the SVG view box. */
const CHART_HEIGHT = 24;

type LinkHistory = readonly (LinkStepStats | null)[];
interface HostPair {
  from: string;
  to: string;
}

interface TimeRange {
  sinceMs: number;
  untilMs: number;
}

const HOUR_MS = 3_600_000;
/** The charts show at least this much time before and after a fault. */
const FAULT_MARGIN_MS = 300_000;
const PERIOD_LABELS = { day: "24 h", hour: "1 h" } as const;

function faultRange({ sinceMs, untilMs }: ListedFault, atMs: number): TimeRange {
  return { sinceMs: sinceMs ?? atMs, untilMs: untilMs ?? atMs };
}

/** Returns the time range that the charts show, or undefined for the whole day. */
function zoomRange(shown: typeof chartPeriod.value, atMs: number): TimeRange | undefined {
  if (shown === "day") return undefined;
  if (shown === "hour") return { sinceMs: atMs - HOUR_MS, untilMs: atMs };
  const { sinceMs, untilMs } = faultRange(shown, atMs);
  const marginMs = Math.max(FAULT_MARGIN_MS, (untilMs - sinceMs) / 2);
  return { sinceMs: sinceMs - marginMs, untilMs: Math.min(atMs, untilMs + marginMs) };
}

/**
 * Returns the links that a fault affected. A host that has left has no current links, but this sidecar may still have
 * their history.
 */
function affectedLinks({ scope, nodes, sides }: ListedFault): HostPair[] {
  const { links = [], nodes: hosts = [], self = "" } = cluster.value ?? {};
  const [first = "", second = ""] = nodes;
  if (scope === "link") return [{ from: first, to: second }];
  const all = links.map(({ a, b }) => ({ from: nodeNameByIndex(a), to: nodeNameByIndex(b) }));
  if (scope !== "host")
    return all.filter(({ from, to }) => (sides ?? []).every((side) => side.nodes.some((n) => n === from || n === to)));
  const linked = all.flatMap(({ from, to }) => (from === first ? [to] : to === first ? [from] : []));
  const peers = new Set([self, ...linked, ...(hosts.length > LINKS_PER_NODE + 1 ? [] : hosts.map(({ name }) => name))]);
  return [...peers].filter((from) => from !== first).map((from) => ({ from, to: first }));
}

/** Polls the last day's history of the given links while the component is mounted. */
export function useLinkHistories(pairs: readonly HostPair[]): (pair: HostPair) => LinkHistory {
  // Only the shown links are held in memory, because a page can stay open for months.
  const [read, setRead] = useState<ReadonlyMap<string, LinkHistory>>(new Map());
  const key = pairs.map(({ from, to }) => `${from} ${to}`).join("\n");
  useEffect(() => {
    const all = async (): Promise<void> => {
      const days = await Promise.all(
        pairs.map(({ from, to }) =>
          fetchJson<{ moments: LinkHistory }>(`/page/day?${new URLSearchParams({ a: from, b: to }).toString()}`).then(
            ({ moments }) => [`${from} ${to}`, moments] as const,
            () => undefined,
          ),
        ),
      );
      setRead(new Map(days.filter((day) => day !== undefined)));
    };
    void all();
    const timer = setInterval(() => void all(), HISTORY_POLL_INTERVAL_MS);
    return () => clearInterval(timer);
  }, [key]);
  return ({ from, to }) => read.get(`${from} ${to}`) ?? [];
}

/**
 * Returns the faulty links, worst first. If there are none, it returns the recently faulty ones and then the slowest.
 * The order stays fixed until the verdict changes.
 */
function useWorstLinks(): { pairs: HostPair[]; isBad: boolean } {
  const kept = useRef<{ key: string; pairs: HostPair[] }>({ key: "", pairs: [] });
  const { links = [] } = cluster.value ?? {};
  const bad = badLinks.value.map(({ from, to }) => ({ from: from.name, to: to.name }));
  const key = `${verdictKey.value}\n${links.length}`;
  if (kept.current.key !== key) {
    const others = (): HostPair[] =>
      links
        .map(({ a, b, rtt }) => {
          const [from, to] = [nodeNameByIndex(a), nodeNameByIndex(b)];
          return {
            from,
            to,
            us: rtt?.p50Us ?? 0,
            was: Number(recentlyEndedFaults.value.some((past) => faultAffectsLink(past, from, to))),
          };
        })
        .sort((x, y) => y.was - x.was || y.us - x.us)
        .slice(0, MAX_INITIAL_CHARTS - 2);
    kept.current = { key, pairs: bad.length > 0 ? bad : others() };
  }
  return { pairs: kept.current.pairs, isBad: bad.length > 0 };
}

const showsAllCharts = signal(false);

export function HistoryCharts() {
  const { atMs = 0, verdict } = cluster.value ?? {};
  const worst = useWorstLinks();
  const fault = typeof chartPeriod.value === "string" ? undefined : chartPeriod.value;
  const zoom = zoomRange(chartPeriod.value, atMs);
  const [pairs, isBad] = fault === undefined ? [worst.pairs, worst.isBad] : [affectedLinks(fault), false];
  const rows = (cluster.value?.nodes.length ?? 0) > 8 ? MAX_INITIAL_CHARTS : MAX_INITIAL_CHARTS - 2;
  const shown = showsAllCharts.value && isBad ? pairs.slice(0, 50) : pairs.slice(0, rows);
  const dayOf = useLinkHistories(shown);
  const { sinceMs, untilMs } = zoom ?? { sinceMs: atMs - DAY_MS, untilMs: atMs };
  const steps = overlappingHistorySteps({ sinceMs, untilMs }, atMs);
  const highest = chartScaleMaxUs(shown.map((pair) => steps.map((step) => dayOf(pair)[step] ?? null)));
  const timeText = (ms: number): string => clockText(ms, ms).slice(0, 5);
  return (
    <section class="days" aria-labelledby="days" hidden={detailsTarget.value !== undefined}>
      <div class="head">
        <h2 id="days" tabIndex={-1}>
          {fault ? `Around ${timeText(faultRange(fault, atMs).sinceMs)}` : zoom ? "Last hour" : "Last 24 hours"}
        </h2>
        <span class="unit">UTC, 0 to {compactLatencyText(highest)}</span>
        <div class="choice" role="radiogroup" aria-label="Time">
          {(["day", "hour"] as const).map((name) => (
            <label key={name}>
              <input
                type="radio"
                name="period"
                checked={chartPeriod.value === name}
                onChange={() => (chartPeriod.value = name)}
              />
              <span>{PERIOD_LABELS[name]}</span>
            </label>
          ))}
        </div>
      </div>
      <p class="axis">
        {[0, 1, 2, 3, 4].map((quarters) => {
          const ms = sinceMs + (quarters * (untilMs - sinceMs)) / 4;
          return <span key={quarters}>{ms === atMs ? "now" : timeText(ms)}</span>;
        })}
      </p>
      <ul>
        <li>
          <strong>{fault?.text ?? "Whole cluster"}</strong>
          <span class={isBad ? (verdict?.isBad === true ? "bad" : "degraded") : ""}>
            {fault?.worst ?? clusterChartCaption(verdict)}
          </span>
          <ClusterChart zoom={zoom} />
        </li>
        {shown.map(({ from, to }) => {
          // While the charts are zoomed to a fault, the link's current values are hidden, because they would be read as
          // those of the fault.
          const issue = fault ? undefined : issueBetween(from, to);
          const rtt = fault ? undefined : linkBetween(from, to)?.rtt;
          return (
            <li key={`${from} ${to}`}>
              <button onClick={() => openDetails({ from, to })}>
                {shortName(from)} → {shortName(to)}
              </button>
              <span class={issue?.level ?? ""}>
                {issue !== undefined ? troubleText(issue) : rtt === undefined ? "" : compactLatencyText(rtt.p50Us)}
              </span>
              <LinkChart from={from} to={to} moments={dayOf({ from, to })} highest={highest} zoom={zoom} />
            </li>
          );
        })}
      </ul>
      {isBad && pairs.length > rows && (
        <button onClick={() => (showsAllCharts.value = !showsAllCharts.value)}>
          {showsAllCharts.value ? "fewer" : `${pairs.length - rows} more`}
        </button>
      )}
    </section>
  );
}

function clusterChartCaption(verdict: ClusterHealth | undefined): string {
  if (verdict === undefined) return "";
  const { hosts, measured, bad, degraded, state, waiting } = verdict;
  if (unresponsiveHosts.value.size > 0)
    return `${unresponsiveHosts.value.size} of ${hosts.toLocaleString("en")} nodes missing`;
  if (bad.length > 0) return `${bad.length} of ${measured.toLocaleString("en")} links bad`;
  if (degraded.length > 0) return `${degraded.length} of ${measured.toLocaleString("en")} links degraded`;
  return state === "consul-silent" ? "old values" : waiting > 0 ? "measuring" : "all good";
}

/** Returns the top of the charts' scale: the highest 95th percentile, but at least 1 ms. */
export function chartScaleMaxUs(days: readonly LinkHistory[]): number {
  return Math.max(1_000, ...days.flatMap((moments) => moments.map((moment) => moment?.p95Us ?? 0)));
}

/** Charts how many links were faulty at each time, according to the fault records that the links' hosts signed. */
function ClusterChart({ zoom }: { zoom: TimeRange | undefined }) {
  const { atMs = 0, verdict } = cluster.value ?? {};
  const { hosts = 0, past = [], pastDegraded = [] } = verdict ?? {};
  const faults = [
    ...past,
    // The whole-day view omits brief interruptions, because a few seconds would look like five minutes.
    ...pastDegraded.filter((fault) => zoom !== undefined || !isInterruption(fault)),
    ...badLinks.value.map(({ to, level, sinceMs = atMs }) => ({
      level,
      links: unresponsiveHosts.value.has(to.name) ? Math.min(hosts - 1, LINKS_PER_NODE) : 1,
      sinceMs,
      untilMs: atMs,
    })),
  ];
  const columns = zoom === undefined ? wholeDayColumns(atMs) : splitIntoChartColumns(zoom);
  const countsOf = (level: FaultLevel): number[] =>
    columns.map((column) =>
      faults.reduce((sum, fault) => sum + (fault.level === level && overlaps(fault, column) ? fault.links : 0), 0),
    );
  const [bad, degraded] = [countsOf("bad"), countsOf("degraded")];
  const most = Math.max(1, ...bad, ...degraded);
  const heights = (counts: readonly number[]): number[] => counts.map((count) => (count / most) * 0.8 * CHART_HEIGHT);
  return (
    <Chart
      description={badPeriodsText(
        bad.map((count) => count > 0),
        columns,
      )}
      degraded={heights(degraded)}
      bad={heights(bad)}
    />
  );
}

export function LinkChart({
  from,
  to,
  moments: ofDay,
  highest,
  zoom,
}: HostPair & { moments: LinkHistory; highest: number; zoom?: TimeRange | undefined }) {
  const { atMs = 0 } = cluster.value ?? {};
  const times = ofDay.flatMap((moment) => moment?.p50Us ?? []).sort((a, b) => a - b);
  const usualUs = times[Math.floor(times.length / 2)];
  const high = (us: number): number => (CHART_HEIGHT - 1) * Math.min(1, us / highest);
  const columns = zoom === undefined ? wholeDayColumns(atMs) : splitIntoChartColumns(zoom);
  const moments = columns.map(({ sinceMs }) => ofDay[historyStepIndex(sinceMs, atMs)] ?? null);
  // The faults that hosts signed take precedence over the history, because their times are exact. The history's
  // five-minute averages miss a short fault and outlast a long one.
  const faults = linkFaultPeriods(from, to);
  const levels = columns.map((column, i): FaultLevel | undefined => {
    const own = faults.filter((fault) => overlaps(fault, column));
    if (own.length > 0) return own.some(({ level }) => level === "bad") ? "bad" : "degraded";
    const moment = moments[i] ?? null;
    const near = { sinceMs: column.sinceMs - 2 * HISTORY_STEP_MS, untilMs: column.untilMs + HISTORY_STEP_MS };
    if (moment === null || faults.some((fault) => overlaps(fault, near))) return undefined;
    const { p50Us, toLossRatio, fromLossRatio } = moment;
    const isLost = p50Us === undefined || isLossy(Math.max(toLossRatio, fromLossRatio));
    return isLost || isSlow(p50Us, usualUs ?? p50Us) ? "bad" : undefined;
  });
  // A fault that is not slowness does not show in round-trip times, so its bar gets the full height.
  const heights = moments.map((moment, i) =>
    levels[i] !== undefined && !isSlow(moment?.p50Us ?? 0, usualUs ?? 0)
      ? CHART_HEIGHT
      : moment === null
        ? 0
        : Math.max(1, high(moment.p95Us ?? 0)),
  );
  const heightsOf = (level?: FaultLevel): number[] => heights.map((height, i) => (levels[i] === level ? height : 0));
  const worst = Math.max(0, ...moments.map((moment) => Math.max(moment?.toLossRatio ?? 0, moment?.fromLossRatio ?? 0)));
  const usual =
    usualUs === undefined
      ? "Not measured yet"
      : `Usually ${milliseconds(usualUs / 1_000)}, at most ${percent(worst)} loss in 5 minutes`;
  const isBad = levels.map((level) => level === "bad");
  return (
    <Chart
      description={`${usual}; ${badPeriodsText(isBad, columns)}`}
      band={heightsOf()}
      degraded={heightsOf("degraded")}
      bad={heightsOf("bad")}
      line={moments.map((moment) =>
        moment?.p50Us === undefined || high(moment.p50Us) < 2 ? undefined : CHART_HEIGHT - high(moment.p50Us),
      )}
    />
  );
}

/** Splits the time range into 288 chart columns, as many as a day has 5-minute steps. */
function splitIntoChartColumns({ sinceMs, untilMs }: TimeRange): TimeRange[] {
  const widthMs = (untilMs - sinceMs) / STEPS_PER_DAY;
  return Array.from({ length: STEPS_PER_DAY }, (_, i) => ({
    sinceMs: sinceMs + i * widthMs,
    untilMs: sinceMs + (i + 1) * widthMs,
  }));
}

/** Returns the columns of the whole-day view. The last one contains `atMs`. */
function wholeDayColumns(atMs: number): TimeRange[] {
  const untilMs = (Math.floor(atMs / HISTORY_STEP_MS) + 1) * HISTORY_STEP_MS;
  return splitIntoChartColumns({ sinceMs: untilMs - DAY_MS, untilMs });
}

function overlaps(fault: TimeRange, column: TimeRange): boolean {
  return fault.sinceMs <= column.untilMs && fault.untilMs >= column.sinceMs;
}

function historyStepIndex(ms: number, atMs: number): number {
  return STEPS_PER_DAY - 1 + Math.floor(ms / HISTORY_STEP_MS) - Math.floor(atMs / HISTORY_STEP_MS);
}

/**
 * Returns the indexes of the 5-minute history steps that overlap the range. The last of the day's 288 steps contains
 * `atMs`.
 */
function overlappingHistorySteps({ sinceMs, untilMs }: TimeRange, atMs: number): number[] {
  const first = Math.max(0, historyStepIndex(sinceMs, atMs));
  return Array.from({ length: Math.max(0, historyStepIndex(untilMs, atMs) - first + 1) }, (_, i) => first + i);
}

/** Describes the bad periods, such as `bad 06:20 to 06:35 and since 08:40 UTC`. */
function badPeriodsText(isBad: readonly boolean[], columns: readonly TimeRange[]): string {
  const timeOf = (column: number): string => new Date(columns[column]?.sinceMs ?? 0).toISOString().slice(11, 16);
  const spans = isBad.flatMap((bad, column) => {
    if (!bad || isBad[column - 1] === true) return [];
    const end = isBad.indexOf(false, column);
    return [end === -1 ? `since ${timeOf(column)}` : `${timeOf(column)} to ${timeOf(end)}`];
  });
  return spans.length === 0 ? "not bad in this time" : `bad ${spans.slice(-4).join(" and ")} UTC`;
}

interface ChartProps {
  /** This text describes the chart for screen readers and in its tooltip. */
  description: string;
  /** `band`, `degraded` and `bad` give one bar height per column. */
  band?: readonly number[];
  degraded: readonly number[];
  bad: readonly number[];
  /** The median line has one y coordinate per column, measured from the top. */
  line?: readonly (number | undefined)[];
}

function Chart({ description, band = [], degraded, bad, line = [] }: ChartProps) {
  const bars = (heights: readonly number[]): string =>
    heights
      .map((height, i) =>
        height > 0
          ? `M${STEPS_PER_DAY - heights.length + i} ${CHART_HEIGHT}v${(-height).toFixed(1)}h1V${CHART_HEIGHT}z`
          : "",
      )
      .join("");
  return (
    <svg
      viewBox={`0 0 ${STEPS_PER_DAY} ${CHART_HEIGHT}`}
      preserveAspectRatio="none"
      shape-rendering="crispEdges"
      role="img"
      aria-label={description}
    >
      <title>{description}</title>
      <path class="usual" d={bars(band)} />
      <path class="degraded" d={bars(degraded)} />
      <path class="bad" d={bars(bad)} />
      <path
        class="median"
        d={line
          .map((y, i) => (y === undefined ? "" : `M${STEPS_PER_DAY - line.length + i} ${y.toFixed(1)}h1`))
          .join("")}
      />
    </svg>
  );
}
