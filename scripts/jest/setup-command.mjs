// Jest's global set-up for tests that start `hypercore`, which runs the bundle in dist/.
import { createProgress } from "../../src/dev/progress.js";
import { build } from "../build.mjs";

export default async function setUpCommand() {
  await build(createProgress(), { tests: true });
  // Without this, test/harness/built-cli.ts refuses the bundle, because it could be stale.
  process.env.HYPERCORE_TEST_BUILT = "1";
}
