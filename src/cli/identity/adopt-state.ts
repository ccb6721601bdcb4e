/**
 * Moves a sidecar's state (the host's key and everything learned or signed with it) to another directory, which can
 * belong to another user. The state is moved rather than copied, because two sidecars with one key would contradict
 * each other. The key file is copied last and deleted last, so repeating an interrupted call completes the move.
 */
import {
  chownSync,
  lchownSync,
  lstatSync,
  readdirSync,
  renameSync,
  rmdirSync,
  rmSync,
  type Stats,
  utimesSync,
} from "node:fs";
import { join } from "node:path";
import { API_TOKEN_FILE } from "../../sidecar/disk/api-token.js";
import { makeStateDir, readPrivateFile, writeAtomically } from "../../sidecar/disk/atomic-file.js";
import { BANDWIDTH_FILE } from "../../features/bandwidth/bandwidth-file.js";
import { REACH_FILE } from "../../features/reach/own-results.js";
import { DECISION_LIST_FILE } from "../../features/placement/policies/decision-list.js";
import { NOTICE_FILE } from "../../features/incidents/notify/notice-file.js";
import { EARLIER_DEFAULTS_FILE } from "../../features/stored-defaults.js";
import { EPOCH_FILE, readEpoch } from "../../sidecar/disk/epoch.js";
import { EVIDENCE_FILE } from "../../sidecar/disk/evidence-file.js";
import { PORT_SPEEDS_FILE } from "../../sidecar/measure/counters/port-speeds.js";
import { HISTORY_FILE } from "../../sidecar/probe/links/history-file.js";
import { UPTIME_FILE } from "../../sidecar/probe/links/uptime-file.js";
import { IDENTITY_FILE, readIdentity } from "../../sidecar/disk/identity.js";
import { OBSERVATION_FILE } from "../../sidecar/disk/observation-file.js";
import { PIN_FILE, readPins } from "../../sidecar/disk/pin-file.js";
import { NEXT_KEY_FILE, ROTATIONS_FILE } from "../../sidecar/disk/rotation-files.js";
import { RUN_LOGS, TRAFFIC_REPORTS } from "../../features/signed-series.js";
import { LAST_POLICY_HASH_FILE } from "../../features/placement/policies/last-policy-hash.js";
import { PROBE_KEY_FILE } from "../../sidecar/probe/probe-keys.js";
import { ALLOW_LIST_FILE } from "../../sidecar/watch/trust/allow-list-watch.js";
import { CommandError } from "../command/command-error.js";
import { runAsDirectoryOwner, asUser, type HostUser } from "./host-users.js";
import { defaultStateDir } from "../../runtime/settings/settings.js";
import { StateDirLock } from "../../sidecar/disk/state-dir-lock.js";
import { sudoCallerStateDirs, SERVICE_STATE_DIR } from "./find-state-dir.js";

/** Only these entries are moved, because a state directory can also hold unrelated files. The key file must be last. */
const STATE_ENTRIES = [
  PIN_FILE,
  EPOCH_FILE,
  ROTATIONS_FILE,
  NEXT_KEY_FILE,
  EVIDENCE_FILE,
  ALLOW_LIST_FILE,
  API_TOKEN_FILE,
  PROBE_KEY_FILE,
  OBSERVATION_FILE,
  BANDWIDTH_FILE,
  REACH_FILE,
  EARLIER_DEFAULTS_FILE,
  HISTORY_FILE,
  UPTIME_FILE,
  PORT_SPEEDS_FILE,
  DECISION_LIST_FILE,
  NOTICE_FILE,
  LAST_POLICY_HASH_FILE,
  RUN_LOGS.directory,
  TRAFFIC_REPORTS.directory,
  IDENTITY_FILE,
];

export interface StateMove {
  from: string;
  to: string;
  /** The user that will own the directory `to` and its files. */
  owner: Pick<HostUser, "uid" | "gid">;
  /** If `to` already has a different key, this flag moves it to a subdirectory instead of failing. */
  replace: boolean;
}

/**
 * Moves the state between two different directories. Returns the subdirectory that a replaced key was moved to, if any.
 * Throws StateError, or CommandError if the move is refused.
 */
export function moveState({ from, to, owner, replace }: StateMove): string | undefined {
  makeStateDir(to);
  if (process.geteuid?.() === 0) chownSync(to, owner.uid, owner.gid);
  const [sourceKey, targetKey] = [readPublicKeyAndEpoch(from), readPublicKeyAndEpoch(to)];
  const hasOtherKey = targetKey !== undefined && targetKey.key !== sourceKey?.key;
  if (hasOtherKey && !replace) {
    const found = `${to} has another key already (key ID ${targetKey.id}): a sidecar has run with it.`;
    throw new CommandError(
      "other-key",
      `${found} To use the key of ${from} instead, add --replace. The other one is kept.`,
    );
  }
  if (hasOtherKey) refuseIfTargetKeyIsPinned(from, to);
  const aside = hasOtherKey ? join(to, `replaced-${targetKey.id}`) : undefined;
  if (aside !== undefined) asUser(owner, () => moveStateAside(to, aside));
  // Both directories have the same key after an interrupted move or a manual copy. The one with the higher epoch (start
  // counter) has the newer state.
  if (hasOtherKey || targetKey === undefined || (sourceKey?.epoch ?? 0) > targetKey.epoch) copyState(from, to, owner);
  if (readPublicKeyAndEpoch(to)?.key !== sourceKey?.key) {
    throw new CommandError(
      "other-key",
      `A sidecar was started with ${to} at the same time. Stop it, then repeat the command with --replace.`,
    );
  }
  removeState(from);
  return aside;
}

