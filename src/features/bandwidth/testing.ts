/**
 * Tests the bandwidth of other nodes, and lets them test this one: never beside users' traffic, within a daily budget,
 * one test at a time. Its results go into the signed state. The transfer itself is in receive.ts and sender.ts, and who
 * is tested when in schedule.ts.
 */
import { TESTS_KEPT_MS } from "../../beacon/quality/capacity.js";
import { type BandwidthTest, isPast, MAX_BANDWIDTH_TESTS } from "../../beacon/records/record.js";
import type { Runtime } from "../../runtime/runtime.js";
import type { HealthLog } from "../../runtime/health-log.js";
import { isLoopback } from "../../runtime/loopback.js";
import { every } from "../../runtime/loops.js";
import type { HostPort } from "../../runtime/settings.js";
import type { KeptTests, Transfer } from "./bandwidth-file.js";
import type { ProbePeer } from "../../sidecar/probe/known-peers.js";
import type { Self } from "../../sidecar/self/self.js";
import type { BandwidthMetrics } from "./metrics.js";
import { QuietHours } from "./quiet-hours.js";
import type { receive } from "./receive.js";
import { DAY_MS, TestSchedule } from "./schedule.js";
import type { BandwidthSender, SenderDeps, SentTest } from "./sender.js";
import { WHOLE_MS } from "./wire.js";

export interface TestingDeps extends Pick<Runtime, "clock" | "random" | "logger"> {
  metrics: BandwidthMetrics;
  self: Pick<Self, "key">;
  receive: typeof receive;
  sender(deps: SenderDeps): Pick<BandwidthSender, "listen" | "close">;
  /** Where this node answers probes, with UDP. Tests use the same port number with TCP. */
  contact(): HostPort | undefined;
  /** The nodes that this one probes, and any node that it knows, by public key. */
  observed(): readonly ProbePeer[];
  known(publicKey: string): ProbePeer | undefined;
  /** Whether the node, by its name, has signed a test by anyone. Otherwise it makes none, and refuses nobody. */
  takesPart(name: string): boolean;
  uplink: {
    /** The most that was sent or received in the last minute, in kbit/s. Undefined: unknown. */
    recentKbit(): number | undefined;
    /** What is on the way now does not count as traffic of users. */
    restart(): void;
  };
  /** By the tests until now. */
  capacityKbit(): number | undefined;
  /** What is probed meanwhile waits behind the test. */
  pauseProbes(forMs: number): void;
  /** For a day, sent and received. */
  budgetOctets: number;
  kept: KeptTests;
  keep(all: KeptTests): void;
  /** Where other nodes can test this one, and where the results are kept. */
  port: Pick<HealthLog, "onResult">;
  disk: Pick<HealthLog, "onResult">;
}

const LOOK_MS = 10_000;
/** A node that was never tested before, and cannot be tested for so long, has refused. */
const REFUSED_MS = 600_000;
/** A node that uses less than this share of what it can is idle. Before that is known: less than this rate. */
const IDLE_SHARE = 0.1;
const IDLE_KBIT = 1_000;
/** A test is not begun with less. */
const LEAST_OCTETS = 5_000_000;

export class BandwidthTesting {
  readonly #quiet = new QuietHours();
  readonly #schedule: TestSchedule;
  #tests: readonly BandwidthTest[];
  #transfers: readonly Transfer[];
  #listening: { at: HostPort; sender: ReturnType<TestingDeps["sender"]> } | undefined;
  #isBusy = false;

  constructor(private readonly deps: TestingDeps) {
    const { kept, random } = deps;
    this.#schedule = new TestSchedule(random, kept.turns);
    this.#tests = kept.tests;
    this.#transfers = kept.transfers;
  }

  /** For the signed state. */
  tests(): readonly BandwidthTest[] {
    const nowMs = this.deps.clock.nowMs();
    return this.#tests
      .filter(({ endedAtMs }) => nowMs - endedAtMs < TESTS_KEPT_MS && isPast(endedAtMs, nowMs))
      .sort((a, b) => a.endedAtMs - b.endedAtMs);
  }

  /** Until the signal aborts. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, contact, uplink } = this.deps;
    await every(clock, LOOK_MS, async () => {
      const at = contact();
      if (at === undefined || isLoopback(at.host)) return; // which carries any amount, and says nothing of a network
      await this.#open(at);
      const recentKbit = uplink.recentKbit();
      if (recentKbit !== undefined) this.#quiet.note(clock.nowMs(), recentKbit);
      await this.#testNext(signal);
    })(signal);
    await this.#listening?.sender.close();
  }

  /** Follows the port of the probes to another address. Tries again later if it fails. */
  async #open(at: HostPort): Promise<void> {
    if (this.#listening?.at.host === at.host && this.#listening.at.port === at.port) return;
    await this.#listening?.sender.close();
    this.#listening = undefined;
    const { known, port } = this.deps;
    const sender = this.deps.sender({
      keyOf: (publicKey) => known(publicKey)?.keys?.incoming,
      refuse: () => {
        const reason = this.#quiet.isQuiet(this.deps.clock.nowMs()) ? this.#whyNot() : "busy hour";
        if (reason === undefined) this.#begin();
        return reason;
      },
      ended: (octets, result) => this.#sent(octets, result),
    });
    try {
      await sender.listen(at);
      this.#listening = { at, sender };
      port.onResult(undefined);
    } catch (error) {
      port.onResult(error);
    }
  }

