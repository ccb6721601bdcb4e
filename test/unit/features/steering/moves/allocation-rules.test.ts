/** Tests in virtual time that the leader makes no move that is known to do harm. */
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const DELAY = { ShutdownDelay: 7e9 };
const SERVICE = { Services: [{ Name: "web", Checks: [{ Name: "http" }] }] };
const PROXY = { Name: "proxy", Lifecycle: { Hook: "prestart", Sidecar: true } };
const main = (fields: object = {}) => ({ Name: "main", ...fields });

interface Setup {
  /** The allocation on node 3 should leave it for its rank, for its fault, or because the node is ineligible. */
  motive?: "rank" | "fault" | "ineligible";
  group?: object;
  onNodes?: number[];
  prepare?: (model: EligibilityModel) => unknown;
}

/** Returns "moves", or the sentence that says why the allocation stays. */
async function outcome({ motive = "rank", group = {}, onNodes = [1, 2, 3], prepare }: Setup): Promise<string> {
  const model = new EligibilityModel(4);
  model.ranks = [1, 1, motive === "rank" ? 3 : 6, 1];
  if (motive !== "rank") model.setNode(3, "bad");
  model.addJobOnNodes("cart", onNodes, {
    followsRanks: motive !== "ineligible",
    group: { Affinities: rankAffinities("near"), ...SERVICE, ...DELAY, Tasks: [main()], ...group },
  });
  prepare?.(model);
  model.startFollowingLeader(motive === "ineligible" ? "on" : "off", 60_000);
  await model.passSeconds(240);
  expect(model.errors).toEqual([]);
  if (model.calls.some((call) => call.startsWith("stop cart"))) return "moves";
  const { following, refusals = [] } = await model.ledger();
  return [...(following?.stays ?? []), ...refusals].map(({ reason }) => reason).join(" ") || "stays";
}

async function expectToLeaveOnlyFaultyNodes(setup: Setup, reason: RegExp): Promise<void> {
  expect(await outcome(setup)).toMatch(reason);
  expect(await outcome({ ...setup, motive: "fault" })).toBe("moves");
  expect(await outcome({ ...setup, motive: "ineligible" })).toBe("moves");
}

describe("a group with services", () => {
  const NO_DELAY = { ShutdownDelay: null };
  const startBothTasks = (model: EligibilityModel) => {
    const TaskStates = Object.fromEntries(
      ["main", "proxy"].map((name) => [name, { State: "running", Restarts: 0, StartedAt: "2026-01-01T00:00:00Z" }]),
    );
    for (const one of model.jobs.get("cart")!.allocations) one.fields = { TaskStates };
  };

  test.each([
    { group: { Services: [{ Name: "web" }] }, remedy: /Add a check/ },
    { group: NO_DELAY, remedy: /"web" has no effective .* "20s" to the group\. Adding it restarts nothing/ },
    { group: { ...NO_DELAY, Tasks: [main(), { ...PROXY, ...DELAY }] }, remedy: /to the group\. / },
    { group: { ...NO_DELAY, Tasks: [main({ Leader: true }), { Name: "proxy", ...DELAY }] }, remedy: /to the group\. / },
    { group: { Services: null, Tasks: [main(SERVICE)] }, remedy: /to the task "main"/ },
  ])("leaves only a faulty node, and is told $remedy (case %#)", async ({ group, remedy }) => {
    await expectToLeaveOnlyFaultyNodes({ group, prepare: startBothTasks }, remedy);
  });

  test.each<Setup & { title: string }>([
    { title: "a check and the group's delay" },
    { title: "a delay in each main task", group: { ...NO_DELAY, Tasks: [main(DELAY)] } },
    { title: "a service and a delay in its task", group: { Services: null, Tasks: [main({ ...SERVICE, ...DELAY })] } },
    {
      title: "a delay in only the leader task",
      group: { ...NO_DELAY, Tasks: [main({ Leader: true, ...DELAY }), { Name: "proxy" }] },
      prepare: startBothTasks,
    },
    { title: "no service", group: { ...NO_DELAY, Services: null } },
    {
      title: "one allocation, and neither a check nor a delay",
      group: { ...NO_DELAY, Services: [{ Name: "web" }], Meta: { ibrl_min_healthy: "0" } },
      onNodes: [3],
    },
  ])("follows with $title", async (setup) => {
    expect(await outcome(setup)).toBe("moves");
  });
});

