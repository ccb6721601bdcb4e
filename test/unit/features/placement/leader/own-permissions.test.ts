/** test/long/journey.test.ts takes permissions from a placer on real agents. */
import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { OwnPermissions } from "../../../../../src/features/placement/leader/own-permissions.js";
import type { SpawnResult } from "../../../../../src/features/pinned-workloads/workloads.js";
import { OwnProblems } from "../../../../../src/sidecar/self/own-problems.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

const SPAWNED: SpawnResult = {
  id: "ibrl-1",
  requestId: "1",
  url: "",
  node: "a",
  status: "running",
  decisionId: "d",
  failoverMs: 44_000,
  passedOver: [],
  policyWarnings: [],
  warnings: [],
};

async function startPlacer(denied: string[]) {
  const world = { denied, isNomadUp: true, hasOtherPlacer: false };
  const needing =
    <T>(right: string, value: T) =>
    async () => {
      if (!world.isNomadUp) throw new NomadError("no-leader", "call", "call: no leader");
      if (world.denied.includes(right)) throw new NomadError("permission", "call", `call: lacks ${right}`);
      return value;
    };
  const clock = new VirtualTime(0);
  const problems = new OwnProblems();
  const permissions = new OwnPermissions({
    consul: {
      deniedWrites: async (targets) => targets.filter(({ resource }) => world.denied.includes(`${resource}:write`)),
    },
    nomad: {
      permissionTests: {
        plan: needing("plan-job", true),
        submit: needing("submit-job", true),
        writeNodes: needing("node:write", true),
      },
      jobs: needing("list-jobs", { value: [], index: "1" }),
      job: needing("read-job", null),
      serverVersions: needing("node:read", []),
    },
    self: { nodeRef: { node: "a", datacenter: "dc1" }, problems },
    clock,
    drivers: ["exec"],
    writesNodes: true,
    hasOtherPlacer: async () => world.hasOtherPlacer,
  });
  const { signal } = new AbortController();
  void permissions.run(signal);
  await clock.pass(1_000);
  const said = () => problems.list().map(({ detail }) => detail);
  return { world, clock, permissions, said, spawn: () => permissions.checkFailover(Promise.resolve(SPAWNED), signal) };
}

describe("OwnPermissions", () => {
  test.each(["session:write", "key:write", "plan-job", "submit-job", "list-jobs", "read-job", "node:read"])(
    "names a missing %s, and promises no failover",
    async (right) => {
      const { said, spawn } = await startPlacer([right]);
      expect(said()).toEqual([expect.stringContaining(`lacks ${right}`)]);
      expect(await spawn()).toEqual({ ...SPAWNED, failoverMs: undefined, warnings: [expect.stringContaining(right)] });
    },
  );

  test("names a missing node:write, which a failover does not need", async () => {
    const { said, spawn } = await startPlacer(["node:write"]);
    expect(said()).toEqual([expect.stringContaining("lacks node:write")]);
    expect(await spawn()).toEqual(SPAWNED);
  });

  test("leaves the lead and the failover to another placer, if there is one", async () => {
    const { world, permissions, spawn } = await startPlacer(["submit-job"]);
    expect(await permissions.mayLead()).toBe(true);
    world.hasOtherPlacer = true;
    expect([await permissions.mayLead(), await spawn()]).toEqual([false, SPAWNED]);
  });

  test("notices a later loss and its repair, and learns nothing from an outage", async () => {
    const { world, clock, permissions } = await startPlacer([]);
    const after = async (change: Partial<typeof world>) => {
      Object.assign(world, change);
      await clock.pass(301_000);
      return permissions.missing;
    };
    expect(await after({ isNomadUp: false })).toBeUndefined();
    expect(await after({ isNomadUp: true, denied: ["read-job"] })).toBe("lacks read-job");
    expect(await after({ isNomadUp: false, denied: [] })).toBe("lacks read-job");
    expect(await after({ isNomadUp: true })).toBeUndefined();
  });
});
