/**
 * Finds out whether a link loses large packets, which share of them, and from which size on. A lost large probe starts
 * a comparison of large probes with small ones on the same flow, and a bisection then finds the size. Pure.
 */
import { type LossCounts, lossRatioOf } from "../../../beacon/diagnosis/detect/loss-window.js";
import type { LinkFault } from "../../../beacon/records/record.js";
import { Comparison } from "./comparison.js";
import { Run } from "./run.js";

/** The approximate IP size of a small probe, and the lower bound of the bisection. */
const SMALL_PACKET_BYTES = 160;
/** Every check tests packets up to this size. */
const STANDARD_MTU = 1_500;
/** Only every fifth check tries a jumbo frame, because one has as many bytes as 66 small probes. */
const CHECKS_PER_JUMBO_FRAME = 5;
/** If ICMP reports a smaller MTU, each host learns it from one lost probe. Later ones are fragmented, and pass. */
const PROBES_TO_LEARN_MTU = 3;
const MIN_COMPARED_PROBES = 30;
/** If the small probes lose this much, the link has a worse fault, and the size cannot be found. */
const MAX_LOST_CONTROLS = { lost: 5, ratio: 1 / 3 };
/** From this share on, no large packet counts as passing. */
const BLACK_HOLE_SHARE = 0.9;
/** The bisection takes a size as passing or failing at this log-likelihood ratio. */
const EVIDENCE_FOR_SIZE = 6;
/** The size of a lasting fault is measured again after this many checks. */
const CHECKS_PER_BISECTION = 8;

export class PacketSizes {
  /** The size of the largest packet that is known to pass. */
  passingBytes: number | undefined;
  fault: Omit<LinkFault, "what"> | undefined;
  /** The outcomes of the full-size probes. */
  readonly run = new Run();
  #checks = 0;
  #dueProbes = 0;
  #bytes = 0;
  #skippedProbes = 0;
  #comparison: Comparison | undefined;
  /** The time of the lost probe that began the comparison, which does not count that probe. */
  #firstLostAtMs = 0;
  #bisection: { passing: number; failing: number; score: number } | undefined;

  /** True while more probes are needed to name, measure or end a fault. */
  get isInDoubt(): boolean {
    if (this.#comparison === undefined) return false;
    return this.fault === undefined || this.#bisection !== undefined || this.#comparison.tested.trend !== undefined;
  }

  /** The loss of full-size probes. It is known as soon as it is significant, before the fault has a size. */
  get lossRatio(): number | undefined {
    return (this.fault ?? this.#bisection) && this.#comparison && lossRatioOf(this.#comparison.tested);
  }

  /** Begins a check with this many large probes. A check of more than one tries the full MTU. */
  check(mtu: number, probes: number): void {
    const isWhole = this.#checks++ % CHECKS_PER_JUMBO_FRAME === 0 || probes > 1;
    if (this.#comparison === undefined || this.#bytes > mtu) this.#bytes = isWhole ? mtu : Math.min(mtu, STANDARD_MTU);
    this.passingBytes &&= Math.min(this.passingBytes, mtu);
    this.#dueProbes = Math.max(probes, this.fault === undefined ? 0 : PROBES_TO_LEARN_MTU);
    if (this.fault !== undefined && this.#checks % CHECKS_PER_BISECTION === 0) this.#beginBisection();
  }

  /** Returns the size of the next probe, or undefined if none is needed. A control probe has the size 0. */
  next(random: number): number | undefined {
    const bisection = this.#bisection;
    if (bisection !== undefined && this.#comparison?.tested.trend === undefined) return middleOf(bisection);
    if (this.isInDoubt) return random < 0.5 ? this.#bytes : 0;
    if (this.#dueProbes === 0) return undefined;
    this.#dueProbes -= 1;
    return this.#bytes;
  }

  add(bytes: number, isLost: boolean, atMs: number): void {
    if (bytes === 0) return this.#comparison?.controls.add(isLost, atMs);
    if (!isLost && this.fault === undefined) this.passingBytes = Math.max(this.passingBytes ?? 0, bytes);
    if (bytes !== this.#bytes) return this.#bisect(bytes, isLost);
    this.run.add(isLost, atMs);
    if (this.#comparison === undefined && isLost)
      [this.#comparison, this.#skippedProbes, this.#firstLostAtMs] = [new Comparison(), 0, atMs];
    if (this.#skippedProbes++ >= PROBES_TO_LEARN_MTU) this.#comparison?.tested.add(isLost, atMs);
  }

  /** Updates `fault` from the probes so far. */
  judge(): void {
    const comparison = this.#comparison;
    if (comparison === undefined) return;
    const { tested } = comparison;
    const wasFound = this.fault !== undefined || this.#bisection !== undefined;
    const { controls } = comparison;
    if (
      this.fault === undefined &&
      controls.lost >= MAX_LOST_CONTROLS.lost &&
      lossRatioOf(controls) > MAX_LOST_CONTROLS.ratio
    ) {
      this.#comparison = this.#bisection = undefined;
    } else if (comparison.judge(wasFound)) {
      if (!wasFound && tested.sent >= MIN_COMPARED_PROBES) this.#beginBisection();
      if (this.fault !== undefined) this.#setFault(this.fault.packetBytes);
    } else if (wasFound || tested.isFull || (tested.sent >= MIN_COMPARED_PROBES && !this.#isPromising(comparison))) {
      this.#comparison = this.#bisection = this.fault = undefined;
      this.passingBytes = this.#bytes;
    }
  }

  #isPromising({ tested, controls }: Comparison): boolean {
    return lossRatioOf(tested) > 2 * lossRatioOf(controls) + 1 / MIN_COMPARED_PROBES / 2;
  }

  #beginBisection(): void {
    this.#bisection = { passing: SMALL_PACKET_BYTES, failing: this.#bytes, score: 0 };
  }

  #bisect(bytes: number, isLost: boolean): void {
    const bisection = this.#bisection;
    if (bisection === undefined || this.#comparison === undefined || bytes !== middleOf(bisection)) return;
    // This is a sequential probability ratio test of the large probes' loss against that of the small ones.
    const estimate = ({ sent, lost }: LossCounts): number => (lost + 0.5) / (sent + 1);
    const [large, small] = [estimate(this.#comparison.tested), estimate(this.#comparison.controls)];
    bisection.score += Math.log(isLost ? large / small : (1 - large) / (1 - small));
    if (Math.abs(bisection.score) < EVIDENCE_FOR_SIZE) return;
    bisection[bisection.score > 0 ? "failing" : "passing"] = bytes;
    bisection.score = 0;
    if (bisection.failing - bisection.passing > 1) return;
    this.#bisection = undefined;
    this.#setFault(bisection.passing);
  }

  #setFault(packetBytes = SMALL_PACKET_BYTES): void {
    const { tested } = this.#comparison as Comparison;
    const shareRatio = lossRatioOf(tested);
    this.fault = { sinceMs: this.#firstLostAtMs, packetBytes, ...(shareRatio < BLACK_HOLE_SHARE && { shareRatio }) };
    this.passingBytes = packetBytes;
  }
}

function middleOf({ passing, failing }: { passing: number; failing: number }): number {
  return Math.floor((passing + failing) / 2);
}
