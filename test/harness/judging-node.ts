/** Feeds a FaultLog with the regular probes of one node, for tests of what one end of a link detects. */
import { FaultLog } from "../../src/beacon/diagnosis/detect/fault-log.js";
import type { ScanResult } from "../../src/beacon/diagnosis/detect/loss.js";
import type { CountedProbe } from "../../src/beacon/diagnosis/detect/probes.js";
import type { LinkFault } from "../../src/beacon/records/record.js";

export const MS = 1_000;
export const START_MS = 1_795_464_000_000;
/** A round-trip time in milliseconds, or undefined for a lost probe. */
type RttMs = number | undefined;
export type Behaviour = (second: number) => RttMs;
export const good: Behaviour = () => 1;
/** Returns a link that behaves like `bad` during these seconds, and is good otherwise. */
export const during =
  (fromS: number, toS: number, bad: Behaviour): Behaviour =>
  (second) =>
    second >= fromS && second < toS ? bad(second) : 1;
export const late: Behaviour = () => 42;
export const lost: Behaviour = () => undefined;

/** Simulates a node that probes each peer once a second and updates its fault log every `everyS` seconds. */
export class JudgingNode {
  second = 0;
  canJudge = true;
  usualUs: number | undefined;
  everyS = 1;
  /** If set, the scans of all links have this result. */
  scan: ScanResult | undefined;
  readonly #probes = new Map<string, CountedProbe[]>();

  constructor(
    private readonly peers: Record<string, Behaviour>,
    readonly log = new FaultLog(),
  ) {}

  /**
   * Runs until the link to peer b is bad or good again, and returns that second. Returns undefined if `toS` comes
   * first.
   */
  until(isBad: boolean, toS: number): number | undefined {
    while (this.second < toS) {
      this.pass(1);
      if (this.open().length > 0 === isBad) return this.second - 1;
    }
    return undefined;
  }

  pass(seconds: number): this {
    for (const endS = this.second + seconds; this.second < endS; this.second += 1) {
      const sentAtMs = START_MS + this.second * MS;
      for (const [peer, behaviour] of Object.entries(this.peers)) {
        const ms = behaviour(this.second);
        const sequence = this.second;
        const probe: CountedProbe =
          ms === undefined
            ? { sequence, sentAtMs, outcome: "lost" }
            : {
                sequence,
                sentAtMs,
                outcome: "received",
                rttUs: ms * MS,
                reflectorSequence: sequence,
                reordered: false,
              };
        this.#probes.set(peer, [...(this.#probes.get(peer) ?? []), probe].slice(-300));
      }
      const { usualUs, scan } = this;
      const links = [...this.#probes].map(([peer, probes]) => ({ peer, probes, usualUs, scan }));
      if (this.second % this.everyS === 0) this.log.updateFaults(links, sentAtMs + MS, this.canJudge);
    }
    return this;
  }

  /** Returns the node as it starts again from its saved state, after this many seconds. */
  restarted(downS = 5, saved = this.log.savedLinks()): JudgingNode {
    const faults = this.log.all(new Set(), START_MS + this.second * MS);
    const byPeer = Object.keys(this.peers).map(
      (name) => [name, faults.filter(({ peer }) => peer === name).map(({ fault }) => fault)] as const,
    );
    const node = new JudgingNode(this.peers, new FaultLog(byPeer, saved));
    return Object.assign(node, { second: this.second + downS, everyS: this.everyS, usualUs: this.usualUs });
  }

  /** Runs for this time, and returns each set of active faults that the link to peer b goes through. */
  states(seconds: number): string[] {
    const seen: string[] = [];
    for (let left = seconds; left > 0; left -= this.everyS) {
      const state = this.pass(this.everyS)
        .open()
        .map(({ what }) => what)
        .join();
      if (state !== seen.at(-1)) seen.push(state);
    }
    return seen;
  }

  faults(peer = "b"): (Omit<LinkFault, "sinceMs" | "untilMs"> & { sinceS: number; untilS?: number })[] {
    const second = (ms: number): number => (ms - START_MS) / MS;
    return this.log.faultsForLinkReport(peer).map(({ sinceMs, untilMs, ...fault }) => ({
      ...fault,
      sinceS: second(sinceMs),
      ...(untilMs === undefined ? {} : { untilS: second(untilMs) }),
    }));
  }

  open(peer = "b") {
    return this.faults(peer).filter(({ untilS }) => untilS === undefined);
  }
}
