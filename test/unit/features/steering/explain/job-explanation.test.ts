/** Tests what `cluster explain` says about jobs that may use only some nodes. test/long checks the filters on Nomad. */
import type { SendNomadCall } from "../../../../../src/agents/nomad/api.js";
import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { steeringCalls } from "../../../../../src/agents/nomad/steering/calls.js";
import { userJobCalls } from "../../../../../src/agents/nomad/user-jobs.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { jobExplanationText } from "../../../../../src/cli/placement/jobs/job-explanation.js";
import { jobOverviewText } from "../../../../../src/cli/placement/jobs/job-overview.js";
import { explainJob, type ExplanationInputs } from "../../../../../src/features/steering/explain/job-explanation.js";
import { parseRankedJob, RankedJobReader } from "../../../../../src/features/steering/explain/ranked-job.js";
import { rankAffinities, rankConstraint } from "../../../../../src/features/steering/ranks/blocks.js";
import { candidate, decideOver, evaluator } from "../../../../harness/candidates.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

interface Setting extends Partial<ExplanationInputs> {
  /** The allocations run on these nodes. */
  on: number[];
  ranks?: number[];
  borrowers?: number[];
  job?: object;
  group?: object;
  /** Nomad says that these nodes fail a filter that contains the key. */
  failing?: Record<string, number[] | "refused">;
  deployment?: object;
  tags?: string[];
}

const PLAIN = { columns: Infinity, color: false };
/** Node 6 is alone in the pool "edge", and nodes 1 and 2 are in the datacenter "east". */
const LATENCIES_MS = [5, 5, 60, 60, 90, 150];
const CLIENTS = LATENCIES_MS.map((_, i) => ({
  ID: `client-${i + 1}`,
  Name: `node-${i + 1}`,
  Status: "ready",
  SchedulingEligibility: "eligible",
  Datacenter: ["east", "east", "west", "north", "north", "north"][i],
  NodePool: i === 5 ? "edge" : "default",
}));
const where = (LTarget: string, Operand: string, RTarget = "") => ({ Constraints: [{ LTarget, Operand, RTarget }] });
const ON_WORKERS = { group: where("${node.class}", "=", "worker"), failing: { worker: [1, 2] } };

function scriptedNomad({
  on,
  ranks = [1, 1, 3, 3, 4, 1],
  borrowers = [],
  job,
  group,
  failing = {},
  deployment,
}: Setting) {
  const filters: string[] = [];
  const TaskGroups = [{ Name: "web", Count: 3, Affinities: rankAffinities("fast"), ...group }];
  const Meta = { ibrl_follow_ranks: "true", ibrl_cross_datacenters: "true" };
  const running = {
    TaskGroup: "web",
    JobVersion: 0,
    ClientStatus: "running",
    DesiredStatus: "run",
    DeploymentStatus: { Healthy: true },
  };
  const listClients = (filter: string) => {
    filters.push(filter);
    if (filter.includes("borrowed_until")) return CLIENTS.filter((_, i) => borrowers.includes(i + 1));
    if (!filter.startsWith("not (")) return CLIENTS.filter((_, i) => filter.endsWith(`"${ranks[i]}"`));
    const [, failed = []] = Object.entries(failing).find(([text]) => filter.includes(text)) ?? [];
    if (failed === "refused") throw new NomadError("rejected", "nodes", "failed to read filter expression");
    return CLIENTS.filter((_, i) => failed.includes(i + 1));
  };
  const send: SendNomadCall = async ({ path, query }, decode) => {
    if (path === "/v1/nodes") return decode(listClients(query?.["filter"] ?? ""));
    if (path.endsWith("/deployment")) return decode(deployment ?? null);
    if (path.endsWith("/allocations"))
      return decode(on.map((n, i) => ({ ID: `alloc-${i}`, Name: `api.web[${i}]`, NodeID: `client-${n}`, ...running })));
    return decode({ ID: "api", Namespace: "default", Type: "service", Version: 0, Meta, TaskGroups, ...job });
  };
  return {
    reader: new RankedJobReader({
      eligibility: steeringCalls(send),
      userJobs: userJobCalls(send),
      health: new EligibilityModel(0).health(),
    }),
    filters,
  };
}

