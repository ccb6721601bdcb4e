// Jest runs the .ts files. Its global set-ups refresh the built files that workers and child processes run.
import { spawnSync } from "node:child_process";
import vm from "node:vm";
import { JEST_NODE_FLAGS } from "./scripts/children.mjs";

// Jest loads ES modules only with a flag of Node.js, which `npx jest` and editors do not pass.
if (vm.SourceTextModule === undefined && /jest(\.js)?$/.test(process.argv[1])) {
  const args = [...process.execArgv, ...JEST_NODE_FLAGS, ...process.argv.slice(1)];
  process.exit(spawnSync(process.execPath, args, { stdio: "inherit" }).status ?? 1);
}

const project = (displayName, setup, testMatch) => ({
  displayName,
  testMatch,
  globalSetup: `<rootDir>/scripts/jest/${setup}.mjs`,
  roots: ["<rootDir>/src", "<rootDir>/test"],
  testEnvironment: "<rootDir>/scripts/jest/environment.mjs",
  extensionsToTreatAsEsm: [".ts"],
  moduleFileExtensions: ["js", "mjs", "cjs", "ts", "cts", "json", "node"],
  resolver: "<rootDir>/scripts/jest/resolver.cjs",
  transform: { "\\.c?ts$": "<rootDir>/scripts/jest/transformer.mjs" },
});
const testsIn = (...directories) => directories.map((directory) => `<rootDir>/test/${directory}/**/*.test.ts`);
/** These unit tests start or load `hypercore`, so they wait for its bundle. */
const ON_COMMAND = [
  "bin/entry",
  "cli/command/flags/secrets",
  "runtime/settings/setting-values",
  "scripts/manifest",
].map((name) => `**/test/unit/${name}.test.ts`);
/** The long tests take hours, so they run only if their path is given. */
const long = process.argv.some((arg) => arg.includes("test/long")) ? ["long"] : [];

export default {
  projects: [
    project("unit", "setup-unit", [...testsIn("unit"), ...ON_COMMAND.map((glob) => `!${glob}`)]),
    project("command", "setup-command", ON_COMMAND),
    {
      ...project("agents", "setup-agents", testsIn("contract", "integration", "e2e", ...long)),
      setupFilesAfterEnv: ["<rootDir>/test/harness/kept-logs.ts"],
    },
  ],
  testTimeout: 180_000,
  maxWorkers: 2,
  // A worker keeps the memory of the test files that it has run. Without a limit it grows beyond 1 GB, and then takes
  // so long to exit that jest kills it and warns about a leak.
  workerIdleMemoryLimit: "300MB",
  workerGracefulExitTimeout: 5_000,
  collectCoverageFrom: ["src/**/*.ts", "!**/*.d.ts", "!src/page/**"],
  coverageReporters: ["text-summary", "html"],
};
