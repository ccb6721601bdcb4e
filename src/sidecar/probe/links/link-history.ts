/**
 * Keeps one day of round-trip times and loss for each link, in steps of five minutes. Every sidecar keeps its own
 * links. A sidecar that places jobs keeps those of the whole cluster, because it reads them anyway. One step of a link
 * takes 4 bytes: each value is one byte on a logarithmic scale, so times are accurate to 6 %.
 *
 * A link's exact and inexact times are two series, because one is no baseline for the other. A step is in only one.
 */
import type { StoredBaseline } from "../../../beacon/diagnosis/detect/link-judge.js";
import { timelineOf } from "../../../beacon/diagnosis/history/report-timeline.js";
import { measuredLinks, type LinkView } from "../../../beacon/quality/links.js";
import type { SignedLinkReport } from "../../../beacon/records/record.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { overlapMs } from "../../../base/period.js";
import type { Clock } from "../../../runtime/clock.js";
import { every } from "../../../runtime/loops.js";
import { type MeasuredStep, RecentSteps } from "./recent-steps.js";

export const HISTORY_STEP_MS = 300_000;
export const STEPS_PER_DAY = 288;
const BYTES_PER_STEP = 4;
/** A cluster of 1,000 nodes has this many links, which take about 9 MB. */
const MAX_LINKS = 8_000;
const MIN_BASELINE_STEPS = 3;
/** A higher round-trip time can raise the baseline only after this many steps, which are six hours. */
const STEPS_BEFORE_LEARNING = 72;

/** The latency and loss of one link during one five-minute step. */
export interface LinkStepStats {
  /** The median round-trip time. It is absent if no probe got a reply. */
  p50Us?: number;
  p95Us?: number;
  isExact?: true;
  /** The loss (0..1) from the link's first node to its second. `fromLossRatio` is the loss on the way back. */
  toLossRatio: number;
  fromLossRatio: number;
}

export interface SavedHistory {
  /**
   * The 5-minute step, counted from 1970, that each position of the ring buffer holds. A step's position is its number
   * modulo STEPS_PER_DAY.
   */
  steps: readonly number[];
  /**
   * Each link's encoded values. The key is the two node names in alphabetical order, separated by a space. It ends in
   * " =" for the series of exact times.
   */
  links: ReadonlyMap<string, Uint8Array>;
}

export class LinkHistory {
  readonly recent = new RecentSteps();
  /** The map is ordered by each link's last write, and the file keeps that order. */
  readonly #links: Map<string, Uint8Array>;
  /**
   * The 5-minute step that each position of the ring buffer holds. It keeps values that were written under a wrong
   * clock out of the day's results.
   */
  readonly #timeStepByRingIndex: number[];
  /** The number of the 5-minute step that was written last. */
  #lastWrittenStep: number;

  constructor(kept: SavedHistory = { steps: [], links: new Map() }) {
    this.#links = new Map([...kept.links].filter(([, values]) => values.length === STEPS_PER_DAY * BYTES_PER_STEP));
    this.#timeStepByRingIndex = Array.from({ length: STEPS_PER_DAY }, (_, place) => kept.steps[place] ?? 0);
    this.#lastWrittenStep = Math.max(...this.#timeStepByRingIndex);
  }

  /**
   * Stores link values in the 5-minute step that contains `atMs`. A later value for the same link and step replaces the
   * earlier one.
   */
  add(atMs: number, moments: Iterable<readonly [a: string, b: string, LinkStepStats]>): void {
    const place = this.#beginStep(stepNumberOf(atMs));
    for (const [a, b, moment] of moments) this.#put(place, a, b, moment);
    this.#dropOldestLinks();
  }

