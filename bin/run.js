#!/usr/bin/env node
/**
 * The entry of `hypercore`. It checks the Node version before anything else is loaded, and for that stays in
 * syntax that old versions parse. It is CommonJS (package.json beside it), which starts sooner than a module.
 */
const REQUIRED = "20.19.0"; // package.json, engines; test/unit/bin/entry.test.ts compares them

if (isOlder(process.versions.node, REQUIRED)) {
  process.stderr.write(
    `hypercore needs Node.js ${REQUIRED} or newer and is run by ${process.version} (${process.execPath}).\n` +
      "Install a newer one from https://nodejs.org, or put it first in PATH.\n",
  );
  process.exitCode = 1;
} else {
  void start();
}

function start() {
  if (!require("node:fs").existsSync(`${__dirname}/../dist/program`)) {
    const cure = `run \`npm install\` in ${require("node:path").dirname(__dirname)}, or install it again without --ignore-scripts`;
    process.stderr.write(`This copy of hypercore was not built: ${cure}.\n`);
    process.exitCode = 1;
    return undefined;
  }
  // `hypercore … | head`: the reader has seen enough, which is no error. A closed stderr must not end a daemon.
  process.stdout.on("error", (error) => {
    if (error.code === "EPIPE") process.exit();
    throw error;
  });
  process.stderr.on("error", (error) => {
    if (error.code !== "EPIPE") throw error;
  });
  repairEnvironment(process.env);
  return require("./load.js").load("program.cjs/program.cjs").start(process.argv.slice(2));
}

/**
 * It runs before oclif is loaded, and only here: another oclif CLI that has these commands keeps its environment.
 * @param {NodeJS.ProcessEnv} env
 */
function repairEnvironment(env) {
  // Relative, these would be other directories wherever a command is run.
  for (const name of ["HOME", "XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME"]) {
    if (!require("node:path").isAbsolute(env[name] || "")) delete env[name];
  }
  if (env.HOME && env.SHELL) return;
  // Without these, Node and oclif ask the system, and fail if it does not know the user, as in many containers.
  try {
    require("node:os").userInfo();
  } catch {
    env.HOME = env.HOME || require("node:os").devNull;
    env.SHELL = env.SHELL || "/bin/sh";
  }
}

/**
 * @param {string} version
 * @param {string} required
 */
function isOlder(version, required) {
  const has = version.split(".").map(Number);
  const needs = required.split(".").map(Number);
  const differs = needs.findIndex((part, i) => part !== has[i]);
  return differs !== -1 && has[differs] < needs[differs];
}
