// `npm test` installs and builds what is missing, and runs the unit tests and the main scenarios on real agents.
// Clusters that share a CPU disturb each other, so it runs jest in stages (jest/lanes.mjs) and adds up
// their results. With arguments, it is plain jest, unless one of them is an option below.
import "./node-version.mjs";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { availableParallelism, tmpdir } from "node:os";
import { basename, join } from "node:path";
import { isDeepStrictEqual, parseArgs } from "node:util";
import { createProgress, inBackground } from "../src/dev/progress.js";
import { check } from "./check.mjs";
import { capture, JEST_NODE_FLAGS, passThrough, root, SIGNALS } from "./children.mjs";
import { nameRun, runDirectoriesOf } from "./jest/kept-logs.mjs";
import { isMainScenario, isSlow, isUnit, stagesOnAgents } from "./jest/lanes.mjs";
import { startSampling } from "./jest/sampling.mjs";
import { findAgents } from "./jest/setup-agents.mjs";
import { failuresOf, Summary } from "./jest/summary.mjs";
import { setup } from "./setup.mjs";

const OPTIONS = {
  // Runs all tests, or those of the given paths, on the pinned Consul and Nomad.
  all: { type: "boolean" },
  // Adds the static checks and the slow files that a plain `npm test` leaves out.
  slow: { type: "boolean" },
  // Retries a failed file on agents once, as a run without paths does. A machine that stalls for a few seconds looks
  // like a fault in the cluster.
  again: { type: "boolean" },
  // Leaves out the main scenarios if `npm test -- --slow` runs them on the same binaries.
  "after-npm-test": { type: "boolean" },
  // Fails a focused test, a skip without a reason, a test that lacks an agent or a package of `npm run test:setup`,
  // and every skipped long test.
  "no-skips": { type: "boolean" },
};
const JEST = [process.execPath, ...JEST_NODE_FLAGS, join(root, "node_modules/jest/bin/jest.js")];
const PARALLEL_FLAGS = {
  none: "--runInBand",
  workers: "--maxWorkers=2",
  lanes: `--runner=${join(root, "scripts/jest/lane-runner.mjs")}`,
};
/** If jest has not exited this long after writing its results, a test has leaked a handle, and the run fails. */
const JEST_EXIT_TIMEOUT_MS = 20_000;

const args = process.argv.slice(2);
const isOwnOption = (arg) => arg.startsWith("--") && arg.slice(2) in OPTIONS;
const { values: options } = parseArgs({ args: args.filter(isOwnOption), options: OPTIONS });
const jestArgs = args.filter((arg) => !isOwnOption(arg));
if (jestArgs.some((arg) => arg.startsWith("-")) || (args.length > 0 && !args.some(isOwnOption))) {
  if (options.all) process.env.IBRL_AGENTS_PINNED = "1";
  process.exit((await setup({ onlyPackages: true })) ? await passThrough([...JEST, ...jestArgs]) : 1);
}

nameRun();
const summary = new Summary({ noSkips: options["no-skips"] });
const jestPids = [];
let interrupted = false;
try {
  await runAll(jestArgs);
} catch (error) {
  interrupted ||= error.name === "AbortError";
  summary.fail(error.message);
}
console.log(summary.lines().join("\n"));
process.exitCode = interrupted ? 130 : summary.hasFailed ? 1 : 0;

async function runAll(paths) {
  if (!(await summary.timed("packages and compiling", () => setup({ tests: true })))) throw new Error("set-up");
  const isWholeRun = paths.length === 0;
  const isSample = isWholeRun && !options.all;
  const listed = await listTests(paths);
  const files = isSample && !options.slow ? listed.filter((file) => !isSlow(file)) : listed;
  if (files.length < listed.length)
    summary.notes.push(
      `The static checks and ${listed.length - files.length} slow test files were left out. \`npm test -- --slow\` adds them.`,
    );
  const wanted = files.filter((file) => (isSample ? isMainScenario(file) : !isUnit(file)));
  const onAgents = wanted.length === 0 ? [] : await summary.timed("Consul and Nomad", () => provideAgents(wanted));

  const endSampling = isSample ? startSampling() : undefined;
  const hasChecks = isWholeRun && (options.slow || options.all);
  const checks = hasChecks ? check(inBackground(createProgress()), () => interrupted) : undefined;
  const unitTests = summary.timed("unit tests", () => runJest({ files: files.filter(isUnit), parallel: "workers" }));
  // The main scenarios mostly wait, so only they run beside the unit tests. On a single core they would starve.
  if (!isSample || availableParallelism() === 1) await unitTests;
  for (const stage of stagesOnAgents(onAgents)) {
    if (interrupted) break;
    await stopStaleClusters();
    const results = await summary.timed(stage.name, () => runJest(stage));
    await unitTests;
    summary.add(isWholeRun || options.again ? await summary.timed("retries", () => retryFailed(results)) : results);
    for (const directory of await stopStaleClusters()) summary.fail(`a test left a cluster behind: ${directory}`);
  }
  summary.add(await unitTests);
  summary.checks = await summary.timed("waiting for the static checks", () => checks);
  if (endSampling !== undefined) summary.notes.push(endSampling());
}

