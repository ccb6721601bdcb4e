/**
 * The node's ed25519 key, created at the first start. If it cannot be read or written, the sidecar does not start,
 * because with a new key it would be another node for all others.
 */
import { createPrivateKey, createPublicKey, generateKeyPairSync, type KeyObject } from "node:crypto";
import { join } from "node:path";
import { beaconId } from "../../beacon/records/keys.js";
import { type FileSystem, readPrivate, StateError, writeAtomically } from "./atomic-file.js";

export interface Identity {
  privateKey: KeyObject;
  /** 32 bytes. */
  publicKey: Uint8Array;
  /** What people see: hex of the first 8 bytes of the key. */
  beaconId: string;
  created: boolean;
}

/** PKCS #8 PEM, 0600: `openssl pkey -in identity.pem -pubout` reads it. */
export const IDENTITY_FILE = "identity.pem";

/** The key in a file; null where there is none. Throws StateError with the file and the fix. */
export function readIdentity(stateDir: string, file: string = IDENTITY_FILE, fs?: FileSystem): Identity | null {
  const path = join(stateDir, file);
  const content = readPrivate(path, fs);
  return content === null ? null : identityOf(content, path, false);
}

/** Throws StateError with the file and the fix. `file` must not be one with a key in use. */
export function loadOrCreateIdentity(stateDir: string, fs?: FileSystem, file: string = IDENTITY_FILE): Identity {
  const existing = readIdentity(stateDir, file, fs);
  if (existing !== null) return existing;
  const path = join(stateDir, file);
  const pem = pemOf(generateKeyPairSync("ed25519").privateKey);
  // Another start was faster: its key is the node's.
  if (!writeAtomically(path, pem, { exclusive: true }, fs)) return loadOrCreateIdentity(stateDir, fs, file);
  return identityOf(pem, path, true);
}

/** Writes the key in use again if its file is gone. Throws StateError, also if the file has another key. */
export function keepIdentity(stateDir: string, { privateKey, beaconId: inUse }: Identity): void {
  const path = join(stateDir, IDENTITY_FILE);
  const stored = readIdentity(stateDir);
  if (stored === null) writeAtomically(path, pemOf(privateKey), { exclusive: true });
  else if (stored.beaconId !== inUse)
    throw new StateError("content", path, "has another key than the running sidecar", "Restart the sidecar to use it.");
}

function pemOf(key: KeyObject): string {
  return key.export({ format: "pem", type: "pkcs8" }).toString();
}

const WITHOUT_BACKUP =
  " Without a backup, move it to another place: the node then gets a new key, and the others show pin-conflict until you accept it.";

function identityOf(pem: string, path: string, created: boolean): Identity {
  let privateKey: KeyObject;
  try {
    privateKey = createPrivateKey(pem);
    if (privateKey.asymmetricKeyType !== "ed25519") throw new Error(`an ${privateKey.asymmetricKeyType} key`);
  } catch (error) {
    if (pem.includes("ENCRYPTED"))
      throw new StateError("content", path, "has a passphrase, which is not supported", "Name a file without one.");
    throw new StateError(
      "content",
      path,
      "is not an ed25519 private key (PKCS #8 PEM)",
      `Restore it from a backup.${path.endsWith(IDENTITY_FILE) ? WITHOUT_BACKUP : ""}`,
      { cause: error },
    );
  }
  const jwk = createPublicKey(privateKey).export({ format: "jwk" });
  const publicKey = Uint8Array.from(Buffer.from(jwk.x ?? "", "base64url"));
  return { privateKey, publicKey, beaconId: beaconId(publicKey), created };
}
