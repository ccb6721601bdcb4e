/**
 * Logs each change of state of a dependency once. One that was never down does not come up: that is not logged.
 *
 *   (unknown) ──► up ◄──► down        down: can come back by itself (warn)
 *                  ▲        ▲
 *                  └► refused ◄┘      refused: an operator must act (error); another reason is another state
 */
import type { Clock } from "./clock.js";

export type HealthState = "unknown" | "up" | "down" | "refused";

/** As pino has it. */
export interface HealthLogger {
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
}

export interface HealthLogDeps {
  /** In the log: "consul events". */
  dependency: string;
  logger: HealthLogger;
  clock: Pick<Clock, "monoMs">;
  /** True if another dependency caused the failure and logs it. It is then ignored here. */
  explained?: (error: unknown) => boolean;
  /** What to do about an error. A misconfiguration is logged also if the dependency is down already. */
  advice?: (error: unknown) => { text: string; isMisconfigured: boolean } | undefined;
}

export class HealthLog {
  #state: HealthState = "unknown";
  #reason = "";
  #sinceMs = 0;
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
      logger.info({ dependency, downForMs: Math.round(clock.monoMs() - this.#sinceMs), failures }, "Dependency is up");
  }

  /** After each try: undefined, or why it failed. */
  readonly onResult = (error: unknown): void => (error === undefined ? this.up() : this.down(error));

  /** Errors with `transient: false` (as in ConsulError) are refusals. Errors with the code `aborted` are ignored. */
  down(error: unknown): void {
    const { dependency, logger, clock } = this.deps;
    const { code, permission, message, transient } = factsOf(error);
    if (code === "aborted" || this.deps.explained?.(error) === true) return;
    if (this.#failures === 0) this.#sinceMs = clock.monoMs();
    this.#failures += 1;
    const state = transient ? "down" : "refused";
    const advice = this.deps.advice?.(error);
    const reason = advice?.isMisconfigured === true ? advice.text : transient ? "" : `${code} ${permission}`;
    if (this.#state === state && (reason === "" || reason === this.#reason)) return;
    this.#state = state;
    this.#reason = reason;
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

function factsOf(error: unknown) {
  const { code, fields, transient } = (error ?? {}) as {
    code?: unknown;
    fields?: { permission?: unknown };
    transient?: unknown;
  };
  return {
    code: typeof code === "string" ? code : "",
    permission: typeof fields?.permission === "string" ? fields.permission : "",
    message: error instanceof Error ? error.message : String(error),
    transient: transient !== false,
  };
}
