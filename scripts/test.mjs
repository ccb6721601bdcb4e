// The test runner behind `npm test`, `npm run test:all` (--all) and `npm run test:coverage` (--coverage). Other arguments
// are test files, directories, or flags for jest. CONTRIBUTING.md says what each command runs.
//
// The last line is `N passed, N failed, N skipped`. Each guard (a static check of check.mjs) counts as one test, and so
// does a test file that could not run.
//
// In a full run, or with --again, a failed test file that uses real agents is retried once. A machine that stalls for a
// few seconds looks like a fault in the cluster, and only a second failure points to a bug.
//
// --after-npm-test leaves out the main scenarios if `npm test` runs them on the same Consul and Nomad binaries.
import "./node-version.mjs";
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative, resolve } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { createProgress, formatElapsed, inBackground } from "../src/dev/progress.js";
import { check } from "./check.mjs";
import { capture, passThrough, root, tool } from "./children.mjs";
import { prepareCoverage, printCoverage } from "./coverage.mjs";
import { CLUSTER_WORKERS, isLone, isTiming, splitIntoLanes, withWorkers } from "./jest/lanes.mjs";
import { startSampling } from "./jest/sampling.mjs";
import { installNeeds } from "./needs.mjs";
import { setup } from "./setup.mjs";

const [node, jest] = tool("jest/bin/jest.js");
const JEST = [node, "--experimental-vm-modules", "--disable-warning=ExperimentalWarning", jest, "--json"];
/** `npm test` runs only these of the tests on real agents, because all of them together take too long. */
const MAIN_SCENARIOS = ["integration/listing", "integration/reasons", "e2e/cluster-links", "e2e/page"];
const isMainScenario = (file) => MAIN_SCENARIOS.some((name) => file === join(root, "test", `${name}.test.ts`));
/** test/harness/needs.ts wraps skipped tests in a `describe` whose title is this prefix followed by the reason. */
const SKIP_TITLE_PREFIX = "not run: ";
const AFTER_NPM_TEST = "--after-npm-test";
const AGAIN = "--again";
const ALL = "--all";
const COVERAGE = "--coverage";
const ON_AGENTS = {
  directories: ["contract", "integration", "e2e"],
  onAgents: true,
  flags: [`--maxWorkers=${CLUSTER_WORKERS}`, "--testTimeout=180000"],
};
const GROUPS = [
  {
    name: "unit tests",
    directories: ["unit"],
    includes: () => true,
    // A worker keeps the memory of the test files that it has run. Without a limit it grows beyond 1 GB, and then takes
    // so long to exit that jest kills it and warns about a leak.
    flags: ["--maxWorkers=2", "--testTimeout=180000", "--workerIdleMemoryLimit=300MB"],
  },
  { ...ON_AGENTS, name: "tests on agents", includes: (file) => !isTiming(file) && !isLone(file) },
  { ...ON_AGENTS, name: "tests of timing", includes: isTiming },
  { ...ON_AGENTS, name: "tests that run alone", includes: isLone, flags: withWorkers(ON_AGENTS.flags, 1) },
  // The long tests run only if their paths are given, as `npm run test:long` does.
  {
    ...ON_AGENTS,
    name: "long tests",
    directories: ["long"],
    includes: () => true,
    flags: withWorkers(ON_AGENTS.flags, 1),
    onlyNamed: true,
  },
];
/** If jest has not exited this long after writing its results, a test has leaked a handle, and the run fails. */
const JEST_EXIT_TIMEOUT_MS = 20_000;

const counts = { passed: 0, failed: 0, skipped: 0 };
const remarks = [];
/** Maps "file: reason" to the number of tests that were skipped in that file for that reason. */
const skipped = new Map();
const passedOnRetry = [];
const stageTimes = [];
let interrupted = false;

const startedAt = performance.now();
await main(process.argv.slice(2));
for (const [line, tests] of skipped) console.log(`skipped: ${tests} of ${line}`);
for (const remark of remarks) console.log(remark);
if (passedOnRetry.length > 0) console.log(`${passedOnRetry.length} passed at the second try only:`);
for (const test of passedOnRetry) console.log(`  ${test}`);
console.log(
  `Took ${formatElapsed(performance.now() - startedAt)}${stageTimes.length > 0 ? `: ${stageTimes.join(", ")}` : ""}`,
);
console.log(`${counts.passed} passed, ${counts.failed} failed, ${counts.skipped} skipped`);
process.exitCode = interrupted ? 130 : counts.failed > 0 ? 1 : 0;

