/**
 * Manages the temporary directory and the processes of one local cluster. Each process is recorded in run.json at once,
 * so that the next run can clean up if this one is killed with SIGKILL. The processes also carry the directory's path
 * in their environment, which identifies their descendants, such as Nomad's tasks.
 */
import {
  lstatSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { removeNomadLeftovers, taskPids } from "./agents/nomad-leftovers.js";
import {
  identifyProcess,
  isStillRunning,
  pidsWithVariable,
  type ProcessIdentity,
  signalIfAlive,
  descendantsOf,
  processIdentity,
} from "./agents/process-identity.js";
import * as json from "../base/json/json-fields.js";

export const DEV_FOLDER_PREFIX = "hypercore-dev";
const RUN_RECORD_FILE = "run.json";
const RUN_MARKER_VARIABLE = "HYPERCORE_RUN_FOLDER";
const KILL_TIMEOUT_MS = 5_000;

type RunRecord = ReturnType<typeof runRecord.read>;
const runRecord = json.object({
  owner: processIdentity,
  /**
   * If the owner is a worker process of a test runner, this is the runner. The directory counts as stale once the
   * runner has ended.
   */
  worksFor: json.optional(processIdentity),
  children: json.validItems(processIdentity),
});

export class RunFolder {
  readonly #record: RunRecord;
  readonly #exitListener = (): void => this.#killAndDeleteSync();

  private constructor(
    readonly path: string,
    record: RunRecord,
  ) {
    this.#record = record;
  }

  /**
   * Creates a directory `PREFIX-XXXXXX` that only this user can read. It is removed when this process exits, unless
   * SIGKILL ends it.
   */
  static create(prefix: string, parent: string = tmpdir()): RunFolder {
    const path = mkdtempSync(join(realpathSync(parent), `${prefix}-`));
    const owner = identifyProcess(process.pid);
    if (owner === null) throw new Error("Cannot identify this process: neither /proc nor ps works");
    const worksFor = process.send === undefined ? null : identifyProcess(process.ppid);
    const folder = new RunFolder(path, { owner, ...(worksFor && { worksFor }), children: [] });
    folder.#writeRunRecord();
    process.once("exit", folder.#exitListener);
    return folder;
  }

  /** Kills the processes of runs whose owner has ended, and removes their directories. Returns the directories. */
  static async cleanStale(prefix: string, parent: string = tmpdir()): Promise<string[]> {
    const stale = recordedRuns(prefix, parent).filter(([, record]) => !hasLiveOwner(record));
    for (const [path, record] of stale) {
      const folder = new RunFolder(path, { ...record, children: [record.owner, ...record.children] });
      await folder.endProcesses();
      folder.#deleteDirectory();
    }
    return stale.map(([path]) => path);
  }

  /** Returns this user's runs whose owner is still running. The caller must not remove them. */
  static running(prefix: string, parent: string = tmpdir()): RunFolder[] {
    return recordedRuns(prefix, parent).flatMap(([path, record]) =>
      hasLiveOwner(record) ? [new RunFolder(path, record)] : [],
    );
  }

  /** Returns the absolute paths of the run's subdirectories, of which each node has one. */
  nodeDirectories(): string[] {
    return readdirSync(this.path, { withFileTypes: true }).flatMap((entry) =>
      entry.isDirectory() ? join(this.path, entry.name) : [],
    );
  }

  /** Returns the PIDs of the running recorded processes whose command line names a path below `path`. */
  recordedPidsUnder(path: string): number[] {
    return runningPids(this.#record.children.filter(({ pid }) => identifyProcess(pid)?.command.includes(`${path}/`)));
  }

  /** The variable that marks a process as part of this run. Every process of the run must have it. */
  get environment(): Record<string, string> {
    return { [RUN_MARKER_VARIABLE]: this.path };
  }

  /** Records a child in run.json. Call it in the same tick as the spawn, so that a crash cannot lose the child. */
  record(pid: number): void {
    const child = identifyProcess(pid);
    if (child === null) return; // The child has already exited.
    this.#record.children = this.#record.children.filter(isStillRunning);
    this.#record.children.push(child);
    this.#writeRunRecord();
  }

  /** Returns the PIDs of the run's processes that are still running. */
  survivors(): number[] {
    return [
      ...new Set([
        ...runningPids(this.#record.children),
        ...pidsWithVariable(RUN_MARKER_VARIABLE, this.path),
        ...taskPids(this.path),
      ]),
    ];
  }

  /**
   * Sends SIGKILL to all processes of the run, and repeats that while any are left, because a dying parent may still
   * spawn one.
   */
  async endProcesses(): Promise<void> {
    let deadline: number | undefined;
    for (let left = this.survivors(); left.length > 0; left = this.survivors()) {
      for (const pid of left) signalIfAlive(pid, "SIGKILL");
      // The time counts from the first signal, because on a busy machine the search alone can take seconds.
      deadline ??= performance.now() + KILL_TIMEOUT_MS;
      if (performance.now() > deadline)
        throw new Error(`These processes of ${this.path} do not end: ${left.join(", ")}`);
      await sleep(20);
    }
  }

  async remove(): Promise<void> {
    await this.endProcesses();
    this.#deleteDirectory();
    process.removeListener("exit", this.#exitListener);
  }

  /**
   * Cleans up synchronously, because process.exit() from anywhere (an uncaught error, a closed pipe) must not leave a
   * cluster running.
   */
  #killAndDeleteSync(): void {
    for (const pid of this.survivors()) signalIfAlive(pid, "SIGKILL");
    this.#deleteDirectory();
  }

  #deleteDirectory(): void {
    removeNomadLeftovers(this.path);
    // The removal is retried, because a process that was just killed may still be closing a file.
    rmSync(this.path, { recursive: true, force: true, maxRetries: 10, retryDelay: 50 });
  }

  #writeRunRecord(): void {
    const next = join(this.path, `${RUN_RECORD_FILE}.new`);
    writeFileSync(next, JSON.stringify(this.#record, null, 2));
    renameSync(next, join(this.path, RUN_RECORD_FILE));
  }
}

function hasLiveOwner({ owner, worksFor = owner }: RunRecord): boolean {
  return isStillRunning(owner) && isStillRunning(worksFor);
}

/**
 * Returns the PIDs of the processes that still run. On systems other than Linux it adds their descendants, which cannot
 * be found through /proc there.
 */
function runningPids(children: readonly ProcessIdentity[]): number[] {
  const pids = children.filter(isStillRunning).map(({ pid }) => pid);
  return process.platform === "linux" || pids.length === 0 ? pids : [...pids, ...descendantsOf(pids)];
}

/**
 * Returns the run directories that only this user can access, each with its record. Others are ignored, because any
 * user can write to the temporary directory and a record names PIDs to kill.
 */
function recordedRuns(prefix: string, parent: string): [string, RunRecord][] {
  return readdirSync(parent).flatMap((entry): [string, RunRecord][] => {
    if (!entry.startsWith(`${prefix}-`)) return [];
    try {
      const path = join(realpathSync(parent), entry);
      const found = lstatSync(path);
      if (!found.isDirectory() || found.uid !== process.getuid?.() || (found.mode & 0o077) !== 0) return [];
      return [[path, json.jsonString(runRecord).read(readFileSync(join(path, RUN_RECORD_FILE), "utf8"))]];
    } catch {
      return [];
    }
  });
}