async function listTests(paths) {
  const { code, output } = await capture([...JEST, "--listTests", ...paths]);
  if (code !== 0) throw new Error(output);
  const files = output.split("\n").filter((line) => line.endsWith(".test.ts"));
  if (files.length === 0) throw new Error(`no test in ${paths.join(", ")}`);
  return files.sort();
}

/** Gets Consul and Nomad, and returns those of the files that are to run on them. */
async function provideAgents(files) {
  const pathsOf = (agents) => agents.map(({ path }) => path);
  try {
    // This comes first, because `npm test` prefers the pinned versions once they are built.
    const tested = options["after-npm-test"] ? await findAgents() : [];
    if (options.all) process.env.IBRL_AGENTS_PINNED = "1";
    const agents = await findAgents();
    for (const { name, version, path } of agents) console.error(`✓ ${name} ${version} (${path})`);
    if (!isDeepStrictEqual(pathsOf(agents), pathsOf(tested))) return files;
    summary.notes.push("The main scenarios were not repeated, because `npm test` runs them on the same binaries.");
    return files.filter((file) => !isMainScenario(file));
  } catch (error) {
    // Whoever asks for all tests wants those on agents.
    if (error.code !== "binary-missing" || options.all) throw error;
    for (const file of files) summary.skip(file, "needs Consul and Nomad");
    summary.notes.push(error.message);
    return [];
  }
}

/** Runs the failed files again, one at a time, and returns the last result of each file. */
async function retryFailed(results) {
  const failed = results.filter(({ status }) => status === "failed");
  if (interrupted || failed.length === 0) return results;
  await stopStaleClusters();
  const retried = await runJest({ files: failed.map(({ name }) => name), parallel: "none" });
  const failedAgain = retried.flatMap(failuresOf);
  summary.flaky.push(...failed.flatMap(failuresOf).filter((test) => !failedAgain.includes(test)));
  return [...results.filter((result) => !failed.includes(result)), ...retried];
}

/** Resolves with jest's result for each file. */
async function runJest({ files, parallel }) {
  if (files.length === 0) return [];
  const directory = mkdtempSync(join(tmpdir(), "hypercore-jest-"));
  const resultFile = join(directory, "result.json");
  const flags = [
    "--json",
    `--outputFile=${resultFile}`,
    PARALLEL_FLAGS[files.length === 1 ? "none" : parallel],
    // Jest's own summary would repeat every path.
    `--reporters=${join(root, "scripts/jest/reporter.mjs")}`,
  ];
  let hung = false;
  let watch;
  // After a signal, jest can also exit with 1, which looks like an ordinary failure.
  const interrupt = () => (interrupted = true);
  for (const signal of SIGNALS) process.on(signal, interrupt);
  const code = await passThrough([...JEST, ...flags, "--runTestsByPath", ...files], {
    // On a terminal, jest redraws its status over the lines of the other jests. It prints no status to a pipe.
    onLine: () => {},
    onSpawn(child) {
      jestPids.push(child.pid);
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
  for (const signal of SIGNALS) process.off(signal, interrupt);
  const result = existsSync(resultFile) ? JSON.parse(readFileSync(resultFile, "utf8")) : undefined;
  rmSync(directory, { recursive: true, force: true });
  if (hung) summary.fail("jest did not end: a test left something open (--detectOpenHandles names it)");
  interrupted ||= code === 130 || code === 143;
  if (result === undefined) summary.fail(`jest ended with code ${code} and no result`);
  return result?.testResults ?? [];
}

/**
 * Stops the clusters that finished test processes left running. Returns the directories of those that this run left,
 * because a long suite can run beside another.
 */
async function stopStaleClusters() {
  const { RunFolder } = await import(join(root, "build/src/dev/run-folder.js"));
  const own = runDirectoriesOf(jestPids).map((path) => basename(path));
  // Clusters that run the Nomad job have the short prefix, because the path of a task's socket is limited.
  const stale = [...(await RunFolder.cleanStale("hypercore-test")), ...(await RunFolder.cleanStale("ibrl"))];
  return stale.filter((path) => own.includes(basename(path)));
}
