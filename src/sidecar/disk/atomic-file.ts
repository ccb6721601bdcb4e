/**
 * Reads and writes the private files of the state directory. A write survives a power cut with either the old or the
 * new content: it writes a temporary file, fsyncs it, renames it, and fsyncs the directory.
 */
import { randomBytes } from "node:crypto";
import * as nodeFs from "node:fs";
import { dirname, join, resolve } from "node:path";
import { RESOURCE_BY_ERROR, resourceAdvice } from "../../beacon/diagnosis/causes/shortages.js";
import { isNotInFuture } from "../../beacon/records/record.js";
import * as json from "../../base/json/json-fields.js";
import type { Field } from "../../base/fields.js";
import { quoteForShell } from "../../base/text/shell-word.js";

/** Tests replace these functions of node:fs to simulate a failure at each step of a write. */
export type FileSystem = Pick<
  typeof nodeFs,
  | "openSync"
  | "writeSync"
  | "fsyncSync"
  | "closeSync"
  | "renameSync"
  | "linkSync"
  | "unlinkSync"
  | "lstatSync"
  | "fstatSync"
  | "readFileSync"
>;

/** This advice does not suggest chown, because a running sidecar may be using the directory. */
export const RUN_AS_OWNER_ADVICE =
  "Run this as the user that the directory belongs to. " +
  "If you tried the sidecar as another user before, `sudo hypercore identity adopt` gives that directory to the service.";

const { O_RDONLY, O_NOFOLLOW, O_WRONLY, O_CREAT, O_EXCL } = nodeFs.constants;

/**
 * Writes a file with mode 0600 and returns true. With `exclusive`, it returns false instead of replacing an existing
 * file. Throws StateError with the code `unwritable`.
 */
export function writeAtomically(
  path: string,
  content: string,
  options: { exclusive?: boolean } = {},
  fs: FileSystem = nodeFs,
): boolean {
  const temporary = `${path}.${randomBytes(6).toString("hex")}.tmp`;
  let placed = true;
  try {
    const fd = fs.openSync(temporary, O_WRONLY | O_CREAT | O_EXCL, 0o600);
    try {
      const bytes = Buffer.from(content);
      for (let at = 0; at < bytes.length;) at += fs.writeSync(fd, bytes, at);
      fs.fsyncSync(fd);
    } finally {
      fs.closeSync(fd);
    }
    if (options.exclusive === true) placed = linkUnlessExists(temporary, path, fs);
    else fs.renameSync(temporary, path);
    syncDirectory(dirname(path), fs);
    return placed;
  } catch (error) {
    throw unwritableError(path, error);
  } finally {
    try {
      fs.unlinkSync(temporary);
    } catch {
      // The file was renamed, or never created.
    }
  }
}

/** A temporary file that is older than this cannot belong to a write in progress. */
const MAX_TEMPORARY_FILE_AGE_MS = 60_000;

/**
 * Deletes the temporary files that a crash left behind, because they can contain a private key. `nowMs` is Unix time.
 * Throws StateError and errors of node:fs.
 */
export function removeStaleTemporaryFiles(directory: string, nowMs: number): void {
  for (const name of listDirectory(directory)) {
    const path = join(directory, name);
    const stat = /\.[0-9a-f]{12}\.tmp$/.test(name) ? nodeFs.lstatSync(path, { throwIfNoEntry: false }) : undefined;
    if (
      stat?.isFile() === true &&
      (nowMs - stat.mtimeMs > MAX_TEMPORARY_FILE_AGE_MS || !isNotInFuture(stat.mtimeMs, nowMs))
    )
      nodeFs.rmSync(path, { force: true });
  }
}

/** Renames `from` to `path` and syncs the directory. Throws StateError. */
export function replaceAtomically(from: string, path: string): void {
  try {
    nodeFs.renameSync(from, path);
    syncDirectory(dirname(path), nodeFs);
  } catch (error) {
    throw unwritableError(path, error);
  }
}

/** Returns false if `to` exists. It uses link(2), because rename(2) would replace the file. */
function linkUnlessExists(from: string, to: string, fs: FileSystem): boolean {
  try {
    fs.linkSync(from, to);
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EEXIST") return false;
    throw error;
  }
}

function syncDirectory(directory: string, fs: FileSystem): void {
  const fd = fs.openSync(directory, O_RDONLY);
  try {
    fs.fsyncSync(fd);
  } finally {
    fs.closeSync(fd);
  }
}

/**
 * Returns the content of a file, or null if it does not exist. Throws StateError unless it is a regular file that the
 * current user owns and nobody else can access.
 */
