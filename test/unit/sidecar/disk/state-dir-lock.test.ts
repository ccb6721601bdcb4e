import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { StateDirLock } from "../../../../src/sidecar/disk/state-dir-lock.js";
import { tempDir } from "../../../harness/temp-dir.js";

let folder: string;
beforeEach(() => (folder = tempDir("ibrl-lock-")));

describe("StateDirLock", () => {
  test("refuses a second sidecar until the first releases the lock", async () => {
    // This path exceeds the limit for a socket's path.
    const deep = join(folder, "a".repeat(80), "b".repeat(80));
    const [first, second] = [new StateDirLock(deep), new StateDirLock(deep)];
    await first.take();
    await expect(second.take()).rejects.toMatchObject({
      name: "SettingsError",
      message: expect.stringContaining(`another sidecar uses ${deep}. Stop it`) as string,
    });
    first.release();
    await second.take();
    await expect(first.take()).rejects.toMatchObject({ name: "SettingsError" });
    second.release();
    expect(readdirSync(deep)).toEqual([]);
  });

  test("takes over the socket that a killed process left behind", async () => {
    const path = join(folder, "sidecar.sock");
    const program = `require("node:net").createServer().listen(${JSON.stringify(path)}, () => console.log("listening"))`;
    const child = spawn(process.execPath, ["-e", program], { stdio: ["ignore", "pipe", "inherit"] });
    await once(child.stdout, "data");
    const lock = new StateDirLock(folder);
    await expect(lock.take()).rejects.toMatchObject({ name: "SettingsError" });
    child.kill("SIGKILL");
    await once(child, "exit");
    expect(existsSync(path)).toBe(true);
    await lock.take();
    lock.release();
  });

  test("retakes a deleted lock, or rejects if another sidecar has taken it", async () => {
    const [first, second] = [new StateDirLock(folder), new StateDirLock(folder)];
    await first.take();
    rmSync(join(folder, "sidecar.sock"));
    await first.reconcile();
    await expect(second.take()).rejects.toMatchObject({ name: "SettingsError" });
    rmSync(join(folder, "sidecar.sock"));
    await second.take();
    await expect(first.reconcile()).rejects.toThrow("another sidecar uses");
    first.release();
    await second.reconcile();
    await expect(first.take()).rejects.toMatchObject({ name: "SettingsError" });
    second.release();
  });
});