/**
 * Throws CommandError if the pins in `from` contain the key of `to` but not the key of `from`. In that case the cluster
 * expects the key of `to`, and replacing it would get the node rejected.
 */
export function refuseIfTargetKeyIsPinned(from: string, to: string): void {
  const pinned = runAsDirectoryOwner(from, () => readPins(from)).map(({ publicKey }) => publicKey);
  const [isSourcePinned, isTargetPinned] = [from, to].map((dir) =>
    pinned.includes(readPublicKeyAndEpoch(dir)?.key ?? ""),
  );
  if (isTargetPinned === true && isSourcePinned === false)
    throw new CommandError(
      "other-key",
      `The other nodes expect the key of ${to}, not that of ${from}. Keep the current key: there is nothing to adopt.`,
    );
}

export function copyState(from: string, to: string, owner: StateMove["owner"]): void {
  for (const entry of STATE_ENTRIES) copyEntry(from, to, entry, owner);
}

export function removeState(dir: string): void {
  for (const entry of STATE_ENTRIES) rmSync(join(dir, entry), { recursive: true, force: true });
  if (readdirSync(dir).length === 0) rmdirSync(dir);
}

/** Makes a user the owner of a state directory and its state files. It does nothing unless the process runs as root. */
export function chownState(dir: string, { uid, gid }: StateMove["owner"]): void {
  if (process.geteuid?.() !== 0) return;
  chownSync(dir, uid, gid);
  for (const entry of STATE_ENTRIES) for (const path of pathsUnder(join(dir, entry))) lchownSync(path, uid, gid);
}

/** Returns the public key (hex), key ID and epoch in a directory, or undefined if it has no key. Throws StateError. */
export function readPublicKeyAndEpoch(dir: string): { key: string; id: string; epoch: number } | undefined {
  return runAsDirectoryOwner(dir, () => {
    const identity = readIdentity(dir);
    if (identity === null) return undefined;
    return { key: identity.publicKey.toHex(), id: identity.beaconId, epoch: readEpoch(dir) };
  });
}

function moveStateAside(dir: string, aside: string): void {
  makeStateDir(aside);
  for (const entry of STATE_ENTRIES)
    if (lstatIfExists(join(dir, entry)) !== undefined) renameSync(join(dir, entry), join(aside, entry));
}

/** Copies a file or directory, reading as its owner and writing as the new owner. Symbolic links are refused. */
function copyEntry(from: string, to: string, entry: string, owner: StateMove["owner"]): void {
  const [source, target] = [join(from, entry), join(to, entry)];
  const stat = lstatIfExists(source);
  if (stat === undefined) return;
  if (stat.isDirectory()) {
    asUser(owner, () => makeStateDir(target));
    for (const name of readdirSync(source)) copyEntry(source, target, name, owner);
  } else {
    const content = asUser(stat, () => readPrivateFile(source));
    if (content === null) return;
    asUser(owner, () => {
      // The key file is created exclusively, so that a key that a sidecar has just generated is not overwritten.
      const isNew = writeAtomically(target, content, { exclusive: entry === IDENTITY_FILE });
      if (isNew) utimesSync(target, stat.atime, stat.mtime); // The age of a run record is taken from the file's times.
    });
  }
}

/** Returns the path and all paths below it, or an empty list if it does not exist. */
function pathsUnder(path: string): string[] {
  const stat = lstatIfExists(path);
  if (stat === undefined) return [];
  return [path, ...(stat.isDirectory() ? readdirSync(path).flatMap((name) => pathsUnder(join(path, name))) : [])];
}

function lstatIfExists(path: string): Stats | undefined {
  return lstatSync(path, { throwIfNoEntry: false });
}

/**
 * Recovers the key that this host used when a sidecar ran with another state directory (as root, a user or a service).
 * The other nodes expect that key, so a sidecar with a new state directory continues with it. Looks for `publicKey`
 * (lower-case hex) in the default state directories that no sidecar is using, and copies the key and its rotations to
 * `to`. Returns the source directory and its epoch, or undefined if none has the key. The key is copied rather than
 * moved, so that the service still works after a manual run. Rejects with StateError if `to` cannot be written.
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
  using lock = new StateDirLock(dir);
  try {
    const found = readPublicKeyAndEpoch(dir);
    if (found?.key !== publicKey) return undefined;
    await lock.take();
    const read = (file: string): [string, string | null] => [file, readPrivateFile(join(dir, file))];
    return { epoch: found.epoch, files: runAsDirectoryOwner(dir, () => [ROTATIONS_FILE, IDENTITY_FILE].map(read)) };
  } catch {
    return undefined;
  }
}
