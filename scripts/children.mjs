// Runs child processes for the scripts in this directory.
import { spawn } from "node:child_process";
import { constants, homedir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

export const root = join(import.meta.dirname, "..");

export const testCache = () => join(process.env.XDG_CACHE_HOME || join(homedir(), ".cache"), "hypercore-ibrl/tests");

/** A check exits with this code if it has nothing to examine on this machine. */
export const NOT_RUN = 77;

export const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"];

export const JEST_NODE_FLAGS = ["--experimental-vm-modules", "--disable-warning=ExperimentalWarning"];

/**
 * Returns the command line of a tool in node_modules. The tool runs on the current Node.js, without a shell wrapper.
 */
export const tool = (path, ...args) => [process.execPath, join(root, "node_modules", path), ...args];

/** Runs a command silently, and resolves with its exit code and its combined stdout and stderr. */
export function capture([command, ...args], { env = process.env } = {}) {
  return new Promise((resolve, reject) => {
    const child = spawn(command, args, { cwd: root, env, stdio: ["ignore", "pipe", "pipe"] });
    let output = "";
    for (const stream of [child.stdout, child.stderr])
      stream.setEncoding("utf8").on("data", (text) => (output += text));
    child.once("error", reject);
    child.once("close", (code) => resolve({ code, output: output.trimEnd() }));
  });
}

/**
 * Runs a command on this process's stdio, and resolves with the code to exit with. Signals are forwarded and the child
 * is awaited, so that it can stop what it started. `onSpawn` gets the child, and `onLine` each line of its stdout.
 */
export function passThrough([command, ...args], { env = process.env, onSpawn = () => {}, onLine } = {}) {
  return new Promise((resolve, reject) => {
    const child = spawn(command, args, {
      cwd: root,
      env,
      stdio: ["inherit", onLine === undefined ? "inherit" : "pipe", "inherit"],
    });
    if (child.stdout !== null) {
      child.stdout.pipe(process.stdout, { end: false });
      createInterface({ input: child.stdout }).on("line", onLine);
    }
    const forward = (signal) => child.kill(signal);
    for (const signal of SIGNALS) process.on(signal, forward);
    onSpawn(child);
    child.once("error", reject);
    child.once("close", (code, signal) => {
      for (const name of SIGNALS) process.removeListener(name, forward);
      resolve(code ?? 128 + constants.signals[signal]);
    });
  });
}
