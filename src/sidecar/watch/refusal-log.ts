/**
 * Limits log lines about messages of others: the first of a kind is logged at once, then at most one per minute with
 * their number. Metrics count all.
 */
import type { Logger } from "pino";
import type { Clock } from "../../runtime/clock.js";

const QUIET_MS = 60_000;
/** How many kinds to distinguish. All others count as one. */
const MAX_KINDS = 1_000;

interface Kind {
  saidAtMs: number;
  /** Since then, and the last of them. */
  count: number;
  last: { fields: object; message: string };
}

export class RefusalLog {
  readonly #kinds = new Map<string, Kind>();

  constructor(private readonly deps: { logger: Pick<Logger, "warn">; clock: Pick<Clock, "monoMs"> }) {}

  say(kind: string, fields: object, message: string): void {
    const name = this.#kinds.has(kind) || this.#kinds.size < MAX_KINDS ? kind : "";
    const known = this.#kinds.get(name);
    if (known === undefined) {
      this.#kinds.set(name, { saidAtMs: this.deps.clock.monoMs(), count: 0, last: { fields, message } });
      this.deps.logger.warn(fields, message);
    } else {
      known.count += 1;
      known.last = { fields, message };
    }
  }

  /** Call it at each measurement. Logs what has gathered, and forgets kinds that have stopped. */
  flush(): void {
    const nowMs = this.deps.clock.monoMs();
    for (const [name, kind] of this.#kinds) {
      if (nowMs - kind.saidAtMs < QUIET_MS) continue;
      if (kind.count === 0) {
        this.#kinds.delete(name);
        continue;
      }
      this.deps.logger.warn(
        { ...kind.last.fields, count: kind.count, seconds: Math.round((nowMs - kind.saidAtMs) / 1_000) },
        kind.last.message,
      );
      kind.saidAtMs = nowMs;
      kind.count = 0;
    }
  }
}
