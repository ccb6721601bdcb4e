/** Records what happens in a run, for a person who replays its seed. */
import type { VirtualTime } from "../virtual-time.js";

export class Timeline {
  readonly lines: string[] = [];
  lastEventAtMs = 0;

  constructor(private readonly time: VirtualTime) {}

  /** Returns the time since the run began, which all models use. */
  get nowMs(): number {
    return this.time.monoMs();
  }

  add(source: string, text: string): void {
    this.lastEventAtMs = this.nowMs;
    this.lines.push(`${timeText(this.nowMs)}  ${source.padEnd(12)}  ${text}`);
  }
}

export function timeText(ms: number): string {
  return new Date(ms).toISOString().slice(11, 19);
}
