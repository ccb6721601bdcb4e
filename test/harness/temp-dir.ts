/** Creates temporary directories. scripts/jest/environment.mjs removes them after the test file's last hook. */
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

declare const temporaryDirectories: string[];

export function tempDir(prefix: string): string {
  const path = mkdtempSync(join(tmpdir(), prefix));
  temporaryDirectories.push(path);
  return path;
}
