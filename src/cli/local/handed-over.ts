/**
 * How the state of a trial reaches a sidecar in a Nomad job, which sees no home directory and is not stopped on one host.
 *
 *   the sidecar makes awaited-ID/ in its state directory ─▶ `identity adopt` moves the trial with that key ID there
 *       ─▶ the sidecar ends its loops, takes the files as its own, and starts again in the same process
 */
import { existsSync, lstatSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import { childController } from "../../runtime/child-signal.js";
import { systemClock } from "../../runtime/clock.js";
import { every } from "../../runtime/loops.js";
import { makeStateFolder, namesIn } from "../../sidecar/disk/atomic-file.js";
import { FolderLock } from "../../sidecar/disk/folder-lock.js";
import { IDENTITY_FILE } from "../../sidecar/disk/identity.js";
import { copyState, keyIn, moveState, refuseIfExpected, removeState } from "./adopt-state.js";

const AWAITED = "awaited-";
const LOOK_MS = 5_000;

/** Makes room for this key (lower-case hex), and for no other. Throws StateError. */
export function awaitKey(stateDir: string, publicKey: string | undefined): void {
  const wanted = publicKey && join(stateDir, AWAITED + publicKey.slice(0, 16));
  for (const folder of awaitedIn(stateDir)) if (folder !== wanted && namesIn(folder).length === 0) rmdirSync(folder);
  if (wanted !== undefined) makeStateFolder(wanted);
}

/** Moves the state if the sidecar of `to` waits for its key, and returns its user ID. Throws as moveState() does. */
export function handOver(from: string, to: string): number | undefined {
  const folder = join(to, `${AWAITED}${keyIn(from)?.id}`);
  const owner = lstatSync(folder, { throwIfNoEntry: false });
  if (owner === undefined) return undefined;
  refuseIfExpected(from, to);
  copyState(from, folder, owner);
  removeState(from);
  return owner.uid;
}

/** Runs a sidecar until the signal aborts, and anew when a key was handed over. Rejects as `run` does. */
export async function withHandedOver(
  stateDir: string,
  signal: AbortSignal,
  run: (signal: AbortSignal) => Promise<void>,
): Promise<void> {
  const arrived = () => awaitedIn(stateDir).find((folder) => existsSync(join(folder, IDENTITY_FILE)));
  while (!signal.aborted) {
    const lock = new FolderLock(stateDir);
    try {
      await lock.take();
      const from = arrived();
      if (from !== undefined) moveState({ from, to: stateDir, owner: lstatSync(from), replace: true });
    } finally {
      lock.release();
    }
    const running = childController(signal);
    const look = every(systemClock, LOOK_MS, () => arrived() && running.abort(), { onResult: () => {} });
    await Promise.all([look(running.signal), run(running.signal).finally(() => running.abort())]);
    awaitKey(stateDir, undefined);
  }
}

function awaitedIn(stateDir: string): string[] {
  return namesIn(stateDir).flatMap((name) => (name.startsWith(AWAITED) ? join(stateDir, name) : []));
}
