// `npm run generate` rewrites the generated files that are committed. `npm run check` fails if one is out of date.
import { join } from "node:path";
import { createProgress } from "../src/dev/progress.js";
import { capture, root, tool } from "./children.mjs";
import { setup } from "./setup.mjs";

const script = (name) => [process.execPath, join(root, "scripts", name)];

/** The generators after the manifest read it. */
const GENERATORS = [
  { name: "the tables of docs/ and the policy schema", command: script("tables.mjs") },
  { name: "the example policy modules", command: script("wasm-policies.mjs") },
  { name: "libatomic", command: script("libatomic.mjs") },
  { name: "oclif.manifest.json", command: script("manifest.mjs") },
  { name: "docs/reference/commands.md", command: script("readme-commands.mjs") },
  {
    name: "the snapshot of commands and flags",
    command: tool("jest/bin/jest.js", "test/unit/commands/command-snapshot"),
    env: { ...process.env, UPDATE_COMMANDS: "1" },
  },
];

if (!(await setup())) process.exit(1);
const progress = createProgress();
for (const { name, command, env } of GENERATORS) {
  const step = progress.step(`Generating ${name}`);
  const { code, output } = await capture(command, { env });
  if (code !== 0) {
    step.fail();
    console.error(output);
    process.exit(1);
  }
  step.done();
}
