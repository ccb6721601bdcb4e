/**
 * Helps the commands that run until they are stopped: it makes flags from settings, handles signals, and runs
 * `--watch`.
 */
import { closeSync } from "node:fs";
import { hostname } from "node:os";
import { isatty } from "node:tty";
import { type Command, Flags } from "@oclif/core";
import type { Logger } from "pino";
import { messageWithSource } from "../../base/node/setting-text.js";
import { childController } from "../../runtime/child-signal.js";
import { systemClock } from "../../runtime/clock.js";
import { every } from "../../runtime/loops.js";
import { readConfigFile, type SettingSources } from "../../runtime/settings/setting-values.js";
import type { CoreSettings, RawSettings, SettingSpec } from "../../runtime/settings/settings.js";
import { withoutSecrets } from "./flags/secrets.js";
import { withProgramName } from "./program-name.js";

export const SHUTDOWN_SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
/** These errors are shown without a stack trace, because their message says what is wrong and what to do. */
const EXPECTED_ERRORS = new Set(["SettingsError", "StateError", "BindError", "LoopError"]);

/** Returns a flag for each setting. Secrets get none, because other users can read a command line. */
export function settingFlags(settings: readonly SettingSpec[]) {
  const shown = settings.filter(({ secret }) => secret !== true);
  return Object.fromEntries(shown.map((spec) => [spec.name, flagFromSetting(spec)]));
}

export const configFlag = Flags.string({
  summary: "JSON file with settings. Its keys are the flag names without the leading dashes.",
  env: "IBRL_CONFIG",
  helpValue: "FILE",
  helpGroup: "Node",
});

/** Collects a command's parsed flags, the environment and the file of --config. Throws SettingsError. */
export function settingSources(flags: object): SettingSources {
  const { config: path, json: _, ...given } = flags as RawSettings & { config?: string };
  return {
    flags: given,
    env: process.env,
    hostname: hostname(),
    isRoot: process.geteuid?.() === 0,
    ...(path === undefined ? {} : { file: { path, content: readConfigFile(path, "--config") } }),
  };
}

/** The flag has no oclif default, because that would override the environment and the settings file. */
function flagFromSetting(spec: SettingSpec) {
  const summary = `${spec.help} [env: ${spec.env}${spec.default === undefined || spec.default === "" ? "" : `, default: ${spec.default}`}]`;
  if (spec.kind === "boolean") return Flags.boolean({ summary, helpGroup: spec.group, allowNo: true });
  const helpValue = spec.choices?.join("|") ?? (spec.kind === "duration" ? "TIME" : "VALUE");
  const options = { summary, helpGroup: spec.group, helpValue };
  return spec.kind === "list" ? Flags.string({ ...options, multiple: true }) : Flags.string(options);
}

/** Runs a server until it is stopped. Log messages call the server `name`. */
export async function runDaemon<S extends CoreSettings>(
  command: Command,
  { name, version }: { name: string; version: string | undefined },
  settingsOf: () => S,
  run: (settings: S, logger: Logger, signal: AbortSignal) => Promise<void>,
): Promise<void> {
  let logger: Logger | undefined;
  let settings: S | undefined;
  try {
    settings = settingsOf();
    const { createLogger } = await import("../../runtime/telemetry/log.js");
    logger = createLogger(settings);
    await runUntilStopped(logger, run.bind(null, settings, logger));
  } catch (error) {
    if (!(error instanceof Error) || !EXPECTED_ERRORS.has(error.name)) throw error;
    const reason = withoutSecrets(messageWithSource(error, settings?.places), command.argv);
    // The code that threw a LoopError (a failed background loop) has already logged it.
    if (error.name !== "LoopError") logger?.error({ reason, version }, `the ${name} does not start`);
    command.error(withProgramName(reason, command.config), { exit: error.name === "SettingsError" ? 2 : 1 });
  }
}

/**
 * The first SIGTERM or Ctrl-C starts a graceful shutdown, and the second exits at once. On a terminal, SIGHUP means that
 * the terminal has closed. Elsewhere it asks for a reload, which tokens and certificates do not need.
 */
async function runUntilStopped(logger: Logger, run: (signal: AbortSignal) => Promise<void>): Promise<void> {
  const stop = new AbortController();
  const onSignal = (name: NodeJS.Signals) => {
    if (stop.signal.aborted) process.exit(name === "SIGINT" ? 130 : 143);
    logger.info({ signal: name }, "stopping; a second signal stops at once");
    stop.abort();
  };
  // A closed terminal is no terminal any more, so this cannot wait for the signal.
  const terminals = [0, 1, 2].filter((descriptor) => isatty(descriptor));
  // At its exit, Node.js restores the settings of each terminal that it still has open, and aborts if one has gone.
  const releaseTerminals = () => {
    for (const descriptor of terminals) if (!isatty(descriptor)) closeSync(descriptor);
  };
  const onHangup = (name: NodeJS.Signals) => {
    if (terminals.length === 0)
      return logger.info(
        { signal: name },
        "ignoring the signal; token and certificate files are reloaded automatically",
      );
    // Both the kernel and the shell can report the same hangup.
    if (stop.signal.aborted) return;
    process.once("exit", releaseTerminals);
    onSignal(name);
  };
  process.on("SIGHUP", onHangup);
  process.on("SIGTERM", onSignal);
  process.on("SIGINT", onSignal);
  try {
    await run(stop.signal);
  } finally {
    process.off("SIGHUP", onHangup);
    process.off("SIGTERM", onSignal);
    process.off("SIGINT", onSignal);
  }
}

/**
 * Runs a command that prints until Ctrl-C. The signal also aborts if the reader of stdout exits, as in `--watch |
 * head`. A second Ctrl-C ends the process at once.
 */
export async function runUntilInterrupted<T>(run: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const ending = new AbortController();
  const end = (): void => ending.abort();
  for (const name of SHUTDOWN_SIGNALS) process.once(name, end);
  process.stdout.once("error", end);
  try {
    return await run(ending.signal);
  } finally {
    for (const name of SHUTDOWN_SIGNALS) process.off(name, end);
    process.stdout.off("error", end);
  }
}

/**
 * Configures the loop of `--watch`, which reads, shows and waits until the signal aborts. The first read must succeed.
 * Later errors go to `failed`, and the read is retried.
 */
export interface WatchOptions<T> {
  intervalMs: number;
  read: (signal: AbortSignal) => Promise<T>;
  /** Shows one result, and returns true to end the watch. */
  show: (snapshot: T) => boolean | undefined;
  failed: (error: unknown) => void;
  /** Tests replace this sleep. It must resolve at once when the signal aborts. */
  wait?: (ms: number, signal: AbortSignal) => Promise<void>;
}

/** Resolves when the signal aborts or `show` returns true. Rejects if the first read fails. */
export async function watch<T>(
  { intervalMs, read, show, failed, wait = systemClock.sleep }: WatchOptions<T>,
  signal: AbortSignal,
): Promise<void> {
  const ending = childController(signal);
  let succeeded = false;
  const readAndShow = async (): Promise<void> => {
    const snapshot = await read(ending.signal);
    succeeded = true;
    if (signal.aborted || show(snapshot)) ending.abort();
  };
  const onResult = (error: unknown): void => {
    if (error === undefined) return;
    if (!succeeded) throw error;
    failed(error);
  };
  await every({ sleep: wait }, intervalMs, readAndShow, { onResult })(ending.signal);
}
