// Installs the npm packages and builds the code for `npm start` and `npm test`, unless that is already done. Progress
// goes to stderr. Consul and Nomad are provided later, by src/dev/binaries.
import { existsSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { createProgress } from "../src/dev/progress.js";
import { build } from "./build.mjs";
import { capture, root } from "./children.mjs";

/** Prints the error and returns false if a step fails. */
export async function setup({ tests = false, onlyPackages = false } = {}) {
  const progress = createProgress();
  try {
    if (!packagesAreInstalled()) await installPackages(progress);
    if (!onlyPackages) await build(progress, { tests });
    return true;
  } catch (error) {
    console.error(error.message);
    return false;
  }
}

/** Compares the lock file with node_modules/.package-lock.json, which npm writes as the last step of an install. */
function packagesAreInstalled() {
  const installedFile = join(root, "node_modules", ".package-lock.json");
  if (!existsSync(installedFile)) return false;
  const { packages: installed } = JSON.parse(readFileSync(installedFile, "utf8"));
  const { packages: locked } = JSON.parse(readFileSync(join(root, "package-lock.json"), "utf8"));
  return Object.entries(locked).every(([path, wanted]) => {
    if (path === "") return true;
    const present = installed[path];
    // npm does not install the optional packages of other platforms.
    return present
      ? present.version === wanted.version && present.integrity === wanted.integrity
      : wanted.optional === true;
  });
}

async function installPackages(progress) {
  const step = progress.step("Installing packages (npm ci)");
  const started = process.env.npm_execpath ?? "";
  const npm = basename(started) === "npm-cli.js" ? [process.execPath, started] : ["npm"];
  const flags = [
    "--include=dev",
    "--loglevel=error",
    "--no-audit",
    "--no-fund",
    "--no-update-notifier",
    "--no-progress",
  ];
  const { code, output } = await capture([...npm, "ci", ...flags]);
  if (code === 0) return step.done("Packages installed");
  step.fail("Installing packages failed");
  throw new Error(`${output}\n\`npm ci\` ended with code ${code}.`);
}

if (process.argv[1] === import.meta.filename && !(await setup({ tests: process.argv.includes("--tests") })))
  process.exitCode = 1;
