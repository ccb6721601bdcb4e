/**
 * Draws measurements over time: a lane for the latency, one for the loss, and a band for the faults. The lanes show
 * only what was measured, and are hatched elsewhere. The pointer, a finger or the arrow keys choose a time, whose values
 * all charts then give.
 */
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { formatDatedUtcTime } from "../../base/text/time-text.js";
import { cluster, isStale } from "../state.js";
import {
  type ChartStep,
  contains,
  type FaultPeriod,
  faultPeriodText,
  heightOn,
  latencyScaleOf,
  lossScaleOf,
  nextStopMs,
  overlaps,
  placeIn,
  type Scale,
  stepText,
  summaryText,
  ticksOf,
  type TimeRange,
} from "./steps.js";

const pointedMs = signal<number | undefined>(undefined);

/** The mildest comes first. */
const LEVELS = ["silenced", "degraded", "bad"] as const;
/** The size of a lane's view box. */
const [WIDTH, HEIGHT] = [1_000, 100];
/** A label this near to the right end would run into "now". */
const LAST_LABEL_PLACE = 0.84;

/** Stands above the charts that share the range. */
export function TimeAxis({ range }: { range: TimeRange }) {
  const endsNow = range.untilMs === cluster.value?.atMs && !isStale.value;
  const ticks = ticksOf(range).filter(({ atMs }) => placeIn(range, atMs) < (endsNow ? LAST_LABEL_PLACE : 0.93));
  return (
    <p class="axis">
      <span>UTC</span>
      <span class="ticks">
        {ticks.map(({ atMs, label }) => (
          <time key={atMs} style={{ left: `${100 * placeIn(range, atMs)}%` }}>
            {label}
          </time>
        ))}
        {endsNow && <time class="now">now</time>}
      </span>
    </p>
  );
}

interface ChartProps {
  /** The chart's name for screen readers. */
  name: string;
  range: TimeRange;
  /** Undefined while the steps are being read. */
  steps: readonly ChartStep[] | undefined;
  /** The readout's word for the steps' high values, such as `p95` or `worst`. */
  highName: string;
  faults?: readonly FaultPeriod[];
}

export function Chart({ name, range, steps: all, highName, faults = [] }: ChartProps) {
  const { atMs: nowMs = 0 } = cluster.value ?? {};
  const steps = all?.filter((step) => overlaps(step, range)) ?? [];
  const textAt = (atMs: number): string => {
    const step = steps.find((one) => contains(one, atMs));
    const values = step ? stepText(step, highName, nowMs) : `${formatDatedUtcTime(atMs, nowMs)}: no data`;
    const fault = faults.find((one) => contains(one, atMs));
    return fault === undefined ? values : `${values}, ${fault.text ?? faultPeriodText(fault, nowMs)}`;
  };
  const [latency, loss] = [latencyScaleOf(steps), lossScaleOf(steps)];
  const msText = (us: number): string => `${Number((us / 1_000).toPrecision(1))} ms`;
  return (
    <Frame
      {...{ name, range, faults, steps }}
      summary={all === undefined ? "Loading …" : summaryText(steps, range)}
      textAt={all && textAt}
      labels={
        <>
          <span class="latency">
            <span>{latency ? msText(latency.top) : "latency"}</span>
            {latency && <span>{latency.bottom === 0 ? "0" : `${latency.bottom / 1_000} (log)`}</span>}
          </span>
          <span class="loss">loss {loss && `0–${Math.round(100 * loss.top)}%`}</span>
        </>
      }
    >
      <Lane
        kind="latency"
        {...{ range, steps }}
        scale={latency}
        valuesOf={(one) => [one.latencyUs, one.highLatencyUs]}
      />
      <Lane kind="loss" {...{ range, steps }} scale={loss} valuesOf={(one) => [one.lossRatio, one.highLossRatio]} />
    </Frame>
  );
}

/** Draws only the band of faults. */
export function FaultChart({ name, range, faults }: Pick<Required<ChartProps>, "name" | "range" | "faults">) {
  const { atMs: nowMs = 0 } = cluster.value ?? {};
  const textAt = (atMs: number): string => {
    const texts = faults
      .filter((one) => contains(one, atMs))
      .sort((a, b) => LEVELS.indexOf(b.level) - LEVELS.indexOf(a.level))
      .map((one) => one.text ?? faultPeriodText(one, nowMs));
    const more = texts.length > 1 ? ` (${texts.length - 1} more)` : "";
    return `${formatDatedUtcTime(atMs, nowMs)}: ${texts[0] ?? "no fault is recorded"}${more}`;
  };
  const summary = faults.some((one) => overlaps(one, range)) ? "" : "No fault is recorded in this period.";
  return <Frame {...{ name, range, faults, summary, textAt }} steps={[]} />;
}

interface FrameProps extends Pick<Required<ChartProps>, "name" | "range" | "faults"> {
  steps: readonly TimeRange[];
  /** The readout while no time is chosen. */
  summary: string;
  textAt: ((atMs: number) => string) | undefined;
  labels?: ComponentChildren;
  children?: ComponentChildren;
}

