/**
 * The newest probes to each peer, and which peers answer now. Kept from the samples, because a report's window looks
 * back for half a minute: a peer that died would still seem to answer.
 */
import type { CountedProbe } from "../../../beacon/diagnosis/fault-log.js";
import { SILENT_PROBES } from "../../../beacon/quality/node-summary.js";
import { omitUndefined } from "../../../beacon/omit-undefined.js";
import type { TargetSample } from "../prober-messages.js";

/**
 * Whether a peer answers this node's own probes. No word of Consul is in it, so it holds while Consul is away. Unix
 * milliseconds by this node's clock. If both are absent, nothing is known yet.
 */
export interface PeerReach {
  /** When the latest probe left that the peer answered. */
  answeredAtMs?: number;
  /**
   * When the first probe left that the peer did not answer. Absent while it answers: it takes three lost probes in a
   * row, some four seconds.
   */
  silentSinceMs?: number;
}

interface Heard {
  /** In their order. */
  probes: CountedProbe[];
  answeredAtMs?: number;
  /** When the first probe after the last answer left, and how many were lost since. */
  unansweredSinceMs: number;
  unanswered: number;
}

/** Five minutes at the usual interval. */
const KEPT_PROBES = 300;

export class ReachHistory {
  readonly #heard = new Map<string, Heard>();

  add(samples: readonly TargetSample[]): void {
    for (const { id, sample } of samples) {
      if (sample.outcome === "duplicate") continue; // says nothing new, and anybody on the path can send it again
      let heard = this.#heard.get(id);
      if (heard === undefined) this.#heard.set(id, (heard = { probes: [], unanswered: 0, unansweredSinceMs: 0 }));
      if (heard.unanswered === 0) heard.unansweredSinceMs = sample.sentAtMs;
      heard.unanswered = sample.outcome === "lost" ? heard.unanswered + 1 : 0;
      if (sample.outcome !== "lost") heard.answeredAtMs = sample.sentAtMs;
      if (sample.outcome === "late") markLate(heard.probes, sample.sentAtMs);
      if (sample.outcome === "received" || sample.outcome === "discarded" || sample.outcome === "lost") {
        forgetRestart(heard.probes, sample);
        if (heard.probes.push(sample) > KEPT_PROBES) heard.probes.shift();
      }
    }
  }

  /** Forgets all others: they are not probed any more. */
  keep(ids: ReadonlySet<string>): void {
    for (const id of this.#heard.keys()) if (!ids.has(id)) this.#heard.delete(id);
  }

  /** The newest ones to a target, in their order. */
  probes(id: string): readonly CountedProbe[] {
    return this.#heard.get(id)?.probes ?? [];
  }

  /** Without a value if it is not probed. */
  of(id: string): PeerReach {
    const { answeredAtMs, unansweredSinceMs, unanswered = 0 } = this.#heard.get(id) ?? {};
    return omitUndefined({ answeredAtMs, silentSinceMs: unanswered < SILENT_PROBES ? undefined : unansweredSinceMs });
  }

  /** By target. */
  list(): Map<string, PeerReach> {
    return new Map([...this.#heard.keys()].map((id) => [id, this.of(id)]));
  }
}

/** The probe stays lost. That it arrived tells a peer that stood still from a link that was dead. */
function markLate(probes: CountedProbe[], sentAtMs: number): void {
  const at = probes.findLastIndex((probe) => probe.sentAtMs === sentAtMs);
  const probe = probes[at];
  if (probe?.outcome === "lost") probes[at] = { ...probe, isLate: true };
}

/**
 * Removes the probes that were lost because the peer's sidecar started again: it numbers its answers from 0 then. The
 * network lost none of them.
 */
function forgetRestart(probes: CountedProbe[], next: CountedProbe): void {
  const at = probes.findLastIndex(({ outcome }) => outcome !== "lost");
  const last = probes[at];
  if (last === undefined || last.outcome === "lost" || next.outcome === "lost") return;
  const isSameSession = next.sequence > last.sequence;
  if (isSameSession && next.reflectorSequence < last.reflectorSequence) probes.length = at + 1;
}
