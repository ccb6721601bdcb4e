/**
 * Restarts a killed node for `hypercore dev --start`. The process that owns the cluster has to do that, so the command
 * leaves a request file in the node's directory. The owner replaces the request with the result.
 */
import { existsSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { systemClock } from "../runtime/clock.js";
import { every } from "../runtime/loops.js";
import { DevError, reasonOf } from "./dev-error.js";
import { findNode } from "./disturb-node.js";
import type { LocalCluster, LocalNode } from "./local-cluster.js";

const REQUEST = "start-request";
const RESULT = "start-result";
const POLL_MS = 500;

type Result = { started: number } | { error: string };

/**
 * Resolves with the number of started programs when they are ready. Rejects with `bad-option` if the node is not found,
 * or with `command-failed`.
 */
export async function requestStart(node: string, prefix: string): Promise<number> {
  const { folder } = findNode(node, prefix);
  rmSync(join(folder, RESULT), { force: true });
  writeFileSync(join(folder, REQUEST), "");
  while (!existsSync(join(folder, RESULT))) {
    await sleep(POLL_MS);
    findNode(folder, prefix); // It throws if the cluster has ended.
  }
  const result = JSON.parse(readFileSync(join(folder, RESULT), "utf8")) as Result;
  if ("error" in result) throw new DevError("command-failed", `${basename(folder)} did not start: ${result.error}`);
  return result.started;
}

/**
 * Serves start requests until the signal aborts. Nodes start concurrently, because a server can need another for a
 * quorum.
 */
export function serveStartRequests(
  cluster: LocalCluster,
  onStarted: (node: LocalNode) => void,
  signal: AbortSignal,
): Promise<void> {
  const starting = new Set<LocalNode>();
  const fileOf = (node: LocalNode, name: string): string => join(cluster.folder, node.name, name);

  async function serve(node: LocalNode): Promise<void> {
    starting.add(node);
    const result: Result = await cluster.startNode(node).then(
      (started) => ({ started }),
      (error: unknown) => ({ error: reasonOf(error) }),
    );
    if (signal.aborted) return;
    writeFileSync(fileOf(node, REQUEST), JSON.stringify(result));
    renameSync(fileOf(node, REQUEST), fileOf(node, RESULT));
    starting.delete(node);
    if ("started" in result && result.started > 0) onStarted(node);
  }

  return every(systemClock, POLL_MS, () => {
    for (const node of cluster.nodes) if (!starting.has(node) && existsSync(fileOf(node, REQUEST))) void serve(node);
  })(signal);
}
