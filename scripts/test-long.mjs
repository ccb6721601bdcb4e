// `npm run test:long [-- NAME]` runs the test suites that take too long for `npm test`. A failed suite does not stop
// the others, and the last lines give the result of each suite. With --list, it prints the suites' names as JSON.
import "./node-version.mjs";
import { join } from "node:path";
import { formatElapsed } from "../src/dev/progress.js";
import { passThrough, root } from "./children.mjs";
import { LONG_SUITES } from "./long-suites.mjs";

/** Runs tests on the pinned versions of Consul and Nomad. */
const TEST_COMMAND = ["scripts/test.mjs", "--all", "--no-skips"];

const wanted = process.argv.slice(2);
if (wanted.includes("--list")) {
  console.log(JSON.stringify(LONG_SUITES.map(({ name }) => name)));
  process.exit(0);
}
const unknown = wanted.filter((name) => !LONG_SUITES.some((run) => run.name === name));
if (unknown.length > 0) {
  console.error(`There is no suite ${unknown.join(", ")}: ${LONG_SUITES.map(({ name }) => name).join(", ")}`);
  process.exit(2);
}
const results = [];
let exitCode = 0;
for (const { name, tests, command, env } of LONG_SUITES) {
  if (wanted.length > 0 && !wanted.includes(name)) continue;
  const startedAt = performance.now();
  let counts = "";
  const [script, ...args] = command ?? [...TEST_COMMAND, ...tests];
  const code = await passThrough([process.execPath, join(root, script), ...args], {
    env: { ...process.env, ...env },
    onLine: (line) => (counts = /^\d+ passed, .*/.exec(line)?.[0] ?? counts),
  });
  results.push(
    `${code === 0 ? "passed" : "failed"}: ${name}, ${formatElapsed(performance.now() - startedAt)}${counts && ` (${counts})`}`,
  );
  exitCode ||= code;
  if (code === 130 || code === 143) break;
}
for (const line of results) console.log(line);
process.exitCode = exitCode;
