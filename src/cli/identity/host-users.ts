/** Looks up this host's users, and lets root access a user's directory with that user's permissions. */
import { execFileSync } from "node:child_process";
import { lstatSync, readdirSync, type Stats } from "node:fs";
import { join } from "node:path";
import { StateError } from "../../sidecar/disk/atomic-file.js";
import { IDENTITY_FILE } from "../../sidecar/disk/identity.js";

export interface HostUser {
  name: string;
  uid: number;
  gid: number;
  home: string;
}

/**
 * Returns the user with this name or ID, or all users. The full list can omit users from a directory service (LDAP).
 */
export function hostUsers(which?: string): HostUser[] {
  let rows = "";
  try {
    const args = ["passwd", ...(which === undefined ? [] : [which])];
    rows = execFileSync("getent", args, { encoding: "utf8", stdio: ["ignore", "pipe", "ignore"] });
  } catch {
    // getent fails if there is no such user.
  }
  return rows.split("\n").flatMap((row) => {
    const [name = "", , uid, gid, , home = ""] = row.split(":");
    return name === "" ? [] : [{ name, uid: Number(uid), gid: Number(gid), home }];
  });
}

/** Returns a user's name for messages, or `uid N` if it is unknown. */
export function userName(uid: number): string {
  return hostUsers(String(uid))[0]?.name ?? `uid ${uid}`;
}

/**
 * Runs `act` as the owner of a state directory if the process is root. This keeps the checks on private files as strict
 * as for the sidecar, gives new files the right owner, and stops symbolic links from reaching files that the owner
 * cannot access. Throws StateError if the directory cannot be opened.
 */
export function runAsDirectoryOwner<T>(dir: string, act: () => T): T {
  const owner = statIfAccessible(join(dir, IDENTITY_FILE)) ?? statIfAccessible(dir);
  if (owner === undefined) return act();
  const isRoot = process.geteuid?.() === 0;
  return asUser(owner, () => {
    assertCanOpen(dir, owner, isRoot);
    return act();
  });
}

/** Runs `act` with this effective user and group if the process is root. `act` must be synchronous. */
export function asUser<T>({ uid, gid }: { uid: number; gid: number }, act: () => T): T {
  if (process.geteuid?.() !== 0 || uid === 0) return act();
  const group = process.getegid?.() ?? 0;
  try {
    process.setegid?.(gid);
    process.seteuid?.(uid);
    return act();
  } finally {
    process.seteuid?.(0);
    process.setegid?.(group);
  }
}

function assertCanOpen(dir: string, { uid }: Stats, isRoot: boolean): void {
  try {
    readdirSync(dir);
  } catch (error) {
    // The caller's own access will report any other error.
    if ((error as NodeJS.ErrnoException).code !== "EACCES") return;
    const found = `belongs to ${userName(uid)}${isRoot ? ", who cannot access it" : ""}`;
    const fix = isRoot ? "Give that user execute permission on its parent directories (mode 0711)." : "Use sudo.";
    throw new StateError("unreadable", dir, found, fix, { cause: error });
  }
}

/** Returns undefined if the path does not exist or is not accessible. */
function statIfAccessible(path: string): Stats | undefined {
  try {
    return lstatSync(path, { throwIfNoEntry: false });
  } catch {
    return undefined;
  }
}
