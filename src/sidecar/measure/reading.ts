/**
 * A reading is a value, or the reason why there is none. A value that could not be read is never reported as 0 or
 * thrown as an error: its field is left out of the record.
 */
import { type Clock, waitAtMost } from "../../runtime/clock.js";
import { type AgentSelf, ConsulError } from "../../agents/consul/api.js";
import { NomadError } from "../../agents/nomad/api.js";
import type { Beacon, NodeState, RecordHeader } from "../../beacon/records/record.js";

export interface Unmeasured {
  value: undefined;
  /** The reason is a fixed code, such as `nomad-unreachable`. */
  reason: string;
  /** The detail is free text for the log. */
  detail?: string;
}

export type Reading<T> = { value: T; reason?: undefined } | Unmeasured;

export function measured<T>(value: T): Reading<T> {
  return { value };
}

export function unmeasured(reason: string, detail?: string): Unmeasured {
  return detail === undefined ? { value: undefined, reason } : { value: undefined, reason, detail };
}

/**
 * Turns a call to Consul or Nomad into a reading, with the reason `consul-CODE` or `nomad-CODE` if it fails. Rejects if
 * the call was aborted or throws any other error.
 */
export async function awaitReading<T>(call: Promise<T>): Promise<Reading<T>> {
  try {
    return measured(await call);
  } catch (error) {
    if (error instanceof ConsulError && error.code !== "aborted")
      return unmeasured(`consul-${error.code}`, error.message);
    if (error instanceof NomadError && error.code !== "aborted")
      return unmeasured(`nomad-${error.code}`, error.message);
    throw error;
  }
}

/** The measured values from which this node's records are built. Unknown values are absent. */
export interface Readings
  extends
    Omit<Beacon, keyof RecordHeader | "declaredReputation">,
    Pick<NodeState, "nomadNodeId" | "nomadDownSinceMs" | "isDrained" | "workloads" | "zone" | "rack" | "coordinate"> {
  /**
   * The number of messages in Serf's queues, which is part of `queueDepth`. It goes into a metric, and is not signed.
   */
  serfQueueDepth?: number;
}

export interface NodeReader {
  /** Takes all readings. `self` is undefined while no Consul agent responds. A failed reading does not reject. */
  read(self: AgentSelf | undefined, signal: AbortSignal): Promise<Readings>;
}

const HOST_READ_TIMEOUT_MS = 2_000;

/**
 * Keeps a stuck read of this host from stopping the node's records. A program or a file in /sys can block inside a
 * driver, where no signal ends it, so no further read starts until the stuck one has returned.
 */
export class HostRead {
  #isRunning = false;

  constructor(private readonly clock: Pick<Clock, "sleep">) {}

  /** Resolves with undefined if `read` times out, and at once if an earlier read is still running. */
  async run<T>(read: () => Promise<T>): Promise<T | undefined> {
    if (this.#isRunning) return undefined;
    this.#isRunning = true;
    const running = read().finally(() => (this.#isRunning = false));
    return waitAtMost(this.clock, HOST_READ_TIMEOUT_MS, running);
  }
}
