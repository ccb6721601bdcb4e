/**
 * Keeps the newest probes to each peer, and tells which peers reply at this moment. It works on single probes, because
 * the prober's periodic summary covers half a minute, during which a dead peer would still seem to reply.
 */
import type { CountedProbe } from "../../../beacon/diagnosis/detect/probes.js";
import { UNRESPONSIVE_AFTER_PROBES } from "../../../beacon/quality/node-summary.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { TargetSample } from "./probe-report.js";

/**
 * Says whether a peer replies to this node's probes, independently of Consul. Times are Unix milliseconds on this
 * node's clock. If both are absent, nothing is known yet.
 */
export interface PeerReach {
  /** The send time of the latest probe that got a reply. */
  answeredAtMs?: number;
  /**
   * The send time of the first probe in the current run of lost probes. It is absent until three in a row are lost,
   * which takes about four seconds, and while a scan gets replies on another flow.
   */
  silentSinceMs?: number;
}

interface TargetHistory {
  /** The newest probes, oldest first. */
  probes: CountedProbe[];
  answeredAtMs?: number;
  /** The send time of the first probe after the last reply. `unanswered` counts the probes lost since then. */
  unansweredSinceMs: number;
  unanswered: number;
  /** When the link's scan last saw another flow work. It is undefined unless that was recent. */
  otherFlowWorkedAtMs?: number | undefined;
}

/** This many probes cover five minutes at the default probe interval. */
const MAX_PROBES_PER_TARGET = 300;
/** Another flow counts as working for this many regular probes. The scan confirms it after about every second one. */
const PROBES_TO_CONFIRM_OTHER_FLOW = 6;

export class ReachHistory {
  readonly #byTarget = new Map<string, TargetHistory>();

  add(samples: readonly TargetSample[]): void {
    for (const { id, sample } of samples) {
      // A duplicate proves nothing, because anyone on the path can replay a reply.
      if (sample.outcome === "duplicate") continue;
      const history = this.#byTarget.getOrInsert(id, { probes: [], unanswered: 0, unansweredSinceMs: 0 });
      if (history.unanswered === 0) history.unansweredSinceMs = sample.sentAtMs;
      history.unanswered = sample.outcome === "lost" ? history.unanswered + 1 : 0;
      if (sample.outcome !== "lost") history.answeredAtMs = sample.sentAtMs;
      if (sample.outcome === "late") markLate(history.probes, sample.sentAtMs);
      if (sample.outcome === "received" || sample.outcome === "discarded" || sample.outcome === "lost") {
        dropRestartLosses(history.probes, sample);
        if (history.probes.push(sample) > MAX_PROBES_PER_TARGET) history.probes.shift();
      }
    }
  }

  /** Takes the time from each report of the link's scan. A peer is silent only if all its flows are. */
  setOtherFlow(id: string, workedAtMs: number | undefined): void {
    const history = this.#byTarget.get(id);
    if (history === undefined) return;
    const oldestMs = history.probes.at(-PROBES_TO_CONFIRM_OTHER_FLOW)?.sentAtMs ?? 0;
    history.otherFlowWorkedAtMs = workedAtMs !== undefined && workedAtMs >= oldestMs ? workedAtMs : undefined;
  }

  /** Forgets every target that is not in `ids`. */
  retainTargets(ids: ReadonlySet<string>): void {
    for (const id of this.#byTarget.keys()) if (!ids.has(id)) this.#byTarget.delete(id);
  }

  /** Returns the newest probes to a target, oldest first. */
  probes(id: string): readonly CountedProbe[] {
    return this.#byTarget.get(id)?.probes ?? [];
  }

  /** Returns an empty object if the target is not probed. */
  of(id: string): PeerReach {
    const { answeredAtMs, unansweredSinceMs = 0, unanswered = 0, otherFlowWorkedAtMs } = this.#byTarget.get(id) ?? {};
    if (unanswered > 0 && otherFlowWorkedAtMs !== undefined && otherFlowWorkedAtMs > unansweredSinceMs)
      return { answeredAtMs: otherFlowWorkedAtMs };
    return omitUndefined({
      answeredAtMs,
      silentSinceMs: unanswered < UNRESPONSIVE_AFTER_PROBES ? undefined : unansweredSinceMs,
    });
  }

  /** Returns the reachability of all targets, keyed by target ID. */
  list(): Map<string, PeerReach> {
    return new Map([...this.#byTarget.keys()].map((id) => [id, this.of(id)]));
  }
}

/**
 * Marks a lost probe whose reply came late. It still counts as lost, but the mark distinguishes a stalled peer from a
 * dead link.
 */
function markLate(probes: CountedProbe[], sentAtMs: number): void {
  const at = probes.findLastIndex((probe) => probe.sentAtMs === sentAtMs);
  const probe = probes[at];
  if (probe?.outcome === "lost") probes[at] = { ...probe, isLate: true };
}

/**
 * Removes the probes that were lost during a restart of the peer's sidecar, since the network did not lose them. A
 * restart shows as a drop in the reflector's sequence number.
 */
function dropRestartLosses(probes: CountedProbe[], next: CountedProbe): void {
  const at = probes.findLastIndex(({ outcome }) => outcome !== "lost");
  const last = probes[at];
  if (last === undefined || last.outcome === "lost" || next.outcome === "lost") return;
  const isSameSession = next.sequence > last.sequence;
  if (isSameSession && next.reflectorSequence < last.reflectorSequence) probes.length = at + 1;
}
