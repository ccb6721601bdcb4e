/**
 * Elects the one sidecar that writes the incidents. The writer renews a signed value in Consul KV with check-and-set.
 * Another sidecar takes its place if the value stops changing, or if it is the better writer. The election compares no
 * wall clocks, and it needs no session.
 */
import type { Logger } from "pino";
import { type CallOptions, ConsulError, type KvEntry } from "../../agents/consul/api.js";
import type { Lapse } from "../../beacon/incidents/gaps.js";
import { LEASE_TTL_MS } from "../../beacon/incidents/waits.js";
import { type Clock, msUntilTick } from "../../runtime/clock.js";
import type { SigningContext } from "../../sidecar/self/self.js";
import { INCIDENTS_PREFIX, leaseDocument, leaseKey, type LeaseRecord, verifyLease } from "./store/documents.js";
import type { IncidentKv } from "./store/incident-store.js";

export type Offer = Pick<LeaseRecord, "canNotify" | "hasFinding" | "hasFailed">;

export interface LeaseDeps {
  consul: Pick<IncidentKv, "kvGet" | "kvPut">;
  clock: Clock;
  random: () => number;
  logger: Pick<Logger, "info" | "warn">;
  /** Returns undefined while this sidecar must not be the writer. */
  signing: () => SigningContext | undefined;
  offer: () => Offer;
  sidecars: () => number;
  /** Returns true if this sidecar has found a failure of IBRL, such as the eviction of all other sidecars. */
  hasFailureToTell?: () => boolean;
  /** Gets the error of each failed request, and undefined for a successful one. */
  onResult: (error: unknown) => void;
}

interface StoredLease {
  /** The value's index in Consul, which changes with each renewal. */
  index: string;
  /** Undefined if the value is not a validly signed lease. */
  holder: LeaseRecord | undefined;
  /** This sidecar has seen the same index for a whole TTL. */
  hasExpired: boolean;
}

interface Candidate {
  node: string;
  offer: Offer;
  /** While the candidate is the writer, it last read its own lease with this index. */
  ownIndex: number | undefined;
}

