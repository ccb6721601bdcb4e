// `npm run test:long` runs the suites that take too long for `npm test`, in a copy of the last commit, and records their
// results. test/README.md describes its options.
import "./node-version.mjs";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, mkdirSync, openSync, readFileSync, rmSync } from "node:fs";
import { join, relative } from "node:path";
import { parseArgs } from "node:util";
import { root, SIGNALS } from "./children.mjs";
import { checkOutHead } from "./long/checkout.mjs";
import { measurePressure } from "./long/pressure.mjs";
import { RunRecord } from "./long/record.mjs";
import { inOrderOfStart, plannedMinutes, runSuites } from "./long/schedule.mjs";
import { LONG_SUITES } from "./long-suites.mjs";

const OPTIONS = {
  gate: { type: "boolean" },
  rest: { type: "boolean" },
  minutes: { type: "string" },
  fresh: { type: "boolean" },
  "no-repeat": { type: "boolean" },
  status: { type: "boolean" },
  list: { type: "boolean" },
};
/** Runs tests on the pinned versions of Consul and Nomad. */
const TEST_COMMAND = ["scripts/test.mjs", "--all", "--no-skips"];
const RESULTS = join(root, "long-results");
const MINUTE_MS = 60_000;

const { version } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
const record = new RunRecord(join(RESULTS, "record.jsonl"), version);
const children = new Set();
let isInterrupted = false;

try {
  process.exitCode = await main(readArguments());
} catch (error) {
  console.error(error.message);
  process.exitCode = 2;
}

function readArguments() {
  const { values, positionals } = parseArgs({ options: OPTIONS, allowPositionals: true });
  const named = [...new Set(positionals)].map((wanted) => {
    const suite = LONG_SUITES.find(({ name }) => name === wanted);
    if (suite === undefined)
      throw new Error(`There is no suite ${wanted}. The suites are ${namesOf(LONG_SUITES).join(", ")}.`);
    return suite;
  });
  const minutes = Number(values.minutes ?? Infinity);
  if (!(minutes > 0)) throw new Error(`--minutes must be a positive number, and not "${values.minutes}".`);
  const wantsAll = named.length === 0 && !values.gate && !values.rest;
  const tiers = [
    ...(values.gate || wantsAll ? inOrderOfStart(LONG_SUITES.filter(({ gate }) => gate)) : []),
    ...(values.rest || wantsAll ? inOrderOfStart(LONG_SUITES.filter(({ gate }) => !gate)) : []),
  ];
  return { ...values, minutes, named, selected: [...new Set([...named, ...tiers])] };
}

/** Resolves with the exit code. */
async function main(options) {
  const { named, selected } = options;
  if (options.list) {
    console.log(JSON.stringify(namesOf(selected)));
    return 0;
  }
  const isDue = (suite) => options.fresh || named.includes(suite) || !record.hasPassed(suite.name);
  const due = options.status ? [] : selected.filter(isDue);
  const finished = due.length === 0 ? [] : await run(due, options);
  console.log(record.table(namesOf(selected)));
  const leftOut = namesOf(due).filter((name) => !finished.includes(name));
  if (leftOut.length > 0) console.log(`Not run this time: ${leftOut.join(", ")}.`);
  if (isInterrupted) return 130;
  return leftOut.length === 0 && selected.every(({ name }) => record.hasPassed(name)) ? 0 : 1;
}

/** Resolves with the names of the suites that ran to their end. */
async function run(suites, options) {
  const endsAtMs = performance.now() + options.minutes * MINUTE_MS;
  const { directory, commit, lacksEdits } = checkOutHead();
  if (options.fresh) rmSync(record.file, { force: true });
  mkdirSync(RESULTS, { recursive: true });
  console.log(`Testing ${commit.slice(0, 8)}${lacksEdits ? ", without your uncommitted edits" : ""}.`);
  console.log(`The suites need about ${plannedMinutes(suites)} minutes: ${namesOf(suites).join(", ")}.`);
  for (const signal of SIGNALS)
    process.on(signal, () => {
      isInterrupted = true;
      for (const child of children) child.kill(signal);
    });

  // Otherwise both lanes would build the same files at once.
  for (const setUp of [["scripts/setup.mjs", "--tests"], ["scripts/jest/setup-agents.mjs"]]) {
    const hasSucceeded = await runScript(setUp, directory, { IBRL_AGENTS_PINNED: "1" }, "inherit");
    if (isInterrupted) return [];
    if (!hasSucceeded) throw new Error("The set-up failed, so no suite has run.");
  }
  const finished = [];
  await runSuites(suites, {
    repeats: !options["no-repeat"],
    minutesLeft: () => (endsAtMs - performance.now()) / MINUTE_MS,
    async run(suite, isAlone) {
      const result = await runSuite(suite, directory);
      if (isInterrupted) return undefined;
      record.add({ suite: suite.name, commit, isAlone, ...result });
      finished.push(suite.name);
      return result;
    },
  });
  return finished;
}

async function runSuite({ name, tests, command, env }, directory) {
  const logFile = join(RESULTS, `${name}-${new Date().toISOString().slice(0, 19).replaceAll(":", "")}.log`);
  console.log(`Started ${name}. Its output goes to ${relative(process.cwd(), logFile)}.`);
  const [startedAtMs, endMeasurement, log] = [performance.now(), measurePressure(), openSync(logFile, "w")];
  const passed = await runScript(command ?? [...TEST_COMMAND, ...tests], directory, env, log);
  closeSync(log);
  const minutes = (performance.now() - startedAtMs) / MINUTE_MS;
  const outcome = isInterrupted ? "was interrupted" : passed ? "passed" : "failed";
  console.log(`${name} ${outcome} after ${minutes.toFixed(1)} minutes.`);
  return { passed, minutes, pressure: endMeasurement() };
}

/** Resolves with true if the script succeeds. */
async function runScript(args, cwd, env, output) {
  const child = spawn(process.execPath, args, {
    cwd,
    env: { ...process.env, ...env },
    stdio: ["ignore", output, output],
  });
  children.add(child);
  const [code] = await once(child, "close");
  children.delete(child);
  return code === 0;
}

function namesOf(suites) {
  return suites.map(({ name }) => name);
}