async function main(args) {
  // An argument that looks like a path counts as one even if it does not exist, so that a typo is reported.
  const named = args.filter((arg) => !arg.startsWith("-") && (/\/|\.ts$/.test(arg) || existsSync(resolve(arg))));
  const flags = args.filter((arg) => !named.includes(arg) && ![AFTER_NPM_TEST, AGAIN, ALL, COVERAGE].includes(arg));
  const coverage = args.includes(COVERAGE);
  const retry = named.length === 0 || args.includes(AGAIN);
  const wanted = named.length > 0 ? named.map((name) => resolve(name)) : [join(root, "test")];
  const isMain = named.length > 0 || args.includes(ALL) ? () => true : isMainScenario;
  const isWanted = (file) => wanted.some((path) => file === path || file.startsWith(`${path}/`));
  const groups = GROUPS.filter(({ onlyNamed }) => !onlyNamed || named.length > 0)
    .filter(({ onAgents }) => !onAgents || !coverage)
    .map((group) => {
      const files = group.directories.flatMap((directory) => testsIn(join(root, "test", directory)));
      return {
        ...group,
        files: files.filter((file) => isWanted(file) && group.includes(file) && (!group.onAgents || isMain(file))),
      };
    })
    .filter(({ files }) => files.length > 0);
  if (groups.length === 0) return fail(`no test in ${wanted.map((path) => relative(root, path)).join(", ")}`);

  if (!(await timed("packages and compiling", () => setup({ tests: true })))) return fail("set-up");
  if (groups.some(({ onAgents }) => onAgents)) {
    await timed("Debian packages", () => installNeeds(createProgress()));
    // This comes first, because `npm test` prefers the pinned versions once they are built.
    const tested = args.includes(AFTER_NPM_TEST) ? await findAgents(false) : undefined;
    if (interrupted) return;
    const agents = await timed("Consul and Nomad", () => findAgents(args.includes(ALL)));
    if (agents === undefined) return fail("set-up of Consul and Nomad");
    if (isDeepStrictEqual(agents, tested)) {
      remarks.push("The main scenarios were not repeated, because `npm test` runs them on the same binaries.");
      for (const group of groups) group.files = group.files.filter((file) => !isMainScenario(file));
    }
  }
  if (coverage) flags.push(...prepareCoverage(wanted));
  const isWholeRun = !coverage && named.length === 0;
  const isPlainRun = isWholeRun && !args.includes(ALL);
  const endSampling = isPlainRun ? startSampling() : undefined;
  const guards = isWholeRun ? runGuards() : undefined;
  let background;
  for (const { name, files, flags: own, onAgents } of groups.filter((group) => group.files.length > 0)) {
    if (interrupted) break;
    console.error(`\n${name}: ${files.length} ${files.length === 1 ? "file" : "files"}`);
    // The main scenarios mostly wait, so the unit tests run beside them.
    if (isPlainRun && !onAgents && flags.length === 0) {
      background = timed(name, () => runJest(files, own, true)).then(count);
      continue;
    }
    if (onAgents) await stopStaleClusters();
    // The user's flags can limit the number of workers, so they go to a single jest.
    const lanes = onAgents && flags.length === 0 ? splitIntoLanes(files, own) : [{ files, flags: [...own, ...flags] }];
    const sharesOutput = lanes.length > 1 || background !== undefined;
    const run = () => Promise.all(lanes.map((lane) => runJest(lane.files, lane.flags, sharesOutput)));
    const results = (await timed(name, run)).flat();
    await background;
    count(onAgents && retry ? await timed("retries", () => retryFailed(results, lanes[0].flags)) : results);
    if (onAgents) for (const directory of await stopStaleClusters()) fail(`a test left a cluster behind: ${directory}`);
  }
  await timed("waiting for the guards", () => guards);
  if (endSampling !== undefined) remarks.push(endSampling());
  if (coverage) printCoverage();
}

async function timed(name, run) {
  const from = performance.now();
  const result = await run();
  noteTime(name, from);
  return result;
}

function noteTime(name, from) {
  const ms = performance.now() - from;
  if (ms >= 1_000) stageTimes.push(`${name} ${formatElapsed(ms)}`);
}

/**
 * Finds or builds Consul and Nomad in advance, so that a build does not count against a test's timeout. HashiCorp's
 * archives are downloaded only if IBRL_AGENTS includes `release`. Resolves with their paths, or with undefined if one
 * is missing.
 */
async function findAgents(pinned) {
  process.env.IBRL_AGENTS ??= "path,cache,conda,go";
  if (pinned) process.env.IBRL_AGENTS_PINNED = "1";
  const { findBinary } = await import(join(root, "build/src/dev/binaries/binaries.js"));
  const progress = createProgress();
  const ending = new AbortController();
  const end = () => ending.abort();
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.once(signal, end);
  try {
    const paths = [];
    for (const name of ["consul", "nomad"]) {
      const from = performance.now();
      const { version, path, source } = await findBinary(name, { env: process.env, progress, signal: ending.signal });
      progress.note(`✓ ${name} ${version} (${path})`);
      if (source === "go") noteTime(`building ${name} ${version} with Go`, from);
      paths.push(path);
    }
    return paths;
  } catch (error) {
    interrupted = ending.signal.aborted;
    console.error(error.message);
    return undefined;
  } finally {
    for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.removeListener(signal, end);
  }
}

