/**
 * Decides whether a task's image and artifacts name their versions. Otherwise a replacement could get a newer one,
 * without a deployment that would test it, and without a version to revert to.
 */
import { posix } from "node:path";

export interface Artifact {
  /** An address in the syntax of go-getter, whose options can also be parameters there. */
  source: string;
  options: ReadonlyMap<string, string>;
}

/** A client's attribute, such as its architecture, is not a version. */
const VARIABLE = /\$\{(?!attr\.|node\.)[^{}]*\}/;
/** Matches `1.4`, a date, or the hash of a commit. */
const VERSION = /\d\.\d|\d{4}-\d\d|(?<![a-z\d])(?=[a-f]{0,63}\d)[a-f\d]{7,64}(?![a-z\d])/i;
/** Matches `v2` or the number of a build. A project or an API can have such a directory too. */
const NUMBERED_DIRECTORY = /\/v?\d+\//;
/** Matches `app-v2.zip` or `app-4711.jar`, but not `amd64` or `x86_64`. */
const NUMBERED_FILE = /(?<![a-z\d%]|x86[_-])v?(?!386)\d+(?![a-z\d])/i;
const MOVING_NAME = /(?<![a-z])(?:latest|main|master|nightly|stable|current)(?![a-z])/i;

/** Returns true for a tag or a Git reference such as `1.4`, and false for one such as `latest`, `stable` or `main`. */
export function namesVersion(tag: string): boolean {
  return /[\d$]/.test(tag);
}

export function isPinnedArtifact({ source, options }: Artifact): boolean {
  const [address = "", query] = source.split("?");
  const given = new Map([...new URLSearchParams(query), ...options]);
  const checksum = given.get("checksum") ?? "";
  // A file of checksums changes together with the artifact beside it.
  if (checksum !== "" && !checksum.startsWith("file:")) return true;
  // Git, Mercurial and S3 each have their own option.
  const revision = given.get("ref") ?? given.get("rev") ?? given.get("version");
  if (revision !== undefined) return namesVersion(revision);
  const path = address.replace(/^(?:\w+::)?(?:\w+:\/\/)?[^/]*/, "");
  const isNumbered = NUMBERED_DIRECTORY.test(path) || NUMBERED_FILE.test(posix.basename(path));
  return VARIABLE.test(source) || VERSION.test(path) || (isNumbered && !MOVING_NAME.test(path));
}
