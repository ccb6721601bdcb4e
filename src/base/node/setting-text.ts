/**
 * Parses the values that users type or paste into flags, variables and files. Every reader of settings uses this
 * module, so it imports nothing that slows the start of a command.
 */
import { existsSync } from "node:fs";
import { homedir } from "node:os";
import { isIPv4, isIPv6 } from "node:net";
import { join } from "node:path";

/** Reports an invalid setting. The message names the value's source and says what to write instead. */
export class SettingsError extends Error {
  override readonly name: string = "SettingsError";
  constructor(
    /** The value's source, such as `--measure-interval`, `IBRL_MEASURE_INTERVAL` or `"measure-interval" in FILE`. */
    readonly where: string,
    problem: string,
    options?: ErrorOptions,
  ) {
    super(`${where}: ${problem}`, options);
  }
}

/**
 * Returns the error's message with the setting's real source in it. `places` maps a flag or variable name to where its
 * value was set, such as a configuration file.
 */
export function messageWithSource(error: Error, places?: ReadonlyMap<string, string>): string {
  const [named = ""] = error instanceof SettingsError ? error.where.split(": ") : [];
  return error.message.replace(named, () => places?.get(named) ?? named);
}

/** Strips the whitespace around a value, and the quotes that Docker's env files leave in place. */
export function trimAndUnquote(text: string): string {
  const bare = text.trim();
  return /^(["'])(.*)\1$/s.exec(bare)?.[2]?.trim() ?? bare;
}

/** The limit for one price or duration, because their patterns are slow on a long text. */
export const MAX_QUANTITY_CHARS = 100;

/** Throws SettingsError if the text is too long for a price or a duration. */
export function refuseLongQuantity(where: string, text: string): void {
  if (text.length > MAX_QUANTITY_CHARS)
    throw new SettingsError(
      where,
      `${JSON.stringify(`${text.slice(0, 20)}…`)} has more than ${MAX_QUANTITY_CHARS} characters`,
    );
}

/** Accepts the spellings of Go's strconv.ParseBool, and returns undefined for any other text. */
export function parseGoBoolean(text: string): boolean | undefined {
  if (/^(1|t|true)$/i.test(text)) return true;
  return /^(0|f|false)$/i.test(text) ? false : undefined;
}

/**
 * Parses a path and expands a leading `~/` that no shell has expanded. A path that exists exactly as typed is used
 * unchanged, because an earlier run might have stored data there. Throws SettingsError.
 */
export function parsePathSetting(where: string, text: string, home: string = homedir()): string {
  if (existsSync(text)) return text;
  const path = trimAndUnquote(text);
  if (path === "") throw new SettingsError(where, "is empty. Is a variable not set?");
  if (/^~(\/|$)/.test(path)) return join(home, path.slice(1));
  if (/^[~$]/.test(path))
    throw new SettingsError(where, `${path} has a part that only a shell replaces. Write the whole path`);
  return path;
}

/**
 * Parses an ACL or API token, which must be valid in an HTTP header. Throws SettingsError, whose message never quotes
 * the text.
 */
export function parseTokenSetting(where: string, text: string): string {
  const token = trimAndUnquote(text);
  if (/^[\x21-\x7e]+$/.test(token)) return token;
  throw new SettingsError(where, "must contain one token and nothing else, such as the SecretID of an ACL token");
}

/** An empty name, or a name that the resolver would read as an IPv4 address. */
const NUMERIC_HOST = /^$|^(\d+|0x[\da-f]+)(\.(\d+|0x[\da-f]+))*\.?$/i;

/**
 * Parses `HOST` or `HOST:PORT`, where an IPv6 address can have brackets. Returns undefined for anything else. A numeric
 * host is refused too, because the resolver would read 8500 as the address 0.0.33.52.
 */
export function parseHostAndPort(text: string): { host: string; port?: number } | undefined {
  // The first call of isIPv6() costs 5 ms, so it is skipped unless the text has two colons.
  if (/:.*:/.test(text) && isIPv6(text)) return { host: text };
  const [, bracketed, name = "", digits] =
    /^(?:\[([^\]]+)\]|([\p{L}\p{M}\p{N}._-]+))(?::(\d{1,5}))?$/u.exec(text) ?? [];
  const isHost = bracketed === undefined ? isIPv4(name) || !NUMERIC_HOST.test(name) : isIPv6(bracketed);
  if (!isHost || Number(digits ?? 0) > 65_535) return undefined;
  return { host: bracketed ?? name, ...(digits !== undefined && { port: Number(digits) }) };
}
