/** Tests in virtual time that the leader stops an allocation only while the rest of its group serves. */
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel, type ModelAllocation } from "../../../../harness/eligibility-model.js";

const RUNNING = { State: "running", Restarts: 0, StartedAt: "2026-01-01T00:00:00Z" };
const MAIN = { Name: "main" };
const checked = (Provider: string, check: object = {}) => ({
  Services: [{ Provider, Checks: [{ Name: "http", ...check }] }],
});
const withTask = (Lifecycle: object, more = {}) => ({ Tasks: [MAIN, { Name: "extra", Lifecycle, ...more }] });
const tasks = (TaskStates: object) => ({ fields: { TaskStates: { main: RUNNING, ...TaskStates } } });

/** The allocations on node 3 should leave it, for its rank or because it is bad. */
function cluster({ motive = "rank", on = [1, 2, 3], group = {} as object }) {
  const model = new EligibilityModel(4);
  model.ranks = [1, 1, 3, 1];
  const job = model.addJob("api", on, {
    hasMeta: motive === "bad node",
    followsRanks: motive === "rank",
    group: { Affinities: rankAffinities("near"), Tasks: [MAIN], ...checked("consul"), ...group },
  });
  if (motive === "bad node") model.set(3, "bad");
  model.startFollowingLeader(motive === "bad node" ? "on" : "off", 120_000);
  const stops = () => model.calls.filter((call) => call.startsWith("stop"));
  return { model, job, stops };
}

interface Case {
  title: string;
  group?: object;
  sibling?: Partial<ModelAllocation>;
  fault?: (model: EligibilityModel) => unknown;
}

