/** Where this package is on disk, also if called from dist/, build/ or node_modules. */
import { existsSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";

/** The nearest directory above this file whose package.json has the name `hypercore-ibrl`. */
export function projectRoot(): string {
  for (let folder = import.meta.dirname; ; folder = dirname(folder)) {
    const manifest = join(folder, "package.json");
    if (existsSync(manifest)) {
      const { name } = JSON.parse(readFileSync(manifest, "utf8")) as { name?: string };
      if (name === "hypercore-ibrl") return folder;
    }
    if (dirname(folder) === folder) throw new Error(`No package.json of hypercore-ibrl above ${import.meta.dirname}`);
  }
}
