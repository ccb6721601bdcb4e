/**
 * Runs the scan that a user requests with `hypercore probe --scan`: all tests of one peer at once, within a fixed time.
 * It only measures, and the command evaluates the figures. They are not signed, and do not affect the link's routine
 * scans.
 */
import { median } from "../../../beacon/quality/statistics.js";
import { omitUndefined } from "../../../beacon/omit-undefined.js";
import type { Clock } from "../../../runtime/clock.js";
import { type BadPaths, findBadPaths } from "./bad-paths.js";
import { largestPacket, type PathTestNetwork, testTcp } from "./path-tests.js";
import type { RoundScheduler } from "./round-scheduler.js";
import { type Handshake, SCAN_FLOW_COUNT, type ScanNetwork, type ScanTarget, STEADY_FLOW } from "./scan-network.js";

export interface ScanFigures {
  /**
   * This counts the valid rounds. Each has one probe from the regular probes' source port and one from each of the
   * scan's ports.
   */
  rounds: number;
  /** The list has the number of replies on each flow (source port). The regular probes' flow comes first. */
  replies: number[];
  /** The median round trip, including the time in the peer's reflector. */
  rttUs?: number;
  badPaths?: BadPaths;
  /**
   * `mtu` is the size of the largest IP packet that was tried, and `packetBytes` that of the largest one that passed.
   */
  mtu: number;
  packetBytes?: number;
  /**
   * The result of a TCP handshake with the peer's gossip port. `tcpPort` is absent if the sidecar does not know that
   * port.
   */
  tcp: Handshake;
  tcpPort?: number;
}

export interface OnDemandScanDeps {
  network: ScanNetwork;
  /** The routine scanner's round scheduler, so that all scans of this node share one rate limit. */
  rounds: Pick<RoundScheduler, "send">;
  clock: Pick<Clock, "monoMs" | "sleep">;
  signal: AbortSignal;
}

/**
 * This many rounds are about 1,000 probes, enough to show a loss of 1 %. They take 6 s if no other link is scanned
 * meanwhile.
 */
const MAX_ROUNDS = 30;
/** No test starts after this time. Including running tests and the command's startup, a scan then ends within 15 s. */
const SCAN_DEADLINE_MS = 9_000;
/** This many rounds of probes are queued at once, so that the node's routine scans do not starve this one. */
const QUEUED_ROUNDS = 4;
/** The scan gives up on a peer after this many rounds without any reply. */
const MAX_UNANSWERED_ROUNDS = 12;
const RTT_PROBES = 7;
const RTT_PROBE_SPACING_MS = 20;
/**
 * A large probe counts as lost after this time plus two round trips. With the regular timeout, the binary search for
 * the path MTU could take 17 s.
 */
const LARGE_PROBE_TIMEOUT_MS = 250;
/**
 * If small probes lose more than this, a failed packet size or TCP test is discarded, because all copies of a large
 * probe or a SYN can then be lost by chance.
 */
const MAX_SMALL_PROBE_LOSS_RATIO = 1 / 3;

/** Rejects if the scan's source ports cannot be opened. If the signal aborts, it resolves with the figures so far. */
export function scanNow(target: ScanTarget, deps: OnDemandScanDeps): Promise<ScanFigures> {
  return deps.network.withFlows(target, () => new OnDemandScan(target, deps).run());
}

class OnDemandScan {
  readonly #endMs: number;
  readonly #roundReplies: boolean[][] = [];
  #sentRounds = 0;

  constructor(
    private readonly target: ScanTarget,
    private readonly deps: OnDemandScanDeps,
  ) {
    this.#endMs = deps.clock.monoMs() + SCAN_DEADLINE_MS;
  }

