/** Has the words for a pause of IBRL's moves, which the status line and the commands share. Pure. */
import { formatTimeSpan, HOUR_MS } from "../../../base/text/time-text.js";

export interface PauseStatus {
  untilMs: number;
  /** True if the present placement leader has said that it obeys this pause. */
  isConfirmed: boolean;
}

export function pauseText({ untilMs, isConfirmed }: PauseStatus, nowMs: number): string {
  const end = new Date(untilMs).toISOString();
  const leftMs = untilMs - nowMs;
  const left = formatTimeSpan(leftMs, { isExact: leftMs >= HOUR_MS });
  const until = `until ${end.slice(0, 10)} ${end.slice(11, 19)} UTC (${left} from now)`;
  return isConfirmed
    ? `Moves are paused ${until}. \`hypercore cluster resume\` ends the pause.`
    : `Warning: no placement leader has confirmed the pause ${until}, so allocations may still move. ` +
        "A leader that runs IBRL 0.8 or earlier ignores pauses. `hypercore cluster leader` shows the leader.";
}