async function explanationOf(setting: Setting, name = { namespace: "default", jobId: "api" }) {
  const read = await scriptedNomad(setting).reader.read(name);
  const spawn = evaluator({ tags: setting.tags ?? [], scoring: { latency_weight: 1 } });
  const candidates = LATENCIES_MS.map((ms, i) => candidate(i + 1, { latencyUs: ms * 1_000 }));
  return explainJob(parseRankedJob(Buffer.from(JSON.stringify(read))), {
    nodes: CLIENTS.map(
      ({ ID, Name }) => ({ name: Name, trust: "pinned", state: { record: { nomadNodeId: ID } } }) as NodeView,
    ),
    decisions: new Map([["fast", await decideOver(candidates, { spawn })]]),
    warned: new Map(),
    stays: [{ allocationId: "alloc-0", reason: "It can move after 12:05 UTC." }],
    pauses: [],
    failedJobs: new Map(),
    currentPolicies: ["fast"],
    incomparable: [],
    rankedNames: ["fast", "*"],
    sourceArguments: [],
    ...setting,
  });
}

const explained = async (setting: Setting) => jobExplanationText(await explanationOf(setting), PLAIN);

test("explainJob says which ranks are borrowed, and that nothing moves for them", async () => {
  const text = await explained({ on: [3, 4, 1], borrowers: [1, 2, 4] });
  expect(text).toContain(
    [
      "alloc-2     node-1  1 (best, borrowed)",
      "alloc-0     node-3  3 (next best)",
      "alloc-1     node-4  3 (next best, borrowed)",
      "",
      "A new client has a borrowed rank until its sidecar has measured it.",
      "node-3 is worse than node-1, node-2 (rank 1, borrowed)",
      "node-4 is worse than node-1, node-2 (rank 1, borrowed)",
      "alloc-0: Nothing is moved for a borrowed rank, and all better ranks are borrowed.",
      "alloc-1: Nothing is moved off a node with a borrowed rank.",
    ].join("\n"),
  );
});

