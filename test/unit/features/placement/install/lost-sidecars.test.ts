import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { holdsOn } from "../../../../../src/agents/nomad/steering/stuck-job.js";
import { LostSidecars } from "../../../../../src/features/placement/install/lost-sidecars.js";
import { silentLogger } from "../../../../harness/loggers.js";
import { skippingClock } from "../../../../harness/manual-clock.js";
import { stuckServiceOn } from "../../../../harness/stuck-jobs.js";

const { signal } = new AbortController();

function leaderWith(lostIds: string[]) {
  const clock = skippingClock(0);
  const world = { lostIds, heldIds: [] as string[], unreachableId: "", isLeading: true };
  const calls: string[] = [];
  const note = (call: string) => void calls.push(`${clock.monoMs() / 1_000} s: ${call}`);
  const sidecars = new LostSidecars({
    stopped: {
      update: async (_, withoutSidecar) => expect([...withoutSidecar]).toEqual(world.lostIds),
      get lost() {
        return world.lostIds.map((id) => ({
          node: id,
          client: { id, name: id, pool: "default", datacenter: "dc1" },
          sinceMs: 0,
        }));
      },
    },
    nodes: async () => [
      { name: "measured", trust: "pinned" },
      ...world.lostIds.map((name) => ({ name, trust: "no-sidecar" as const })),
    ],
    nomad: {
      registerAgain: async (id) => {
        if (id === world.unreachableId) throw new NomadError("unreachable", "nodeMetadata", "no path to node");
        note(`register ${id}`);
      },
      volumes: { evaluateJob: async (jobId) => note(`evaluate ${jobId}`) },
    },
    holdsOn: async (clients) => holdsOn(clients, [stuckServiceOn(...world.heldIds)]),
    leads: () => (world.isLeading ? "dc1" : undefined),
    clock,
    logger: silentLogger,
  });
  const runFor = async (seconds: number) => {
    for (const endMs = clock.monoMs() + seconds * 1_000; clock.monoMs() < endMs; await clock.sleep(5_000))
      await sidecars.round(signal);
    return calls.splice(0);
  };
  return { world, runFor };
}

describe("LostSidecars", () => {
  test("lets each reachable client register again, and evaluates the job once after that", async () => {
    const { world, runFor } = leaderWith(["a", "b", "c"]);
    world.unreachableId = "a";
    expect(await runFor(50)).toEqual(["0 s: register b", "0 s: register c", "15 s: evaluate hypercore-ibrl"]);
  });

  test("changes a held client only once it is released", async () => {
    const { world, runFor } = leaderWith(["a"]);
    world.heldIds = ["a"];
    expect(await runFor(600)).toEqual([]);
    world.heldIds = [];
    expect(await runFor(10)).toEqual(["600 s: register a", "615 s: evaluate hypercore-ibrl"]);
  });

  test("tries ever less often while the sidecar stays away, and at once after the next loss", async () => {
    const { world, runFor } = leaderWith(["a"]);
    const registrations = (await runFor(12_000)).filter((call) => call.includes("register"));
    expect(registrations.map(parseFloat)).toEqual([0, 60, 180, 420, 900, 1_860, 3_780, 7_380, 10_980]);
    world.lostIds = [];
    await runFor(10);
    world.lostIds = ["a"];
    expect(await runFor(5)).toHaveLength(2);
  });

  test("asks at most 50 clients in a round", async () => {
    const { runFor } = leaderWith(Array.from({ length: 70 }, (_, i) => `client-${i}`));
    expect(await runFor(5)).toHaveLength(50 + 1);
    expect(await runFor(5)).toHaveLength(20 + 1);
  });

  test("does nothing without the lead", async () => {
    const { world, runFor } = leaderWith(["a"]);
    world.isLeading = false;
    expect(await runFor(60)).toEqual([]);
  });
});
