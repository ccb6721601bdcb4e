/**
 * What a setting is, and how its text becomes a value. An error names where the text came from. The settings are in
 * settings.ts.
 */
import { existsSync } from "node:fs";
import { isIP } from "node:net";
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
    const value = typeof given === "object" ? given : String(given);
    if (typeof value !== "string" || spec.secret === true) return { spec, where, value };
    if (spec.kind !== "path") return { spec, where, value: typed(value) };
    if (value === "" && spec.name === "state-dir" && existsSync("identity.pem"))
      throw new SettingsError(where, `is empty. The state of earlier starts is in ${process.cwd()}: write this path`);
    return { spec, where, value: pathOf(where, value, env["HOME"] || undefined) };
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

export function textOf({ spec, where, value }: Found): string {
  if (typeof value !== "string") throw new SettingsError(where, "must be one value, not a list");
  if (spec.kind === "boolean") {
    const is = booleanOf(value);
    if (is === undefined) throw new SettingsError(where, `${JSON.stringify(value)} is not true or false`);
    return String(is);
  }
  if (spec.choices === undefined) return value;
  const choice = spec.choices.find((one) => one === value.toLowerCase());
  if (choice === undefined)
    throw new SettingsError(where, `${JSON.stringify(value)} is not one of ${spec.choices.join(", ")}`);
  return choice;
}

export function numberOf(found: Found): number {
  const { spec, where } = found;
  const value = textOf(found);
  if (spec.kind === "duration") return durationOf(where, value, spec);
  const { min = 0, max = Number.MAX_SAFE_INTEGER } = spec;
  const parsed = /^\d+(\.\d+)?$/.test(value) ? Number(value) : Number.NaN;
  if (!(parsed >= min && parsed <= max))
    throw new SettingsError(where, `${JSON.stringify(value)} is not a number from ${min} to ${max}`);
  return parsed;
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
  throw new SettingsError(
    found.where,
    `${JSON.stringify(value)} is not HOST:PORT. Write an IPv6 address in brackets and a port from 0 to 65535.`,
  );
}
