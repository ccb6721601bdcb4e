import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { chmodSync, existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { identifyProcess, isStillRunning, descendantsOf } from "../../../src/dev/agents/process-identity.js";
import { RunFolder } from "../../../src/dev/run-folder.js";
import { tempDir } from "../../harness/temp-dir.js";

let parent: string;
const children: ChildProcess[] = [];

beforeEach(() => {
  parent = tempDir("run-folder-test-");
});

afterEach(() => {
  for (const child of children.splice(0)) child.kill("SIGKILL");
});

async function sleeper(env: NodeJS.ProcessEnv = {}): Promise<{ pid: number; exited: Promise<unknown[]> }> {
  const child = spawn("sleep", ["600"], { stdio: "ignore", env: { ...process.env, ...env } });
  children.push(child);
  await once(child, "spawn");
  // The spawn event can come a moment before /proc shows the new program's environment.
  while (process.platform === "linux" && readFileSync(`/proc/${child.pid}/environ`).length === 0) await sleep(5);
  return { pid: child.pid as number, exited: once(child, "exit") };
}

const gone = { pid: process.pid, startedAt: "another boot/1", command: "node" };

/** Creates the directory that a run leaves behind when it is killed with SIGKILL. */
function staleFolder(record: object): string {
  const path = join(parent, "run-abc");
  mkdirSync(path, { mode: 0o700 });
  writeFileSync(join(path, "run.json"), JSON.stringify(record));
  return path;
}

describe("RunFolder", () => {
  it("kills the recorded processes and deletes the directory on remove()", async () => {
    const folder = RunFolder.create("run", parent);
    const child = await sleeper();
    folder.record(child.pid);
    expect(folder.survivors()).toEqual([child.pid]);
    await folder.remove();
    expect(await child.exited).toEqual([null, "SIGKILL"]);
    expect(existsSync(folder.path)).toBe(false);
  });

  it("finds unrecorded processes by their environment", async () => {
    const folder = RunFolder.create("run", parent);
    const child = await sleeper(folder.environment);
    expect(folder.survivors()).toEqual(process.platform === "linux" ? [child.pid] : []);
    await folder.remove();
  });
});

describe("RunFolder.cleanStale", () => {
  it("removes a directory whose owner has ended, and kills its processes", async () => {
    const child = await sleeper();
    const path = staleFolder({ owner: gone, children: [identifyProcess(child.pid)] });
    expect(await RunFolder.cleanStale("run", parent)).toEqual([path]);
    expect(await child.exited).toEqual([null, "SIGKILL"]);
    expect(existsSync(path)).toBe(false);
  });

  it("removes a directory whose owner is a worker that outlived its test runner", async () => {
    const [owner, child] = [await sleeper(), await sleeper()];
    const path = staleFolder({
      owner: identifyProcess(owner.pid),
      worksFor: gone,
      children: [identifyProcess(child.pid)],
    });
    expect(await RunFolder.cleanStale("run", parent)).toEqual([path]);
    for (const { exited } of [owner, child]) expect(await exited).toEqual([null, "SIGKILL"]);
  });

  it("spares a process that has a recorded PID but another start time", async () => {
    const child = await sleeper();
    staleFolder({ owner: gone, children: [{ ...identifyProcess(child.pid), startedAt: "other" }] });
    expect(await RunFolder.cleanStale("run", parent)).toHaveLength(1);
    expect(identifyProcess(child.pid)).not.toBeNull();
  });

  it("ignores a directory that other users could have written", async () => {
    const child = await sleeper();
    const path = staleFolder({ owner: gone, children: [identifyProcess(child.pid)] });
    chmodSync(path, 0o777);
    expect(await RunFolder.cleanStale("run", parent)).toEqual([]);
    expect(identifyProcess(child.pid)).not.toBeNull();
  });
});

describe("RunFolder", () => {
  it("is not cleaned up as stale while its owner runs", async () => {
    const folder = RunFolder.create("run", parent);
    expect(await RunFolder.cleanStale("run", parent)).toEqual([]);
    expect(existsSync(folder.path)).toBe(true);
    await folder.remove();
  });

  it("matches processes by their current command line, not the one at the time of recording", async () => {
    const folder = RunFolder.create("run", parent);
    const [one, other] = ["node-1", "node-10"].map((name) => join(folder.path, name));
    const log = join(one as string, "log");
    mkdirSync(one as string);
    writeFileSync(log, "");
    const child = spawn("sh", ["-c", 'read file; exec tail -f "$file"'], { stdio: ["pipe", "ignore", "ignore"] });
    folder.record(child.pid as number);
    expect(folder.recordedPidsUnder(one as string)).toEqual([]);
    child.stdin.write(`${log}\n`);
    while (folder.recordedPidsUnder(one as string).length === 0) await sleep(5);
    expect(folder.recordedPidsUnder(one as string)).toEqual([child.pid]);
    expect(folder.recordedPidsUnder(other as string)).toEqual([]);
    const exited = once(child, "exit");
    await folder.remove();
    expect(await exited).toEqual([null, "SIGKILL"]);
  });
});

describe("isStillRunning", () => {
  it("is true only while the process runs", async () => {
    const child = await sleeper();
    const recorded = identifyProcess(child.pid);
    if (recorded === null) throw new Error("it runs");
    expect(isStillRunning(recorded)).toBe(true);
    process.kill(child.pid, "SIGKILL");
    await child.exited;
    expect(isStillRunning(recorded)).toBe(false);
  });
});

describe("descendantsOf", () => {
  it("finds children and grandchildren", async () => {
    const shell = spawn("sh", ["-c", "sleep 600 & echo $!; wait"], { stdio: ["ignore", "pipe", "ignore"] });
    children.push(shell);
    const [line] = (await once(shell.stdout, "data")) as [Buffer];
    const sleeping = Number(line.toString());
    expect(descendantsOf([shell.pid ?? NaN])).toEqual([sleeping]);
    expect(descendantsOf([process.pid])).toEqual(expect.arrayContaining([shell.pid, sleeping]));
    process.kill(sleeping);
  });
});
