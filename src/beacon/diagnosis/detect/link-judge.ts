/**
 * Runs the detectors on one link, and remembers what they need beyond its newest probes. fault-log.ts decides which of
 * the results are signed. Pure.
 */
import { type FaultCode, isNotInFuture, type LinkFault } from "../../records/record.js";
import { type Baseline, isDelay, judgeDelay, recentBaseline } from "./delay.js";
import { addInterruption, faultsOfSeries, type InterruptionSeries } from "./flapping.js";
import { detectLoss, firstProbeAfterLoss, HEAVY_LOSS_RATIO, mayContinue, type ScanResult } from "./loss.js";
import type { LossCounts } from "./loss-window.js";
import {
  detectInterruptions,
  detectOutage,
  firstProbeAfterOutage,
  type Interruption,
  MIN_OUTAGE_PROBES,
} from "./outages.js";
import { type CountedProbe, MIN_PROBES, withOneKindOfTime } from "./probes.js";

/** The link's stored history gives this baseline. Its oldest value was measured by `measuredSinceMs`. */
export interface StoredBaseline extends Baseline {
  measuredSinceMs: number;
}

/** The fields of its StoredBaseline are absent while the link has too little history. */
export interface ProbedLink {
  /** The other node's name. */
  peer: string;
  /** The link's newest regular probes, oldest first. */
  probes: readonly CountedProbe[];
  usualUs?: number | undefined;
  spreadUs?: number;
  isExact?: true;
  measuredSinceMs?: number;
  /** Absent if the link is not scanned. */
  scan?: ScanResult | undefined;
  /** True if Consul reports the peer as failed, and it does not reply. */
  isDead?: boolean;
}

/** A node keeps this for each link, also across a restart. */
export interface LinkMemory {
  watchedSinceMs: number;
  /** The fastest recent replies so far serve as the baseline until the history has one. */
  fastest?: Baseline | undefined;
  series: readonly InterruptionSeries[];
  /** The link's scan had these counts at `atMs`. A small loss, and the usual one, take thousands of probes to measure. */
  counts?: (LossCounts & { atMs: number }) | undefined;
}

export interface Judgement {
  memory: LinkMemory;
  baseline: Baseline | undefined;
  /** The link's usual round-trip time, if it is known from exact times. */
  exactUsualUs: number | undefined;
  /** The faults that hold now, and those whose exact end is known. Any other fault ends now. */
  faults: LinkFault[];
  /** The interruptions that have ended since the last judgement. */
  interruptions: Interruption[];
}

const SCAN_FAULTS: ReadonlySet<FaultCode> = new Set([
  "loss",
  "slight-loss",
  "dead-paths",
  "lossy-paths",
  "new-flows",
  "large-packets",
  "tcp",
]);

/** `known` has the link's faults of the last day, and `all` has the node's links, including this one. */
export function judgeLink(
  link: ProbedLink,
  all: readonly ProbedLink[],
  before: LinkMemory | undefined,
  known: readonly LinkFault[],
  nowMs: number,
): Judgement {
  const { probes } = link;
  const active = known.filter(isActive);
  const lossyUntilMs = Math.max(0, ...known.filter(isHeavyLoss).map(({ untilMs = Infinity }) => untilMs));
  const isClear = ({ cause, sinceMs }: Interruption | InterruptionSeries): boolean =>
    cause === "stall" || sinceMs >= lossyUntilMs;
  const counted = (before?.series ?? []).filter((series) => isClear(series) && isNotInFuture(series.untilMs, nowMs));
  const others = all.filter((other) => other !== link).map((other) => other.probes);
  const isNew = ({ sinceMs }: Interruption): boolean => counted.every(({ lastSinceMs }) => sinceMs > lastSinceMs);
  const interruptions = detectInterruptions(probes, others).filter(
    (next) =>
      isNew(next) && isClear(next) && !isPartOfLoss(next, known) && !hasOtherFlowWorked(link.scan, next.sinceMs),
  );
  const timed = withOneKindOfTime(probes);
  const recent = recentBaseline(timed);
  const hasBecomeUsual = known.some(({ untilMs, becameUsual }) => becameUsual === true && untilMs === nowMs);
  // Against an exact baseline, the hosts' wait for a CPU would look like a delay of the link.
  const hasBecomeInexact = before?.fastest?.isExact === true && recent !== undefined && recent.isExact !== true;
  const isFastest =
    hasBecomeUsual || hasBecomeInexact || (recent?.usualUs ?? Infinity) < (before?.fastest?.usualUs ?? Infinity);
  const memory = {
    watchedSinceMs: Math.min(
      before?.watchedSinceMs ?? nowMs,
      link.measuredSinceMs ?? nowMs,
      probes[0]?.sentAtMs ?? nowMs,
    ),
    fastest: isFastest ? recent : before?.fastest,
    series: interruptions.reduce(addInterruption, counted),
    counts: link.scan?.counts === undefined ? before?.counts : { atMs: nowMs, ...link.scan.counts },
  };
  // While a link is delayed, it keeps the usual round-trip time from before the delay.
  const delay = active.find(isDelay);
  const usualUs = delay?.usualUs ?? link.usualUs ?? memory.fastest?.usualUs;
  const spreadUs = link.spreadUs ?? memory.fastest?.spreadUs ?? 0;
  const baseline = usualUs === undefined ? undefined : { usualUs, spreadUs };
  const faults = [
    ...judgeOutage(link, active),
    ...judgeLoss(link, known),
    ...(baseline === undefined ? [] : judgeDelay(probesAfter(known.filter(isDelay), timed), baseline, delay, nowMs)),
    ...faultsOfSeries(memory.series, nowMs),
  ];
  const exactUsualUs = [link, memory.fastest].find((usual) => usual?.isExact)?.usualUs;
  return { memory, baseline, exactUsualUs, faults, interruptions };
}