describe.each(["rank", "fault", "ineligible"] as const)("a pair with the motive %s", (motive) => {
  const pair = { motive, onNodes: [1, 3] };

  test("moves while its other allocation is healthy", async () => {
    expect(await outcome(pair)).toBe("moves");
    const prepare = (model: EligibilityModel) => (model.jobs.get("cart")!.allocations[0]!.isHealthy = false);
    expect(await outcome({ ...pair, prepare })).toMatch(/waits until the group is healthy/);
  });

  test.each(["2", "both"])("stays if its ibrl_min_healthy is %s", async (minimum) => {
    expect(await outcome({ ...pair, group: { Meta: { ibrl_min_healthy: minimum } } })).not.toBe("moves");
  });

  test("differs from a group of one, which stays", async () => {
    expect(await outcome({ motive, onNodes: [3] })).not.toBe("moves");
  });
});

describe("a group whose service another job's template lists", () => {
  const Templates = [{ EmbeddedTmpl: '{{ range service "web" }}', ChangeMode: "restart" }];
  const withBalancer = (Meta: object) => ({
    prepare: (model: EligibilityModel) =>
      model.addJobOnNodes("balancer", [4], { hasMeta: false, group: { Meta, Tasks: [main({ Templates })] } }),
  });

  test("leaves only a faulty node", async () => {
    await expectToLeaveOnlyFaultyNodes(withBalancer({}), /restart the job balancer, .*ibrl_may_restart = "true"/);
  });

  test("causes no plan while it stays", async () => {
    let plannedOn: unknown;
    await outcome({
      prepare(model) {
        withBalancer({}).prepare(model);
        ({ plannedOn } = model);
      },
    });
    expect(plannedOn).toEqual([]);
  });

  test("follows if that job accepts the restarts", async () => {
    expect(await outcome(withBalancer({ ibrl_may_restart: "true" }))).toBe("moves");
  });
});

describe.each(["consul", "nomad"])("an allocation with tags in the registry of %s", (Provider) => {
  const tagged = (...tags: string[][]): Setup => ({
    group: { Services: [{ ...SERVICE.Services[0], Provider }] },
    prepare: (model) => model.jobs.get("cart")!.allocations.forEach((one, i) => (one.tags = tags[i] ?? [])),
  });

  test.each([
    { tags: [["replica"], ["replica"], ["v7", "Master"]], tag: "Master" },
    { tags: [[], ["active"], ["active"]], tag: "active" },
  ])("leaves only a faulty node if the tags are $tags", async ({ tags, tag }) => {
    await expectToLeaveOnlyFaultyNodes(tagged(...tags), new RegExp(`"web" has the tag "${tag}".* switch the primary`));
  });

  test.each([
    { tags: [["primary"], ["replica"], ["replica"]] },
    { tags: [["active"], ["active"], ["active"]] },
    { tags: [[], [], ["blue"]] },
  ])("follows if the tags are $tags", async ({ tags }) => {
    expect(await outcome(tagged(...tags))).toBe("moves");
  });
});

describe("a primary whose tag Nomad resets", () => {
  const losingTag = (nextPrimary?: number): Setup => ({
    prepare: (model) => {
      const { allocations } = model.jobs.get("cart")!;
      allocations[2]!.tags = ["leader"];
      model.time.after(130_000, () =>
        allocations.forEach((one, i) => (one.tags = i === nextPrimary ? ["leader"] : [])),
      );
    },
  });

  test("stays until a sibling has the tag", async () => {
    expect(await outcome(losingTag())).toMatch(/has the tag "leader"/);
    expect(await outcome(losingTag(0))).toBe("moves");
  });
});

