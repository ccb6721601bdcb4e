/** Finds the job templates and the policies that are shipped in the package. */
import { existsSync, readdirSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { SettingsError } from "../../base/node/setting-text.js";

/** Searches upwards, because the bundle and build/ have different depths. Throws SettingsError. */
export function packagedDirectory(name: "templates" | "policies"): string {
  for (let directory = import.meta.dirname; ; directory = dirname(directory)) {
    const candidate = join(directory, "nomad", name);
    if (existsSync(candidate)) return candidate;
    if (dirname(directory) === directory)
      throw new SettingsError(`nomad/${name}`, "this directory is missing in the installed package");
  }
}

/** Returns the path of each shipped policy by its name. */
export function shippedPolicies(): ReadonlyMap<string, string> {
  const directory = packagedDirectory("policies");
  const files = readdirSync(directory).filter((file) => file.endsWith(".json"));
  return new Map(files.sort().map((file) => [basename(file, ".json"), join(directory, file)]));
}

/** Returns the path of the shipped policy with this name, unless a file has the name. Otherwise returns `given`. */
export function resolvePolicyPath(given: string): string {
  return existsSync(given) ? given : (shippedPolicies().get(given) ?? given);
}
