/**
 * Configures a Nomad client to stop a workload by itself when it loses contact with the servers. Workloads that must
 * never run twice rely on this. The behaviour depends on Nomad's version:
 *
 *   1.0 to 1.9     The client knows the group's `stop_after_client_disconnect`.
 *   from 1.8       The client knows the group's `disconnect { stop_on_client_after }`.
 *   before 1.10.2  The client checks every 5 s. If two workloads are due at the same check, it never stops either
 *                  (hashicorp/nomad#25946). So each workload on such a client gets a different stop timeout.
 *   from 1.10.2    The client first waits for shorter timeouts of other workloads, and then restarts this one's.
 *                  In total that takes less than twice this workload's timeout.
 *
 * Nomad ignores a setting that it does not know without an error, and the old and the new allocation would both run.
 * Two timeouts can still be equal: if an operator starts a second allocation of a job, if a client reconnects in the
 * second in which it is marked as lost, or if it remembers an allocation that the servers have forgotten after an hour.
 * The last case cannot be detected.
 */
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { NomadCallOptions, NomadJobs, NomadNode } from "../../../agents/nomad/api.js";
import type { JsonObject } from "./job-template.js";

export const NS_PER_MS = 1_000_000;
/** A Nomad client before 1.10.2 checks at this interval which allocations it must stop. */
const CLIENT_CHECK_INTERVAL_MS = 5_000;
/**
 * The timeouts after which a disconnected Nomad client stops its workloads differ by at least this much. That exceeds
 * the client's check interval, so no two are due at the same check.
 */
const MIN_TIMEOUT_SPACING_MS = 6_000;

/** Describes how a Nomad client stops a workload by itself after it has lost contact with the servers. */
export interface StopOnDisconnect {
  /** The job tells a disconnected Nomad client to stop the workload after this time. */
  afterMs: number;
  /** The client begins to stop the workload at most this long after it has lost contact. */
  withinMs: number;
  /** The fields that set the timeout in the job's task group. */
  clause: JsonObject;
}

/**
 * Chooses after how long, at least `minMs`, this Nomad client must stop a new workload if it is disconnected. Returns a
 * string with the reason if the client could not be relied on to stop the workload. If the client needs distinct timeouts,
 * `chooseMs` picks one. Rejects with NomadError, or like `chooseMs`.
 */
export async function planStopOnDisconnect(
  nomad: Pick<NomadJobs, "serverVersions" | "stopsOnClient">,
  { id, attributes }: Pick<NomadNode, "id" | "attributes">,
  minMs: number,
  options: NomadCallOptions,
  chooseMs: (minMs: number, takenMs: readonly number[]) => number | Promise<number> = uniqueStopTimeoutMs,
): Promise<StopOnDisconnect | string> {
  const servers = await nomad.serverVersions(options);
  const version = attributes.get("nomad.version") ?? "";
  const others = hasSimultaneousStopFix(version)
    ? { timesMs: [] }
    : await undefinedOnError("too-large", nomad.stopsOnClient(id, options));
  if (others === undefined)
    return "its Nomad client has too many allocations to read, so IBRL cannot tell when the workload would stop if the node is cut off";
  const { timesMs } = others;
  const afterMs = hasSimultaneousStopFix(version) ? minMs : await chooseMs(minMs, timesMs);
  const clause = servers.length === 0 ? undefined : stopTimeoutFields([version, ...servers], afterMs);
  if (clause !== undefined)
    return { afterMs, withinMs: maxStopDelayMs(version, afterMs, [...timesMs, afterMs]), clause };
  return (
    "nothing would stop the workload there if the node is cut off: " +
    `its Nomad client is ${version || "of an unknown version"}, ` +
    `the servers are ${servers.join(", ") || "of an unknown version"}. Use --allow-overlap, or one version of Nomad`
  );
}

/**
 * Returns the task group fields that make a disconnected client stop the workload after `afterMs`. Returns undefined if
 * no such fields work in all these Nomad versions.
 */
export function stopTimeoutFields(versions: readonly string[], afterMs: number): JsonObject | undefined {
  if (versions.length === 0 || !versions.every((version) => isVersionAtLeast(version, "1.0.0"))) return undefined;
  if (versions.every((version) => isVersionAtLeast(version, "1.8.0")))
    return { Disconnect: { StopOnClientAfter: afterMs * NS_PER_MS, Replace: false } };
  return versions.some((version) => isVersionAtLeast(version, "1.10.0"))
    ? undefined
    : { StopAfterClientDisconnect: afterMs * NS_PER_MS };
}

/**
 * Returns the shortest timeout for stopping on disconnect that is at least `minMs` and not too close to one in
 * `takenMs`. That list has the timeouts of all allocations on the Nomad client, including those that have ended.
 */
export function uniqueStopTimeoutMs(minMs: number, takenMs: readonly number[]): number {
  return takenMs
    .toSorted((a, b) => a - b)
    .reduce(
      (atMs, otherMs) => (Math.abs(otherMs - atMs) < MIN_TIMEOUT_SPACING_MS ? otherMs + MIN_TIMEOUT_SPACING_MS : atMs),
      minMs,
    );
}

/**
 * Returns the longest time that a disconnected Nomad client needs before it begins to stop an allocation, or Infinity
 * if it might never do so. `takenMs` has the timeouts of all its allocations, including this one.
 */
export function maxStopDelayMs(version: string, stopMs: number, takenMs: readonly number[]): number {
  if (hasSimultaneousStopFix(version)) return takenMs.some((otherMs) => otherMs < stopMs) ? 2 * stopMs : stopMs;
  const due = takenMs.filter((otherMs) => otherMs < stopMs + MIN_TIMEOUT_SPACING_MS).toSorted((a, b) => a - b);
  return due.some((otherMs, i) => otherMs - (due[i - 1] ?? -Infinity) < MIN_TIMEOUT_SPACING_MS)
    ? Infinity
    : stopMs + CLIENT_CHECK_INTERVAL_MS;
}

/**
 * Returns true if a disconnected client of this Nomad version can stop several allocations whose timeouts expire
 * together (hashicorp/nomad#25946). The Enterprise releases of 1.8 and 1.9 have the fix too.
 */
export function hasSimultaneousStopFix(version: string): boolean {
  const fixed = [
    ["1.8.", "1.8.14"],
    ["1.9.", "1.9.10"],
  ].find(([line]) => version.startsWith(line ?? ""))?.[1];
  return isVersionAtLeast(version, fixed ?? "1.10.2");
}

/** Compares the three numbers of a version, and ignores a suffix such as `+ent`. */
function isVersionAtLeast(version: string, minVersion: string): boolean {
  const [numbers] = /^\d+\.\d+\.\d+/.exec(version) ?? [];
  return numbers !== undefined && numbers.localeCompare(minVersion, "en", { numeric: true }) >= 0;
}
