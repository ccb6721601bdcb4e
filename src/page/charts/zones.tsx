/** Charts the stored history of one pair of zones. By default that is the pair that stands out in the charts' period. */
import { useEffect, useMemo } from "preact/hooks";
import { DAY_MS, HOUR_MS } from "../../base/text/time-text.js";
import { someNames } from "../../base/text/figure-text.js";
import type { ZonePair } from "../../beacon/quality/zones/zone-links.js";
import type { ServedZoneChart } from "../../features/zone-history/chart.js";
import { changeView, view } from "../address/router.js";
import { Outdated } from "../outdated.js";
import { fetchJson, type ReadStatus, Resource } from "../requests.js";
import { cluster, isStale } from "../state.js";
import { Chart } from "./chart.js";
import { MONTH_MS } from "./range.js";
import type { ChartStep, TimeRange } from "./steps.js";

const POLL_INTERVAL_MS = 30_000;
/** The period of a request is rounded to this, so that it does not change with each tick of the clock. */
const ROUNDING_MS = 300_000;
const PERIOD_LENGTHS_MS = { hour: HOUR_MS, day: DAY_MS, month: MONTH_MS };

const NO_HISTORY: ServedZoneChart = { pairs: [], steps: [], invalidDates: [] };

interface ZoneHistory {
  /** Undefined until it is read, and while nothing is stored. */
  chart: ServedZoneChart | undefined;
  steps: readonly ChartStep[];
  status: ReadStatus;
}

/** Polls the history while the component is mounted. `fault` is the time of the fault that the charts show, if any. */
export function useZoneHistory(fault: TimeRange | undefined): ZoneHistory {
  const resource = useMemo(() => new Resource(NO_HISTORY), []);
  const { atMs = 0 } = cluster.value ?? {};
  const { period = "day", zones } = view.value;
  const { sinceMs, untilMs } = fault ?? { sinceMs: atMs - PERIOD_LENGTHS_MS[period], untilMs: atMs };
  const query = new URLSearchParams({
    since: String(Math.max(0, Math.floor(sinceMs / ROUNDING_MS)) * ROUNDING_MS),
    until: String(Math.ceil(untilMs / ROUNDING_MS) * ROUNDING_MS),
    ...(zones && { zone: zones[0], peer: zones[1] }),
  }).toString();
  useEffect(() => resource.poll(() => fetchJson(`/page/zones?${query}`), POLL_INTERVAL_MS), [query]);
  const { value: chart = NO_HISTORY } = resource.data;
  const steps = useMemo(() => chart.steps.map(chartStepOf), [chart]);
  const isEmpty = chart.pair === undefined && chart.invalidDates.length === 0;
  const status = chart.problem === undefined ? resource.status.value : { problem: chart.problem };
  return { chart: isEmpty ? undefined : chart, steps, status };
}

function chartStepOf({ latencyUs, lossRatio, ...range }: ServedZoneChart["steps"][number]): ChartStep {
  return {
    ...range,
    latencyUs: latencyUs?.median,
    highLatencyUs: latencyUs?.worst,
    lossRatio: lossRatio?.median ?? 0,
    highLossRatio: lossRatio?.worst,
  };
}

/** Renders an item of the list of charts. */
export function ZoneChart({ chart, steps, status, range }: ZoneHistory & { range: TimeRange }) {
  if (chart === undefined) return null;
  const { pairs, pair, invalidDates } = chart;
  const hasZones = pairs.some(({ zone }) => zone !== undefined);
  const name = pair === undefined ? "Zones" : hasZones ? pairText(pair) : "All links";
  const choose = ({ zone = "", peerZone = "" }: Partial<ZonePair> = {}) => changeView({ zones: [zone, peerZone] });
  return (
    <li class="zone-history">
      {pairs.length > 1 ? (
        <select aria-label="Zones" onChange={({ currentTarget }) => choose(pairs[currentTarget.selectedIndex])}>
          {pairs.map(pairText).map((text) => (
            <option key={text} selected={text === name}>
              {text}
            </option>
          ))}
        </select>
      ) : (
        <strong>{name}</strong>
      )}
      <span>median and worst link</span>
      <Chart name={`History of ${name}`} highName="worst" {...{ range, steps }} />
      {/* The page reports an outage of Consul, or of its server, above the charts. */}
      {!isStale.value && cluster.value?.silent.length === 0 && <Outdated what="the zones' history" status={status} />}
      {invalidDates.length > 0 && (
        <p class="note">The history of {someNames(invalidDates)} is not shown, because it fails verification.</p>
      )}
    </li>
  );
}

function pairText({ zone = "no zone", peerZone = "no zone" }: ZonePair): string {
  return zone === peerZone ? `within ${zone}` : `${zone} ↔ ${peerZone}`;
}
