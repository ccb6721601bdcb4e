/**
 * What this reader holds of each node, and whether it trusts the node. Only Verified records enter, one for each node,
 * so that a key that signs for two nodes hides neither. Consul says which nodes are alive. Pure but for its memory:
 * times are arguments, and `monoMs` is of the monotonic clock, so that a stepped wall clock neither ages nor renews a
 * record.
 *
 *   (none) --admit--> held --age > validity--> expired --gone from Consul--> (none)
 *             |         \--newer record--> held
 *             \--other key / same order, other bytes--> refused (the earlier record stays)
 *
 * Whether a node is trusted is not kept: trustOf() says it by the pins and lists of that moment.
 */
import { orderFault, type Signed, type Verified } from "../records/envelope.js";
import { type Contradiction, equivocation, idCollision } from "./evidence.js";
import { isShown, type NodeFault } from "./node-view.js";
import type { KeyStanding } from "./pins.js";
import type { TrustPolicy } from "./trust-policy.js";
import { type Beacon, isPast, type NodeState } from "../records/record.js";
import { type RejectReason, reject, type Rejection } from "../records/rejection.js";

/** `pinned` and `first-use` are the trusted ones. */
export const TRUST_STATES = [
  "pinned", // verified, by the key that was pinned before or is on the allow-list
  "first-use", // verified, by a key that this reader had not seen before and that has no pin in the cluster
  "expired", // was verified; its record is older than its validity
  "pin-conflict", // its key is not the pinned one, or the pin in KV was changed or deleted
  "id-collision", // another key has the same 8-byte ID
  "equivocation", // signed two different records with one sequence
  "unlisted", // allow-list mode: not on the list
  "unverified", // has a sidecar, but none of its records was accepted; in open mode every node, whose record is shown
  "no-sidecar",
  "federated", // in another cluster: well signed, and the federation confirms that the key is the node's
] as const; // append only: decisions contain the number
export type TrustState = (typeof TRUST_STATES)[number];

/** How a node is shown whose record was refused. The reasons that are trust states too have their names. */
export function trustAfter(reason: RejectReason): TrustState {
  return TRUST_STATES.find((trust) => trust === reason) ?? "unverified";
}

/** Where the record was read. */
export type Carrier = "meta" | "kv" | "event" | "self";

export interface Entry {
  verified: Verified<Beacon>;
  /** By the monotonic clock. */
  expiresMs: number;
  carrier: Carrier;
  /** The second record of an equivocation, a beacon or a state. Only a restart, which is a new epoch, clears it. */
  evidence: Signed<Beacon | NodeState> | undefined;
}

export interface Standing {
  trust: TrustState;
  /** For people: why the node is not trusted, or what is wrong with a trusted one. */
  detail?: string;
}

/** The nodes that run a sidecar, by name, and what is wrong with each by Consul; undefined: nothing. */
export type SidecarNodes = ReadonlyMap<string, NodeFault | undefined>;

export type Admission = { ok: true; change: "new" | "newer" | "duplicate"; entry: Entry } | Rejection;

/** How long after a rotation a record by the old key is still accepted. By then there is one by the new key. */
const HANDOVER_MS = 60_000;

export class Registry {
  /** By node. */
  readonly #entries = new Map<string, Entry>();
  #sidecars: SidecarNodes | undefined;
  /** This reader's own node, if it has one. */
  #own: string | undefined;
  /** By node: why the record at its own place in the catalog was refused. */
  readonly #refused = new Map<string, Rejection>();
  /** How often forget() was called. */
  #forgotten = 0;
  /** The last time, by the monotonic clock. */
  #sweptMs = Number.NEGATIVE_INFINITY;
  /** What this version of the pins and lists says of each record. */
  #standings = { version: "", of: new WeakMap<Verified<Beacon>, KeyStanding>() };

  constructor(
    private readonly trust: Pick<TrustPolicy, "trustOf" | "firstUse" | "claimId" | "version">,
    /** Records that contradict each other, to be stored. */
    private readonly onContradiction: (found: Contradiction) => void = () => {},
  ) {}

