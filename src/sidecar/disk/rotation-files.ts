/**
 * Manages the files of a key rotation. They change in this order, so that after a power cut at any step the node
 * continues with one key and never signs a second rotation:
 *
 *   1. identity.next.pem is created.
 *   2. The signed rotation is appended to rotations.json, and then published.
 *   3. identity.next.pem replaces identity.pem.
 */
import { join } from "node:path";
import { verifyRotation, storedRotation, type Rotation, rotationDocument } from "../../beacon/records/rotation.js";
import { readDocument, replaceAtomically, writeDocument } from "./atomic-file.js";
import { type Identity, IDENTITY_FILE, loadOrCreateIdentity, readIdentity } from "./identity.js";
import * as json from "../../base/json/json-fields.js";

export const NEXT_KEY_FILE = "identity.next.pem";
export const ROTATIONS_FILE = "rotations.json";

/** Returns the prepared key, and generates one if there is none. Throws StateError. */
export function prepareNextKey(stateDir: string): Identity {
  return loadOrCreateIdentity(stateDir, undefined, NEXT_KEY_FILE);
}

/** Returns the prepared key, or null if there is none. Throws StateError. */
export function readNextKey(stateDir: string): Identity | null {
  return readIdentity(stateDir, NEXT_KEY_FILE);
}

/** Replaces the current key with the prepared one, which destroys the old private key. Throws StateError. */
export function adoptNextKey(stateDir: string): void {
  replaceAtomically(join(stateDir, NEXT_KEY_FILE), join(stateDir, IDENTITY_FILE));
}

/** Reads and verifies this node's chain of rotations. Throws StateError. */
export function readOwnRotations(stateDir: string): readonly Rotation[] {
  const table = json.property("rotations", json.array(verifiedRotation));
  const fix = "Restore it from a backup. Without it, nodes that know an older key do not accept the present one.";
  return readDocument(join(stateDir, ROTATIONS_FILE), table, ["is not a file of valid key rotations", fix]) ?? [];
}

export function writeOwnRotations(stateDir: string, rotations: readonly Rotation[]): void {
  writeDocument(join(stateDir, ROTATIONS_FILE), { rotations: rotations.map(rotationDocument) });
}

const verifiedRotation = json.mapped(storedRotation, (sealed) => {
  const opened = verifyRotation(sealed);
  if (!opened.ok) throw new Error("not a rotation");
  return opened.rotation;
});
