/** Tests in virtual time that the leader stops an allocation only while the rest of its group serves. */
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel, type ModelAllocation } from "../../../../harness/eligibility-model.js";

const RUNNING = { State: "running", Restarts: 0, StartedAt: "2026-01-01T00:00:00Z" };
const MAIN = { Name: "main", ShutdownDelay: 5e9 };
const checked = (Provider: string, check: object = {}) => ({
  Services: [{ Provider, Checks: [{ Name: "http", ...check }] }],
});
const withTask = (Lifecycle: object, more = {}) => ({ Tasks: [MAIN, { ...MAIN, Name: "extra", Lifecycle, ...more }] });
const tasks = (TaskStates: object) => ({ fields: { TaskStates: { main: RUNNING, ...TaskStates } } });
const TEMPLATE = "Restart Signaled/Template with change_mode restart re-rendered";
const events = (...texts: string[]) =>
  texts.map((text) => text.split("/")).map(([Type, DisplayMessage], i) => ({ Type, DisplayMessage, Time: i + 1 }));

/** The allocations on node 3 should leave it, for its rank or because it is bad. */
function cluster({ motive = "rank", onNodes = [1, 2, 3], group = {} as object }) {
  const model = new EligibilityModel(4);
  model.ranks = [1, 1, 3, 1];
  const job = model.addJobOnNodes("api", onNodes, {
    hasMeta: motive === "bad node",
    followsRanks: motive === "rank",
    group: { Affinities: rankAffinities("near"), ShutdownDelay: 5e9, Tasks: [MAIN], ...checked("consul"), ...group },
  });
  if (motive === "bad node") model.setNode(3, "bad");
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
    await model.passSeconds(110);
    Object.assign(job.allocations[0]!, sibling);
    fault?.(model);
    await model.passSeconds(100);
    expect(model.errors).toEqual([]);
    return stops();
  }

  test.each<Case>([
    { title: "fails a check in Consul", sibling: { checks: { http: "critical" } } },
    { title: "has a warning in Consul", sibling: { checks: { http: "warning" } } },
    { title: "fails a check in Nomad", group: checked("nomad"), sibling: { checks: { http: "critical" } } },
    { title: "lacks its check in Consul", sibling: { checks: {} } },
    { title: "lacks its check in Nomad", group: checked("nomad"), sibling: { checks: {} } },
    { title: "is not in Nomad's registry", group: checked("nomad"), sibling: { isDeregistered: true } },
    {
      title: "has no check, and is not in Nomad's registry",
      group: { Services: [{ Provider: "nomad" }] },
      sibling: { isDeregistered: true },
    },
    {
      title: "has a registration that cannot be read",
      group: checked("nomad"),
      fault: (model) => model.failures.set("services api", "permission"),
    },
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
    { title: "has a warning on its node", fault: (model) => model.warningNodes.add("node-1") },
    {
      title: "has no check, and a dead agent",
      group: { Services: [{}] },
      fault: (model) => model.deadAgents.add("node-1"),
    },
    {
      title: "has no check, and is hidden",
      group: { Services: [{}] },
      fault: (model) => (model.mayReadServices = false),
    },
    {
      title: "has one result for two different checks in Nomad",
      group: { Services: [...checked("nomad").Services, ...checked("nomad", { Path: "/b" }).Services] },
    },
    {
      title: "was told to restart, and still runs",
      sibling: tasks({ main: { ...RUNNING, Events: events("Started", TEMPLATE) } }),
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
      title: "has one result for two equal checks in Nomad",
      group: { Services: [...checked("nomad").Services, ...checked("nomad").Services] },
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
    await model.passSeconds(300);
    expect(stops()).toEqual([]);
    Object.assign(model.pause, resumed);
    await model.passSeconds(100);
    expect(stops()).toEqual(["stop api-2"]);
  });

  test.each([
    ["running", "successful"],
    ["paused", "failed"],
    ["pending", "cancelled"],
    ["initializing", "successful"],
    ["blocked", "successful"],
    ["unblocking", "successful"],
  ])("waits while the job's deployment is %s, until it is %s", async (active, ended) => {
    const { model, job, stops } = cluster({ motive });
    job.deployment = active;
    await model.passSeconds(300);
    expect(stops()).toEqual([]);
    job.deployment = ended;
    await model.passSeconds(60);
    expect(stops()).toEqual(["stop api-2"]);
  });

  test.each([
    { key: "ibrl_follow_ranks", prevents: "rank" },
    { key: "ibrl_leave_bad_hosts", prevents: "bad node" },
  ])("a group that turns $key off stays only for a $prevents", async ({ key, prevents }) => {
    expect(await play({ title: "", group: { Meta: { [key]: "false" } } })).toEqual(
      motive === prevents ? [] : ["stop api-2"],
    );
  });

  test("a group whose template lists its own service leaves only a bad node", async () => {
    const Templates = [{ EmbeddedTmpl: '{{ range service "web" }}', ChangeMode: "restart" }];
    const group = { Services: [{ Name: "web" }], Tasks: [{ ...MAIN, Templates }] };
    expect(await play({ title: "", group })).toEqual(motive === "rank" ? [] : ["stop api-2"]);
  });

  test("a deployment that cannot place another group is no passing wait", async () => {
    const { model, job, stops } = cluster({ motive });
    Object.assign(job, { deployment: "running", unplacedGroup: "exports" });
    await model.passSeconds(300);
    expect(stops()).toEqual([]);
    expect(JSON.stringify(await model.ledger())).toContain("Nomad finds no node for the group exports");
  });

  test("a deployment that lists only other groups holds nothing back", async () => {
    const { model, job, stops } = cluster({ motive });
    Object.assign(job, { deployment: "running", deployedGroup: "nightly", unplacedGroup: "exports" });
    await model.passSeconds(210);
    expect(stops()).toEqual(["stop api-2"]);
  });

  test("stops nothing if the deployment cannot be read", async () => {
    expect(await play({ title: "", fault: (model) => model.failures.set("deployment api", "permission") })).toEqual([]);
  });

  test("skips the stop while a slow write outdates the reading", async () => {
    const { model, stops } = cluster({ motive });
    const put = model.kv.kvPut.bind(model.kv);
    model.kv.kvPut = (...args) => model.time.sleep(6_000).then(() => put(...args));
    await model.passSeconds(400);
    expect(stops()).toEqual([]);
    model.kv.kvPut = put;
    await model.passSeconds(100);
    expect(stops()).toEqual(["stop api-2"]);
  });

  test.each([
    { title: "the group's min_healthy_time", minHealthySeconds: 150, restarts: 0, seconds: 150 },
    { title: "a minute after a restart", minHealthySeconds: 10, restarts: 1, seconds: 60 },
    {
      title: "two minutes without a check",
      minHealthySeconds: 10,
      restarts: 0,
      seconds: 120,
      group: { Services: [{}] },
    },
    {
      title: "a longer min_healthy_time without a check",
      minHealthySeconds: 200,
      restarts: 0,
      seconds: 200,
      group: { Services: [{}] },
    },
  ])("counts a sibling only after $title", async ({ minHealthySeconds, restarts, seconds, group }) => {
    const { model, job, stops } = cluster({
      // A group without a check leaves only a bad node.
      motive: group === undefined ? motive : "bad node",
      group: { Update: { MinHealthyTime: minHealthySeconds * 1e9 }, ...group },
    });
    await model.passSeconds(110);
    const StartedAt = new Date(model.time.nowMs()).toISOString();
    Object.assign(job.allocations[1]!, tasks({ main: { ...RUNNING, Restarts: restarts, StartedAt } }));
    await model.passSeconds(seconds - 1);
    expect(stops()).toEqual([]);
    await model.passSeconds(40);
    expect(stops()).toEqual(["stop api-2"]);
  });
});

