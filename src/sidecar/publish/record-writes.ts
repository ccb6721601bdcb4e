/**
 * Writes this node's newest records to Consul: the state to KV, and the beacon to the service registration and as a
 * user event. The three targets are independent, and each has at most one write in flight, so a slow one delays neither
 * the others nor the TTL check. A record that could not be written is replaced by the next one.
 *
 * A change of the service waits for the window that all sidecars share (`CATALOG_WINDOW`). A service that Consul lacks,
 * or has with another key or address, is registered at once.
 */
import { EVENT_NAME, stateKey } from "../../beacon/records/consul-documents.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { Beacon, NodeState } from "../../beacon/records/record.js";
import type { PinStore } from "../../beacon/trust/pins.js";
import type { ConsulApi } from "../../agents/consul/api.js";
import type { Backoff } from "../../runtime/limits/backoff.js";
import { type Clock, msUntilTick } from "../../runtime/clock.js";
import type { WriteTarget } from "../../runtime/telemetry/metrics/publish.js";
import type { Self, SignedRecords } from "../self/self.js";
import type { PublishTelemetry } from "./publish-telemetry.js";
import type { OwnDiagnosis } from "../view/own-diagnosis.js";
import { type CadenceLimits, CATALOG_WINDOW, TYPICAL_BEACON_BYTES } from "../self/cadence.js";
import { STARTUP_WRITES_PER_NODE, firstWriteDelayMs } from "./first-write.js";
import type { OwnPin } from "./own-key/own-pin.js";
import { Registration } from "./registration.js";
import { beaconChangeDetector, type ChangeDetector, hasStateChanged } from "./significance.js";
import { StateWriter, DigestWriter } from "./state-writer.js";
import { ThrottledWriter, type WriteOutcome, type WriteReason } from "./throttled-writer.js";

export interface RecordWritesDeps {
  clock: Clock;
  random: () => number;
  /** Creates a backoff. Each write target has its own. */
  backoff: () => Backoff;
  consul: ConsulApi;
  self: Self;
  pin: Pick<OwnPin, "publish">;
  pins: Pick<PinStore, "setOwnPin">;
  diagnosis: Pick<OwnDiagnosis, "current">;
  limits: CadenceLimits;
  observer: Pick<PublishTelemetry, "startupDelayed" | "wrote" | "eventTooLarge">;
  /** Returns the port to register: the gRPC port if peers can reach it over mTLS at `address`, or else a placeholder. */
  grpcPort: (address: string) => number;
}

/** Consul 1.22 and later refuse a larger user event, as do the last releases of 1.21 (agent/event_endpoint.go). */
const MAX_EVENT_BYTES = 300;

const PIN_CHECK_INTERVAL_MS = 60_000;

/**
 * An unchanged beacon is rewritten after this many publish intervals. That is only a fallback, because each write of
 * the state also triggers one of the beacon.
 */
const BEACON_INTERVAL_FACTOR = 1.25;

export class RecordWrites {
  readonly #registration: Registration;
  readonly #serviceThrottle: ThrottledWriter<Beacon>;
  readonly #stateThrottle: ThrottledWriter<NodeState>;
  readonly #stateWriter: StateWriter;
  readonly #digestWriter: DigestWriter;
  /** Consul had this index for the node's state after the last write. Another index means that someone changed it. */
  #stateIndex: string | undefined;
  /** The promise resolves when the startup delay is over (first-write.ts). */
  #startupDelay: Promise<void> | undefined;
  /** `#nextPinCheckMs` and `#nextEventMs` are times on the monotonic clock. */
  #nextPinCheckMs = 0;
  #pendingPinCheck: Promise<void> | undefined;
  #nextEventMs: number;
  #eventBytes = TYPICAL_BEACON_BYTES;
  /** This node's random moment in each window, counted from the window's start. */
  #windowOffsetMs: number | undefined;
  /** True while a write of the service waits for the window. It is not in flight, so nothing else waits for it. */
  #isAwaitingWindow = false;
  readonly #inFlight = new Map<WriteTarget, Promise<void>>();

