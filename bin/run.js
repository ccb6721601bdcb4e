#!/usr/bin/env node
// The entry point of `hypercore`. It is CommonJS and avoids recent syntax, so that an old Node.js gets as far as the
// version check. src/cli/program.ts does the rest.
const REQUIRED = "26.0.0"; // A test compares this with `engines` in package.json.

if (parseInt(process.versions.node, 10) < parseInt(REQUIRED, 10)) {
  fail(
    `hypercore needs Node.js ${REQUIRED} or newer and is run by ${process.version} (${process.execPath}).\n` +
      "Install a newer one from https://nodejs.org, or put it first in PATH.",
  );
} else {
  start();
}

function start() {
  const root = require("node:path").dirname(__dirname);
  if (!require("node:fs").existsSync(`${root}/dist/program/js/program.js`)) {
    const advice = `run \`npm install\` in ${root}, or install it again without --ignore-scripts`;
    fail(`This copy of hypercore was not built: ${advice}.`);
    return;
  }
  repairEnvironment(process.env);
  // A sidecar starts once, and would keep the cache's 2 MB in memory for as long as it runs. The doctor promises
  // to write nothing to disk.
  if (!["sidecar", "doctor"].includes(process.argv[2] || "")) useCompileCache(process.env);
  const argv = process.argv.slice(2);
  // The commands of src/commands/listings.ts start sooner from their own bundle.
  const isListing = argv[0] === "cluster" && ["links", "list", "metrics"].includes(argv[1] || "");
  if (isListing) void require("../dist/program/js/listings.cjs").runProgram(argv, root);
  else void import("../dist/program/js/program.js").then(({ runProgram }) => runProgram(argv, root));
}

/**
 * This runs first, because oclif reads the environment while it loads.
 * @param {NodeJS.ProcessEnv} env
 */
function repairEnvironment(env) {
  // A relative path would name a different directory wherever a command is run.
  for (const name of ["HOME", "XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME"]) {
    if (!require("node:path").isAbsolute(env[name] || "")) delete env[name];
  }
  if (env.HOME && env.SHELL) return;
  // Without these two, oclif looks the user up, and fails if the user has no passwd entry, as in many containers.
  try {
    require("node:os").userInfo();
  } catch {
    env.HOME = env.HOME || require("node:os").devNull;
    env.SHELL = env.SHELL || "/bin/sh";
  }
}

/**
 * Node.js caches compiled code in /tmp by default, where another user could plant
 * code, so ours is in the home directory. Under sudo that can belong to another user, and then there is no cache.
 * @param {NodeJS.ProcessEnv} env
 */
function useCompileCache({ HOME = "", XDG_CACHE_HOME }) {
  const { enableCompileCache } = require("node:module");
  if (isOwnedByUser(XDG_CACHE_HOME || HOME))
    enableCompileCache(`${XDG_CACHE_HOME || `${HOME}/.cache`}/hypercore/compile-cache`);
}

/** @param {string} path */
function isOwnedByUser(path) {
  try {
    return require("node:fs").statSync(path).uid === process.geteuid();
  } catch {
    return false;
  }
}

/** @param {string} message */
function fail(message) {
  process.stderr.write(`${message}\n`);
  process.exitCode = 1;
}
