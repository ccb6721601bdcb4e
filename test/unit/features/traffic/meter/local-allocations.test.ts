import type { NodeAllocation } from "../../../../../src/agents/nomad/api.js";
import { LocalAllocations } from "../../../../../src/features/traffic/meter/local-allocations.js";

const COUNTED_SINCE_MS = 50_000;

function finished(id: string, finishedAtMs: number): NodeAllocation {
  return {
    id,
    clientStatus: "complete",
    endpoints: [],
    network: { mode: "host", tasks: [] },
    tasks: new Map([["main", { state: "dead", startedAtMs: finishedAtMs - 2_000, finishedAtMs }]]),
  } as unknown as NodeAllocation;
}

describe("LocalAllocations", () => {
  test("returns a short allocation once, also if it ended before Nomad's first response", () => {
    const allocations = new LocalAllocations();
    const idsAfter = (listed: NodeAllocation[]) => {
      allocations.update(listed, COUNTED_SINCE_MS);
      return allocations.take().map(({ id }) => id);
    };
    const first = [finished("before counting", 49_000), finished("early", 53_000)];
    expect(idsAfter(first)).toEqual(["early"]);
    expect(idsAfter([...first, finished("later", 70_000)])).toEqual(["later"]);
    expect(allocations.take()).toEqual([]);
  });
});
