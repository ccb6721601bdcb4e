/**
 * Tests the bandwidth of peers and lets them test this node: one test at a time, only while the uplink is idle, and
 * within a daily budget. The results go into the signed state. receive.ts and sender.ts do the transfer, and
 * schedule.ts decides when each peer is tested.
 */
import type { Logger } from "pino";
import { TEST_RETENTION_MS } from "../../beacon/quality/capacity.js";
import { type BandwidthTest, isNotInFuture, MAX_BANDWIDTH_TESTS } from "../../beacon/records/record.js";
import { DAY_MS } from "../../base/text/time-text.js";
import type { Clock } from "../../runtime/clock.js";
import type { HealthLog } from "../../runtime/telemetry/health-log.js";
import { isLoopback } from "../../runtime/loopback.js";
import { every } from "../../runtime/loops.js";
import type { HostPort } from "../../runtime/settings/settings.js";
import type { StoredTests, TestTransfer } from "./bandwidth-file.js";
import type { ProbePeer } from "../../sidecar/probe/peers/known-peers.js";
import type { Self } from "../../sidecar/self/self.js";
import type { BandwidthMetrics } from "./metrics.js";
import type { receiveTestTraffic } from "./receive.js";
import { TestSchedule, QuietHours } from "./schedule.js";
import type { BandwidthSender, BandwidthSenderDeps, SenderTestResult } from "./sender.js";
import { TEST_TIMEOUT_MS } from "./wire.js";

export interface BandwidthTestingDeps {
  clock: Clock;
  random: () => number;
  logger: Pick<Logger, "debug">;
  metrics: BandwidthMetrics;
  self: Pick<Self, "key">;
  receive: typeof receiveTestTraffic;
  sender(deps: BandwidthSenderDeps): Pick<BandwidthSender, "listen" | "close">;
  /** Returns the address of this node's UDP probe port. Tests use the same port number with TCP. */
  contact(): HostPort | undefined;
  /** Returns the peers that this node probes, which are also the ones that it tests. */
  observed(): readonly ProbePeer[];
  /** Returns any known node by its public key, whether this node probes it or not. */
  known(publicKey: string): ProbePeer | undefined;
  /**
   * Returns true if the named node has published a test in which it was the sender. A failed test is recorded as a
   * refusal only for such a node, because other nodes might have tests turned off.
   */
  takesPart(name: string): boolean;
  uplink: {
    /** Returns the highest rate sent or received in the last minute, in kbit/s, or undefined if it is unknown. */
    recentKbit(): number | undefined;
    /** Discards the current sample of uplink usage, so that a test's traffic does not count as workload traffic. */
    restart(): void;
  };
  /** Returns this node's capacity according to the tests so far, or undefined if it is unknown. */
  capacityKbit(): number | undefined;
  /** Pauses latency probes, which would queue behind the test's traffic. A time of 0 resumes them. */
  pauseProbes(forMs: number): void;
  /** Tests may send and receive this many octets in 24 hours. */
  budgetOctets: number;
  kept: StoredTests;
  keep(all: StoredTests): void;
  /** The logs that report failures to listen on the test port and to write the results to disk. */
  port: Pick<HealthLog, "onResult">;
  disk: Pick<HealthLog, "onResult">;
}

const POLL_INTERVAL_MS = 10_000;
/** A peer that was never tested is recorded as refusing tests once all attempts have failed for this long. */
const REFUSAL_THRESHOLD_MS = 600_000;
/** A node is idle while it uses at most a tenth of its capacity or 1 Mbit/s, whichever is more. */
const IDLE_CAPACITY_FRACTION = 0.1;
const IDLE_FLOOR_KBIT = 1_000;
/** No test starts if less than this is left of the daily budget. */
const MIN_BUDGET_OCTETS = 5_000_000;

export class BandwidthTesting {
  readonly #quietHours = new QuietHours();
  readonly #schedule: TestSchedule;
  #tests: BandwidthTest[];
  #transfers: TestTransfer[];
  #listener: { at: HostPort; sender: ReturnType<BandwidthTestingDeps["sender"]> } | undefined;
  #isTestRunning = false;

  constructor(private readonly deps: BandwidthTestingDeps) {
    const { kept, random } = deps;
    this.#schedule = new TestSchedule(random, kept.turns);
    this.#tests = kept.tests;
    this.#transfers = kept.transfers;
  }

  /** Returns the unexpired test results that this node publishes in its signed state, oldest first. */
  tests(): readonly BandwidthTest[] {
    const nowMs = this.deps.clock.nowMs();
    return this.#tests
      .filter(({ endedAtMs }) => nowMs - endedAtMs < TEST_RETENTION_MS && isNotInFuture(endedAtMs, nowMs))
      .sort((a, b) => a.endedAtMs - b.endedAtMs);
  }

  /** Runs and serves tests until the signal aborts. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, contact, uplink } = this.deps;
    await every(clock, POLL_INTERVAL_MS, async () => {
      const at = contact();
      if (at === undefined || isLoopback(at.host)) return; // a test over loopback says nothing about the network
      await this.#listenForTesters(at);
      const recentKbit = uplink.recentKbit();
      if (recentKbit !== undefined) this.#quietHours.addSample(clock.nowMs(), recentKbit);
      await this.#testNextDuePeer(signal);
    })(signal);
    await this.#listener?.sender.close();
  }

  /** Listens on the probe port's current address, moving if that has changed. The next poll retries a failure. */
  async #listenForTesters(at: HostPort): Promise<void> {
    if (this.#listener?.at.host === at.host && this.#listener.at.port === at.port) return;
    await this.#listener?.sender.close();
    this.#listener = undefined;
    const { known, port } = this.deps;
    const sender = this.deps.sender({
      keyOf: (publicKey) => known(publicKey)?.keys?.incoming,
      refuse: () => {
        const reason = this.#quietHours.isQuiet(this.deps.clock.nowMs()) ? this.#refusalReason() : "busy hour";
        if (reason === undefined) this.#beginTest();
        return reason;
      },
      ended: (octets, result) => this.#onSenderEnded(octets, result),
    });
    try {
      await sender.listen(at);
      this.#listener = { at, sender };
      port.onResult(undefined);
    } catch (error) {
      port.onResult(error);
    }
  }

