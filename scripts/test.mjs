// `npm test [-- FILES AND JEST FLAGS]`: set-up, the guards, the unit tests, and on real agents the main paths. With
// files or folders, those alone and no guards. `npm run test:all`: every test, on the pinned Consul and Nomad. The last
// line is `N passed, N failed, N skipped`; a guard, and a suite that could not run, count as one each. Without files,
// or with --again, a file on real agents that fails is run once more, alone, and named: a machine that stood still for
// seconds looks like a fault of the cluster, and the second failure is a fault of ours.
import "./node-version.mjs";
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative, resolve } from "node:path";
import { createProgress, formatElapsed } from "../src/dev/progress.js";
import { check } from "./check.mjs";
import { capture, passThrough, root, tool } from "./children.mjs";
import { prepareCoverage, printCoverage } from "./coverage.mjs";
import { installNeeds } from "./needs.mjs";
import { setup } from "./setup.mjs";

const [node, jest] = tool("jest/bin/jest.js");
const JEST = [node, "--experimental-vm-modules", "--disable-warning=ExperimentalWarning", jest, "--json"];
/**
 * What most people do with it: `npm test` has these of the tests on real agents, and only `npm run test:all` has the
 * others.
 */
const MAIN_PATHS = ["integration/listing", "integration/reasons", "e2e/cluster-links", "e2e/page"];
/**
 * What these say of packets, of processes or of equal nodes holds only while no other cluster takes the processor: one
 * at a time, and nothing beside them. All other files on real agents mostly wait, each with ports, folders and
 * processes of its own.
 */
const ALONE = [
  "integration/distribution",
  "integration/limited-link",
  "integration/measured-bandwidth",
  "integration/measuring",
  "integration/partition-of-workloads",
  "integration/placement-spread",
  "integration/probe-relay",
  "integration/prober",
  "integration/stamp-peer",
  "integration/local-cluster",
  "e2e/probe-command",
  "e2e/probe-in-cluster",
];
const isOneOf = (names) => (file) => names.some((name) => file === join(root, "test", `${name}.test.ts`));
const isAlone = isOneOf(ALONE);
/** How test/harness/needs.ts begins the title above tests that it skips: the reason follows. */
const SKIPPED = "not run: ";
const AGAIN = "--again";
const ALL = "--all";
const COVERAGE = "--coverage";
const ON_AGENTS = { folders: ["contract", "integration", "e2e"], onAgents: true };
const GROUPS = [
  { name: "unit tests", folders: ["unit"], takes: () => true, flags: ["--maxWorkers=2", "--testTimeout=180000"] },
  {
    ...ON_AGENTS,
    name: "tests on agents",
    takes: (file) => !isAlone(file),
    // These mostly wait, so two cores carry four of them.
    flags: ["--maxWorkers=4", "--testTimeout=180000"],
  },
  { ...ON_AGENTS, name: "those that run alone", takes: isAlone, flags: ["--runInBand", "--testTimeout=180000"] },
  // Runs of `npm run test:long`: a run of everything has none of them.
  { ...ON_AGENTS, name: "long tests", folders: ["long"], takes: () => true, flags: ["--runInBand"], onlyNamed: true },
];
/** jest has written its results and does not end: something keeps it alive, which is a fault of a test. */
const END_WITHIN_MS = 20_000;

const counts = { passed: 0, failed: 0, skipped: 0 };
const remarks = [];
/** How many by file and reason. */
const skipped = new Map();
const passedAtSecondTry = [];
const took = [];
let interrupted = false;

const startedAt = performance.now();
await main(process.argv.slice(2));
for (const [line, tests] of skipped) console.log(`skipped: ${tests} of ${line}`);
for (const remark of remarks) console.log(remark);
if (passedAtSecondTry.length > 0) console.log(`${passedAtSecondTry.length} passed at the second try only:`);
for (const test of passedAtSecondTry) console.log(`  ${test}`);
console.log(`Took ${formatElapsed(performance.now() - startedAt)}${took.length > 0 ? `: ${took.join(", ")}` : ""}`);
console.log(`${counts.passed} passed, ${counts.failed} failed, ${counts.skipped} skipped`);
process.exitCode = interrupted ? 130 : counts.failed > 0 ? 1 : 0;