describe("a job whose update has failed", () => {
  /** The group `web` has the current version 6, and the group `batch` still runs version 4. */
  const halfUpdated = (Update: object, deployment = "failed") => ({
    prepare: (model: EligibilityModel) => {
      const job = model.jobs.get("cart")!;
      const web = { Name: "web", Count: 3, Affinities: rankAffinities("near") };
      Object.assign(job, { version: 6, deployment, deployedGroup: "batch" });
      job.fields = { TaskGroups: [web, { Name: "batch", Count: 1, Update }] };
      for (const one of job.allocations) one.jobVersion = 6;
      job.allocations.push({ ...job.allocations[0]!, id: "batch-0", name: "batch-0", group: "batch", jobVersion: 4 });
    },
  });
  const REVERT = /last update has failed.* `nomad job revert -namespace default cart 4`/;

  test.each(["rank", "fault", "ineligible"] as const)(
    "stops nothing after another group's canary: %s",
    async (motive) => {
      expect(await outcome({ motive, ...halfUpdated({ Canary: 1 }) })).toMatch(REVERT);
    },
  );

  test("stops nothing once Nomad has collected the failed deployment of another group", async () => {
    const prepare = (model: EligibilityModel) => {
      halfUpdated({ Canary: 0 }).prepare(model);
      delete model.jobs.get("cart")!.deployment;
    };
    expect(await outcome({ prepare })).toMatch(REVERT);
  });

  test("moves a group while only another one is being deployed, or has failed without canaries", async () => {
    expect(await outcome(halfUpdated({ Canary: 1 }, "running"))).toBe("moves");
    expect(await outcome(halfUpdated({ Canary: 0 }))).toBe("moves");
  });

  test.each([
    { deployment: "failed", reason: /`nomad job revert -namespace default cart 0`/ },
    { deployment: "running", reason: /until the job's deployment has ended/ },
  ])("tells an old allocation on a bad node of the $deployment deployment", async ({ deployment, reason }) => {
    const prepare = (model: EligibilityModel) => Object.assign(model.jobs.get("cart")!, { version: 2, deployment });
    expect(await outcome({ motive: "ineligible", prepare })).toMatch(reason);
  });
});

describe("a group that does not even leave a faulty node", () => {
  const VOLUME = { Volumes: { spool: { Type: "host" } } };
  const mounting = (...areReadOnly: boolean[]) => ({
    ...VOLUME,
    Tasks: [main({ VolumeMounts: areReadOnly.map((ReadOnly) => ({ Volume: "spool", ReadOnly })) })],
  });

  test.each([
    { group: { Disconnect: { Replace: false } }, reason: /replace = false, and two copies could run/ },
    { group: { PreventRescheduleOnLost: true }, reason: /two copies could run/ },
    { group: VOLUME, reason: /"spool" would stay behind.* ibrl_leave_data/ },
    { group: mounting(true, false), reason: /"spool" would stay behind/ },
    { group: { Tasks: [main({ Config: { volumes: ["/srv/mail:/mail"] } })] }, reason: /"\/srv\/mail" would stay/ },
  ])("is told $reason", async ({ group, reason }) => {
    expect(await outcome({ group, motive: "ineligible" })).toMatch(reason);
    expect(await outcome({ group, motive: "fault" })).not.toBe("moves");
    expect(await outcome({ group })).not.toBe("moves");
  });

  test.each([
    { Disconnect: { Replace: true } },
    { ...VOLUME, Meta: { ibrl_leave_data: "true" } },
    { Volumes: { certificates: { Type: "host", ReadOnly: true } } },
    mounting(true, true),
  ])("leaves it with %j", async (group) => {
    expect(await outcome({ group, motive: "ineligible" })).toBe("moves");
  });
});
