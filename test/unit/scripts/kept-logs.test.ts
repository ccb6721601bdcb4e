/** Tests which files of a run directory outlive a failed test, and for how long. */
import * as fs from "node:fs";
import { dirname, join } from "node:path";
import { jest } from "@jest/globals";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { tempDir } from "../../harness/temp-dir.js";

const { KeptLogs } = await import(join(projectRoot(), "scripts/jest/kept-logs.mjs"));
const MEBIBYTE = 1024 * 1024;
const ALLOCATION = "node-1/nomad/data/alloc/4f2a";
let run: string;

beforeEach(() => {
  process.env["XDG_CACHE_HOME"] = tempDir("cache-");
  run = join(tempDir("kept-logs-"), "run");
  write("caller.log");
});

function write(name: string, text = "a line\n"): void {
  fs.mkdirSync(dirname(join(run, name)), { recursive: true });
  fs.writeFileSync(join(run, name), text);
}

/** Returns the directory with the kept logs. */
async function failFile(name = "a"): Promise<string> {
  const logs = new KeptLogs(join(projectRoot(), `test/e2e/${name}.test.ts`));
  await logs.read(run);
  return logs.write();
}

const pathsIn = (directory: string) =>
  fs.readdirSync(directory, { recursive: true, encoding: "utf8" }).map((name) => join(directory, name));
const filesIn = (directory: string) => pathsIn(directory).filter((path) => fs.statSync(path).isFile());
const textsIn = (directory: string) => filesIn(directory).map((path) => fs.readFileSync(path, "utf8"));

describe("KeptLogs", () => {
  test("keeps only the logs of agents, programs and tasks, and only for the user", async () => {
    const logs = ["caller.log", "node-1/consul/log", `${ALLOCATION}/alloc/logs/sidecar.stderr.0`];
    const others = ["run.json", "catalog", "security/ca-key.pem", `${ALLOCATION}/sidecar/var/dpkg.log`];
    for (const name of [...logs, ...others]) write(name);
    fs.symlinkSync("security/ca-key.pem", join(run, "link.log"));
    const directory = await failFile();
    expect(new Set(filesIn(directory).map((path) => path.split("/run/").at(-1)))).toEqual(new Set(logs));
    expect(pathsIn(dirname(directory)).filter((path) => fs.statSync(path).mode & 0o077)).toEqual([]);
  });

  test("keeps the last megabyte of a log", async () => {
    write("caller.log", `${"x".repeat(2 * MEBIBYTE)}end`);
    expect(textsIn(await failFile()).map((text) => [text.length, text.slice(-3)])).toEqual([[MEBIBYTE, "end"]]);
  });

  test("keeps the first attempt beside its retry", async () => {
    await failFile();
    write("caller.log", "retried\n");
    expect(textsIn(await failFile()).sort()).toEqual(["a line\n", "retried\n"]);
  });

  test("keeps the ten newest failed files", async () => {
    const directories: string[] = [];
    for (let second = 1; second <= 12; second++) {
      const directory = await failFile(`file-${second}`);
      fs.utimesSync(directory, second, second);
      directories.push(directory);
    }
    expect(directories.filter((path) => fs.existsSync(path))).toEqual(directories.slice(2));
  });

  test("only warns if it cannot write, so that the test's own error is reported", async () => {
    const warn = jest.spyOn(console, "error").mockImplementation(() => {});
    process.env["XDG_CACHE_HOME"] = join(run, "caller.log");
    expect(await failFile()).toBeUndefined();
    expect(warn).toHaveBeenCalledWith(expect.stringContaining("Cannot keep the logs: ENOTDIR"));
  });
});
