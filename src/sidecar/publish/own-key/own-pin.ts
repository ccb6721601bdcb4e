/**
 * Keeps this node's pin (its public key) and its key rotations in KV up to date. The pin is replaced only after the
 * node's own rotation, if an operator has approved the node's key, or if an earlier machine has allowed the reuse of its
 * name. Rotations are written first, so that a reader of the new pin can verify it. If KV pins another key, the sidecar
 * reports that and continues.
 */
import { pinKey, rotationKey } from "../../../beacon/records/consul-documents.js";
import { formatPin, type KeyTrustDecision, parsePin, type Pin } from "../../../beacon/trust/pins.js";
import type { TrustPolicy } from "../../../beacon/trust/trust-policy.js";
import { type Rotation, rotationDocument } from "../../../beacon/records/rotation.js";
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { CatalogNode, ConsulApi } from "../../../agents/consul/api.js";
import type { NodeRef, Self } from "../../self/self.js";
import type { OwnTerms } from "./own-terms.js";

/**
 * A sidecar that runs as a Nomad job cannot read other state directories, so an operator must hand it the key of the
 * host's earlier sidecar.
 */
export interface JobKeyHandover {
  /**
   * Tells the command `hypercore identity adopt` which key this sidecar waits for. An undefined key withdraws the
   * request.
   */
  awaitKey: (publicKeyHex: string | undefined) => void;
  /** Returns true if the node's catalog entry has not changed since this Consul index. */
  isUnchangedSince: (node: CatalogNode, index: string, signal: AbortSignal) => Promise<boolean>;
}

export interface OwnPinDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvPut">;
  self: Pick<Self, "key" | "rotations" | "problems" | "isOwnKey">;
  trust: Pick<TrustPolicy, "trustOf" | "howToAccept">;
  terms: Pick<OwnTerms, "successionTo" | "sign">;
  /** Switches to this key (lower-case hex) if another state directory on this host has it. */
  recoverKey?: (publicKeyHex: string) => Promise<void>;
  /** Set only if the sidecar runs as a Nomad job. */
  job?: JobKeyHandover | undefined;
}

export class OwnPin {
  /** The pin's KV key followed by the public key, as they were when the key rotations were last written to KV. */
  #rotationsWrittenFor = "";

  constructor(private readonly deps: OwnPinDeps) {}

  /**
   * If KV pins another key for this node, tries to recover that key from an earlier sidecar on this host. Call it
   * before the first record is signed. Returns true if the sidecar must wait for an operator to run `hypercore identity
   * adopt`, or for Consul to pass a reused name to this machine. `wasWaiting` is the previous result. Rejects with
   * ConsulError or StateError.
   */
  async recover(node: CatalogNode, wasWaiting: boolean, signal: AbortSignal): Promise<boolean> {
    const { self, terms, job } = this.deps;
    const other = await this.#recoverPinnedKey(node, signal);
    const succession = other && (await terms.successionTo(other.pin, signal, node.nodeId));
    self.problems.set("name-in-use", succession === "pending" ? node.node : undefined);
    if (succession === "pending") return true;
    if (other === undefined || succession === "confirmed" || job === undefined) return false;
    this.#reportConflict(node.node, { key: other.key, pinned: other.pin.publicKey });
    return wasWaiting || job.isUnchangedSince(node, other.modifyIndex, signal);
  }

  /** Returns the pin in KV if it has another key, and that key is not on this host. */
  async #recoverPinnedKey(node: NodeRef, signal: AbortSignal) {
    const { self, recoverKey } = this.deps;
    if (recoverKey === undefined || this.#sourceOfTrustInOwnKey(node) !== undefined) return undefined;
    const { key = "", value, found } = (await undefinedOnError("permission", this.#readPin(node, signal))) ?? {};
    if (!value || !found) return undefined;
    if (!self.isOwnKey(found.publicKey)) await recoverKey(found.publicKey);
    return self.isOwnKey(found.publicKey) ? undefined : { key, pin: found, modifyIndex: value.modifyIndex };
  }

  /** Returns true if this sidecar's key is already pinned for the node, locally or in KV. Rejects with ConsulError. */
  async isOwn(node: NodeRef, signal: AbortSignal): Promise<boolean> {
    if (this.#sourceOfTrustInOwnKey(node) !== undefined) return true;
    const pinned = (await undefinedOnError("permission", this.#readPin(node, signal)))?.found?.publicKey;
    return pinned !== undefined && this.deps.self.isOwnKey(pinned);
  }

  /**
   * Writes the pin if it is missing, has outdated terms or may be replaced, and returns it. Returns undefined if
   * nothing was written. Rejects with ConsulError.
   */
  async publish({ node, datacenter }: NodeRef, signal: AbortSignal): Promise<Pin | undefined> {
    const { consul, self, terms } = this.deps;
    const pin: Pin = { node, datacenter, publicKey: self.key, origin: "cluster" };
    const { key, value, found } = await this.#readPin(pin, signal);
    const isPinned = found?.publicKey === self.key;
    const own = self.rotations.filter((rotation) => rotation.node === node && rotation.datacenter === datacenter);
    const mayWrite =
      value === null ||
      own.some(({ oldKey }) => oldKey === found?.publicKey) ||
      this.#sourceOfTrustInOwnKey(pin) === "operator" ||
      (found !== null && (await terms.successionTo(found, signal)) === "confirmed");
    if (this.#rotationsWrittenFor !== key + self.key || (!isPinned && mayWrite))
      for (const rotation of own) await this.publishRotation(rotation, signal);
    this.#rotationsWrittenFor = key + self.key;
    this.#reportConflict(node, isPinned || mayWrite ? undefined : { key, pinned: found?.publicKey });
    if (!isPinned && !mayWrite) return undefined;
    pin.terms = await terms.sign(pin, found, signal);
    if (isPinned && found.terms === pin.terms) return undefined;
    return (await consul.kvPut(key, formatPin(pin), { cas: value?.modifyIndex ?? "0", signal })) ? pin : undefined;
  }

  /** Raises the problem that KV pins another key for this node, or clears it if `other` is undefined. */
  #reportConflict(node: string, other: { key: string; pinned: string | undefined } | undefined): void {
    const { self, trust, job } = this.deps;
    const facts = { ...other, pinned: other?.pinned ?? "not a pin" };
    self.problems.set(job ? "job-key" : "other-key", other && trust.howToAccept(node, self.key), facts);
    job?.awaitKey(other?.pinned);
  }

  /**
   * Returns what confirms this sidecar's key for the node, such as a pin or the operator, or undefined if nothing does.
   */
  #sourceOfTrustInOwnKey(record: NodeRef): KeyTrustDecision["by"] {
    const { self, trust } = this.deps;
    return trust.trustOf({ record, key: { hex: self.key } }).by;
  }

  async #readPin({ node, datacenter }: NodeRef, signal: AbortSignal) {
    const key = pinKey(datacenter, node);
    const { value } = await this.deps.consul.kvGet(key, { signal });
    return { key, value, found: value && parsePin(Buffer.from(value.value).toString("utf8"), { node, datacenter }) };
  }

  /** Writes a key rotation to KV unless it is already stored there. Rejects with ConsulError. */
  async publishRotation(rotation: Rotation, signal: AbortSignal): Promise<void> {
    await this.deps.consul.kvPut(rotationKey(rotation), JSON.stringify(rotationDocument(rotation), null, 1), {
      cas: "0",
      signal,
    });
  }
}
