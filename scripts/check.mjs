// Runs the static checks of `npm run check`. A check is skipped, with a note, if the file that it needs is missing.
import { existsSync } from "node:fs";
import { join } from "node:path";
import { createProgress } from "../src/dev/progress.js";
import { build } from "./build.mjs";
import { capture, NOT_RUN, root, tool } from "./children.mjs";

const script = (name, ...args) => [process.execPath, join(root, "scripts", name), ...args];

const GUARDS = [
  { name: "types of the page", needs: "src/page/tsconfig.json", command: tool("typescript/bin/tsc", "-p", "src/page") },
  { name: "lint", needs: ".oxlintrc.json", command: tool("oxlint/bin/oxlint", "--type-aware", "--deny-warnings") },
  { name: "format", needs: ".oxfmtrc.json", command: tool("oxfmt/bin/oxfmt", "--check") },
  { name: "import direction and cycles", needs: "scripts/imports.mjs", command: script("imports.mjs") },
  { name: "dead code", needs: "knip.json", command: tool("knip/bin/knip.js", "--no-progress") },
  { name: "tables of docs/, policy schema", needs: "scripts/tables.mjs", command: script("tables.mjs", "--check") },
  { name: "oclif.manifest.json", needs: "oclif.manifest.json", command: script("manifest.mjs", "--check") },
  { name: "policy modules", needs: "scripts/wasm-policies.mjs", command: script("wasm-policies.mjs", "--check") },
  { name: "links in documents", needs: "scripts/links.mjs", command: script("links.mjs") },
  { name: "what can be imported", needs: "scripts/library.mjs", command: script("library.mjs") },
  {
    name: "docs/reference/commands.md",
    needs: "docs/reference/commands.md",
    command: script("readme-commands.mjs", "--check"),
  },
  ...["consul", "nomad", "opa", "otel"].map((name) => ({
    name: `licences in testbed/${name}`,
    needs: `testbed/${name}`,
    command: script("licences.mjs", name),
  })),
];

/**
 * Runs all checks in turn, and returns their names as { passed, failed }. The output of failed checks goes to stderr.
 * The build checks the types, and throws if they are wrong. The checks have a low priority, so that they can use the
 * idle time of a test run without stalling its sidecars. No further check starts once `isStopped` returns true.
 */
export async function check(progress, isStopped = () => false) {
  const result = { passed: [], failed: [] };
  await build(progress, { tests: true });
  for (const { name, needs, command } of GUARDS) {
    if (isStopped()) break;
    if (!existsSync(join(root, needs))) {
      progress.note(`- Guard not run, there is no ${needs}: ${name}`);
      continue;
    }
    const step = progress.step(`Guard: ${name}`);
    const { code, output } = await capture(["nice", "-n", "15", ...command]);
    if (code === NOT_RUN) {
      step.done(`Guard not run, ${output}: ${name}`);
      continue;
    }
    result[code === 0 ? "passed" : "failed"].push(name);
    if (code === 0) step.done();
    else {
      step.fail();
      console.error(output);
    }
  }
  return result;
}

if (process.argv[1] === import.meta.filename) {
  try {
    const { failed } = await check(createProgress());
    if (failed.length > 0) console.error(`Failed: ${failed.join(", ")}`);
    process.exitCode = failed.length > 0 ? 1 : 0;
  } catch (error) {
    console.error(error.message);
    process.exitCode = 1;
  }
}
