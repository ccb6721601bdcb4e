/**
 * Keeps the faults that a node signs for its links, with their start and end. link-judge.ts says what each link shows
 * now. The log does no I/O and reads no clock.
 *
 * If most links of a node turn bad at once, the cause may be the node itself or something that all links share. Such
 * faults are held back for a minute unless a scan or Consul confirms them, and their links are undecided meanwhile. If
 * the node is the cause, its peers report the fault without waiting.
 */
import { MAX_FAULTS, MAX_FAULTS_OUTSIDE_LINK_REPORTS } from "../../records/codecs/link-codec.js";
import { isNotInFuture, type LinkFault, type PeerFault } from "../../records/record.js";
import { DAY_MS } from "../../../base/text/time-text.js";
import { endFaultAsUnobserved, withoutEndTime } from "../history/signed-faults.js";
import { FAULT_CLASSIFICATION } from "../kinds.js";
import { isDelay, lastBadProbeMs } from "./delay.js";
import { seriesOfSavedFault } from "./flapping.js";
import { isActive, judgeLink, type LinkMemory, type ProbedLink } from "./link-judge.js";
import { BAD_LINK_LOSS_RATIO, type EarlierLoss } from "./loss.js";
import { hasFallenSilent, type Interruption } from "./outages.js";
import { isLost, MIN_PROBES } from "./probes.js";

export interface SavedLink extends LinkMemory {
  peer: string;
}

interface LinkEntry {
  /** Active faults come first, then the most recently ended ones. */
  faults: readonly LinkFault[];
  memory: LinkMemory | undefined;
  judgedAtMs: number;
  /** True from a restart of this sidecar until the link's first probe. `judgedAtMs` is then that of the earlier run. */
  isResumed?: boolean;
  isUndecided?: boolean;
  exactUsualUs?: number | undefined;
  /** While the link has too few probes to be judged, this is the time of the first one. */
  newSinceMs?: number | undefined;
}

/** A fault of most links at once can be this node's own stall, so it must last this long unless it is confirmed. */
const WIDESPREAD_FAULT_HOLD_DOWN_MS = 60_000;
/** A reader counts a fault that returns within this time as the same fault. */
export const FAULT_MERGE_WINDOW_MS = 120_000;
/** A link that was good for this long has recovered. Its next fault can have another cause, and has its own start. */
const MIN_RECOVERY_MS = 30_000;
/** A link's active faults survive a gap of this length in its probes, such as a restart of either node. */
const MAX_GAP_MS = 600_000;
/** One link keeps at most this many faults, so that the record has space for those of other links. */
const MAX_LINK_FAULTS = 32;

/** Keeps the last day's faults of one node's links. */
export class FaultLog {
  readonly #links = new Map<string, LinkEntry>();

  /** Continues from what an earlier run saved. The faults that the end of that run cut short are active again. */
  constructor(
    faults: Iterable<readonly [peer: string, faults: readonly LinkFault[]]> = [],
    links: readonly SavedLink[] = [],
  ) {
    const faultsByPeer = new Map(faults);
    const memories = new Map(links.map(({ peer, ...memory }) => [peer, memory]));
    for (const peer of new Set([...faultsByPeer.keys(), ...memories.keys()]))
      this.#links.set(peer, { isResumed: true, ...resumeLink(faultsByPeer.get(peer) ?? [], memories.get(peer)) });
  }

