/** Provides loggers that print nothing. */
import { type Logger, pino } from "pino";

export const silentLogger: Logger = pino({ level: "silent" });

/** Returns a logger that appends to `lines` what `toLine` makes of each call, at every level. */
export function recordingLogger<Line>(
  toLine: (fields: Record<string, unknown>, message: string, level: string) => Line,
) {
  const lines: Line[] = [];
  const at = (level: string) => (fields: Record<string, unknown>, message: string) =>
    void lines.push(toLine(fields, message, level));
  const logger = { debug: at("debug"), info: at("info"), warn: at("warn"), error: at("error") } as unknown as Logger;
  return { logger, lines };
}
