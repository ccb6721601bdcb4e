// `npm run test:long [-- NAME]` runs the test suites that take too long for `npm test`. A failed suite does not stop
// the others, and the last lines give the result of each suite.
import "./node-version.mjs";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { formatElapsed } from "../src/dev/progress.js";
import { passThrough, root } from "./children.mjs";

/** Returns the command that runs these tests on the pinned versions of Consul and Nomad. */
const test = (...paths) => [process.execPath, join(root, "scripts/test.mjs"), "--all", ...paths];

const ELIGIBILITY = "test/long/eligibility.test.ts";
const POOLS = "test/long/eligibility-pools.test.ts";
const INCIDENTS = "test/long/incidents.test.ts";
const BILLS = "test/long/bills.test.ts";
const CAUSES = "test/long/causes.test.ts";
const REACH = "test/long/reach.test.ts";
const DOCTOR = "test/long/doctor.test.ts";
const CONSUL_FAULTS = "test/long/consul-faults.test.ts";
const PAGER = "test/long/pager.test.ts";
const PRICES = "test/long/prices.test.ts";
const JOB = ["test/long/nomad-job.test.ts", "test/long/try-job.test.ts"];
const SCANS = ["test/long/paced-scans.test.ts", "test/long/update-to-scans.test.ts"];
const longTests = readdirSync(join(root, "test/long"))
  .filter((name) => name.endsWith(".test.ts"))
  .map((name) => `test/long/${name}`);

const SUITES = [
  // Other tests use the committed Rego module, so this suite checks that Open Policy Agent still builds the same bytes.
  { name: "rego", command: [process.execPath, join(root, "scripts/wasm-policies.mjs"), "--check", "--rego"] },
  // This suite repeats every cluster test on a Consul with TLS and the ACL policies of nomad/acl/.
  { name: "secured", command: test("--again", "test/integration", "test/e2e"), env: { HYPERCORE_TEST_SECURED: "1" } },
  // `npm run test:all` runs the churn test for only one minute. HYPERCORE_TEST_SEED repeats a run.
  { name: "churn", command: test("test/integration/churn.test.ts"), env: { HYPERCORE_TEST_CHURN_MINUTES: "10" } },
  // This suite tests placement by price beside a placer of release 0.4. It needs root.
  { name: "prices", command: test(PRICES) },
  // `npm run test:all` runs the soak test for only two minutes.
  { name: "soak", command: test("test/integration/soak.test.ts"), env: { HYPERCORE_TEST_SOAK_MINUTES: "60" } },
  // `npm run test:all` places only three waves of workloads.
  { name: "spread", command: test("test/integration/placement-spread.test.ts"), env: { HYPERCORE_TEST_WAVES: "10" } },
  // This suite starts its own Docker engines, systemd and an OpenTelemetry Collector. It needs root, Go, and Debian's
  // docker.io, debootstrap and systemd-container.
  {
    name: "deployed",
    command: test(
      ...longTests.filter(
        (path) =>
          ![
            BILLS,
            CAUSES,
            ELIGIBILITY,
            POOLS,
            INCIDENTS,
            REACH,
            DOCTOR,
            CONSUL_FAULTS,
            PAGER,
            PRICES,
            ...JOB,
            ...SCANS,
          ].includes(path),
      ),
    ),
  },
  // This suite checks the cost of known traffic. It needs root, nftables and the CNI plug-ins.
  { name: "bills", command: test(BILLS) },
  // These suites follow the page of the Nomad job, and need root and micromamba. Both write to packages/.
  { name: "job", command: test(JOB[0]) },
  { name: "local-job", command: test(JOB[1]) },
  // This suite provokes faults that the kernel counts, and a download. It needs root.
  { name: "causes", command: test(CAUSES) },
  // This suite tests scans behind the kernel's rate limits and beside earlier releases. It needs root and nftables.
  { name: "scans", command: test(...SCANS) },
  // This suite tests `hypercore doctor` on agents without sidecars. It needs root, nftables and micromamba.
  { name: "doctor", command: test(DOCTOR) },
  // This suite tests the faults of Consul's own settings. It needs root, nftables and micromamba.
  { name: "consul-faults", command: test(CONSUL_FAULTS) },
  // This suite follows incidents to a webhook, with ACLs and default timings. It needs root and nftables.
  { name: "incidents", command: test(INCIDENTS) },
  // This suite tests refused messages, a dead receiver and writers of two releases. It needs root and nftables.
  { name: "pager", command: test(PAGER) },
  // This suite tests blocked server ports, TCP faults, traces and the report. It needs root, nftables and traceroute.
  { name: "reach", command: test(REACH) },
  // These two suites test --nomad-eligibility with its production delays, so each takes about 20 minutes.
  { name: "eligibility", command: test(ELIGIBILITY) },
  { name: "eligibility-secured", command: test(ELIGIBILITY), env: { HYPERCORE_TEST_SECURED: "1" } },
  { name: "eligibility-pools", command: test(POOLS) },
];

const wanted = process.argv.slice(2);
const unknown = wanted.filter((name) => !SUITES.some((run) => run.name === name));
if (unknown.length > 0) {
  console.error(`There is no suite ${unknown.join(", ")}: ${SUITES.map(({ name }) => name).join(", ")}`);
  process.exit(2);
}
const results = [];
let exitCode = 0;
for (const { name, command, env } of SUITES) {
  if (wanted.length > 0 && !wanted.includes(name)) continue;
  const startedAt = performance.now();
  let counts = "";
  const code = await passThrough(command, {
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
