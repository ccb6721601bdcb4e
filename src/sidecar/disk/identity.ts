/**
 * Stores the node's ed25519 key, which the first start creates. The sidecar does not start if it cannot read or write
 * the key, because peers would reject a replacement.
 */
import { createPrivateKey, createPublicKey, generateKeyPairSync, type KeyObject } from "node:crypto";
import { join } from "node:path";
import { beaconId } from "../../beacon/records/keys.js";
import { type FileSystem, readPrivateFile, StateError, writeAtomically } from "./atomic-file.js";

export interface Identity {
  privateKey: KeyObject;
  /** The raw key has 32 bytes. */
  publicKey: Uint8Array;
  /** The short ID that the CLI shows for a node: the first 8 bytes of the public key in hex. */
  beaconId: string;
  /** True if the key was just generated rather than read from disk. */
  created: boolean;
}

/** The file is a PKCS #8 PEM with mode 0600, which `openssl pkey -in identity.pem -pubout` can read. */
export const IDENTITY_FILE = "identity.pem";

/** Returns the key in the file, or null if the file is missing. Throws StateError. */
export function readIdentity(stateDir: string, file: string = IDENTITY_FILE, fs?: FileSystem): Identity | null {
  const path = join(stateDir, file);
  const content = readPrivateFile(path, fs);
  return content === null ? null : parseIdentityPem(content, path, false);
}

/** Returns the key in the file, and generates one if the file is missing. Throws StateError. */
export function loadOrCreateIdentity(stateDir: string, fs?: FileSystem, file: string = IDENTITY_FILE): Identity {
  const existing = readIdentity(stateDir, file, fs);
  if (existing !== null) return existing;
  const path = join(stateDir, file);
  const pem = exportPem(generateKeyPairSync("ed25519").privateKey);
  // If a concurrent start has created the file first, its key wins.
  if (!writeAtomically(path, pem, { exclusive: true }, fs)) return loadOrCreateIdentity(stateDir, fs, file);
  return parseIdentityPem(pem, path, true);
}

/** Restores the key file if it was deleted. Throws StateError, also if the file holds another key. */
export function restoreIdentityFile(stateDir: string, { privateKey, beaconId: inUse }: Identity): void {
  const path = join(stateDir, IDENTITY_FILE);
  const stored = readIdentity(stateDir);
  if (stored === null) writeAtomically(path, exportPem(privateKey), { exclusive: true });
  else if (stored.beaconId !== inUse)
    throw new StateError("content", path, "has another key than the running sidecar", "Restart the sidecar to use it.");
}

function exportPem(key: KeyObject): string {
  return key.export({ format: "pem", type: "pkcs8" }).toString();
}

const NO_BACKUP_ADVICE =
  " Without a backup, move it to another place: the node then gets a new key, and the others show pin-conflict until you accept it.";

function parseIdentityPem(pem: string, path: string, created: boolean): Identity {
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
      `Restore it from a backup.${path.endsWith(IDENTITY_FILE) ? NO_BACKUP_ADVICE : ""}`,
      { cause: error },
    );
  }
  const jwk = createPublicKey(privateKey).export({ format: "jwk" });
  const publicKey = Uint8Array.from(Buffer.from(jwk.x ?? "", "base64url"));
  return { privateKey, publicKey, beaconId: beaconId(publicKey), created };
}
