// Runs the static checks of `npm run check`.
import { join } from "node:path";
import { createProgress } from "../src/dev/progress.js";
import { build } from "./build.mjs";
import { capture, NOT_RUN, root, tool } from "./children.mjs";

const script = (name, ...args) => [process.execPath, join(root, "scripts", name), ...args];

const CHECKS = [
  { name: "types of tests and benchmarks", command: tool("typescript/bin/tsc", "-p", "tsconfig.test.json") },
  { name: "types of the page", command: tool("typescript/bin/tsc", "-p", "src/page") },
  { name: "lint", command: tool("oxlint/bin/oxlint", "--type-aware", "--deny-warnings") },
  { name: "format", command: tool("oxfmt/bin/oxfmt", "--check") },
  { name: "import direction and cycles", command: script("imports.mjs") },
  { name: "dead code", command: tool("knip/bin/knip.js", "--no-progress") },
  { name: "tables of docs/, policy schema", command: script("tables.mjs", "--check") },
  { name: "oclif.manifest.json", command: script("manifest.mjs", "--check") },
  { name: "policy modules", command: script("wasm-policies.mjs", "--check") },
  { name: "libatomic", command: script("libatomic.mjs", "--check") },
  { name: "links in documents", command: script("links.mjs") },
  { name: "what can be imported", command: script("library.mjs") },
  {
    name: "docs/reference/commands.md",
    command: script("readme-commands.mjs", "--check"),
  },
  ...["consul", "nomad", "opa", "otel"].map((name) => ({
    name: `licences in testbed/${name}`,
    command: script("licences.mjs", name),
  })),
];

/**
 * Runs all checks in turn, and returns their names as { passed, failed, notRun }. The output of failed checks goes to
 * stderr. Call it after the build, which checks the types of src/. The checks have a low priority, so that they can use
 * the idle time of a test run without stalling its sidecars. No further check starts once `isStopped` returns true.
 */
export async function check(progress, isStopped = () => false) {
  const result = { passed: [], failed: [], notRun: [] };
  for (const { name, command } of CHECKS) {
    if (isStopped()) break;
    const step = progress.step(`Check: ${name}`);
    const { code, output } = await capture(["nice", "-n", "15", ...command]);
    if (code === NOT_RUN) {
      result.notRun.push(`${name} (${output})`);
      step.skip(`Check not run: ${name} (${output})`);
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
    await build(createProgress(), { tests: true });
    const { failed } = await check(createProgress());
    if (failed.length > 0) console.error(`Failed: ${failed.join(", ")}`);
    process.exitCode = failed.length > 0 ? 1 : 0;
  } catch (error) {
    console.error(error.message);
    process.exitCode = 1;
  }
}
