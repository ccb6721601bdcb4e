/**
 * Charts the worst links on a common time axis and scale, for the last day, the last hour, or the time around a fault.
 * The line is the median round-trip time, and the band reaches up to the 95th percentile. The chart of a link that
 * loses packets shows its round-trip loss instead.
 */
import { signal } from "@preact/signals";
import { useEffect, useMemo, useRef } from "preact/hooks";
import { isSlow, type LinkIssue } from "../../beacon/diagnosis/link-issue.js";
import { isInterruption } from "../../beacon/diagnosis/summary/faults.js";
import { LINKS_PER_NODE, type ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import { linkIssueText } from "../../beacon/diagnosis/wording.js";
import { percentText } from "../../base/text/figure-text.js";
import { DAY_MS, HOUR_MS, formatDuration, formatUtcTime } from "../../base/text/time-text.js";
import { formatMs } from "../../cli/terminal/format-values.js";
import type { ListedFault } from "../../cli/faults/fault-list.js";
import { changeView, ItemLink, view } from "../address/router.js";
import { SelectedFaultFacts } from "../tabs/faults.js";
import { faults as listedFaults, leadingFault, selectedFault, selection } from "../incidents.js";
import { clusterStatus, Outdated } from "../outdated.js";
import { fetchJson, Resource } from "../requests.js";
import {
  badLinks,
  cluster,
  faultAffectsLink,
  recentlyEndedFaults,
  isOnLink,
  isStale,
  isWithinScope,
  linkBetween,
  unresponsiveHosts,
  nodeNameByIndex,
  observerOf,
  silencedIssueBetween,
  shortName,
  issueBetween,
  verdictKey,
} from "../state.js";
import { compactLatencyText } from "../words.js";
import {
  type ChartTimes,
  columnsOf,
  type FaultPeriod,
  HISTORY_STEP_MS,
  historyStepIndex,
  isLossFault,
  levelsOf,
  lossesOf,
  type LinkHistory,
  momentOf,
  overlaps,
  STEPS_PER_DAY,
  type TimeRange,
  usualUsOf,
} from "./columns.js";

/**
 * The history is polled more often than it gains a 5-minute step, because the values of the current step still change.
 */
const HISTORY_POLL_INTERVAL_MS = 60_000;
/** At most this many links are charted until the user asks for more. */
const MAX_INITIAL_CHARTS = 5;
/** The height is in units of the SVG view box. */
const CHART_HEIGHT = 24;

interface HostPair {
  from: string;
  to: string;
}

const chartTimes = (): ChartTimes => cluster.value ?? { atMs: 0 };

/** The charts show at least this much time before and after a fault. */
const FAULT_MARGIN_MS = 300_000;
const PERIOD_LABELS = { fault: "fault", day: "all", hour: "1 h" } as const;

function faultRange({ sinceMs, untilMs }: ListedFault, atMs: number): TimeRange {
  return { sinceMs: sinceMs ?? atMs, untilMs: untilMs ?? atMs };
}

/** Returns the time range that the charts show, or undefined for the whole day. */
function zoomRange(shown: ListedFault | "day" | "hour" | undefined, atMs: number): TimeRange | undefined {
  if (shown === undefined || shown === "day") return undefined;
  if (shown === "hour") return { sinceMs: atMs - HOUR_MS, untilMs: atMs };
  return rangeAround(faultRange(shown, atMs), atMs);
}

/** The five labels of the axis differ by at least a second. In a short range, they show the seconds. */
const MIN_RANGE_MS = 4_000;
const SHORT_RANGE_MS = 240_000;

/**
 * Returns the time since the first measurement or fault, because minutes would be invisible in a chart of a day. Returns
 * undefined if that is over half a day, or if nothing is known.
 */
export function shortHistoryRange(histories: readonly LinkHistory[], atMs: number): TimeRange | undefined {
  const { ended = [], faults = [] } = cluster.value?.verdict ?? {};
  const firstStep = columnsOf(undefined, atMs).find((_, step) => histories.some((history) => history[step]));
  if (firstStep === undefined) return undefined;
  const measuredSinceMs = Math.max(firstStep.sinceMs, chartTimes().historySinceMs ?? 0);
  const starts = [...ended, ...faults.map(({ finding }) => finding)].map(({ sinceMs = atMs }) => sinceMs);
  const sinceMs = Math.min(atMs - MIN_RANGE_MS, measuredSinceMs, ...starts);
  return atMs - sinceMs > DAY_MS / 2 ? undefined : { sinceMs, untilMs: atMs };
}

export function rangeAround({ sinceMs, untilMs }: TimeRange, atMs: number): TimeRange {
  const marginMs = Math.max(FAULT_MARGIN_MS, (untilMs - sinceMs) / 2);
  return { sinceMs: Math.max(atMs - DAY_MS, sinceMs - marginMs), untilMs: Math.min(atMs, untilMs + marginMs) };
}

/**
 * Returns the links that a fault affected. A host that has left has no current links, but this sidecar may still have
 * their history.
 */
function affectedLinks({ scope, nodes, sides }: ListedFault): HostPair[] {
  const { links = [], nodes: hosts = [] } = cluster.value ?? {};
  const [first = "", second = ""] = nodes;
  if (scope === "link") return [{ from: first, to: second }];
  const all = links.map(({ a, b }) => ({ from: nodeNameByIndex(a), to: nodeNameByIndex(b) }));
  if (scope !== "host")
    return all.filter(({ from, to }) => (sides ?? []).every((side) => side.nodes.some((n) => n === from || n === to)));
  const linked = all.flatMap(({ from, to }) => (from === first ? [to] : to === first ? [from] : []));
  // The observer has the longest history, but in a large cluster it may not probe the host.
  const observer = observerOf(first);
  const peers = new Set([
    ...(linked.length === 0 || linked.includes(observer) ? [observer] : []),
    ...linked,
    ...(hosts.length > LINKS_PER_NODE + 1 ? [] : hosts.map(({ name }) => name)),
  ]);
  return [...peers].filter((from) => from !== first).map((from) => ({ from, to: first }));
}

/** Polls the last day's history of the given links while the component is mounted. A history is empty until it is read. */
export function useLinkHistories(pairs: readonly HostPair[]) {
  // Only the shown links are held in memory, because a page can stay open for months.
  const histories = useMemo(() => new Resource<Record<string, LinkHistory>>(), []);
  const queryOf = ({ from, to }: HostPair): string => new URLSearchParams({ a: from, b: to }).toString();
  const queries = pairs.map(queryOf);
  const readOne = async (query: string) =>
    [query, (await fetchJson<{ moments: LinkHistory }>(`/page/day?${query}`)).moments] as const;
  const read = async () => Object.fromEntries(await Promise.all(queries.map(readOne)));
  // With each new step, all values move by one place.
  const step = Math.floor(chartTimes().atMs / HISTORY_STEP_MS);
  useEffect(() => histories.poll(read, HISTORY_POLL_INTERVAL_MS), [queries.join(), step]);
  const byQuery = histories.data.value;
  return { historyOf: (pair: HostPair): LinkHistory => byQuery?.[queryOf(pair)] ?? [], status: histories.status.value };
}

/**
 * Returns the faulty links, worst first. If there are none, it returns the silenced or recently faulty ones and then
 * the slowest. The order stays fixed until the verdict or the set of nodes changes.
 */
function useWorstLinks(): { pairs: HostPair[]; isBad: boolean } {
  const kept = useRef<{ key: string; pairs: HostPair[] }>({ key: "", pairs: [] });
  const { links = [], nodes = [], verdict } = cluster.value ?? {};
  const bad = badLinks.value.map(({ from, to }) => ({ from: from.name, to: to.name }));
  const key = [verdictKey.value, links.length, verdict?.silencedLinks.length, ...nodes.map(({ name }) => name)].join();
  if (kept.current.key !== key) {
    const others = (): HostPair[] =>
      links
        .map(({ a, b, rtt }) => {
          const [from, to] = [nodeNameByIndex(a), nodeNameByIndex(b)];
          return {
            from,
            to,
            us: rtt?.p50Us ?? 0,
            was: Number(quietFaultKind({ from, to }) !== undefined),
          };
        })
        .sort((x, y) => y.was - x.was || y.us - x.us)
        .slice(0, MAX_INITIAL_CHARTS - 2);
    kept.current = { key, pairs: bad.length > 0 ? bad : others() };
  }
  return { pairs: kept.current.pairs, isBad: bad.length > 0 };
}

/** Returns the kind of the link's fault if that is silenced or has just ended. */
function quietFaultKind({ from, to }: HostPair): string | undefined {
  const ended = recentlyEndedFaults.value.find((past) => faultAffectsLink(past, from, to));
  return (silencedIssueBetween(from, to) ?? ended?.finding)?.kind;
}

const showsAllCharts = signal(false);
const timeText = (ms: number, hasSeconds = false): string => formatUtcTime(ms, ms).slice(0, hasSeconds ? 8 : 5);

function chartsTitle(
  period: ListedFault | "day" | "hour" | undefined,
  zoom: TimeRange | undefined,
  atMs: number,
): string {
  const item = selection.value;
  if (item?.type === "incident") return `Incident ${item.id}`;
  const sinceMs = item?.sinceMs ?? (typeof period === "object" ? faultRange(period, atMs).sinceMs : undefined);
  if (sinceMs !== undefined) return `Around ${timeText(sinceMs)}`;
  return period === "hour" ? "Last hour" : recentRangeText(zoom);
}

/** Names a range that ends now. Undefined stands for the whole day. */
export function recentRangeText(zoom: TimeRange | undefined): string {
  return `Last ${zoom === undefined ? "24 hours" : formatDuration(zoom.untilMs - zoom.sinceMs)}`;
}

export function HistoryCharts() {
  const { atMs = 0, verdict, isViewer, historySinceMs = 0 } = cluster.value ?? {};
  const worst = useWorstLinks();
  const [isSelected, fault] = [selection.value !== undefined, selectedFault.value];
  const period = fault ?? view.value.period ?? leadingFault.value;
  const hasCharts = !isSelected || (fault !== undefined && faultRange(fault, atMs).untilMs > atMs - DAY_MS);
  const [pairs, isBad] = fault === undefined ? [worst.pairs, worst.isBad] : [affectedLinks(fault), false];
  const rows = (cluster.value?.nodes.length ?? 0) > 8 ? MAX_INITIAL_CHARTS : MAX_INITIAL_CHARTS - 2;
  const shown = pairs.slice(0, !hasCharts ? 0 : showsAllCharts.value && isBad ? 50 : rows);
  const { historyOf: dayOf, status } = useLinkHistories(shown);
  const zoom = zoomRange(period, atMs) ?? shortHistoryRange(shown.map(dayOf), atMs);
  const charts = shown.map((pair) => {
    const kind = fault?.kind ?? issueBetween(pair.from, pair.to)?.kind ?? quietFaultKind(pair);
    return { ...pair, moments: dayOf(pair), showsLoss: kind === "loss", zoom };
  });
  const scale = chartScaleOf(charts);
  const { sinceMs, untilMs } = zoom ?? { sinceMs: atMs - DAY_MS, untilMs: atMs };
  return (
    <section class="days" aria-labelledby="days" hidden={view.value.item !== undefined && !isSelected}>
      <div class="head">
        <h2 id="days" tabIndex={-1}>
          {chartsTitle(period, zoom, atMs)}
        </h2>
        {hasCharts && <span class="unit">UTC, {scaleText(scale)}</span>}
        <PeriodChoice />
      </div>
      {isSelected && <Outdated what="the cluster" status={clusterStatus.value} />}
      {isSelected && <SelectedFaultFacts />}
      {!isStale.value && <Outdated what="the charts" status={status} />}
      {hasCharts && (
        <>
          <p class="axis">
            {[0, 1, 2, 3, 4].map((quarters) => {
              const ms = sinceMs + (quarters * (untilMs - sinceMs)) / 4;
              const isNow = ms === atMs && !isStale.value;
              return <span key={quarters}>{isNow ? "now" : timeText(ms, untilMs - sinceMs < SHORT_RANGE_MS)}</span>;
            })}
          </p>
          <ul class="charts">
            <li>
              <strong>Whole cluster</strong>
              <span class={isBad ? (verdict?.isBad === true ? "bad" : "degraded") : ""}>
                {!isSelected && clusterChartCaption(verdict)}
              </span>
              <ClusterChart zoom={zoom} />
            </li>
            {charts.map((chart) => (
              <li key={`${chart.from} ${chart.to}`}>
                {/* The present values would be read as those of a fault that has ended. */}
                <LinkCaption from={chart.from} to={chart.to} hasValues={typeof fault?.untilMs !== "number"} />
                <LinkChart {...chart} scale={scale} />
              </li>
            ))}
          </ul>
          {scale.lossRatio !== undefined && (
            <p class="limits">Earlier loss is drawn as an average over five minutes.</p>
          )}
          {isViewer && historySinceMs > atMs - DAY_MS && (
            <p class="none">
              The charts of links begin at the start of <code>hypercore ui</code>.
            </p>
          )}
        </>
      )}
      {!hasCharts && fault !== undefined && <p class="none">The charts reach back only 24 hours.</p>}
      {!isSelected && isBad && pairs.length > rows && (
        <button onClick={() => (showsAllCharts.value = !showsAllCharts.value)}>
          {showsAllCharts.value ? "fewer" : `${pairs.length - rows} more`}
        </button>
      )}
    </section>
  );
}

function PeriodChoice() {
  const hasFault = leadingFault.value !== undefined;
  const automatic = hasFault ? "fault" : "day";
  const chosen = view.value.period ?? automatic;
  // Without a fault, the day is the default, so the charts still open on the next fault.
  const choose = (name: typeof chosen): void =>
    changeView({ item: undefined, period: name === automatic || name === "fault" ? undefined : name });
  return (
    <div class="choice" role="radiogroup" aria-label="Time">
      {(["fault", "day", "hour"] as const).slice(hasFault ? 0 : 1).map((name) => (
        <label key={name}>
          <input
            type="radio"
            name="period"
            checked={selection.value === undefined && chosen === name}
            onChange={() => choose(name)}
          />
          <span>{PERIOD_LABELS[name]}</span>
        </label>
      ))}
    </div>
  );
}

function LinkCaption({ from, to, hasValues }: HostPair & { hasValues: boolean }) {
  const bad = hasValues ? issueBetween(from, to) : undefined;
  const issue = hasValues ? (bad ?? silencedIssueBetween(from, to)) : undefined;
  const rtt = hasValues ? linkBetween(from, to)?.rtt : undefined;
  const value = issue !== undefined ? linkIssueText(issue) : rtt && compactLatencyText(rtt.p50Us);
  return (
    <>
      <ItemLink item={{ type: "link", from, to }}>
        {issue?.oneWayLossRatio === undefined
          ? [from, to].sort().map(shortName).join(" ↔ ")
          : `${shortName(issue.from.name)} → ${shortName(issue.to.name)}`}
      </ItemLink>
      <span class={bad?.level ?? ""} title={value}>
        {value && selection.value !== undefined && !isStale.value ? `Now: ${value}` : value}
      </span>
    </>
  );
}

function clusterChartCaption(verdict: ClusterHealth | undefined): string {
  if (verdict === undefined || isStale.value) return "old values";
  const { hosts, allLinks, bad, degraded, state, waiting } = verdict;
  if (unresponsiveHosts.value.size > 0)
    return `${unresponsiveHosts.value.size} of ${hosts.toLocaleString("en")} nodes missing`;
  if (bad.length > 0) return `${bad.length} of ${allLinks.toLocaleString("en")} links bad`;
  if (degraded.length > 0) return `${degraded.length} of ${allLinks.toLocaleString("en")} links degraded`;
  const silenced = verdict.silenced.length;
  if (silenced > 0) return `${silenced} ${silenced === 1 ? "fault" : "faults"} silenced`;
  return state === "consul-silent" ? "old values" : waiting > 0 ? "measuring" : "all good";
}

interface LinkChartData extends HostPair {
  moments: LinkHistory;
  showsLoss: boolean;
  zoom?: TimeRange | undefined;
}

/** The tops of the charts' scales. A field is undefined if no chart has that scale. */
interface ChartScale {
  isLoading: boolean;
  us: number | undefined;
  lossRatio: number | undefined;
}

/** The scales reach the highest 95th percentile and the highest loss, but at least 1 ms and 1 %. */
export function chartScaleOf(charts: readonly LinkChartData[]): ChartScale {
  const { atMs = 0 } = cluster.value ?? {};
  const lossy = charts.filter(({ showsLoss }) => showsLoss);
  const times = charts.flatMap(({ moments, showsLoss, zoom }) =>
    showsLoss ? [] : columnsOf(zoom, atMs).map((column) => momentOf(moments, column, chartTimes())?.p95Us ?? 0),
  );
  const losses = lossy.flatMap((chart) => lossByColumn(chart, atMs));
  return {
    isLoading: charts.some(({ moments }) => moments.length === 0),
    us: lossy.length > 0 && lossy.length === charts.length ? undefined : Math.max(1_000, ...times),
    lossRatio: lossy.length === 0 ? undefined : Math.max(0.01, ...losses),
  };
}

export function scaleText({ isLoading, us, lossRatio }: ChartScale): string {
  if (isLoading) return "loading …";
  return `0 to ${[us && compactLatencyText(us), lossRatio && `${percentText(lossRatio)} loss`].filter(Boolean).join(" or ")}`;
}

/** Returns the periods of the last day in which the link had a fault, including a current one. */
function linkFaultPeriods(from: string, to: string): FaultPeriod[] {
  const { verdict, atMs = 0 } = cluster.value ?? {};
  const issue = issueBetween(from, to);
  const present = issue ?? silencedIssueBetween(from, to);
  const sinceMs = present && startOf(present);
  const level: FaultPeriod["level"] = issue?.level ?? "silenced";
  return [
    ...(verdict?.ended ?? [])
      .filter((past) => faultAffectsLink(past, from, to) && !isInterruption(past))
      .map((past) => ({
        ...past,
        level: past.finding.level,
        kind: past.finding.kind,
        isCertain: isOnLink(past.finding.worst, from, to),
      })),
    ...(present === undefined || sinceMs === undefined
      ? []
      : [{ level, kind: present.kind, sinceMs, untilMs: atMs, isCertain: true }]),
  ];
}

/** Returns when the listed fault began to which the link's issue belongs. Its links can notice it at other times. */
export function startOf({ kind, from, to, sinceMs }: LinkIssue): number | undefined {
  const fault = listedFaults.value.find(
    (one) => one.untilMs === null && one.kind === kind && isWithinScope(one, from.name, to.name),
  );
  // A fault that has returned was not there all the time.
  return (fault?.occurrences === 1 ? fault.sinceMs : undefined) ?? sinceMs;
}

/**
 * Returns the round-trip loss of each column, which is an average over five minutes. A fault that lasts has its present
 * loss in the newest step, because an average would make it look smaller.
 */
function lossByColumn({ from, to, moments, zoom }: LinkChartData, atMs: number): number[] {
  const issue = issueBetween(from, to) ?? silencedIssueBetween(from, to);
  const columns = columnsOf(zoom, atMs);
  const losses = lossesOf(columns, moments, linkFaultPeriods(from, to), chartTimes());
  if (issue?.kind !== "loss") return losses;
  const present = { sinceMs: startOf(issue) ?? atMs, untilMs: atMs };
  const isPresent = (column: TimeRange) =>
    historyStepIndex(column.sinceMs, atMs) === STEPS_PER_DAY - 1 && overlaps(present, column);
  return columns.map((column, i) => (isPresent(column) ? issue.lossRatio : (losses[i] ?? 0)));
}

/** Charts how many links were faulty at each time, according to the fault records that the links' hosts signed. */
function ClusterChart({ zoom }: { zoom: TimeRange | undefined }) {
  const { atMs = 0, verdict } = cluster.value ?? {};
  const { hosts = 0, ended = [] } = verdict ?? {};
  const faults = [
    // The whole-day view omits brief interruptions, because a few seconds would look like five minutes.
    ...ended.filter((one) => zoom !== undefined || !isInterruption(one)).map((one) => ({ ...one.finding, ...one })),
    ...badLinks.value.map((issue) => ({
      level: issue.level,
      links: unresponsiveHosts.value.has(issue.to.name) ? Math.min(hosts - 1, LINKS_PER_NODE) : 1,
      sinceMs: startOf(issue) ?? atMs,
      untilMs: atMs,
    })),
    ...(verdict?.silenced ?? []).map(({ links, sinceMs = atMs }) => ({
      level: "silenced",
      links: Math.max(1, links),
      sinceMs,
      untilMs: atMs,
    })),
  ];
  const columns = columnsOf(zoom, atMs);
  const countsOf = (level: FaultPeriod["level"]): number[] =>
    columns.map((column) =>
      faults.reduce((sum, fault) => sum + (fault.level === level && overlaps(fault, column) ? fault.links : 0), 0),
    );
  const [bad, degraded, silenced] = [countsOf("bad"), countsOf("degraded"), countsOf("silenced")];
  const most = Math.max(1, ...bad, ...degraded, ...silenced);
  const heights = (counts: readonly number[]): number[] => counts.map((count) => (count / most) * 0.8 * CHART_HEIGHT);
  return (
    <Chart
      description={badPeriodsText(
        bad.map((count) => count > 0),
        columns,
      )}
      band={heights(silenced)}
      degraded={heights(degraded)}
      bad={heights(bad)}
    />
  );
}

/** A fault keeps a bar of this height where its values are unknown or small. */
const MIN_FAULT_BAR_HEIGHT = 2;

export function LinkChart({ scale, ...chart }: LinkChartData & { scale: ChartScale }) {
  const { from, to, moments: ofDay, showsLoss, zoom } = chart;
  if (ofDay.length === 0) return <Chart description="Loading …" degraded={[]} bad={[]} />;
  const { atMs = 0 } = cluster.value ?? {};
  const usualUs = usualUsOf(ofDay);
  const high = (value: number, top = scale.us ?? 1): number => (CHART_HEIGHT - 1) * Math.min(1, value / top);
  const columns = columnsOf(zoom, atMs);
  const moments = columns.map((column) => momentOf(ofDay, column, chartTimes()));
  const faults = linkFaultPeriods(from, to).filter((fault) => !showsLoss || isLossFault(fault));
  const levels = levelsOf(columns, ofDay, faults, chartTimes());
  const losses = lossByColumn(chart, atMs);
  const heights = moments.map((moment, i) => {
    const isFaulty = levels[i] !== undefined;
    if (showsLoss) return Math.max(isFaulty ? MIN_FAULT_BAR_HEIGHT : 0, high(losses[i] ?? 0, scale.lossRatio));
    // A fault that is not slowness does not show in round-trip times, so its bar gets the full height.
    if (isFaulty && !isSlow(moment?.p50Us ?? 0, usualUs ?? 0)) return CHART_HEIGHT;
    return moment === null ? 0 : Math.max(1, high(moment.p95Us ?? 0));
  });
  const heightsOf = (...shown: (typeof levels)[number][]): number[] =>
    heights.map((height, i) => (shown.includes(levels[i]) ? height : 0));
  const usual =
    usualUs === undefined
      ? "Not measured yet"
      : `Usually ${formatMs(usualUs / 1_000)}, at most ${percentText(Math.max(...losses))} loss`;
  const isBad = levels.map((level) => level === "bad");
  return (
    <Chart
      description={`${usual}; ${badPeriodsText(isBad, columns)}`}
      band={heightsOf(undefined, "silenced")}
      degraded={heightsOf("degraded")}
      bad={heightsOf("bad")}
      line={moments.map((moment) =>
        showsLoss || moment?.p50Us === undefined || high(moment.p50Us) < 2
          ? undefined
          : CHART_HEIGHT - high(moment.p50Us),
      )}
    />
  );
}

/** Describes the bad periods, such as `bad 06:20 to 06:35 and since 08:40 UTC`. */
function badPeriodsText(isBad: readonly boolean[], columns: readonly TimeRange[]): string {
  const timeOf = (column: number): string => new Date(columns[column]?.sinceMs ?? 0).toISOString().slice(11, 16);
  const spans = isBad.flatMap((bad, column) => {
    if (!bad || isBad[column - 1] === true) return [];
    const end = isBad.indexOf(false, column);
    return [end === -1 ? `since ${timeOf(column)}` : `${timeOf(column)} to ${timeOf(end)}`];
  });
  return spans.length === 0 ? "never bad in this period" : `bad ${spans.slice(-4).join(" and ")} UTC`;
}

interface ChartProps {
  /** The text that describes the chart for screen readers and in its tooltip. */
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
