/**
 * Stores the scores that this node gives other nodes for their reputation. A node probes few peers continuously but
 * scores many (beacon/quality/draw.ts). It probes the others a few at a time, each for one slot of about a minute, and
 * signs one score for each. Such a score also stands in for a link that has just begun, as after a restart.
 */
import { MAX_LINKS, type Observation } from "../../../beacon/records/record.js";

const ROTATING_PEERS_PER_SLOT = 4;
/**
 * A peer's score expires after this many one-minute slots, about twice as many as it takes to probe all scored nodes
 * once.
 */
const MAX_SCORE_AGE_SLOTS = 60;

export interface SlotObservation extends Observation {
  /** The number of the last one-minute slot in which the peer was probed. */
  slot: number;
}

interface LastObservation {
  slot: number;
  scorePpm?: number;
  /**
   * True if the score comes from a link that has just begun. Such a score is saved to disk, but is signed only after a
   * restart has read it back.
   */
  isNew?: boolean;
}

export class Observations {
  /** Each peer's score and the last one-minute slot in which it was probed, by node name. */
  readonly #byPeer: Map<string, LastObservation>;
  #currentSlot = Infinity;

  /** `before` holds the observations that an earlier run of this sidecar saved. */
  constructor(before: readonly SlotObservation[] = []) {
    this.#byPeer = new Map(before.map(({ peer, slot, scorePpm }) => [peer, { slot, scorePpm }]));
  }

  /** Records a peer's score. A score from a link that has just begun (`isNew`) does not replace an established one. */
  record(peer: string, slot: number, scorePpm: number, isNew = false): void {
    const before = this.#byPeer.get(peer);
    if (!isNew || before?.scorePpm === undefined || before.isNew === true)
      this.#byPeer.set(peer, { slot, scorePpm, isNew });
  }

  /**
   * Chooses the `candidates` to probe in this one-minute slot. Peers already chosen for it come first, then those never
   * scored, then those scored longest ago, so all nodes score a new node at once. Ties go to the names that follow
   * `self` in the alphabet.
   */
  choose(self: string, slot: number, candidates: readonly string[]): string[] {
    this.#currentSlot = slot;
    for (const [peer, last] of this.#byPeer) if (slot - last.slot > MAX_SCORE_AGE_SLOTS) this.#byPeer.delete(peer);
    const rank = (peer: string): number => {
      const last = this.#byPeer.get(peer)?.slot ?? 0;
      if (last === slot) return -1;
      return last > slot ? 0 : last; // A slot in the future means that the clock was set back.
    };
    const chosen = [...candidates]
      .sort((a, b) => rank(a) - rank(b) || Number(a < self) - Number(b < self) || (a < b ? -1 : 1))
      .slice(0, ROTATING_PEERS_PER_SLOT);
    for (const peer of chosen) this.#byPeer.set(peer, { ...this.#byPeer.get(peer), slot });
    return chosen;
  }

  /** Returns every observation that has a score, to be saved for the next run. */
  all(): SlotObservation[] {
    return [...this.#byPeer].flatMap(([peer, { scorePpm, slot }]) =>
      scorePpm === undefined ? [] : [{ peer, scorePpm, slot }],
    );
  }

  /**
   * Returns the newest scores to sign. It omits those dated in the future, and those of `linked` peers, for which the
   * node signs full link reports.
   */
  list(linked: ReadonlySet<string | undefined>): Observation[] {
    return this.all()
      .filter(
        ({ peer, slot }) => slot <= this.#currentSlot && !linked.has(peer) && this.#byPeer.get(peer)?.isNew !== true,
      )
      .sort((a, b) => b.slot - a.slot)
      .slice(0, MAX_LINKS)
      .map(({ peer, scorePpm }) => ({ peer, scorePpm }))
      .sort((a, b) => (a.peer < b.peer ? -1 : 1));
  }
}