/** Adds the band of faults, the pointer and the readout to the lanes. Moving the pointer draws no lane again. */
function Frame({ name, range, faults: all, steps, summary, textAt, labels, children }: FrameProps) {
  const { atMs: nowMs = 0 } = cluster.value ?? {};
  const faults = all.filter((one) => overlaps(one, range));
  const atMs = pointedMs.value !== undefined && contains(range, pointedMs.value) ? pointedMs.value : undefined;
  const readout = (atMs !== undefined && textAt?.(atMs)) || summary;
  const point = ({ clientX, currentTarget }: PointerEvent & { currentTarget: HTMLElement }): void => {
    const { left, width } = currentTarget.getBoundingClientRect();
    const ms = range.sinceMs + ((clientX - left) / width) * (range.untilMs - range.sinceMs);
    pointedMs.value = Math.min(range.untilMs - 1, Math.max(range.sinceMs, ms));
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    const direction = { ArrowLeft: -1, ArrowRight: 1, Home: -Infinity, End: Infinity }[event.key];
    // With Alt, the arrows are the browser's Back and Forward.
    if (direction === undefined || event.altKey) return;
    event.preventDefault();
    const fromMs = atMs ?? (event.key === "Home" ? range.sinceMs : undefined);
    pointedMs.value = nextStopMs(range, steps.length > 0 ? steps : faults, fromMs, direction);
  };
  const periods = faults.slice(0, 4).map((one) => faultPeriodText(one, nowMs));
  return (
    <div class="chart">
      <div class="scales" aria-hidden="true">
        {labels}
        <span>faults</span>
      </div>
      <div
        class="plot"
        role="slider"
        tabIndex={0}
        aria-label={[name, ...periods].join(", ")}
        aria-valuemin={range.sinceMs}
        aria-valuemax={range.untilMs}
        aria-valuenow={Math.round(atMs ?? range.untilMs)}
        aria-valuetext={readout}
        onPointerDown={point}
        onPointerMove={point}
        // A finger leaves the screen to read the values.
        onPointerLeave={({ pointerType }) => pointerType === "touch" || (pointedMs.value = undefined)}
        onBlur={({ relatedTarget }) =>
          (relatedTarget instanceof Element && relatedTarget.matches(".plot")) || (pointedMs.value = undefined)
        }
        onKeyDown={onKeyDown}
      >
        {children}
        <svg class="fault-band" viewBox={`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none">
          {LEVELS.map((level) => (
            <path key={level} class={level} d={barsPath(range, faults, (one) => Number(one.level === level))} />
          ))}
        </svg>
        {atMs !== undefined && <span class="pointer" style={{ left: `${100 * placeIn(range, atMs)}%` }} />}
      </div>
      <p class={atMs === undefined ? "readout quiet" : "readout"}>{readout}</p>
    </div>
  );
}

interface LaneProps {
  kind: "latency" | "loss";
  range: TimeRange;
  steps: readonly ChartStep[];
  scale: Scale | undefined;
  valuesOf: (step: ChartStep) => [value: number | undefined, high: number | undefined];
}

function Lane({ kind, range, steps, scale, valuesOf }: LaneProps) {
  const heightOf = (step: ChartStep, index: 0 | 1): number | undefined => {
    const value = valuesOf(step)[index];
    return value === undefined || scale === undefined ? undefined : heightOn(scale, value);
  };
  const line = steps.map((step, i) => {
    const [height, before] = [heightOf(step, 0), steps[i - 1]];
    if (height === undefined) return "";
    const isJoined = before?.untilMs === step.sinceMs && heightOf(before, 0) !== undefined;
    return `${isJoined ? "V" : `M${xOf(range, step.sinceMs)} `}${yOf(height)}H${xOf(range, step.untilMs)}`;
  });
  return (
    <svg class={`lane ${kind}`} viewBox={`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none">
      <path class="measured" d={barsPath(range, steps, () => 1)} />
      <path class="high" d={barsPath(range, steps, (step) => heightOf(step, 1))} />
      <path class="area" d={barsPath(range, steps, (step) => heightOf(step, 0))} />
      <path class="line" d={line.join("")} />
    </svg>
  );
}

const xOf = (range: TimeRange, atMs: number): string => (WIDTH * placeIn(range, atMs)).toFixed(2);
const yOf = (height: number): string => (HEIGHT * (1 - height)).toFixed(1);

/** Returns an SVG path with a bar for each period that has a height, from 0 to 1. */
function barsPath<Period extends TimeRange>(
  range: TimeRange,
  periods: readonly Period[],
  heightOf: (period: Period) => number | undefined,
): string {
  const bars = periods.map((period) => {
    const [left, right, height] = [xOf(range, period.sinceMs), xOf(range, period.untilMs), heightOf(period)];
    return height ? `M${left} ${HEIGHT}V${yOf(height)}H${right}V${HEIGHT}z` : "";
  });
  return bars.join("");
}
