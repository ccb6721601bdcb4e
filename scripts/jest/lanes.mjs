// Decides which test files on real agents run side by side, and in which order. A lane is one jest with its own workers.
// Its listed files start in the order of the list, and before all others, so that no long file runs alone at the end.
import { join } from "node:path";
import { root } from "../children.mjs";

/** `npm test` runs only these of the tests on real agents, because all of them together take too long. */
const MAIN_SCENARIOS = ["integration/listing", "integration/reasons", "e2e/cluster-links", "e2e/page"].map(pathOf);
/**
 * These test files mostly wait for the intervals of sidecars and agents, and need about half the CPU time per second
 * that the others do. Large clusters alternate with small ones.
 */
const WAITING_TESTS = [
  "integration/mended",
  "e2e/manual",
  "integration/lab-names",
  "integration/forged-records",
  "integration/lab-addresses",
  "integration/lab-changes",
  "integration/failover",
  "integration/verdict",
  "integration/node-metadata",
  "integration/secured-consul",
  "integration/beacon-network",
  "integration/fault-servers",
  "integration/contradictions",
  "integration/stolen-token",
  "integration/lab-ipv6",
  "integration/lab-left-out",
  "integration/lab-suspended",
  "integration/fault-partition",
  "integration/gone-servers",
  "integration/rotation",
  "integration/lab-without-events",
  "integration/prometheus",
  "integration/pins",
  "integration/fault-agent",
  "integration/shared-probe-key",
].map(pathOf);
/** These are the other test files that take more than a minute. */
const LONG_BUSY_TESTS = [
  "integration/workloads",
  "integration/usage",
  "integration/deployment",
  "integration/journey",
  "e2e/page-states",
  "integration/lab-placement",
  "e2e/plugin-host",
  "e2e/dev",
  "e2e/kept-policies",
  "e2e/package",
  "integration/reputation",
  "e2e/cluster-commands",
  "integration/keys-and-releases",
  "integration/lab-gray-faults",
  "e2e/page",
  "integration/reasons",
  "integration/listing",
].map(pathOf);
/**
 * These test files run after the others. They need little CPU time, but their assertions about timing and packet loss
 * fail if larger clusters compete for it.
 */
const TIMING_TESTS = [
  "integration/partition-of-workloads",
  "integration/measured-bandwidth",
  "integration/measuring",
  "e2e/probe-in-cluster",
  "integration/local-cluster",
  "e2e/probe-command",
  "integration/prober",
  "integration/stamp-peer",
  "integration/probe-relay",
  "integration/limited-link",
].map(pathOf);
/**
 * These tests start dozens of workloads at once. That stalls the sidecars of any other cluster, and another cluster's
 * load makes the placements uneven.
 */
const LONE_TESTS = ["integration/distribution"].map(pathOf);

/** Three busy clusters nearly fill two cores. A fourth stalls the others until their tests fail. */
const CLUSTER_WORKERS = 3;
/**
 * Two busy clusters leave enough CPU time for two that wait. A cluster at rest takes up to a third of a core, and the
 * tests' commands get what remains. With a fifth cluster, they starve on a slow machine.
 */
const BUSY_WORKERS = 2;
const WAITING_WORKERS = 2;

export const isMainScenario = (file) => MAIN_SCENARIOS.includes(file);
export const isUnit = (file) => file.startsWith(join(root, "test/unit/"));
const isTiming = (file) => TIMING_TESTS.includes(file);
const isLone = (file) => LONE_TESTS.includes(file) || file.startsWith(join(root, "test/long/"));

/** Returns the stages, which run one after the other. The lanes of a stage run side by side. */
export function stagesOnAgents(files) {
  return [
    { name: "tests on agents", lanes: splitIntoLanes(files.filter((file) => !isTiming(file) && !isLone(file))) },
    { name: "tests of timing", lanes: [{ files: files.filter(isTiming), workers: CLUSTER_WORKERS }] },
    { name: "tests that run alone", lanes: [{ files: files.filter(isLone), workers: 1 }] },
  ].filter(({ lanes }) => lanes[0].files.length > 0);
}

/** The waiting tests get their own lane if both kinds can fill their workers. */
function splitIntoLanes(files) {
  const waiting = files.filter((file) => WAITING_TESTS.includes(file));
  const busy = files.filter((file) => !WAITING_TESTS.includes(file));
  if (waiting.length < WAITING_WORKERS || busy.length < BUSY_WORKERS) return [{ files, workers: CLUSTER_WORKERS }];
  return [
    { files: busy, workers: BUSY_WORKERS },
    { files: waiting, workers: WAITING_WORKERS },
  ];
}

/** Starts the files in the order of the lists above. In a clean clone, jest would order them by their size. */
export default class ListedOrder {
  sort(tests) {
    const listed = [...WAITING_TESTS, ...LONG_BUSY_TESTS, ...TIMING_TESTS];
    const placeOf = ({ path }) => (listed.includes(path) ? listed.indexOf(path) : listed.length);
    return tests.toSorted((a, b) => placeOf(a) - placeOf(b) || a.path.localeCompare(b.path));
  }

  /** Jest requires this method, but the order does not depend on earlier runs. */
  cacheResults() {}
}

function pathOf(name) {
  return join(root, "test", `${name}.test.ts`);
}
