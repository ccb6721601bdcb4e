/**
 * Tracks the faults that a node signs for its links, with their start and end. It combines what the regular probes show
 * (delay.ts, loss.ts, outages.ts) with what scans found. It does no I/O and reads no clock.
 *
 * If most links of a node turn bad at once, the cause may be the node itself or something that all links share. Such
 * faults are held back for a minute unless a scan confirms them, and their links are undecided meanwhile. If the node
 * is the cause, its peers report the fault without waiting.
 */
import { UNRESPONSIVE_AFTER_PROBES } from "../../quality/node-summary.js";
import { MAX_FAULTS, MAX_FAULTS_OUTSIDE_LINK_REPORTS } from "../../records/link-codec.js";
import { type FaultCode, isNotInFuture, type LinkFault, type PeerFault } from "../../records/record.js";
import {
  detectLateTail,
  detectSlightDelay,
  detectSlowness,
  firstProbeAfterSlowness,
  isClearlyHealthy,
  lastBadProbeMs,
  recentMedianRttUs,
} from "./delay.js";
import { detectLoss, firstProbeAfterLoss, type ScanResult } from "./loss.js";
import { detectInterruptions, detectOutage, firstProbeAfterOutage, type Interruption } from "./outages.js";
import { type CountedProbe, isLost, MIN_PROBES } from "./probes.js";
import { FAULT_CLASSIFICATION } from "../kinds.js";
import { endFaultAsUnobserved } from "../history/signed-faults.js";

export interface ProbedLink {
  /** This is the other node's name. */
  peer: string;
  /** These are the link's newest regular probes, oldest first. */
  probes: readonly CountedProbe[];
  /** This is the link's usual round-trip time, or undefined if it is not known yet. */
  usualUs: number | undefined;
  /** The field is absent if the link is not scanned. */
  scan?: ScanResult | undefined;
}

interface LinkTrackingState {
  watchedSinceMs: number;
  evaluatedAtMs: number;
  /** This is the lowest median round-trip time so far. It serves as the baseline until `usualUs` is known. */
  minUs: number;
  /**
   * The list has the link's latest interruptions that were close enough together to count as flapping, or else only the
   * last one.
   */
  interruptions: Interruption[];
  isUndecided: boolean;
}

const WIDESPREAD_FAULT_HOLD_DOWN_MS = 60_000;
/** A fault that returns within this time counts as the same fault. */
export const FAULT_MERGE_WINDOW_MS = 120_000;
const DAY_MS = 86_400_000;
/**
 * A link flaps if its interruptions begin within this time of each other. An interruption longer than
 * MAX_INTERRUPTION_MS is an outage instead.
 */
const MAX_FLAP_PERIOD_MS = 1_800_000;
const MAX_INTERRUPTION_MS = 60_000;
/** Flapping has ended if the link has been stable for this many times its longest period between interruptions. */
const STABLE_PERIODS_TO_END_FLAPPING = 2.5;
/** One link keeps at most this many faults, so that the record has space for those of other links. */
const MAX_LINK_FAULTS = 32;
const DELAY_FAULTS: ReadonlySet<FaultCode> = new Set(["slow", "slight-delay", "late-tail"]);

/** Keeps the last day's faults of one node's links. */
export class FaultLog {
  /** Maps each peer to its faults. Active faults come first, then the most recently ended ones. */
  readonly #faults: Map<string, readonly LinkFault[]>;
  readonly #links = new Map<string, LinkTrackingState>();

  constructor(before: Iterable<readonly [peer: string, faults: readonly LinkFault[]]> = []) {
    this.#faults = new Map(before);
  }