export function isActive({ untilMs }: LinkFault): boolean {
  return untilMs === undefined;
}

/**
 * In a heavy loss, long runs happen by chance too, so the link's interruptions are counted anew after it. While new
 * flows fail, a scan cannot measure the loss, which may thus be heavy.
 */
function isHeavyLoss({ what, lossRatio = 0 }: LinkFault): boolean {
  return what === "new-flows" || (SCAN_FAULTS.has(what) && lossRatio >= HEAVY_LOSS_RATIO);
}

/** A lossy link also loses a few probes in a row, which is no sign of flapping. */
function isPartOfLoss({ cause, sinceMs: atMs, lost }: Interruption, known: readonly LinkFault[]): boolean {
  const covers = ({ what, sinceMs, untilMs = Infinity }: LinkFault): boolean =>
    what === "loss" && sinceMs <= atMs && atMs < untilMs;
  return cause !== "stall" && lost < MIN_OUTAGE_PROBES && known.some(covers);
}

/** A link is silent only if all its flows are. The regular probes use one flow, which can take a dead path. */
function hasOtherFlowWorked(scan: ScanResult | undefined, sinceMs: number): boolean {
  return (scan?.otherFlowWorkedAtMs ?? -Infinity) > sinceMs;
}

function judgeOutage({ probes, scan }: ProbedLink, active: readonly LinkFault[]): LinkFault[] {
  const outage = active.find(({ what }) => what === "no-answer");
  const reply = outage && firstProbeAfterOutage(probes.filter(({ sentAtMs }) => sentAtMs >= outage.sinceMs));
  if (outage !== undefined && reply !== undefined) return [{ ...outage, untilMs: reply.sentAtMs }];
  // Any reply delays the start of an outage. Its end needs a working flow, so that a heavy loss does not make it flap.
  const silentSinceMs = (outage === undefined ? scan?.repliedAtMs : scan?.otherFlowWorkedAtMs) ?? 0;
  const found = detectOutage(probes.filter(({ sentAtMs }) => sentAtMs >= silentSinceMs));
  if (found === undefined && outage !== undefined && hasOtherFlowWorked(scan, outage.sinceMs)) return [];
  // The TCP handshake shows that the peer is up, so this outage is reported even before there are MIN_PROBES probes.
  if (found !== undefined && scan?.tcpPasses === true) return [{ ...found, tcpPasses: true }];
  const fault = probes.length < MIN_PROBES ? outage : (found ?? outage);
  return fault === undefined ? [] : [fault];
}

/** Returns the link's loss, and everything else that its scans have found. */
function judgeLoss({ probes, scan }: ProbedLink, known: readonly LinkFault[]): LinkFault[] {
  const scanned = scan?.faults ?? [];
  const active = known.filter((fault) => isActive(fault) && SCAN_FAULTS.has(fault.what));
  if (scan !== undefined || probes.length < MIN_PROBES) {
    // After a restart, a fault continues until the link has been measured well enough to end it.
    const resumed = active.filter(
      (fault) => scanned.every(({ what }) => what !== fault.what) && (scan === undefined || mayContinue(fault, scan)),
    );
    const lasting = [...scanned, ...resumed];
    const ended = active.filter((fault) => lasting.every(({ what }) => what !== fault.what));
    return [...lasting, ...ended.flatMap((fault) => endedAtFirstPass(fault, scan))];
  }
  const loss = active.find(({ what }) => what === "loss");
  const found = detectLoss(
    probesAfter(
      known.filter(({ what }) => what === "loss"),
      probes,
    ),
  );
  if (loss === undefined) return found === undefined ? [] : [found];
  const good = firstProbeAfterLoss(probes, loss);
  return [good === undefined ? (found ?? loss) : { ...loss, untilMs: good.sentAtMs }];
}

/** A scan confirms a repair long after it. The fault has ended with the first test that passed after its last failure. */
function endedAtFirstPass(fault: LinkFault, scan: ScanResult | undefined): LinkFault[] {
  const test = fault.what === "large-packets" ? "largeProbes" : fault.what === "tcp" ? "handshakes" : "probes";
  const untilMs = scan?.passingSinceMs?.[test];
  return untilMs === undefined ? [] : [{ ...fault, untilMs }];
}

/** Returns the probes since the last of these faults ended, because earlier ones are no evidence for a new fault. */
function probesAfter(faults: readonly LinkFault[], probes: readonly CountedProbe[]): readonly CountedProbe[] {
  const fromMs = Math.max(0, ...faults.map(({ untilMs = 0 }) => untilMs));
  return faults.length === 0 ? probes : probes.filter(({ sentAtMs }) => sentAtMs >= fromMs);
}
