/**
 * Detects programs of a running local cluster that exit unexpectedly: a single one, or all of a node after `hypercore
 * dev --kill`.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { LocalNode } from "./cluster-nodes.js";
import type { ProcessExit } from "./agents/managed-process.js";
import type { ManagedService } from "./agents/managed-service.js";

export interface UnexpectedExit {
  node: LocalNode;
  /** The programs of the node that exited at about the same time. */
  ended: { service: ManagedService; exit: ProcessExit }[];
}

/** Programs of one node that end within this time are reported together. */
const EXIT_GROUPING_MS = 300;

export class ExitWatcher {
  readonly #ended = new Map<LocalNode, UnexpectedExit["ended"]>();

  constructor(private readonly onDeath: (death: UnexpectedExit) => void) {}

  /** Watches a program that has been started. After a restart, it must be watched again. */
  watch(node: LocalNode, service: ManagedService): void {
    void service.exited.then(async (exit) => {
      const together = this.#ended.getOrInsert(node, []);
      together.push({ service, exit });
      if (together.length > 1) return; // The handler of the first exit reports the whole group.
      await sleep(EXIT_GROUPING_MS, undefined, { ref: false });
      this.#ended.delete(node);
      this.onDeath({ node, ended: together });
    });
  }
}

/** Whether every program of the node runs. */
export function isFullyRunning(node: LocalNode): boolean {
  return programsOf(node).every(({ running }) => running);
}

export function isFullyStopped(node: LocalNode): boolean {
  return programsOf(node).every(({ running }) => !running);
}

export function programsOf({ consul, nomad, sidecar }: LocalNode): ManagedService[] {
  return [consul, nomad, sidecar].filter((service) => service !== null);
}
