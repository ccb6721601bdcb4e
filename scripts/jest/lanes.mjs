// Decides which test files on real agents run side by side, and in which order. A lane runs one file after the other.
// Listed files start in the order of their list, and before all others, so that no long file runs alone at the end.
import { join } from "node:path";
import { root } from "../children.mjs";

/** `npm test` runs only these of the tests on real agents, because all of them together take too long. */
const MAIN_SCENARIOS = ["integration/listing", "integration/reasons", "e2e/cluster-links", "e2e/page"].map(pathOf);
/**
 * A plain `npm test` leaves out these files, which would double its time. CI runs them. The tests of the code that stops
 * allocations do not belong here, however slow they are.
 */
const SLOW_TESTS = [
  "e2e/page",
  "integration/reasons",
  "unit/beacon/diagnosis/detect/fault-log",
  "unit/beacon/diagnosis/gray-faults",
  "unit/beacon/diagnosis/stories",
  "unit/beacon/fuzzing",
  "unit/base/json/read-json",
  "unit/beacon/proofs/proof-file",
  "unit/beacon/proofs/proof-merge",
  "unit/beacon/quality/reputation-bound",
  "unit/features/bandwidth/bandwidth-tests",
  "unit/features/incidents/observer",
  "unit/features/incidents/stories",
  "unit/features/incidents/writer",
  "unit/features/run-records/odd-allocations",
  "unit/features/steering/ranks/rank-keeper",
  "unit/runtime/settings/setting-values",
  "unit/scripts/failed-run",
  "unit/scripts/manifest",
  "unit/sidecar/probe/on-demand-probes",
  "unit/sidecar/probe/peers/choose-peers",
  "unit/sidecar/probe/probing",
  "unit/sidecar/probe/scan/firewalls",
  "unit/sidecar/probe/scan/on-demand-scan",
  "unit/sidecar/probe/scan/scanner",
  "unit/sidecar/probe/stamp/reflector-flood",
  "unit/sidecar/publish/cluster-cost",
  "unit/sidecar/view/own-diagnosis",
].map(pathOf);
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
  "integration/verdict",
  "integration/node-metadata",
  "integration/secured-consul",
  "integration/fault-servers",
  "integration/contradictions",
  "integration/stolen-token",
  "integration/lab-ipv6",
  "integration/lab-left-out",
  "integration/lab-suspended",
  "integration/gone-servers",
  "integration/fault-partition",
  "integration/rotation",
  "integration/prometheus",
  "integration/pins",
  "integration/fault-agent",
  "integration/lab-without-events",
  "e2e/readme-sentences",
  "integration/shared-probe-key",
].map(pathOf);
/** The other test files that take more than a minute. */
const LONG_BUSY_TESTS = [
  "integration/usage",
  "integration/deployment",
  "integration/shape-table",
  "integration/journey",
  "e2e/page-states",
  "integration/lab-placement",
  "integration/spawn",
  "e2e/plugin-host",
  "e2e/dev",
  "e2e/kept-policies",
  "e2e/tour-failover",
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
  "integration/measuring",
  "e2e/probe-in-cluster",
  "integration/local-cluster",
  "e2e/probe-command",
  "integration/prober",
  "integration/stamp-peer",
  "integration/probe-relay",
].map(pathOf);

/**
 * Each lane takes its next file from the first of its kinds that has one left. Two busy clusters leave enough CPU time
 * for two that wait. Three nearly fill two cores. With a fifth cluster, the tests starve on a slow machine.
 */
export const LANES = [["busy", "waiting"], ["busy", "waiting"], ["waiting", "busy"], ["waiting"]];

export function kindOf(file) {
  return WAITING_TESTS.includes(file) ? "waiting" : "busy";
}

export const isMainScenario = (file) => MAIN_SCENARIOS.includes(file);
export const isSlow = (file) => SLOW_TESTS.includes(file);
export const isUnit = (file) => file.startsWith(join(root, "test/unit/"));
const isTiming = (file) => TIMING_TESTS.includes(file);
const isLong = (file) => file.startsWith(join(root, "test/long/"));

/** Returns the stages, which run one after the other. */
export function stagesOnAgents(files) {
  return [
    { name: "tests on agents", files: files.filter((file) => !isTiming(file) && !isLong(file)), parallel: "lanes" },
    { name: "tests of timing", files: files.filter(isTiming), parallel: "lanes" },
    { name: "long tests", files: files.filter(isLong), parallel: "none" },
  ].filter((stage) => stage.files.length > 0);
}

/** Orders two files as the lists above do. In a clean clone, jest would order them by their size. */
export function compareFiles(a, b) {
  const listed = [...WAITING_TESTS, ...LONG_BUSY_TESTS, ...TIMING_TESTS];
  const placeOf = (file) => (listed.includes(file) ? listed.indexOf(file) : listed.length);
  return placeOf(a) - placeOf(b) || a.localeCompare(b);
}

function pathOf(name) {
  return join(root, "test", `${name}.test.ts`);
}
