/** Redirects or silences the log of grpc-js, which goes to the console by default. Both apply to the whole process. */
import { logVerbosity, setLogger, setLogVerbosity } from "@grpc/grpc-js";
import type { Logger } from "pino";

export function sendGrpcLogTo(logger: Logger): void {
  const write = (...parts: unknown[]) => logger.debug({ grpc: parts.map(String).join(" ") }, "grpc-js says");
  setLogger({ error: write, info: write, debug: write });
  // The lines are logged at debug level, because the caller gets every failure as an error too.
  setLogVerbosity(logVerbosity.ERROR);
}

/** Commands call this because they print every failure themselves. */
export function silenceGrpcLog(): void {
  setLogVerbosity(logVerbosity.NONE);
}
