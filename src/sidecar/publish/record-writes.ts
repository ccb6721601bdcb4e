/**
 * Brings this node's newest records to Consul: the state to KV, the beacon to the service and, between these writes, as
 * an event. Each of the three fails alone and has at most one write under way. A slow one delays neither the others nor
 * the TTL check. A value that could not be written is replaced by the next one.
 */
import { EVENT_NAME, stateKey } from "../../beacon/records/consul-documents.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { Beacon, NodeState, RecordHeader } from "../../beacon/records/record.js";
import type { PinStore } from "../../beacon/trust/pins.js";
import type { ConsulApi } from "../../agents/consul/api.js";
import type { Runtime } from "../../runtime/runtime.js";
import type { WriteTarget } from "../../runtime/metrics.js";
import type { Self, SignedRecords } from "../self/self.js";
import type { PublishTelemetry } from "./publish-telemetry.js";
import type { OwnDiagnosis } from "../view/own-diagnosis.js";
import { type CadenceLimits, TYPICAL_BEACON_BYTES } from "../self/cadence.js";
import { DigestWriter } from "./digest-writer.js";
import { FIRST_WRITES, firstWriteDelayMs } from "./first-write.js";
import type { OwnPin } from "./own-key/own-pin.js";
import { Registration } from "./registration.js";
import { beaconMovement, type Moved, stateMoved } from "./significance.js";
import { StateWriter } from "./state-writer.js";
import { ThrottledWriter, type WriteOutcome, type WriteReason } from "./throttled-writer.js";

export interface RecordWritesDeps extends Pick<Runtime, "clock" | "random" | "backoff"> {
  consul: ConsulApi;
  self: Self;
  pin: Pick<OwnPin, "publish">;
  pins: Pick<PinStore, "learn">;
  diagnosis: Pick<OwnDiagnosis, "current">;
  limits: CadenceLimits;
  observer: Pick<PublishTelemetry, "waits" | "wrote" | "eventTooLarge">;
  /** The service's port in the catalog: gRPC's if peers reach it over mTLS at `address`, else 0. */
  grpcPort: (address: string) => number;
}

/** Consul 1.22 and later refuse a larger user event, as do the last releases of 1.21 (agent/event_endpoint.go). */
const MAX_EVENT_BYTES = 300;

const PIN_AGAIN_MS = 60_000;

/** A beacon is written after each state. By itself it is written only if no state was for longer than that. */
const BEACON_LATER = 1.25;

export class RecordWrites {
  readonly #registration: Registration;
  readonly #service: ThrottledWriter<Beacon>;
  readonly #kv: ThrottledWriter<NodeState>;
  readonly #states: StateWriter;
  readonly #digests: DigestWriter;
  /** Consul's index of this node's state after its last write. */
  #stateIndex: string | undefined;
  /** Resolves when this node can write. */
  #firstWrite: Promise<void> | undefined;
  /** When the pin is looked at again, and when an event is due, on the monotonic clock. */
  #pinAtMs = 0;
  #pinning: Promise<void> | undefined;
  #eventAtMs: number;
  #eventBytes = TYPICAL_BEACON_BYTES;
  readonly #underWay = new Map<WriteTarget, Promise<void>>();