  /** Returns what the next run needs besides the faults. */
  savedLinks(): SavedLink[] {
    return [...this.#links].flatMap(([peer, { memory }]) => (memory === undefined ? [] : [{ peer, ...memory }]));
  }

  /** Returns the faults that are signed in the link report for this peer. */
  faultsForLinkReport(peer: string): readonly LinkFault[] {
    return (this.#links.get(peer)?.faults ?? []).filter(({ what }) => what !== "interruption").slice(0, MAX_FAULTS);
  }

  /** Returns the last day's faults. Those of a peer that is not in `probed` end when its link was last judged. */
  all(probed: ReadonlySet<string>, nowMs: number): PeerFault[] {
    return [...this.#links].flatMap(([peer, entry]) =>
      recentFaults(entry, probed.has(peer), nowMs).map((fault) => ({ peer, fault })),
    );
  }

  /** Returns the worst of the faults that are not in the link reports of the `linked` peers. */
  faultsOutsideLinkReports(linked: ReadonlySet<string>, probed: ReadonlySet<string>, nowMs: number): PeerFault[] {
    const signed = new Set([...linked].flatMap((peer) => this.faultsForLinkReport(peer)));
    return this.all(probed, nowMs)
      .filter(({ peer, fault }) => !linked.has(peer) || !signed.has(fault))
      .sort((a, b) => comparePriority(a.fault, b.fault))
      .slice(0, MAX_FAULTS_OUTSIDE_LINK_REPORTS);
  }

  /** Forgets the link's faults and its baseline. */
  forget(peer: string): void {
    this.#links.delete(peer);
  }

  isUndecided(peer: string): boolean {
    return this.#links.get(peer)?.isUndecided === true;
  }

  /** Returns the link's usual round-trip time, if it is known from exact times. */
  exactUsualUs(peer: string): number | undefined {
    return this.#links.get(peer)?.exactUsualUs;
  }

  /**
   * Returns since when the link's baseline is known. Until the link has enough probes, it returns the time of the first
   * one, from which a reader sees that this sidecar has only just started.
   */
  watchedSinceMs(peer: string): number | undefined {
    const { newSinceMs, memory } = this.#links.get(peer) ?? {};
    return newSinceMs ?? memory?.watchedSinceMs;
  }

  /** Returns what a new scan of the link can continue from, if the last one ended only a short while ago. */
  earlierLoss(peer: string, nowMs: number): EarlierLoss | undefined {
    const { sent = 0, lost = 0, atMs = -Infinity } = this.#links.get(peer)?.memory?.counts ?? {};
    if (Math.abs(nowMs - atMs) >= MAX_GAP_MS) return undefined;
    const fault = this.faultsForLinkReport(peer).find(
      (one) => isActive(one) && FAULT_CLASSIFICATION[one.what].kind === "loss",
    );
    if (fault !== undefined) return { sent, lost, sinceMs: fault.sinceMs, fault };
    // More loss than this has another cause, such as a bad path, or one that is not known yet.
    return lost < sent * BAD_LINK_LOSS_RATIO ? { sent, lost, sinceMs: atMs } : undefined;
  }

  activePathFault(peer: string): LinkFault | undefined {
    return this.faultsForLinkReport(peer).find(
      (fault) => isActive(fault) && FAULT_CLASSIFICATION[fault.what].kind === "some-paths",
    );
  }

  hasActiveFault(peer: string): boolean {
    return this.faultsForLinkReport(peer).some(isActive);
  }

  /** Returns whether the link is delayed. It must then be kept, as a new one would take the delay as its baseline. */
  isDelayed(peer: string): boolean {
    return this.faultsForLinkReport(peer).some(isLastingRise);
  }

  /**
   * Begins, updates and ends the faults of all probed links. If `canJudge` is false, as after a stall of this process,
   * only faults that a scan found can begin, because a stall does not affect scans.
   */
  updateFaults(links: readonly ProbedLink[], nowMs: number, canJudge: boolean): void {
    const judged = links.map((link) => {
      const entry = this.#links.get(link.peer);
      const known = (entry === undefined ? [] : knownFaults(entry, link, nowMs)).map((fault): LinkFault =>
        isLastingRise(fault) && nowMs - fault.sinceMs >= DAY_MS
          ? { ...fault, untilMs: nowMs, becameUsual: true }
          : fault,
      );
      return { link, entry, known, ...judgeLink(link, links, entry?.memory, known, nowMs) };
    });
    const live = judged.filter(({ link }) => link.isDead !== true);
    // The outages of one event become long enough a few seconds apart, and the first must not pass for the only one.
    const affected = live.filter(({ link, faults }) => faults.some(isAlarm) || hasFallenSilent(link.probes));
    const isWidespread = affected.length > Math.max(1, live.length / 2);
    for (const { link, entry, known, memory, baseline, exactUsualUs, faults, interruptions } of judged) {
      const isHeldBack = (fault: LinkFault): boolean =>
        isWidespread &&
        link.isDead !== true &&
        !isConfirmed(fault) &&
        lastBadProbeMs(link.probes, baseline) - fault.sinceMs < WIDESPREAD_FAULT_HOLD_DOWN_MS;
      const isSigned = (fault: LinkFault): boolean =>
        link.scan?.faults.includes(fault) === true ||
        (isDelay(fault) && known.some((other) => isDelay(other) && isActive(other))) ||
        (canJudge && !isHeldBack(fault));
      const followed = known.map((fault) => (isActive(fault) ? followFault(fault, faults, nowMs) : fault));
      const all = faults.filter((fault) => isActive(fault) && isSigned(fault)).reduce(beginFault, followed);
      if (canJudge) all.push(...interruptions.flatMap((interruption) => faultsOfInterruption(interruption, all)));
      const isResumed = entry?.isResumed === true && link.probes.length === 0;
      this.#links.set(link.peer, {
        faults: all.sort(comparePriority).slice(0, MAX_LINK_FAULTS).sort(compareEnds),
        memory,
        exactUsualUs,
        judgedAtMs: isResumed ? entry.judgedAtMs : nowMs,
        isResumed,
        isUndecided: link.scan?.isUndecided === true || (!all.some(isActive) && faults.some(isAlarm)),
        newSinceMs: link.probes.length < MIN_PROBES ? (link.probes[0]?.sentAtMs ?? nowMs) : undefined,
      });
    }
    for (const [peer, entry] of this.#links) {
      // A link that was saved without faults has no time of its own, and counts its day from here.
      entry.judgedAtMs ||= nowMs;
      // Autoscaling would otherwise make the map grow without limit.
      if (nowMs - entry.judgedAtMs >= DAY_MS) this.#links.delete(peer);
    }
  }
}