export function readPrivateFile(path: string, fs: FileSystem = nodeFs): string | null {
  let fd: number;
  try {
    fd = fs.openSync(path, O_RDONLY | O_NOFOLLOW);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === "ENOENT" || code === "ENOTDIR") return null;
    if (code === "ELOOP") {
      throw new StateError("symlink", path, "is a symbolic link", "Replace it with the file itself.");
    }
    throw unreadableError(path, error);
  }
  try {
    const stat = fs.fstatSync(fd);
    if (!stat.isFile()) throw new StateError("not-a-file", path, "is not a regular file", "Move it away.");
    if ((stat.mode & 0o077) !== 0) {
      throw new StateError(
        "mode",
        path,
        `has mode 0${(stat.mode & 0o777).toString(8)}`,
        `Other users could read it. If you trust them, run: chmod 600 ${quoteForShell(path)}`,
      );
    }
    const uid = process.geteuid?.();
    if (uid !== undefined && stat.uid !== uid) {
      throw new StateError(
        "owner",
        path,
        `belongs to uid ${stat.uid}, not to uid ${uid}, which runs this`,
        RUN_AS_OWNER_ADVICE,
      );
    }
    return fs.readFileSync(fd, "utf8");
  } finally {
    fs.closeSync(fd);
  }
}

/**
 * Returns the secret in a file, and creates it from 32 random bytes in hex if the file is missing. If the file has any
 * other content, it throws a StateError whose description and advice are given by `invalid`.
 */
export function loadOrCreateSecret(path: string, invalid: readonly [found: string, fix: string]): string {
  const existing = readPrivateFile(path)?.trim();
  if (existing === undefined) {
    const secret = randomBytes(32).toString("hex");
    return writeAtomically(path, `${secret}\n`, { exclusive: true }) ? secret : loadOrCreateSecret(path, invalid);
  }
  if (/^[0-9a-f]{64}$/.test(existing)) return existing;
  throw new StateError("content", path, ...invalid);
}

/** Writes the fields as JSON with the format version `"v": 1`, for readDocument(). Throws StateError. */
export function writeDocument(path: string, fields: object, fs?: FileSystem): void {
  writeAtomically(path, `${JSON.stringify({ v: 1, ...fields }, null, 1)}\n`, {}, fs);
}

/**
 * Reads a JSON document of version 1 by its field table. Returns null if the file is missing. An invalid document
 * also gives null, unless `invalid` has the description and advice for a StateError. Throws StateError if the file
 * cannot be read.
 */
export function readDocument<T>(
  path: string,
  table: Field<T>,
  invalid?: readonly [found: string, fix: string],
  fs?: FileSystem,
): T | null {
  const content = readPrivateFile(path, fs);
  if (content === null) return null;
  const document = json.parse(content, json.versioned(table));
  if (document !== undefined) return document;
  if (invalid === undefined) return null;
  throw new StateError("content", path, ...invalid);
}

/** Returns the sorted names in a directory, or none if it does not exist. Throws StateError. */
export function listDirectory(directory: string): string[] {
  try {
    return nodeFs.readdirSync(directory).sort();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return [];
    throw unreadableError(directory, error);
  }
}

/** Creates the state directory (mode 0700). Throws StateError. */
export function makeStateDir(path: string): void {
  try {
    nodeFs.mkdirSync(resolve(path), { recursive: true, mode: 0o700 });
  } catch (error) {
    throw unwritableError(path, error);
  }
}

function unreadableError(path: string, error: unknown): StateError {
  const { code, message } = error as NodeJS.ErrnoException;
  return new StateError("unreadable", path, message, hostAdvice(code) ?? RUN_AS_OWNER_ADVICE, { cause: error });
}

function unwritableError(path: string, error: unknown): StateError {
  const { code, message } = error as NodeJS.ErrnoException;
  const fix = hostAdvice(code) ?? `${RUN_AS_OWNER_ADVICE} Or choose another directory with --state-dir.`;
  return new StateError("unwritable", path, `cannot be written (${message})`, fix, { cause: error });
}

/** Returns advice if the error is one of the host or its disk, and not of the directory's permissions. */
function hostAdvice(code = ""): string | undefined {
  if (code === "ENOSPC" || code === "EDQUOT") return "Free space on that disk.";
  if (code === "EROFS")
    return "The file system is read-only. Mount it writable, or choose another directory with --state-dir.";
  const resource = RESOURCE_BY_ERROR[code];
  return resource && resourceAdvice(resource);
}

/** A StateError is a problem with a file in the state directory. `fix` tells the operator what to do. */
export class StateError extends Error {
  override readonly name = "StateError";
  constructor(
    readonly code: "unwritable" | "unreadable" | "symlink" | "not-a-file" | "mode" | "owner" | "content",
    readonly path: string,
    found: string,
    readonly fix: string,
    options?: ErrorOptions,
  ) {
    super(`${path}: ${found}. ${fix}`, options);
  }
}