  /** Returns the faults that are signed in the link report for this peer. */
  faultsForLinkReport(peer: string): readonly LinkFault[] {
    return (this.#faults.get(peer) ?? []).filter(({ what }) => what !== "interruption").slice(0, MAX_FAULTS);
  }

  /**
   * Returns all faults of the last day. The active faults of a peer that is not in `probed` are returned as having
   * ended when its link was last evaluated.
   */
  all(probed: ReadonlySet<string>, nowMs: number): PeerFault[] {
    return [...this.#faults].flatMap(([peer, faults]) => {
      const { evaluatedAtMs = nowMs } = this.#links.get(peer) ?? {};
      return faults
        .map((fault) => ({ peer, fault: probed.has(peer) ? fault : endFaultAsUnobserved(fault, evaluatedAtMs) }))
        .filter(({ fault }) => isWithinLastDay(fault, nowMs));
    });
  }

  /**
   * Returns the faults that are not in the link reports of the `linked` peers. If there are too many, the worst are
   * kept.
   */
  faultsOutsideLinkReports(linked: ReadonlySet<string>, probed: ReadonlySet<string>, nowMs: number): PeerFault[] {
    const signed = new Set([...linked].flatMap((peer) => this.faultsForLinkReport(peer)));
    return this.all(probed, nowMs)
      .filter(({ peer, fault }) => !linked.has(peer) || !signed.has(fault))
      .sort((a, b) => comparePriority(a.fault, b.fault))
      .slice(0, MAX_FAULTS_OUTSIDE_LINK_REPORTS);
  }

  isUndecided(peer: string): boolean {
    return this.#links.get(peer)?.isUndecided === true;
  }

  watchedSinceMs(peer: string): number | undefined {
    return this.#links.get(peer)?.watchedSinceMs;
  }

  /**
   * Returns whether the link to this peer is currently slower than usual. Such a link must be kept, because a fresh one
   * would take the delay as its baseline.
   */
  isDelayed(peer: string): boolean {
    return this.faultsForLinkReport(peer).some(
      (fault) => isActive(fault) && FAULT_CLASSIFICATION[fault.what].kind === "slow",
    );
  }

  /**
   * Begins, updates and ends faults from the links' probes. If `canJudge` is false, as after a stall of this process,
   * only faults that a scan found can begin, because a stall does not affect scans.
   */
  updateFaults(links: readonly ProbedLink[], nowMs: number, canJudge: boolean): void {
    const judged = links.map((link) => this.#evaluateLink(link, nowMs));
    const isAlarm = ({ what, untilMs }: LinkFault): boolean =>
      untilMs === undefined && FAULT_CLASSIFICATION[what].level === "bad";
    const bad = judged.filter(({ followed, begun }) => [...followed, ...begun].some(isAlarm)).length;
    const isCommon = bad > 1 && bad * 2 > links.length;
    for (const { link, memory: state, followed, begun, badAtMs, interruption } of judged) {
      const isHeldBack = (fault: LinkFault): boolean =>
        isCommon && !isConfirmed(fault) && badAtMs - fault.sinceMs < WIDESPREAD_FAULT_HOLD_DOWN_MS;
      const named = begun.filter(
        (fault) => link.scan?.faults.includes(fault) === true || (canJudge && !isHeldBack(fault)),
      );
      const all = named.reduce(addOrReopenFault, followed);
      if (canJudge && interruption !== undefined && !all.some((fault) => coversInterruption(fault, interruption)))
        all.push({ what: "interruption", sinceMs: interruption.sinceMs, untilMs: interruption.untilMs });
      const kept = all.sort(comparePriority).slice(0, MAX_LINK_FAULTS);
      this.#faults.set(
        link.peer,
        kept.sort((a, b) => endMsForSorting(b) - endMsForSorting(a)),
      );
      state.isUndecided = !all.some(isActive) && (begun.some(isAlarm) || link.scan?.isUndecided === true);
    }
    this.#dropOldPeers(nowMs);
  }

