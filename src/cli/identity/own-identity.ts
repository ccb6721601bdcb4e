/** Gives commands the public information in a sidecar's state directory. No function here returns a private key. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { readEpoch } from "../../sidecar/disk/epoch.js";
import { IDENTITY_FILE, readIdentity } from "../../sidecar/disk/identity.js";
import { readPins } from "../../sidecar/disk/pin-file.js";
import { readNextKey, readOwnRotations } from "../../sidecar/disk/rotation-files.js";
import { CommandError } from "../command/command-error.js";
import { isWorkstation } from "../command/other-host.js";
import { toHex } from "../../base/fields.js";

export type OwnIdentity = ReturnType<typeof readOwnIdentity>;

export function noIdentityError(stateDir: string): CommandError {
  if (isWorkstation())
    return new CommandError("no-identity", `${stateDir} has no ${IDENTITY_FILE}. Only a node has a key.`);
  return new CommandError(
    "no-identity",
    `${stateDir} has no ${IDENTITY_FILE}. The sidecar creates it at its first start. ` +
      "If its state directory is another one, use --state-dir.",
  );
}

/** Returns the directory if it contains a sidecar's key or `file`. Otherwise throws CommandError or StateError. */
export function requireStateDir(stateDir: string, file?: string): string {
  if (readIdentity(stateDir) === null && (file === undefined || !existsSync(join(stateDir, file))))
    throw noIdentityError(stateDir);
  return stateDir;
}

/** Throws CommandError if the directory has no key, and StateError if a file is unreadable. */
export function readOwnIdentity(stateDir: string) {
  const identity = readIdentity(stateDir);
  if (identity === null) throw noIdentityError(stateDir);
  const own = toHex(identity.publicKey);
  const pins = readPins(stateDir);
  const ownPins = pins.filter(({ publicKey }) => publicKey === own);
  const next = readNextKey(stateDir);
  return {
    stateDir,
    publicKey: identity.publicKey,
    /** Holds the epoch, a counter that rises with each start of the sidecar. It is 0 before the first start. */
    epoch: readEpoch(stateDir),
    /** Holds the pins (bindings of a node name to a key) that name this sidecar's own key. */
    ownPins,
    /** Counts the pins of other keys that are stored in this directory. */
    otherPins: pins.length - ownPins.length,
    rotations: readOwnRotations(stateDir),
    /** Holds the public key that is prepared for a rotation but not yet in use. */
    nextKey: next?.publicKey,
  };
}
