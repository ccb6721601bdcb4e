/**
 * Looks up a setting's text and parses it into a value. Every error names the flag, variable or config key that
 * supplied the text. The settings themselves are declared in settings.ts.
 */
import { existsSync } from "node:fs";
import { isIP } from "node:net";
import { dirname } from "node:path";
import { readJsonFile } from "../../base/node/read-file.js";
import {
  MAX_QUANTITY_CHARS,
  refuseLongQuantity,
  parseGoBoolean,
  parseHostAndPort,
  parsePathSetting,
  SettingsError,
  trimAndUnquote,
} from "../../base/node/setting-text.js";
import { hostPortText } from "../../base/text/figure-text.js";
import { isObject } from "../../base/json/read-json.js";

export { SettingsError };

/** For the kind `path`, an empty flag is rejected and `~/` is expanded to the home directory. */
type SettingKind = "text" | "path" | "list" | "number" | "duration" | "boolean" | "choice";

export interface SettingSpec {
  /** The name is both the flag without its leading dashes and the key in the config file. */
  name: string;
  env: string;
  kind: SettingKind;
  help: string;
  group: string;
  default?: string;
  /**
   * Set if one item of the list can contain a comma, so the value of a repeated flag is not split. Only a single
   * string, such as an environment variable, is split at commas. key-files.ts parses `keys` later.
   */
  items?: "keys" | "names";
  /** A setting of the kind `choice` must have one of these values. */
  choices?: readonly string[];
  /** `min` and `max` are inclusive. For a duration they are in milliseconds. */
  min?: number;
  max?: number;
  /** If a number has a unit, the user can also write it with a suffix, such as 1G. */
  unit?: QuantityUnit;
  /** A secret has no flag. It can be set only in the environment or the config file. */
  secret?: true;
}

/** Maps setting names to their unparsed values. */
export type RawSettings = Partial<Record<string, string | readonly string[] | boolean | number>>;

/** Reads the JSON config file at `path`. Throws SettingsError. */
export function readConfigFile(path: string, flag?: string): RawSettings {
  const content = readJsonFile(path, flag);
  if (isObject(content)) return content as RawSettings;
  throw new SettingsError(flag ?? path, `${path} is not a JSON object with settings`);
}

export interface HostPort {
  host: string;
  port: number;
}

export interface SettingSources {
  flags: RawSettings;
  env: Record<string, string | undefined>;
  file?: { path: string; content: RawSettings };
  hostname: string;
  isRoot: boolean;
}

/** A setting's unparsed value, together with its source. */
export interface RawSetting {
  spec: SettingSpec;
  /** Error messages name the source with this text: a flag, a variable, or a key in the config file. */
  where: string;
  value: string | readonly string[];
  /** Present if no source sets the value. */
  isDefault?: true;
}

const MAX_SETTING_BYTES = 64_000;

/**
 * Returns the value from the flag, the variable or the config file, in that order, or else the default, which can be
 * empty. Throws SettingsError for a value that is too long, and for a path that looks mistyped.
 */
export function lookUpSetting(spec: SettingSpec, { flags, env, file }: SettingSources): RawSetting {
  const found = (where: string, given: NonNullable<RawSettings[string]>): RawSetting => {
    const value =
      typeof given === "object" ? given : typeof given === "number" ? formatWithoutExponent(given) : String(given);
    if (Buffer.byteLength([value].flat().join()) > MAX_SETTING_BYTES)
      throw new SettingsError(where, `is too long. The limit is ${MAX_SETTING_BYTES / 1_000} kB`);
    if (typeof value !== "string" || spec.secret === true) return { spec, where, value };
    if (spec.kind !== "path") return { spec, where, value: trimAndUnquote(value) };
    if (value === "" && spec.name === "state-dir" && existsSync("identity.pem"))
      throw new SettingsError(
        where,
        `is empty. Earlier runs stored their state in ${process.cwd()}, so set it to that path`,
      );
    return { spec, where, value: checkPathForTypos(where, parsePathSetting(where, value, env["HOME"] || undefined)) };
  };
  const flag = flags[spec.name];
  if (flag !== undefined) return found(`--${spec.name}`, flag);
  const variable = env[spec.env];
  if (variable !== undefined && variable !== "") return found(spec.env, variable);
  const inFile = file?.content[spec.name];
  if (inFile !== undefined && (inFile !== "" || spec.kind !== "path" || spec.name === "state-dir"))
    return found(`"${spec.name}" in ${file?.path ?? ""}`, inFile);
  return { spec, where: `--${spec.name}`, value: spec.default ?? "", isDefault: true };
}

