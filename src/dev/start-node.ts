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
import { findNode } from "./faults/disturb-node.js";
import type { LocalCluster, LocalNode } from "./local-cluster.js";
import * as json from "../base/json/json-fields.js";

const REQUEST_FILE = "start-request";
const RESULT_FILE = "start-result";
const REQUEST_POLL_INTERVAL_MS = 500;

type StartResult = { started: number } | { error: string };
const startResult = json.object({ started: json.withDefault(json.count, 0), error: json.optional(json.string) });

/**
 * Resolves with the number of started programs when they are ready. Rejects with `bad-option` if the node is not found,
 * or with `command-failed`.
 */
export async function requestStart(node: string, prefix: string): Promise<number> {
  const { folder } = findNode(node, prefix);
  rmSync(join(folder, RESULT_FILE), { force: true });
  writeFileSync(join(folder, REQUEST_FILE), "");
  while (!existsSync(join(folder, RESULT_FILE))) {
    await sleep(REQUEST_POLL_INTERVAL_MS);
    findNode(folder, prefix); // It throws if the cluster has ended.
  }
  const { started, error } = json.jsonString(startResult).read(readFileSync(join(folder, RESULT_FILE), "utf8"));
  if (error !== undefined) throw new DevError("command-failed", `${basename(folder)} did not start: ${error}`);
  return started;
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
    const result: StartResult = await cluster.startNode(node).then(
      (started) => ({ started }),
      (error: unknown) => ({ error: reasonOf(error) }),
    );
    if (signal.aborted) return;
    writeFileSync(fileOf(node, REQUEST_FILE), JSON.stringify(result));
    renameSync(fileOf(node, REQUEST_FILE), fileOf(node, RESULT_FILE));
    starting.delete(node);
    if ("started" in result && result.started > 0) onStarted(node);
  }

  return every(systemClock, REQUEST_POLL_INTERVAL_MS, () => {
    for (const node of cluster.nodes)
      if (!starting.has(node) && existsSync(fileOf(node, REQUEST_FILE))) void serve(node);
  })(signal);
}
