// Keeps the logs of a test file on real agents if it fails. A run directory also has tokens, private keys and mounts,
// so nothing else is copied from it.
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, relative } from "node:path";
import { root, testCache } from "../children.mjs";

const MAX_LOG_BYTES = 1024 * 1024;
const MAX_FAILED_FILES = 10;
/** The depth of `node-1/consul/log`, and one more. Deeper directories belong to containers and unpacked programs. */
const MAX_DEPTH = 3;

const failuresDirectory = () => join(testCache(), "failures");

/** Names this run of the tests. Child processes inherit the name, so a retry shares the first attempt's directory. */
export function nameRun() {
  const minute = new Date().toISOString().slice(0, 16).replace(":", "");
  return (process.env.HYPERCORE_TEST_RUN ??= `${minute}-${process.pid}`);
}

/** The directory exists only if the file has failed in this run. It has a subdirectory for each attempt. */
export function keptLogsOf(testPath) {
  const name = relative(join(root, "test"), testPath).replace(".test.ts", "").replaceAll("/", "-");
  return join(failuresDirectory(), `${nameRun()}-${name}`);
}

/** Holds the logs in memory, because a lab can end before jest knows of the failure. */
export class KeptLogs {
  #tails = new Map();
  #attempt;

  constructor(testPath) {
    this.testPath = testPath;
  }

  /** Reads the logs of one run directory, or of all that belong to this process and its descendants. */
  async read(runDirectory) {
    for (const directory of runDirectory === undefined ? await ownRunDirectories() : [runDirectory])
      for (const file of logsUnder(directory, MAX_DEPTH)) {
        const tail = ifReadable(() => tailOf(file));
        if (tail?.length > 0) this.#tails.set(relative(dirname(directory), file), tail);
      }
  }

  /** Returns the directory, or undefined if no logs were written. */
  write() {
    if (this.#tails.size === 0) return undefined;
    const directory = keptLogsOf(this.testPath);
    this.#attempt ??= `attempt-${list(directory).directories.length + 1}`;
    try {
      for (const [name, tail] of this.#tails) {
        const file = join(directory, this.#attempt, name);
        fs.mkdirSync(dirname(file), { recursive: true, mode: 0o700 });
        fs.writeFileSync(file, tail, { mode: 0o600 });
      }
      fs.utimesSync(directory, new Date(), new Date());
      removeOldFailures();
      return directory;
    } catch (error) {
      console.error(`Cannot keep the logs: ${error.message}`);
      return undefined;
    }
  }
}

async function ownRunDirectories() {
  const { descendantsOf } = await import(join(root, "build/src/dev/agents/process-identity.js"));
  return runDirectoriesOf([process.pid, ...(ifReadable(() => descendantsOf([process.pid])) ?? [])]);
}

/** Returns the run directories that these processes, or their workers, have created. */
export function runDirectoriesOf(pids) {
  return list(tmpdir()).directories.filter((path) => {
    const run = ifReadable(() => JSON.parse(fs.readFileSync(join(path, "run.json"), "utf8")));
    return pids.includes(run?.owner?.pid) || pids.includes(run?.worksFor?.pid);
  });
}

function logsUnder(directory, depth) {
  // The other directories of an allocation are its tasks' chroots.
  if (directory.endsWith("/data"))
    return list(join(directory, "alloc")).directories.flatMap((path) => list(join(path, "alloc/logs")).files);
  const { files, directories } = list(directory);
  const deeper = depth === 0 ? [] : directories.flatMap((path) => logsUnder(path, depth - 1));
  return [...files.filter((path) => /[/.]log$/.test(path)), ...deeper];
}

function tailOf(file) {
  const descriptor = fs.openSync(file);
  try {
    const { size } = fs.fstatSync(descriptor);
    const tail = Buffer.alloc(Math.min(size, MAX_LOG_BYTES));
    return tail.subarray(0, fs.readSync(descriptor, tail, { position: size - tail.length }));
  } finally {
    fs.closeSync(descriptor);
  }
}

function removeOldFailures() {
  const writtenAtMs = (path) => ifReadable(() => fs.statSync(path).mtimeMs) ?? 0;
  const newestFirst = list(failuresDirectory()).directories.sort((a, b) => writtenAtMs(b) - writtenAtMs(a));
  for (const path of newestFirst.slice(MAX_FAILED_FILES))
    fs.rmSync(path, { recursive: true, force: true, maxRetries: 3 });
}

/** Leaves out links and pipes. */
function list(directory) {
  const entries = ifReadable(() => fs.readdirSync(directory, { withFileTypes: true })) ?? [];
  const pathsOf = (isWanted) => entries.filter(isWanted).map(({ name }) => join(directory, name));
  return { files: pathsOf((entry) => entry.isFile()), directories: pathsOf((entry) => entry.isDirectory()) };
}

/** The agents, and other runs of the tests, can delete a file at any time. */
function ifReadable(read) {
  try {
    return read();
  } catch {
    return undefined;
  }
}
