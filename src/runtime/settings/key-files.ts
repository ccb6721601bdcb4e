/**
 * Reads the keys that flags refer to: public keys, and the shared secret for probes. A public key is given as hex
 * digits or as a file. Such a file contains PEM keys (`identity export`), or lines of 64 hex digits with an optional
 * name. `#` begins a comment.
 */
import { createPublicKey } from "node:crypto";
import { closeSync, existsSync, openSync, readSync, statSync } from "node:fs";
import { readTextFile } from "../../base/node/read-file.js";
import { parsePathSetting } from "../../base/node/setting-text.js";
import { strictKeyCheckFailure } from "../../beacon/trust/named-key.js";
import { SettingsError } from "./setting-values.js";

const HEX_KEY = /^[0-9a-fA-F]{64}$/;
/** A block without an end matches too, so that it is rejected at once and the search never rescans the file. */
const PEM_PUBLIC_KEY = /-----BEGIN PUBLIC KEY-----[^-]*(?:-----END PUBLIC KEY-----)?/g;

/**
 * Returns the public keys, in lower-case hex, of the operators whose allow-lists are accepted. Throws SettingsError.
 */
export function readOperatorKeys(given: readonly string[]): ReadonlySet<string> {
  return readPublicKeys("--operator-key", given);
}

/**
 * Returns public keys in lower-case hex. Each of the `given` values is a list of hex keys or the path of a key file.
 * Throws a SettingsError that names the flag if a value has no key, or has a weak key for which any signature would
 * verify.
 */
export function readPublicKeys(flag: string, given: readonly string[]): ReadonlySet<string> {
  const keys = given.flatMap((text) => {
    const items = text.split(",").map((item) => item.trim());
    return items.every((item) => HEX_KEY.test(item)) ? items : readKeysFromFile(flag, parsePathSetting(flag, text));
  });
  for (const key of keys) {
    const fault = strictKeyCheckFailure(Buffer.from(key, "hex"));
    if (fault !== null) throw new SettingsError(flag, `${key} is not an ed25519 public key (${fault})`);
  }
  return new Set(keys.map((key) => key.toLowerCase()));
}

/** Error messages never quote the file, because it could contain a private key. */
function readKeysFromFile(flag: string, path: string): string[] {
  if (!existsSync(path)) throw new SettingsError(flag, `${path} is neither 64 hex digits nor a file with keys`);
  const text = readTextFile(path, flag);
  const invalidKeyError = (what: string) =>
    new SettingsError(flag, `${what} is not an ed25519 public key. Write its 64 hex digits, or the key in PEM`);
  // Replace each PEM block by its hex key and keep its line breaks, so that errors report the right line numbers.
  const lines = text.replace(PEM_PUBLIC_KEY, (pem) => {
    const key = pemToHex(pem);
    if (key === undefined) throw invalidKeyError(`a PEM key in ${path}`);
    return key + pem.replace(/[^\n]+/g, "");
  });
  const keys = lines.split("\n").flatMap((line, i) => {
    const words = line
      .replace(/#.*/, "")
      .split(/[\s,;:="']+/)
      .filter((word) => word !== "");
    const found = words.filter((word) => HEX_KEY.test(word));
    // In a file with PEM keys, a line without a long hex string is a name or a note.
    const isNote = lines !== text && !words.some((word) => /^[\da-f]{16,}$/i.test(word));
    if (found.length === 0 && words.length > 0 && !isNote) throw invalidKeyError(`line ${i + 1} of ${path}`);
    return found;
  });
  if (keys.length === 0) throw new SettingsError(flag, `${path} has no key`);
  return keys;
}

/** Returns undefined if the PEM block is not a valid Ed25519 public key. */
function pemToHex(pem: string): string | undefined {
  try {
    const key = createPublicKey(pem);
    if (key.asymmetricKeyType === "ed25519")
      return Buffer.from(key.export({ format: "jwk" }).x ?? "", "base64url").toString("hex");
  } catch {
    // A malformed key is treated like a key of another type.
  }
  return undefined;
}

/**
 * The maximum length of the shared secret that authenticates probes. HMAC-SHA-256 itself accepts a key of any length
 * (RFC 2104).
 */
const MAX_KEY_BYTES = 1_024;
/** A file of this size can hold the longest key in hex, with its prefix and line endings. */
const MAX_FILE_BYTES = 2 * MAX_KEY_BYTES + 16;
const GROUP_AND_OTHER_MODE_BITS = 0o077;

export interface ProbeSecretFile {
  key: Uint8Array;
  /** True if other users of the host have any access to the file. */
  exposed: boolean;
  /**
   * True if the file looks like a hex key but does not begin exactly with `hex:`, for example after an invisible
   * character. The raw bytes are still used as the key, because other nodes with the same file already use them.
   */
  isNearlyHex: boolean;
}

/**
 * Reads the shared secret for probes: raw bytes, of which a final newline is dropped, or `hex:` followed by hex digits.
 * Throws the file system's error, or a RangeError that says what is wrong with the content.
 */
export function readProbeSecretFile(path: string): ProbeSecretFile {
  const { mode } = statSync(path);
  const content = readAtMost(path, MAX_FILE_BYTES + 1);
  if (content.length > MAX_FILE_BYTES) throw new RangeError(`is longer than ${MAX_KEY_BYTES} bytes`);
  const bytes = content.at(-1) === 0x0a ? content.subarray(0, content.at(-2) === 0x0d ? -2 : -1) : content;
  const text = content.toString("latin1");
  const isHex = text.startsWith("hex:");
  const key = isHex ? fromHex(text.slice(4).replace(/\s+/g, "")) : bytes;
  if (key.length === 0) throw new RangeError("is empty");
  if (key.length > MAX_KEY_BYTES) throw new RangeError(`is longer than ${MAX_KEY_BYTES} bytes`);
  return {
    key,
    exposed: process.platform !== "win32" && (mode & GROUP_AND_OTHER_MODE_BITS) !== 0,
    isNearlyHex: !isHex && /(^|\W)hex:[\da-f\s]+\W*$/i.test(text),
  };
}

/** The read itself is limited, because a device or a pipe reports the size 0 and can be endless. */
function readAtMost(path: string, maxBytes: number): Buffer {
  const buffer = Buffer.alloc(maxBytes);
  const file = openSync(path, "r");
  try {
    let length = 0;
    while (length < maxBytes) {
      const read = readSync(file, buffer, length, maxBytes - length, null);
      if (read === 0) break;
      length += read;
    }
    return buffer.subarray(0, length);
  } finally {
    closeSync(file);
  }
}

function fromHex(digits: string): Buffer {
  if (!/^(?:[0-9a-fA-F]{2})+$/.test(digits)) throw new RangeError("has no valid hex digits after hex:");
  return Buffer.from(digits, "hex");
}
