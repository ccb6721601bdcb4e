/**
 * Stores the newest verified beacon of each node, and decides whether the node is trusted. Entries are keyed by node
 * name, so that a key that signs for two nodes hides neither. The registry does no I/O and reads no clock. `monoMs` is
 * monotonic time, so that a step of the wall clock neither ages nor renews a record.
 *
 *   (none) --admit--> stored --age > validity--> expired --gone from Consul--> (none)
 *             |         \--newer record--> stored
 *             \--other key / same sequence, other bytes--> rejected (the earlier record stays)
 *
 * These states are not stored: `trustOf` derives them from the time and from the current pins and allow-list.
 * Sidecars and commands must agree, so no other code decides them. The monotonic clock stops while a machine is
 * suspended, so a sidecar can then trust an expired record for one more lifetime. Commands check the age again.
 */
import { rejectIfOutOfOrder, type Signed, type Verified } from "../records/envelope.js";
import { type Contradiction, equivocation, idCollision } from "./evidence.js";
import { hasVisibleValues, type NodeFault } from "./node-view.js";
import type { KeyClaim, KeyTrustDecision } from "./pins.js";
import { type Beacon, isNotInFuture, type NodeState } from "../records/record.js";
import { reject, type Rejection } from "../records/rejection.js";
import { type TrustDecision, trustStateForRejection } from "./trust-state.js";

/** A beacon comes from service metadata, KV, a user event, or the local sidecar itself. */
export type Carrier = "meta" | "kv" | "event" | "self";

export interface RegistryEntry {
  verified: Verified<Beacon>;
  /** The record expires at this time on the monotonic clock. */
  expiresMs: number;
  carrier: Carrier;
  /**
   * Set if the node equivocated: it signed this second, different record with the same sequence number. Only a restart
   * of the node, which begins a new epoch, clears it.
   */
  evidence: Signed<Beacon | NodeState> | undefined;
}

/** Each node that runs a sidecar, with the fault that Consul reports for it, or undefined if it is healthy. */
export type SidecarNodes = ReadonlyMap<string, NodeFault | undefined>;

export type AdmissionResult = { ok: true; change: "new" | "newer" | "duplicate"; entry: RegistryEntry } | Rejection;

/** A record by the old key is still accepted for this long after a rotation. By then the new key has signed one. */
const ROTATION_GRACE_MS = 60_000;

/** The registry asks this source whether to trust a key. TrustPolicy implements it, and PinStore does for pins alone. */
export interface KeyTrustSource {
  trustOf(claim: KeyClaim): KeyTrustDecision;
  pinOnFirstUse(claim: KeyClaim): void;
  claimId(node: string, publicKeyHex: string): void;
  /** The version changes whenever a result of `trustOf` can change. */
  readonly version: string;
}

export class Registry {
  /** Keyed by node name. */
  readonly #entries = new Map<string, RegistryEntry>();
  #sidecars: SidecarNodes | undefined;
  /** The name of the reader's own node, if it has one. */
  #ownNode: string | undefined;
  /** The reason why a node's beacon in Consul's catalog was rejected, by node name. */
  readonly #catalogRejections = new Map<string, Rejection>();
  /** The number of calls of `dropRemoteEntries`, so that each call changes `trustVersion`. */
  #dropCount = 0;
  /** `sweep` last ran at this time on the monotonic clock. */
  #lastSweepMs = Number.NEGATIVE_INFINITY;
  /** The trust decision for each beacon is cached until the version of the pins and allow-list changes. */
  #keyDecisionCache = { version: "", of: new WeakMap<Verified<Beacon>, KeyTrustDecision>() };

  constructor(
    private readonly trust: KeyTrustSource,
    /** Receives contradicting records, so that the caller can store them as evidence. */
    private readonly onContradiction: (found: Contradiction) => void = () => {},
  ) {}