  async run(): Promise<ScanFigures> {
    const { mtu, gossip } = this.target;
    let onFlow = (_flow: number | undefined): void => {};
    const passing = new Promise<number | undefined>((resolve) => (onFlow = resolve));
    const sending = Promise.all(Array.from({ length: QUEUED_ROUNDS }, () => this.#sendRounds(onFlow)));
    void sending.then(() => onFlow(undefined));
    const flow = await passing;
    const found = flow === undefined ? { tcp: await this.#handshake() } : await this.#testFlow(flow);
    await sending;

    const rounds = this.#roundReplies.length;
    const replies = Array.from(
      { length: SCAN_FLOW_COUNT + 1 },
      (_, at) => this.#roundReplies.filter((round) => round[at]).length,
    );
    const figures: ScanFigures = omitUndefined({ rounds, replies, mtu, tcpPort: gossip?.port, ...found });
    if (flow === undefined) return figures;
    if (1 - (replies[flow] ?? 0) / rounds > MAX_SMALL_PROBE_LOSS_RATIO) {
      if (figures.packetBytes !== mtu) delete figures.packetBytes;
      if (figures.tcp === "blocked") figures.tcp = "unknown";
    }
    const hasNewFlows = replies.findLastIndex((count) => count > 0) > STEADY_FLOW;
    return omitUndefined({ badPaths: hasNewFlows ? findBadPaths(this.#roundReplies) : undefined, ...figures });
  }

  get #isOver(): boolean {
    return this.deps.signal.aborted || this.deps.clock.monoMs() >= this.#endMs;
  }

  /**
   * Sends rounds of probes until the scan has enough. After each round with a reply, it passes a flow that got one to
   * `onFlow`.
   */
  async #sendRounds(onFlow: (flow: number) => void): Promise<void> {
    const results = this.#roundReplies;
    const isSilent = (): boolean =>
      results.length >= MAX_UNANSWERED_ROUNDS && !results.some((round) => round.includes(true));
    const underWay: Promise<void>[] = [];
    const count = (replies: boolean[] | undefined): void => {
      if (replies === undefined) return void (this.#sentRounds -= 1);
      results.push(replies);
      if (replies.includes(true)) onFlow(replies.lastIndexOf(true));
    };
    while (this.#sentRounds < MAX_ROUNDS && !this.#isOver && !isSilent()) {
      this.#sentRounds += 1;
      const { started, replies } = await this.deps.rounds.send(this.target);
      underWay.push(replies.then(count));
      await started;
    }
    await Promise.all(underWay);
  }

  /** Tries a TCP handshake, which tells whether the host is up when no probe gets a reply. */
  async #handshake(): Promise<Handshake> {
    const { gossip } = this.target;
    if (gossip === undefined || this.deps.signal.aborted) return "unknown";
    const results = await Promise.all([1, 2, 3].map(() => this.deps.network.handshake(gossip)));
    return results.find((result) => result !== "blocked") ?? "blocked";
  }

  async #testFlow(flow: number): Promise<Pick<ScanFigures, "rttUs" | "packetBytes" | "tcp">> {
    const { target } = this;
    const rttUs = await this.#roundTripUs(flow);
    const network = this.#networkWithShortTimeout(flow, LARGE_PROBE_TIMEOUT_MS + (2 * (rttUs ?? 0)) / 1_000);
    const [packetBytes, tcp] = await Promise.all([
      this.#retryUntilResult(() => largestPacket(network, target, { flow, bytes: target.mtu }), undefined),
      target.gossip === undefined
        ? this.#handshake()
        : this.#retryUntilResult(() => testTcp(network, target), "unknown"),
    ]);
    return omitUndefined({ rttUs, packetBytes, tcp });
  }

  async #roundTripUs(flow: number): Promise<number | undefined> {
    const { network, clock, signal } = this.deps;
    const timed = Array.from({ length: RTT_PROBES }, async (_, at) => {
      await clock.sleep((at + 1) * RTT_PROBE_SPACING_MS, signal);
      const startMs = clock.monoMs();
      const replies = await network.exchange(this.target, [{ flow }]).replies;
      return replies?.[0] === true ? [(clock.monoMs() - startMs) * 1_000] : [];
    });
    return median((await Promise.all(timed)).flat());
  }

  /** Repeats a test until it has a result or the deadline has passed. */
  async #retryUntilResult<T>(test: () => Promise<T>, noResult: T): Promise<T> {
    while (!this.#isOver) {
      const result = await test();
      if (result !== noResult) return result;
      await this.deps.clock.sleep(LARGE_PROBE_TIMEOUT_MS, this.deps.signal);
    }
    return noResult;
  }

  /**
   * Wraps the network for the tests of path-tests.ts. Every probe uses a flow that is known to work, times out after
   * `timeoutMs`, and has no result after the deadline. A short timeout is safe, because a large probe counts as lost
   * only if a small one sent after it was answered in time.
   */
  #networkWithShortTimeout(flow: number, timeoutMs: number): PathTestNetwork {
    const { network, clock, signal } = this.deps;
    return {
      handshake: async (to) => (this.#isOver ? "unknown" : network.handshake(to)),
      exchange: (target, probes) => {
        if (this.#isOver) return { started: Promise.resolve(), replies: Promise.resolve(undefined) };
        const timeout = clock.sleep(timeoutMs, signal).then(() => [false]);
        const each = probes.map((probe) =>
          Promise.race([network.exchange(target, [{ ...probe, flow }]).replies, timeout]),
        );
        const replies = Promise.all(each).then((all) =>
          all.includes(undefined) ? undefined : all.map((one) => one?.[0] === true),
        );
        return { started: Promise.resolve(), replies };
      },
    };
  }
}
