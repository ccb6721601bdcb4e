/**
 * Logs each change in a dependency's health once, however often requests fail. The first success is not logged.
 *
 *   unknown ──► up ◄──────► down
 *                ▲           ▲
 *                └► refused ◄┘
 */
import type { Clock } from "../clock.js";
import { errorMessage } from "../error-message.js";

/**
 * A dependency that is `down` can recover by itself, and is logged as a warning. One that has `refused` a request needs
 * an operator, and is logged as an error, once for each different reason.
 */
export type HealthState = "unknown" | "up" | "down" | "refused";

/** The part of pino's logger that HealthLog needs. */
export interface HealthLogger {
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
}

export interface HealthLogDeps {
  /** Log lines identify the dependency by this name, such as "consul events". */
  dependency: string;
  logger: HealthLogger;
  clock: Pick<Clock, "monoMs">;
  /**
   * Returns true if another dependency caused the failure and has its own HealthLog, which reports it. The failure is
   * then ignored here.
   */
  isLoggedElsewhere?: (error: unknown) => boolean;
  /**
   * Returns advice for the operator about an error. A misconfiguration is logged even if the dependency is already
   * down.
   */
  advice?: (error: unknown) => { text: string; isMisconfigured: boolean } | undefined;
}

export class HealthLog {
  #state: HealthState = "unknown";
  #lastLoggedReason = "";
  #downSinceMs = 0;
  #failures = 0;

  constructor(private readonly deps: HealthLogDeps) {}

  get state(): HealthState {
    return this.#state;
  }

  up(): void {
    const { dependency, logger, clock } = this.deps;
    if (this.#state === "up") return;
    const failures = this.#failures;
    this.#state = "up";
    this.#failures = 0;
    if (failures > 0)
      logger.info(
        { dependency, downForMs: Math.round(clock.monoMs() - this.#downSinceMs), failures },
        "Dependency is up",
      );
  }

  /** Records the result of one attempt: its error, or undefined for a success. */
  readonly onResult = (error: unknown): void => (error === undefined ? this.up() : this.down(error));

  /**
   * Records a failure. An error with `transient: false` (see ConsulError) counts as a refusal. An aborted request is
   * ignored.
   */
  down(error: unknown): void {
    const { dependency, logger, clock } = this.deps;
    const { code, permission, message, transient } = errorDetails(error);
    if (code === "aborted" || this.deps.isLoggedElsewhere?.(error) === true) return;
    if (this.#failures === 0) this.#downSinceMs = clock.monoMs();
    this.#failures += 1;
    const state = transient ? "down" : "refused";
    const advice = this.deps.advice?.(error);
    const reason = advice?.isMisconfigured === true ? advice.text : transient ? "" : `${code} ${permission}`;
    if (this.#state === state && (reason === "" || reason === this.#lastLoggedReason)) return;
    this.#state = state;
    this.#lastLoggedReason = reason;
    const logged = {
      dependency,
      reason: message,
      ...(code && { code }),
      ...(permission && { permission }),
      ...(advice && { advice: advice.text }),
    };
    if (state === "down") logger.warn(logged, "Dependency is down");
    else logger.error(logged, "Dependency refuses us");
  }
}

function errorDetails(error: unknown) {
  const { code, fields, transient } = (error ?? {}) as {
    code?: unknown;
    fields?: { permission?: unknown };
    transient?: unknown;
  };
  return {
    code: typeof code === "string" ? code : "",
    permission: typeof fields?.permission === "string" ? fields.permission : "",
    message: errorMessage(error),
    transient: transient !== false,
  };
}
