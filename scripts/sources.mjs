// Lists, classifies and hashes the files from which dist/ and build/ are made.
import { createHash } from "node:crypto";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join, relative } from "node:path";
import { root } from "./children.mjs";

/** The page's code is bundled for browsers (page.mjs), so it has no output of its own. */
export const isPageSource = (file) => /[\\/]src[\\/]page[\\/].*\.(tsx?|json)$/.test(file);
export const isCompiled = (file) => /\.c?ts$/.test(file) && !file.endsWith(".d.ts");

export function filesUnder(directory) {
  if (!existsSync(directory)) return [];
  return readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath ?? entry.path, entry.name))
    .sort();
}

export function hashOf(files, salt = "") {
  const hash = createHash("sha256").update(salt);
  for (const file of files)
    hash
      .update(`${relative(root, file)}\0`)
      .update(readFileSync(file))
      .update("\0");
  return hash.digest("hex");
}