type Plan = { action: "create"; lease?: undefined } | { action: "renew" | "take-over" | "wait"; lease: StoredLease };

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

  /** Reads the lease, and writes it if this sidecar should hold it. Resolves with the pause before the next step. */
  async #step(signal: AbortSignal): Promise<number> {
    const { consul, sidecars, onResult } = this.deps;
    const signing = this.deps.signing();
    // A single node has no links. The writer stays when it is left alone, because it has incidents to end.
    const isNeeded = sidecars() >= 2 || this.#isWriter || this.deps.hasFailureToTell?.() === true;
    if (signing === undefined || !isNeeded) return this.#untilTickAfter(0);
    const key = leaseKey(signing.datacenter);
    const options = { signal, timeoutMs: RENEW_INTERVAL_MS };
    // A stale value is harmless, because the check-and-set then fails.
    const { value: entry } = await consul.kvGet(key, { ...options, consistency: this.#isWriter ? "default" : "stale" });
    const stored = entry === null ? undefined : this.#describe(key, entry);
    const offer = this.deps.offer();
    const ownIndex = this.#isWriter ? this.#ownIndex : undefined;
    const plan = planStep(stored, { node: signing.node, offer, ownIndex });

    if (plan.action === "renew") this.#ownIndex = Number(plan.lease.index);
    else if (plan.action !== "create") this.#setWriter(false, plan.lease.holder);
    const pauseMs =
      plan.action === "wait" ? this.#wait(plan.lease.index) : await this.#write(plan, offer, signing, options);
    onResult(undefined);
    return pauseMs;
  }

  #describe(key: string, { value, modifyIndex: index }: KvEntry): StoredLease {
    return { index, holder: verifyLease(key, value)?.record, hasExpired: this.#hasExpired(index) };
  }

  /** Writes the lease with check-and-set. Resolves with the pause before the next step. */
  async #write({ action, lease }: Plan, offer: Offer, signing: SigningContext, options: CallOptions): Promise<number> {
    const { consul, clock, random } = this.deps;
    const startedMs = clock.monoMs();
    const value = leaseDocument(offer, signing, clock.nowMs());
    const sinceMs = this.#beginAttempt(lease?.holder?.writtenAtMs);
    const isWritten = await consul.kvPut(leaseKey(signing.datacenter), value, { ...options, cas: lease?.index ?? "0" });
    // The lease can lapse while Consul holds the write.
    const hasLapsed = action === "renew" ? !this.isHeld : lease !== undefined && this.#hasExpired(lease.index);
    this.#isRefused = false;
    this.#seen = undefined;
    this.#attempt = undefined;
    // A better writer whose tick coincides with the renewal must not lose the race each time.
    if (!isWritten) return RENEW_INTERVAL_MS * (0.1 + 0.8 * random());
    if (sinceMs !== undefined && hasLapsed) this.lapse = { sinceMs, untilMs: clock.nowMs() };
    this.#heldUntilMs = startedMs + LEASE_TTL_MS;
    this.#setWriter(true);
    return this.#untilTickAfter(0);
  }

  /** Times the other writer's lease. Returns the pause before the next step. */
  #wait(index: string): number {
    const { clock, random, sidecars } = this.deps;
    const restMs = sidecars() * POLL_INTERVAL_PER_NODE_MS - LEASE_TTL_MS;
    const wasRenewed = this.#seen !== undefined && this.#seen.index !== index;
    // In a large cluster, a sidecar that has seen a renewal rests, and others time the lease meanwhile.
    if (wasRenewed && restMs > LEASE_TTL_MS) {
      this.#seen = undefined;
      return this.#untilTickAfter(restMs * 2 * random());
    }
    if (this.#seen?.index !== index) this.#seen = { index, atMs: clock.monoMs() };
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

  #hasExpired(index: string): boolean {
    return this.#seen?.index === index && this.deps.clock.monoMs() - this.#seen.atMs >= LEASE_TTL_MS;
  }

  #setWriter(isWriter: boolean, other?: LeaseRecord): void {
    const { logger } = this.deps;
    this.isHeldByOther = !isWriter;
    if (isWriter === this.#isWriter) return;
    this.#isWriter = isWriter;
    if (isWriter) this.term += 1;
    if (isWriter) logger.info({}, "this sidecar now records the cluster's incidents");
    else logger.info({ writer: other?.node }, "another sidecar records the cluster's incidents");
  }

  #refused(): number {
    if (!this.#isRefused)
      this.deps.logger.warn(
        {
          prefix: INCIDENTS_PREFIX,
          advice:
            "Update the token's ACL policy to the one that `hypercore acl render --node NODE` prints, or use --no-incidents.",
        },
        "this sidecar cannot store incidents or send notifications, because its Consul token has no write permission for incidents",
      );
    [this.#isRefused, this.#isWriter, this.isHeldByOther] = [true, false, true];
    return RETRY_AFTER_REFUSAL_MS;
  }
}

/** Decides what a sidecar does with the lease that it has read. */
function planStep(lease: StoredLease | undefined, { node, offer, ownIndex }: Candidate): Plan {
  if (lease === undefined) return { action: "create" };
  const { index, holder, hasExpired } = lease;
  // The writer keeps its role if a restored snapshot brings an older lease back, because it knows what has been sent.
  const isRestored = ownIndex !== undefined && Number(index) < ownIndex;
  if (holder?.node === node || isRestored) return { action: "renew", lease };
  const isBetterWriter = holder !== undefined && rankOf(offer) > rankOf(holder);
  return { action: hasExpired || isBetterWriter ? "take-over" : "wait", lease };
}

/** A writer without a webhook would lose messages, whereas one that fails to deliver them still stores them. */
function rankOf({ canNotify, hasFailed, hasFinding }: Offer): number {
  return (canNotify ? 4 : 0) + (hasFailed ? 0 : 2) + (hasFinding ? 0 : 1);
}
