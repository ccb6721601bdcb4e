/**
 * Switches to the key that `hypercore identity rotate` has prepared. It signs the rotation once, writes it to KV, and
 * only then uses the new key. Each step is saved before the next one begins (disk/rotation-files.ts), so that the
 * rotation resumes after a crash.
 */
import type { PinStore } from "../../../beacon/trust/pins.js";
import { verifyRotation, type Rotation, signRotation } from "../../../beacon/records/rotation.js";
import type { Logger } from "pino";
import type { Clock } from "../../../runtime/clock.js";
import { errorMessage } from "../../../runtime/error-message.js";
import type { OwnPin } from "./own-pin.js";
import { type Identity, readIdentity } from "../../disk/identity.js";
import { adoptNextKey, readNextKey, writeOwnRotations } from "../../disk/rotation-files.js";
import type { NodeRef, Self } from "../../self/self.js";
import { toHex } from "../../../base/fields.js";

export interface KeyRotatorDeps {
  clock: Pick<Clock, "nowMs">;
  logger: Pick<Logger, "info" | "error">;
  stateDir: string;
  self: Self;
  pins: PinStore;
  pin: OwnPin;
  /** Waits until no write with the old key is in flight, and then calls `change`, which switches to the new key. */
  rekey: (change: () => void) => Promise<void>;
}

export class KeyRotator {
  #lastLoggedError = "";

  constructor(private readonly deps: KeyRotatorDeps) {
    deps.pins.applyRotations(deps.self.rotations);
  }

  /** Rotates the key if a new one has been prepared. Never rejects. */
  async poll(signal: AbortSignal): Promise<void> {
    const { signing } = this.deps.self;
    try {
      if (signing !== undefined) await this.#rotateIfPrepared(signing, signal);
      this.#lastLoggedError = "";
    } catch (error) {
      const reason = errorMessage(error);
      if (!signal.aborted && reason !== this.#lastLoggedError)
        this.deps.logger.error({ reason }, "could not rotate the node's key: it keeps the old one and tries again");
      this.#lastLoggedError = reason;
    }
  }

  async #rotateIfPrepared(nodeRef: NodeRef, signal: AbortSignal): Promise<void> {
    const { stateDir, self, pin, pins, rekey, logger } = this.deps;
    const { epoch } = self;
    const installed = this.#newKeyAlreadyOnDisk();
    const next = installed ?? readNextKey(stateDir);
    if (next === null) return;
    const rotation = this.#findSignedRotation(next) ?? this.#signAndSaveRotation(next, nodeRef);
    await pin.publishRotation(rotation, signal);
    const from = self.identity.beaconId;
    await rekey(() => {
      epoch.raiseAbove(Math.max(epoch.epoch, rotation.epoch - 1));
      if (installed === null) adoptNextKey(stateDir);
      self.identity = next;
      pins.applyRotations([rotation]);
    });
    logger.info({ from, to: next.beaconId, epoch: epoch.epoch, node: nodeRef.node }, "the node's key was rotated");
  }

  /**
   * Returns the new key if an interrupted rotation has already made it identity.pem while this process still signs with
   * the old key. Otherwise returns null.
   */
  #newKeyAlreadyOnDisk(): Identity | null {
    const { self, stateDir } = this.deps;
    const signed = self.rotations.find(({ oldKey }) => oldKey === self.key);
    const stored = signed === undefined ? null : readIdentity(stateDir);
    return stored !== null && toHex(stored.publicKey) === signed?.newKey ? stored : null;
  }

  /** Returns the rotation that an earlier attempt signed. It is reused, because two rotations of one key conflict. */
  #findSignedRotation(next: Identity): Rotation | undefined {
    const { self } = this.deps;
    const signed = self.rotations.find(({ oldKey }) => oldKey === self.key);
    if (signed !== undefined && signed.newKey !== toHex(next.publicKey)) {
      throw new Error(
        `a rotation to key ${signed.newKey} was signed already, and the prepared key is another: put that key back as identity.next.pem`,
      );
    }
    return signed;
  }

  #signAndSaveRotation(next: Identity, { node, datacenter }: NodeRef): Rotation {
    const { stateDir, self, clock } = this.deps;
    const sealed = signRotation(
      { node, datacenter, epoch: self.epoch.epoch + 1, issuedAtMs: clock.nowMs() },
      self.identity,
      next,
    );
    const opened = verifyRotation(sealed, { node, datacenter });
    if (!opened.ok)
      throw new Error(`this node's signed rotation fails verification: ${opened.reason}: ${opened.detail}`);
    const rotations = [...self.rotations, opened.rotation];
    writeOwnRotations(stateDir, rotations);
    self.rotations = rotations;
    return opened.rotation;
  }
}