  /**
   * Stores other nodes' reports. A report can be minutes old, so it goes into the step that has most of its time, with
   * the loss of that time. It only fills a gap in a step that is over. The links that `self` probes are left alone, because they are its baselines.
   */
  addReports(links: readonly LinkView[], self: string, nowMs: number): void {
    const present = stepNumberOf(nowMs);
    for (const { a, b, fromA, fromB } of links) {
      const ends = [
        { node: a.name, report: fromA?.report },
        { node: b.name, report: fromB?.report },
      ]
        .flatMap(({ node, report }) => (report !== undefined && report.sent > 0 ? { node, report } : []))
        .sort((x, y) => y.report.endMs - x.report.endMs);
      if (ends[0] === undefined || ends.some(({ node }) => node === self)) continue;
      const { node, report } = ends[0];
      const { window, lossRatioIn } = timelineOf(report, { peerReport: ends[1]?.report });
      const step = stepNumberOf((window.sinceMs + window.untilMs) / 2);
      const period = { sinceMs: step * HISTORY_STEP_MS, untilMs: (step + 1) * HISTORY_STEP_MS };
      if (overlapMs(window, period) < HISTORY_STEP_MS / 2) continue;
      if (step === present) this.#beginStep(step);
      else if (this.#timeStepByRingIndex[step % STEPS_PER_DAY] !== step || this.#statsAt(a.name, b.name, step))
        continue;
      this.#put(step % STEPS_PER_DAY, node, report.peer, stepStatsOfReport(report, lossRatioIn(period)));
    }
    this.#dropOldestLinks();
  }

  #put(place: number, a: string, b: string, moment: LinkStepStats): void {
    const isExact = moment.isExact === true;
    const key = linkKey(a, b, isExact);
    const values = this.#links.get(key) ?? new Uint8Array(STEPS_PER_DAY * BYTES_PER_STEP);
    const [to, from] = a > b ? [moment.fromLossRatio, moment.toLossRatio] : [moment.toLossRatio, moment.fromLossRatio];
    values.set(
      [encodeTime(moment.p50Us, isExact), encodeTime(moment.p95Us, isExact), encodeLoss(to), encodeLoss(from)],
      place * BYTES_PER_STEP,
    );
    this.#links.get(linkKey(a, b, !isExact))?.fill(0, place * BYTES_PER_STEP, (place + 1) * BYTES_PER_STEP);
    this.#links.delete(key);
    this.#links.set(key, values);
  }

  /** Peers rotate, so the links that ended first must make room for the present ones. */
  #dropOldestLinks(): void {
    for (const key of this.#links.keys()) {
      if (this.#links.size <= MAX_LINKS) break;
      this.#links.delete(key);
    }
  }

  /** Returns the link's last day for a chart, oldest first. The recent steps of `self` replace those of the day. */
  measuredSteps(a: string, b: string, self: string, atMs: number): MeasuredStep[] {
    const recent = a === self || b === self ? this.recent.of(a === self ? b : a) : [];
    const replaced = new Set(recent.map(({ sinceMs }) => stepNumberOf(sinceMs)));
    const day = this.daySeries(a, b, atMs).flatMap((stats, i): MeasuredStep | [] => {
      const step = stepNumberOf(atMs) - STEPS_PER_DAY + 1 + i;
      if (stats === undefined || replaced.has(step)) return [];
      return omitUndefined({
        sinceMs: step * HISTORY_STEP_MS,
        untilMs: Math.min(atMs, (step + 1) * HISTORY_STEP_MS),
        latencyUs: stats.p50Us && Math.round(stats.p50Us),
        highLatencyUs: stats.p95Us && Math.round(stats.p95Us),
        lossRatio: Number((1 - (1 - stats.toLossRatio) * (1 - stats.fromLossRatio)).toPrecision(2)),
        // A link that this node does not probe has its values from reports.
        isApproximate: recent.length === 0 || undefined,
      });
    });
    return [...day, ...recent].sort((x, y) => x.sinceMs - y.sinceMs);
  }

  /**
   * Returns the 5-minute steps of the day up to `atMs` for the link from `a` to `b`, oldest first. A step without a
   * measurement is undefined.
   */
  daySeries(a: string, b: string, atMs: number): (LinkStepStats | undefined)[] {
    return Array.from({ length: STEPS_PER_DAY }, (_, i) =>
      this.#statsAt(a, b, stepNumberOf(atMs) - STEPS_PER_DAY + 1 + i),
    );
  }

  #statsAt(a: string, b: string, step: number): LinkStepStats | undefined {
    const place = step % STEPS_PER_DAY;
    if (this.#timeStepByRingIndex[place] !== step) return undefined;
    const statsOf = (isExact: boolean) => {
      const bytes = this.#links
        .get(linkKey(a, b, isExact))
        ?.subarray(place * BYTES_PER_STEP, (place + 1) * BYTES_PER_STEP);
      return bytes && decodeStepStats(bytes, a > b, isExact);
    };
    return statsOf(true) ?? statsOf(false);
  }

