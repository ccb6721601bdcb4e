/**
 * Manages the files of an operator key, which signs allow-lists. FILE is the private key (PKCS #8 PEM, mode 0600),
 * FILE.pub the public key in hex, and FILE.list the last signed list. That copy reveals an outdated list in KV.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { homedir } from "node:os";
import { basename, dirname, join } from "node:path";
import { makeStateDir, StateError, writeAtomically } from "../../sidecar/disk/atomic-file.js";
import { type Identity, loadOrCreateIdentity, readIdentity } from "../../sidecar/disk/identity.js";

/** Returns the default key path in the current user's configuration directory. */
export function defaultOperatorFile(): string {
  return join(process.env["XDG_CONFIG_HOME"] ?? join(homedir(), ".config"), "hypercore-ibrl", "operator.pem");
}

/** Creates the key and its .pub file. Throws StateError if the key file already exists. */
export function createOperatorKey(path: string): Identity {
  makeStateDir(dirname(path));
  const key = loadOrCreateIdentity(dirname(path), undefined, basename(path));
  if (!key.created) {
    const fix = "Choose another file name. This command does not overwrite a key.";
    throw new StateError("content", path, "exists already", fix);
  }
  writeFileSync(`${path}.pub`, `${key.publicKey.toHex()}\n`, { mode: 0o644 });
  return key;
}

/** Throws StateError if the key file is missing or unreadable. */
export function readOperatorKey(path: string): Identity {
  const key = readIdentity(dirname(path), basename(path));
  if (key !== null) return key;
  const fix = "Name the file with --key-file. If there is no operator's key yet, add --new-key.";
  throw new StateError("unreadable", path, "does not exist", fix);
}

/** Returns the last list that this key signed on this machine, or null if there is none. */
export function readLastAllowList(path: string): Uint8Array | null {
  try {
    return readFileSync(`${path}.list`);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return null;
    throw new StateError(
      "unreadable",
      `${path}.list`,
      (error as Error).message,
      "Make the file readable. It is needed to detect an outdated allow-list in Consul KV.",
      { cause: error },
    );
  }
}

/** Saves a copy of the signed list. It is not secret, and sidecars can be started with it (`--allow-list`). */
export function writeLastAllowList(path: string, document: string): void {
  writeAtomically(`${path}.list`, document);
}
