/**
 * Compares this node's public key (its pin) and its key rotations in KV with what they should be, and writes what
 * differs. The pin is changed only along the node's own rotations, or if an operator names this node's key. The
 * rotations are written first, so that readers of the new pin find the reason. If the pin is another key, that is
 * reported and the sidecar continues: peers decide whom they trust.
 */
import { pinKey, rotationKey } from "../../../beacon/records/consul-documents.js";
import { formatPin, type KeyStanding, parsePin, type Pin } from "../../../beacon/trust/pins.js";
import type { TrustPolicy } from "../../../beacon/trust/trust-policy.js";
import { type Rotation, rotationDocument } from "../../../beacon/records/rotation.js";
import { unless } from "../../../agents/agent-error.js";
import { type CatalogNode, type ConsulApi, ConsulError } from "../../../agents/consul/api.js";
import type { NodeRef, Self } from "../../self/self.js";

export interface OwnPinDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvPut">;
  self: Pick<Self, "key" | "rotations" | "problems" | "isOwnKey">;
  trust: Pick<TrustPolicy, "trustOf" | "howToAccept">;
  /** Continues with this key (lower-case hex) if another state directory of this host has it. */
  recoverKey?: (publicKeyHex: string) => Promise<void>;
  /** Only in a Nomad job, which sees no other state directory. */
  job?: {
    /** Lets `identity adopt` hand this key over; undefined: none. */
    awaitKey: (publicKeyHex: string | undefined) => void;
    /** Whether this machine had the name already at that index of Consul. */
    isSameSince: (node: CatalogNode, index: string, signal: AbortSignal) => Promise<boolean>;
  };
}

export class OwnPin {
  /** The key whose rotations were announced. */
  #announced = "";

  constructor(private readonly deps: OwnPinDeps) {}

  /**
   * To be called before the first record: if the others never had this key, and expect one that this host had before,
   * that is the one to sign with. Returns whether to wait for it; `waits` is the last answer. Rejects with ConsulError
   * or StateError.
   */
  async recover(node: CatalogNode, waits: boolean, signal: AbortSignal): Promise<boolean> {
    const { self, recoverKey, job } = this.deps;
    if (recoverKey === undefined || this.#confirmed(node) !== undefined) return false;
    const { key, value, found } = await this.#read(node, signal).catch((error: unknown) => {
      if (error instanceof ConsulError && error.code === "permission") return { key: "", value: null, found: null };
      throw error;
    });
    if (value === null || found === null) return false;
    if (!self.isOwnKey(found.publicKey)) await recoverKey(found.publicKey);
    if (job === undefined || self.isOwnKey(found.publicKey)) return false;
    this.#report(node.node, { key, pinned: found.publicKey });
    return waits || job.isSameSince(node, value.modifyIndex, signal);
  }

  /** Whether this sidecar's key is the node's already: in its stored pins, or in KV. Rejects with ConsulError. */
  async isOwn(node: NodeRef, signal: AbortSignal): Promise<boolean> {
    if (this.#confirmed(node) !== undefined) return true;
    const pinned = (await unless("permission", this.#read(node, signal)))?.found?.publicKey;
    return pinned !== undefined && this.deps.self.isOwnKey(pinned);
  }

  /**
   * One read if nothing differs. The pin, if it was written; undefined if it was there already or has another key.
   * Rejects with ConsulError.
   */
  async publish({ node, datacenter }: NodeRef, signal: AbortSignal): Promise<Pin | undefined> {
    const { consul, self } = this.deps;
    const pin: Pin = { node, datacenter, publicKey: self.key, origin: "cluster" };
    const { key, value, found } = await this.#read(pin, signal);
    const isThere = found?.publicKey === self.key;
    const own = self.rotations.filter((rotation) => rotation.node === node && rotation.datacenter === datacenter);
    const mayWrite =
      value === null || own.some(({ oldKey }) => oldKey === found?.publicKey) || this.#confirmed(pin) === "operator";
    if (this.#announced !== key + self.key || (!isThere && mayWrite))
      for (const rotation of own) await this.announce(rotation, signal);
    this.#announced = key + self.key;
    this.#report(node, isThere || mayWrite ? undefined : { key, pinned: found?.publicKey });
    if (isThere || !mayWrite) return undefined;
    return (await consul.kvPut(key, formatPin(pin), { cas: value?.modifyIndex ?? "0", signal })) ? pin : undefined;
  }

  /** `other`: what KV has in place of this node's key; undefined if the problem is over. */
  #report(node: string, other: { key: string; pinned: string | undefined } | undefined): void {
    const { self, trust, job } = this.deps;
    const facts = { ...other, pinned: other?.pinned ?? "not a pin" };
    self.problems.set(job ? "job-key" : "other-key", other && trust.howToAccept(node, self.key), facts);
    job?.awaitKey(other?.pinned);
  }

  /** Who says that this key is the node's. */
  #confirmed(record: NodeRef): KeyStanding["by"] {
    const { self, trust } = this.deps;
    return trust.trustOf({ record, key: { hex: self.key } }).by;
  }

  async #read({ node, datacenter }: NodeRef, signal: AbortSignal) {
    const key = pinKey(datacenter, node);
    const { value } = await this.deps.consul.kvGet(key, { signal });
    return { key, value, found: value && parsePin(Buffer.from(value.value).toString("utf8"), { node, datacenter }) };
  }

  /**
   * Never overwrites: what is there is this rotation, or was written by somebody who can write here anyway. Rejects
   * with ConsulError.
   */
  async announce(rotation: Rotation, signal: AbortSignal): Promise<void> {
    await this.deps.consul.kvPut(rotationKey(rotation), JSON.stringify(rotationDocument(rotation), null, 1), {
      cas: "0",
      signal,
    });
  }
}