describe("explainJob, if the ranks do not fit the group", () => {
  test("compares only the allowed nodes, names the constraint, and prints the fix", async () => {
    expect((await explained({ on: [5, 5, 3], ...ON_WORKERS })).split("\n")).toEqual([
      "Job api, group web: not steered by policy fast, with 1 of 3 allocations on the best nodes that it may use.",
      "The best nodes, such as node-1, are ruled out by the job's constraint ${node.class} = worker.",
      "The job asks to follow the ranks, but those do not fit it.",
      "",
      "ALLOCATION  NODE    RANK",
      "alloc-2     node-3  3 (next best)",
      "alloc-0     node-5  4 (worse)",
      "alloc-1     node-5  4 (worse)",
      "",
      "node-5 is worse than node-3, node-4 (rank 3): latency 90 ms instead of 60 ms",
      "",
      "To rank the nodes that the job may use, run:",
      "  hypercore policy put fast-class-worker --like fast --among node.class=worker",
      "  hypercore policy render fast-class-worker",
      "Replace the blocks of fast in the job with that output, and run the job.",
    ]);
  });

  test("compares across pools for a job in all pools, although each pool has a rank 1", async () => {
    const text = await explained({ on: [6, 6, 1], job: { NodePool: "all" } });
    expect(text).toMatch(
      /1 of 3 allocations.*only within each pool.*node-6 is worse than node-1, node-2 \(rank 1\): latency/s,
    );
    expect(text).toContain("put fast-pool-all --like fast --among node.pool=all\n");
  });

  test("counts no allocations as best if it cannot compare the pools", async () => {
    const text = await explained({ on: [6, 6, 1], job: { NodePool: "all" }, incomparable: ["fast"] });
    expect(text).toMatch(/^Job api, group web: 3 allocations, with the policy fast\..*node.pool=all/s);
  });

  test.each<{ selectors: string; setting: Omit<Setting, "on"> }>([
    { selectors: "'node.datacenter=north,west'", setting: { job: { Datacenters: ["*th", "west"] } } },
    {
      selectors: "'meta.tier!=cold'",
      setting: { job: where("${meta.tier}", "!=", "cold"), failing: { cold: [1, 2] } },
    },
    {
      selectors: "'node.class=a,b'",
      setting: { group: where("${node.class}", "set_contains_any", "b, a"), failing: { NodeClass: [1, 2] } },
    },
    {
      selectors: "attr.driver.podman=1",
      setting: { group: { Tasks: [{ Driver: "podman" }] }, failing: { podman: [1, 2] } },
    },
    { selectors: "node.pool=all --among node.class=worker", setting: { ...ON_WORKERS, job: { NodePool: "all" } } },
    { selectors: "node.pool=default", setting: { ranks: [3, 3, 4, 4, 4, 1], tags: ["ibrl:among:node.pool=all"] } },
    {
      selectors: "node.class=worker",
      setting: { ...ON_WORKERS, ranks: [1, 1, 5, 5, 5, 5], tags: ["ibrl:among:node.class=archive"] },
    },
  ])("advises --among $selectors", async ({ selectors, setting }) => {
    expect(await explained({ on: [5], ...setting })).toContain(` --like fast --among ${selectors}\n`);
  });

  test.each<{ name: string; group: object }>([
    { name: "constraint ${meta.tier} regexp ^hot", group: where("${meta.tier}", "regexp", "^hot") },
    { name: "constraint ${meta.tier} = hot,warm", group: where("${meta.tier}", "=", "hot,warm") },
    { name: 'volume "hot"', group: { Volumes: { data: { Type: "host", Source: "hot" } } } },
  ])("names the $name, for which it has no selector", async ({ name, group }) => {
    const text = await explained({ on: [5], group, failing: { hot: [1, 2] } });
    expect(text).toContain(`ruled out by the job's ${name}.`);
    expect(text).toMatch(/^(?!.*policy put).*a common class or meta value/s);
  });

  test("adapts the cure to the leader, the source, a hard constraint and a job that does not follow", async () => {
    const job = { Meta: {}, Constraints: [rankConstraint("fast")] };
    const setting = { on: [5], ...ON_WORKERS, job, rankedNames: ["fast", "near-*"], sourceArguments: ["--consul"] };
    const { groups } = await explanationOf(setting, { namespace: "shop", jobId: "my api" });
    expect(groups[0]?.cure.join("\n")).toMatch(
      /^First add the pattern \*.*=worker --consul\n.*--hard --consul\n.*restart -reschedule -on-error=fail -group=web -namespace=shop 'my api'$/s,
    );
  });

  test("prints no fix for a group that only one node can take", async () => {
    const text = await explained({ on: [5], ...ON_WORKERS, failing: { worker: [1, 2, 3, 4] } });
    expect(text).toMatch(/1 of 3 allocations on the best.*Only node-5 can take this group/s);
    expect(text).not.toMatch(/worse than|policy put|can move after/);
  });
});

