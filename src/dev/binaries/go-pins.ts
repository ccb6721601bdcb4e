/** Reads the Go module files that pin Consul and Nomad. */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { BinaryName } from "./program.js";

/**
 * A checkout has the files in testbed/. The package has them under other names (scripts/build.mjs), because a scanner that
 * finds a go.mod reports its modules as part of the package.
 */
export function readGoPins(root: string, name: BinaryName, extension: "mod" | "sum"): string {
  const inCheckout = join(root, "testbed", name, `go.${extension}`);
  return readFileSync(
    existsSync(inCheckout) ? inCheckout : join(root, `dist/go-pins/${name}-${extension}.txt`),
    "utf8",
  );
}
