// `npm run test:long [-- NAME]` runs the test suites that take too long for `npm test`. A failed suite does not stop
// the others, and the last lines give the result of each suite. With --list, it prints the suites' names as JSON.
import "./node-version.mjs";
import { join } from "node:path";
import { formatElapsed } from "../src/dev/progress.js";
import { passThrough, root } from "./children.mjs";

/** Returns the command that runs these tests on the pinned versions of Consul and Nomad. */
const test = (...paths) => [process.execPath, join(root, "scripts/test.mjs"), "--all", "--no-skips", ...paths];
const pathOf = (name) => `test/long/${name}.test.ts`;
const long = (...names) => test(...names.map(pathOf));
const SECURED_TESTS = ["test/integration", "test/e2e", ...["churn", "placement-spread", "restarts"].map(pathOf)];

const SUITES = [
  // Other tests use the committed Rego module, so this suite checks that Open Policy Agent still builds the same bytes.
  { name: "rego", command: [process.execPath, join(root, "scripts/wasm-policies.mjs"), "--check", "--rego"] },
  // This suite repeats every cluster test on a Consul with TLS and the ACL policies of nomad/acl/.
  { name: "secured", command: test(...SECURED_TESTS), env: { HYPERCORE_TEST_SECURED: "1" } },
  // `npm test` runs only a sample of the longest simulations and property tests.
  { name: "simulations", command: test("test/unit") },
  { name: "controller-runs", command: long("controller-runs") },
  // These suites take clusters through all states, and through an update from release 0.1. They need root and nftables.
  { name: "states", command: long("lab-states", "lab-blame") },
  { name: "releases", command: long("lab-releases") },
  {
    name: "first-release",
    command: test("test/integration/keys-and-releases.test.ts"),
    env: { HYPERCORE_TEST_FIRST_RELEASE: "1" },
  },
  // This suite restarts agents and leaders in quick succession, and looks for leaks.
  { name: "restarts", command: long("restarts") },
  // This suite compares heap snapshots of a sidecar and a leader. It needs root.
  { name: "leaks", command: long("leaks") },
  // This suite tests placement under random faults. HYPERCORE_TEST_SEED repeats a run.
  { name: "churn", command: long("churn"), env: { HYPERCORE_TEST_CHURN_MINUTES: "10" } },
  // This suite tests failover after a drain, a revert and scaling.
  { name: "failover", command: long("repeated-failover", "nomad-outage") },
  // This suite runs commands on a host without agents. It needs root.
  { name: "laptop", command: long("laptop") },
  // This suite runs the commands of the how-to pages after `hypercore install`. It needs root and micromamba.
  { name: "how-to", command: long("how-to") },
  // This suite stores policies and steers jobs with only an operator's tokens. It needs root and micromamba.
  { name: "workstation", command: long("workstation") },
  // This suite tests placement by price beside a placer of release 0.4. It needs root.
  { name: "prices", command: long("prices") },
  // This suite follows reputations beside a sidecar of release 0.5. It needs root.
  { name: "uptime", command: long("uptime") },
  // This suite takes the ranks of --nomad-policies through leaders of earlier releases and through outages.
  { name: "ranks", command: long("ranks", "rank-handover") },
  // This suite tests that metadata writes spare a failed system job. It needs micromamba.
  { name: "rank-writes", command: long("rank-writes") },
  // This suite lets a job follow Patroni's primary. It needs root, micromamba and Patroni.
  { name: "database", command: long("database") },
  // This suite tests three datacenters with delays and ACLs, and the manual's federation. It needs root.
  { name: "datacenters", command: long("datacenters") },
  // This suite takes 90 minutes, or HYPERCORE_TEST_SOAK_MINUTES. It needs root, nftables and micromamba.
  { name: "soak", command: long("soak") },
  // This suite tests twelve shapes of job files with ranks, and a job that follows them. It needs root.
  { name: "job-shapes", command: long("job-shapes") },
  { name: "following", command: long("following") },
  // This suite runs the cures of `cluster explain`. It needs root, micromamba and the CNI plug-ins.
  { name: "job-constraints", command: long("job-constraints") },
  // This suite measures how groups of three, two and one follow Patroni. It needs root, micromamba and Patroni.
  { name: "switchovers", command: long("switchovers") },
  { name: "close-zones", command: long("close-zones") },
  { name: "database-hosts", command: long("database-hosts") },
  { name: "first-policy", command: long("first-policy") },
  { name: "shape-table", command: long("shape-table") },
  { name: "safe-moves", command: long("safe-moves") },
  // This suite places 200 workloads beside a lossy node.
  { name: "spread", command: long("placement-spread"), env: { HYPERCORE_TEST_WAVES: "10" } },
  // This suite starts its own Docker engines, systemd and an OpenTelemetry Collector. It needs root, Go, and Debian's
  // docker.io, debootstrap and systemd-container.
  { name: "deployed", command: test("test/long/deployed") },
  // This suite passes a name from machine to machine, with ACLs and beside release 0.10. It needs root and nftables.
  { name: "reused-names", command: long("reused-names") },
  // This suite checks two months' bills beside release 0.5. It needs root, nftables and Chromium.
  { name: "monthly-bill", command: long("monthly-bill") },
  // This suite checks the cost of known traffic. It needs root, nftables, Docker, micromamba and the CNI plug-ins.
  { name: "bills", command: long("bills", "cloud-bills", "complete-bills", "dual-stack-bills", "firewalled-bills") },
  // This suite runs controllers beside a placer of release 0.7, on a Consul with ACLs.
  { name: "controller", command: long("controller") },
  // This suite breaks and pauses IBRL itself, with a webhook and Prometheus. It needs root and micromamba.
  { name: "own-failures", command: long("own-failures") },
  { name: "notices", command: long("notices") },
  // This suite follows `hypercore install` and `uninstall`. It needs root, micromamba and Patroni.
  { name: "journey", command: long("journey", "install-again", "install-elsewhere") },
  { name: "replaced-clients", command: long("replaced-clients", "replaced-clients-default") },
  { name: "failed-updates", command: long("failed-updates") },
  { name: "job-file", command: long("job-file", "reboot", "failed-deployment") },
  // These suites follow the page of the Nomad job, and need root and micromamba. Both write to packages/.
  { name: "job", command: long("nomad-job") },
  { name: "local-job", command: long("try-job") },
  { name: "local-zones", command: long("local-zones") },
  // This suite provokes faults that the kernel counts, and a download. It needs root.
  { name: "causes", command: long("causes") },
  // This suite tests scans behind the kernel's rate limits and beside earlier releases. It needs root and nftables.
  { name: "scans", command: long("paced-scans", "update-to-scans") },
  // This suite tests `hypercore doctor` on agents without sidecars. It needs root, nftables and micromamba.
  { name: "doctor", command: long("doctor") },
  // This suite tests the faults of Consul's own settings. It needs root, nftables and micromamba.
  { name: "consul-faults", command: long("consul-faults") },
  { name: "raft-replay", command: long("raft-replay") },
  { name: "setup-faults", command: long("setup-faults") },
  // This suite follows incidents to a webhook, with ACLs and default timings. It needs root and nftables.
  { name: "incidents", command: long("incidents") },
  // This suite tests refused messages, a dead receiver and writers of two releases. It needs root and nftables.
  { name: "pager", command: long("pager") },
  // This suite tests dead Consul servers, a lost quorum and a power cut. It needs root and micromamba.
  { name: "servers", command: long("servers") },
  // This suite tests full disks, a rebuilt node, a dead Nomad client, drains and prunes. It needs root and nftables.
  { name: "outages", command: long("outages") },
  // This suite tests blocked server ports, TCP faults, traces and the report. It needs root, nftables and traceroute.
  { name: "reach", command: long("reach") },
  // These two suites test --nomad-eligibility with its production delays, so each takes about 20 minutes.
  { name: "eligibility", command: long("eligibility") },
  { name: "eligibility-secured", command: long("eligibility"), env: { HYPERCORE_TEST_SECURED: "1" } },
  { name: "eligibility-pools", command: long("eligibility-pools") },
];

const wanted = process.argv.slice(2);
if (wanted.includes("--list")) {
  console.log(JSON.stringify(SUITES.map(({ name }) => name)));
  process.exit(0);
}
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
