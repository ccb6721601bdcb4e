/**
 * What a setting is, and how its text becomes a value. An error names where the text came from. The settings are in
 * settings.ts.
 */
import { existsSync } from "node:fs";
import { isIP } from "node:net";
import { dirname } from "node:path";
import { readJsonFile } from "../agents/read-file.js";
import { booleanOf, hostPortIn, pathOf, SettingsError, typed } from "../agents/typed-text.js";

export { SettingsError };

/** `path`: an empty flag is refused, and `~/` is the home directory. */
type Kind = "text" | "path" | "list" | "number" | "duration" | "boolean" | "choice";

export interface SettingSpec {
  /** Flag without dashes, and key of the config file. */
  name: string;
  env: string;
  kind: Kind;
  help: string;
  group: string;
  default?: string;
  /**
   * Of a list whose items can contain a comma: only a variable is split there. `keys`: key-files.ts reads them.
   */
  items?: "keys" | "names";
  /** The values of a choice. */
  choices?: readonly string[];
  /** Inclusive bounds of a number, or of a duration in milliseconds. */
  min?: number;
  max?: number;
  /** The unit of a number. With it, larger units can be written too, such as 1G. */
  unit?: QuantityUnit;
  /** Environment and file only. */
  secret?: true;
}

/** Setting name to text, or texts for a list. */
export type RawSettings = Partial<Record<string, string | readonly string[] | boolean | number>>;

