/** Sets one deadline for all the requests to Nomad and Consul that a single API call makes. */
import { childController } from "../../runtime/child-signal.js";

/** A deadline limits one API call. It is passed as the options of each request to Nomad and Consul. */
export interface Deadline {
  /** The signal aborts at the deadline, or earlier if the caller cancels. */
  signal: AbortSignal;
  /** Requests to Nomad use the caller's token instead of the sidecar's if it is set. */
  token?: string | undefined;
  remainingMs: () => number;
}

/** Runs `act` with a deadline at `endMs` on the clock `nowMs`. If `act` fails, it throws the result of `mapError`. */
export async function withDeadline<T>(
  signal: AbortSignal | undefined,
  endMs: number,
  nowMs: () => number,
  act: (deadline: Deadline) => Promise<T>,
  mapError: (error: unknown, isPastDeadline: boolean) => unknown,
): Promise<T> {
  const remainingMs = () => Math.max(0, endMs - nowMs());
  const timeout = childController(signal, remainingMs());
  try {
    return await act({ signal: timeout.signal, remainingMs });
  } catch (error) {
    throw mapError(error, timeout.signal.aborted && signal?.aborted !== true);
  } finally {
    timeout.abort();
  }
}
