import { NomadError } from "../../../../src/agents/nomad/api.js";
import { pinKey } from "../../../../src/beacon/records/consul-documents.js";
import { Evictions } from "../../../../src/features/watchdog/evictions.js";
import { KvStore } from "../../../harness/kv-store.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { partialDeps } from "../../../harness/selection.js";

const { signal } = new AbortController();
const EVICTED = [{ node: "web-1", job: "logs" }];

/** Nomad has evicted the sidecar of web-1 for the job `logs`. */
async function cluster() {
  const [consul, clock] = [new KvStore(), manualClock()];
  await consul.kvPut(pinKey("dc1", "web-1"), "pin");
  const allocation = { id: "sidecar", clientId: "id-1", createIndex: 1, isEvicted: true, evictorId: "other" };
  const world = {
    withoutSidecar: ["web-1", "server"],
    allocations: [allocation],
    excluded: [] as string[],
    isEligible: true,
    hasEvictor: true,
    listings: 0,
  };
  const nomad = {
    evictions: {
      newestAllocations: async () => {
        world.listings += 1;
        return world.allocations;
      },
      jobOfAllocation: async () => {
        if (world.hasEvictor) return "logs";
        throw new NomadError("not-found", "allocation", "unknown allocation");
      },
      excludedClients: async () => world.excluded,
    },
    steering: { client: async () => ({ consulNode: "web-1" }) },
    clients: async () => [{ id: "id-1", isEligible: world.isEligible }],
  };
  const evictions = new Evictions(partialDeps({ consul, clock, nomad: nomad as never }));
  const afterFiveMinutes = async () => {
    for (const endMs = clock.ms + 300_000; clock.ms < endMs; clock.ms += 10_000)
      await evictions.update("dc1", new Set(world.withoutSidecar), signal);
    return evictions.sidecars;
  };
  return { world, allocation, afterFiveMinutes };
}

describe("Evictions", () => {
  test("names the evicting job, also after Nomad has collected the allocation", async () => {
    const { world, afterFiveMinutes } = await cluster();
    expect(await afterFiveMinutes()).toEqual(EVICTED);
    world.allocations = [];
    expect(await afterFiveMinutes()).toEqual(EVICTED);
  });

  test("reports an eviction whose cause Nomad has forgotten", async () => {
    const { world, afterFiveMinutes } = await cluster();
    world.hasEvictor = false;
    expect(await afterFiveMinutes()).toEqual([{ node: "web-1", job: "" }]);
  });

  test.each([
    { when: "has its sidecar back", change: { withoutSidecar: ["server"] } },
    { when: "is excluded", change: { excluded: ["id-1"] } },
    { when: "is drained", change: { isEligible: false } },
  ])("ends the report when the client $when", async ({ change }) => {
    const { world, afterFiveMinutes } = await cluster();
    expect(await afterFiveMinutes()).toEqual(EVICTED);
    Object.assign(world, change);
    expect(await afterFiveMinutes()).toEqual([]);
  });

  test("asks Nomad once about a stopped sidecar, and never about a node that had none", async () => {
    const { world, allocation, afterFiveMinutes } = await cluster();
    world.withoutSidecar = ["server"];
    await afterFiveMinutes();
    expect(world.listings).toBe(0);
    allocation.isEvicted = false;
    world.withoutSidecar.push("web-1");
    expect(await afterFiveMinutes()).toEqual([]);
    expect(world.listings).toBe(1);
  });
});
