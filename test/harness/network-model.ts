/**
 * Models what happens to each packet on one direction of a network path, reproducibly from a seed. Loss follows the
 * two-state Gilbert-Elliott model. Jitter is Gaussian noise, clipped at zero delay, and a burst adds delay to
 * consecutive packets.
 */
import type { Random } from "./seeded-random.js";

export interface DirectionModel {
  delayMs: number;
  jitterSigmaMs?: number;
  /** With probability `chance`, the next `packets` packets are delayed by an extra `extraMs`. */
  burst?: { chance: number; packets: number; extraMs: number };
  /** The per-packet probabilities of a state change, and of loss in each state. */
  loss?: { goodToBad: number; badToGood: number; lossInGood: number; lossInBad: number };
  /** With probability `chance`, a packet is delayed by an extra `extraMs`, and later packets can overtake it. */
  reorder?: { chance: number; extraMs: number };
  /** With probability `chance`, a duplicate follows the packet after `afterMs`. */
  duplicate?: { chance: number; afterMs: number };
}

export interface PacketFate {
  lost: boolean;
  /** The delay of each delivered copy: none for a lost packet, and two for a duplicated one. */
  holdMs: number[];
  /** If true, later packets can overtake this one. */
  reordered: boolean;
}

export class DirectionFates {
  private bad = false;
  private burstLeft = 0;

  constructor(
    private readonly model: DirectionModel,
    private readonly random: Random,
  ) {}

  next(): PacketFate {
    const { model } = this;
    if (this.isLost()) return { lost: true, holdMs: [], reordered: false };
    const reordered = this.happens(model.reorder?.chance);
    const holdMs = Math.max(
      0,
      model.delayMs +
        (model.jitterSigmaMs ?? 0) * this.normal() +
        this.burstMs() +
        (reordered ? (model.reorder?.extraMs ?? 0) : 0),
    );
    const copies = this.happens(model.duplicate?.chance) ? [holdMs + (model.duplicate?.afterMs ?? 0)] : [];
    return { lost: false, holdMs: [holdMs, ...copies], reordered };
  }

  private isLost(): boolean {
    const { loss } = this.model;
    if (loss === undefined) return false;
    if (this.happens(this.bad ? loss.badToGood : loss.goodToBad)) this.bad = !this.bad;
    return this.happens(this.bad ? loss.lossInBad : loss.lossInGood);
  }

  private burstMs(): number {
    const { burst } = this.model;
    if (burst === undefined) return 0;
    if (this.burstLeft === 0 && this.happens(burst.chance)) this.burstLeft = burst.packets;
    if (this.burstLeft === 0) return 0;
    this.burstLeft -= 1;
    return burst.extraMs;
  }

  private happens(chance: number | undefined): boolean {
    return chance !== undefined && this.random() < chance;
  }

  /** Samples a standard normal value with the Box-Muller transform. Using 1 − random keeps the logarithm finite. */
  private normal(): number {
    return Math.sqrt(-2 * Math.log(1 - this.random())) * Math.cos(2 * Math.PI * this.random());
  }
}
