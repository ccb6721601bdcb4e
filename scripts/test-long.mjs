// `npm run test:long [-- NAME]`: what takes too long for `npm test`. Each run is a command of its own; all are run, and
// the last lines say how each ended.
import "./node-version.mjs";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { formatElapsed } from "../src/dev/progress.js";
import { passThrough, root } from "./children.mjs";

/** On the pinned Consul and Nomad. */
const test = (...paths) => [process.execPath, join(root, "scripts/test.mjs"), "--all", ...paths];

const ELIGIBILITY = "test/long/eligibility.test.ts";
const longTests = readdirSync(join(root, "test/long"))
  .filter((name) => name.endsWith(".test.ts"))
  .map((name) => `test/long/${name}`);

const RUNS = [
  // The policy module that the tests take as it was committed, built again with Open Policy Agent from the Go module
  // proxy.
  { name: "rego", command: [process.execPath, join(root, "scripts/wasm-policies.mjs"), "--check", "--rego"] },
  // Every test that starts a cluster, on a Consul with ACLs, TLS and the policies of nomad/acl/.
  { name: "secured", command: test("--again", "test/integration", "test/e2e"), env: { HYPERCORE_TEST_SECURED: "1" } },
  // What npm run test:all does for a minute (HYPERCORE_TEST_SEED repeats a run).
  { name: "churn", command: test("test/integration/churn.test.ts"), env: { HYPERCORE_TEST_CHURN_MINUTES: "10" } },
  // What npm run test:all does for two minutes.
  { name: "soak", command: test("test/integration/soak.test.ts"), env: { HYPERCORE_TEST_SOAK_MINUTES: "60" } },
  // nomad/Dockerfile and the docker driver with Docker engines of its own, nomad/hypercore-ibrl.service under systemd:
  // root, and docker.io, debootstrap and systemd-container of Debian. An OpenTelemetry Collector, which Go builds.
  { name: "deployed", command: test(...longTests.filter((path) => path !== ELIGIBILITY)) },
  // --nomad-eligibility with its real two and five minutes: about 20 minutes without ACLs, and as long with them.
  { name: "eligibility", command: test(ELIGIBILITY) },
  { name: "eligibility-secured", command: test(ELIGIBILITY), env: { HYPERCORE_TEST_SECURED: "1" } },
];

const wanted = process.argv.slice(2);
const unknown = wanted.filter((name) => !RUNS.some((run) => run.name === name));
if (unknown.length > 0) {
  console.error(`There is no run ${unknown.join(", ")}: ${RUNS.map(({ name }) => name).join(", ")}`);
  process.exit(2);
}
const ended = [];
let exitCode = 0;
for (const { name, command, env } of RUNS) {
  if (wanted.length > 0 && !wanted.includes(name)) continue;
  const startedAt = performance.now();
  let counts = "";
  const code = await passThrough(command, {
    env: { ...process.env, ...env },
    onLine: (line) => (counts = /^\d+ passed, .*/.exec(line)?.[0] ?? counts),
  });
  ended.push(
    `${code === 0 ? "passed" : "failed"}: ${name}, ${formatElapsed(performance.now() - startedAt)}${counts && ` (${counts})`}`,
  );
  exitCode ||= code;
  if (code === 130 || code === 143) break;
}
for (const line of ended) console.log(line);
process.exitCode = exitCode;