  admit(verified: Verified<Beacon>, carrier: Carrier, monoMs: number): AdmissionResult {
    const { record, key } = verified;
    if (carrier === "self") this.#ownNode = record.node;
    const standing = this.#decideKeyTrust(verified, carrier);
    const { refused, by, expected = "", detail = "" } = standing;
    if (refused === "id-collision") {
      const stored = [...this.#entries.values()].find((entry) => entry.verified.key.hex === expected);
      this.onContradiction(idCollision(expected, stored?.verified, verified));
    }
    if (refused !== undefined && refused !== "unpinned" && !this.#isInRotationGrace(verified, standing))
      return reject(refused, detail);
    // Anybody with the gossip key can send events under any number of names, but Consul's ACLs limit the names in the
    // catalog.
    if (carrier === "event" && by === undefined && this.#sidecars?.has(record.node) !== true) {
      return reject("unknown-node", `no service of ${record.node} is in Consul's catalog`);
    }
    if (refused === "unpinned") return reject(refused, detail);

    const entryOfNode = this.#entries.get(record.node);
    // If the stored entry has another key, the node has rotated that key to this one.
    const stored = entryOfNode?.verified.key.hex === key.hex ? entryOfNode : undefined;
    if (stored !== undefined) {
      if (verified.hash === stored.verified.hash) return { ok: true, change: "duplicate", entry: stored };
      const fault = rejectIfOutOfOrder(stored.verified, verified);
      if (fault?.reason === "equivocation") {
        stored.evidence = verified;
        this.onContradiction(equivocation("beacon", stored.verified, verified));
      }
      if (fault !== undefined) return fault;
    }

    if (standing.trust === "first-use") this.trust.pinOnFirstUse(verified);
    this.trust.claimId(record.node, key.hex);
    const entry: RegistryEntry = {
      verified,
      // A record from a clock that is ahead of ours still lives no longer than its validity.
      expiresMs: monoMs + Math.min(record.validityMs, record.validityMs - verified.ageMs),
      carrier,
      evidence: stored?.verified.record.epoch === record.epoch ? stored.evidence : undefined,
    };
    this.#entries.set(record.node, entry);
    return { ok: true, change: stored === undefined ? "new" : "newer", entry };
  }

  /** Records that a node signed two different states with the same sequence. */
  reportEquivocation(earlier: Verified<NodeState>, later: Verified<NodeState>): void {
    const stored = this.#entries.get(later.record.node);
    if (stored?.verified.key.hex === later.key.hex && stored.verified.record.epoch === later.record.epoch)
      stored.evidence = later;
    this.onContradiction(equivocation("state", earlier, later));
  }

  /**
   * This string changes when the pins or the allow-list change, or entries are dropped. Callers should then check
   * rejected records again.
   */
  get trustVersion(): string {
    return `${this.trust.version} ${this.#dropCount}`;
  }

  /** Returns the nodes with a sidecar in Consul's catalog, or undefined before the catalog was read. */
  get sidecars(): SidecarNodes | undefined {
    return this.#sidecars;
  }
  set sidecars(nodes: SidecarNodes) {
    this.#sidecars = nodes;
    for (const node of this.#catalogRejections.keys()) if (!nodes.has(node)) this.#catalogRejections.delete(node);
  }

  /**
   * Drops the beacons of all other nodes, which is needed when the catalog watch stops. Nodes that signed two different
   * records with one sequence number are kept, so that they stay untrusted.
   */
  dropRemoteEntries(): void {
    this.#dropCount += 1;
    this.#sidecars = undefined;
    this.#catalogRejections.clear();
    for (const [node, { evidence }] of this.#entries)
      if (node !== this.#ownNode && evidence === undefined) this.#entries.delete(node);
  }

  /**
   * Removes expired nodes that have left Consul's catalog. Returns them, and the nodes that expired since the last
   * call.
   */
  sweep(monoMs: number): { expired: string[]; forgotten: string[] } {
    const expired: string[] = [];
    const forgotten: string[] = [];
    for (const [node, { expiresMs, evidence }] of this.#entries) {
      if (monoMs <= expiresMs) continue;
      if (expiresMs >= this.#lastSweepMs && evidence === undefined) expired.push(node);
      if (this.#sidecars?.has(node) !== true) {
        this.#entries.delete(node);
        forgotten.push(node);
      }
    }
    this.#lastSweepMs = monoMs;
    return { expired, forgotten };
  }

  byNode(node: string): RegistryEntry | undefined {
    return this.#entries.get(node);
  }

  /** Returns all entries, whether they are trusted or not. */
  entries(): IterableIterator<RegistryEntry> {
    return this.#entries.values();
  }

  /** Remembers whether the beacon in the node's own catalog entry was accepted. */
  recordCatalogResult(node: string, outcome: { ok: true } | Rejection): void {
    // The catalog can lag behind events, so an older beacon there does not count against the node.
    if (outcome.ok || outcome.reason === "superseded") this.#catalogRejections.delete(node);
    else this.#catalogRejections.set(node, outcome);
  }

  /** Returns the names of all nodes that are known to run a sidecar. */
  nodes(): string[] {
    return [...new Set([...(this.#sidecars?.keys() ?? []), ...(this.#ownNode === undefined ? [] : [this.#ownNode])])];
  }

  /**
   * Decides whether this reader trusts the node. Every output uses this decision. `state` is the result of verifying
   * the node's state in KV, if it was read.
   *
   * A beacon by another key in the node's catalog entry is a conflict even if a valid beacon is stored here. A newly
   * started reader sees only the catalog, and all readers must agree.
   */
  trustOf(
    node: string,
    monoMs: number,
    state?: { ok: true; verified: Verified<NodeState> } | Rejection,
  ): TrustDecision {
    const entry = this.#entries.get(node);
    const runsSidecar = node === this.#ownNode || this.#sidecars?.has(node);
    if (runsSidecar === false) return { trust: "no-sidecar" };
    const refusal = this.#catalogRejections.get(node);
    const isExpired = entry === undefined || monoMs > entry.expiresMs;
    if (refusal !== undefined && (isExpired || refusal.reason === "pin-conflict" || refusal.reason === "id-collision"))
      return rejectionToTrustDecision(refusal);
    if (entry === undefined)
      return {
        trust: "unverified",
        detail: runsSidecar === undefined ? "Consul's catalog was not read yet" : "no record of it was read yet",
      };
    const { evidence, verified, carrier } = entry;
    if (evidence !== undefined)
      return {
        trust: "equivocation",
        detail: `it signed a second record (${evidence.hash}) with the same sequence number`,
      };
    const { trust, refused, detail: ofKey } = this.#decideKeyTrust(verified, carrier);
    if (isExpired && trust !== "equivocation")
      return {
        trust: "expired",
        detail: `its last record was signed at ${new Date(verified.record.issuedAtMs).toISOString()}`,
      };
    const detail =
      (hasVisibleValues(trust) ? describeStateProblem(state, verified) : undefined) ??
      // After a rotation, the new key may not have signed a record yet.
      (refused === "superseded-key" ? undefined : ofKey) ??
      (refusal === undefined || refusal.reason === "superseded-key"
        ? undefined
        : `its newest record in Consul's catalog is refused: ${describeRejection(refusal)}`);
    return { trust, ...(detail === undefined ? {} : { detail }) };
  }

  /** Returns whether a pin or the allow-list names this key for its node. */
  knowsKey(claim: KeyClaim): boolean {
    return this.trust.trustOf(claim).by !== undefined;
  }

  #decideKeyTrust(verified: Verified<Beacon>, carrier: Carrier): KeyTrustDecision {
    const { version } = this.trust;
    if (this.#keyDecisionCache.version !== version) this.#keyDecisionCache = { version, of: new WeakMap() };
    const standing = this.#keyDecisionCache.of.get(verified) ?? this.trust.trustOf(verified);
    this.#keyDecisionCache.of.set(verified, standing);
    // A sidecar trusts its own key even before its pin is written.
    if (standing.refused === "unpinned" && carrier === "self") return { trust: "first-use" };
    // Events outlive a reinstallation, so only the key in the node's current service gets the advice to accept it.
    if (standing.refused === "pin-conflict" && carrier === "event")
      return { ...standing, detail: `an event of ${verified.record.node} is ignored: its key is not the pinned one` };
    if (standing.refused !== "pin-conflict" || verified.record.node !== this.#ownNode) return standing;
    return { ...standing, detail: `it has key ${verified.key.hex}, and this node expects ${standing.expected ?? ""}` };
  }

  /**
   * Returns whether a record by a key that was just rotated is still accepted, so that a newly started reader has a
   * record until the new key signs one.
   */
  #isInRotationGrace({ record, ageMs }: Verified<Beacon>, { refused, rotatedAtMs }: KeyTrustDecision): boolean {
    const nowMs = record.issuedAtMs + ageMs;
    return (
      refused === "superseded-key" &&
      rotatedAtMs !== undefined &&
      nowMs - rotatedAtMs < ROTATION_GRACE_MS &&
      isNotInFuture(rotatedAtMs, nowMs) &&
      !this.#entries.has(record.node)
    );
  }
}

function rejectionToTrustDecision(refusal: Rejection): TrustDecision {
  const trust = trustStateForRejection(refusal.reason);
  return { trust, detail: trust === "unverified" || trust === "expired" ? describeRejection(refusal) : refusal.detail };
}

function describeRejection({ reason, detail }: Rejection): string {
  return `${reason}: ${detail}`;
}

/** Describes what is wrong with the state of a node whose beacon was accepted. Returns undefined if nothing is. */
function describeStateProblem(state: Parameters<Registry["trustOf"]>[2], beacon: Verified<Beacon>): string | undefined {
  if (state === undefined || (state.ok && state.verified.key.hex === beacon.key.hex)) return undefined;
  return state.ok ? "its state in KV is signed by another key" : `its state in KV: ${describeRejection(state)}`;
}
