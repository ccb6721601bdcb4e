/**
 * How a Nomad client that has lost its servers stops a workload by itself, if no second copy may run. By version of
 * Nomad:
 *
 *   1.0 to 1.9     it knows the group's `stop_after_client_disconnect`
 *   from 1.8       it knows the group's `disconnect { stop_on_client_after }`
 *                  A version ignores a setting that it does not know, without an error. Then both copies would run.
 *   before 1.10.2  it checks every 5 s. If two workloads are due at the same check, it stops neither, then or later
 *                  (hashicorp/nomad#25946). So on such a client each one has a time of its own.
 *   from 1.10.2    it first waits for the shorter times of others, then it begins ours again. That takes less than twice our time.
 */
import { unless } from "../../../agents/agent-error.js";
import type { NomadCallOptions, NomadJobs, NomadNode } from "../../../agents/nomad/api.js";
import type { JsonObject } from "./job-template.js";

const NS_PER_MS = 1_000_000;
const CHECK_MS = 5_000;
/** Longer than CHECK_MS, so that no two are due at the same check. */
const APART_MS = 6_000;

export interface CopyStop {
  afterMs: number;
  /** When the client begins to stop it, at the latest. */
  withinMs: number;
  clause: JsonObject;
}

/**
 * How this client will stop its copy, `leastMs` or more after it lost the servers. A text: why it would not. Rejects
 * with NomadError.
 */
export async function copyStopOn(
  nomad: Pick<NomadJobs, "serverVersions" | "stopsOnClient">,
  { id, attributes }: Pick<NomadNode, "id" | "attributes">,
  leastMs: number,
  options: NomadCallOptions,
): Promise<CopyStop | string> {
  const servers = await nomad.serverVersions(options);
  const version = attributes.get("nomad.version") ?? "";
  const others = endsAll(version) ? { timesMs: [] } : await unless("too-large", nomad.stopsOnClient(id, options));
  if (others === undefined)
    return "its Nomad client has too many allocations to know when it would stop the workload if the node is cut off";
  const { timesMs } = others;
  const afterMs = endsAll(version) ? leastMs : ownStopMs(leastMs, timesMs);
  const clause = servers.length === 0 ? undefined : stopClause([version, ...servers], afterMs);
  if (clause !== undefined)
    return { afterMs, withinMs: stopsWithinMs(version, afterMs, [...timesMs, afterMs]), clause };
  return `nothing would stop the workload there if the node is cut off: its Nomad client is ${version || "of an unknown version"}, the servers are ${servers.join(", ") || "of an unknown version"}. Use --allow-overlap, or one version of Nomad`;
}

/** The setting that all these versions know; undefined if there is none. */
export function stopClause(versions: readonly string[], afterMs: number): JsonObject | undefined {
  if (versions.length === 0 || !versions.every((version) => isAtLeast(version, "1.0.0"))) return undefined;
  if (versions.every((version) => isAtLeast(version, "1.8.0")))
    return { Disconnect: { StopOnClientAfter: afterMs * NS_PER_MS, Replace: false } };
  return versions.some((version) => isAtLeast(version, "1.10.0"))
    ? undefined
    : { StopAfterClientDisconnect: afterMs * NS_PER_MS };
}

/**
 * The shortest time from `leastMs` on at which the client has nothing else to stop. `givenMs`: the times of all
 * allocations that it was given, including those that have ended.
 */
export function ownStopMs(leastMs: number, givenMs: readonly number[]): number {
  return givenMs
    .toSorted((a, b) => a - b)
    .reduce((atMs, otherMs) => (Math.abs(otherMs - atMs) < APART_MS ? otherMs + APART_MS : atMs), leastMs);
}

/**
 * When a client without servers begins to stop its copy, at the latest. Infinity: maybe never. `givenMs` includes the
 * copy's own time.
 */
export function stopsWithinMs(version: string, stopMs: number, givenMs: readonly number[]): number {
  if (endsAll(version)) return givenMs.some((otherMs) => otherMs < stopMs) ? 2 * stopMs : stopMs;
  const due = givenMs.filter((otherMs) => otherMs < stopMs + APART_MS).toSorted((a, b) => a - b);
  return due.some((otherMs, i) => otherMs - (due[i - 1] ?? -Infinity) < APART_MS) ? Infinity : stopMs + CHECK_MS;
}

/**
 * Whether the client also stops workloads that are due together. The Enterprise releases of 1.8 and 1.9 were fixed too.
 */
export function endsAll(version: string): boolean {
  const fixed = [
    ["1.8.", "1.8.14"],
    ["1.9.", "1.9.10"],
  ].find(([line]) => version.startsWith(line ?? ""))?.[1];
  return isAtLeast(version, fixed ?? "1.10.2");
}

/** Without what follows the three numbers, such as `+ent`. */
function isAtLeast(version: string, least: string): boolean {
  const [numbers] = /^\d+\.\d+\.\d+/.exec(version) ?? [];
  return numbers !== undefined && numbers.localeCompare(least, "en", { numeric: true }) >= 0;
}
