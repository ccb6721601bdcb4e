import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { NODE_JS } from "../../../src/cli/install/node-js.js";
import { projectRoot } from "../../../src/runtime/project-root.js";

const entry = join(projectRoot(), "bin/run.js");
const source = readFileSync(entry, "utf8");

/** Runs bin/run.js with a faked Node.js version. */
function runAs(version: string) {
  const pretend = `Object.defineProperty(process, "versions", { value: { ...process.versions, node: "${version}" } })`;
  return spawnSync(
    process.execPath,
    ["--import", `data:text/javascript,${encodeURIComponent(pretend)}`, entry, "--version"],
    { encoding: "utf8" },
  );
}

test("bin/run.js: names the required version and exits with 1 on an old Node.js", () => {
  for (const version of ["16.0.0", "20.20.2", "24.24.0", "25.9.0"]) {
    const { status, stdout, stderr } = runAs(version);
    expect({ status, stdout }).toEqual({ status: 1, stdout: "" });
    expect(stderr).toMatch(
      /^hypercore needs Node\.js 26\.0\.0 or newer and is run by v\S+ \(.+\)\.\nInstall a newer one/,
    );
  }
});

test("bin/run.js: accepts the Node.js that clients get, and newer ones", () => {
  for (const version of [NODE_JS.version, "26.0.0", "100.1.0"]) {
    expect(runAs(version).stderr).not.toContain("needs Node.js");
  }
});

test("bin/run.js: requires the same Node.js version as package.json", () => {
  const { engines } = JSON.parse(readFileSync(join(projectRoot(), "package.json"), "utf8")) as {
    engines: { node: string };
  };
  expect(engines.node).toBe(`>=${/REQUIRED = "([\d.]+)"/.exec(source)?.[1] ?? ""}`);
});

test("bin/run.js: uses no new syntax and loads no module before the version check", () => {
  expect(source).not.toMatch(/^import |\?\?|\?\.|\bawait\b/m);
  expect(source.slice(0, source.indexOf("function start"))).not.toMatch(/\brequire\(/);
});
