/**
 * Recovers the key that this host used when a sidecar ran with another state directory (as root, a user or a service).
 * The other nodes expect that key, so a sidecar with a new state directory continues with it.
 */
import { join } from "node:path";
import { defaultStateDir } from "../../runtime/settings.js";
import { readPrivateFile, writeAtomically } from "../../sidecar/disk/atomic-file.js";
import { StateDirLock } from "../../sidecar/disk/state-dir-lock.js";
import { IDENTITY_FILE } from "../../sidecar/disk/identity.js";
import { ROTATIONS_FILE } from "../../sidecar/disk/rotation-files.js";
import { readPublicKeyAndEpoch } from "./adopt-state.js";
import { sudoCallerStateDirs, SERVICE_STATE_DIR } from "./find-state-dir.js";
import { runAsDirectoryOwner } from "./host-users.js";

/**
 * Looks for `publicKey` (lower-case hex) in the default state directories that no sidecar is using, and copies the key
 * and its rotations to `to`. Returns the source directory and its epoch, or undefined if none has the key. The key is
 * copied rather than moved, so that the service still works after a manual run. Rejects with StateError if `to` cannot
 * be written.
 */
export async function copyFormerKey(
  publicKey: string,
  to: string,
  env: NodeJS.ProcessEnv = process.env,
  defaultDirs = [SERVICE_STATE_DIR, defaultStateDir(false)],
): Promise<{ from: string; epoch: number } | undefined> {
  // Other users' directories are not searched, because the user who created a key could sign as this host.
  for (const from of [...defaultDirs, ...sudoCallerStateDirs(env)]) {
    const found = await readKeyFilesIfUnlocked(from, publicKey);
    if (found === undefined) continue;
    for (const [file, content] of found.files) if (content !== null) writeAtomically(join(to, file), content);
    return { from, epoch: found.epoch };
  }
  return undefined;
}

/** Reads the key files. Returns undefined if the directory lacks this key, is in use, or is not readable. */
async function readKeyFilesIfUnlocked(
  dir: string,
  publicKey: string,
): Promise<{ epoch: number; files: [string, string | null][] } | undefined> {
  const lock = new StateDirLock(dir);
  try {
    const found = readPublicKeyAndEpoch(dir);
    if (found?.key !== publicKey) return undefined;
    await lock.take();
    const read = (file: string): [string, string | null] => [file, readPrivateFile(join(dir, file))];
    return { epoch: found.epoch, files: runAsDirectoryOwner(dir, () => [ROTATIONS_FILE, IDENTITY_FILE].map(read)) };
  } catch {
    return undefined;
  } finally {
    lock.release();
  }
}
