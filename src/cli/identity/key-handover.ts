/**
 * Hands the state of a sidecar that was started by hand over to a sidecar in a Nomad job. The job's sidecar cannot see
 * home directories and cannot be stopped on a single host.
 *
 * 1. The job's sidecar creates the directory awaited-KEYID/ in its state directory.
 * 2. `identity adopt` moves the state with that key ID into it.
 * 3. The job's sidecar stops its loops, adopts the files, and restarts in the same process.
 */
import { existsSync, lstatSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import { childController } from "../../runtime/child-signal.js";
import { systemClock } from "../../runtime/clock.js";
import { every } from "../../runtime/loops.js";
import { makeStateDir, listDirectory } from "../../sidecar/disk/atomic-file.js";
import { StateDirLock } from "../../sidecar/disk/state-dir-lock.js";
import { IDENTITY_FILE } from "../../sidecar/disk/identity.js";
import { copyState, readPublicKeyAndEpoch, moveState, refuseIfTargetKeyIsPinned, removeState } from "./adopt-state.js";

const HANDOVER_DIR_PREFIX = "awaited-";
const HANDOVER_POLL_INTERVAL_MS = 5_000;

/** Creates the handover directory for this key (lower-case hex) and removes other empty ones. Throws StateError. */
export function prepareHandover(stateDir: string, publicKey: string | undefined): void {
  const wanted = publicKey && join(stateDir, HANDOVER_DIR_PREFIX + publicKey.slice(0, 16));
  for (const dir of handoverDirs(stateDir)) if (dir !== wanted && listDirectory(dir).length === 0) rmdirSync(dir);
  if (wanted !== undefined) makeStateDir(wanted);
}

/**
 * Moves the state to the running sidecar of `to` and returns that sidecar's user ID. Returns undefined if the sidecar
 * is not waiting for this key. Throws like moveState.
 */
export function handOver(from: string, to: string): number | undefined {
  const dir = join(to, `${HANDOVER_DIR_PREFIX}${readPublicKeyAndEpoch(from)?.id}`);
  const owner = lstatSync(dir, { throwIfNoEntry: false });
  if (owner === undefined) return undefined;
  refuseIfTargetKeyIsPinned(from, to);
  copyState(from, dir, owner);
  removeState(from);
  return owner.uid;
}

/** Runs a sidecar until the signal aborts, and restarts it whenever a key is handed over. Rejects if `run` does. */
export async function runWithHandover(
  stateDir: string,
  signal: AbortSignal,
  run: (signal: AbortSignal) => Promise<void>,
): Promise<void> {
  const arrived = () => handoverDirs(stateDir).find((dir) => existsSync(join(dir, IDENTITY_FILE)));
  while (!signal.aborted) {
    const lock = new StateDirLock(stateDir);
    try {
      await lock.take();
      const from = arrived();
      if (from !== undefined) moveState({ from, to: stateDir, owner: lstatSync(from), replace: true });
    } finally {
      lock.release();
    }
    const running = childController(signal);
    const poll = every(systemClock, HANDOVER_POLL_INTERVAL_MS, () => arrived() && running.abort(), {
      onResult: () => {},
    });
    await Promise.all([poll(running.signal), run(running.signal).finally(() => running.abort())]);
    prepareHandover(stateDir, undefined);
  }
}

function handoverDirs(stateDir: string): string[] {
  return listDirectory(stateDir).flatMap((name) => (name.startsWith(HANDOVER_DIR_PREFIX) ? join(stateDir, name) : []));
}
