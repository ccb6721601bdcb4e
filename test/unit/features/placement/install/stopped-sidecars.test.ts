import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { pinKey } from "../../../../../src/beacon/records/consul-documents.js";
import { StoppedSidecars } from "../../../../../src/features/placement/install/stopped-sidecars.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { manualClock } from "../../../../harness/manual-clock.js";
import { partialDeps } from "../../../../harness/selection.js";

const { signal } = new AbortController();
const EVICTED = [{ node: "web-1", job: "logs" }];

/** Nomad has evicted the sidecar of web-1 for the job `logs`. */
async function cluster() {
  const [consul, clock] = [new KvStore(), manualClock()];
  await consul.kvPut(pinKey("dc1", "web-1"), "pin");
  const allocation = {
    id: "sidecar",
    clientId: "id-1",
    createIndex: 1,
    isEvicted: true,
    isLost: false,
    evictorId: "other",
  };
  const world = {
    withoutSidecar: ["web-1", "server"],
    allocations: [allocation],
    excluded: [] as string[],
    isEligible: true,
    isReady: true,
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
    steering: { client: async () => ({ id: "id-1", consulNode: "web-1" }) },
    clients: async () => [{ id: "id-1", isEligible: world.isEligible, isReady: world.isReady }],
  };
  const stopped = new StoppedSidecars(partialDeps({ consul, clock, nomad: nomad as never }));
  const afterFiveMinutes = async () => {
    for (const endMs = clock.ms + 300_000; clock.ms < endMs; clock.ms += 10_000)
      await stopped.update("dc1", new Set(world.withoutSidecar), signal);
    return stopped.evicted;
  };
  return { world, allocation, afterFiveMinutes, stopped, clock };
}

describe("StoppedSidecars", () => {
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

describe("StoppedSidecars after missed heartbeats", () => {
  async function lostSidecar() {
    const parts = await cluster();
    Object.assign(parts.allocation, { isEvicted: false, isLost: true });
    const lostAfterFiveMinutes = async () => {
      expect(await parts.afterFiveMinutes()).toEqual([]);
      return parts.stopped.lost.map(({ node, client, sinceMs }) => ({ node, id: client.id, sinceMs }));
    };
    return { ...parts, lostAfterFiveMinutes };
  }

  test("reports the client from when it is ready, also after Nomad has collected the allocation", async () => {
    const { world, clock, lostAfterFiveMinutes } = await lostSidecar();
    world.isReady = false;
    expect(await lostAfterFiveMinutes()).toEqual([]);
    world.isReady = true;
    const lost = [{ node: "web-1", id: "id-1", sinceMs: clock.nowMs() }];
    expect(await lostAfterFiveMinutes()).toEqual(lost);
    world.allocations = [];
    expect(await lostAfterFiveMinutes()).toEqual(lost);
  });

  test("ends the report when Nomad places a new sidecar, even if that does not start", async () => {
    const { allocation, world, lostAfterFiveMinutes } = await lostSidecar();
    expect(await lostAfterFiveMinutes()).toHaveLength(1);
    allocation.isLost = false;
    expect(await lostAfterFiveMinutes()).toEqual([]);
    const { listings } = world;
    await lostAfterFiveMinutes();
    expect(world.listings).toBe(listings);
  });

  test.each([{ withoutSidecar: [] }, { excluded: ["id-1"] }, { isEligible: false }])(
    "ends the report with %j",
    async (change) => {
      const { world, lostAfterFiveMinutes } = await lostSidecar();
      expect(await lostAfterFiveMinutes()).toHaveLength(1);
      Object.assign(world, change);
      expect(await lostAfterFiveMinutes()).toEqual([]);
    },
  );
});
