/** Creates the logger, which writes to stderr. By default it writes text on a terminal and JSON lines elsewhere. */
import { type Logger, pino } from "pino";
import pretty from "pino-pretty";
import { escapeCharacter, UNSAFE_CHARACTERS_EXCEPT_NEWLINE } from "../unsafe-text.js";
import type { CoreSettings } from "../settings/settings.js";

/**
 * Escapes terminal control characters in a JSON log line, because names in it can come from other machines. A JSON
 * parser still reads the same values. The text format parses the line again, so with `isText` the escapes are doubled
 * to stay visible, except those of newlines and tabs.
 */
export function escapeLogLine(json: string, isText: boolean): string {
  const raw = json.replace(UNSAFE_CHARACTERS_EXCEPT_NEWLINE, escapeCharacter);
  return isText
    ? raw.replace(/\\(?:u[0-9a-f]{4}|.)/gi, (escape) => (/^\\[ubfr]/.test(escape) ? `\\${escape}` : escape))
    : raw;
}

export function createLogger({ logLevel, logFormat }: Pick<CoreSettings, "logLevel" | "logFormat">): Logger {
  const isText = logFormat === "text" || (logFormat === "auto" && process.stderr.isTTY);
  const options = {
    level: logLevel,
    base: null,
    timestamp: pino.stdTimeFunctions.isoTime,
    hooks: { streamWrite: (line: string) => escapeLogLine(line, isText) },
    formatters: { level: (label: string) => ({ level: label }) },
  };
  // Writes are synchronous, so that the last lines before an exit are not lost.
  const destination = pino.destination({ fd: 2, sync: true });
  // A write to a closed terminal fails, which must not interrupt the graceful stop.
  if (process.stderr.isTTY) destination.on("error", () => {});
  if (!isText) return pino(options, destination);
  const colorize = process.stderr.isTTY && process.env["NO_COLOR"] === undefined;
  return pino(
    options,
    pretty({
      destination,
      colorize,
      singleLine: true,
      translateTime: "SYS:HH:MM:ss.l",
      ignore: "pid,hostname",
    }),
  );
}