  async #testNextDuePeer(signal: AbortSignal): Promise<void> {
    const { clock, self, observed, metrics, logger, random } = this.deps;
    const peers = observed().filter(({ contact }) => !isLoopback(contact.address));
    const names = peers.map(({ name }) => name);
    const due = this.#schedule.pickDuePeer(names, clock.nowMs());
    const peer = peers.find(({ name }) => name === due);
    const key = peer?.keys?.outgoing;
    if (peer === undefined || key === undefined || this.#refusalReason() !== undefined) return;
    const id = Math.floor(random() * 2 ** 32);
    this.#beginTest();
    const result = await this.deps.receive(
      { ...peer.contact, publicKey: self.key, key, id, maxOctets: this.#dailyOctetsLeft() },
      signal,
    );
    this.#endTest(result.octets);
    if (signal.aborted) return this.#saveResultsToDisk();
    metrics.bandwidthTest("received", result.octets);
    if (result.ok)
      logger.debug(
        { node: peer.name, mbit: result.kbit / 1_000, steady: result.isSteady },
        "measured a peer's outgoing bandwidth",
      );
    else logger.debug({ node: peer.name, reason: result.reason }, "a node was not tested: trying again later");
    const endedAtMs = clock.nowMs();
    const test = { id, peer: peer.name, endedAtMs, hasSent: false };
    if (result.ok) {
      this.#schedule.scheduleNextTest(peer.name, names, endedAtMs);
      return this.#addResult({ ...test, kbit: result.kbit, isSteady: result.isSteady });
    }
    // Repeated failures are recorded as a refusal, so that a node cannot keep a good rating by accepting only friendly
    // testers. A peer with an earlier result is given a day before that happens.
    const wasTested = this.#tests.some(({ peer: tested, hasSent }) => tested === peer.name && !hasSent);
    const failedForMs = this.#schedule.scheduleRetry(peer.name, names, endedAtMs);
    if (this.deps.takesPart(peer.name) && failedForMs >= (wasTested ? DAY_MS : REFUSAL_THRESHOLD_MS))
      this.#addResult({ ...test, isSteady: false });
    else this.#saveResultsToDisk();
  }

  #onSenderEnded(octets: number, result: SenderTestResult | undefined): void {
    const { clock, known, metrics, logger } = this.deps;
    this.#endTest(octets);
    const peer = known(result?.tester ?? "");
    metrics.bandwidthTest("sent", octets);
    logger.debug({ node: peer?.name ?? "", octets }, "a peer measured this node's outgoing bandwidth");
    if (result === undefined || peer === undefined) return this.#saveResultsToDisk();
    const { id, kbit, isSteady } = result;
    this.#addResult({ id, peer: peer.name, endedAtMs: clock.nowMs(), kbit, isSteady, hasSent: true });
  }

  /** Returns why no test can start, or undefined if one can. */
  #refusalReason(): string | undefined {
    const recentKbit = this.deps.uplink.recentKbit();
    const idleKbit = Math.max(IDLE_FLOOR_KBIT, IDLE_CAPACITY_FRACTION * (this.deps.capacityKbit() ?? 0));
    if (this.#isTestRunning || recentKbit === undefined || recentKbit > idleKbit) return "busy";
    return this.#dailyOctetsLeft() < MIN_BUDGET_OCTETS ? "budget" : undefined;
  }

  #beginTest(): void {
    this.#isTestRunning = true;
    this.deps.pauseProbes(TEST_TIMEOUT_MS);
    this.deps.uplink.restart();
  }

  #endTest(octets: number): void {
    const { clock, pauseProbes, uplink } = this.deps;
    this.#isTestRunning = false;
    pauseProbes(0);
    uplink.restart();
    const nowMs = clock.nowMs();
    this.#transfers = [...this.#transfers.filter(({ atMs }) => nowMs - atMs < DAY_MS), { atMs: nowMs, octets }];
  }

  #dailyOctetsLeft(): number {
    const nowMs = this.deps.clock.nowMs();
    const recent = this.#transfers.filter(({ atMs }) => nowMs - atMs < DAY_MS && isNotInFuture(atMs, nowMs));
    return recent.reduce((left, { octets }) => left - octets, this.deps.budgetOctets);
  }

  #addResult(test: BandwidthTest): void {
    // Results dated in the future come from a wrong clock. They go first in the list, so they are dropped first.
    const later = this.#tests.filter(({ endedAtMs }) => !isNotInFuture(endedAtMs, this.deps.clock.nowMs()));
    this.#tests = [...later, ...this.tests(), test].slice(-MAX_BANDWIDTH_TESTS);
    this.#saveResultsToDisk();
  }

  #saveResultsToDisk(): void {
    const { clock, keep, disk } = this.deps;
    try {
      keep({ tests: this.#tests, turns: this.#schedule.entriesToStore(clock.nowMs()), transfers: this.#transfers });
      disk.onResult(undefined);
    } catch (error) {
      disk.onResult(error);
    }
  }
}
