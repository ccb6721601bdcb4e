/**
 * A pin is the expected key of a node, like an entry in SSH's `known_hosts`. A reader takes it once from Consul KV and
 * keeps it. Another key for the same node is a conflict until an operator resolves it. A node writes its pin before its
 * first record, so trust on first use applies only if this reader's token may not read pins. Trusting a key before its
 * pin has been read could pin an attacker's key for good.
 *
 * Consul's ACLs have no create-only permission, so any token that can write a pin can also change it. The pins on the
 * reader's own disk therefore take precedence over KV. A pin follows the node's own key rotations
 * (records/rotation.ts) and remembers the former keys, of which the first is the node's identity. It passes to another
 * machine only if its signed terms allow that (pin-terms.ts). This file does no I/O: the caller stores the pins.
 */
import * as json from "../../base/json/json-fields.js";
import { matching, name } from "../../base/fields.js";
import { keyIdOf } from "../records/keys.js";
import type { Rotation } from "../records/rotation.js";
import type { RejectReason } from "../records/rejection.js";
import { verifyPinTerms } from "./pin-terms.js";
import { type TrustDecision, trustStateForRejection } from "./trust-state.js";
import { rotationsByNode, followRotations, findRotationFork, findEarlierKeys } from "./rotation-chain.js";

/** A `cluster` pin was read from KV. A `first-use` pin was taken from the first verified record of the node. */
export type PinOrigin = "cluster" | "first-use";

export interface Pin {
  node: string;
  datacenter: string;
  /** The whole public key in lower-case hex. */
  publicKey: string;
  origin: PinOrigin;
  /** The node used these keys before its rotations. The oldest is first. */
  formerKeys?: readonly string[];
  /** The envelope of the pin's terms, in base64. It is unverified, so read it only through pin-terms.ts. */
  terms?: string | undefined;
}

/** A pin as KV has it. */
export type KvPin = Omit<Pin, "origin" | "formerKeys">;

/** `next` has new terms for the stored key, or the key of the machine that has taken the name. */
export interface PinUpdate {
  stored: Pin;
  next: Pin;
}

export interface RotationResult {
  /** The pins that moved to a new key. */
  moved: Pin[];
  /** Each pair is a fork: two rotations of the same key to different keys. */
  forks: (readonly [Rotation, Rotation])[];
}

/** A reader's decision on whether to trust a key for a node. */
export interface KeyTrustDecision extends TrustDecision {
  /** New records by this key are rejected for this reason. Absent if they are accepted. */
  refused?: RejectReason;
  /** The source that confirms that the key belongs to the node: a pin, or an operator's allow-list. */
  by?: PinOrigin | "operator";
  /** In a pin conflict this is the node's expected key. In an ID collision it is the key that had the ID first. */
  expected?: string;
  /** The node replaced this key at this time, on its own clock. Absent if that rotation was not read. */
  rotatedAtMs?: number | undefined;
}

/** A signed record claims that this key (in lower-case hex) belongs to this node. */
export interface KeyClaim {
  readonly record: { readonly node: string; readonly datacenter: string };
  readonly key: { readonly hex: string };
}

/** Returns the decision for a key that is not the expected one. `accept` is the command that would approve the key. */
export function pinConflict(expected: string, accept: string): KeyTrustDecision {
  const detail = `its key differs from the expected key ${expected.slice(0, 16)}. If you reinstalled it, run ${accept}`;
  return { ...createRejectionDecision("pin-conflict", detail), expected };
}

function createRejectionDecision(refused: RejectReason, detail: string): KeyTrustDecision {
  return { trust: trustStateForRejection(refused), detail, refused };
}

interface PinEntry {
  pin: Pin;
  /**
   * KV has this other key as the pin, or null if the pin was deleted there. The change is reported but never adopted.
   */
  conflictingKey?: string | null | undefined;
  /** The pinned key was rotated to two different keys, so none of the three keys is trusted. */
  fork?: readonly [Rotation, Rotation] | undefined;
  /** The node's key rotations that were last applied to the pin. They prove to others why its key changed. */
  rotations: readonly Rotation[];
  /**
   * The pin after the last call of `applyRotations`. The next call skips the node if neither its pin nor its rotations
   * have changed.
   */
  pinAfterRotations?: Pin;
}

