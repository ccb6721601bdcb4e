/** Finds the jumps in this node's own traffic, and keeps those that came with a delay. It does no I/O. */
import { GRACE_PERIOD_MS, QUEUE_FILL_MS } from "../../../beacon/diagnosis/causes/busy.js";
import { isDelay } from "../../../beacon/diagnosis/detect/delay.js";
import { type CountedProbe, hasRtt } from "../../../beacon/diagnosis/detect/probes.js";
import { median } from "../../../beacon/quality/statistics.js";
import { MAX_U32 } from "../../../base/fields.js";
import type { BusyPeriod, SignedLinkReport } from "../../../beacon/records/record.js";
import { MAX_CAUSES } from "../../../beacon/records/codecs/state-codec.js";
import { DAY_MS } from "../../../base/text/time-text.js";

export interface TrafficTotals {
  receiveBytes: number;
  transmitBytes: number;
}

/** `fault` means that a link has a new delay or is confirming one, and `signs` that it has a queue or an old delay. */
export type Delay = "none" | "signs" | "fault";

interface Rates {
  receiving: number;
  sending: number;
}

interface Jump {
  period: BusyPeriod;
  /** The jump lasts while the rate stays above this. */
  limitKbit: number;
  samples: number;
  /** A link last had a delay at this time, or else the jump began then. */
  delayedAtMs: number;
}

/** The usual rate is the lower quartile of this many samples. */
const USUAL_SAMPLES = 60;
const JUMP_FACTOR = 2;
const MIN_JUMP_KBIT = 2_000;
/** A link that often has late replies must not turn each burst of traffic into a write to Consul. */
const MIN_GAP_WITHOUT_FAULT_MS = 600_000;
/** A jump that has had no delay for this long is the node's new usual traffic. */
const MAX_UNDELAYED_MS = QUEUE_FILL_MS + 30_000;
/** This many replies in a row that are this late show a queue, some seconds before a peer signs the delay. */
const QUEUED_REPLIES = 3;
const MIN_QUEUE_US = 10_000;

export function delayOf(
  links: readonly SignedLinkReport[],
  probesByLink: readonly (readonly CountedProbe[])[],
  nowMs: number,
): Delay {
  const delays = links.flatMap(({ faults = [] }) => faults).filter((one) => isDelay(one) && one.untilMs === undefined);
  if (delays.some(({ sinceMs }) => nowMs - sinceMs < GRACE_PERIOD_MS)) return "fault";
  const isQueueing = probesByLink.filter(endsInQueue).length * 2 > probesByLink.length;
  if (isQueueing && links.some(({ isUndecided }) => isUndecided)) return "fault";
  return isQueueing || delays.length > 0 ? "signs" : "none";
}

function endsInQueue(probes: readonly CountedProbe[]): boolean {
  const rttsUs = probes.filter(hasRtt).map(({ rttUs }) => rttUs);
  const usualUs = median(rttsUs) ?? Infinity;
  const limitUs = usualUs + Math.max(MIN_QUEUE_US, usualUs / 4);
  return rttsUs.slice(-QUEUED_REPLIES).filter((rttUs) => rttUs >= limitUs).length === QUEUED_REPLIES;
}

export class TrafficJumps {
  #last: (TrafficTotals & { atMs: number }) | undefined;
  #rates: Rates[] = [];
  #jump: Jump | undefined;
  #periods: BusyPeriod[] = [];

  /** Returns the busy periods of the last day, with the newest last. `totals` is undefined if it is unknown. */
  add(totals: TrafficTotals | undefined, atMs: number, delay: () => Delay): BusyPeriod[] {
    const last = this.#last;
    this.#last = totals && { ...totals, atMs };
    if (totals !== undefined && last !== undefined && atMs > last.atMs) {
      const kbit = (of: keyof TrafficTotals): number =>
        Math.min(MAX_U32, (Math.max(0, totals[of] - last[of]) * 8) / (atMs - last.atMs));
      const rates = { receiving: kbit("receiveBytes"), sending: kbit("transmitBytes") };
      this.#follow(rates, atMs, delay);
      this.#beginIfJumped(rates, last.atMs);
      this.#keepIfDelayed(delay);
      this.#rates = [...this.#rates.slice(1 - USUAL_SAMPLES), rates];
    }
    this.#periods = this.#periods.filter(({ untilMs = atMs }) => atMs - untilMs < DAY_MS).slice(-MAX_CAUSES);
    return this.#periods.map((period) => ({ ...period }));
  }

  #follow(rates: Rates, atMs: number, delay: () => Delay): void {
    const jump = this.#jump;
    if (jump === undefined) return;
    const { period } = jump;
    const kbit = period.isSending ? rates.sending : rates.receiving;
    if (delay() !== "none") jump.delayedAtMs = atMs;
    if (kbit < jump.limitKbit || atMs - jump.delayedAtMs > MAX_UNDELAYED_MS) {
      period.untilMs = atMs;
      this.#jump = undefined;
    } else {
      // The first sample covers only a part of the jump, so the mean begins with the second.
      jump.samples += 1;
      period.kbit += (kbit - period.kbit) / jump.samples;
    }
  }

  #beginIfJumped(rates: Rates, sinceMs: number): void {
    const direction = rates.sending > rates.receiving ? "sending" : "receiving";
    const earlier = this.#rates.map((one) => one[direction]);
    const jump = this.#jump;
    // A much larger jump takes the place of one that has had no delay.
    const isOpen = jump === undefined || (jump.samples > 0 && !this.#periods.includes(jump.period));
    if (earlier.length === 0 || !isOpen) return;
    const usualKbit = jump === undefined ? earlier.toSorted((a, b) => a - b)[earlier.length >> 2] : earlier.at(-1);
    const limitKbit = Math.max(JUMP_FACTOR * (usualKbit ?? 0), (usualKbit ?? 0) + MIN_JUMP_KBIT);
    if (rates[direction] < limitKbit) return;
    // Traffic that merely stays high has not jumped.
    if (rates[direction] < JUMP_FACTOR * Math.min(...earlier.slice(-2))) return;
    const period = { sinceMs, kbit: rates[direction], isSending: direction === "sending" };
    this.#jump = { period, limitKbit, samples: 0, delayedAtMs: sinceMs };
  }

  #keepIfDelayed(delayNow: () => Delay): void {
    const period = this.#jump?.period;
    if (period === undefined || this.#periods.includes(period)) return;
    const delay = delayNow();
    const gapMs = period.sinceMs - (this.#periods.at(-1)?.sinceMs ?? -Infinity);
    if (delay === "fault" || (delay === "signs" && gapMs >= MIN_GAP_WITHOUT_FAULT_MS)) this.#periods.push(period);
  }
}
