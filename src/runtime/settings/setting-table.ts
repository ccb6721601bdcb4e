/**
 * Declares tables of settings and reads their values. A flag overrides the environment, which overrides the config
 * file.
 */
import {
  type RawSetting,
  parseListSetting,
  lookUpSetting,
  parseNumberSetting,
  type SettingSources,
  type SettingSpec,
  SettingsError,
  parseTextSetting,
} from "./setting-values.js";

/**
 * Returns a function that declares a setting under the heading `group` of `--help`. The setting's environment variable
 * is `variablePrefix` followed by its name in upper case.
 */
export function settingGroup(group: string, variablePrefix = "IBRL_") {
  return <N extends string>(
    name: N,
    kind: SettingSpec["kind"],
    help: string,
    overrides: Partial<SettingSpec> = {},
  ): SettingSpec & { name: N } => ({
    env: variablePrefix + name.toUpperCase().replaceAll("-", "_"),
    kind,
    group,
    help,
    ...overrides,
    name,
  });
}

/**
 * Gives typed access to the settings of a table. The functions throw SettingsError if a value is invalid for its
 * setting.
 */
export interface SettingValues<Name extends string> {
  get: (name: Name) => RawSetting;
  /** Returns an empty string if the setting has no value. */
  text: (name: Name) => string;
  list: (name: Name) => readonly string[];
  number: (name: Name) => number;
  isOn: (name: Name) => boolean;
  /** The set contains the names of the settings that have their default because no source sets them. */
  defaults: ReadonlySet<string>;
  /** Maps a setting's flag and variable to the source that actually set it, so that an error can name that source. */
  origins: ReadonlyMap<string, string>;
}

/** Throws SettingsError for an unknown key in the config file, and for a path that looks mistyped. */
export function readSettingValues<Name extends string>(
  table: readonly (SettingSpec & { name: Name })[],
  sources: SettingSources,
): SettingValues<Name> {
  refuseUnknownKeys(table, sources.file);
  const all = table.map((spec) => lookUpSetting(spec, sources));
  const byName = new Map(all.map((setting) => [setting.spec.name, setting]));
  const get = (name: Name) => byName.get(name) as RawSetting;
  const given = all.filter(({ isDefault }) => isDefault !== true);
  return {
    get,
    text: (name) => parseTextSetting(get(name)),
    list: (name) => parseListSetting(get(name)),
    number: (name) => parseNumberSetting(get(name)),
    isOn: (name) => parseTextSetting(get(name)) === "true",
    defaults: new Set(all.filter(({ isDefault }) => isDefault === true).map(({ spec }) => spec.name)),
    origins: new Map(given.flatMap(({ spec, where }) => [`--${spec.name}`, spec.env].map((name) => [name, where]))),
  };
}

function refuseUnknownKeys(table: readonly SettingSpec[], file: SettingSources["file"]): void {
  for (const [key, value] of Object.entries(file?.content ?? {})) {
    const where = `"${key}" in ${file?.path ?? ""}`;
    if (!table.some((spec) => spec.name === key)) {
      const similar = table.find(
        (spec) =>
          spec.name.includes(key) ||
          key.includes(spec.name) ||
          spec.name.replace(/-/g, "") === key.replace(/[-_]/g, "").toLowerCase(),
      );
      throw new SettingsError(
        where,
        `unknown setting. ${similar === undefined ? "See docs/reference/settings.md." : `Did you mean "${similar.name}"?`}`,
      );
    }
    const isList = Array.isArray(value) && value.every((item) => typeof item === "string");
    if (!isList && !["string", "number", "boolean"].includes(typeof value)) {
      throw new SettingsError(where, "must be a string, a number, true, false or a list of strings");
    }
  }
}