/** Formats a number without an exponent. String() would turn 0.0000005 from the config file into 5e-7. */
function formatWithoutExponent(number: number): string {
  const text = String(number);
  return text.includes("e-") ? number.toLocaleString("en-US", { maximumSignificantDigits: 17 }) : text;
}

/** Each pattern matches text that an environment file, a systemd unit or a template can leave in a path by mistake. */
const PATH_MISTAKES: readonly (readonly [RegExp, string])[] = [
  [/\s(#|;|\/\/)|#\s/, "a comment. Write comments on a line of their own"],
  [/[\p{Cc}\p{Cf}]|\\[rn]$/u, "a line break or an invisible character"],
  [/\$[\w{(]|`|\{\{|(^|\/)%[A-Za-z](?![A-Za-z\d])|<.*>/, "a variable or placeholder that was not replaced"],
  [/(^|\s)([A-Z][A-Z\d_]*)?=|(^|\s)--?[a-z]/, "a part of another setting"],
  [/["“”]|^['‘]|['’]$/, "a stray quote"],
  [/([;,]|\s\\)$/, "a stray character at its end"],
];

/**
 * Returns the path, or throws SettingsError if it looks mistyped. A mistyped state directory would give the node a new
 * key. Only the part of the path that does not exist yet is checked, because an earlier start might have stored the key
 * in a directory with a mistyped name.
 */
function checkPathForTypos(where: string, path: string): string {
  let existing = path;
  while (!existsSync(existing) && dirname(existing) !== existing) existing = dirname(existing);
  const missing = existing === "." ? path : path.slice(existing.length);
  const [, mistake] = PATH_MISTAKES.find(([pattern]) => pattern.test(missing)) ?? [];
  if (mistake === undefined) return path;
  // The rest of the value is hidden, because it could contain a secret.
  const shown = path.slice(0, path.length - missing.length) + missing.replace(/([\s=]).*/s, "$1…");
  throw new SettingsError(
    where,
    `${JSON.stringify(shown)} contains ${mistake}. If the path really has this name, create it first.`,
  );
}

/** Parses a boolean as Go, systemd or YAML spell it. Returns undefined for any other text. */
export function parseBoolean(text: string): boolean | undefined {
  return /^(yes|on)$/i.test(text) || (/^(no|off)$/i.test(text) ? false : parseGoBoolean(text));
}

/** Maps Consul's and Nomad's log levels to the sidecar's names for them. */
const CHOICE_ALIASES = new Map([
  ["trace", "debug"],
  ["warning", "warn"],
  ["err", "error"],
]);

export function parseTextSetting({ spec, where, value }: RawSetting): string {
  if (typeof value !== "string") throw new SettingsError(where, "must be one value, not a list");
  if (spec.kind === "boolean") {
    const parsed = parseBoolean(value);
    if (parsed === undefined) throw new SettingsError(where, `${JSON.stringify(value)} is not true or false`);
    return String(parsed);
  }
  if (spec.choices === undefined) return value;
  const given = value.toLowerCase();
  const isOn = parseBoolean(given);
  const alias = isOn === undefined ? CHOICE_ALIASES.get(given) : isOn ? "on" : "off";
  const choice = spec.choices.find((one) => one === given || one === alias);
  if (choice === undefined)
    throw new SettingsError(where, `${JSON.stringify(value)} is not one of ${spec.choices.join(", ")}`);
  return choice;
}

export function parseNumberSetting(found: RawSetting): number {
  const { spec, where } = found;
  const value = parseTextSetting(found);
  if (spec.kind === "duration") return parseDurationInRange(where, value, spec);
  const { min = 0, max = Number.MAX_SAFE_INTEGER, unit } = spec;
  const ungrouped = value.replace(/[.,]/, "");
  if (/^[1-9]\d{0,2}[.,]\d{3}$/.test(value) && Number(ungrouped) <= max)
    throw new SettingsError(
      where,
      `${JSON.stringify(value)} can be read in two ways. Write ${ungrouped} or ${Number(value.replace(",", "."))}.`,
    );
  const parsed = parseQuantity(value, unit);
  if (parsed >= min && parsed <= max) return parsed;
  const inUnit = unit === undefined ? "" : ` ${unit}`;
  throw new SettingsError(where, `${JSON.stringify(value)} is not a number from ${min} to ${max}${inUnit}`);
}

/** Lists for each unit the suffixes that can follow a number, with their factors. Nomad writes MB for MiB. */
const QUANTITY_SUFFIXES = {
  MB: [
    [/^mb?$/i, 1],
    [/^gb?$/i, 1_000],
  ],
  MiB: [
    [/^mi?b?$/i, 1],
    [/^gi?b?$/i, 1_024],
  ],
  // The suffixes MB and MB/s mean megabytes, so they are not accepted for a rate in megabits.
  "Mbit/s": [
    [/^[Mm]((b|[Bb]its?)(ps|\/s)?)?$/, 1],
    [/^[Gg]((b|[Bb]its?)(ps|\/s)?)?$/, 1_000],
  ],
} as const;
export type QuantityUnit = keyof typeof QUANTITY_SUFFIXES;

/** Parses a text such as `256`, `256MB` or `1.5 G` into a number of `unit`. Returns NaN if the text is invalid. */
export function parseQuantity(text: string, unit?: QuantityUnit): number {
  const [, digits, suffix = ""] = /^(\d+(?:\.\d+)?) ?(\D*)$/.exec(text) ?? [];
  if (suffix === "") return Number(digits);
  const [, factor = Number.NaN] = (unit && QUANTITY_SUFFIXES[unit].find(([names]) => names.test(suffix))) ?? [];
  return Math.round(Number(digits) * factor);
}

const TIME_UNITS_MS = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };
type TimeUnit = keyof typeof TIME_UNITS_MS;
/** Maps the lower-case spellings of time units, both Go's and the everyday ones, to milliseconds. */
const TIME_UNIT_SPELLINGS: readonly (readonly [RegExp, number])[] = [
  [/^ns$/, 1e-6],
  [/^[uµμ]s$/, 1e-3],
  [/^(ms|msecs?|milliseconds?)$/, TIME_UNITS_MS.ms],
  [/^(s|secs?|seconds?)$/, TIME_UNITS_MS.s],
  [/^(m|mins?|minutes?)$/, TIME_UNITS_MS.m],
  [/^(h|hrs?|hours?)$/, TIME_UNITS_MS.h],
  [/^(d|days?)$/, TIME_UNITS_MS.d],
  [/^(w|weeks?)$/, 7 * TIME_UNITS_MS.d],
];

/**
 * Parses a duration such as `500ms`, `5 s`, `2min` or `1h30m` into milliseconds. Returns NaN if the text is invalid. A
 * number without a unit is valid only if `defaultUnit` is given.
 */
export function parseDuration(text: string, defaultUnit?: TimeUnit): number {
  if (text.length > MAX_QUANTITY_CHARS) return Number.NaN;
  const given = /^[\d.]+$/.test(text) && defaultUnit !== undefined ? text + defaultUnit : text;
  if (!/^\s*((\d+(\.\d*)?|\.\d+)\s*[a-zµμ]+\s*)+$/iu.test(given)) return Number.NaN;
  let ms = 0;
  for (const [, number, name = ""] of given.matchAll(/([\d.]+)\s*([a-zµμ]+)/giu)) {
    const unit = name === "M" ? "" : name.toLowerCase(); // An upper-case M is rejected, because it could mean months.
    ms += Number(number) * (TIME_UNIT_SPELLINGS.find(([names]) => names.test(unit))?.[1] ?? Number.NaN);
  }
  return Math.round(ms * 1e6) / 1e6; // Rounding removes floating-point error, as in 1.15 * 3600000.
}

/** Parses a duration into milliseconds. Throws SettingsError if it is invalid or outside `min` and `max`. */
export function parseDurationInRange(
  where: string,
  text: string,
  { min = 0, max = Number.MAX_SAFE_INTEGER }: { min?: number; max?: number },
  defaultUnit?: TimeUnit,
): number {
  refuseLongQuantity(where, text);
  const ms = text === "0" ? 0 : parseDuration(text, defaultUnit); // As in Go, 0 needs no unit.
  if (ms >= min && ms <= max) return ms;
  throw new SettingsError(
    where,
    `${JSON.stringify(text)} is not a duration from ${formatDuration(min)} to ${formatDuration(max)}. ` +
      "Write a number and its unit: ms, s, m, h or d.",
  );
}

function formatDuration(ms: number): string {
  const [unit, size] = Object.entries(TIME_UNITS_MS).findLast(([, size]) => ms >= size && ms % size === 0) ?? ["ms", 1];
  return `${ms / size}${unit}`;
}

export function parseListSetting({ value, spec }: RawSetting): readonly string[] {
  if (typeof value !== "string" && spec.items === "keys") return value;
  const items = typeof value !== "string" && spec.items === "names" ? value : [value].flat().join().split(",");
  return items.map(trimAndUnquote).filter((item) => item !== "");
}

/** Returns true for any spelling of 0.0.0.0 or ::. */
export function isWildcard(address: string): boolean {
  return isIP(address) > 0 && /^[0:.]+$/.test(address);
}

/**
 * Parses the IP address at which other nodes reach this one, or returns undefined if it is not set. A host name is
 * rejected, because a name such as localhost could resolve differently on each node.
 */
export function parseAdvertiseAddress(found: RawSetting): string | undefined {
  if (found.isDefault === true) return undefined;
  const value = parseTextSetting(found).replace(/^\[(.*)\]$/, "$1");
  if (isIP(value) > 0 && !isWildcard(value)) return value;
  throw new SettingsError(
    found.where,
    `${JSON.stringify(value)} is not an address at which other nodes reach this one. Write its IP address, such as 10.0.0.5, ` +
      "or leave this out to use the address of the Consul agent.",
  );
}

export function parseHostPortSetting(found: RawSetting): HostPort {
  const value = parseTextSetting(found);
  const { host, port } = parseHostAndPort(value) ?? {};
  if (host !== undefined && port !== undefined) return { host, port };
  throw new SettingsError(
    found.where,
    `${JSON.stringify(value)} is not HOST:PORT. ${suggestBindAddressFix(value, found.spec)}`,
  );
}

function suggestBindAddressFix(value: string, spec: SettingSpec): string {
  const port = /^:?(\d{1,5})$/.exec(value)?.[1];
  if (port !== undefined && Number(port) <= 65_535)
    return `Write 0.0.0.0:${port} for all IPv4 addresses, [::]:${port} for IPv6, or 127.0.0.1:${port} for this host only.`;
  const host = parseHostAndPort(value)?.host;
  const defaultPort = /:(\d+)/.exec(spec.default ?? spec.help)?.[1];
  if (host !== undefined && defaultPort !== undefined) return `Add a port, such as ${hostPortText(host, defaultPort)}.`;
  return "Write an IPv6 address in brackets and a port from 0 to 65535.";
}