async function main(args) {
  // A file that is not there must not become a flag of jest, which would then run everything.
  const named = args.filter((arg) => !arg.startsWith("-") && (/\/|\.ts$/.test(arg) || existsSync(resolve(arg))));
  const flags = args.filter((arg) => !named.includes(arg) && ![AGAIN, ALL, COVERAGE].includes(arg));
  const coverage = args.includes(COVERAGE);
  const again = named.length === 0 || args.includes(AGAIN);
  const wanted = named.length > 0 ? named.map((name) => resolve(name)) : [join(root, "test")];
  const isMain = named.length > 0 || args.includes(ALL) ? () => true : isOneOf(MAIN_PATHS);
  const isWanted = (file) => wanted.some((path) => file === path || file.startsWith(`${path}/`));
  const groups = GROUPS.filter(({ onlyNamed }) => !onlyNamed || named.length > 0)
    .filter(({ onAgents }) => !onAgents || !coverage)
    .map((group) => {
      const files = group.folders.flatMap((folder) => testsIn(join(root, "test", folder)));
      return {
        ...group,
        files: files.filter((file) => isWanted(file) && group.takes(file) && (!group.onAgents || isMain(file))),
      };
    })
    .filter(({ files }) => files.length > 0);
  if (groups.length === 0) return fail(`no test in ${wanted.map((path) => relative(root, path)).join(", ")}`);

  if (!(await timed("packages and compiling", () => setup({ tests: true })))) return fail("set-up");
  if (groups.some(({ onAgents }) => onAgents)) {
    await timed("Debian packages", () => installNeeds(createProgress()));
    if (!(await timed("Consul and Nomad", () => findAgents(args.includes(ALL)))))
      return fail("set-up of Consul and Nomad");
  }
  if (coverage) flags.push(...prepareCoverage(wanted));
  else if (named.length === 0) await timed("guards", runGuards);
  for (const { name, files, flags: own, onAgents } of groups) {
    if (interrupted) return;
    console.error(`\n${name}: ${files.length} ${files.length === 1 ? "file" : "files"}`);
    if (onAgents) await endStaleClusters();
    await timed(name, () => runJest(files, [...own, ...flags], onAgents && again));
    if (onAgents) for (const folder of await endStaleClusters()) fail(`a test left a cluster behind: ${folder}`);
  }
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
  if (ms >= 1_000) took.push(`${name} ${formatElapsed(ms)}`);
}

/** Before a test needs them. No test downloads HashiCorp's archives, unless somebody asks for that. */
async function findAgents(pinned) {
  process.env.IBRL_AGENTS ??= "path,cache,conda,go";
  if (pinned) process.env.IBRL_AGENTS_PINNED = "1";
  const { findBinary } = await import(join(root, "build/src/dev/binaries/binaries.js"));
  const progress = createProgress();
  const ending = new AbortController();
  const end = () => ending.abort();
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.once(signal, end);
  try {
    for (const name of ["consul", "nomad"]) {
      const from = performance.now();
      const { version, path, source } = await findBinary(name, { env: process.env, progress, signal: ending.signal });
      progress.note(`✓ ${name} ${version} (${path})`);
      if (source === "go") noteTime(`building ${name} ${version} with Go`, from);
    }
    return true;
  } catch (error) {
    interrupted = ending.signal.aborted;
    console.error(error.message);
    return false;
  } finally {
    for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.removeListener(signal, end);
  }
}