  /**
   * Returns the link's baseline, or undefined with fewer than three values. It is the median of the day, or that of the
   * older values if it is lower. A young link would otherwise follow a delay that grows slowly.
   * Exact times can use an inexact baseline until they have their own, because it is only ever too high.
   */
  baseline(a: string, b: string, isExact = false): StoredBaseline | undefined {
    return (isExact ? this.#baselineOfSeries(a, b, true) : undefined) ?? this.#baselineOfSeries(a, b, false);
  }

  #baselineOfSeries(a: string, b: string, isExact: boolean): StoredBaseline | undefined {
    const values = this.#links.get(linkKey(a, b, isExact));
    if (values === undefined) return undefined;
    const steps: { step: number; p50: number; p95: number }[] = [];
    for (let step = this.#lastWrittenStep - STEPS_PER_DAY + 1; step <= this.#lastWrittenStep; step += 1) {
      const place = step % STEPS_PER_DAY;
      const p50 = values[place * BYTES_PER_STEP] ?? 0;
      if (this.#timeStepByRingIndex[place] === step && p50 !== 0 && p50 !== NO_REPLY_BYTE)
        steps.push({ step, p50, p95: values[place * BYTES_PER_STEP + 1] ?? 0 });
    }
    const [first] = steps;
    if (first === undefined || steps.length < MIN_BASELINE_STEPS) return undefined;
    const older = steps.filter(
      ({ step }, i) => i < MIN_BASELINE_STEPS || step <= this.#lastWrittenStep - STEPS_BEFORE_LEARNING,
    );
    const medianOf = (some: typeof steps, value: "p50" | "p95"): number =>
      Uint8Array.from(some, (step) => step[value]).sort()[Math.floor(some.length / 2)] ?? 0;
    const usual = (value: "p50" | "p95"): number =>
      decodeTime(Math.min(medianOf(steps, value), medianOf(older, value)), isExact) ?? 0;
    const usualUs = usual("p50");
    return {
      usualUs,
      spreadUs: Math.max(0, usual("p95") - usualUs),
      measuredSinceMs: (first.step + 1) * HISTORY_STEP_MS,
      ...(isExact && { isExact }),
    };
  }

  /** Forgets all links of the node. */
  forget(node: string): void {
    this.recent.forget(node);
    for (const key of this.#links.keys()) if (key.split(" ").includes(node)) this.#links.delete(key);
  }

  all(): SavedHistory {
    return { steps: this.#timeStepByRingIndex, links: this.#links };
  }

  /**
   * Returns the position of a 5-minute step in the ring buffer, and clears that position if it held another step. Links
   * left without any value are removed.
   */
  #beginStep(step: number): number {
    const place = step % STEPS_PER_DAY;
    this.#lastWrittenStep = step;
    if (this.#timeStepByRingIndex[place] === step) return place;
    this.#timeStepByRingIndex[place] = step;
    for (const [key, values] of this.#links) {
      values.fill(0, place * BYTES_PER_STEP, (place + 1) * BYTES_PER_STEP);
      if (values.every((byte) => byte === 0)) this.#links.delete(key);
    }
    return place;
  }
}

export interface RecordHistoryDeps {
  history: LinkHistory;
  clock: Clock;
  /** Returns this node's name and its own link reports. */
  own: () => { node: string; reports: readonly SignedLinkReport[] };
  /** Reads all nodes of the cluster. It is undefined if this sidecar places no jobs. */
  nodes: (() => Promise<NodeView[]>) | undefined;
  /** Writes the history to disk. It throws StateError. */
  keep: (all: SavedHistory) => void;
  /** Receives the outcome of each save: the error, or undefined after a success. */
  onKept: (error: unknown) => void;
}

/**
 * Adds each link's values to the history every five minutes and saves it, until the signal aborts. It never rejects.
 */
export function recordHistory(
  { history, clock, own, nodes, keep, onKept }: RecordHistoryDeps,
  signal: AbortSignal,
): Promise<void> {
  const recordStep = async (): Promise<void> => {
    // The link reports cover the last five minutes, so they are read just before the history's 5-minute step ends.
    await clock.sleep(HISTORY_STEP_MS - (clock.nowMs() % HISTORY_STEP_MS) - 1_000, signal);
    const nowMs = clock.nowMs();
    const all = (await nodes?.().catch(() => undefined)) ?? [];
    const { node, reports } = own();
    const probed = reports.filter(({ sent }) => sent > 0);
    history.add(
      nowMs,
      probed.map((report) => [node, report.peer, stepStatsOfReport(report)]),
    );
    history.addReports(measuredLinks(all, nowMs), node, nowMs);
    keep(history.all());
  };
  return every(clock, 2_000, recordStep, { onResult: onKept })(signal);
}

/** `lossRatio` is that of the round trip, and is split as the report's losses are. An unknown direction splits it evenly. */
function stepStatsOfReport(report: SignedLinkReport, lossRatio = 1 - report.received / report.sent): LinkStepStats {
  const { rtt, isExact, direction: { forwardLost = 0, backwardLost = 0 } = {} } = report;
  const lost = forwardLost + backwardLost;
  const toLossRatio = lost === 0 ? 1 - Math.sqrt(1 - lossRatio) : (lossRatio * forwardLost) / lost;
  const fromLossRatio = toLossRatio === 1 ? Number(lost === 0) : 1 - (1 - lossRatio) / (1 - toLossRatio);
  return omitUndefined({ p50Us: rtt?.p50Us, p95Us: rtt?.p95Us, isExact, toLossRatio, fromLossRatio });
}

function stepNumberOf(atMs: number): number {
  return Math.floor(atMs / HISTORY_STEP_MS);
}

function linkKey(a: string, b: string, isExact: boolean): string {
  return `${a < b ? `${a} ${b}` : `${b} ${a}`}${isExact ? " =" : ""}`;
}

/**
 * A byte encodes 10 µs to 25 s on a logarithmic scale, or an exact time of 1 µs to 2.5 s, which is beyond a probe's
 * timeout. The value 0 means not measured, and 255 means no reply.
 */
const minEncodedTimeUs = (isExact: boolean): number => (isExact ? 1 : 10);
const TIME_ENCODING_BASE = 1.06;
const NO_REPLY_BYTE = 255;

function encodeTime(us: number | undefined, isExact: boolean): number {
  if (us === undefined) return NO_REPLY_BYTE;
  return scaleByte(Math.log(us / minEncodedTimeUs(isExact)) / Math.log(TIME_ENCODING_BASE), NO_REPLY_BYTE - 1);
}

/** Both scales begin at the byte 1. */
function scaleByte(steps: number, maxByte: number): number {
  return Math.min(maxByte, Math.max(1, 1 + Math.round(steps)));
}

function decodeTime(byte: number, isExact: boolean): number | undefined {
  return byte === 0 || byte === NO_REPLY_BYTE
    ? undefined
    : minEncodedTimeUs(isExact) * TIME_ENCODING_BASE ** (byte - 1);
}

/** A byte encodes a loss of 0.01 % to 100 % on a logarithmic scale. The value 0 means no loss. */
const MIN_ENCODED_LOSS_RATIO = 0.0001;
const MAX_LOSS_BYTE = 254;

function encodeLoss(ratio: number): number {
  if (ratio <= 0) return 0;
  const share = Math.log(ratio / MIN_ENCODED_LOSS_RATIO) / Math.log(1 / MIN_ENCODED_LOSS_RATIO);
  return scaleByte(share * (MAX_LOSS_BYTE - 1), MAX_LOSS_BYTE);
}

function decodeLoss(byte: number): number {
  return byte === 0 ? 0 : MIN_ENCODED_LOSS_RATIO ** (1 - (byte - 1) / (MAX_LOSS_BYTE - 1));
}

function decodeStepStats(
  [p50 = 0, p95 = 0, to = 0, from = 0]: Uint8Array,
  isBack: boolean,
  isExact: boolean,
): LinkStepStats | undefined {
  if (p50 === 0) return undefined;
  return omitUndefined({
    p50Us: decodeTime(p50, isExact),
    p95Us: decodeTime(p95, isExact),
    toLossRatio: decodeLoss(isBack ? from : to),
    fromLossRatio: decodeLoss(isBack ? to : from),
  });
}
