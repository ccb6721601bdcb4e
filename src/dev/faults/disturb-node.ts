/**
 * Injects faults into a node of a running local cluster: it kills the node, stalls its sidecar, or disturbs its
 * packets.
 */
import { existsSync } from "node:fs";
import { basename, join } from "node:path";
import { systemClock } from "../../runtime/clock.js";
import { every } from "../../runtime/loops.js";
import { DevError } from "../dev-error.js";
import { taskPids } from "../agents/nomad-leftovers.js";
import { pidsWithVariable, signalIfAlive } from "../agents/process-identity.js";
import { beginFault, faultDirectory, type PacketFault } from "./packet-faults.js";
import { RunFolder } from "../run-folder.js";

const NODE_MARKER_VARIABLE = "HYPERCORE_NODE_FOLDER";

/** Returns the variable that marks a node's programs. Their tasks inherit it, so killNode() finds them too. */
export function nodeEnvironment(nodeFolder: string): Record<string, string> {
  return { [NODE_MARKER_VARIABLE]: nodeFolder };
}

/**
 * Kills the node's Consul agent, Nomad agent, sidecar and workloads at once, as if the machine lost power. Killing only
 * the Nomad agent would leave its tasks running. Returns the killed PIDs, and throws in the same cases as findNode().
 */
export function killNode(node: string, prefix: string): number[] {
  const { run, folder } = findNode(node, prefix);
  const pids = [
    ...new Set([
      ...pidsWithVariable(NODE_MARKER_VARIABLE, folder),
      ...run.recordedPidsUnder(folder),
      ...taskPids(folder),
    ]),
  ];
  for (const pid of pids) signalIfAlive(pid, "SIGKILL");
  return pids;
}

export type Disturbance = PacketFault | "host-stalled";

/** With `host-stalled`, the sidecar is alternately suspended and resumed for these times. */
export const STALL_CYCLE = { stopMs: 100, runMs: 25 } as const;

/**
 * Disturbs the node until the signal aborts. `host-stalled` suspends its sidecar repeatedly. The other kinds affect its
 * probe packets within a second, and need a cluster with `packetFaults`. It throws synchronously if the node is not
 * found or its sidecar is not running.
 */
export function disturbNode(node: string, how: Disturbance, prefix: string, signal: AbortSignal): Promise<void> {
  const { run, folder } = findNode(node, prefix);
  const pids = run.recordedPidsUnder(join(folder, "sidecar"));
  if (pids.length === 0) throw new DevError("bad-option", `The sidecar of ${basename(folder)} does not run`);
  if (how === "host-stalled") return suspendRepeatedly(pids, signal);
  const directory = faultDirectory(folder);
  if (!existsSync(directory))
    throw new DevError("bad-option", `The cluster of ${basename(folder)} was started without packet faults`);
  const endFault = beginFault(directory, how);
  // The loop's timer keeps the process alive.
  return every(systemClock, 60_000, () => {})(signal).finally(endFault);
}

function suspendRepeatedly(pids: readonly number[], signal: AbortSignal): Promise<void> {
  const { stopMs, runMs } = STALL_CYCLE;
  const send = (name: "SIGSTOP" | "SIGCONT"): void => pids.forEach((pid) => signalIfAlive(pid, name));
  return every(systemClock, runMs, async () => {
    send("SIGSTOP");
    await systemClock.sleep(stopMs, signal);
    send("SIGCONT");
  })(signal);
}

/**
 * Finds a node by its name, or by its directory if several clusters use that name. Throws `bad-option` unless exactly
 * one running cluster has it.
 */
export function findNode(node: string, prefix: string): { run: RunFolder; folder: string } {
  const found = RunFolder.running(prefix)
    .flatMap((run) => run.nodeDirectories().map((folder) => ({ run, folder })))
    .filter(({ folder }) => folder === node || basename(folder) === node);
  const [only] = found;
  if (only === undefined)
    throw new DevError("bad-option", `None of your running local clusters has a node ${JSON.stringify(node)}`);
  if (found.length > 1)
    throw new DevError(
      "bad-option",
      `Several clusters have a node ${JSON.stringify(node)}. ` +
        `Use one of these paths instead: ${found.map(({ folder }) => folder).join(", ")}`,
    );
  return only;
}
