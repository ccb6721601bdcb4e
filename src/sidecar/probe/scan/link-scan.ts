/**
 * Scans one link in rounds, each of which is one small probe from each of 33 source ports. Two activities run side by
 * side, so that neither waits for the other:
 *
 *   check   One round, one full-size packet and one TCP handshake. It runs routinely, and after lost probes.
 *   burst   As many rounds as it takes to tell loss from chance, and from the loss of some paths (link-loss.ts).
 *
 * scanner.ts decides when a link is checked.
 */
import type { ScanResult } from "../../../beacon/diagnosis/detect/loss.js";
import type { FaultCode, LinkFault, ScanCoverage } from "../../../beacon/records/record.js";
import { omitUndefined } from "../../../beacon/omit-undefined.js";
import type { Clock } from "../../../runtime/clock.js";
import { type BadPaths, findBadPaths } from "./bad-paths.js";
import { LinkLoss } from "./link-loss.js";
import { largestPacket, testTcp } from "./path-tests.js";
import { PROBES_PER_ROUND, type RoundScheduler } from "./round-scheduler.js";
import { SCAN_FLOW_COUNT, type ScanNetwork, type ScanTarget, STEADY_FLOW } from "./scan-network.js";

export interface LinkScanDeps {
  network: ScanNetwork;
  rounds: RoundScheduler;
  clock: Clock;
  /** Reports that the link has a new fault, or seems to. `lossRatio` is given if the fault is packet loss. */
  onSuspicion(lossRatio?: number): void;
  signal: AbortSignal;
}

/** `silent` means that no probe got a reply. `unfinished` means that the check must be repeated soon. */
export type CheckOutcome = "done" | "silent" | "unfinished";

/** Every routine check of a link tests packets up to this size. */
const STANDARD_MTU = 1_500;
/** Only every fifth check of a link tries a jumbo frame, because one has as many bytes as 66 small probes. */
const CHECKS_PER_JUMBO_FRAME_TEST = 5;
/**
 * The fault `new-flows` needs this many rounds of probes in which only the regular probes' source port gets replies.
 */
const ROUNDS_TO_CONFIRM_BLOCKED_FLOWS = 3;
/**
 * After this many rounds of probes, a burst may not use the part of the probe budget that is reserved for short bursts.
 */
const MAX_SHORT_BURST_ROUNDS = 64;
/** Paths with at least this loss count as dead. */
const MIN_DEAD_PATH_LOSS_RATIO = 0.5;
/**
 * Faulty paths look repaired in one check if no probe is lost where the fault would have lost this many. The fault ends
 * only after CLEAN_CHECKS_TO_END_PATH_FAULT such checks, because the source ports of one check can all miss a faulty
 * path.
 */
const EXPECTED_LOSSES_PER_REPAIR_CHECK = 6;
const CLEAN_CHECKS_TO_END_PATH_FAULT = 3;

export class LinkScan {
  readonly loss = new LinkLoss();
  readonly #faults = new Map<FaultCode, LinkFault>();
  #badPaths: (BadPaths & { sinceMs: number; cleanChecks: number }) | undefined;
  #passedTests: ScanCoverage | undefined;
  #tcpPasses = false;
  #checkCount = 0;
  /** The size of the largest packet that passed in the last check that tried the full MTU. */
  #largestPassedBytes = 0;

  constructor(
    public target: ScanTarget,
    private readonly deps: LinkScanDeps,
  ) {}

  result(): ScanResult {
    const faults = [...this.#faults.values(), this.loss.fault, this.#pathFault()];
    return omitUndefined({
      faults: faults.filter((fault) => fault !== undefined),
      coverage: this.#passedTests,
      counts: this.loss.counts,
      tcpPasses: this.#tcpPasses,
    });
  }

  /**
   * The value is true if the link's loss is known to come from some of its parallel paths, so that it needs no further
   * measuring.
   */
  get hasBadPaths(): boolean {
    return this.#badPaths !== undefined;
  }

  /**
   * Checks the link's flows, packet size and TCP once. If `askRounds` is not 0, the peer is asked to scan the link from
   * its side with that many rounds of probes. `isThorough` forces a test of the full MTU.
   */
  async check(askRounds: number, isThorough: boolean): Promise<CheckOutcome> {
    const { network, clock } = this.deps;
    const sinceMs = clock.nowMs();
    const replies = await this.#sendRound(askRounds);
    if (replies === undefined) return "unfinished";
    if (!replies.includes(true)) return this.#checkTcpOnly();
    this.#tcpPasses = false;
    const flow = replies.lastIndexOf(true);
    if (flow === STEADY_FLOW) return this.#checkNewFlows(sinceMs);
    this.#faults.delete("new-flows");
    const arePathsDecided = await this.#updateBadPathsFault(replies, sinceMs);
    const [packetBytes, tcp] = await Promise.all([
      this.#checkPacketSize(flow, isThorough, sinceMs),
      testTcp(network, this.target),
    ]);
    if (tcp === "blocked") this.#recordFault({ what: "tcp", sinceMs });
    else if (tcp !== "unknown") this.#faults.delete("tcp");
    this.#passedTests = omitUndefined({ paths: SCAN_FLOW_COUNT, packetBytes, tcp: tcp === "connected" || undefined });
    return arePathsDecided && packetBytes !== undefined ? "done" : "unfinished";
  }

  /**
   * Sends rounds of probes until the link's loss is measured, the peer stops replying, or the daily probe budget is
   * spent.
   */
  async burst(): Promise<void> {
    const { rounds, clock, signal } = this.deps;
    const sinceMs = clock.nowMs();
    const results: boolean[][] = [];
    const underWay: Promise<void>[] = [];
    let isBroken = false;
    let hasWarned = false;
    const count = (replies: boolean[] | undefined): void => {
      // If none of the scan's own source ports gets a reply, the link's fault is something other than loss.
      isBroken ||= replies === undefined || replies.lastIndexOf(true) <= STEADY_FLOW;
      if (isBroken || replies === undefined) return;
      results.push(replies);
      this.loss.add(PROBES_PER_ROUND, countLost(replies), clock.nowMs());
      const { suspectedRatio } = this.loss;
      if (suspectedRatio === undefined || hasWarned) return;
      hasWarned = true;
      this.deps.onSuspicion(suspectedRatio);
    };
    const isNeeded = (): boolean => (this.loss.needsProbes || this.loss.seemsRecovered) && !isBroken && !signal.aborted;
    while (isNeeded() && rounds.tryTakeBurstRound(underWay.length > MAX_SHORT_BURST_ROUNDS)) {
      const { started, replies } = await rounds.send(this.target);
      const counted = replies.then(count);
      underWay.push(counted);
      // While loss is being measured, the next round starts after the first reply. While a repair is being confirmed,
      // it waits for all replies, because one lost probe ends the burst.
      await (this.loss.needsProbes ? started : counted);
    }
    await Promise.all(underWay);
    const paths = findBadPaths(results);
    if (paths === undefined) return this.loss.endBurstIfLinkIsBad();
    this.#badPaths = { sinceMs, cleanChecks: 0, ...paths };
    this.loss.reset();
  }

  async #sendRound(askRounds = 0): Promise<boolean[] | undefined> {
    return (await this.deps.rounds.send(this.target, askRounds)).replies;
  }

