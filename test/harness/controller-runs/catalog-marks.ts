/** Models the checks that a controller registers in Consul's catalog, and the agents' full syncs that remove them. */
import { ConsulError } from "../../../src/agents/consul/api.js";
import type { Allocation } from "./allocation.js";
import { registrationsOf } from "./registry.js";
import type { World } from "./world.js";

export interface CatalogCheck {
  CheckID: string;
  ServiceID: string;
  Status: string;
}

interface StoredCheck {
  allocation: Allocation;
  check: CatalogCheck & { Node: string };
  sinceMs: number;
}

export class CatalogMarks {
  /** Counts the calls that have marked an allocation, and those of their marks that an agent has removed. */
  readonly counts = { added: 0, removedByAgents: 0 };
  /** Runs just before a mark takes effect. */
  onMark: (allocation: Allocation) => void = () => {};
  afterMark: (() => void) | undefined;
  #stored: StoredCheck[] = [];

  constructor(private readonly world: World) {}

  /** Consul deletes a check when its service is deregistered, so such checks are dropped here too. */
  get #present(): StoredCheck[] {
    const { nowMs } = this.world.timeline;
    return (this.#stored = this.#stored.filter(({ allocation, check }) =>
      registrationsOf(allocation, nowMs).some(({ id }) => id === check.ServiceID),
    ));
  }

  get checks(): StoredCheck["check"][] {
    return this.#present.map(({ check }) => check);
  }

  /** The allocations of which at least one service is marked. */
  get allocations(): Allocation[] {
    return [...new Set(this.#present.map(({ allocation }) => allocation))];
  }

  /** Returns how long all of the allocation's services have been marked. */
  markedForMs(allocation: Allocation): number {
    const { nowMs } = this.world.timeline;
    const sinceMs = (id: string) => this.#present.find(({ check }) => check.ServiceID === id)?.sinceMs ?? nowMs;
    return nowMs - Math.max(...registrationsOf(allocation, nowMs).map(({ id }) => sinceMs(id)));
  }

  /** Stores all of the checks or none. */
  register(Node: string, checks: readonly CatalogCheck[]): void {
    const { nomad, timeline } = this.world;
    const added = checks.map((check) => {
      const allocation = nomad.allocations.find((one) =>
        registrationsOf(one, timeline.nowMs).some(({ id }) => id === check.ServiceID),
      );
      if (allocation === undefined || Node !== `node-${allocation.placed.client + 1}`)
        throw new ConsulError("server", "catalog.register", `Unknown service ID '${check.ServiceID}'`);
      return { allocation, check: { Node, ...check }, sinceMs: timeline.nowMs };
    });
    for (const allocation of new Set(added.map((one) => one.allocation))) this.onMark(allocation);
    this.#stored.push(...added);
    this.counts.added += 1;
    this.afterMark?.();
  }

  deregister(node: string, checkId: string): void {
    this.#stored = this.#stored.filter(({ check }) => check.Node !== node || check.CheckID !== checkId);
  }

  /** Call this once a second. */
  advance(): void {
    const { scenario, faults, timeline } = this.world;
    for (const allocation of this.allocations) {
      const { client } = allocation.placed;
      const intervalMs = scenario.fullSyncIntervalsMs?.[client];
      if (intervalMs === undefined || timeline.nowMs % intervalMs !== 0 || faults.isDead(client)) continue;
      this.#stored = this.#stored.filter((one) => one.allocation !== allocation);
      this.counts.removedByAgents += 1;
      timeline.add(`node-${client + 1}`, `its agent removes the mark of ${allocation.label}`);
    }
  }
}