export class PinStore {
  /** Keyed by `DATACENTER/NODE`. */
  readonly #entryByNode = new Map<string, PinEntry>();
  /**
   * The map gives, for each 8-byte key ID, the first key that signed an accepted record. A pin alone does not claim an
   * ID, because anybody can write a pin.
   */
  readonly #ownerByKeyId = new Map<string, { node: string; publicKey: string }>();
  /** The keys that were trusted on first use since this process started. */
  readonly #keysTrustedOnFirstUse = new Set<string>();
  /** For each datacenter whose pins were read, whether the token may read all of them. */
  readonly #canReadAllPins = new Map<string, boolean>();
  /** The nodes on the allow-list, as `DATACENTER/NODE`. Their names never pass to another machine. */
  #listedNodes = new Set<string>();
  readonly #successionListeners: ((update: PinUpdate) => void)[] = [];
  #version = 0;

  /** `onLearned` is called with all pins after each change, so that the caller can store them. */
  constructor(
    pins: Iterable<Pin>,
    private readonly onLearned: (pins: readonly Pin[]) => void = () => {},
  ) {
    for (const pin of pins) this.#storePin(pin);
  }

  /**
   * Decides whether the key is trusted for the node, using only the pins. TrustPolicy adds the allow-list and the trust
   * mode.
   */
  trustOf({ record, key }: KeyClaim, accept = this.howToAccept(record.node, key.hex)): KeyTrustDecision {
    const { node, datacenter } = record;
    const { pin, fork, rotations = [] } = this.#entryOf(record) ?? {};
    if (pin?.formerKeys?.includes(key.hex) === true) {
      const rotatedAtMs = rotations.find(({ oldKey }) => oldKey === key.hex)?.issuedAtMs;
      // The last record by the old key stays trusted until the new key has signed one.
      return {
        trust: "pinned",
        refused: "superseded-key",
        detail: `${node} rotated this key to ${pin.publicKey}`,
        rotatedAtMs,
      };
    }
    if (pin !== undefined && fork !== undefined) {
      const [one, other] = fork;
      return createRejectionDecision(
        "equivocation",
        `key ${pin.publicKey} of ${node} was rotated to two keys, ${one.newKey} and ${other.newKey}`,
      );
    }
    if (pin !== undefined && pin.publicKey !== key.hex) return pinConflict(pin.publicKey, accept);
    const idOwner = this.#ownerByKeyId.get(keyIdOf(key.hex));
    if (idOwner !== undefined && idOwner.publicKey !== key.hex) {
      const detail = `key ${key.hex} has the 8-byte ID of ${idOwner.node}'s key ${idOwner.publicKey}`;
      return { ...createRejectionDecision("id-collision", detail), expected: idOwner.publicKey };
    }
    if (pin !== undefined) {
      const { origin: by } = pin;
      const detail = this.describeKvConflict(node, datacenter);
      if (detail !== undefined) return { trust: "pin-conflict", detail, by };
      return { trust: by === "first-use" && this.#keysTrustedOnFirstUse.has(key.hex) ? by : "pinned", by };
    }
    const canReadAll = this.#canReadAllPins.get(datacenter);
    // The token may not read pins, so trust on first use applies.
    if (canReadAll === false) return { trust: "first-use" };
    return createRejectionDecision(
      "unpinned",
      canReadAll === undefined
        ? "the pins in KV were not read yet"
        : `KV has no pin of ${node} yet; its sidecar writes it before its first record`,
    );
  }

  /** Pins the key of an accepted record. */
  pinOnFirstUse({ record: { node, datacenter }, key }: KeyClaim): void {
    this.addMissingPins([{ node, datacenter, publicKey: key.hex, origin: "first-use" }]);
  }

  /** Reserves the key's 8-byte ID after its record was accepted, so that other keys with this ID are rejected. */
  claimId(node: string, publicKeyHex: string): void {
    const id = keyIdOf(publicKeyHex);
    if (!this.#ownerByKeyId.has(id)) this.#ownerByKeyId.set(id, { node, publicKey: publicKeyHex });
  }

  /** Adds the pins of nodes that have none. If a node is already pinned to another key, this records a conflict. */
  addMissingPins(pins: readonly Pin[]): void {
    let learned = false;
    for (const pin of pins) {
      const entry = this.#entryOf(pin);
      const storedPin = entry?.pin;
      const isSameKey = storedPin?.publicKey === pin.publicKey;
      // A former key is no conflict, because KV may not have been updated after a rotation yet.
      if (entry !== undefined)
        this.#setConflict(
          entry,
          isSameKey || storedPin?.formerKeys?.includes(pin.publicKey) === true ? undefined : pin.publicKey,
        );
      else if (pin.origin === "first-use") this.#keysTrustedOnFirstUse.add(pin.publicKey);
      if (storedPin !== undefined && !(isSameKey && storedPin.origin === "first-use" && pin.origin === "cluster"))
        continue;
      this.#storePin({ ...(storedPin ?? pin), origin: pin.origin });
      learned = true;
    }
    if (learned) this.onLearned(this.all());
  }

  /** Applies the updates that Consul's catalog has confirmed, except to pins that have changed in the meantime. */
  update(updates: readonly PinUpdate[]): void {
    const versionBefore = this.#version;
    for (const { stored, next } of updates) {
      const entry = this.#entryOf(stored);
      const at = nodeKey(stored.node, stored.datacenter);
      if (entry?.pin !== stored) continue;
      if (next.publicKey === stored.publicKey) {
        if (next.terms !== stored.terms) this.#storePin(next);
      } else if (!this.#listedNodes.has(at)) {
        this.#entryByNode.delete(at);
        this.#storePin(next);
        this.applyRotations(entry.rotations);
        for (const listener of this.#successionListeners) listener({ stored, next });
      }
    }
    if (this.#version !== versionBefore) this.onLearned(this.all());
  }

  /** Takes the pin that this sidecar has just written. It replaces that of an earlier machine with the same name. */
  setOwnPin(next: Pin): void {
    const stored = this.#entryOf(next)?.pin;
    const replaced = verifyPinTerms(next)?.record.predecessors.at(-1);
    if (stored !== undefined && stored.publicKey === replaced?.publicKey) this.update([{ stored, next }]);
    else this.addMissingPins([next]);
  }

  /** Calls `listener` whenever a name has passed to another machine. */
  onSuccession(listener: (update: PinUpdate) => void): void {
    this.#successionListeners.push(listener);
  }

  /**
   * Replaces pins with the keys from an operator's allow-list, unless the node has since rotated away from the listed
   * key.
   */
  overrideFromAllowList(datacenter: string, named: readonly Pick<Pin, "node" | "publicKey">[]): void {
    this.#listedNodes = new Set(named.map(({ node }) => nodeKey(node, datacenter)));
    let corrected = false;
    for (const { node, publicKey } of named) {
      const entry = this.#entryOf({ node, datacenter });
      if (entry === undefined || entry.pin.publicKey === publicKey || this.isFormerKey(node, datacenter, publicKey))
        continue;
      entry.fork = undefined;
      this.#storePin({ node, datacenter, publicKey, origin: "cluster" });
      corrected = true;
    }
    if (corrected) this.onLearned(this.all());
  }

  /**
   * Updates each pin to the newest key that its node's rotations lead to. It stops at a key that was rotated to two
   * different keys.
   */
  applyRotations(rotations: readonly Rotation[]): RotationResult {
    const followed: RotationResult = { moved: [], forks: [] };
    let changed = false;
    for (const [at, own] of rotationsByNode(rotations)) {
      const entry = this.#entryByNode.get(at);
      if (entry === undefined) continue;
      const { pin: storedPin, rotations: before } = entry;
      if (
        entry.pinAfterRotations === storedPin &&
        before.length === own.length &&
        own.every((each, i) => each === before[i])
      )
        continue;
      const { steps, fork } = followRotations(storedPin.publicKey, own, storedPin.formerKeys);
      const end = steps.at(-1)?.newKey ?? storedPin.publicKey;
      const formerKeys = [
        ...(storedPin.formerKeys ?? findEarlierKeys(storedPin.publicKey, own)),
        ...steps.map(({ oldKey }) => oldKey),
      ];
      if (entry.fork?.[0].newKey !== fork?.[0].newKey) this.#version += 1;
      entry.rotations = own;
      entry.pinAfterRotations = storedPin;
      entry.fork = fork;
      for (const key of [...formerKeys, end]) {
        const pair = findRotationFork(key, own);
        if (pair !== undefined) followed.forks.push(pair);
      }
      if (formerKeys.length === (storedPin.formerKeys?.length ?? 0)) continue;
      const pin: Pin = { ...storedPin, publicKey: end, formerKeys };
      this.#storePin(pin);
      entry.pinAfterRotations = pin;
      changed = true;
      if (steps.length > 0) followed.moved.push(pin);
      if (entry.conflictingKey === end) this.#setConflict(entry, undefined);
    }
    if (changed) this.onLearned(this.all());
    return followed;
  }

  pinOf(node: string, datacenter: string): Pin | undefined {
    return this.#entryOf({ node, datacenter })?.pin;
  }

  /** Returns the rotations that were read for the name, including those of earlier machines. */
  allRotationsOf(node: string, datacenter: string): readonly Rotation[] {
    return this.#entryOf({ node, datacenter })?.rotations ?? [];
  }

  /** Returns the keys that the node has rotated away from. Unlike its rotations, they are known right after a restart. */
  formerKeysOf(node: string, datacenter: string): readonly string[] {
    return this.#entryOf({ node, datacenter })?.pin.formerKeys ?? [];
  }

  /** Returns whether the node used this key before it rotated to its current one. */
  isFormerKey(node: string, datacenter: string, publicKeyHex: string): boolean {
    return this.formerKeysOf(node, datacenter).includes(publicKeyHex);
  }

  /**
   * Returns the rotations that led to the node's current key, oldest first. If a rotation in between is unknown, only
   * the later ones are returned.
   */
  rotationsOf(node: string, datacenter: string): Rotation[] {
    const { pin, rotations = [] } = this.#entryOf({ node, datacenter }) ?? {};
    const steps: Rotation[] = [];
    let to = pin?.publicKey;
    for (const from of [...(pin?.formerKeys ?? [])].reverse()) {
      const step = rotations.find(({ oldKey, newKey }) => oldKey === from && newKey === to);
      if (step === undefined) break;
      steps.unshift(step);
      to = from;
    }
    return steps;
  }

  /**
   * Reconciles the store with the complete list of pins in KV. A deleted pin is a conflict too, so that deleting one
   * does not bring back trust on first use. If `nodes` is given, the list is complete only for them.
   */
  reconcileAll(datacenter: string, inCluster: readonly Pin[], nodes?: readonly string[]): void {
    this.#recordPinsRead(datacenter, true);
    this.addMissingPins(inCluster);
    for (const { node } of this.deletedPins(datacenter, inCluster, nodes)) this.reconcileOne(node, datacenter, null);
  }

  /** Reconciles one node's pin with KV. `inCluster` is null if KV has no pin for the node. */
  reconcileOne(node: string, datacenter: string, inCluster: Pin | null): void {
    const entry = this.#entryOf({ node, datacenter });
    if (inCluster !== null) this.addMissingPins([inCluster]);
    else if (entry?.pin.origin === "cluster") this.#setConflict(entry, null);
  }

  /** Reconciles the store with a list that ACLs have filtered, so a missing pin is not a conflict. */
  reconcileVisible(datacenter: string, visible: readonly Pin[]): void {
    this.#recordPinsRead(datacenter, false);
    this.addMissingPins(visible);
  }

  /** Returns whether the node has no pin yet and another read of KV could find one. */
  isAwaitingPin(node: string, datacenter: string): boolean {
    return this.#entryOf({ node, datacenter }) === undefined && this.#canReadAllPins.get(datacenter) !== false;
  }

  /** Returns the pins that were read from KV earlier and are missing from `inCluster`. */
  deletedPins(datacenter: string, inCluster: readonly Pin[], nodes?: readonly string[]): Pin[] {
    const present = new Set(inCluster.map(({ node }) => node));
    const stored = nodes?.flatMap((node) => this.#entryOf({ node, datacenter })?.pin ?? []) ?? this.all();
    return stored.filter((pin) => pin.datacenter === datacenter && pin.origin === "cluster" && !present.has(pin.node));
  }

  /** Describes how the node's pin in KV was changed or deleted. Returns undefined if KV matches the stored pin. */
  describeKvConflict(node: string, datacenter: string): string | undefined {
    const found = this.#entryOf({ node, datacenter })?.conflictingKey;
    if (found === undefined) return undefined;
    return found === null ? "its pin is gone from KV" : `its pinned key in KV was changed to ${found}`;
  }

  /** Returns the instruction that tells an operator how to pin this key for the node. */
  howToAccept(node: string, publicKeyHex: string): string {
    return `\`sudo hypercore trust pin ${node} ${publicKeyHex} --replace\` on each node`;
  }

  /** Replaces all pins after an operator edited them. */
  replace(pins: Iterable<Pin>): void {
    this.#entryByNode.clear();
    this.#ownerByKeyId.clear();
    this.#version += 1; // The version must also change if the new list is empty.
    for (const pin of pins) this.#storePin(pin);
  }

  /** The version changes whenever a trust decision can change, so that callers can cache decisions. */
  get version(): string {
    return String(this.#version);
  }

  all(): Pin[] {
    return [...this.#entryByNode.values()].map(({ pin }) => pin);
  }

  #entryOf({ node, datacenter }: { node: string; datacenter: string }): PinEntry | undefined {
    return this.#entryByNode.get(nodeKey(node, datacenter));
  }

  #recordPinsRead(datacenter: string, canReadAll: boolean): void {
    if (this.#canReadAllPins.get(datacenter) === canReadAll) return;
    this.#canReadAllPins.set(datacenter, canReadAll);
    this.#version += 1;
  }

  #setConflict(entry: PinEntry, conflictingKey: PinEntry["conflictingKey"]): void {
    if (entry.conflictingKey === conflictingKey) return;
    entry.conflictingKey = conflictingKey;
    this.#version += 1;
  }

  #storePin(pin: Pin): void {
    this.#version += 1;
    const entry = this.#entryOf(pin);
    if (entry !== undefined) entry.pin = pin;
    else this.#entryByNode.set(nodeKey(pin.node, pin.datacenter), { pin, rotations: [] });
  }
}

/** Returns the JSON document in which the pin is stored in KV. */
export function formatPin({ node, datacenter, publicKey, terms }: Pin): string {
  return JSON.stringify({ v: 1, node, datacenter, publicKey, terms });
}

export const pinFields = {
  node: name,
  datacenter: name,
  publicKey: matching(/^[0-9a-f]{64}$/),
  terms: json.lenient(matching(/^[A-Za-z0-9+/=]{1,4096}$/)),
};
const storedPin = json.versioned(json.object(pinFields));

/** Returns null if the text is not a pin of the expected node. */
export function parsePin(text: string, expected: { node: string; datacenter: string }): KvPin | null {
  const pin = json.parse(text, storedPin);
  return pin?.node === expected.node && pin.datacenter === expected.datacenter ? pin : null;
}

function nodeKey(node: string, datacenter: string): string {
  return `${datacenter}/${node}`;
}