  #evaluateLink(link: ProbedLink, nowMs: number) {
    const known = this.#recentFaults(link.peer, nowMs);
    const [firstBefore] = this.#links.get(link.peer)?.interruptions ?? [];
    const state = this.#updateLinkState(link, nowMs);
    // If a link is interrupted repeatedly, only the first interruption is signed as such. The rest are signed as
    // flapping.
    const [first] = state.interruptions;
    const interruption = first === firstBefore || first?.isStall === true ? undefined : first;
    if (known.some(({ untilMs, becameUsual }) => becameUsual === true && untilMs === nowMs))
      state.minUs = recentMedianRttUs(link.probes) ?? Infinity;
    // While a link is delayed, it keeps the usual round-trip time from before the delay.
    const delay = known.find((fault) => DELAY_FAULTS.has(fault.what) && isActive(fault));
    const usualUs = delay?.usualUs ?? link.usualUs ?? state.minUs;
    const found = detectFaults(link, usualUs, state.interruptions, nowMs, known);
    const followed = known.map((fault) => updateFault(fault, link, found, state.interruptions, nowMs));
    const begun = found.filter(({ what }) => !hasActiveFault(followed, what));
    return {
      link,
      memory: state,
      followed,
      begun,
      interruption,
      badAtMs: begun.length === 0 ? 0 : lastBadProbeMs(link.probes, usualUs),
    };
  }

  /**
   * Returns the peer's faults of the last day. If the link was not evaluated for a while, its active faults end at the
   * last evaluation. A delay ends after a day, because it has then become the usual round-trip time.
   */
  #recentFaults(peer: string, nowMs: number): LinkFault[] {
    const { evaluatedAtMs = nowMs } = this.#links.get(peer) ?? {};
    const isUsual = (fault: LinkFault): boolean =>
      isActive(fault) && FAULT_CLASSIFICATION[fault.what].kind === "slow" && nowMs - fault.sinceMs >= DAY_MS;
    return (this.#faults.get(peer) ?? [])
      .map((fault) =>
        nowMs - evaluatedAtMs < FAULT_MERGE_WINDOW_MS ? fault : endFaultAsUnobserved(fault, evaluatedAtMs),
      )
      .map((fault): LinkFault => (isUsual(fault) ? { ...fault, untilMs: nowMs, becameUsual: true } : fault))
      .filter((fault) => isWithinLastDay(fault, nowMs));
  }

  #updateLinkState({ peer, probes }: ProbedLink, nowMs: number): LinkTrackingState {
    const state = this.#links.get(peer) ?? {
      watchedSinceMs: probes[0]?.sentAtMs ?? nowMs,
      evaluatedAtMs: nowMs,
      minUs: Infinity,
      interruptions: [],
      isUndecided: false,
    };
    this.#links.set(peer, state);
    state.evaluatedAtMs = nowMs;
    state.minUs = Math.min(state.minUs, recentMedianRttUs(probes) ?? Infinity);
    for (const next of detectInterruptions(probes)) {
      const last = state.interruptions.at(-1);
      if (next.sinceMs <= (last?.sinceMs ?? 0)) continue;
      if (last === undefined || !isSameFlappingSeries(last, next)) state.interruptions = [];
      state.interruptions.push(next);
    }
    return state;
  }

  /**
   * Drops peers that were not probed for a day, because autoscaling would otherwise make the maps grow without limit.
   */
  #dropOldPeers(nowMs: number): void {
    for (const [peer, { evaluatedAtMs }] of this.#links) {
      if (nowMs - evaluatedAtMs < DAY_MS) continue;
      this.#links.delete(peer);
      this.#faults.delete(peer);
    }
    for (const [peer, faults] of this.#faults)
      if (!this.#links.has(peer) && faults.every((fault) => nowMs - endMsForSorting(fault) >= DAY_MS))
        this.#faults.delete(peer);
  }
}