describe("StopGuard with failing allocations that should move", () => {
  test.each([
    {
      title: "moves a lone failing one first",
      onNodes: [3, 3, 3],
      failing: [1],
      isFaulty: false,
      stopped: ["stop api-1"],
    },
    { title: "spares the only one that serves", onNodes: [3, 3, 3], failing: [1, 2], isFaulty: false, stopped: [] },
    {
      title: "moves one of two off a faulty node",
      onNodes: [3, 3, 3],
      failing: [1, 2],
      isFaulty: true,
      stopped: ["stop api-1"],
    },
    { title: "waits for one on another node", onNodes: [1, 2, 3], failing: [1, 2], isFaulty: true, stopped: [] },
  ])("$title", async ({ onNodes, failing, isFaulty, stopped }) => {
    const { model, job, stops } = cluster({ onNodes });
    for (const index of failing) job.allocations[index]!.checks = { http: "critical" };
    if (isFaulty) {
      model.ranks = [1, 1, 6, 1];
      model.setNode(3, "bad");
    }
    await model.passSeconds(200);
    expect(stops()).toEqual(stopped);
  });
});

describe("StopGuard and what callers get", () => {
  const [UP, WARN, DOWN] = [{ ready: "passing" }, { ready: "warning" }, { ready: "critical" }] as const;
  const READY = { Checks: [{ Name: "ready", OnUpdate: "ignore" }] };
  const CONNECT = { Connect: { SidecarService: {} }, ...READY };
  type Services = NonNullable<ModelAllocation["services"]>;
  const web = (...all: Services[string][]) => all.map((checks) => ({ web: checks }));
  const proxied = (proxy: Services[string], checks = {}) => ({ web: checks, "web-sidecar-proxy": proxy });
  const meshStandby = proxied({ "Connect Sidecar Aliasing web": "critical" }, DOWN);

  async function outcome({ model, stops }: ReturnType<typeof cluster>) {
    await model.passSeconds(200);
    expect(model.errors).toEqual([]);
    return stops().length > 0 ? "moves" : (await model.stayCodes()).join();
  }

  /** The third allocation should move. */
  function serving(Services: object[], registered: Services[], motive = "rank") {
    const made = cluster({ motive, group: { Services } });
    registered.forEach((services, i) => (made.job.allocations[i]!.services = services));
    return made;
  }

  describe.each(["consul", "nomad"])("in the registry of %s", (Provider) => {
    test.each<[string, string, Services[]]>([
      ["the active instance", "serves-alone", web(DOWN, DOWN, UP)],
      ["a standby", "moves", web(UP, DOWN, DOWN)],
      ["one of two ready instances", "too-few-serving", web(UP, DOWN, UP)],
      ["a group that is not ready", "none-serving", web(DOWN, DOWN, DOWN)],
      ["names by index", "moves", [{ a: UP }, { b: UP }, { c: UP }]],
      ["names by index with a sibling down", "too-few-serving", [{ a: DOWN }, { b: UP }, { c: UP }]],
      ["a hidden instance beside standbys", "health-unknown", [...web(DOWN, DOWN), {}]],
      ["a hidden instance, which could be a primary, beside passing ones", "health-unknown", [...web(UP, UP), {}]],
    ])("%s: %s", async (_, expected, registered) => {
      expect(await outcome(serving([{ Provider, ...READY }], registered))).toBe(expected);
    });
  });

  test.each<[string, string, object[], Services[]]>([
    ["a warning beside warnings", "moves", [READY], web(WARN, UP, WARN)],
    ["a passing instance beside warnings", "too-few-serving", [READY], web(WARN, WARN, UP)],
    ["a warning beside failures", "serves-alone", [READY], web(DOWN, DOWN, WARN)],
    [
      "the leader in a second service",
      "serves-alone",
      [{}, READY],
      [DOWN, DOWN, UP].map((leader) => ({ all: {}, leader })),
    ],
    ["a group that only serves metrics", "none-serving", [{}, READY], Array(3).fill({ metrics: {}, web: DOWN })],
    [
      "a standby whose check has a variable name",
      "moves",
      [{ OnUpdate: "ignore", Checks: [{ Name: "r${X}y" }] }],
      web(UP, DOWN, DOWN),
    ],
    ["working proxies", "moves", [CONNECT], [proxied(UP, UP), proxied(UP, UP), proxied(UP, UP)]],
    ["a sibling's broken proxy", "unhealthy", [CONNECT], [proxied(DOWN, UP), proxied(UP, UP), proxied(UP, UP)]],
    ["hidden proxies", "health-unknown", [CONNECT], web(UP, UP, UP)],
    ["a standby with a proxy", "moves", [CONNECT], [proxied(UP, UP), meshStandby, meshStandby]],
  ])("%s: %s", async (_, expected, declared, registered) => {
    expect(await outcome(serving(declared, registered))).toBe(expected);
  });

  test("a group that is not ready still leaves a bad node", async () => {
    expect(await outcome(serving([READY], web(DOWN, DOWN, DOWN), "bad node"))).toBe("moves");
  });

  test("a hidden instance stays unless all of its siblings pass", async () => {
    const made = cluster({ onNodes: [1, 1, 2, 3] });
    made.model.warningNodes.add("node-2");
    made.job.allocations[3]!.services = {};
    expect(await outcome(made)).toBe("health-unknown");
  });

  test.each([
    ["3", "moves"],
    ["4", "too-few-healthy"],
  ])(
    "an ibrl_min_healthy of %s, with one of five allocations on an unresponsive node: %s",
    async (minimum, expected) => {
      const made = cluster({ onNodes: [1, 1, 2, 4, 3], group: { Meta: { ibrl_min_healthy: minimum } } });
      made.model.setNode(4, "unresponsive");
      expect(await outcome(made)).toBe(expected);
    },
  );

  test.each(["unresponsive", "bad"] as const)(
    "names the node as the cause if a sibling passes its checks on a node that is %s",
    async (condition) => {
      const made = cluster({ motive: "bad node", onNodes: [1, 4, 3] });
      made.model.setNode(4, condition);
      expect(await outcome(made)).toContain("too-few-healthy");
      const stay = (await made.model.ledger()).following?.stays.find(({ allocationId }) => allocationId === "api-2");
      expect(stay?.reason).toMatch(/^The group also runs on nomad-4, which is faulty or .* even if its checks pass/);
    },
  );

  test("counts a sibling on a degraded node", async () => {
    const made = cluster({ motive: "bad node" });
    made.model.setNode(2, "unclear");
    expect(await outcome(made)).toBe("moves");
  });

  test.each([
    ["true", ["stop api-2"]],
    ["false", []],
  ])("a group's ibrl_cross_datacenters of %s applies instead of its job's", async (value, expected) => {
    const { model, job, stops } = cluster({ group: { Meta: { ibrl_cross_datacenters: value } } });
    job.fields = { Meta: { ibrl_follow_ranks: "true", ibrl_cross_datacenters: "true" } };
    model.client(3).datacenter = "dc2";
    await model.passSeconds(200);
    expect(stops()).toEqual(expected);
  });

  test("allocations leave a node whose warning they share", async () => {
    const made = cluster({ onNodes: [3, 3, 3] });
    made.model.warningNodes.add("node-3");
    expect(await outcome(made)).toBe("moves");
  });

  test.each([
    ["server runs", "moves", RUNNING],
    ["server has crashed", "unhealthy", { State: "pending", Restarts: 2 }],
    ["server has exited", "too-few-serving", { State: "dead", Restarts: 0 }],
    ["script has finished", "moves", { State: "dead", Restarts: 1 }],
  ])("a sibling's poststart %s: %s", async (title, expected, state) => {
    const services = title.startsWith("server") ? checked("consul") : {};
    const made = cluster({ group: { Services: null, ...withTask({ Hook: "poststart" }, services) } });
    made.job.allocations.forEach((one, i) => Object.assign(one, tasks({ extra: i === 0 ? state : RUNNING })));
    expect(await outcome(made)).toBe(expected);
  });

  test.each([
    { Attempts: 0, Unlimited: false, isFaulty: false, expected: "not-rescheduled" },
    { Attempts: 0, Unlimited: false, isFaulty: true, expected: "moves" },
    { Attempts: 0, Unlimited: true, isFaulty: false, expected: "moves" },
    { Attempts: 2, Unlimited: false, isFaulty: false, expected: "moves" },
  ])("the reschedule block: %j", async ({ isFaulty, expected, ...ReschedulePolicy }) => {
    const made = cluster({ group: { ReschedulePolicy } });
    if (isFaulty) {
      made.model.ranks = [1, 1, 6, 1];
      made.model.setNode(3, "bad");
    }
    expect(await outcome(made)).toBe(expected);
  });
});

