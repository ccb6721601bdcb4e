// Checks that `import … from "hypercore-ibrl"` finds its code and its types. It packs the package, and runs publint
// and Are The Types Wrong on it.
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { capture, tool } from "./children.mjs";

const directory = mkdtempSync(join(tmpdir(), "hypercore-library-"));
try {
  await capture(["npm", "pack", "--ignore-scripts", "--pack-destination", directory]);
  const packed = readdirSync(directory).map((file) => join(directory, file));
  const tools = [
    ["publint/src/cli.js", "--strict"],
    ["@arethetypeswrong/cli/dist/index.js", "--profile", "esm-only"],
  ];
  for (const command of tools.map((words) => tool(...words, ...packed))) {
    const { code, output } = await capture(command);
    if (code === 0) continue;
    console.error(output);
    process.exitCode = 1;
  }
} finally {
  rmSync(directory, { recursive: true, force: true });
}
