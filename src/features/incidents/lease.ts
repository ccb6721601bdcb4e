/**
 * Elects the one sidecar that writes the incidents. The writer renews a signed value in Consul KV with check-and-set.
 * Another sidecar takes its place if the value stops changing, or if it is the better writer. The election compares no
 * wall clocks, and it needs no session.
 */
import type { Logger } from "pino";
import { ConsulError, type KvEntry } from "../../agents/consul/api.js";
import type { Lapse } from "../../beacon/incidents/gaps.js";
import { LEASE_TTL_MS } from "../../beacon/incidents/waits.js";
import { type Clock, msUntilTick } from "../../runtime/clock.js";
import type { SigningContext } from "../../sidecar/self/self.js";
import { INCIDENTS_PREFIX, leaseDocument, leaseKey, type LeaseRecord, verifyLease } from "./store/documents.js";
import type { IncidentKv } from "./store/incident-store.js";

export type Offer = Pick<LeaseRecord, "canNotify" | "hasFinding" | "hasFailed" | "keepsRoster">;

export interface LeaseDeps {
  consul: Pick<IncidentKv, "kvGet" | "kvPut">;
  clock: Clock;
  random: () => number;
  logger: Pick<Logger, "info" | "warn">;
  /** Returns undefined while this sidecar must not be the writer. */
  signing: () => SigningContext | undefined;
  offer: () => Offer;
  sidecars: () => number;
  /** This callback gets the error of each failed request, and undefined for a successful one. */
  onResult: (error: unknown) => void;
}

const RENEW_INTERVAL_MS = 5_000;
/**
 * Waiting sidecars poll less often as the cluster grows, to keep their total near ten reads a second. Each one reads the
 * lease twice per interval, and each sidecar of the cluster adds this much to that interval.
 */
const POLL_INTERVAL_PER_NODE_MS = 200;
const RETRY_AFTER_REFUSAL_MS = 300_000;
/** During an outage of Consul, a waiting sidecar tries to take the lease again within this time. */
const RETRY_WINDOW_MS = 4 * LEASE_TTL_MS;

export class Lease {
  /** Another sidecar held the lease when it was last read. */
  isHeldByOther = false;
  /** This counts how often this sidecar has become the writer. */
  term = 0;
  /** The last time in which the lease was not renewed, if this sidecar has ended it. */
  lapse: Lapse | undefined;
  #heldUntilMs = Number.NEGATIVE_INFINITY;
  /** The other writer's lease was first seen with this index at this monotonic time. */
  #seen: { index: string; atMs: number } | undefined;
  /** This sidecar last read its own lease with this index. */
  #ownIndex = 0;
  /** The last write of the lease began at `atMs` on the monotonic clock, and has had no response. */
  #attempt: { atMs: number; renewedAtMs: number | undefined } | undefined;
  #isWriter = false;
  #isRefused = false;

  constructor(private readonly deps: LeaseDeps) {}

  /** Returns false as soon as another sidecar may have taken over. */
  get isHeld(): boolean {
    return this.#isWriter && this.deps.clock.monoMs() < this.#heldUntilMs;
  }