function resumeLink(saved: readonly LinkFault[], memory: LinkMemory | undefined): LinkEntry {
  const judgedAtMs = Math.max(0, ...saved.map(({ untilMs = 0 }) => untilMs));
  const faults = saved.map((fault) =>
    fault.isCutShort && fault.untilMs === judgedAtMs ? withoutEndTime(fault) : fault,
  );
  const flapping = faults.find((fault) => isActive(fault) && fault.what === "flapping");
  if (memory !== undefined || flapping === undefined) return { faults, memory, judgedAtMs };
  return {
    faults,
    judgedAtMs,
    memory: { watchedSinceMs: judgedAtMs, series: [seriesOfSavedFault(flapping, judgedAtMs)] },
  };
}

/** Returns the last day's faults. The active ones are cut short if the link is not probed, or was not for too long. */
function recentFaults({ faults, judgedAtMs }: LinkEntry, isProbed: boolean, nowMs: number): LinkFault[] {
  return faults
    .map((fault) => (isProbed && nowMs - judgedAtMs < MAX_GAP_MS ? fault : endFaultAsUnobserved(fault, judgedAtMs)))
    .filter(({ sinceMs, untilMs }) => isNotInFuture(untilMs ?? sinceMs, nowMs) && nowMs - (untilMs ?? nowMs) < DAY_MS);
}

/** An outage that is over when this sidecar returns from a restart ends when it was last seen, before the downtime. */
function knownFaults(entry: LinkEntry, { probes: [first] }: ProbedLink, nowMs: number): LinkFault[] {
  const hasEndedUnseen = entry.isResumed === true && first !== undefined && !isLost(first);
  return recentFaults(entry, true, nowMs).map((fault) =>
    hasEndedUnseen && fault.what === "no-answer" ? endFaultAsUnobserved(fault, entry.judgedAtMs) : fault,
  );
}