describe.each(["rank", "bad node"])("StopGuard before a move for a %s", (motive) => {
  async function play({ group = {}, sibling, fault }: Case) {
    const { model, job, stops } = cluster({ motive, group });
    await model.pass(110);
    Object.assign(job.allocations[0]!, sibling);
    fault?.(model);
    await model.pass(100);
    expect(model.errors).toEqual([]);
    return stops();
  }

  test.each<Case>([
    { title: "fails a check in Consul", sibling: { checks: { http: "critical" } } },
    { title: "has a warning in Consul", sibling: { checks: { http: "warning" } } },
    { title: "fails a check in Nomad", group: checked("nomad"), sibling: { checks: { http: "critical" } } },
    { title: "lacks its check in Consul", sibling: { checks: {} } },
    { title: "lacks its check in Nomad", group: checked("nomad"), sibling: { checks: {} } },
    { title: "lacks a task's check", group: { Tasks: [{ ...MAIN, ...checked("consul", { Name: "tcp" }) }] } },
    {
      title: "fails a check whose warnings are ignored",
      group: checked("consul", { OnUpdate: "ignore_warnings" }),
      sibling: { checks: { http: "critical" } },
    },
    { title: "waits for a restart", sibling: tasks({ main: { State: "pending", Restarts: 9 }, proxy: RUNNING }) },
    { title: "lacks its sidecar task", group: withTask({ Hook: "prestart", Sidecar: true }) },
    { title: "runs another version", sibling: { jobVersion: 7 } },
    { title: "has a dead Consul agent", fault: (model) => model.deadAgents.add("node-1") },
    { title: "has no Consul node", fault: (model) => (model.client(1).consulNode = undefined) },
    { title: "is hidden by Consul's ACLs", fault: (model) => (model.mayReadServices = false) },
    {
      title: "is hidden by Nomad's ACLs",
      group: checked("nomad"),
      fault: (model) => model.failures.set("checks api-0", "permission"),
    },
  ])("stops nothing if a sibling $title", async (one) => {
    expect(await play(one)).toEqual([]);
  });

  test.each<Case>([
    { title: "passes its check in Consul" },
    { title: "passes its check in Nomad", group: checked("nomad") },
    { title: "declares no check", group: { Services: null }, fault: (model) => (model.mayReadServices = false) },
    { title: "started too slowly for Nomad", sibling: { fields: { DeploymentStatus: { Healthy: false } } } },
    { title: "restarted long ago", sibling: tasks({ main: { ...RUNNING, Restarts: 3 } }) },
    { title: "has a Consul node with another name", fault: (model) => (model.client(1).consulNode = "ip-10-0-0-1") },
    {
      title: "has finished its prestart task",
      group: withTask({ Hook: "prestart" }, checked("consul")),
      sibling: tasks({ extra: { State: "dead", Restarts: 0 } }),
    },
    {
      title: "fails an ignored check",
      group: checked("consul", { OnUpdate: "ignore" }),
      sibling: { checks: { http: "critical" } },
    },
    {
      title: "has an ignored warning",
      group: checked("consul", { OnUpdate: "ignore_warnings" }),
      sibling: { checks: { http: "warning" } },
    },
  ])("stops the allocation if a sibling $title", async (one) => {
    expect(await play(one)).toEqual(["stop api-2"]);
  });

  test.each([
    { title: "during a pause", pause: { isPaused: true } },
    { title: "if only the last read finds a pause", pause: { allowsMoves: async () => false } },
  ])("stops nothing $title", async ({ pause }) => {
    const { model, stops } = cluster({ motive });
    const resumed = { ...model.pause };
    Object.assign(model.pause, pause);
    await model.pass(300);
    expect(stops()).toEqual([]);
    Object.assign(model.pause, resumed);
    await model.pass(100);
    expect(stops()).toEqual(["stop api-2"]);
  });

  test("skips the stop while a slow write outdates the reading", async () => {
    const { model, stops } = cluster({ motive });
    const put = model.kv.kvPut.bind(model.kv);
    model.kv.kvPut = (...args) => model.time.sleep(6_000).then(() => put(...args));
    await model.pass(400);
    expect(stops()).toEqual([]);
    model.kv.kvPut = put;
    await model.pass(100);
    expect(stops()).toEqual(["stop api-2"]);
  });

  test.each([
    { title: "the group's min_healthy_time", minHealthySeconds: 150, restarts: 0, seconds: 150 },
    { title: "a minute after a restart", minHealthySeconds: 10, restarts: 1, seconds: 60 },
  ])("counts a sibling only after $title", async ({ minHealthySeconds, restarts, seconds }) => {
    const { model, job, stops } = cluster({ motive, group: { Update: { MinHealthyTime: minHealthySeconds * 1e9 } } });
    await model.pass(110);
    const StartedAt = new Date(model.time.nowMs()).toISOString();
    Object.assign(job.allocations[1]!, tasks({ main: { ...RUNNING, Restarts: restarts, StartedAt } }));
    await model.pass(seconds - 1);
    expect(stops()).toEqual([]);
    await model.pass(40);
    expect(stops()).toEqual(["stop api-2"]);
  });
});

describe("StopGuard with failing allocations that should move", () => {
  test.each([
    { title: "moves a lone failing one first", on: [3, 3, 3], failing: [1], isFaulty: false, stopped: ["stop api-1"] },
    { title: "spares the only one that serves", on: [3, 3, 3], failing: [1, 2], isFaulty: false, stopped: [] },
    {
      title: "moves one of two off a faulty node",
      on: [3, 3, 3],
      failing: [1, 2],
      isFaulty: true,
      stopped: ["stop api-1"],
    },
    { title: "waits for one on another node", on: [1, 2, 3], failing: [1, 2], isFaulty: true, stopped: [] },
  ])("$title", async ({ on, failing, isFaulty, stopped }) => {
    const { model, job, stops } = cluster({ on });
    for (const index of failing) job.allocations[index]!.checks = { http: "critical" };
    if (isFaulty) {
      model.ranks = [1, 1, 6, 1];
      model.set(3, "bad");
    }
    await model.pass(200);
    expect(stops()).toEqual(stopped);
  });
});
