/** Finds this package on disk. It searches upwards, because the bundle and build/ have different depths. */
import { existsSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import * as json from "../base/json/json-fields.js";

/** Returns the nearest directory above this file whose package.json has the name `hypercore-ibrl`. */
export function projectRoot(): string {
  for (let directory = import.meta.dirname; ; directory = dirname(directory)) {
    const manifest = join(directory, "package.json");
    if (existsSync(manifest)) {
      const name = json.parse(readFileSync(manifest), json.property("name", json.string));
      if (name === "hypercore-ibrl") return directory;
    }
    if (dirname(directory) === directory)
      throw new Error(`No package.json of hypercore-ibrl above ${import.meta.dirname}`);
  }
}