/** Updates or ends an active fault by what its link shows now. */
function followFault(fault: LinkFault, found: readonly LinkFault[], nowMs: number): LinkFault {
  const alike = found.filter(({ what }) => what === fault.what);
  const now = alike.find(isActive);
  if (now !== undefined) return withValuesOf(now, fault);
  return { ...fault, untilMs: Math.max(fault.sinceMs, alike[0]?.untilMs ?? nowMs) };
}

/** Adds the fault unless it is active already. If the link had hardly recovered, the earlier fault continues. */
function beginFault(known: LinkFault[], begun: LinkFault): LinkFault[] {
  if (known.some((fault) => isActive(fault) && fault.what === begun.what)) return known;
  const same = known.find(
    ({ what, untilMs = 0, becameUsual }) =>
      what === begun.what && !becameUsual && begun.sinceMs - untilMs < MIN_RECOVERY_MS,
  );
  return [
    ...known.filter((fault) => fault !== same),
    same === undefined ? begun : withValuesOf(begun, withoutEndTime(same)),
  ];
}

/** Returns the fault with the values of `now`. A `loss` or `slow` fault keeps its worst value. */
function withValuesOf(now: LinkFault, fault: LinkFault): LinkFault {
  const isMilder =
    (fault.what === "loss" && (now.lossRatio ?? 0) <= (fault.lossRatio ?? 0)) ||
    (fault.what === "slow" && (now.rttUs ?? 0) <= (fault.rttUs ?? 0));
  return isMilder ? fault : { ...now, sinceMs: fault.sinceMs };
}

/** Returns an interruption as a fault that has ended, unless it is a stall or part of a fault that is signed already. */
function faultsOfInterruption(
  { sinceMs, untilMs, cause, isOutage }: Interruption,
  signed: readonly LinkFault[],
): LinkFault[] {
  const covers = (fault: LinkFault): boolean =>
    isBad(fault) && !isDelay(fault) && fault.sinceMs <= untilMs && (fault.untilMs ?? Infinity) >= sinceMs;
  if (cause === "stall" || signed.some(covers)) return [];
  // An outage can reach its minimum length and end between two judgements.
  if (isOutage && cause === "link") return [{ what: "no-answer", sinceMs, untilMs, lossRatio: 1 }];
  return [{ what: "interruption", sinceMs, untilMs }];
}

/** Returns whether the fault has more evidence than a few seconds of regular probes, such as a scan or a handshake. */
function isConfirmed({ what, tcpPasses }: LinkFault): boolean {
  return tcpPasses === true || (what !== "no-answer" && what !== "loss" && what !== "slow");
}

function isBad({ what }: LinkFault): boolean {
  return FAULT_CLASSIFICATION[what].level === "bad";
}

function isAlarm(fault: LinkFault): boolean {
  return isActive(fault) && isBad(fault);
}

function isLastingRise(fault: LinkFault): boolean {
  return isActive(fault) && FAULT_CLASSIFICATION[fault.what].kind === "slow";
}

/** Sorts the active faults first, and then the most recently ended ones. */
function compareEnds(a: LinkFault, b: LinkFault): number {
  return (b.untilMs ?? Number.MAX_SAFE_INTEGER) - (a.untilMs ?? Number.MAX_SAFE_INTEGER);
}

/** Sorts faults by their priority for being kept: active, bad, degraded, then interruptions. The newest wins a tie. */
function comparePriority(a: LinkFault, b: LinkFault): number {
  const rank = (fault: LinkFault): number =>
    isActive(fault) ? 0 : isBad(fault) ? 1 : fault.what === "interruption" ? 3 : 2;
  return rank(a) - rank(b) || compareEnds(a, b);
}
