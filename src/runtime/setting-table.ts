/** Declares tables of settings, and reads their values from flags, the environment and the config file, in this order. */
import {
  type Found,
  listOf,
  lookUp,
  numberOf,
  type SettingSources,
  type SettingSpec,
  SettingsError,
  textOf,
} from "./setting-values.js";

/** Returns a function that declares one setting of a group in `--help`. Its variable is the prefix and its name. */
export function settingGroup(group: string, variablePrefix = "IBRL_") {
  return <N extends string>(
    name: N,
    kind: SettingSpec["kind"],
    help: string,
    more: Partial<SettingSpec> = {},
  ): SettingSpec & { name: N } => ({
    env: variablePrefix + name.toUpperCase().replaceAll("-", "_"),
    kind,
    group,
    help,
    ...more,
    name,
  });
}

/** The values of a table's settings. The functions throw SettingsError if a value is not of its setting's kind. */
export interface SettingValues<Name extends string> {
  get: (name: Name) => Found;
  /** Returns an empty string if the setting has no value. */
  text: (name: Name) => string;
  list: (name: Name) => readonly string[];
  number: (name: Name) => number;
  isOn: (name: Name) => boolean;
  /** The set contains the names of the settings that nobody has set. */
  defaults: ReadonlySet<string>;
  /** Maps a flag or variable to the place where its value was really given, so that an error can name that place. */
  origins: ReadonlyMap<string, string>;
}

/** Throws SettingsError for an unknown key in the config file, and for a path that cannot be one. */
export function readSettingValues<Name extends string>(
  table: readonly (SettingSpec & { name: Name })[],
  sources: SettingSources,
): SettingValues<Name> {
  refuseUnknownKeys(table, sources.file);
  const all = table.map((spec) => lookUp(spec, sources));
  const byName = new Map(all.map((found) => [found.spec.name, found]));
  const get = (name: Name) => byName.get(name) as Found;
  const given = all.filter(({ isDefault }) => isDefault !== true);
  return {
    get,
    text: (name) => textOf(get(name)),
    list: (name) => listOf(get(name)),
    number: (name) => numberOf(get(name)),
    isOn: (name) => textOf(get(name)) === "true",
    defaults: new Set(all.filter(({ isDefault }) => isDefault === true).map(({ spec }) => spec.name)),
    origins: new Map(given.flatMap(({ spec, where }) => [`--${spec.name}`, spec.env].map((name) => [name, where]))),
  };
}

function refuseUnknownKeys(table: readonly SettingSpec[], file: SettingSources["file"]): void {
  for (const [key, value] of Object.entries(file?.content ?? {})) {
    const where = `"${key}" in ${file?.path ?? ""}`;
    if (!table.some((spec) => spec.name === key)) {
      const near = table.find(
        (spec) =>
          spec.name.includes(key) ||
          key.includes(spec.name) ||
          spec.name.replace(/-/g, "") === key.replace(/[-_]/g, "").toLowerCase(),
      );
      throw new SettingsError(
        where,
        `unknown setting. ${near === undefined ? "See docs/reference/settings.md." : `Did you mean "${near.name}"?`}`,
      );
    }
    const isList = Array.isArray(value) && value.every((item) => typeof item === "string");
    if (!isList && !["string", "number", "boolean"].includes(typeof value)) {
      throw new SettingsError(where, "must be a string, a number, true, false or a list of strings");
    }
  }
}