function detectFaults(
  { probes, scan }: ProbedLink,
  usualUs: number,
  interruptions: readonly Interruption[],
  nowMs: number,
  known: readonly LinkFault[],
): LinkFault[] {
  const isKindActive = (what: FaultCode): boolean => hasActiveFault(known, what);
  const scanned = scan?.faults ?? [];
  const outage = detectOutage(probes);
  // The TCP handshake shows that the peer is up, so this outage is reported even before there are MIN_PROBES probes.
  const blocked = outage && scan?.tcpPasses === true ? [{ ...outage, tcpPasses: true as const }] : [];
  if (probes.length < MIN_PROBES) return [...scanned, ...blocked];
  if (interruptions.length === 0 && !known.some(isActive) && isClearlyHealthy(probes, usualUs)) return [...scanned];
  const slow = detectSlowness(probes, usualUs);
  const isSlow = slow !== undefined || isKindActive("slow");
  // Probes from a fault that has ended are not evidence for a new one.
  const since = (what: FaultCode): CountedProbe[] => {
    const fromMs = known.find((fault) => fault.what === what)?.untilMs ?? 0;
    return probes.filter(({ sentAtMs }) => sentAtMs >= fromMs);
  };
  const isLossLeftToScan =
    scanned.some(({ what }) => what === "loss") || (scan?.isBursting === true && !isKindActive("loss"));
  const steady = [
    blocked[0] ?? outage,
    isLossLeftToScan ? undefined : scan === undefined ? detectLoss(probes, false) : detectLoss(since("loss"), true),
    slow,
    isSlow ? undefined : detectSlightDelay(probes, usualUs, isKindActive("slight-delay")),
    isSlow ? undefined : detectLateTail(since("slow"), usualUs, isKindActive("late-tail")),
    isKindActive("loss") && !isKindActive("flapping") ? undefined : detectFlapping(interruptions, nowMs),
    detectStall(interruptions, nowMs),
  ];
  return [...scanned, ...steady.filter((fault) => fault !== undefined)];
}

function isSameFlappingSeries(last: Interruption, next: Interruption): boolean {
  const isFlap = ({ sinceMs, untilMs, isStall }: Interruption): boolean =>
    !isStall && untilMs - sinceMs <= MAX_INTERRUPTION_MS;
  return isFlap(last) && isFlap(next) && next.sinceMs - last.sinceMs <= MAX_FLAP_PERIOD_MS;
}

function detectFlapping(series: readonly Interruption[], nowMs: number): LinkFault | undefined {
  const [first, last] = [series[0], series.at(-1)];
  if (first === undefined || last === undefined || first === last) return undefined;
  const periodMs = series.reduce((max, { sinceMs }, i) => Math.max(max, sinceMs - (series[i - 1] ?? first).sinceMs), 0);
  if (nowMs - last.untilMs > Math.max(FAULT_MERGE_WINDOW_MS, STABLE_PERIODS_TO_END_FLAPPING * periodMs))
    return undefined;
  const deadMs = series.reduce((sum, { sinceMs, untilMs }) => sum + untilMs - sinceMs, 0);
  const lossRatio = deadMs / (last.untilMs - first.sinceMs);
  return { what: "flapping", sinceMs: first.sinceMs, interruptions: series.length, lossRatio };
}

/** Reports a stall for a while after it ended, because only the late replies at its end reveal it. */
function detectStall(series: readonly Interruption[], nowMs: number): LinkFault | undefined {
  const last = series.at(-1);
  if (last?.isStall !== true || nowMs - last.untilMs > FAULT_MERGE_WINDOW_MS) return undefined;
  return { what: "host-stalled", sinceMs: last.sinceMs, rttUs: (last.untilMs - last.sinceMs) * 1_000 };
}

/**
 * Returns whether the fault has more evidence than one evaluation of the regular probes, such as a scan or a handshake.
 */
function isConfirmed(fault: LinkFault): boolean {
  const isSimple = fault.what === "no-answer" || fault.what === "loss" || fault.what === "slow";
  return !isSimple || fault.tcpPasses === true;
}

function hasActiveFault(faults: readonly LinkFault[], what: FaultCode): boolean {
  return faults.some((fault) => isActive(fault) && fault.what === what);
}

function isActive({ untilMs }: LinkFault): boolean {
  return untilMs === undefined;
}

function endMsForSorting({ untilMs }: LinkFault): number {
  return untilMs ?? Number.MAX_SAFE_INTEGER;
}