  admit(verified: Verified<Beacon>, carrier: Carrier, monoMs: number): Admission {
    const { record, key } = verified;
    if (carrier === "self") this.#own = record.node;
    const standing = this.#keyStanding(verified, carrier);
    const { refused, by, expected = "", detail = "" } = standing;
    if (refused === "id-collision") {
      const held = [...this.#entries.values()].find((entry) => entry.verified.key.hex === expected);
      this.onContradiction(idCollision(expected, held?.verified, verified));
    }
    if (refused !== undefined && refused !== "unpinned" && !this.#isHandover(verified, standing))
      return reject(refused, detail);
    // Anybody with the gossip key can send events for any number of names. Consul's ACLs limit the names in the
    // catalog.
    if (carrier === "event" && by === undefined && this.#sidecars?.has(record.node) !== true) {
      return reject("unknown-node", `no service of ${record.node} is in Consul's catalog`);
    }
    if (refused === "unpinned") return reject(refused, detail);

    const entryOfNode = this.#entries.get(record.node);
    // An entry of another key: the node rotated that key to this one.
    const held = entryOfNode?.verified.key.hex === key.hex ? entryOfNode : undefined;
    if (held !== undefined) {
      if (verified.hash === held.verified.hash) return { ok: true, change: "duplicate", entry: held };
      const fault = orderFault(held.verified, verified);
      if (fault?.reason === "equivocation") {
        held.evidence = verified;
        this.onContradiction(equivocation("beacon", held.verified, verified));
      }
      if (fault !== undefined) return fault;
    }

    if (standing.trust === "first-use") this.trust.firstUse(verified);
    this.trust.claimId(record.node, key.hex);
    const entry: Entry = {
      verified,
      // The rest of its validity. A record that is ahead of our clock gets no more than its validity.
      expiresMs: monoMs + Math.min(record.validityMs, record.validityMs - verified.ageMs),
      carrier,
      evidence: held?.verified.record.epoch === record.epoch ? held.evidence : undefined,
    };
    this.#entries.set(record.node, entry);
    return { ok: true, change: held === undefined ? "new" : "newer", entry };
  }

  /** Two states with one sequence, found by the reader of states. */
  reportEquivocation(earlier: Verified<NodeState>, later: Verified<NodeState>): void {
    const held = this.#entries.get(later.record.node);
    if (held?.verified.key.hex === later.key.hex && held.verified.record.epoch === later.record.epoch)
      held.evidence = later;
    this.onContradiction(equivocation("state", earlier, later));
  }

  /** Another text after each change of pins or lists, and after forget(): what was refused may be accepted now. */
  get trustVersion(): string {
    return `${this.trust.version} ${this.#forgotten}`;
  }

  /** By Consul's catalog; undefined before it was read. */
  get sidecars(): SidecarNodes | undefined {
    return this.#sidecars;
  }
  set sidecars(nodes: SidecarNodes) {
    this.#sidecars = nodes;
    for (const node of this.#refused.keys()) if (!nodes.has(node)) this.#refused.delete(node);
  }

  /** The catalog is not followed any more. Only this reader's own node stays, and what contradicts itself. */
  forget(): void {
    this.#forgotten += 1;
    this.#sidecars = undefined;
    this.#refused.clear();
    for (const [node, { evidence }] of this.#entries)
      if (node !== this.#own && evidence === undefined) this.#entries.delete(node);
  }

  /** Forgets expired nodes that are gone from Consul. Returns them, and those that expired since the last call. */
  sweep(monoMs: number): { expired: string[]; forgotten: string[] } {
    const expired: string[] = [];
    const forgotten: string[] = [];
    for (const [node, { expiresMs, evidence }] of this.#entries) {
      if (monoMs <= expiresMs) continue;
      if (expiresMs >= this.#sweptMs && evidence === undefined) expired.push(node);
      if (this.#sidecars?.has(node) !== true) {
        this.#entries.delete(node);
        forgotten.push(node);
      }
    }
    this.#sweptMs = monoMs;
    return { expired, forgotten };
  }

  byNode(node: string): Entry | undefined {
    return this.#entries.get(node);
  }

  /** All of them, whatever their trust. */
  entries(): IterableIterator<Entry> {
    return this.#entries.values();
  }

  /** Notes the result for the record at the node's own place in the catalog. */
  noteResult(node: string, outcome: { ok: true } | Rejection): void {
    // The catalog can be slower than events. An older copy there is nothing against the node.
    if (outcome.ok || outcome.reason === "superseded") this.#refused.delete(node);
    else this.#refused.set(node, outcome);
  }

  /** The nodes that run a sidecar, as far as is known here. */
  nodes(): string[] {
    return [...new Set([...(this.#sidecars?.keys() ?? []), ...(this.#own === undefined ? [] : [this.#own])])];
  }

  /**
   * Whether this reader trusts the node, and why not. Only this says so, for everything that shows a node. `state` is
   * the result for the node's state in KV, if it was read. A record by another key at the node's own place in the
   * catalog is a conflict although the node's own record is held: a reader without history has only that place, and all
   * readers must give the same answer.
   */
  trustOf(node: string, monoMs: number, state?: { ok: true; verified: Verified<NodeState> } | Rejection): Standing {
    const entry = this.#entries.get(node);
    const isThere = node === this.#own || this.#sidecars?.has(node);
    if (isThere === false) return { trust: "no-sidecar" };
    const refusal = this.#refused.get(node);
    const isOver = entry === undefined || monoMs > entry.expiresMs;
    if (refusal !== undefined && (isOver || refusal.reason === "pin-conflict" || refusal.reason === "id-collision"))
      return standingOf(refusal);
    if (entry === undefined)
      return {
        trust: "unverified",
        detail: isThere === undefined ? "Consul's catalog was not read yet" : "no record of it was read yet",
      };
    const { evidence, verified, carrier } = entry;
    if (evidence !== undefined)
      return { trust: "equivocation", detail: `also signed ${evidence.hash} with the same sequence` };
    const { trust, refused, detail: ofKey } = this.#keyStanding(verified, carrier);
    if (isOver && trust !== "equivocation")
      return {
        trust: "expired",
        detail: `its last record is of ${new Date(verified.record.issuedAtMs).toISOString()}`,
      };
    const detail =
      (isShown(trust) ? stateFault(state, verified) : undefined) ??
      // After a rotation there may be no record by the new key yet.
      (refused === "superseded-key" ? undefined : ofKey) ??
      (refusal === undefined || refusal.reason === "superseded-key"
        ? undefined
        : `its newest record in Consul's catalog is refused: ${reasonOf(refusal)}`);
    return { trust, ...(detail === undefined ? {} : { detail }) };
  }

  get size(): number {
    return this.#entries.size;
  }

  #keyStanding(verified: Verified<Beacon>, carrier: Carrier): KeyStanding {
    const { version } = this.trust;
    if (this.#standings.version !== version) this.#standings = { version, of: new WeakMap() };
    const standing = this.#standings.of.get(verified) ?? this.trust.trustOf(verified);
    this.#standings.of.set(verified, standing);
    // A sidecar knows its own key before the pin is written.
    if (standing.refused === "unpinned" && carrier === "self") return { trust: "first-use" };
    if (standing.refused !== "pin-conflict" || verified.record.node !== this.#own) return standing;
    return { ...standing, detail: `it has key ${verified.key.hex}, and this host expects ${standing.expected ?? ""}` };
  }

  /**
   * The last record by a key that was rotated away counts until there is one by the new key, also for a reader that has
   * just started.
   */
  #isHandover({ record, ageMs }: Verified<Beacon>, { refused, rotatedAtMs }: KeyStanding): boolean {
    const nowMs = record.issuedAtMs + ageMs;
    return (
      refused === "superseded-key" &&
      rotatedAtMs !== undefined &&
      nowMs - rotatedAtMs < HANDOVER_MS &&
      isPast(rotatedAtMs, nowMs) &&
      !this.#entries.has(record.node)
    );
  }
}

function standingOf(refusal: Rejection): Standing {
  const trust = trustAfter(refusal.reason);
  return { trust, detail: trust === "unverified" || trust === "expired" ? reasonOf(refusal) : refusal.detail };
}

function reasonOf({ reason, detail }: Rejection): string {
  return `${reason}: ${detail}`;
}

/** What is wrong with the state of a node whose beacon was accepted. */
function stateFault(state: Parameters<Registry["trustOf"]>[2], beacon: Verified<Beacon>): string | undefined {
  if (state === undefined || (state.ok && state.verified.key.hex === beacon.key.hex)) return undefined;
  return state.ok ? "its state in KV is signed by another key" : `its state in KV: ${reasonOf(state)}`;
}
