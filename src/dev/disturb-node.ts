/** What can be done to a node of a running local cluster, to see what happens. */
import { basename, join } from "node:path";
import { systemClock } from "../runtime/clock.js";
import { every } from "../runtime/loops.js";
import { DevError } from "./dev-error.js";
import { taskPids } from "./agents/nomad-leftovers.js";
import { pidsWithVariable, signalIfAlive } from "./agents/process-identity.js";
import { RunFolder } from "./run-folder.js";

const MARKER = "HYPERCORE_NODE_FOLDER";

/** For the environment of a node's programs. Their tasks inherit it. */
export function nodeEnvironment(nodeFolder: string): Record<string, string> {
  return { [MARKER]: nodeFolder };
}

/**
 * Kills its Consul agent, Nomad agent, sidecar and workloads at once, as if the machine lost power. If only the Nomad
 * agent was killed, its tasks would continue. Returns the killed pids. Throws as findNode.
 */
export function killNode(node: string, prefix: string): number[] {
  const { run, folder } = findNode(node, prefix);
  const pids = [...new Set([...pidsWithVariable(MARKER, folder), ...run.recordedWithin(folder), ...taskPids(folder)])];
  for (const pid of pids) signalIfAlive(pid, "SIGKILL");
  return pids;
}

/** For how long the node stands still and runs in turns. A probe that has no answer after a second is lost. */
export const DISTURBANCES = { slow: { stopMs: 100, runMs: 25 }, lossy: { stopMs: 2_500, runMs: 10_000 } } as const;

/**
 * Lets the node's sidecar stand still again and again, until the signal aborts: the others wait for its answers, as on
 * an overloaded host, or lose them. Throws at once: as findNode, and if the sidecar does not run.
 */
export function disturbNode(
  node: string,
  how: keyof typeof DISTURBANCES,
  prefix: string,
  signal: AbortSignal,
): Promise<void> {
  const { run, folder } = findNode(node, prefix);
  const pids = run.recordedWithin(join(folder, "sidecar"));
  if (pids.length === 0) throw new DevError("bad-option", `The sidecar of ${basename(folder)} does not run`);
  const { stopMs, runMs } = DISTURBANCES[how];
  const send = (name: "SIGSTOP" | "SIGCONT"): void => pids.forEach((pid) => signalIfAlive(pid, name));
  return every(systemClock, runMs, async () => {
    send("SIGSTOP");
    await systemClock.sleep(stopMs, signal);
    send("SIGCONT");
  })(signal);
}

/**
 * `node` is a name, or the node's directory if several clusters have that name. Throws `bad-option` unless exactly one
 * running cluster has it.
 */
function findNode(node: string, prefix: string): { run: RunFolder; folder: string } {
  const found = RunFolder.running(prefix)
    .flatMap((run) => run.nodeFolders().map((folder) => ({ run, folder })))
    .filter(({ folder }) => folder === node || basename(folder) === node);
  const [only] = found;
  if (only === undefined)
    throw new DevError("bad-option", `None of your running local clusters has a node ${JSON.stringify(node)}`);
  if (found.length > 1)
    throw new DevError(
      "bad-option",
      `Several clusters have a node ${JSON.stringify(node)}. Use one of these paths instead: ${found.map(({ folder }) => folder).join(", ")}`,
    );
  return only;
}