/** Throws SettingsError. */
export function settingsAt(path: string, flag?: string): RawSettings {
  const content = readJsonFile(path, undefined, flag);
  if (typeof content === "object" && content !== null && !Array.isArray(content)) return content as RawSettings;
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

export interface Found {
  spec: SettingSpec;
  where: string;
  value: string | readonly string[];
  /** Nobody set it. */
  isDefault?: true;
}

/** The default, which can be empty, if nobody set it. Throws SettingsError for a path that cannot be one. */
export function lookUp(spec: SettingSpec, { flags, env, file }: SettingSources): Found {
  const found = (where: string, given: NonNullable<RawSettings[string]>): Found => {
    const value = typeof given === "object" ? given : typeof given === "number" ? digitsOf(given) : String(given);
    if (typeof value !== "string" || spec.secret === true) return { spec, where, value };
    if (spec.kind !== "path") return { spec, where, value: typed(value) };
    if (value === "" && spec.name === "state-dir" && existsSync("identity.pem"))
      throw new SettingsError(where, `is empty. The state of earlier starts is in ${process.cwd()}: write this path`);
    return { spec, where, value: intendedPath(where, pathOf(where, value, env["HOME"] || undefined)) };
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

/** String() writes 0.0000005 as 5e-7, which is not what the file has. */
function digitsOf(number: number): string {
  const text = String(number);
  return text.includes("e-") ? number.toLocaleString("en-US", { maximumSignificantDigits: 17 }) : text;
}

/** What an environment file, a systemd unit or a template leaves in a value by mistake. */
const PATH_MISTAKES: readonly (readonly [RegExp, string])[] = [
  [/\s(#|;|\/\/)|#\s/, "a comment. Write comments on a line of their own"],
  [/[\p{Cc}\p{Cf}]|\\[rn]$/u, "a line break or an invisible character"],
  [/\$[\w{(]|`|\{\{|(^|\/)%[A-Za-z](?![A-Za-z\d])|<.*>/, "a variable or placeholder that was not replaced"],
  [/(^|\s)([A-Z][A-Z\d_]*)?=|(^|\s)--?[a-z]/, "a part of another setting"],
  [/["“”]|^['‘]|['’]$/, "a stray quote"],
  [/([;,]|\s\\)$/, "a stray character at its end"],
];

/**
 * Refuses a path that only a mistake explains: a new state directory gives the host a new key. Only the part that does
 * not exist yet is checked, since an earlier start can have stored the key there. Throws SettingsError.
 */
function intendedPath(where: string, path: string): string {
  let existing = path;
  while (!existsSync(existing) && dirname(existing) !== existing) existing = dirname(existing);
  const missing = existing === "." ? path : path.slice(existing.length);
  const [, mistake] = PATH_MISTAKES.find(([pattern]) => pattern.test(missing)) ?? [];
  if (mistake === undefined) return path;
  // What follows in the line can be a secret.
  const shown = path.slice(0, path.length - missing.length) + missing.replace(/([\s=]).*/s, "$1…");
  throw new SettingsError(
    where,
    `${JSON.stringify(shown)} contains ${mistake}. If the path really has this name, create it first.`,
  );
}

/** Go's spellings, and those of systemd and YAML. Undefined for any other text. */
export function booleanSetting(text: string): boolean | undefined {
  return /^(yes|on)$/i.test(text) || (/^(no|off)$/i.test(text) ? false : booleanOf(text));
}

/** Consul's and Nomad's log levels that have another name here. */
const CHOICE_ALIASES = new Map([
  ["trace", "debug"],
  ["warning", "warn"],
  ["err", "error"],
]);

export function textOf({ spec, where, value }: Found): string {
  if (typeof value !== "string") throw new SettingsError(where, "must be one value, not a list");
  if (spec.kind === "boolean") {
    const is = booleanSetting(value);
    if (is === undefined) throw new SettingsError(where, `${JSON.stringify(value)} is not true or false`);
    return String(is);
  }
  if (spec.choices === undefined) return value;
  const given = value.toLowerCase();
  const choice = spec.choices.find((one) => one === given || one === CHOICE_ALIASES.get(given));
  if (choice === undefined)
    throw new SettingsError(where, `${JSON.stringify(value)} is not one of ${spec.choices.join(", ")}`);
  return choice;
}

export function numberOf(found: Found): number {
  const { spec, where } = found;
  const value = textOf(found);
  if (spec.kind === "duration") return durationOf(where, value, spec);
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

/** For each unit, the suffixes that can follow a number, and their factors. Nomad writes MB for MiB. */
const QUANTITIES = {
  MB: [
    [/^mb?$/i, 1],
    [/^gb?$/i, 1_000],
  ],
  MiB: [
    [/^mi?b?$/i, 1],
    [/^gi?b?$/i, 1_024],
  ],
  // MB and MB/s are bytes, so they are not among these.
  "Mbit/s": [
    [/^[Mm]((b|[Bb]its?)(ps|\/s)?)?$/, 1],
    [/^[Gg]((b|[Bb]its?)(ps|\/s)?)?$/, 1_000],
  ],
} as const;
export type QuantityUnit = keyof typeof QUANTITIES;

/** The number of `256`, `256MB` or `1.5 G` in `unit`; NaN for any other text. */
export function parseQuantity(text: string, unit?: QuantityUnit): number {
  const [, digits, suffix = ""] = /^(\d+(?:\.\d+)?) ?(\D*)$/.exec(text) ?? [];
  if (suffix === "") return Number(digits);
  const [, factor = Number.NaN] = (unit && QUANTITIES[unit].find(([names]) => names.test(suffix))) ?? [];
  return Math.round(Number(digits) * factor);
}

const UNITS_MS = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };
type Unit = keyof typeof UNITS_MS;
/** As people write them, and Go, in lower case. */
const UNIT_NAMES: readonly (readonly [RegExp, number])[] = [
  [/^ns$/, 1e-6],
  [/^[uµμ]s$/, 1e-3],
  [/^(ms|msecs?|milliseconds?)$/, UNITS_MS.ms],
  [/^(s|secs?|seconds?)$/, UNITS_MS.s],
  [/^(m|mins?|minutes?)$/, UNITS_MS.m],
  [/^(h|hrs?|hours?)$/, UNITS_MS.h],
  [/^(d|days?)$/, UNITS_MS.d],
];

/**
 * Milliseconds of `500ms`, `5 s`, `2min`, or of a sum such as `1h30m`; NaN for any other text. `bare`: the unit of a
 * number that has none.
 */
export function parseDuration(text: string, bare?: Unit): number {
  const given = /^[\d.]+$/.test(text) && bare !== undefined ? text + bare : text;
  if (!/^\s*((\d+(\.\d*)?|\.\d+)\s*[a-zµμ]+\s*)+$/iu.test(given)) return Number.NaN;
  let ms = 0;
  for (const [, number, name = ""] of given.matchAll(/([\d.]+)\s*([a-zµμ]+)/giu)) {
    const unit = name === "M" ? "" : name.toLowerCase(); // M could be a month
    ms += Number(number) * (UNIT_NAMES.find(([names]) => names.test(unit))?.[1] ?? Number.NaN);
  }
  return Math.round(ms * 1e6) / 1e6; // 1.15 * 3600000 is not a whole number
}

/** Milliseconds within the bounds. Throws SettingsError. */
export function durationOf(
  where: string,
  text: string,
  { min = 0, max = Number.MAX_SAFE_INTEGER }: { min?: number; max?: number },
  bare?: Unit,
): number {
  const ms = text === "0" ? 0 : parseDuration(text, bare); // as in Go
  if (ms >= min && ms <= max) return ms;
  throw new SettingsError(
    where,
    `${JSON.stringify(text)} is not a duration from ${durationText(min)} to ${durationText(max)}. Write a number and its unit: ms, s, m, h or d.`,
  );
}

function durationText(ms: number): string {
  const [unit, size] = Object.entries(UNITS_MS).findLast(([, size]) => ms >= size && ms % size === 0) ?? ["ms", 1];
  return `${ms / size}${unit}`;
}

export function listOf({ value, spec }: Found): readonly string[] {
  if (typeof value !== "string" && spec.items === "keys") return value;
  const items = typeof value !== "string" && spec.items === "names" ? value : [value].flat().join().split(",");
  return items.map(typed).filter((item) => item !== "");
}

/** 0.0.0.0 and ::, in each spelling. */
export function isWildcard(address: string): boolean {
  return isIP(address) > 0 && /^[0:.]+$/.test(address);
}

/**
 * An address that is published, so that others reach this host there. A name would be another host on each of them,
 * such as localhost.
 */
export function publicAddressOf(found: Found): string | undefined {
  if (found.isDefault === true) return undefined;
  const value = textOf(found).replace(/^\[(.*)\]$/, "$1");
  if (isIP(value) > 0 && !isWildcard(value)) return value;
  throw new SettingsError(
    found.where,
    `${JSON.stringify(value)} is not an address at which other hosts reach this one. Write its IP address, such as 10.0.0.5, ` +
      "or leave this out to use the address of the Consul agent.",
  );
}

export function hostPortOf(found: Found): HostPort {
  const value = textOf(found);
  const { host, port } = hostPortIn(value) ?? {};
  if (host !== undefined && port !== undefined) return { host, port };
  throw new SettingsError(found.where, `${JSON.stringify(value)} is not HOST:PORT. ${bindAdvice(value, found.spec)}`);
}

function bindAdvice(value: string, spec: SettingSpec): string {
  const port = /^:?(\d{1,5})$/.exec(value)?.[1];
  if (port !== undefined && Number(port) <= 65_535)
    return `Write 0.0.0.0:${port} for all IPv4 addresses, [::]:${port} for IPv6, or 127.0.0.1:${port} for this host only.`;
  const host = hostPortIn(value)?.host;
  const usual = /:(\d+)/.exec(spec.default ?? spec.help)?.[1];
  if (host !== undefined && usual !== undefined)
    return `Add a port, such as ${isIP(host) === 6 ? `[${host}]` : host}:${usual}.`;
  return "Write an IPv6 address in brackets and a port from 0 to 65535.";
}
