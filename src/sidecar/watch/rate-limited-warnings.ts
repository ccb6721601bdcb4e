/**
 * Rate-limits warnings about rejected messages. The first warning of a kind is logged at once. Repeats are logged at
 * most once a minute, with their count.
 */
import type { Logger } from "pino";
import type { Clock } from "../../runtime/clock.js";

const LOG_INTERVAL_MS = 60_000;
/** Kinds of warnings beyond this number share a single entry, which bounds the memory. */
const MAX_WARNING_KINDS = 1_000;

interface SuppressedWarnings {
  loggedAtMs: number;
  /** `count` is the number of warnings that were suppressed since the last log line, and `last` is the newest one. */
  count: number;
  last: { fields: object; message: string };
}

export interface RateLimitedWarningsDeps {
  logger: Pick<Logger, "warn">;
  clock: Pick<Clock, "monoMs">;
}

export class RateLimitedWarnings {
  readonly #suppressedByKind = new Map<string, SuppressedWarnings>();

  constructor(private readonly deps: RateLimitedWarningsDeps) {}

  warn(kind: string, fields: object, message: string): void {
    const name = this.#suppressedByKind.has(kind) || this.#suppressedByKind.size < MAX_WARNING_KINDS ? kind : "";
    const known = this.#suppressedByKind.get(name);
    if (known === undefined) {
      this.#suppressedByKind.set(name, { loggedAtMs: this.deps.clock.monoMs(), count: 0, last: { fields, message } });
      this.deps.logger.warn(fields, message);
    } else {
      known.count += 1;
      known.last = { fields, message };
    }
  }

  /** Logs the suppressed warnings that are due, and forgets the kinds that have stopped. Call it periodically. */
  flush(): void {
    const nowMs = this.deps.clock.monoMs();
    for (const [name, kind] of this.#suppressedByKind) {
      if (nowMs - kind.loggedAtMs < LOG_INTERVAL_MS) continue;
      if (kind.count === 0) {
        this.#suppressedByKind.delete(name);
        continue;
      }
      this.deps.logger.warn(
        { ...kind.last.fields, count: kind.count, seconds: Math.round((nowMs - kind.loggedAtMs) / 1_000) },
        kind.last.message,
      );
      kind.loggedAtMs = nowMs;
      kind.count = 0;
    }
  }
}
