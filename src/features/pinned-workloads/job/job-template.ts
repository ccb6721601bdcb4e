/**
 * Loads and fills job templates. A template is a Nomad job in JSON, one file per driver (nomad/templates/docker.json,
 * …), and an operator can replace each of them. A string that is exactly `{{name}}` is replaced by that value, which
 * can have any type. No text is inserted into another text, so a request cannot change the job's structure.
 */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { readJsonFile } from "../../../base/node/read-file.js";
import { SettingsError } from "../../../runtime/settings/setting-values.js";
import { DRIVERS, type Driver } from "./reference.js";

export type Json = string | number | boolean | null | readonly Json[] | { readonly [name: string]: Json };
export type JsonObject = { readonly [name: string]: Json };

const PLACEHOLDERS = [
  "image",
  "path",
  "args",
  "jvm_args",
  "artifacts",
  "env",
  "cores",
  "cpu_mhz",
  "memory_mb",
  "host_ports",
  "mapped_ports",
  "dynamic_host_ports",
  "dynamic_mapped_ports",
  "port_labels",
  "port_map",
] as const;
export type TemplateValues = Readonly<Record<(typeof PLACEHOLDERS)[number], Json>>;

/**
 * Loads one template per driver. A file in `directory` overrides the packaged one, and `onUnused` is called for each
 * file there that matches no driver. Throws SettingsError.
 */
export function loadTemplates(
  packaged: string,
  directory?: string,
  onUnused: (file: string) => void = () => {},
): ReadonlyMap<Driver, JsonObject> {
  const nameOf = (driver: Driver): string => `${driver}.json`;
  const overrides = directory === undefined ? [] : listTemplateFiles(directory);
  for (const file of overrides) if (!DRIVERS.some((driver) => nameOf(driver) === file)) onUnused(file);
  const pathOf = (name: string) =>
    join(directory !== undefined && overrides.includes(name) ? directory : packaged, name);
  return new Map(DRIVERS.map((driver) => [driver, readTemplate(pathOf(nameOf(driver)))]));
}

export function listTemplateFiles(directory: string): string[] {
  try {
    return readdirSync(directory);
  } catch (cause) {
    const { code = "unknown error" } = cause as NodeJS.ErrnoException;
    throw new SettingsError("--job-templates", `${directory}: is not a readable directory (${code})`, { cause });
  }
}

export function fillTemplate(template: JsonObject, values: TemplateValues): JsonObject {
  // JSON.parse does not revisit what a reviver returns, so an inserted value is never mistaken for a placeholder.
  return JSON.parse(JSON.stringify(template), (_, value: Json) => {
    const name = PLACEHOLDERS.find((known) => value === `{{${known}}}`);
    return name === undefined ? value : values[name];
  }) as JsonObject;
}

function readTemplate(file: string): JsonObject {
  const template = readJsonFile(file) as JsonObject | null;
  const groups = template?.["TaskGroups"];
  if (!Array.isArray(groups) || groups.length !== 1)
    throw new SettingsError(
      file,
      "must have a list TaskGroups with exactly one group, because a workload is moved as a whole",
    );
  const [wrong] = misusedPlaceholders(template);
  if (wrong !== undefined)
    throw new SettingsError(
      file,
      `has ${JSON.stringify(wrong)}; a placeholder must be a whole string and one of ${PLACEHOLDERS.join(", ")}`,
    );
  return template as JsonObject;
}

/**
 * Returns the strings that are a misspelled placeholder, or have a placeholder inside other text. Any other `{{ … }}`
 * belongs to Nomad or to a driver.
 */
function misusedPlaceholders(value: Json): string[] {
  if (typeof value === "object" && value !== null)
    return Object.entries(value).flatMap(([key, inner]) => (key === "EmbeddedTmpl" ? [] : misusedPlaceholders(inner)));
  if (typeof value !== "string" || PLACEHOLDERS.some((name) => value === `{{${name}}}`)) return [];
  const isMisspelled = /^\{\{ *\w+ *\}\}$/.test(value);
  return isMisspelled || PLACEHOLDERS.some((name) => value.includes(`{{${name}}}`)) ? [value] : [];
}
