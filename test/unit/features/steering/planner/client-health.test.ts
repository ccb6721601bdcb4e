import { ClientHealth } from "../../../../../src/features/steering/planner/client-health.js";
import { NO_POLICY } from "../../../../../src/features/steering/planner/jobs/movable-groups.js";
import type { NodeCondition } from "../../../../../src/features/steering/round/node-conditions.js";

type Phase = [condition: NodeCondition["condition"], seconds: number];

function faultsAfter(phases: readonly Phase[]): number {
  let atMs = 0;
  const health = new ClientHealth({ nowMs: () => atMs, monoMs: () => atMs });
  const client = { id: "c1", node: "n1", pool: "default", datacenter: "dc1", isSchedulable: true, ranks: new Map() };
  for (const [condition, seconds] of phases)
    for (const endMs = atMs + seconds * 1_000; atMs < endMs; atMs += 5_000)
      health.observe([client], new Map([["node-1", { clientId: "c1", condition }]]));
  return health.healthOf("c1", NO_POLICY).faults;
}

describe("ClientHealth", () => {
  const UP: Phase = ["good", 120];
  const DOWN: Phase = ["unresponsive", 45];

  test.each<[string, Phase[], number]>([
    ["a sidecar's first start", [DOWN, UP], 0],
    ["one outage", [UP, DOWN, UP], 1],
    ["an outage whose client looks healthy before its sidecar restarts", [UP, DOWN, ["good", 10], DOWN, UP], 1],
    ["an outage and a later loss", [UP, DOWN, UP, ["bad", 30], UP], 2],
  ])("counts the faults of %s", (_, phases, faults) => {
    expect(faultsAfter(phases)).toBe(faults);
  });
});
