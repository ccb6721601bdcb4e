/** Reads the providers' tariffs from the manual, so that tests use the lines that users copy. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../src/dev/project-root.js";

export function tariffFlags(provider: "AWS" | "Google Cloud" | "Hetzner"): string[] {
  const page = readFileSync(join(projectRoot(), "docs/how-to/price-traffic.md"), "utf8");
  const [, flags] = new RegExp(`^\\| ${provider} \\| \`(.+)\``, "m").exec(page) ?? [];
  if (flags === undefined) throw new Error(`the manual has no tariff for ${provider}`);
  return flags.split(" ");
}
