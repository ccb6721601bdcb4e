/** Reads from Consul KV which process is the placement leader, and pauses or resumes its moves. */
import { type ConsulApi, ConsulError } from "../../../agents/consul/api.js";
import type { PauseStatus } from "../../../beacon/diagnosis/summary/pause-status.js";
import type { LeaderProblem } from "../../../beacon/records/codecs/watchdog-codec.js";
import { CONTROLLER_NODE } from "../../../beacon/records/consul-documents.js";
import { parseLeaderLock, readHeldLock } from "../../../features/placement/leader/leader-lock.js";
import { readLeaderProblem } from "../../../features/placement/leader/leader-problem.js";
import { parseLeaderReport } from "../../../features/placement/leader/leader-report.js";
import { pauseKey, pauseStatusOf, readPauseEnd, storePause } from "../../../features/placement/leader/pause.js";
import type { Clock } from "../../../runtime/clock.js";
import { CommandError } from "../../command/command-error.js";

/** Long enough for a standby to replace a leader that has just died. */
const CONFIRMATION_TIMEOUT_MS = 25_000;
const POLL_INTERVAL_MS = 500;

type Kv = Pick<ConsulApi, "kvGet" | "kvPut" | "kvDelete">;

export interface LeaderStatus {
  leader: { role: "controller" | "placer"; node: string | null; allocationId: string | null } | null;
  /** Null while there is a leader. */
  problem: LeaderProblem | null;
  pause: PauseStatus | null;
}

/** Rejects with ConsulError. */
export async function readLeaderStatus(consul: Kv, datacenter: string, nowMs: number): Promise<LeaderStatus> {
  const lock = await readHeldLock(consul, datacenter);
  const pause = pauseStatusOf(await readPauseEnd(consul, datacenter), lock, nowMs) ?? null;
  if (lock === undefined)
    return { leader: null, problem: (await readLeaderProblem(consul, datacenter)) ?? null, pause };
  const holder = parseLeaderLock(lock)?.node ?? null;
  const { host = null, allocationId = null } = parseLeaderReport(lock);
  const role = holder === CONTROLLER_NODE ? "controller" : "placer";
  return { leader: { role, node: role === "controller" ? host : holder, allocationId }, problem: null, pause };
}

/** Stores the pause, and waits for the leader's confirmation. Rejects with ConsulError or CommandError. */
export async function pauseMoves(consul: Kv, datacenter: string, untilMs: number, clock: Clock): Promise<PauseStatus> {
  await storePause(consul, datacenter, untilMs).catch(rethrowWithAdvice);
  const deadlineMs = clock.monoMs() + CONFIRMATION_TIMEOUT_MS;
  while (clock.monoMs() < deadlineMs) {
    await clock.sleep(POLL_INTERVAL_MS);
    const { pausedUntilMs } = parseLeaderReport(await readHeldLock(consul, datacenter));
    if (pausedUntilMs === untilMs) return { untilMs, isConfirmed: true };
  }
  return { untilMs, isConfirmed: false };
}

/** Returns true if a pause was in force. Rejects with ConsulError or CommandError. */
export async function resumeMoves(consul: Kv, datacenter: string, nowMs: number): Promise<boolean> {
  const untilMs = await readPauseEnd(consul, datacenter);
  await consul.kvDelete(pauseKey(datacenter)).catch(rethrowWithAdvice);
  return untilMs !== undefined && untilMs > nowMs;
}

function rethrowWithAdvice(error: unknown): never {
  if (!(error instanceof ConsulError) || error.fields.permission === undefined) throw error;
  throw new CommandError(
    error.code,
    `${error.message}\n` + "The token needs the ACL policy that `hypercore acl render --role operator` prints.",
  );
}
