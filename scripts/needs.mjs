// `npm run test:setup` installs the Debian packages that some tests need (test/harness/needs.ts). It is the only script
// that changes the system, and it calls sudo unless it runs as root.
import "./node-version.mjs";
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { root } from "./children.mjs";
import { setup } from "./setup.mjs";

if (!(await setup({ tests: true }))) process.exit(1);
const { missingPackages, UNPACKED } = await import(join(root, "build/test/harness/needs.js"));

const run = ([command, ...args], cwd) => spawnSync(command, args, { cwd, stdio: "inherit" }).status === 0;
const asRoot = (...command) => run(process.geteuid?.() === 0 ? command : ["sudo", ...command]);
const aptGet = (...args) => asRoot("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-qq", ...args);

const wanted = missingPackages();
if (wanted.length > 0 && existsSync("/usr/bin/apt-get")) {
  console.error(`Installing ${wanted.join(", ")}`);
  if (aptGet("update")) install(wanted.filter((name) => name !== "prometheus"));
  if (wanted.includes("prometheus")) unpack("prometheus");
}
const left = missingPackages();
if (left.length === 0) console.error("The tests have all the packages that they need.");
else console.error(`Could not install these Debian packages. Install them or their equivalents: ${left.join(", ")}`);
process.exitCode = left.length === 0 ? 0 : 1;

function install(packages) {
  const installAll = (...names) => aptGet("install", "--yes", "--no-install-recommends", ...names);
  // One call is much faster, but it installs nothing on a system that lacks one of the packages.
  if (!installAll(...packages)) for (const name of packages) installAll(name);
  if (!packages.includes("haproxy")) return;
  // Debian starts and enables the service, but the tests run their own HAProxy. This works with and without systemd.
  asRoot("/usr/sbin/service", "haproxy", "stop");
  asRoot("/usr/sbin/update-rc.d", "haproxy", "disable");
}

/** Unpacks a package into the user's cache, because installing it would start a server. */
function unpack(name) {
  const directory = mkdtempSync(join(tmpdir(), "hypercore-package-"));
  mkdirSync(UNPACKED, { recursive: true });
  if (run(["apt-get", "-qq", "download", name], directory))
    run(["dpkg-deb", "--extract", ...readdirSync(directory), UNPACKED], directory);
  rmSync(directory, { recursive: true });
}
