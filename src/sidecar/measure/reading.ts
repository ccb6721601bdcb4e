/**
 * A value, or the reason why there is none. A value that could not be read is neither 0 nor an error: its field is left
 * out, and the reason is logged at debug.
 */
import { type AgentSelf, ConsulError } from "../../agents/consul/api.js";
import { NomadError } from "../../agents/nomad/api.js";
import type { Beacon, NodeState, RecordHeader } from "../../beacon/records/record.js";

export interface Unmeasured {
  value: undefined;
  /** A constant word to match and count by, such as `nomad-unreachable`. */
  reason: string;
  /** Details for people. */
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
 * The value of a call to Consul or Nomad, or `consul-CODE` or `nomad-CODE`. Rejects if the call was aborted, and with
 * errors of other kinds.
 */
export async function readingOf<T>(call: Promise<T>): Promise<Reading<T>> {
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

/** The values of this node that its records are made of. Unknown is absent. */
export interface Readings
  extends
    Omit<Beacon, keyof RecordHeader | "declaredReputation">,
    Pick<NodeState, "nomadNodeId" | "workloads" | "zone" | "rack" | "coordinate"> {
  /** The Serf part of the queue depth. Only for its metric, not signed. */
  serfQueueDepth?: number;
}

export interface NodeReader {
  /** `self` is absent while no Consul agent answers. Never rejects: unknown values are absent. */
  read(self: AgentSelf | undefined, signal: AbortSignal): Promise<Readings>;
}
