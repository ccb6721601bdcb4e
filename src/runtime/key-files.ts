/**
 * Keys that flags name: public keys, and the shared key of probes. Public keys are hex digits or files. A file has one
 * key on each line, as 64 hex digits with or without a name beside them, or in PEM (`identity export`). `#` begins a
 * comment.
 */
import { createPublicKey } from "node:crypto";
import { closeSync, existsSync, openSync, readSync, statSync } from "node:fs";
import { readTextFile } from "../agents/read-file.js";
import { pathOf } from "../agents/typed-text.js";
import { namedKeyFault } from "../beacon/trust/named-key.js";
import { SettingsError } from "./setting-values.js";

const HEX_KEY = /^[0-9a-fA-F]{64}$/;
const PEM = /-----BEGIN PUBLIC KEY-----[\s\S]*?-----END PUBLIC KEY-----/g;

/** The operators whose allow-list counts. Lower-case hex of whole keys. Throws SettingsError. */
export function readOperatorKeys(given: readonly string[]): ReadonlySet<string> {
  return readPublicKeys("--operator-key", given);
}

/**
 * Lower-case hex of whole keys: at least one for each text. A key that would pass any signature is refused. Throws
 * SettingsError that names the flag.
 */
export function readPublicKeys(flag: string, given: readonly string[]): ReadonlySet<string> {
  const keys = given.flatMap((text) => {
    const items = text.split(",").map((item) => item.trim());
    return items.every((item) => HEX_KEY.test(item)) ? items : keysIn(flag, pathOf(flag, text));
  });
  for (const key of keys) {
    const fault = namedKeyFault(Buffer.from(key, "hex"));
    if (fault !== null) throw new SettingsError(flag, `${key} is not an ed25519 public key (${fault})`);
  }
  return new Set(keys.map((key) => key.toLowerCase()));
}

/** No message contains a line of the file, which could be a private key. */
function keysIn(flag: string, path: string): string[] {
  if (!existsSync(path)) throw new SettingsError(flag, `${path} is neither 64 hex digits nor a file with keys`);
  const text = readTextFile(path, flag);
  const refuse = (what: string) =>
    new SettingsError(flag, `${what} is not an ed25519 public key. Write its 64 hex digits, or the key in PEM`);
  // On one line, and as many lines as before, so that the others keep their numbers.
  const lines = text.replace(PEM, (pem) => {
    const key = hexOf(pem);
    if (key === undefined) throw refuse(`a PEM key in ${path}`);
    return key + pem.replace(/[^\n]+/g, "");
  });
  const keys = lines.split("\n").flatMap((line, i) => {
    const words = line
      .replace(/#.*/, "")
      .split(/[\s,;:="']+/)
      .filter((word) => word !== "");
    const found = words.filter((word) => HEX_KEY.test(word));
    // Beside keys in PEM, a line without digits of a key is a name or another note.
    const isNote = lines !== text && !words.some((word) => /^[\da-f]{16,}$/i.test(word));
    if (found.length === 0 && words.length > 0 && !isNote) throw refuse(`line ${i + 1} of ${path}`);
    return found;
  });
  if (keys.length === 0) throw new SettingsError(flag, `${path} has no key`);
  return keys;
}

/** Undefined for a key of another kind. */
function hexOf(pem: string): string | undefined {
  try {
    const key = createPublicKey(pem);
    if (key.asymmetricKeyType === "ed25519")
      return Buffer.from(key.export({ format: "jwk" }).x ?? "", "base64url").toString("hex");
  } catch {
    // as another kind
  }
  return undefined;
}

/**
 * The shared key for authenticated probes: raw bytes without a final newline, or `hex:` and hex digits. HMAC-SHA-256
 * allows any length (RFC 2104).
 */
const MAX_KEY_BYTES = 1_024;
/** A key in hex, with its prefix and line ends. */
const MAX_FILE_BYTES = 2 * MAX_KEY_BYTES + 16;
const OTHERS = 0o077;

export interface KeyFile {
  key: Uint8Array;
  /** Other users of the host can read or write it. */
  exposed: boolean;
  /**
   * The text almost begins with `hex:`, such as after an invisible character. It is still the key itself, since it is
   * so on hosts that have it already.
   */
  isNearlyHex: boolean;
}

/** Throws the system's error, or a RangeError that says what is wrong with the content. */
export function readKeyFile(path: string): KeyFile {
  const { mode } = statSync(path);
  const content = readStart(path, MAX_FILE_BYTES + 1);
  if (content.length > MAX_FILE_BYTES) throw new RangeError(`is longer than ${MAX_KEY_BYTES} bytes`);
  const bytes = content.at(-1) === 0x0a ? content.subarray(0, content.at(-2) === 0x0d ? -2 : -1) : content;
  const text = content.toString("latin1");
  const isHex = text.startsWith("hex:");
  const key = isHex ? fromHex(text.slice(4).replace(/\s+/g, "")) : bytes;
  if (key.length === 0) throw new RangeError("is empty");
  if (key.length > MAX_KEY_BYTES) throw new RangeError(`is longer than ${MAX_KEY_BYTES} bytes`);
  return {
    key,
    exposed: process.platform !== "win32" && (mode & OTHERS) !== 0,
    isNearlyHex: !isHex && /(^|\W)hex:[\da-f\s]+\W*$/i.test(text),
  };
}

/** A device or a pipe reports the size 0 and can be endless, so the read itself has the limit. */
function readStart(path: string, maxBytes: number): Buffer {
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
