// Jest's global set-up for the tests on real agents.
import { join } from "node:path";
import { createProgress } from "../../src/dev/progress.js";
import { root, SIGNALS } from "../children.mjs";
import setUpCommand from "./setup-command.mjs";

export default async function setUpAgents() {
  await setUpCommand();
  await findAgents();
  // Dozens of agents share the CPU. With one thread and fewer garbage collections, each needs less of it.
  process.env.GOMAXPROCS ??= "1";
  process.env.GOGC ??= "400";
}

/**
 * Finds, builds or downloads Consul and Nomad in advance, so that it does not count against a test's timeout. Rejects
 * as `findBinary` does, or with an AbortError after a signal. Call it after a build.
 */
export async function findAgents() {
  // The download comes last, because the other sources can have the pinned versions.
  process.env.IBRL_AGENTS ||= "path,cache,conda,go,release";
  const { findBinary } = await import(join(root, "build/src/dev/binaries/binaries.js"));
  const ending = new AbortController();
  const end = () => ending.abort();
  for (const signal of SIGNALS) process.once(signal, end);
  const options = { env: process.env, progress: createProgress(), signal: ending.signal };
  try {
    return [await findBinary("consul", options), await findBinary("nomad", options)];
  } catch (error) {
    throw ending.signal.reason ?? error;
  } finally {
    for (const signal of SIGNALS) process.removeListener(signal, end);
  }
}

if (process.argv[1] === import.meta.filename) await findAgents();
