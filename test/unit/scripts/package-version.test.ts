/** Tests the packages' version in real repositories. */
import { execFileSync, spawnSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { testUnless } from "../../harness/needs.js";
import { tempDir } from "../../harness/temp-dir.js";

const { packageVersion } = (await import(join(projectRoot(), "scripts/package-version.mjs"))) as {
  packageVersion: (project: string, release: string, note: (text: string) => void) => string;
};
const test = testUnless(spawnSync("git", ["--version"]).status === 0 ? null : "needs Git");
const top = tempDir("ibrl-version-");

beforeAll(() => {
  const env = { PATH: process.env["PATH"], HOME: top };
  const git = (line: string) => execFileSync("git", line.split(" "), { cwd: top, env, stdio: "pipe" });
  git("init full");
  for (const message of ["one", "two"])
    git(`-C full -c user.name=a -c user.email=a@example.com commit --allow-empty -m ${message}`);
  git("clone --no-local --depth 1 full shallow");
  for (const directory of ["archive", "full/archive"]) mkdirSync(join(top, directory));
});

test.each([
  ["full", "1.4.0+2", /^$/],
  ["shallow", "1.4.0", /dpkg sorts it below/],
  ["archive", "1.4.0", /dpkg sorts it below/],
  ["full/archive", "1.4.0", /dpkg sorts it below/],
])("packageVersion: in the directory %s, is %s", (directory, version, note) => {
  const notes: string[] = [];
  expect(packageVersion(join(top, directory), "1.4.0", (text) => notes.push(text))).toBe(version);
  expect(notes.join()).toMatch(note);
});
