/** What the commands that run until they are stopped share: a flag for each setting, and how they start and stop. */
import { type Command, Flags } from "@oclif/core";
import type { Logger } from "pino";
import { messageWithSource } from "../../agents/setting-text.js";
import { childController } from "../../runtime/child-signal.js";
import { systemClock } from "../../runtime/clock.js";
import { every } from "../../runtime/loops.js";
import type { SettingSpec, CoreSettings } from "../../runtime/settings.js";
import { inProgram } from "./program-name.js";

export const ENDING_SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
/** Errors whose message says what is wrong and what to do: no stack is shown. */
const NAMED = new Set(["SettingsError", "StateError", "BindError", "LoopError"]);

/** One for each, except secrets. */
export function settingFlags(settings: readonly SettingSpec[]) {
  const shown = settings.filter(({ secret }) => secret !== true);
  return Object.fromEntries(shown.map((spec) => [spec.name, flagOf(spec)]));
}

/** Settings have their own defaults, behind environment and file. */
function flagOf(spec: SettingSpec) {
  const summary = `${spec.help} [env: ${spec.env}${spec.default === undefined || spec.default === "" ? "" : `, default: ${spec.default}`}]`;
  if (spec.kind === "boolean") return Flags.boolean({ summary, helpGroup: spec.group, allowNo: true });
  const helpValue = spec.choices?.join("|") ?? (spec.kind === "duration" ? "TIME" : "VALUE");
  const options = { summary, helpGroup: spec.group, helpValue };
  return spec.kind === "list" ? Flags.string({ ...options, multiple: true }) : Flags.string(options);
}

/** Runs a server until it is stopped. `name` is for its log. */
export async function runDaemon<S extends CoreSettings>(
  command: Command,
  name: string,
  settingsOf: () => S,
  run: (settings: S, logger: Logger, signal: AbortSignal) => Promise<void>,
): Promise<void> {
  let logger: Logger | undefined;
  let settings: S | undefined;
  try {
    settings = settingsOf();
    const { createLogger } = await import("../../runtime/log.js");
    logger = createLogger(settings);
    await untilStopped(logger, run.bind(null, settings, logger));
  } catch (error) {
    if (!(error instanceof Error) || !NAMED.has(error.name)) throw error;
    const reason = messageWithSource(error, settings?.places);
    if (error.name !== "LoopError") logger?.error({ reason }, `the ${name} does not start`); // a LoopError is in the log
    command.error(inProgram(reason, command.config), { exit: error.name === "SettingsError" ? 2 : 1 });
  }
}

/** The first SIGTERM or Ctrl-C stops in order, the second at once. */
async function untilStopped(logger: Logger, run: (signal: AbortSignal) => Promise<void>): Promise<void> {
  const stop = new AbortController();
  const onSignal = (name: NodeJS.Signals) => {
    if (stop.signal.aborted) process.exit(name === "SIGINT" ? 130 : 143);
    logger.info({ signal: name }, "stopping; a second signal stops at once");
    stop.abort();
  };
  process.on("SIGTERM", onSignal);
  process.on("SIGINT", onSignal);
  try {
    await run(stop.signal);
  } finally {
    process.off("SIGTERM", onSignal);
    process.off("SIGINT", onSignal);
  }
}

/**
 * For commands that print until Ctrl-C. They also end if the reader of their output does (`--watch | head`). A second
 * Ctrl-C ends them at once.
 */
export async function untilEnded<T>(run: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const ending = new AbortController();
  const end = (): void => ending.abort();
  for (const name of ENDING_SIGNALS) process.once(name, end);
  process.stdout.once("error", end);
  try {
    return await run(ending.signal);
  } finally {
    for (const name of ENDING_SIGNALS) process.off(name, end);
    process.stdout.off("error", end);
  }
}

/**
 * `--watch`: read, show, wait, until the signal aborts. The first read must succeed. Later failures are shown, and the
 * read is repeated.
 */
export interface Watch<T> {
  intervalMs: number;
  read: (signal: AbortSignal) => Promise<T>;
  /** True ends the watch. */
  show: (snapshot: T) => boolean;
  failed: (error: unknown) => void;
  /** Resolves after the time, or at once when the signal aborts. Injected by tests. */
  wait?: (ms: number, signal: AbortSignal) => Promise<void>;
}

/** Resolves when the signal aborts or `show` returns true. Rejects if the first read does. */
export async function watch<T>(
  { intervalMs, read, show, failed, wait = systemClock.sleep }: Watch<T>,
  signal: AbortSignal,
): Promise<void> {
  const ending = childController(signal);
  let succeeded = false;
  const turn = async (): Promise<void> => {
    const snapshot = await read(ending.signal);
    succeeded = true;
    if (signal.aborted || show(snapshot)) ending.abort();
  };
  const ended = (error: unknown): void => {
    if (error === undefined) return;
    if (!succeeded) throw error;
    failed(error);
  };
  await every({ sleep: wait }, intervalMs, turn, { onResult: ended })(ending.signal);
}