  async #testNext(signal: AbortSignal): Promise<void> {
    const { clock, self, observed, metrics, logger, random } = this.deps;
    const peers = observed().filter(({ contact }) => !isLoopback(contact.address));
    const names = peers.map(({ name }) => name);
    const due = this.#schedule.next(names, clock.nowMs());
    const peer = peers.find(({ name }) => name === due);
    const key = peer?.keys?.outgoing;
    if (peer === undefined || key === undefined || this.#whyNot() !== undefined) return;
    const id = Math.floor(random() * 2 ** 32);
    this.#begin();
    const result = await this.deps.receive(
      { ...peer.contact, publicKey: self.key, key, id, mostOctets: this.#budgetLeft() },
      signal,
    );
    this.#end(result.octets);
    if (signal.aborted) return this.#keep();
    metrics.bandwidthTest("received", result.octets);
    if (result.ok)
      logger.debug(
        { node: peer.name, mbit: result.kbit / 1_000, steady: result.isSteady },
        "measured what a node can send",
      );
    else logger.debug({ node: peer.name, reason: result.reason }, "a node was not tested: trying again later");
    const endedAtMs = clock.nowMs();
    const test = { id, peer: peer.name, endedAtMs, hasSent: false };
    if (result.ok) {
      this.#schedule.tested(peer.name, names, endedAtMs);
      return this.#add({ ...test, kbit: result.kbit, isSteady: result.isSteady });
    }
    // A node that lets only its friends test it must not look good for long. An earlier result counts for another day.
    const wasTested = this.#tests.some(({ peer: tested, hasSent }) => tested === peer.name && !hasSent);
    const failedForMs = this.#schedule.failed(peer.name, names, endedAtMs);
    if (this.deps.takesPart(peer.name) && failedForMs >= (wasTested ? DAY_MS : REFUSED_MS))
      this.#add({ ...test, isSteady: false });
    else this.#keep();
  }

  #sent(octets: number, result: SentTest | undefined): void {
    const { clock, known, metrics, logger } = this.deps;
    this.#end(octets);
    const peer = known(result?.tester ?? "");
    metrics.bandwidthTest("sent", octets);
    logger.debug({ node: peer?.name ?? "", octets }, "a node measured what this one can send");
    if (result === undefined || peer === undefined) return this.#keep();
    const { id, kbit, isSteady } = result;
    this.#add({ id, peer: peer.name, endedAtMs: clock.nowMs(), kbit, isSteady, hasSent: true });
  }

  /** Undefined: a test can begin. */
  #whyNot(): string | undefined {
    const recentKbit = this.deps.uplink.recentKbit();
    const idleKbit = Math.max(IDLE_KBIT, IDLE_SHARE * (this.deps.capacityKbit() ?? 0));
    if (this.#isBusy || recentKbit === undefined || recentKbit > idleKbit) return "busy";
    return this.#budgetLeft() < LEAST_OCTETS ? "budget" : undefined;
  }

  #begin(): void {
    this.#isBusy = true;
    this.deps.pauseProbes(WHOLE_MS);
    this.deps.uplink.restart();
  }

  #end(octets: number): void {
    const { clock, pauseProbes, uplink } = this.deps;
    this.#isBusy = false;
    pauseProbes(0);
    uplink.restart();
    const nowMs = clock.nowMs();
    this.#transfers = [...this.#transfers.filter(({ atMs }) => nowMs - atMs < DAY_MS), { atMs: nowMs, octets }];
  }

  #budgetLeft(): number {
    const nowMs = this.deps.clock.nowMs();
    const recent = this.#transfers.filter(({ atMs }) => nowMs - atMs < DAY_MS && isPast(atMs, nowMs));
    return recent.reduce((left, { octets }) => left - octets, this.deps.budgetOctets);
  }

  #add(test: BandwidthTest): void {
    // Those that are not counted, because a clock was wrong, are the first to go.
    const later = this.#tests.filter(({ endedAtMs }) => !isPast(endedAtMs, this.deps.clock.nowMs()));
    this.#tests = [...later, ...this.tests(), test].slice(-MAX_BANDWIDTH_TESTS);
    this.#keep();
  }

  #keep(): void {
    const { clock, keep, disk } = this.deps;
    try {
      keep({ tests: this.#tests, turns: this.#schedule.all(clock.nowMs()), transfers: this.#transfers });
      disk.onResult(undefined);
    } catch (error) {
      disk.onResult(error);
    }
  }
}