  /** Runs until the signal aborts. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, onResult } = this.deps;
    while (!signal.aborted) {
      const pauseMs = await this.#step(signal).catch((error: unknown) => {
        if (error instanceof ConsulError && error.fields.permission?.startsWith("key:write")) return this.#refused();
        this.#seen = undefined;
        onResult(error);
        return this.#untilTickAfter(this.#isWriter ? 0 : LEASE_TTL_MS);
      });
      await clock.sleep(pauseMs, signal);
    }
  }

  /** Resolves with the pause before the next step. */
  async #step(signal: AbortSignal): Promise<number> {
    const { consul, clock, random, sidecars, onResult } = this.deps;
    const signing = this.deps.signing();
    // A single node has no links. The writer stays when it is left alone, because it has incidents to end.
    if (signing === undefined || (sidecars() < 2 && !this.#isWriter)) return this.#untilTickAfter(0);
    const key = leaseKey(signing.datacenter);
    const options = { signal, timeoutMs: RENEW_INTERVAL_MS };
    // A stale value is harmless, because the check-and-set then fails.
    const { value: entry } = await consul.kvGet(key, { ...options, consistency: this.#isWriter ? "default" : "stale" });
    const holder = entry === null ? undefined : verifyLease(key, entry.value)?.record;
    const offer = this.deps.offer();
    // The writer keeps its role if a restored snapshot brings an older lease back, because it knows what has been told.
    const isOwn = holder?.node === signing.node || (this.#isWriter && Number(entry?.modifyIndex) < this.#ownIndex);
    if (isOwn) this.#ownIndex = Number(entry?.modifyIndex);
    if (entry !== null && !isOwn) this.#setWriter(false, holder);
    if (entry === null || isOwn || this.#hasExpired(entry) || (holder && rankOf(offer) > rankOf(holder))) {
      const startedMs = clock.monoMs();
      const value = leaseDocument(offer, signing, clock.nowMs());
      const sinceMs = this.#beginAttempt(holder?.writtenAtMs);
      const isWritten = await consul.kvPut(key, value, { ...options, cas: entry?.modifyIndex ?? "0" });
      const hasLapsed = isOwn ? !this.isHeld : entry !== null && this.#hasExpired(entry);
      [this.#isRefused, this.#seen, this.#attempt] = [false, undefined, undefined];
      if (isWritten) {
        if (sinceMs !== undefined && hasLapsed) this.lapse = { sinceMs, untilMs: clock.nowMs() };
        this.#heldUntilMs = startedMs + LEASE_TTL_MS;
        this.#setWriter(true);
      }
      onResult(undefined);
      // A better writer whose tick coincides with the renewal must not lose the race each time.
      return isWritten ? this.#untilTickAfter(0) : RENEW_INTERVAL_MS * (0.1 + 0.8 * random());
    }
    onResult(undefined);
    const restMs = sidecars() * POLL_INTERVAL_PER_NODE_MS - LEASE_TTL_MS;
    if (restMs > LEASE_TTL_MS && this.#seen !== undefined && this.#seen.index !== entry.modifyIndex) {
      this.#seen = undefined;
      return this.#untilTickAfter(restMs * 2 * random());
    }
    if (this.#seen?.index !== entry.modifyIndex) this.#seen = { index: entry.modifyIndex, atMs: clock.monoMs() };
    return this.#untilTickAfter(LEASE_TTL_MS);
  }

  /**
   * Returns when the lease was last renewed. Consul can store a write that has timed out once it has a leader again.
   * That write is no renewal, so the time from before the failed attempts counts.
   */
  #beginAttempt(writtenAtMs: number | undefined): number | undefined {
    const atMs = this.deps.clock.monoMs();
    const isRetry = this.#attempt !== undefined && atMs - this.#attempt.atMs < RETRY_WINDOW_MS;
    this.#attempt = { atMs, renewedAtMs: isRetry ? this.#attempt?.renewedAtMs : writtenAtMs };
    return this.#attempt.renewedAtMs;
  }

  /** Returns the time until the first tick after the pause. An idle sidecar wakes up at that tick anyway. */
  #untilTickAfter(pauseMs: number): number {
    return pauseMs + msUntilTick(this.deps.clock.monoMs() + pauseMs, RENEW_INTERVAL_MS);
  }

  #hasExpired({ modifyIndex }: KvEntry): boolean {
    return this.#seen?.index === modifyIndex && this.deps.clock.monoMs() - this.#seen.atMs >= LEASE_TTL_MS;
  }

  #setWriter(isWriter: boolean, other?: LeaseRecord): void {
    const { logger } = this.deps;
    this.isHeldByOther = !isWriter;
    if (isWriter === this.#isWriter) return;
    this.#isWriter = isWriter;
    if (isWriter) this.term += 1;
    if (isWriter) logger.info({}, "writing the incidents");
    else logger.info({ writer: other?.node }, "another sidecar writes the incidents");
  }

  #refused(): number {
    if (!this.#isRefused)
      this.deps.logger.warn(
        {
          prefix: INCIDENTS_PREFIX,
          advice: "Update the token's policy from `hypercore acl render`, or use --no-incidents.",
        },
        "this sidecar cannot store incidents or send notifications, because its token may not write them",
      );
    [this.#isRefused, this.#isWriter, this.isHeldByOther] = [true, false, true];
    return RETRY_AFTER_REFUSAL_MS;
  }
}

/**
 * A writer without a webhook would lose messages, whereas one that fails to deliver them still stores them. The roster
 * can only break a tie, or a sidecar of release 0.6 would take the lease back.
 */
function rankOf({ canNotify, hasFailed, hasFinding, keepsRoster }: Offer): number {
  return (canNotify ? 8 : 0) + (hasFailed ? 0 : 4) + (hasFinding ? 0 : 2) + (keepsRoster ? 1 : 0);
}
