/** The logger: text on a terminal, otherwise JSON lines. Writes to stderr. */
import { type Logger, pino } from "pino";
import pretty from "pino-pretty";
import { escaped, UNSAFE_BUT_NEWLINE } from "./unsafe-text.js";
import type { CoreSettings } from "./settings.js";

/**
 * Escapes characters that could control a terminal, because names can come from other machines. Parsers read the same
 * value. For text, which is made from the parsed value, escapes stay (`\\u001b`), except for newlines and tabs.
 */
export function safeLine(json: string, text: boolean): string {
  const raw = json.replace(UNSAFE_BUT_NEWLINE, escaped);
  return text
    ? raw.replace(/\\(?:u[0-9a-f]{4}|.)/gi, (escape) => (/^\\[ubfr]/.test(escape) ? `\\${escape}` : escape))
    : raw;
}

export function createLogger({ logLevel, logFormat }: Pick<CoreSettings, "logLevel" | "logFormat">): Logger {
  const text = logFormat === "text" || (logFormat === "auto" && process.stderr.isTTY);
  const options = {
    level: logLevel,
    base: null,
    timestamp: pino.stdTimeFunctions.isoTime,
    hooks: { streamWrite: (line: string) => safeLine(line, text) },
    formatters: { level: (label: string) => ({ level: label }) },
  };
  // Synchronous, so that the last lines before an exit are not lost.
  if (!text) return pino(options, pino.destination({ fd: 2, sync: true }));
  const colorize = process.stderr.isTTY && process.env["NO_COLOR"] === undefined;
  return pino(
    options,
    pretty({
      destination: 2,
      sync: true,
      colorize,
      singleLine: true,
      translateTime: "SYS:HH:MM:ss.l",
      ignore: "pid,hostname",
    }),
  );
}
