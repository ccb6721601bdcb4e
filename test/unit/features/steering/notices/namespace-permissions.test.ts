import { NomadError } from "../../../../../src/agents/nomad/api.js";
import type { MovableJob } from "../../../../../src/agents/nomad/steering/jobs.js";
import { NamespacePermissions } from "../../../../../src/features/steering/notices/namespace-permissions.js";
import { manualClock } from "../../../../harness/manual-clock.js";

const { signal } = new AbortController();
const JOBS = ["prod", "test"].flatMap((namespace) => ["a", "b", "c"].map((jobId) => ({ namespace, jobId })));

describe("NamespacePermissions", () => {
  test("plans one valid job of each namespace, and finds a granted permission within a minute", async () => {
    const clock = manualClock();
    const errors = new Map<string, NomadError["code"]>([
      ["prod/a", "rejected"],
      ["prod/b", "permission"],
    ]);
    const plans: string[] = [];
    const permissions = new NamespacePermissions({
      ownNamespace: "default",
      clock,
      jobs: { get: async (name) => ({ groups: new Map(), ...name }) as MovableJob },
      nomad: {
        planExtraAllocation: async ({ namespace, jobId }) => {
          plans.push(`${namespace}/${jobId}`);
          const code = errors.get(`${namespace}/${jobId}`);
          if (code !== undefined) throw new NomadError(code, "plan", code);
          return [];
        },
      },
    });
    for (; clock.ms < 60_000; clock.ms += 20_000) await permissions.update(JOBS, signal);
    expect(plans.splice(0)).toEqual(["prod/a", "prod/b", "test/a"]);
    expect(permissions.results()).toEqual([
      { name: "default" },
      { name: "prod", refusal: "permission" },
      { name: "test" },
    ]);

    errors.clear();
    await permissions.update(JOBS, signal);
    expect(plans).toEqual(["prod/a"]);
    expect(permissions.results()).toContainEqual({ name: "prod" });
  });
});
