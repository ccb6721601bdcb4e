/**
 * Builds a NodeSelection for tests, with an in-memory KV and a fake Nomad that has free capacity and no allocations.
 */
import type { NodeView } from "../../src/beacon/trust/node-view.js";
import { HealthLog } from "../../src/runtime/telemetry/health-log.js";
import { Decisions } from "../../src/features/placement/policies/decisions.js";
import {
  NodeSelection,
  type NodeSelectionDeps,
  type SelectionRequest,
} from "../../src/features/pinned-workloads/choose/node-selection.js";
import { ReservationStore } from "../../src/features/pinned-workloads/choose/reservations.js";
import { allMetrics } from "./all-metrics.js";
import type { KvStore } from "./kv-store.js";
import { identity } from "./records.js";

/** Makes all members optional, recursively, so that a test supplies only the dependencies that it needs. */
export type DeepPartial<All> = All extends (...all: never[]) => unknown
  ? All
  : { [Name in keyof All]?: DeepPartial<All[Name]> };

export function partialDeps<Deps>(some: NoInfer<DeepPartial<Deps>>): Deps {
  return some as Deps;
}

interface World {
  nodes: readonly NodeView[];
  kv: KvStore;
  clock: { nowMs(): number; monoMs(): number };
  logger?: ConstructorParameters<typeof HealthLog>[0]["logger"];
}
const SILENT_LOGGER = { info: () => {}, error: () => {}, warn: () => {} };
export const CAPACITY = { cpuMhz: 64_000, memoryMb: 64_000 };

export function reservationsIn({ kv, clock, logger = SILENT_LOGGER }: World): ReservationStore {
  return new ReservationStore(
    partialDeps({
      consul: kv,
      clock,
      self: { nodeRef: { node: "node-1", datacenter: "dc1" } },
      health: new HealthLog({ dependency: "reservations", logger, clock }),
    }),
  );
}

/** Returns the NodeSelection of one sidecar. Several sidecars can share a world. */
export function selectionIn(world: World, more: DeepPartial<NodeSelectionDeps> = {}): NodeSelection {
  const { nodes, kv, clock } = world;
  return new NodeSelection(
    partialDeps({
      nodes: async () => [...nodes],
      clock,
      nomad: {
        capacities: async () => new Map(nodes.map(({ state }) => [state?.record.nomadNodeId ?? "", CAPACITY])),
        reservedWork: async () => [],
      },
      stored: { usage: async () => [] },
      reservations: reservationsIn(world),
      decisions: new Decisions(
        partialDeps({
          consul: kv,
          self: { identity: identity(1), nodeRef: { node: "node-1", datacenter: "dc1" } },
          stateDir: "", // Selecting a node writes nothing to disk.
          clock,
          clusterPolicy: undefined,

          metrics: allMetrics({ defaults: false }),
          logger: { warn: () => {} },
        }),
      ),
      ...more,
    }),
  );
}

export function selectionOf(job: string, more: Partial<SelectionRequest> = {}): SelectionRequest {
  return {
    job,
    driver: "docker",
    cpuMhz: 1_000,
    memoryMb: 300,
    promisedKbit: 0,
    dryRun: false,
    ...more,
  };
}
