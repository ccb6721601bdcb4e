/** Runs the built CLI (bin/run.js and dist/) as a user would, in a separate process without a terminal. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { projectRoot } from "../../src/runtime/project-root.js";

export interface Finished {
  code: number | null;
  stdout: string;
  stderr: string;
}

/** Returns the project's root directory. Throws if the project has not been built, or not for this test. */
export function builtProject(): string {
  const root = projectRoot();
  if (!existsSync(join(root, "dist/program/js/program.js"))) {
    throw new Error("dist/ is not built, and this test runs what is published: run `npm run build` first");
  }
  if (process.env["JEST_WORKER_ID"] !== undefined && process.env["HYPERCORE_TEST_BUILT"] === undefined)
    throw new Error("dist/ is not rebuilt for this test, and may be stale: add it to ON_COMMAND in jest.config.mjs");
  return root;
}

/**
 * Returns the caller's environment for a process that connects only to this machine. NODE_EXTRA_CA_CERTS makes Node.js
 * parse all its certificates at each start, which can be a fifth of a command's CPU time.
 */
export function localEnvironment(): NodeJS.ProcessEnv {
  const { NODE_EXTRA_CA_CERTS: _, ...env } = process.env;
  return env;
}

/** Returns the environment for npm, which can need the caller's certificates to reach its registry. */
export function npmEnvironment(): NodeJS.ProcessEnv {
  const { NODE_EXTRA_CA_CERTS } = process.env;
  const quiet = { npm_config_loglevel: "error", npm_config_update_notifier: "false" };
  return plainEnvironment({ ...quiet, ...(NODE_EXTRA_CA_CERTS !== undefined && { NODE_EXTRA_CA_CERTS }) });
}

/**
 * Returns the local environment without the variables that would change a command's input or output. The variables
 * that select the Consul and Nomad binaries are kept.
 */
export function plainEnvironment(more: Readonly<Record<string, string>> = {}): NodeJS.ProcessEnv {
  const left = /^((CONSUL|NOMAD)_(?!BIN$)|IBRL_(?!AGENTS)|NODE_ENV$|NODE_OPTIONS$|FORCE_COLOR$|NO_COLOR$|JEST_)/;
  const kept = Object.entries(localEnvironment()).filter(([name]) => !left.test(name));
  return { ...Object.fromEntries(kept), ...more };
}

export function startCli(
  args: readonly string[],
  env: Readonly<Record<string, string>> = {},
  project = builtProject(),
): ChildProcess {
  return spawn(process.execPath, [join(project, "bin/run.js"), ...args], {
    env: plainEnvironment(env),
    stdio: ["ignore", "pipe", "pipe"],
  });
}

/** Runs a command until it exits. Pass `project` to run another release from its directory. */
export async function runCli(
  args: readonly string[],
  env: Readonly<Record<string, string>> = {},
  project?: string,
): Promise<Finished> {
  return finished(startCli(args, env, project));
}

export async function finished(child: ChildProcess): Promise<Finished> {
  const closed = once(child, "close") as Promise<[number | null]>;
  const [stdout, stderr, [code]] = await Promise.all([read(child.stdout), read(child.stderr), closed]);
  return { code, stdout, stderr };
}

async function read(stream: ChildProcess["stdout"]): Promise<string> {
  return stream === null ? "" : text(stream);
}