  constructor(private readonly deps: RecordWritesDeps) {
    const { consul, self, clock, random, backoff, limits, diagnosis } = deps;
    const writer = <R>(hasChanged: ChangeDetector<R>) =>
      new ThrottledWriter({
        hasChanged,
        budget: self.writeBudget,
        backoff: backoff(),
        random,
        monoMs: () => clock.monoMs(),
      });
    this.#registration = new Registration(consul, limits.measureIntervalMs, deps.grpcPort);
    const beaconChanged = beaconChangeDetector();
    this.#serviceThrottle = writer<Beacon>(
      (before, now, monoMs) =>
        beaconChanged(before, now, monoMs) || this.#registration.isNetworkCheckStale(diagnosis.current, now),
    );
    this.#stateThrottle = writer(hasStateChanged);
    this.#stateWriter = new StateWriter(consul);
    this.#digestWriter = new DigestWriter(consul);
    this.#nextEventMs = clock.monoMs();
  }

  /** Returns the payload size of the last user event. */
  get eventBytes(): number {
    return this.#eventBytes;
  }

  /** Resolves when no write is in flight. */
  async idle(): Promise<void> {
    while (this.#inFlight.size > 0) await Promise.all(this.#inFlight.values());
  }

  /** Removes the service and the state from Consul; the pinned key stays. Rejects with ConsulError. */
  async leave(signal: AbortSignal): Promise<void> {
    const { signing } = this.deps.self;
    if (signing === undefined) return; // The node never joined, or the service belongs to another process.
    await this.#registration.deregister(signal);
    await Promise.all([
      this.#stateWriter.remove(signing.node, { signal }),
      this.#digestWriter.remove(signing.node, { signal }),
    ]);
  }

  /**
   * Schedules a rewrite of the service or the state if Consul lost it or someone changed it. Rejects with ConsulError.
   */
  async reconcile(signal: AbortSignal): Promise<void> {
    const { signing } = this.deps.self;
    if (signing === undefined || this.#inFlight.size > 0) return;
    if (this.#serviceThrottle.last !== undefined && !(await this.#registration.isAsRegistered(signal)))
      this.#serviceThrottle.forget();
    const index = this.#stateIndex;
    if (index === undefined || this.#stateThrottle.last === undefined) return;
    const storedIndex = await this.#readStateIndex(signing.node, signal);
    if (storedIndex === index || index !== this.#stateIndex) return; // The state is unchanged, or this process rewrote it.
    this.#stateThrottle.forget();
    this.#stateWriter.forget();
  }

  /** Returns the state's Consul index, which changes with every write and is cheaper to read than the value. */
  async #readStateIndex(node: string, signal: AbortSignal): Promise<string> {
    return (await this.deps.consul.kvKeys(stateKey(node), { signal })).index;
  }

  /**
   * Waits until no write is in flight, calls `change` to replace the node's key, and then republishes all records with
   * the new key.
   */
  async rekey(change: () => void): Promise<void> {
    await this.idle();
    change();
    this.#nextPinCheckMs = 0;
    // The user event is delayed, because peers would reject its new key until they have seen that key in the catalog.
    this.republish(1.5 * this.deps.limits.measureIntervalMs);
  }

  /** Makes the next call of `offer` write the service and the state, and schedules a user event after `eventInMs`. */
  republish(eventInMs = 0): void {
    this.#serviceThrottle.forget();
    this.#stateThrottle.forget();
    this.#nextEventMs = this.deps.clock.monoMs() + eventInMs;
  }

  /** Forgets all that was written, because the node has joined a cluster that has none of its records. */
  resetForNewCluster(): void {
    this.republish();
    this.#nextPinCheckMs = 0;
    this.#startupDelay = undefined;
    this.#stateWriter.forget();
    this.deps.self.published = undefined;
  }

  /**
   * Starts the writes that are due, and returns without waiting for them. A delayed write uses the records that are
   * newest when it begins.
   */
  offer(records: SignedRecords, signal: AbortSignal): void {
    const { self } = this.deps;
    const mayWrite = (this.#startupDelay ??= this.#awaitStartupDelay(signal));
    const newest = () => mayWrite.then(() => self.newest ?? records);
    // The order is pin, state, beacon. Peers must find the key in KV before they see a record signed with it, and they
    // take a new beacon in the catalog as the sign that the state has changed too.
    const offerBeacon = () =>
      this.#startWrite("service", async () => {
        if (this.#serviceThrottle.last === undefined) await this.#inFlight.get("kv");
        const { beacon } = await newest();
        await this.#offerBeacon(beacon, signal);
      });
    this.#startWrite("kv", async () => {
      const isWritten = await this.#offerState((await newest()).state, signal);
      self.published = this.#stateThrottle.last;
      if (!isWritten) return;
      self.hasPublished = true;
      this.#serviceThrottle.hasten();
      offerBeacon();
    });
    offerBeacon();
    this.#startWrite("event", async () => this.#fireEvent((await newest()).beacon, signal));
  }

  async passTtl(signal: AbortSignal): Promise<void> {
    // Registering the service also passes its TTL check, so there is nothing to renew before that.
    if (this.deps.self.signing === undefined || this.#serviceThrottle.last === undefined) return;
    await this.#writeAndReportOutcome("check", signal, async () => {
      if (!(await this.#registration.pass(signal))) this.#serviceThrottle.forget();
      return "written";
    });
  }

  /** Never rejects: if Consul is unreachable, the delay is skipped, and the writes fail and back off. */
  async #awaitStartupDelay(signal: AbortSignal): Promise<void> {
    const { consul, clock, random, self, observer } = this.deps;
    const { publishIntervalMs } = self.cadence;
    const node = self.node?.node ?? "";
    const waitMs = await firstWriteDelayMs({ consul, clock, random }, node, publishIntervalMs, signal).catch(() => 0);
    if (waitMs === 0) return;
    observer.startupDelayed(waitMs);
    // Charging the startup writes to the budget delays this node's later writes while others start.
    self.writeBudget.addDebt(STARTUP_WRITES_PER_NODE);
    await clock.sleep(waitMs, signal);
  }

  /** Starts a write unless the target has one in flight. Skipping is safe, because the next tick has a newer record. */
  #startWrite(target: WriteTarget, act: () => Promise<void>): void {
    if (this.#inFlight.has(target)) return;
    this.#inFlight.set(
      target,
      act().finally(() => this.#inFlight.delete(target)),
    );
  }

  /** Concurrent callers share one check of the pin. */
  #ensurePin(signal: AbortSignal): Promise<void> {
    return (this.#pendingPinCheck ??= this.#checkPin(signal).finally(() => (this.#pendingPinCheck = undefined)));
  }

  async #checkPin(signal: AbortSignal): Promise<void> {
    const { self, clock, pin, pins } = this.deps;
    const { nodeRef } = self;
    if (nodeRef === undefined || clock.monoMs() < this.#nextPinCheckMs) return;
    await this.#writeAndReportOutcome("pin", signal, async () => {
      const own = await pin.publish(nodeRef, signal);
      if (own !== undefined) pins.setOwnPin(own);
      // The pin is checked periodically, because an operator can accept a new key or restore Consul from a backup.
      this.#nextPinCheckMs = clock.monoMs() + Math.min(PIN_CHECK_INTERVAL_MS, self.cadence.publishIntervalMs);
      return own === undefined ? "not-due" : "written";
    });
  }

  /** Writes the state if it is due, and returns true if it was written. */
  async #offerState(state: Verified<NodeState>, signal: AbortSignal): Promise<boolean> {
    await this.#ensurePin(signal);
    const { reason, outcome } = this.#stateThrottle.reserve(state.record);
    const write = async () =>
      outcome ??
      this.#stateThrottle.write(state.record, this.deps.self.cadence.publishIntervalMs, async () => {
        await this.#stateWriter.write(state, { signal }, await this.#digestWriter.planUpdate(state, { signal }));
        this.#stateIndex = await this.#readStateIndex(state.record.node, signal).catch(() => "");
      });
    return (await this.#writeAndReportOutcome("kv", signal, write, reason)) === "written";
  }

  /** Registers the beacon if it is due, at once or in the next window. */
  async #offerBeacon(beacon: Verified<Beacon>, signal: AbortSignal): Promise<void> {
    const { self, observer } = this.deps;
    if (this.#isAwaitingWindow && this.#serviceThrottle.last !== undefined) return;
    await this.#ensurePin(signal);
    // The token is taken before the wait, because the state's writes could otherwise use up the budget first.
    const { reason, outcome } = this.#serviceThrottle.reserve(beacon.record);
    if (reason === undefined) observer.wrote("service", outcome);
    else if (reason === "first" || !self.cadence.hasCatalogWindow) await this.#register(beacon, reason, signal);
    else void this.#registerInWindow(reason, signal);
  }

  /** Registers the beacon that is newest at this node's moment in the next window. Never rejects. */
  async #registerInWindow(reason: WriteReason, signal: AbortSignal): Promise<void> {
    const { clock, random, self } = this.deps;
    this.#windowOffsetMs ??= random() * CATALOG_WINDOW.lengthMs;
    this.#isAwaitingWindow = true;
    await clock.sleep(msUntilTick(clock.nowMs() - this.#windowOffsetMs, CATALOG_WINDOW.periodMs), signal);
    this.#isAwaitingWindow = false;
    const { records } = self;
    // After `forget()`, the newest beacon can have a former key, and the next tick registers a new one anyway.
    if (signal.aborted || records === undefined || this.#serviceThrottle.last === undefined) return;
    this.#startWrite("service", () => this.#register(records.beacon, reason, signal));
  }

  async #register(beacon: Verified<Beacon>, reason: WriteReason, signal: AbortSignal): Promise<void> {
    const { self, diagnosis } = this.deps;
    const node = { address: self.node?.address ?? "", zone: self.records?.state.record.zone };
    const write = () =>
      this.#serviceThrottle.write(beacon.record, self.cadence.publishIntervalMs * BEACON_INTERVAL_FACTOR, async () => {
        if (await this.#registration.register(beacon, diagnosis.current, node, signal)) self.writeBudget.addDebt(1);
      });
    await this.#writeAndReportOutcome("service", signal, write, reason);
  }

  async #fireEvent({ sealed }: Verified<Beacon>, signal: AbortSignal): Promise<void> {
    const { self, clock, consul, limits, observer } = this.deps;
    const { eventMs } = self.cadence;
    const nowMs = clock.monoMs();
    if (eventMs === null || nowMs < this.#nextEventMs) return;
    if (sealed.length > MAX_EVENT_BYTES) return observer.eventTooLarge(sealed.length, MAX_EVENT_BYTES);
    // Events are sent only on ticks, so subtracting half a tick rounds to the nearest one.
    this.#nextEventMs = nowMs + eventMs - limits.measureIntervalMs / 2;
    this.#eventBytes = sealed.length;
    await this.#writeAndReportOutcome("event", signal, async () => {
      await consul.fireEvent(EVENT_NAME, sealed, { signal });
      return "written";
    });
  }

  /** Runs a write and reports its outcome to the observer. Never rejects. */
  async #writeAndReportOutcome(
    target: WriteTarget,
    signal: AbortSignal,
    act: () => Promise<WriteOutcome>,
    reason?: WriteReason,
  ): Promise<WriteOutcome> {
    const { observer } = this.deps;
    try {
      const outcome = await act();
      observer.wrote(target, outcome, undefined, reason);
      return outcome;
    } catch (error) {
      if (!signal.aborted) observer.wrote(target, "failed", error);
      return "failed";
    }
  }
}
