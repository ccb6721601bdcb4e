/** Chooses the time range of the charts: the month, the day, the hour, or the time around a fault. */
import { DAY_MS, HOUR_MS, formatDuration, formatUtcTime } from "../../base/text/time-text.js";
import { changeView, view } from "../address/router.js";
import { selection } from "../incidents.js";
import { cluster } from "../state.js";
import type { TimeRange } from "./steps.js";

/** The charts show at least this much time before and after a fault. */
const FAULT_MARGIN_MS = 300_000;
const MIN_RANGE_MS = 5_000;
/** The zones' history and the incidents reach back this far, and the links only a day. */
export const MONTH_MS = 30 * DAY_MS;
const PERIOD_LABELS = { fault: "fault", month: "30 d", day: "day", hour: "1 h" } as const;

/**
 * Returns the range that the user has chosen, and its title. A selected `fault` decides, and any other does while no
 * period is chosen. `drawn` has the steps and faults of the charts, so that a history of minutes fills their width.
 */
export function chosenRange(
  fault: TimeRange | undefined,
  drawn: readonly TimeRange[],
): { range: TimeRange; title: string } {
  const { atMs = 0 } = cluster.value ?? {};
  const { period } = view.value;
  if (fault !== undefined && (period === undefined || selection.value !== undefined)) {
    const marginMs = Math.max(FAULT_MARGIN_MS, (fault.untilMs - fault.sinceMs) / 2);
    const sinceMs = Math.max(atMs - (fault.untilMs > atMs - DAY_MS ? DAY_MS : Infinity), fault.sinceMs - marginMs);
    const range = { sinceMs, untilMs: Math.min(atMs, fault.untilMs + marginMs) };
    return { range, title: `Around ${formatUtcTime(fault.sinceMs, fault.sinceMs).slice(0, 5)}` };
  }
  const last = (ms: number, text: string) => ({ range: { sinceMs: atMs - ms, untilMs: atMs }, title: `Last ${text}` });
  if (period === "hour") return last(HOUR_MS, "hour");
  if (period === "month") return last(MONTH_MS, "30 days");
  const knownMs = drawn.reduce((ms, { sinceMs }) => Math.max(ms, atMs - sinceMs), MIN_RANGE_MS);
  return drawn.length === 0 || knownMs > DAY_MS / 2 ? last(DAY_MS, "24 hours") : last(knownMs, formatDuration(knownMs));
}

/** Choosing a period closes a selected fault, but leaves a link's panel open. */
export function PeriodChoice({ hasFault }: { hasFault: boolean }) {
  const automatic = hasFault ? "fault" : "day";
  const chosen = view.value.period ?? automatic;
  // Without a fault, the day is the default, so the charts still open on the next fault.
  const choose = (name: typeof chosen): void =>
    changeView({
      ...(selection.value && { item: undefined }),
      period: name === automatic || name === "fault" ? undefined : name,
    });
  return (
    <div class="choice period" role="radiogroup" aria-label="Time">
      {(["fault", "month", "day", "hour"] as const).slice(hasFault ? 0 : 1).map((name) => (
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
