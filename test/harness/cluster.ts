/**
 * Starts the local cluster of `hypercore dev` for tests, on other ports and without progress output, and checks that it
 * leaves nothing behind. Tests wait for conditions with `eventually`.
 * With HYPERCORE_TEST_SECURED=1, Consul runs with TLS and the ACL policies of nomad/acl/ (scripts/long-suites.mjs).
 */
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { aclPolicy, type AclRole } from "../../src/cli/install/plan/acl-policy.js";
import { type LocalCluster, type LocalClusterOptions, startLocalCluster } from "../../src/dev/local-cluster.js";
import type { Progress } from "../../src/dev/progress.js";
import { RunFolder } from "../../src/dev/run-folder.js";
import { waitFor } from "../../src/dev/agents/readiness.js";
import { localEnvironment } from "./built-cli.js";
import { type ConsulRules, securedBy } from "./consul-security.js";

/** Tests search for free ports from this offset, which keeps them clear of `hypercore dev` at offset 0. */
export const TEST_FIRST_SHIFT = 5;
export const TEST_FOLDER_PREFIX = "hypercore-test";

export const quiet: Progress = {
  note: () => {},
  step: () => ({ update: () => {}, done: () => {}, fail: () => {} }),
};

/** Returns the ACL policy that `hypercore acl render` prints. */
export function policyOf(role: AclRole, node?: string, datacenter = "dc1"): string {
  return aclPolicy(role, { node, datacenter });
}

/** Pass these rules to securedBy() to run a cluster with the shipped ACL policies. */
export const SHIPPED_RULES: ConsulRules = {
  sidecar: (node, datacenter) => policyOf("sidecar", node, datacenter),
  reader: policyOf("reader"),
};

/** In a local cluster with Nomad, every sidecar has placement enabled and therefore needs the placer role. */
export const PLACER_RULES: ConsulRules = {
  ...SHIPPED_RULES,
  sidecar: (node, datacenter) => policyOf("placer", node, datacenter),
};

export const runsSecured = process.env["HYPERCORE_TEST_SECURED"] === "1";

/** Starts a cluster, by default of three nodes with one sidecar each. */
export function startTestCluster(options: Partial<LocalClusterOptions> = {}): Promise<LocalCluster> {
  return startLocalCluster({
    nodes: 3,
    firstShift: TEST_FIRST_SHIFT,
    folderPrefix: TEST_FOLDER_PREFIX,
    env: localEnvironment(),
    progress: quiet,
    ...(runsSecured && { secured: securedBy(options.nomad === true ? PLACER_RULES : SHIPPED_RULES) }),
    ...options,
  });
}

/**
 * Stops the cluster, and throws if a process or its directory remains. Accepts undefined, for a cluster that failed to
 * start.
 */
export async function stopTestCluster(cluster: LocalCluster | undefined): Promise<void> {
  if (!cluster) return;
  await cluster.stop();
  const left = cluster.survivors();
  if (left.length > 0) throw new Error(`Processes are left of ${cluster.folder}: ${left.join(", ")}`);
  if (existsSync(cluster.folder)) throw new Error(`${cluster.folder} is left`);
}

/** Creates a directory for the processes and files of one test file. Call its `remove()` in afterAll. */
export function testRunFolder(): RunFolder {
  return RunFolder.create(TEST_FOLDER_PREFIX);
}

/** If `eventually` times out, it appends the output of these callbacks to its error. */
export const failureDiagnostics = new Set<() => Promise<string>>();

const PAUSE_PER_ATTEMPT_TIME = 3;
const MAX_PAUSE_MS = 2_500;

/**
 * Retries `attempt` until it neither throws nor returns false, so `attempt` can contain `expect`. Resolves with its
 * result, or rejects after `timeoutMs`. The error's `cause` is the last attempt's, so jest shows the failing assertion.
 *
 * A slow attempt is followed by a longer pause than `everyMs`. Most slow attempts run a command, and polling a command
 * five times a second takes most of a core from the clusters that run beside it.
 */
export function eventually<T>(
  attempt: (signal: AbortSignal) => Promise<T> | T,
  { timeoutMs = 30_000, everyMs = 200 }: { timeoutMs?: number; everyMs?: number } = {},
): Promise<T> {
  let cause: unknown;
  return waitFor(
    "what the test waits for",
    async (signal) => {
      const startedAt = performance.now();
      try {
        const result = await attempt(signal);
        if (result === false) throw new Error("still false");
        return { result };
      } catch (error) {
        cause = error;
        const pauseMs = Math.min(
          PAUSE_PER_ATTEMPT_TIME * (performance.now() - startedAt),
          MAX_PAUSE_MS,
          timeoutMs / 20,
        );
        // A constant pause could keep the attempts in phase with a sidecar's ticks.
        if (pauseMs > everyMs) await sleep((pauseMs - everyMs) * (0.5 + Math.random() / 2));
        throw error;
      }
    },
    { timeoutMs, everyMs },
  ).then(
    ({ result }) => result,
    async (error: Error) => {
      const diagnostics = await Promise.all([...failureDiagnostics].map((witness) => witness()));
      throw new Error([error.message, ...diagnostics].join("\n\n"), { cause });
    },
  );
}