describe("explainJob, if the ranks fit the group", () => {
  test("names only allowed nodes as better, and gives the leader's reason", async () => {
    const text = await explained({ on: [5], ...ON_WORKERS, failing: { worker: [1, 3, 4] } });
    expect(text).toMatch(/\n\nnode-5 is worse than node-2 \(rank 1\).*\nalloc-0: It can move after 12:05 UTC.$/);
  });

  test("compares across pools by ranks that do", async () => {
    const setting = { ranks: [1, 1, 3, 3, 4, 4], tags: ["ibrl:among:node.pool=all"], job: { NodePool: "all" } };
    expect(await explained({ on: [6], ...setting })).toMatch(/^(?!.*policy put).*node-6 is worse than node-1, node-2/s);
  });

  test("does not blame the values of a node that the policy leaves out", async () => {
    const text = await explained({ on: [1], ranks: [5, 5, 1, 1, 3, 5], tags: ["ibrl:among:node.class=worker"] });
    expect(text).toContain("(rank 1): it lacks data, or does not match node.class=worker");
  });

  test("says in the first line that the ranks are frozen", async () => {
    expect(await explained({ on: [1], currentPolicies: [] })).toMatch(/^.*by policy fast, whose ranks are frozen/);
  });

  test.each<{ name: string; group: object }>([
    { name: "constraint ${attr.cpu.numcores} >= 8", group: where("${attr.cpu.numcores}", ">=", "8") },
    { name: "constraint ${meta.a} = ${meta.b}", group: where("${meta.a}", "=", "${meta.b}") },
    { name: "constraint ${meta.a} regexp (?!refused)", group: where("${meta.a}", "regexp", "(?!refused)") },
    { name: 'volume "ebs"', group: { Volumes: { data: { Type: "csi", Source: "ebs" } } } },
    { name: 'device "nvidia/gpu"', group: { Tasks: [{ Resources: { Devices: [{ Name: "nvidia/gpu" }] } }] } },
  ])("says that it cannot judge the $name", async ({ name, group }) => {
    expect(await explained({ on: [1], group, failing: { refused: "refused" } })).toContain(
      `cannot judge the job's ${name},`,
    );
  });

  test("is silent about distinct_hosts, and the constraints that Nomad adds", async () => {
    for (const group of [where("", "distinct_hosts"), where("${attr.consul.version}", "semver", ">= 1.8.0")])
      expect(await explained({ on: [1], group })).not.toContain("judge");
  });
});

describe("explainJob, during a deployment", () => {
  const deployment = (web: object, Status = "running") => ({
    Status,
    TaskGroups: { web: { DesiredCanaries: 1, PlacedCanaries: ["alloc-3"], ...web } },
  });

  test("marks the canary, does not count it, and names the promotion in place of the leader's reason", async () => {
    const text = await explained({ on: [5, 1, 2, 1], deployment: deployment({}) });
    expect(text).toMatch(/2 of 3 allocations.*waits for promotion: `nomad job promote api`.*alloc-3 \(canary\)/s);
    expect(text).not.toContain("can move after");
  });

  test("names the limit that can keep a canary from being placed", async () => {
    const group = where("${meta.zone}", "distinct_property", "2");
    const text = await explained({ on: [1, 1, 2], group, deployment: deployment({ PlacedCanaries: null }) });
    expect(text).toContain("a canary that does not run. The job's distinct_property on ${meta.zone} counts canaries");
  });

  test("asks for no promotion that is automatic, done or cancelled", async () => {
    for (const one of [deployment({ AutoPromote: true }), deployment({ Promoted: true }), deployment({}, "failed")])
      expect(await explained({ on: [1, 1, 2, 2], deployment: one })).not.toContain("promot");
  });
});

