/** Turns events about other nodes' records and keys into metrics and log lines. */
import type { RotationResult } from "../../beacon/trust/pins.js";
import type { Carrier, Registry } from "../../beacon/trust/registry.js";
import type { Rejection, RejectReason } from "../../beacon/records/rejection.js";
import type { Runtime } from "../../runtime/runtime.js";
import type { RecordIntakeObserver } from "./records/record-intake.js";
import type { ConsulHealth } from "../self/consul-health.js";
import type { Logger } from "pino";
import type { Clock } from "../../runtime/clock.js";

/**
 * These rejections are logged as warnings, because an operator must act. Other rejections are normal in a cluster where
 * any node can publish.
 */
const ALARMING_REASONS: ReadonlySet<RejectReason> = new Set([
  "pin-conflict",
  "id-collision",
  "equivocation",
  "readable-mismatch",
  "wrong-node",
]);

export class WatchTelemetry {
  /** The conflicting key rotations that have been logged, so that each is logged once. */
  readonly #loggedRotationConflicts = new Set<string>();
  readonly #refusals: RateLimitedWarnings;

  constructor(
    private readonly runtime: Runtime,
    private readonly consulHealth: Pick<ConsulHealth, "reportRead">,
  ) {
    this.#refusals = new RateLimitedWarnings(runtime);
  }

  /** Logs the rate-limited warnings that are due. */
  flush(): void {
    this.#refusals.flush();
  }

  swept({ expired, forgotten }: ReturnType<Registry["sweep"]>): void {
    const { metrics, logger } = this.runtime;
    metrics.registryExpired.inc(expired.length);
    metrics.registryForgotten.inc(forgotten.length);
    if (expired.length > 0) logger.debug({ nodes: expired }, "records expired");
    if (forgotten.length > 0) logger.debug({ nodes: forgotten }, "removed nodes that Consul no longer lists");
  }

  readonly watcher = {
    /** `error` is undefined if the read succeeded. */
    catalogRead: (error: unknown): void => this.consulHealth.reportRead("catalog", error),
    pinsRead: (error: unknown): void => this.consulHealth.reportRead("pins", error),
    /** Logs the pins that moved to a new key, and the keys that were rotated twice. */
    followed: ({ moved, forks }: RotationResult): void => {
      const { metrics, logger } = this.runtime;
      for (const { node, publicKey, formerKeys } of moved) {
        metrics.rotationsFollowed.inc();
        logger.info({ node, from: formerKeys?.at(-1), to: publicKey }, "a node rotated its key: the new one is pinned");
      }
      for (const [{ node, oldKey, newKey }, other] of forks) {
        if (this.#loggedRotationConflicts.has(`${newKey} ${other.newKey}`)) continue;
        this.#loggedRotationConflicts.add(`${newKey} ${other.newKey}`);
        logger.error(
          { node, key: oldKey, to: [newKey, other.newKey] },
          "a node's key was rotated to two different keys: neither is pinned",
        );
      }
    },
  };

  readonly intake: RecordIntakeObserver = {
    accepted: (carrier, node, change) => {
      this.runtime.metrics.recordAccepted(carrier);
      if (change === "new") this.runtime.logger.debug({ node, carrier }, "first verified record of a node");
    },
    rejected: (carrier, node, rejection) => this.rejected(carrier, node, rejection),
  };

  rejected(carrier: Carrier, node: string | undefined, { reason, detail }: Rejection): void {
    this.runtime.metrics.recordRejected(reason, carrier);
    const fields = { carrier, node, reason, detail };
    if (ALARMING_REASONS.has(reason))
      this.#refusals.warn(`${carrier} ${reason} ${node ?? ""}`, fields, "record rejected");
    else this.runtime.logger.debug(fields, "record rejected");
  }
}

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

/**
 * Rate-limits warnings about rejected messages. The first warning of a kind is logged at once. Repeats are logged at
 * most once a minute, with their count.
 */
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