async function runGuards() {
  try {
    const { passed, failed } = await check(inBackground(createProgress()), () => interrupted);
    counts.passed += passed.length;
    for (const name of failed) fail(`guard: ${String(name)}`);
  } catch (error) {
    console.error(error.message);
    fail("the guards could not run");
  }
}

function fail(what) {
  counts.failed += 1;
  remarks.push(`failed: ${what}`);
}

function testsIn(directory) {
  if (!existsSync(directory)) return [];
  return readdirSync(directory, { recursive: true })
    .filter((name) => name.endsWith(".test.ts"))
    .map((name) => join(directory, name))
    .filter((file) => statSync(file).isFile())
    .sort();
}

/** Runs the failed files again, one at a time, and returns the last result of each file. */
async function retryFailed(results, flags) {
  const failed = results.filter(({ status }) => status === "failed");
  if (interrupted || failed.length === 0) return results;
  await stopStaleClusters();
  const files = failed.map(({ name }) => join(root, sourceOf(name)));
  const retried = await runJest(files, withWorkers(flags, 1), false);
  const failedAgain = retried.filter(({ status }) => status === "failed").flatMap(failures);
  passedOnRetry.push(...failed.flatMap(failures).filter((test) => !failedAgain.includes(test)));
  return [...results.filter((result) => !failed.includes(result)), ...retried];
}

/** Resolves with jest's result for each file. `sharesOutput` is true if another jest runs at the same time. */
async function runJest(files, flags, sharesOutput) {
  const directory = mkdtempSync(join(tmpdir(), "hypercore-jest-"));
  const resultFile = join(directory, "result.json");
  // With --runTestsByPath, jest would repeat every path in its summary.
  const patterns = files.map((file) => `--testMatch=<rootDir>/${relative(root, file).replace(/\.ts$/, ".js")}`);
  let hung = false;
  let watch;
  const code = await passThrough([...JEST, `--outputFile=${resultFile}`, ...patterns, ...flags], {
    // On a terminal, jest redraws its status over the other jest's lines. It prints no status to a pipe.
    onLine: sharesOutput ? () => {} : undefined,
    onSpawn(child) {
      let writtenAt;
      watch = setInterval(() => {
        writtenAt ??= existsSync(resultFile) ? performance.now() : undefined;
        if (writtenAt === undefined || performance.now() - writtenAt < JEST_EXIT_TIMEOUT_MS) return;
        hung = true;
        child.kill("SIGKILL");
      }, 1_000);
    },
  });
  clearInterval(watch);
  const result = existsSync(resultFile) ? JSON.parse(readFileSync(resultFile, "utf8")) : undefined;
  rmSync(directory, { recursive: true, force: true });
  if (hung) fail("jest did not end: a test left something open (--detectOpenHandles names it)");
  interrupted ||= code === 130 || code === 143;
  if (result === undefined) fail(`jest ended with code ${code} and no result`);
  return result?.testResults ?? [];
}

function sourceOf(built) {
  return relative(join(root, "build"), built).replace(/\.js$/, ".ts");
}

function failures({ name, assertionResults }) {
  const tests = assertionResults.filter(({ status }) => status === "failed");
  return tests.length > 0
    ? tests.map(({ fullName }) => `${sourceOf(name)}: ${fullName}`)
    : [`${sourceOf(name)}: the suite could not run`];
}

function count(results) {
  for (const file of results) {
    for (const test of file.assertionResults) {
      if (test.status === "passed" || test.status === "failed") counts[test.status] += 1;
      if (test.status !== "pending" && test.status !== "todo") continue;
      counts.skipped += 1;
      const why = test.ancestorTitles.find((title) => title.startsWith(SKIP_TITLE_PREFIX));
      const line = `${sourceOf(file.name)}: ${why?.slice(SKIP_TITLE_PREFIX.length) ?? test.fullName}`;
      skipped.set(line, (skipped.get(line) ?? 0) + 1);
    }
    if (file.status !== "failed") continue;
    remarks.push(...failures(file).map((test) => `failed: ${test}`));
    if (!file.assertionResults.some(({ status }) => status === "failed")) counts.failed += 1;
  }
}

/** Stops the clusters that finished test processes left running, and returns their directories. */
async function stopStaleClusters() {
  const script = `
    const { RunFolder } = await import(${JSON.stringify(join(root, "build/src/dev/run-folder.js"))});
    console.log((await RunFolder.cleanStale("hypercore-test")).join("\\n"));`;
  const { code, output } = await capture([process.execPath, "--input-type=module", "-e", script]);
  if (code !== 0) throw new Error(output);
  return output.split("\n").filter(Boolean);
}
