/** Edits the pins (expected keys) in the state directory of this host's sidecar, for the trust commands. */
import { existsSync } from "node:fs";
import type { Pin } from "../../beacon/trust/pins.js";
import { readPins, writePins } from "../../sidecar/disk/pin-file.js";
import { StateError } from "../../sidecar/disk/atomic-file.js";
import { UsageError } from "../command/failure.js";
import { type HostStateDir, findStateDir } from "../identity/find-state-dir.js";
import { runAsDirectoryOwner } from "../identity/host-users.js";
import { noIdentityError } from "../identity/own-identity.js";

/**
 * Finds the state directory whose pins are edited. Throws UsageError if the given directory does not exist. If
 * `onlyHere` is set (KV is not changed), it throws CommandError for a directory without state, as nothing would change.
 */
export function stateDirForPins(given: string | undefined, onlyHere = false): HostStateDir {
  if (given !== undefined && !existsSync(given)) throw new UsageError(`--state-dir: ${given} does not exist`);
  const stateDir = findStateDir(given);
  if (onlyHere && !stateDir.hasState) throw noIdentityError(stateDir.path);
  return stateDir;
}

/** Describes the change to this host's pins. It is null if the host has no sidecar state. */
export type LocalPinChange = {
  folder: string;
  before: string | null;
  /** Says why the pin file could not be changed. It is null on success. */
  error: string | null;
} | null;

/**
 * Sets a pin on this host, or removes it if `pin` is undefined. If KV was already changed (`kvChanged`), a StateError
 * is returned in the result, so that the command can report both outcomes. Otherwise it is thrown.
 */
export function changeLocalPin(
  stateDir: HostStateDir,
  at: { node: string; datacenter: string },
  pin: Pin | undefined,
  kvChanged: boolean,
): LocalPinChange {
  if (!stateDir.hasState) return null;
  let before: string | null = null;
  const isAt = (each: Pin): boolean => each.node === at.node && each.datacenter === at.datacenter;
  const change = (): void =>
    runAsDirectoryOwner(stateDir.path, () => {
      const pins = readPins(stateDir.path);
      // A running sidecar picks up the change within a second.
      writePins(stateDir.path, [...pins.filter((each) => !isAt(each)), ...(pin === undefined ? [] : [pin])]);
      before = pins.find(isAt)?.publicKey ?? null;
    });
  const error = kvChanged ? catchStateError(change) : (change(), null);
  return { folder: stateDir.path, before, error };
}

/** Removes this host's pins for which `isDead` returns true, and returns their number. Throws StateError. */
export function pruneLocalPins(
  { path, hasState }: HostStateDir,
  isDead: (pin: Pin) => boolean,
  dryRun: boolean,
): number {
  if (!hasState) return 0;
  return runAsDirectoryOwner(path, () => {
    const pins = readPins(path);
    const kept = pins.filter((pin) => !isDead(pin));
    if (!dryRun && kept.length < pins.length) writePins(path, kept);
    return pins.length - kept.length;
  });
}

/** Runs `write` and returns the message of its StateError, or null on success. Other errors are thrown. */
export function catchStateError(write: () => void): string | null {
  try {
    write();
    return null;
  } catch (error) {
    if (error instanceof StateError) return error.message;
    throw error;
  }
}