  constructor(private readonly deps: RecordWritesDeps) {
    const { consul, self, clock, random, backoff, limits, diagnosis } = deps;
    const writer = <R>(moved: Moved<R>) =>
      new ThrottledWriter({ moved, budget: self.writes, backoff: backoff(), random, monoMs: () => clock.monoMs() });
    this.#registration = new Registration(consul, limits.measureIntervalMs, deps.grpcPort);
    const beaconMoved = beaconMovement();
    this.#service = writer<Beacon>(
      (before, now, monoMs) => beaconMoved(before, now, monoMs) || this.#registration.isBehind(diagnosis.current, now),
    );
    this.#kv = writer(stateMoved);
    this.#states = new StateWriter(consul);
    this.#digests = new DigestWriter(consul);
    this.#eventAtMs = clock.monoMs();
  }

  /** Of the last event. */
  get eventBytes(): number {
    return this.#eventBytes;
  }

  /** Resolves when no write is under way. */
  async ended(): Promise<void> {
    while (this.#underWay.size > 0) await Promise.all(this.#underWay.values());
  }

  /** Removes the service and the state from Consul; the pinned key stays. Rejects with ConsulError. */
  async leave(signal: AbortSignal): Promise<void> {
    const { signing } = this.deps.self;
    if (signing === undefined) return; // in no cluster, or the service is another process's
    await this.#registration.deregister(signal);
    await Promise.all([this.#states.remove(signing.node, { signal }), this.#digests.remove(signing.node, { signal })]);
  }

  /** Writes again what Consul lost, or has in another form than this process wrote it. Rejects with ConsulError. */
  async compare(signal: AbortSignal): Promise<void> {
    const { signing } = this.deps.self;
    if (signing === undefined || this.#underWay.size > 0) return;
    if (this.#service.last !== undefined && !(await this.#registration.isAsRegistered(signal))) this.#service.forget();
    const index = this.#stateIndex;
    if (index === undefined || this.#kv.last === undefined) return;
    const there = await this.#indexOfState(signing.node, signal);
    if (there === index || index !== this.#stateIndex) return; // the same, or written meanwhile
    this.#kv.forget();
    this.#states.forget();
  }

  /** Changes with each write of it, by whomever, and costs less than reading it. */
  async #indexOfState(node: string, signal: AbortSignal): Promise<string> {
    return (await this.deps.consul.kvKeys(stateKey(node), { signal })).index;
  }

  /**
   * Changes the key between two records: no write with the old key is under way, and everything is then written with
   * the new one.
   */
  async rekey(change: () => void): Promise<void> {
    await this.ended();
    change();
    this.#pinAtMs = 0;
    // An event does not say why a key is new: peers are to read it in the catalog first.
    this.again(1.5 * this.deps.limits.measureIntervalMs);
  }

  /** Everything is due now, and an event after this time. */
  again(eventInMs = 0): void {
    this.#service.forget();
    this.#kv.forget();
    this.#eventAtMs = this.deps.clock.monoMs() + eventInMs;
  }

  /** The same in another cluster than before, which has nothing of this node. */
  anew(): void {
    this.again();
    this.#pinAtMs = 0;
    this.#firstWrite = undefined;
    this.#states.forget();
    this.deps.self.published = undefined;
  }

  /** What is due is written. `records`: the newest ones; newer ones take their place while they wait. */
  offer(records: SignedRecords, signal: AbortSignal): void {
    const { self, diagnosis } = this.deps;
    const mayWrite = (this.#firstWrite ??= this.#awaitFirstWrite(signal));
    const newest = () => mayWrite.then(() => self.newest ?? records);
    // The pin first, so that a peer reads the key in KV before it sees a record by it. Then the state: readers follow
    // the catalog, and take a new beacon there for news of both.
    const offerBeacon = () =>
      this.#start("service", async () => {
        if (this.#service.last === undefined) await this.#underWay.get("kv");
        const { beacon } = await newest();
        await this.#write("service", this.#service, beacon, BEACON_LATER, signal, async () => {
          const address = self.node?.address ?? "";
          if (await this.#registration.register(beacon, diagnosis.current, address, signal)) self.writes.owe(1);
        });
      });
    this.#start("kv", async () => {
      const { state } = await newest();
      const isWritten = await this.#write("kv", this.#kv, state, 1, signal, async () => {
        await this.#states.write(state, { signal }, await this.#digests.due(state, { signal }));
        this.#stateIndex = await this.#indexOfState(state.record.node, signal).catch(() => "");
      });
      self.published = this.#kv.last;
      if (!isWritten) return;
      this.#service.hasten();
      offerBeacon();
    });
    offerBeacon();
    this.#start("event", async () => this.#fire((await newest()).beacon, signal));
  }

  async passTtl(signal: AbortSignal): Promise<void> {
    if (this.deps.self.signing === undefined || this.#service.last === undefined) return; // registering passes it
    await this.#report("check", signal, async () => {
      if (!(await this.#registration.pass(signal))) this.#service.forget();
      return "written";
    });
  }

  /** Never rejects: if nobody can be asked, the writes fail too, and have a backoff. */
  async #awaitFirstWrite(signal: AbortSignal): Promise<void> {
    const { clock, self, observer } = this.deps;
    const { publishIntervalMs } = self.cadence;
    const waitMs = await firstWriteDelayMs(this.deps, self.node?.node ?? "", publishIntervalMs, signal).catch(() => 0);
    if (waitMs === 0) return;
    observer.waits(waitMs);
    self.writes.owe(FIRST_WRITES); // so that its next ones are not added to the first ones of others
    await clock.sleep(waitMs, signal);
  }

  /** Skips a target whose last write is still under way: the next measurement brings a newer value. */
  #start(target: WriteTarget, act: () => Promise<void>): void {
    if (this.#underWay.has(target)) return;
    this.#underWay.set(
      target,
      act().finally(() => this.#underWay.delete(target)),
    );
  }

  /** One read for both writes that wait for it. */
  #pin(signal: AbortSignal): Promise<void> {
    return (this.#pinning ??= this.#comparePin(signal).finally(() => (this.#pinning = undefined)));
  }

  async #comparePin(signal: AbortSignal): Promise<void> {
    const { self, clock, pin, pins } = this.deps;
    const { nodeRef: place } = self;
    if (place === undefined || clock.monoMs() < this.#pinAtMs) return;
    await this.#report("pin", signal, async () => {
      const own = await pin.publish(place, signal);
      if (own !== undefined) pins.learn([own]);
      // An operator accepts a new key, or somebody restores Consul from a backup.
      this.#pinAtMs = clock.monoMs() + Math.min(PIN_AGAIN_MS, self.cadence.publishIntervalMs);
      return own === undefined ? "not-due" : "written";
    });
  }

  /** `later`: after how many publish intervals it is written although nothing changed. Returns whether it was. */
  async #write<R extends RecordHeader>(
    target: WriteTarget,
    writer: ThrottledWriter<R>,
    { record }: Verified<R>,
    later: number,
    signal: AbortSignal,
    write: () => Promise<void>,
  ): Promise<boolean> {
    await this.#pin(signal);
    let why: WriteReason | undefined;
    const intervalMs = this.deps.self.cadence.publishIntervalMs * later;
    const offer = () =>
      writer.offer(record, intervalMs, (reason) => {
        why = reason;
        return write();
      });
    return (await this.#report(target, signal, offer, () => why)) === "written";
  }

  async #fire({ sealed }: Verified<Beacon>, signal: AbortSignal): Promise<void> {
    const { self, clock, consul, limits, observer } = this.deps;
    const { eventMs } = self.cadence;
    const nowMs = clock.monoMs();
    if (eventMs === null || nowMs < this.#eventAtMs) return;
    if (sealed.length > MAX_EVENT_BYTES) return observer.eventTooLarge(sealed.length, MAX_EVENT_BYTES);
    // Rather half an interval early than half an interval late.
    this.#eventAtMs = nowMs + eventMs - limits.measureIntervalMs / 2;
    this.#eventBytes = sealed.length;
    await this.#report("event", signal, async () => {
      await consul.fireEvent(EVENT_NAME, sealed, { signal });
      return "written";
    });
  }

  /** Never rejects. */
  async #report(
    target: WriteTarget,
    signal: AbortSignal,
    act: () => Promise<WriteOutcome>,
    why: () => WriteReason | undefined = () => undefined,
  ): Promise<WriteOutcome> {
    const { observer } = this.deps;
    try {
      const outcome = await act();
      observer.wrote(target, outcome, undefined, why());
      return outcome;
    } catch (error) {
      if (!signal.aborted) observer.wrote(target, "failed", error);
      return "failed";
    }
  }
}
