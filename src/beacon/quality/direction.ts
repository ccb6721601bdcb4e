/**
 * Determines in which direction probes were lost. A stateful reflector numbers its own replies. Between two received
 * replies, the step in the sender's sequence shows how many probes were sent, and the step in the reflector's sequence
 * how many arrived (RFC 8762, 4.3.1). Pure.
 *
 *   probe      10   11   12   13        Two probes got no reply, but the reflector sent one reply in between.
 *   reply       7    ×    ×    9        So one probe was lost on the way out (forward), and one reply on the
 *                                       way back (backward).
 *
 * A reply after the timeout counts as backward loss, because the probe did arrive. A probe that the reflector rejects
 * (rate limit, replay) looks like forward loss. Losses after the last reply, or across a restart of the reflector, stay
 * undetermined.
 */

export interface LossDirection {
  forwardLost: number;
  backwardLost: number;
  undetermined: number;
}

/** A probe that counted as lost or a reply that arrived. A late reply is both. */
export interface DirectionEvidence {
  sequence: number;
  lost: boolean;
  /** Absent if the probe got no reply. */
  reflectorSequence?: number | undefined;
}

export type ReflectorMode = "stateful" | "stateless" | "detect";

/**
 * Splits the lost probes by direction. Returns undefined for a stateless reflector, and in mode `detect` until the
 * reflector's sequence numbers differ from the sender's.
 */
export function lossDirection(
  evidence: readonly DirectionEvidence[],
  mode: ReflectorMode,
  reflectorSequenceBefore?: number,
): LossDirection | undefined {
  if (mode === "stateless") return undefined;
  const probes = mergeBySequence(evidence);
  if (mode === "detect" && !probes.some(hasReflectorOwnSequence)) return undefined;

  const direction: LossDirection = { forwardLost: 0, backwardLost: 0, undetermined: 0 };
  let previous = reflectorSequenceBefore;
  let lostInGap = 0;
  for (const { lost, reflectorSequence } of probes) {
    if (reflectorSequence === undefined) {
      lostInGap += 1;
      continue;
    }
    if (lost) direction.backwardLost += 1;
    attributeLostRun(direction, lostInGap, previous === undefined ? undefined : reflectorSequence - previous - 1);
    lostInGap = 0;
    previous = reflectorSequence;
  }
  direction.undetermined += lostInGap;
  return direction;
}

/**
 * Adds a run of `lost` probes to `direction`. `answered` is the number of replies that the reflector sent during that
 * run. If it is undefined or negative, the direction is unknown.
 */
function attributeLostRun(direction: LossDirection, lost: number, answered: number | undefined): void {
  if (answered === undefined || answered < 0) {
    direction.undetermined += lost;
    return;
  }
  const backward = Math.min(lost, answered);
  direction.backwardLost += backward;
  direction.forwardLost += lost - backward;
}

function hasReflectorOwnSequence(probe: DirectionEvidence): boolean {
  return probe.reflectorSequence !== undefined && probe.reflectorSequence !== probe.sequence;
}

function mergeBySequence(evidence: readonly DirectionEvidence[]): DirectionEvidence[] {
  const merged = new Map<number, DirectionEvidence>();
  for (const item of evidence) {
    const { sequence, lost, reflectorSequence } = merged.get(item.sequence) ?? item;
    merged.set(sequence, {
      sequence,
      lost: lost || item.lost,
      reflectorSequence: reflectorSequence ?? item.reflectorSequence,
    });
  }
  return [...merged.values()].sort((a, b) => a.sequence - b.sequence);
}
