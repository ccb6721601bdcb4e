/**
 * Logs one line when a fault of this node's links begins, and one when it ends. Links that change together share a
 * line. The end of a recurring fault is logged only after a hold-down time.
 */
import type { Logger } from "pino";
import { FAULT_CLASSIFICATION } from "../../../beacon/diagnosis/kinds.js";
import { groupBy } from "../../../base/group-by.js";
import type { LinkFault, PeerFault } from "../../../beacon/records/record.js";
import { omitUndefined } from "../../../base/omit-undefined.js";

interface FaultEntry extends PeerFault {
  /** When the fault first began, even if it has ended and recurred since. */
  sinceMs: number;
  /** Which line was last logged for the fault. */
  logged: "none" | "begin" | "end";
  /** When the fault was last seen to begin or to end. */
  changedMs: number;
  /** Whether the fault came back soon after its end was logged. */
  isRecurring: boolean;
}

/** A log line waits this long, so that other links with the same change can share it. */
const BATCH_DELAY_MS = 5_000;
/**
 * A fault that returns within this time is recurring. The end of a recurring fault is logged only after it has stayed
 * away this long.
 */
const HOLD_DOWN_MS = 1_800_000;
const MAX_PEER_NAMES_PER_LINE = 16;

export class FaultTelemetry {
  /** Keyed by peer name and fault code. */
  readonly #entries = new Map<string, FaultEntry>();

  /** Faults that ended before `startedMs` were read from disk, and are not logged again. */
  constructor(
    private readonly logger: Pick<Logger, "info" | "warn">,
    private readonly startedMs: number,
  ) {}

  /** Logs the faults that began or ended. `faults` lists all of the last day, with each peer's newest first. */
  logChanges(faults: readonly PeerFault[], nowMs: number): void {
    const seen = new Set<string>();
    for (const { peer, fault } of faults) {
      const key = `${peer} ${fault.what}`;
      if (!seen.has(key)) this.#updateEntry(key, { peer, fault }, nowMs);
      seen.add(key);
    }
    for (const key of this.#entries.keys()) if (!seen.has(key)) this.#entries.delete(key);
    const entries = [...this.#entries.values()];
    const begun = entries.filter(({ logged }) => logged === "none");
    for (const alike of groupsDueForLogging(begun, nowMs)) {
      const isOver = alike[0]?.fault.what === "interruption";
      if (isOver) this.logger.info(logFieldsOf(alike), "links were interrupted briefly");
      else this.logger.warn(logFieldsOf(alike), "a network fault began");
      for (const entry of alike) entry.logged = isOver ? "end" : "begin";
    }
    const ended = entries.filter(
      ({ logged, fault, isRecurring, changedMs }) =>
        logged === "begin" && fault.untilMs !== undefined && (!isRecurring || nowMs - changedMs >= HOLD_DOWN_MS),
    );
    for (const alike of groupsDueForLogging(ended, nowMs)) {
      const isCutShort = alike[0]?.fault.isCutShort === true;
      this.logger.info(logFieldsOf(alike), isCutShort ? "faulty links are no longer probed" : "a network fault ended");
      for (const entry of alike) entry.logged = "end";
    }
  }

  #updateEntry(key: string, now: PeerFault, nowMs: number): void {
    const entry = this.#entries.get(key);
    const { sinceMs, untilMs } = now.fault;
    const isNews = entry === undefined ? (untilMs ?? Infinity) > this.startedMs : entry.fault.untilMs !== untilMs;
    if (entry !== undefined && (!isNews || entry.logged !== "end")) {
      Object.assign(entry, now, isNews && { changedMs: nowMs });
      return;
    }
    const isRecurring = sinceMs - (entry?.fault.untilMs ?? -Infinity) < HOLD_DOWN_MS;
    this.#entries.set(key, { ...now, sinceMs, logged: isNews ? "none" : "end", changedMs: nowMs, isRecurring });
  }
}

/** Groups the entries that share a log line, and returns the groups whose oldest entry has waited long enough. */
function groupsDueForLogging(entries: readonly FaultEntry[], nowMs: number): FaultEntry[][] {
  const groups = groupBy(entries, ({ fault }) => `${fault.what} ${fault.isCutShort}`);
  return groups.filter((alike) => alike.some(({ changedMs }) => nowMs - changedMs >= BATCH_DELAY_MS));
}

/** Returns the log fields for a group of links, with the figures of the worst link. */
function logFieldsOf(entries: readonly FaultEntry[]) {
  const faults = entries.map(({ fault }) => fault);
  const [worst] = faults.sort((a, b) => (b.lossRatio ?? 0) - (a.lossRatio ?? 0) || (b.rttUs ?? 0) - (a.rttUs ?? 0));
  const { what, lossRatio, rttUs, usualUs, packetBytes, shareRatio, interruptions } = worst as LinkFault;
  const sinceMs = Math.min(...entries.map((entry) => entry.sinceMs));
  const untilMs = Math.max(...faults.map((fault) => fault.untilMs ?? Infinity));
  const isInterruption = what === "interruption";
  return omitUndefined({
    kind: isInterruption ? what : FAULT_CLASSIFICATION[what].kind,
    // The field is called `severity`, because pino has a field `level` of its own.
    severity: isInterruption ? "info" : FAULT_CLASSIFICATION[what].level,
    peers: entries.slice(0, MAX_PEER_NAMES_PER_LINE).map(({ peer }) => peer),
    links: entries.length,
    since: new Date(sinceMs).toISOString(),
    ...(untilMs < Infinity && { until: new Date(untilMs).toISOString(), durationMs: Math.round(untilMs - sinceMs) }),
    lossPercent: lossRatio && Math.round(lossRatio * 1_000) / 10,
    latencyMs: rttUs && Math.round(rttUs) / 1_000,
    usualLatencyMs: usualUs && Math.round(usualUs) / 1_000,
    largestPacketBytes: packetBytes,
    sharePercent: shareRatio && Math.round(shareRatio * 1_000) / 10,
    interruptions,
  });
}