  /** Tries TCP after no scan probe got a reply. If TCP connects, the host is up and something blocks the probes. */
  async #checkTcpOnly(): Promise<CheckOutcome> {
    const { gossip } = this.target;
    this.#badPaths = undefined;
    this.#tcpPasses = gossip !== undefined && (await this.deps.network.handshake(gossip)) === "connected";
    return "silent";
  }

  async #checkNewFlows(sinceMs: number): Promise<CheckOutcome> {
    for (let round = 1; round < ROUNDS_TO_CONFIRM_BLOCKED_FLOWS && !this.#faults.has("new-flows"); round += 1)
      if ((await this.#sendRound())?.lastIndexOf(true) !== STEADY_FLOW) return "unfinished";
    this.#recordFault({ what: "new-flows", sinceMs });
    return "done";
  }

  /** Returns false while bad paths seem to be repaired, and another check has to confirm that. */
  async #updateBadPathsFault(replies: readonly boolean[], atMs: number): Promise<boolean> {
    const paths = this.#badPaths;
    if (paths === undefined) {
      this.loss.add(PROBES_PER_ROUND, countLost(replies), atMs);
      return true;
    }
    const expectedPerRound = PROBES_PER_ROUND * paths.shareRatio * paths.lossRatio;
    let isClean = countLost(replies) === 0;
    for (let rounds = 1; isClean && rounds * expectedPerRound < EXPECTED_LOSSES_PER_REPAIR_CHECK; rounds += 1)
      isClean = this.deps.rounds.tryTakeBurstRound(false) && (await this.#sendRound())?.includes(false) === false;
    paths.cleanChecks = isClean ? paths.cleanChecks + 1 : 0;
    if (paths.cleanChecks >= CLEAN_CHECKS_TO_END_PATH_FAULT) this.#badPaths = undefined;
    return !isClean || this.#badPaths === undefined;
  }

  /** Returns the size of the largest packet that is known to pass. */
  async #checkPacketSize(flow: number, isThorough: boolean, sinceMs: number): Promise<number | undefined> {
    const { mtu } = this.target;
    const known = this.#faults.get("large-packets")?.packetBytes;
    const isWhole = this.#checkCount++ % CHECKS_PER_JUMBO_FRAME_TEST === 0 || isThorough || known !== undefined;
    const bytes = isWhole ? mtu : Math.min(mtu, STANDARD_MTU);
    const packetBytes = await largestPacket(this.deps.network, this.target, { flow, bytes, known });
    if (packetBytes === undefined) return undefined;
    if (isWhole) this.#largestPassedBytes = packetBytes;
    if (packetBytes < bytes) {
      this.#recordFault({ what: "large-packets", sinceMs, packetBytes });
      return packetBytes;
    }
    this.#faults.delete("large-packets");
    return Math.min(mtu, Math.max(packetBytes, this.#largestPassedBytes));
  }

  #recordFault(fault: LinkFault): void {
    const known = this.#faults.get(fault.what);
    this.#faults.set(fault.what, { ...fault, sinceMs: known?.sinceMs ?? fault.sinceMs });
    if (known === undefined) this.deps.onSuspicion();
  }

  #pathFault(): LinkFault | undefined {
    if (this.#badPaths === undefined) return undefined;
    const { sinceMs, shareRatio, lossRatio } = this.#badPaths;
    return {
      what: lossRatio >= MIN_DEAD_PATH_LOSS_RATIO ? "dead-paths" : "lossy-paths",
      sinceMs,
      shareRatio,
      lossRatio,
    };
  }
}

function countLost(replies: readonly boolean[]): number {
  return replies.filter((hasReply) => !hasReply).length;
}