function isWithinLastDay({ sinceMs, untilMs }: LinkFault, nowMs: number): boolean {
  return isNotInFuture(untilMs ?? sinceMs, nowMs) && nowMs - (untilMs ?? nowMs) < DAY_MS;
}

/** Sorts faults by their priority for being kept: active, bad, degraded, then interruptions. The newest wins a tie. */
function comparePriority(a: LinkFault, b: LinkFault): number {
  const rank = (fault: LinkFault): number =>
    isActive(fault) ? 0 : FAULT_CLASSIFICATION[fault.what].level === "bad" ? 1 : fault.what === "interruption" ? 3 : 2;
  return rank(a) - rank(b) || endMsForSorting(b) - endMsForSorting(a);
}

function coversInterruption(fault: LinkFault, { sinceMs, untilMs }: Interruption): boolean {
  const { kind, level } = FAULT_CLASSIFICATION[fault.what];
  return level === "bad" && kind !== "slow" && fault.sinceMs <= untilMs && endMsForSorting(fault) >= sinceMs;
}

function addOrReopenFault(known: readonly LinkFault[], begun: LinkFault): LinkFault[] {
  const same = known.find(
    ({ what, untilMs = 0, becameUsual }) =>
      what === begun.what && !becameUsual && begun.sinceMs - untilMs < FAULT_MERGE_WINDOW_MS,
  );
  if (same === undefined) return [...known, begun];
  const { untilMs: _, isCutShort: __, ...before } = same;
  return [...known.filter((fault) => fault !== same), withUpdatedValues(before, begun)];
}

/** Returns the fault with the newly measured values of `now`. A `loss` or `slow` fault keeps its worst value. */
function withUpdatedValues(fault: LinkFault, now: LinkFault): LinkFault {
  const isBetter = (fault.what === "loss" || fault.what === "slow") && severity(now) <= severity(fault);
  return isBetter ? fault : { ...now, sinceMs: fault.sinceMs };
}

/** Ends an active fault, or updates its values from the faults that were just `found`. */
function updateFault(
  fault: LinkFault,
  link: ProbedLink,
  found: readonly LinkFault[],
  series: readonly Interruption[],
  nowMs: number,
): LinkFault {
  if (!isActive(fault)) return fault;
  const now = found.find(({ what }) => what === fault.what);
  const untilMs = detectFaultEndMs(fault, link, now !== undefined, nowMs);
  if (untilMs !== undefined) {
    // Stalls and flapping stay active for a while after their last interruption, but their end is that interruption's
    // end.
    const last = fault.what === "host-stalled" || fault.what === "flapping" ? series.at(-1) : undefined;
    return { ...fault, untilMs: last?.untilMs ?? untilMs };
  }
  // The loss is not updated from probes to a node that has just died, because they would overstate it.
  const isOutageBeginning = fault.what === "loss" && link.probes.slice(-UNRESPONSIVE_AFTER_PROBES).every(isLost);
  return now === undefined || isOutageBeginning ? fault : withUpdatedValues(fault, now);
}

/** Returns when the fault ended, or undefined if it is still active. */
function detectFaultEndMs(fault: LinkFault, link: ProbedLink, isFound: boolean, nowMs: number): number | undefined {
  const since = link.probes.filter(({ sentAtMs }) => sentAtMs >= fault.sinceMs);
  switch (fault.what) {
    case "no-answer":
      return firstProbeAfterOutage(since)?.sentAtMs;
    case "slow":
      return firstProbeAfterSlowness(since, fault.usualUs)?.sentAtMs;
    case "loss":
      if (link.scan === undefined) return firstProbeAfterLoss(since)?.sentAtMs;
      return isFound ? undefined : (since[1 + since.findLastIndex(isLost)]?.sentAtMs ?? nowMs);
    default:
      return isFound ? undefined : nowMs;
  }
}

/** Returns a number that is larger for a worse fault. It is comparable only between faults of the same kind. */
function severity({ lossRatio = 0, rttUs = 0 }: LinkFault): number {
  return lossRatio + rttUs;
}
