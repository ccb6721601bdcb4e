// Installs the Debian packages that the tests need (test/harness/needs.ts). It never asks for a password, so it works
// only as root or with `sudo -n`.
import { join } from "node:path";
import { capture, root } from "./children.mjs";

/** Call this after a build. A package that cannot be installed is reported, and the tests that need it are skipped. */
export async function installNeeds(progress) {
  const { missingPackages } = await import(join(root, "build/test/harness/needs.js"));
  const packages = missingPackages();
  if (packages.length === 0) return;
  const step = progress.step("Installing Debian packages for tests");
  const asRoot = process.geteuid?.() === 0 ? [] : ["sudo", "-n"];
  /** Returns the last line of apt-get's output if it fails, and otherwise null. */
  const aptGet = async (...args) => {
    const command = [...asRoot, "env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-qq", ...args];
    const { code, output } = await capture(command).catch(({ path }) => ({ code: 1, output: `there is no ${path}` }));
    return code === 0 ? null : output.split("\n").at(-1);
  };
  const why = await aptGet("update");
  if (why !== null)
    return step.fail(`Not installed: ${packages.join(", ")} (${why}). Tests that need them are skipped`);
  const install = async (...names) => (await aptGet("install", "--yes", "--no-install-recommends", ...names)) === null;
  const failed = [];
  // One call is much faster, but it installs nothing on a system that lacks one of the packages.
  if (!(await install(...packages))) {
    for (const name of packages) {
      step.update(name);
      if (!(await install(name))) failed.push(name);
    }
  }
  if (packages.includes("haproxy") && !failed.includes("haproxy")) await disableService("haproxy", asRoot);
  if (failed.length > 0) step.fail(`apt-get could not install ${failed.join(", ")}. Tests that need them are skipped`);
  else step.done(`Installed ${packages.join(", ")}`);
}

/** Debian starts and enables a service when it installs one, but the tests run their own copy of the program. */
async function disableService(name, asRoot) {
  // These two commands work with and without systemd.
  await capture([...asRoot, "/usr/sbin/service", name, "stop"]);
  await capture([...asRoot, "/usr/sbin/update-rc.d", name, "disable"]);
}