describe("MoveTracker with a replacement that restarts", () => {
  const CRASH = ["Terminated", "Restarting"];

  async function restart(State: string, history: string[], more: Partial<ModelAllocation> = {}) {
    const { model, job } = cluster({});
    await model.passSeconds(160);
    const Events = events("Started", ...history, ...(State === "running" ? ["Started"] : []));
    const StartedAt = new Date(model.time.nowMs()).toISOString();
    Object.assign(job.allocations[3]!, tasks({ main: { State, Restarts: 1, StartedAt, Events } }), more);
    await model.passSeconds(30);
    return model;
  }

  describe.each(["pending", "running"])("and is %s", (state) => {
    test.each([
      ["a template", false, [TEMPLATE, ...CRASH]],
      ["a secret", false, ["Restart Signaled/Vault: new Vault token acquired", ...CRASH]],
      ["a person", false, ["Restart Signaled/User requested task to restart", ...CRASH]],
      ["check_restart", true, ['Restart Signaled/healthcheck: check "http" unhealthy', ...CRASH]],
      ["a crash after a template", true, [TEMPLATE, ...CRASH, "Started", ...CRASH]],
      ["a failed start after a template", true, [TEMPLATE, ...CRASH, "Driver Failure", "Restarting"]],
      ["a forgotten cause", true, []],
    ])("%s is a failure: %s", async (_, isFailure, history) => {
      const model = await restart(state, history);
      expect((await model.ledger()).lastFailure !== undefined).toBe(isFailure);
    });
  });

  test("the deadline still applies", async () => {
    const model = await restart("pending", [TEMPLATE, ...CRASH]);
    await model.passSeconds(300);
    expect((await model.ledger()).lastFailure).toBeDefined();
  });

  test.each([
    ["passing", 0],
    ["critical", 1],
  ] as const)("a %s check leaves %i moves open", async (http, open) => {
    const model = await restart("running", [TEMPLATE, ...CRASH], { isHealthy: true, checks: { http } });
    expect((await model.ledger()).moves).toHaveLength(open);
  });
});
