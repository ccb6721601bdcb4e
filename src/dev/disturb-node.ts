/** What can be done to a node of a running local cluster, to see what happens. */
import { existsSync } from "node:fs";
import { basename, join } from "node:path";
import { systemClock } from "../runtime/clock.js";
import { every } from "../runtime/loops.js";
import { DevError } from "./dev-error.js";
import { taskPids } from "./agents/nomad-leftovers.js";
import { pidsWithVariable, signalIfAlive } from "./agents/process-identity.js";
import { beginFault, faultDirectory, type PacketFault } from "./packet-faults.js";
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

export type Disturbance = PacketFault | "host-stalled";

/** With `host-stalled`, the sidecar is paused and runs in turns, for these times. */
export const STALL_CYCLE = { stopMs: 100, runMs: 25 } as const;

/**
 * Disturbs the node until the signal aborts. `host-stalled` pauses its sidecar again and again. The other kinds act on
 * its probe packets within a second, and need a cluster with `packetFaults`. Throws at once: as findNode, and if the
 * sidecar does not run.
 */
export function disturbNode(node: string, how: Disturbance, prefix: string, signal: AbortSignal): Promise<void> {
  const { run, folder } = findNode(node, prefix);
  const pids = run.recordedWithin(join(folder, "sidecar"));
  if (pids.length === 0) throw new DevError("bad-option", `The sidecar of ${basename(folder)} does not run`);
  if (how === "host-stalled") return stall(pids, signal);
  const directory = faultDirectory(folder);
  if (!existsSync(directory))
    throw new DevError("bad-option", `The cluster of ${basename(folder)} was started without packet faults`);
  const endFault = beginFault(directory, how);
  // The loop's timer keeps the process alive.
  return every(systemClock, 60_000, () => {})(signal).finally(endFault);
}

function stall(pids: readonly number[], signal: AbortSignal): Promise<void> {
  const { stopMs, runMs } = STALL_CYCLE;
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
export function findNode(node: string, prefix: string): { run: RunFolder; folder: string } {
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