describe("both forms of cluster explain, before a failover", () => {
  const served = (Provider: string) => ({ ShutdownDelay: 5e9, Services: [{ Name: "api", Provider, Checks: [{}] }] });
  const Templates = [{ EmbeddedTmpl: '{{ service "api" }}', ChangeMode: "restart" }];
  const web = { Name: "web", Count: 3, Affinities: rankAffinities("fast"), ...served("consul") };
  test.each<Partial<Setting> & { follows: string; says: string }>([
    { group: { Count: 2 }, on: [1, 2], follows: "no", says: 'add ibrl_min_healthy = "1"' },
    { group: { Count: 1 }, on: [], follows: "no", says: 'add ibrl_min_healthy = "0"' },
    { group: { Volumes: { logs: { Type: "host", Source: "logs" } } }, follows: "no", says: 'host volume "logs"' },
    { group: { ...served("consul"), Tasks: [{ Templates }] }, follows: "no", says: "lists its own service" },
    { job: { Meta: { ibrl_folow_ranks: "true" } }, follows: "no", says: "Did you mean ibrl_follow_ranks?" },
    {
      job: { Meta: { ibrl_follow_ranks: "true" } },
      follows: "in its datacenter",
      says: "Note: Healthy allocations leave",
    },
    {
      group: { Meta: { ibrl_cross_datacenters: "false" } },
      follows: "in its datacenter",
      says: "the group's meta turns",
    },
    { group: served("nomad"), on: [], follows: "not now", says: "Note: Nomad's registry lists a replacement" },
    { group: served("consul"), follows: "yes", says: "cannot see all of the group's checks" },
    { deployment: { Status: "running", TaskGroups: {} }, follows: "not now", says: "its deployment must end first" },
    {
      job: { TaskGroups: [web, { Name: "front", Count: 0, Tasks: [{ Templates }] }] },
      follows: "yes",
      says: "Warning: Each move restarts the job api",
    },
    {
      group: { Affinities: [...rankAffinities("fast"), ...rankAffinities("cache")] },
      follows: "no",
      says: "round trips. Keep only the affinities of `hypercore policy render fast` or of `hypercore policy render cache`.",
    },
  ])("say: $says", async ({ follows, says, ...setting }) => {
    const job = await explanationOf({ on: [1, 1, 2], ...setting });
    expect(jobExplanationText(job, PLAIN)).toContain(says);
    const list = jobOverviewText([job], PLAIN);
    expect(list).toMatch(new RegExp(`^api +web .*  ${follows}$`, "m"));
    expect(list.split(says)).toHaveLength(2);
  });

  test.each<Partial<Setting>>([
    { job: { Meta: {} }, group: { Count: 2 }, on: [1, 2] },
    { group: { Meta: { ibrl_follow_ranks: "false" } } },
    { job: { Meta: { ibrl_follow_ranks: "true" }, Datacenters: ["east"] } },
  ])("have no remark on a group that is as its owner wants it: %j", async (setting) => {
    const job = await explanationOf({ on: [1, 1, 2], ...setting });
    expect(jobOverviewText([job], PLAIN).split("\n")).toHaveLength(2);
    expect(jobExplanationText(job, PLAIN)).not.toMatch(/Warning|Note/);
  });
});

describe("RankedJobReader", () => {
  test("lists the clients once for all jobs with the same policy and constraint", async () => {
    const { reader, filters } = scriptedNomad({ on: [5], ...ON_WORKERS });
    await Promise.all(["a", "b", "c"].map((jobId) => reader.read({ namespace: "default", jobId })));
    expect(filters).toHaveLength(9);
  });
});

describe("jobOverviewText", () => {
  test("counts each group's allocations on the best nodes, and gives each reason once", async () => {
    const named = (jobId: string, setting: Setting) => explanationOf(setting, { namespace: "default", jobId });
    const jobs = await Promise.all([
      named("api", { on: [5, 1, 2] }),
      named("blog", { on: [3, 1, 2], job: { Meta: {} } }),
      named("cart", { on: [1, 1, 2] }),
      named("docs", { on: [4, 4, 4], job: { Meta: {} } }),
      named("encode", { on: [5, 5, 5], ...ON_WORKERS }),
    ]);
    expect(jobOverviewText(jobs, PLAIN).split("\n")).toEqual([
      "JOB     GROUP  POLICY  ON BEST NODES  FOLLOWS",
      "api     web    fast    2 of 3         yes",
      "blog    web    fast    2 of 3         no",
      "cart    web    fast    3 of 3         yes",
      "docs    web    fast    0 of 3         no",
      "encode  web    fast    0 of 3         no",
      "",
      "api: It can move after 12:05 UTC.",
      `blog, docs: Running allocations are not moved. The job's meta lacks ibrl_follow_ranks = "true".`,
      "encode: The best nodes, such as node-1, are ruled out by the job's constraint ${node.class} = worker.",
      "",
      "If the ranks do not fit a job, `hypercore cluster explain JOB` prints the commands that fix it.",
    ]);
  });

  test("says that a token can hide jobs, if there are none", () => {
    expect(jobOverviewText([], PLAIN)).toMatch(/^No job has the affinities.*NOMAD_TOKEN/);
  });
});