async function runGuards() {
  try {
    const { passed, failed } = await check(createProgress());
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

function testsIn(folder) {
  if (!existsSync(folder)) return [];
  return readdirSync(folder, { recursive: true })
    .filter((name) => name.endsWith(".test.ts"))
    .map((name) => join(folder, name))
    .filter((file) => statSync(file).isFile())
    .sort();
}

/** Resolves with the tests that failed. */
async function runJest(files, flags, again) {
  const folder = mkdtempSync(join(tmpdir(), "hypercore-jest-"));
  const resultFile = join(folder, "result.json");
  const built = files.map((file) => join(root, "build", relative(root, file).replace(/\.ts$/, ".js")));
  // With --runTestsByPath, jest would repeat every path in its summary.
  const patterns = built.map((file) => `--testMatch=<rootDir>/${relative(join(root, "build"), file)}`);
  let hung = false;
  let watch;
  const code = await passThrough([...JEST, `--outputFile=${resultFile}`, ...patterns, ...flags], {
    onSpawn(child) {
      let writtenAt;
      watch = setInterval(() => {
        writtenAt ??= existsSync(resultFile) ? performance.now() : undefined;
        if (writtenAt === undefined || performance.now() - writtenAt < END_WITHIN_MS) return;
        hung = true;
        child.kill("SIGKILL");
      }, 1_000);
    },
  });
  clearInterval(watch);
  const result = existsSync(resultFile) ? JSON.parse(readFileSync(resultFile, "utf8")) : undefined;
  rmSync(folder, { recursive: true, force: true });
  if (hung) fail("jest did not end: a test left something open (--detectOpenHandles names it)");
  interrupted ||= code === 130 || code === 143;
  if (result === undefined) {
    fail(`jest ended with code ${code} and no result`);
    return [];
  }
  const failed = result.testResults.filter(({ status }) => status === "failed");
  const failedTests = failed.flatMap(failures);
  if (!again || interrupted || failed.length === 0) {
    count(result);
    return failedTests;
  }
  for (const file of failed) {
    result.numPassedTests -= file.assertionResults.filter(({ status }) => status === "passed").length;
    result.numFailedTests -= file.assertionResults.filter(({ status }) => status === "failed").length;
  }
  count({ ...result, testResults: result.testResults.filter(({ status }) => status !== "failed") });
  await endStaleClusters();
  const filesAgain = files.filter((_, at) => failed.some(({ name }) => name === built[at]));
  const failedAgain = await runJest(
    filesAgain,
    flags.map((flag) => (flag.startsWith("--maxWorkers") ? "--runInBand" : flag)),
    false,
  );
  passedAtSecondTry.push(...failedTests.filter((test) => !failedAgain.includes(test)));
  return failedAgain;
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

function count(result) {
  counts.passed += result.numPassedTests;
  counts.failed += result.numFailedTests;
  for (const file of result.testResults) {
    for (const test of file.assertionResults) {
      if (test.status !== "pending" && test.status !== "todo") continue;
      counts.skipped += 1;
      const why = test.ancestorTitles.find((title) => title.startsWith(SKIPPED));
      const line = `${sourceOf(file.name)}: ${why?.slice(SKIPPED.length) ?? test.fullName}`;
      skipped.set(line, (skipped.get(line) ?? 0) + 1);
    }
    if (file.status !== "failed") continue;
    remarks.push(...failures(file).map((test) => `failed: ${test}`));
    if (!file.assertionResults.some(({ status }) => status === "failed")) counts.failed += 1;
  }
}

/** Clusters of test runs that are over, by the same code that cleans up before each start. Returns their folders. */
async function endStaleClusters() {
  const script = `
    const { RunFolder } = await import(${JSON.stringify(join(root, "build/src/dev/run-folder.js"))});
    console.log((await RunFolder.cleanStale("hypercore-test")).join("\\n"));`;
  const { code, output } = await capture([process.execPath, "--input-type=module", "-e", script]);
  if (code !== 0) throw new Error(output);
  return output.split("\n").filter(Boolean);
}
