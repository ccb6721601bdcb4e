/** What the sidecar does only because releases 0.1 and 0.2 ran on this node, or still run on its peers. */
import { rmSync } from "node:fs";
import { join } from "node:path";

/** Release 0.2 kept a cache of checked keys in the state directory, which nothing reads. */
export function removeObsoleteFiles(stateDir: string): void {
  rmSync(join(stateDir, "checked-keys"), { force: true });
}
