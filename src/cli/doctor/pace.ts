/**
 * Sets the pace of the doctor's packets. An agent adds its queued gossip to each ack, and the cluster loses that copy.
 * The pace is therefore far below that of the sidecars' scans, and nothing raises it.
 */
import type { Clock } from "../../runtime/clock.js";
import type { MemberTest } from "./member-test.js";

type Test = Pick<MemberTest, "need" | "pausedUntilMs" | "step">;

export interface PaceOptions {
  clock: Clock;
  durationMs: number;
  /** The tests continue for at most this much longer while more packets can name a fault. */
  overtimeMs: number;
  /** Each TCP handshake is a new flow, so a suspect gets only two a second. */
  isByTcp: boolean;
  onProgress?(elapsedMs: number): void;
}

const PACKETS_PER_S = { member: 1, suspect: 4, suspectByTcp: 2, all: 60 };
const MAX_SUSPECTS = 2;
/** The suspects are chosen again after this time. Among equals they keep their place, until their fault is named. */
const TURN_MS = 1_000;
const MIN_DEFAULT_DURATION_MS = 60_000;

/** Returns the time in which each of so many members gets about 60 packets. */
export function defaultDurationMs(members: number): number {
  const perS = members * PACKETS_PER_S.member + MAX_SUSPECTS * (PACKETS_PER_S.suspect - PACKETS_PER_S.member);
  return Math.max(MIN_DEFAULT_DURATION_MS, Math.round(perS / PACKETS_PER_S.all) * MIN_DEFAULT_DURATION_MS);
}

/** Steps the tests until the time is over or the signal aborts, and resolves when all their packets are counted. */
export async function runPaced(tests: readonly Test[], options: PaceOptions, signal: AbortSignal): Promise<void> {
  const { clock, durationMs, overtimeMs, isByTcp } = options;
  const startMs = clock.monoMs();
  const steppedAtMs = new Map(tests.map((test) => [test, startMs - 1_000]));
  const steps = new Set<Promise<void>>();
  const suspectPerS = isByTcp ? PACKETS_PER_S.suspectByTcp : PACKETS_PER_S.suspect;
  let suspects: Test[] = [];
  let turnAtMs = startMs;
  const dueAtMs = (test: Test): number => {
    const perS = suspects.includes(test) ? suspectPerS : PACKETS_PER_S.member;
    return Math.max(test.pausedUntilMs, (steppedAtMs.get(test) ?? 0) + 1_000 / perS);
  };
  while (!signal.aborted && tests.length > 0) {
    const nowMs = clock.monoMs();
    if (nowMs >= turnAtMs) {
      turnAtMs += TURN_MS;
      const candidates = [...new Set([...suspects, ...tests])].filter(({ need }) => need > 0);
      suspects = candidates.sort((a, b) => b.need - a.need).slice(0, MAX_SUSPECTS);
      if (nowMs - startMs >= durationMs + (suspects[0]?.need === 2 ? overtimeMs : 0)) break;
      options.onProgress?.(nowMs - startMs);
    }
    const next = tests.reduce((first, test) => (dueAtMs(test) < dueAtMs(first) ? test : first));
    // If there are more members than packets, the suspects go first.
    const test = suspects.find((suspect) => dueAtMs(suspect) <= nowMs) ?? next;
    const isDue = dueAtMs(test) <= nowMs;
    if (isDue) {
      steppedAtMs.set(test, nowMs);
      const step = test.step(suspects.includes(test)).then(() => void steps.delete(step));
      steps.add(step);
    }
    // A timer can fire a millisecond early. Missed packets are never made up for, so a stall causes no burst.
    await clock.sleep(isDue ? 1_000 / PACKETS_PER_S.all + 1 : Math.min(dueAtMs(test), turnAtMs) - nowMs, signal);
  }
  await Promise.all(steps);
}
