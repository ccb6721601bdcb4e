/** Tests what `cluster explain` says about jobs that may use only some nodes. test/long checks the filters on Nomad. */
import type { SendNomadCall } from "../../../../../src/agents/nomad/api.js";
import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { steeringCalls } from "../../../../../src/agents/nomad/steering/calls.js";
import { userJobCalls } from "../../../../../src/agents/nomad/user-jobs.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { jobDocument, jobExplanationText } from "../../../../../src/cli/placement/jobs/job-explanation.js";
import { jobOverviewText } from "../../../../../src/cli/placement/jobs/job-overview.js";
import { explainJob, type ExplanationInputs } from "../../../../../src/features/steering/explain/job-explanation.js";
import { RankedJobReader } from "../../../../../src/features/steering/explain/job-reader.js";
import { parseRankedJob } from "../../../../../src/features/steering/explain/ranked-job.js";
import {
  guardSpread,
  healthyAffinity,
  rankAffinities,
  rankConstraint,
  sideSpread,
} from "../../../../../src/features/steering/ranks/blocks.js";
import { findSites } from "../../../../../src/features/steering/sites/site-latencies.js";
import type { CandidateLink } from "../../../../../src/policy/evaluate/candidate.js";
import { candidate, decideOver, evaluator } from "../../../../harness/candidates.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

interface Setting extends Partial<ExplanationInputs> {
  /** The allocations run on these nodes. */
  onNodes: number[];
  ranks?: number[];
  borrowers?: number[];
  far?: number[];
  down?: number[];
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
const PLAIN_BLOCKS = { Affinities: rankAffinities("fast"), Spreads: [guardSpread("fast")] };
const where = (LTarget: string, Operand: string, RTarget = "") => ({ Constraints: [{ LTarget, Operand, RTarget }] });
const ON_WORKERS = { group: where("${node.class}", "=", "worker"), failing: { worker: [1, 2] } };

function scriptedNomad({
  onNodes,
  ranks = [1, 1, 3, 3, 4, 1],
  borrowers = [],
  far = [],
  down = [],
  job,
  group,
  failing = {},
  deployment,
}: Setting) {
  const filters: string[] = [];
  const TaskGroups = [{ Name: "web", Count: 3, ...PLAIN_BLOCKS, ...group }];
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
    if (filter === "") return CLIENTS.map((one, i) => (down.includes(i + 1) ? { ...one, Status: "down" } : one));
    if (filter.endsWith('"far"')) return CLIENTS.filter((_, i) => far.includes(i + 1));
    if (!filter.startsWith("not (")) return CLIENTS.filter((_, i) => filter.endsWith(`"${ranks[i]}"`));
    const [, failed = []] = Object.entries(failing).find(([text]) => filter.includes(text)) ?? [];
    if (failed === "refused") throw new NomadError("rejected", "nodes", "failed to read filter expression");
    return CLIENTS.filter((_, i) => failed.includes(i + 1));
  };
  const send: SendNomadCall = async ({ path, query }, decode) => {
    if (path === "/v1/nodes") return decode(listClients(query?.["filter"] ?? ""));
    if (path.startsWith("/v1/node/")) return decode({ ...CLIENTS.find(({ ID }) => path.endsWith(ID)), ModifyIndex: 1 });
    if (path.endsWith("/deployment")) return decode(deployment ?? null);
    if (path.endsWith("/allocations"))
      return decode(
        onNodes.map((n, i) => ({ ID: `alloc-${i}`, Name: `api.web[${i}]`, NodeID: `client-${n}`, ...running })),
      );
    return decode({ ID: "api", Namespace: "default", Type: "service", Version: 0, Meta, TaskGroups, ...job });
  };
  return {
    reader: new RankedJobReader({
      dependents: new EligibilityModel(0).dependents(),
      steering: steeringCalls(send),
      userJobs: userJobCalls(send),
      health: new EligibilityModel(0).health(),
    }),
    filters,
  };
}

const deploymentOf = (group: string) => ({ Status: "running", TaskGroups: { [group]: { DesiredCanaries: 0 } } });

async function explanationOf(setting: Setting, name = { namespace: "default", jobId: "api" }) {
  return explainRead(await scriptedNomad(setting).reader.read(name), setting);
}

async function explainRead(read: unknown, setting: Partial<Setting>) {
  const spawn = evaluator({ tags: setting.tags ?? [], scoring: { latency_weight: 1 } });
  const candidates = LATENCIES_MS.map((ms, i) => candidate(i + 1, { latencyUs: ms * 1_000 }));
  return explainJob(parseRankedJob(Buffer.from(JSON.stringify(read))), {
    nodes: CLIENTS.map(
      ({ ID, Name }) => ({ name: Name, trust: "pinned", state: { record: { nomadNodeId: ID } } }) as NodeView,
    ),
    decisions: new Map([["fast", await decideOver(candidates, { spawn })]]),
    warned: new Map(),
    stays: [{ allocationId: "alloc-0", code: "waiting", reason: "It can move after 12:05 UTC." }],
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

const listed = async (setting: Setting) => jobOverviewText([await explanationOf(setting)], PLAIN);

/** Returns the cells of the table's first row by their headings. */
async function rowOf(setting: Setting): Promise<Record<string, string | undefined>> {
  const [headings = [], cells = []] = (await listed(setting)).split("\n").map((line) => line.split(/ {2,}/));
  return Object.fromEntries(headings.map((heading, i) => [heading, cells[i]]));
}

test("explainJob says which ranks are borrowed, and that nothing moves for them", async () => {
  const text = await explained({ onNodes: [3, 4, 1], borrowers: [1, 2, 4] });
  expect(text).toContain(
    [
      "alloc-2     node-1  1 (best, provisional)          east",
      "alloc-0     node-3  3 (third choice)               west",
      "alloc-1     node-4  3 (third choice, provisional)  north",
      "",
      "A new client has a provisional rank until its sidecar has measured the network.",
      "node-3 is worse than node-1, node-2 (rank 1, provisional)",
      "node-4 is worse than node-1, node-2 (rank 1, provisional)",
      "alloc-0: All better nodes are new, and IBRL does not move allocations to them while their ranks are provisional.",
      "alloc-1: IBRL does not move allocations off a new node while its rank is provisional.",
    ].join("\n"),
  );
});

const WEB_SERVICE = {
  ShutdownDelay: 20e9,
  Services: [{ Name: "site", Provider: "consul", Checks: [{ Type: "http" }] }],
};

describe("explainJob, if the ranks do not fit the group", () => {
  test("compares only the allowed nodes, names the constraint, and prints the fix", async () => {
    expect((await explained({ onNodes: [5, 5, 3], ...ON_WORKERS })).split("\n")).toEqual([
      "Job api, group web: not steered by policy fast, with 1 of 3 allocations on the best nodes that it may use.",
      "The best nodes, such as node-1, are ruled out by the job's constraint ${node.class} = worker.",
      "The job has opted in to automatic moves, but the ranks do not match the nodes that the job may use.",
      "",
      "Runs in   north 2, west 1",
      "Balance   no spread",
      "Nearness  1 of 3 on best",
      "IBRL      blocked: ranks do not fit",
      "",
      "ALLOCATION  NODE    RANK               ZONE",
      "alloc-2     node-3  3 (third choice)   west",
      "alloc-0     node-5  4 (fourth choice)  north",
      "alloc-1     node-5  4 (fourth choice)  north",
      "",
      "node-5 is worse than node-3, node-4 (rank 3): latency 90 ms instead of 60 ms",
      "",
      "To rank the nodes that the job may use, run:",
      "  hypercore policy put fast-class-worker --like fast --among node.class=worker",
      "  hypercore policy render fast-class-worker",
      "In the job file, replace the affinity and spread blocks for fast with that output, and run the job.",
    ]);
  });

  test("compares across pools for a job in all pools, although each pool has a rank 1", async () => {
    const text = await explained({ onNodes: [6, 6, 1], job: { NodePool: "all" } });
    expect(text).toMatch(
      /1 of 3 allocations.*only within each pool.*node-6 is worse than node-1, node-2 \(rank 1\): latency/s,
    );
    expect(text).toContain("put fast-pool-all --like fast --among node.pool=all\n");
  });

  test("counts no allocations as best if it cannot compare the pools", async () => {
    const text = await explained({ onNodes: [6, 6, 1], job: { NodePool: "all" }, incomparable: ["fast"] });
    expect(text).toMatch(/^Job api, group web: 3 allocations, with the policy fast\..*node.pool=all/s);
  });

  test.each<{ selectors: string; setting: Omit<Setting, "onNodes"> }>([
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
    expect(await explained({ onNodes: [5], ...setting })).toContain(` --like fast --among ${selectors}\n`);
  });

  test.each<{ name: string; group: object }>([
    { name: "constraint ${meta.tier} regexp ^hot", group: where("${meta.tier}", "regexp", "^hot") },
    { name: "constraint ${meta.tier} = hot,warm", group: where("${meta.tier}", "=", "hot,warm") },
    { name: 'volume "hot"', group: { Volumes: { data: { Type: "host", Source: "hot" } } } },
  ])("names the $name, for which it has no selector", async ({ name, group }) => {
    const text = await explained({ onNodes: [5], group, failing: { hot: [1, 2] } });
    expect(text).toContain(`ruled out by the job's ${name}.`);
    expect(text).toMatch(/^(?!.*policy put).*a common class or meta value/s);
  });

  test("adapts the cure to the leader, the source, a hard constraint and a job that does not follow", async () => {
    const job = { Meta: {}, Constraints: [rankConstraint("fast")] };
    const setting = {
      onNodes: [5],
      ...ON_WORKERS,
      job,
      rankedNames: ["fast", "near-*"],
      sourceArguments: ["--consul"],
    };
    const { groups } = await explanationOf(setting, { namespace: "shop", jobId: "my api" });
    expect(groups[0]?.cure.join("\n")).toMatch(
      /^First add the pattern \*.*=worker --consul\n.*--hard --consul\n.*restart -reschedule -on-error=fail -group=web -namespace=shop 'my api'$/s,
    );
  });

  test("prints no fix for a group that only one node can take", async () => {
    const text = await explained({ onNodes: [5], ...ON_WORKERS, failing: { worker: [1, 2, 3, 4] } });
    expect(text).toMatch(/1 of 3 allocations on the best.*Only node-5 can take this group/s);
    expect(text).not.toMatch(/worse than|policy put|can move after/);
  });
});

describe("explainJob, if the ranks fit the group", () => {
  test("names only allowed nodes as better, and gives the leader's reason", async () => {
    const text = await explained({ onNodes: [5], ...ON_WORKERS, failing: { worker: [1, 3, 4] } });
    expect(text).toMatch(/\n\nnode-5 is worse than node-2 \(rank 1\).*\nalloc-0: It can move after 12:05 UTC.$/);
  });

  test("compares across pools by ranks that do", async () => {
    const setting = { ranks: [1, 1, 3, 3, 4, 4], tags: ["ibrl:among:node.pool=all"], job: { NodePool: "all" } };
    expect(await explained({ onNodes: [6], ...setting })).toMatch(
      /^(?!.*policy put).*node-6 is worse than node-1, node-2/s,
    );
  });

  test("does not blame the values of a node that the policy leaves out", async () => {
    const text = await explained({ onNodes: [1], ranks: [5, 5, 1, 1, 3, 5], tags: ["ibrl:among:node.class=worker"] });
    expect(text).toContain("(rank 1): it has missing measurements, or does not match node.class=worker");
  });

  test("says in the first line that the ranks are frozen", async () => {
    expect(await explained({ onNodes: [1], currentPolicies: [] })).toMatch(/^.*by policy fast, whose ranks are frozen/);
  });

  test.each<{ name: string; group: object }>([
    { name: "constraint ${attr.cpu.numcores} >= 8", group: where("${attr.cpu.numcores}", ">=", "8") },
    { name: "constraint ${meta.a} = ${meta.b}", group: where("${meta.a}", "=", "${meta.b}") },
    { name: "constraint ${meta.a} regexp (?!refused)", group: where("${meta.a}", "regexp", "(?!refused)") },
    { name: 'volume "ebs"', group: { Volumes: { data: { Type: "csi", Source: "ebs" } } } },
    { name: 'device "nvidia/gpu"', group: { Tasks: [{ Resources: { Devices: [{ Name: "nvidia/gpu" }] } }] } },
  ])("says that it cannot judge the $name", async ({ name, group }) => {
    expect(await explained({ onNodes: [1], group, failing: { refused: "refused" } })).toContain(
      `cannot evaluate the job's ${name},`,
    );
  });

  test("is silent about distinct_hosts, and the constraints that Nomad adds", async () => {
    for (const group of [where("", "distinct_hosts"), where("${attr.consul.version}", "semver", ">= 1.8.0")])
      expect(await explained({ onNodes: [1], group })).not.toContain("cannot evaluate");
  });
});

describe("explainJob, during a deployment", () => {
  const deployment = (web: object, Status = "running") => ({
    Status,
    TaskGroups: { web: { DesiredCanaries: 1, PlacedCanaries: ["alloc-3"], ...web } },
  });

  test("marks the canary, does not count it, and names the promotion in place of the leader's reason", async () => {
    const text = await explained({ onNodes: [5, 1, 2, 1], deployment: deployment({}) });
    expect(text).toMatch(/2 of 3 allocations.*is waiting for promotion: `nomad job promote api`.*alloc-3 \(canary\)/s);
    expect(text).not.toContain("can move after");
  });

  test("names the limit that can keep a canary from being placed", async () => {
    const group = where("${meta.zone}", "distinct_property", "2");
    const text = await explained({ onNodes: [1, 1, 2], group, deployment: deployment({ PlacedCanaries: null }) });
    expect(text).toContain("a canary that is not running. The job's distinct_property on ${meta.zone} counts canaries");
  });

  test("asks for no promotion that is automatic, done or cancelled", async () => {
    for (const one of [deployment({ AutoPromote: true }), deployment({ Promoted: true }), deployment({}, "failed")])
      expect(await explained({ onNodes: [1, 1, 2, 2], deployment: one })).not.toContain("promot");
  });
});

describe("both forms of cluster explain, before a failover", () => {
  const served = (Provider: string) => ({ ShutdownDelay: 5e9, Services: [{ Name: "api", Provider, Checks: [{}] }] });
  const Templates = [{ EmbeddedTmpl: '{{ service "api" }}', ChangeMode: "restart" }];
  const web = { Name: "web", Count: 3, Affinities: rankAffinities("fast"), ...served("consul") };
  const unplacedMailer = {
    Status: "running",
    TaskGroups: {
      web: { DesiredCanaries: 0, DesiredTotal: 3, PlacedAllocs: 3 },
      mailer: { DesiredCanaries: 0, DesiredTotal: 1, PlacedAllocs: 0 },
    },
  };
  const refusal = { name: "default", refusal: "plan: refused", permission: "plan-job" };

  test.each<Partial<Setting> & { state: string; says: string }>([
    {
      group: { Count: 2, Meta: { ibrl_min_healthy: "2" } },
      onNodes: [1, 2],
      state: "blocked: group too small",
      says: "must exceed its ibrl_min_healthy",
    },
    { group: { Count: 1 }, onNodes: [], state: "blocked: group too small", says: 'add ibrl_min_healthy = "0"' },
    {
      group: { Volumes: { logs: { Type: "host", Source: "logs" } } },
      state: "blocked: local data",
      says: 'host volume "logs"',
    },
    {
      group: { ...served("consul"), Tasks: [{ Templates }] },
      state: "blocked: would restart itself",
      says: "lists its own service",
    },
    {
      job: { Meta: { ibrl_folow_ranks: "true" } },
      state: "not selected; unknown key ibrl_folow_ranks",
      says: "Did you mean ibrl_follow_ranks?",
    },
    { job: { Version: 3 }, state: "blocked: update failed", says: "Run `nomad job revert -namespace default api 0`" },
    {
      deployment: unplacedMailer,
      state: "blocked: deployment stuck",
      says: "The job's deployment cannot end, because Nomad finds no node for the group mailer.",
    },
    {
      job: { TaskGroups: [web, { Name: "front", Count: 1, Tasks: [{ Templates }] }] },
      state: "blocked: would restart others",
      says: "A move would restart the group front,",
    },
    { group: { Affinities: null, Spreads: null }, state: "blocked: needs one policy", says: "exactly one policy" },
    { namespaces: [refusal], state: "blocked: no permission", says: "its token lacks plan-job there" },
    { onNodes: [1, 2], state: "waits: health", says: "1 allocation is missing." },
  ])("say $state, and: $says", async ({ state, says, ...given }) => {
    const setting = { onNodes: [1, 1, 2], ...given };
    expect(await explained(setting)).toContain(says);
    expect(await rowOf(setting)).toMatchObject({ IBRL: state });
    expect((await listed(setting)).split(says)).toHaveLength(2);
  });

  test.each<Partial<Setting> & { state: string; says: string }>([
    { job: { Meta: { ibrl_follow_ranks: "true" } }, state: "nothing to do", says: "Note: Healthy allocations move" },
    {
      group: { Meta: { ibrl_cross_datacenters: "false" } },
      state: "nothing to do",
      says: "ibrl_cross_datacenters is turned off",
    },
    { group: served("nomad"), onNodes: [], state: "waits: health", says: "Note: Nomad's registry lists a new" },
    { group: served("consul"), state: "nothing to do", says: "cannot see all of the group's checks" },
    {
      job: { Version: 3 },
      deployment: deploymentOf("web"),
      state: "waits: deployment",
      says: "but its deployment must",
    },
    { deployment: deploymentOf("web"), state: "waits: deployment", says: "its deployment must end first" },
    { currentPolicies: [], state: "cannot move: ranks frozen", says: "ranks are not being updated" },
    { currentPolicies: [], isLeaderless: true, state: "cannot move: no leader", says: "whose ranks are frozen" },
    {
      group: { Affinities: [...rankAffinities("fast"), ...rankAffinities("cache")] },
      state: "blocked: needs one policy",
      says: "round trips. In the job file, replace the affinity and spread blocks of all policies with the output of either `hypercore policy render fast` or `hypercore policy render cache`.",
    },
  ])("say $state, and only for the job: $says", async ({ state, says, ...given }) => {
    const setting = { onNodes: [1, 1, 2], stays: [], ...given };
    expect(await explained(setting)).toContain(says);
    expect(await rowOf(setting)).toMatchObject({ IBRL: state });
    expect(await listed(setting)).not.toContain(says);
  });

  test.each<Partial<Setting> & { state: string }>([
    { job: { Meta: {} }, group: { Count: 2 }, onNodes: [1, 2], state: "not selected" },
    { group: { Meta: { ibrl_follow_ranks: "false" } }, state: "turned off" },
    { deployment: deploymentOf("nightly"), state: "nothing to do" },
    { job: { Meta: { ibrl_follow_ranks: "true" } }, state: "nothing to do" },
  ])("have no remark on a group that is as its owner wants it: %j", async ({ state, job, ...given }) => {
    const setting = { onNodes: [1, 1, 2], stays: [], job: { Datacenters: ["east"], ...job }, ...given };
    expect(await rowOf(setting)).toMatchObject({ IBRL: state });
    expect(await listed(setting)).toMatch(/^.*\n.*\n\n`hypercore cluster explain JOB` has the details\.$/);
    expect(await explained(setting)).not.toMatch(/Warning|Note/);
  });
});

const ZONED = {
  far: [3, 4, 5],
  stays: [],
  sites: findSites({
    links: CLIENTS.slice(1).map(({ Name }) => ({ a: "node-1", b: Name, rttUs: 500, minUs: 400 })),
    zones: new Map(CLIENTS.map(({ Name, Datacenter }) => [Name, Datacenter])),
    labelled: new Set(CLIENTS.map(({ Name }) => Name)),
    atMs: 0,
  }),
};
const SPREAD = {
  Affinities: [healthyAffinity("fast")],
  Spreads: [sideSpread("fast"), guardSpread("fast", { spread: true })],
};
const EVEN_SIDES = { Spreads: [{ ...sideSpread("fast"), SpreadTarget: null }] };

describe("a group with the spread over the sides", () => {
  test.each([
    { onNodes: [3, 1, 2], near: "2 of 3 near", job: {} },
    { onNodes: [3, 1], near: "1 of 2 near", job: { Meta: {} } },
    { onNodes: [3, 4, 5, 1, 1, 2], near: "3 of 6 near", job: {} },
  ])("has no obstacle on the nodes $onNodes", async ({ onNodes, near, job }) => {
    const stays = [{ allocationId: "alloc-0", code: "no-room-on-better-nodes", reason: "It stays." }];
    const setting = { ...ZONED, onNodes, job, stays, group: { ...SPREAD, Count: onNodes.length } };
    expect(await rowOf(setting)).toMatchObject({ BALANCE: "even", NEARNESS: near });
    expect(await listed(setting)).not.toContain("It stays");
    expect(await explained(setting)).not.toMatch(/worse than|competes|It stays|Note/);
    expect((await explanationOf(setting)).groups[0]?.copies[0]).toMatchObject({
      isOnBestNode: false,
      isFarByDesign: true,
    });
  });

  test.each<Setting>([
    { onNodes: [3, 4, 1] },
    { onNodes: [3], group: { ...SPREAD, Count: 1 } },
    { onNodes: [3, 1, 2], warned: new Map([["node-3", "it loses packets"]]) },
    { onNodes: [3, 1, 2], group: {} },
  ])("is not far by design with too much far, a fault or no spread (case %#)", async (setting) => {
    const text = await explained({ ...ZONED, group: SPREAD, ...setting });
    expect(text).toContain("node-3 is worse than");
    expect(text).not.toMatch(/\d spread out/);
  });

  test("keeps the spread in the fix for ranks that do not fit", async () => {
    const setting = { onNodes: [5], ...ON_WORKERS, group: { ...ON_WORKERS.group, ...SPREAD } };
    expect(await explained({ ...setting, far: [4, 5] })).toContain("policy render fast-class-worker --spread\n");
    expect(await explained({ ...setting, far: [3, 4, 5] })).toContain("policy render fast-class-worker\n");
  });

  test.each(["too-many-misses", "no-lasting-gain"])("is not far by design after the leader's %s", async (code) => {
    const stays = [{ allocationId: "alloc-0", code, reason: "It gained nothing." }];
    const setting = { ...ZONED, onNodes: [3, 1, 2], group: SPREAD, stays };
    expect(await explained(setting)).toMatch(
      /^(?!.*\d spread out).*some allocations cannot move.*: It gained nothing/s,
    );
    expect(await listed(setting)).toMatch(/blocked: .*It gained nothing/s);
  });

  test("counts an allocation in the target's zone as near, whatever its rank", async () => {
    const setting = { ...ZONED, onNodes: [3, 1, 2], ranks: [1, 2, 3, 3, 4, 1], group: SPREAD };
    expect(await rowOf(setting)).toMatchObject({ NEARNESS: "2 of 3 near" });
  });

  test("is far by design beside a better far client only if its blocks treat those alike", async () => {
    const isByDesign = async (group: object) =>
      (await explanationOf({ ...ZONED, onNodes: [5, 1, 2], group })).groups[0]?.copies[0]?.isFarByDesign;
    expect([await isByDesign(SPREAD), await isByDesign(EVEN_SIDES)]).toEqual([true, false]);
  });

  test.each<Setting & { cause: RegExp }>([
    { onNodes: [1, 1, 2], far: [], cause: /is known to be outside the target's zone.*--zone-from-datacenter/ },
    { onNodes: [4, 5, 5], job: { Datacenters: ["north"] }, cause: /is in the target's zone\./ },
  ])("is told to render without --spread if no client $cause", async ({ cause, ...setting }) => {
    expect(await explained({ ...ZONED, group: SPREAD, ...setting })).toMatch(
      new RegExp(
        `(?=.*${cause.source}).*treat all of these clients alike.* output of \`hypercore policy render fast\`\\.`,
      ),
    );
  });

  test.each<Partial<Setting>>([{ sites: { ...ZONED.sites, hasLostZone: true } }, { ranks: [1, 1, 6, 6, 6, 1] }])(
    "keeps its spread while the other zones are down or faulty (case %#)",
    async (outage) => {
      const setting = { ...ZONED, onNodes: [1, 1, 2], far: [], ...outage };
      expect(await explained({ ...setting, group: SPREAD })).not.toMatch(/give each client a zone label|policy render/);
      expect(await explained({ ...setting, group: EVEN_SIDES })).toContain("`hypercore policy render fast --spread`");
    },
  );

  test("shows why the leader has not spread it out", async () => {
    const stays = [{ allocationId: "alloc-0", code: "no-room-on-far-nodes", reason: "No far node has room." }];
    for (const form of [explained, listed])
      expect(await form({ ...ZONED, onNodes: [1, 1, 2], group: SPREAD, stays })).toMatch(
        /uneven.*blocked: no room.* No far node has room\./s,
      );
  });
});

describe("a gathered group", () => {
  test.each<Setting & { note: RegExp }>([
    { onNodes: [1, 1, 2], note: /in one zone, east.*`hypercore policy render fast --spread`.*IBRL moves/ },
    { onNodes: [2, 2, 2], job: { Meta: {} }, note: /on one client, node-2.*--spread.*`nomad alloc stop alloc-0`/ },
    {
      onNodes: [1, 1, 2],
      job: { Meta: {} },
      group: SPREAD,
      note: /single point of failure. A spread affects only new.*alloc stop/,
    },
    { onNodes: [1, 1, 2], job: { Meta: { ibrl_follow_ranks: "true" } }, note: /alloc stop/ },
    { onNodes: [1, 1, 2], group: SPREAD, note: /^(?!.*--spread).*single point of failure. IBRL moves/s },
    {
      onNodes: [1, 1, 2],
      group: { Spreads: SPREAD.Spreads },
      note: /First replace the job's affinity and spread blocks, which come from different versions or options of `policy render`. IBRL moves/,
    },
    { onNodes: [4, 5, 5], far: [], note: /in one zone, north.*the attribute that has your zones/ },
    { onNodes: [1, 1, 1], job: { Datacenters: ["east"] }, note: /on one client.*over \$\{node.unique.id\}/ },
  ])("gets the note $note", async ({ note, ...setting }) => {
    expect(await explained({ ...ZONED, ...setting })).toMatch(note);
  });

  test.each<Setting>([
    { onNodes: [1], group: { Count: 1 } },
    { onNodes: [1, 2] },
    { onNodes: [3, 4, 5] },
    { onNodes: [1, 1, 2], job: { Datacenters: ["east"] } },
    { onNodes: [1, 1, 2], ranks: [1, 1, 6, 6, 5, 1] },
    { onNodes: [1, 1, 1], job: { Type: "batch" } },
  ])("is not reported for %j", async (setting) => {
    expect(await explained({ ...ZONED, ...setting })).not.toContain("single point of failure");
  });

  test("shares one remedy with the others, and still follows", async () => {
    const api = await explanationOf({ ...ZONED, onNodes: [1, 1, 2] });
    const shop = await explanationOf({ ...ZONED, onNodes: [2, 2, 1], job: { Meta: {} } });
    expect(jobOverviewText([api, { ...shop, job: "shop" }], PLAIN)).toMatch(
      /nothing to do\n.*not selected\n\none zone, no spread: api and shop\n {2}All .*policy render POLICY --spread`\.\n\n.*$/,
    );
  });
});

describe("a group with outdated blocks", () => {
  const hard = { Constraints: [rankConstraint("fast")] };

  test.each<Partial<Setting> & { blocks: string; flags: string }>([
    { group: { Spreads: [] }, blocks: "mixed", flags: "" },
    { group: EVEN_SIDES, job: hard, blocks: "mixed", flags: " --spread --hard" },
    { group: { ...EVEN_SIDES, Count: 1 }, onNodes: [1], blocks: "mixed", flags: " --count 1" },
    { group: EVEN_SIDES, far: [], blocks: "mixed", flags: "" },
    { group: { Spreads: SPREAD.Spreads }, sourceArguments: ["--consul"], blocks: "mixed", flags: " --spread --consul" },
    { group: SPREAD, job: { Affinities: rankAffinities("fast") }, blocks: "mixed", flags: " --spread" },
  ])("gets the command for $blocks blocks, with$flags", async ({ blocks, flags, ...setting }) => {
    const job = await explanationOf({ ...ZONED, onNodes: [3, 1, 2], ...setting });
    const renderCommand = `hypercore policy render fast${flags}`;
    expect(jobDocument(job).groups[0]).toMatchObject({ blocks, renderCommand });
    for (const text of [jobExplanationText(job, PLAIN), jobOverviewText([job], PLAIN)])
      expect(text).toMatch(new RegExp(`Warning: .*are outdated.*output of \`${renderCommand}\`\\.$`, "m"));
  });

  test("shares one line of the list with the others", async () => {
    const groups = { api: EVEN_SIDES, blog: { Spreads: [] }, cart: SPREAD, docs: { Spreads: SPREAD.Spreads } };
    const jobs = await Promise.all(
      Object.entries(groups).map(([jobId, group]) =>
        explanationOf({ ...ZONED, onNodes: [3, 1, 2], group }, { namespace: "default", jobId }),
      ),
    );
    expect(jobOverviewText(jobs, PLAIN).match(/.*outdated.*/g)).toEqual([
      expect.stringMatching(/^api, blog and docs: Warning: .*fast --spread` \(api, docs\) or `.* fast` \(blog\)\.$/),
    ]);
  });

  test("gets only the fix for ranks that do not fit, which replaces the blocks too", async () => {
    const text = await explained({
      onNodes: [5],
      ...ON_WORKERS,
      group: { ...ON_WORKERS.group, Spreads: [], Count: 1 },
    });
    expect(text.match(/policy render.*/g)).toEqual(["policy render fast-class-worker --count 1"]);
  });
});

describe("a far client in another region", () => {
  const links = (ms: number): CandidateLink[] => [{ state: "agreed", latencyUs: ms * 1_000, lossPpm: 0 }];

  test.each<Partial<Setting> & { warns: boolean }>([
    { group: SPREAD, warns: true },
    { group: SPREAD, incomparable: ["fast"], warns: true },
    { group: {}, warns: false },
    { group: SPREAD, job: { Datacenters: ["east", "west"] }, warns: false },
    { group: { ...SPREAD, ...ON_WORKERS.group }, failing: { worker: [5] }, warns: false },
    { group: SPREAD, job: { Datacenters: ["north"] }, warns: false },
    { group: SPREAD, ranks: [1, 1, 3, 3, 6, 1], warns: false },
  ])("causes a warning only if the spread can use it: $warns (case %#)", async ({ warns, ...setting }) => {
    const candidates = [0, 0, 2, 9, 80, 150].map((ms, i) => candidate(i + 1, { links: links(ms) }));
    const spawn = evaluator({ rules: { links: [{ service: "db", max_latency_ms: 400 }] } });
    const decisions = new Map([["fast", await decideOver(candidates, { spawn })]]);
    const remote = { ...ZONED, onNodes: [3, 1, 2], decisions, ...setting };
    const warning = /Warning: (.*) from the policy's target.*`datacenters`/.exec(await explained(remote));
    expect(warning?.[1]).toBe(warns ? "node-5 is 80 ms" : undefined);
    expect((await listed(remote)).includes("and warnings for api")).toBe(warns);
  });
});

describe("a crowded client", () => {
  const noteOf = async ({ group, ...setting }: Setting) =>
    (await explanationOf({ ...ZONED, ...setting, group: { Count: setting.onNodes.length, ...group } })).groups[0]
      ?.crowdingNote;

  test.each<Setting & { note: RegExp }>([
    {
      onNodes: [3, 1, 1, 4],
      note: /^node-1 runs 2 of the group's 4 .* node-2 is equally good and runs none\. The placement leader/,
    },
    { onNodes: [3, 3, 3, 1, 1, 1], group: SPREAD, note: /^node-3 runs 3 of the group's 6 allocations/ },
    { onNodes: [5, 5, 1, 2], group: SPREAD, note: /^node-5 runs 2 .* node-3 is equally good/ },
  ])("gets the note $note", async ({ note, ...setting }) => {
    expect(await noteOf(setting)).toMatch(note);
  });

  test.each<Setting>([
    { onNodes: [1, 1, 3, 4, 5] },
    { onNodes: [1, 1, 2, 2] },
    { onNodes: [5, 5, 1, 2] },
    { onNodes: [1, 1, 3, 4], group: { Count: 6 } },
    { onNodes: [1, 1, 3, 4], down: [2] },
    { onNodes: [1, 1, 3, 4], ranks: [6, 6, 1, 1, 3, 1] },
    { onNodes: [1, 1, 3, 4], ranks: [1, 6, 3, 3, 4, 1], group: SPREAD },
    { onNodes: [1, 1, 3, 4], group: ON_WORKERS.group, failing: { worker: [2] } },
    { onNodes: [1, 1, 3, 4], deployment: deploymentOf("web") },
  ])("is not reported for %j", async (setting) => {
    expect(await noteOf(setting)).toBeNull();
  });

  test("is named by both forms", async () => {
    const setting = { ...ZONED, onNodes: [1, 1, 3, 4], group: { ...SPREAD, Count: 4 } };
    expect(await explained(setting)).toContain("Note: node-1 runs 2");
    expect(await rowOf(setting)).toMatchObject({
      "RUNS IN": "up to 2 in 3 of 5 places",
      BALANCE: "crowded client",
    });
  });
});

describe("a job with its own spread and no policy", () => {
  const group = { Count: 4, Affinities: null, Spreads: [{ Attribute: "${node.datacenter}" }] };
  const UNEVEN = { ...ZONED, onNodes: [1, 2, 2, 3], group, job: { Meta: { ibrl_rebalance: "true" } } };
  const what =
    "Note: The group is not spread over ${node.datacenter} as its job asks: east has 3 of the group's 4 allocations, and north has none.";

  test("shows each allocation's zone, what is uneven, and the leader's reason", async () => {
    const stays = [
      { allocationId: "alloc-1", goal: "spread", code: "draining", reason: "It waits for node-3." } as const,
    ];
    expect((await explained({ ...UNEVEN, stays })).split("\n")).toEqual([
      "Job api, group web:",
      "Runs in   east 3, north 0, west 1",
      "Balance   uneven",
      "IBRL      waits: drain",
      "Policy    none",
      "",
      "ALLOCATION  NODE    ZONE",
      "alloc-0     node-1  east",
      "alloc-1     node-2  east",
      "alloc-2     node-2  east",
      "alloc-3     node-3  west",
      "",
      `${what} It waits for node-3.`,
    ]);
    expect((await listed({ ...UNEVEN, stays })).split("\n")).toEqual([
      "JOB  GROUP  RUNS IN                  BALANCE  IBRL",
      "api  web    east 3, north 0, west 1  uneven   waits: drain",
      "",
      "`hypercore cluster explain JOB` has the details.",
    ]);
  });

  test.each<Partial<Setting> & { says: string }>([
    {
      job: { Meta: {} },
      group: { ...group, ...WEB_SERVICE },
      says: `${what} To let IBRL even the group out, add default/api to --rebalance`,
    },
    {
      job: { Meta: {} },
      group: { ...group, Meta: { shard: "${NOMAD_ALLOC_INDEX}" } },
      says: `${what} --rebalance skips the group, because it uses NOMAD_ALLOC_INDEX`,
    },
    { group: { ...group, Meta: { ibrl_rebalance: "false" } }, says: `${what} Rebalancing is turned off` },
    { job: { Meta: { ibrl_rebalance: "dry-run" } }, says: "Dry run: `hypercore cluster faults" },
    { job: { Meta: { ibrl_rebalance: "yes" } }, says: 'Write exactly "true", "dry-run" or "false"' },
    { onNodes: [1, 2, 3, 4], says: "Balance   even\nIBRL      nothing to do" },
    { onNodes: [1, 2, 3, 3], down: [4, 5], says: "Balance   even\nIBRL      nothing to do" },
    {
      onNodes: [1, 2, 3, 4],
      group: { ...group, EphemeralDisk: { Sticky: true } },
      says: "Note: IBRL does not rebalance the group. The group's ephemeral disk is sticky",
    },
    {
      group: { ...group, Spreads: [{ Attribute: "${node.unique.id}" }] },
      says: "node-2 has 2 of the group's 4 allocations, and node-4 has none",
    },
    {
      group: { ...group, Spreads: [{ Attribute: "${node.unique.name}" }] },
      says: "node-2 has 2 of the group's 4 allocations, and node-4 has none",
    },
  ])("says $says", async ({ says, ...setting }) => {
    expect(await explained({ ...UNEVEN, ...setting })).toContain(says);
  });

  const over = (...attributes: string[]) => ({ Spreads: attributes.map((Attribute) => ({ Attribute })) });
  const shares = (percents: Record<string, number>) => ({
    Spreads: [
      {
        Attribute: "${node.datacenter}",
        SpreadTarget: Object.entries(percents).map(([Value, Percent]) => ({ Value, Percent })),
      },
    ],
  });
  const PREFERS_EAST = { Affinities: [{ LTarget: "${node.datacenter}", Operand: "=", RTarget: "east", Weight: 50 }] };

  test.each<Setting & { places: string; balance: string; remedy?: string }>([
    { onNodes: [1, 3, 4], places: "east 1, north 1, west 1", balance: "even" },
    { onNodes: [1, 2, 3, 3], down: [4, 5], places: "east 2, west 2", balance: "even" },
    {
      onNodes: [1, 2, 1, 3],
      group: shares({ east: 75, west: 25 }),
      places: "east 3, north 0, west 1",
      balance: "even",
    },
    { onNodes: [1, 3, 4], group: over(), places: "east 1, north 1, west 1", balance: "no spread" },
    {
      onNodes: [1, 2],
      group: over(),
      places: "east 2, north 0, west 0",
      balance: "one zone, no spread",
      remedy: "add a spread block",
    },
    {
      onNodes: [1, 3, 4],
      group: over("${meta.rack}"),
      places: "east 1, north 1, west 1",
      balance: "spread label missing",
      remedy: "The spread over ${meta.rack} has no effect",
    },
    {
      onNodes: [1, 2, 3, 4, 5, 1, 2, 3, 4, 5, 1, 2],
      group: over("${node.datacenter}", "${node.unique.id}"),
      places: "east 6, north 4, west 2",
      balance: "uneven",
    },
    {
      // All clients run two allocations, and west has only one client, so a move there would unbalance the clients.
      onNodes: [1, 2, 3, 4, 5, 1, 2, 3, 4, 5],
      group: over("${node.datacenter}", "${node.unique.id}"),
      places: "east 4, north 4, west 2",
      balance: "spreads conflict",
      remedy: "would go against another spread",
    },
    { onNodes: [1, 2], group: PREFERS_EAST, places: "east 2, north 0, west 0", balance: "held by its rules" },
    { onNodes: [1, 2], down: [3, 4, 5], places: "east 2", balance: "nowhere to spread", remedy: "ready and eligible" },
    {
      onNodes: [1, 2, 3, 3],
      group: shares({ east: 34, west: 33, south: 33 }),
      down: [4, 5],
      places: "east 2, west 2",
      balance: "nowhere to spread",
    },
    { onNodes: [1, 3], group: { Count: 3 }, places: "east 1, north 0, west 1", balance: "incomplete" },
  ])("on $places is called: $balance", async ({ places, balance, remedy = "", group: own, ...given }) => {
    const setting = { ...UNEVEN, ...given, group: { ...group, Count: given.onNodes.length, ...own } };
    expect(await rowOf(setting)).toMatchObject({ "RUNS IN": places, BALANCE: balance });
    for (const form of [explained, listed]) expect(await form(setting)).toContain(remedy);
  });
});

test("allocations that stay for the same reason share a line", async () => {
  const stays = ["No room.", "It waits.", "No room."].map((reason, i) => ({ allocationId: `alloc-${i}`, reason }));
  expect(await explained({ onNodes: [3, 4, 5], stays })).toMatch(/\nalloc-0, alloc-2: No room.\nalloc-1: It waits.$/);
});

describe("a distinct_property constraint", () => {
  const atMost = (limit: number) => where("${node.datacenter}", "distinct_property", `${limit}`);
  const failing = { east: [3, 4, 5, 6], west: [1, 2, 4, 5, 6], north: [1, 2, 3], "not (not (ID": [1, 2, 3, 4, 5, 6] };
  const web = { Name: "web", Count: 3, Affinities: rankAffinities("fast") };

  test.each<Partial<Setting> & { limit: string | undefined }>([
    { group: atMost(1), limit: undefined },
    { group: { ...atMost(2), Scaling: { Max: 6 } }, limit: undefined },
    { group: { ...atMost(2), Scaling: { Max: 7 } }, limit: "6, below its scaling maximum of 7" },
    { group: atMost(1), down: [4, 5], limit: "2, below its count of 3" },
    { group: atMost(2), job: { Datacenters: ["east"] }, limit: "2, below its count of 3" },
    { group: where("${meta.rack}", "distinct_property", "5"), limit: "0, below its count of 3" },
    { job: { ...atMost(2), TaskGroups: [web, { Name: "other", Count: 5 }] }, limit: "1, below its count of 3" },
  ])("limits the group to $limit (case %#)", async ({ limit, ...setting }) => {
    const text = await explained({ onNodes: [1, 3], failing, ...setting });
    expect(/distinct_property on \S+ limits the group to ([^.]+)/.exec(text)?.[1]).toBe(limit);
  });
});

describe("a move", () => {
  const move = {
    namespace: "default",
    jobId: "api",
    group: "web",
    node: "node-3",
    allocationId: "old",
    atMs: 0,
    isStopped: true,
  };

  test("is called a move, which in the JSON changes only the state", async () => {
    const setting = { onNodes: [1, 2], moves: [move] };
    expect(await rowOf(setting)).toMatchObject({ IBRL: "moving" });
    expect(await explained(setting)).toMatch(/^(?!.*unhealthy).*An allocation is moving off node-3/s);
    const [atRest] = jobDocument(await explanationOf({ onNodes: [1, 2] })).groups;
    expect(jobDocument(await explanationOf(setting)).groups).toEqual([{ ...atRest, state: { code: "moving" } }]);
  });

  test("is called failed once its replacement has failed", async () => {
    const setting = { onNodes: [1, 2], moves: [{ ...move, hasFailed: true }] };
    expect(await rowOf(setting)).toMatchObject({ IBRL: "blocked: its move failed" });
  });

  test.each<Setting>([
    { onNodes: [1, 2], moves: [{ ...move, namespace: "other" }] },
    { onNodes: [1], moves: [move] },
  ])("hides no other trouble (case %#)", async (setting) => {
    expect(await rowOf(setting)).toMatchObject({ IBRL: "waits: health" });
  });
});

describe("a group's checks", () => {
  const Services = [{ Name: "api", PortLabel: "http" }, { Name: "marker" }, { Name: "admin", PortLabel: "9000" }];
  const Tasks = [{ Name: "main", Services: [{ Name: "metrics", PortLabel: "metrics", Checks: [{}] }] }];

  test("leave out services with a port, which one line names", async () => {
    const linesFor = async (group: object) =>
      (await explained({ onNodes: [1, 1, 2], group })).match(/These services have a port.*/g);
    expect(await linesFor({ Services, Tasks })).toEqual([expect.stringMatching(/become healthy: api and admin\.$/)]);
    expect([await linesFor({ Services }), await linesFor({ Tasks })]).toEqual([null, null]);
  });

  test.each([true, false])("that are unread need --consul only through a sidecar (%s)", async (readsConsul) => {
    const text = await explained({ onNodes: [1, 1, 2], group: { Services: Tasks[0]?.Services }, readsConsul });
    expect([text.includes("--role services"), text.includes("--consul")]).toEqual([true, !readsConsul]);
  });
});

describe("RankedJobReader", () => {
  test("lists the clients once for all jobs with the same policy and constraint", async () => {
    const { reader, filters } = scriptedNomad({ onNodes: [5], ...ON_WORKERS });
    await Promise.all(["a", "b", "c"].map((jobId) => reader.read({ namespace: "default", jobId })));
    expect(filters).toEqual([...new Set(filters)]);
    expect(filters).toHaveLength(11);
  });
});

test.each([true, false])("explainJob names the fault under a rebalanced job, with eligibility %s", async (isOn) => {
  const text = await explained({
    ...ZONED,
    onNodes: [1, 3, 4],
    group: { Affinities: null, Spreads: null },
    job: { Meta: { ibrl_rebalance: "true" } },
    warned: new Map([["node-3", "loses packets"]]),
    badClientIds: ["client-3"],
    isEligibilityOn: isOn,
  });
  expect(text).toContain("node-3 has a fault: loses packets");
  expect(text.includes("leaves once IBRL has made that node ineligible")).toBe(isOn);
});

describe("jobOverviewText", () => {
  const named = (jobId: string, setting: Setting, namespace = "default") =>
    explanationOf({ ...ZONED, ...setting }, { namespace, jobId });
  const ZONE_SPREAD = { Affinities: null, Spreads: [{ Attribute: "${node.datacenter}" }] };
  const KEYED = { Meta: { ibrl_rebalance: "true" } };
  const withVolume = (name: string) => ({ ...ZONE_SPREAD, Volumes: { [name]: { Type: "host", Source: name } } });
  const mixedJobs = (inputs: Partial<Setting> = {}) =>
    Promise.all([
      named("api", { onNodes: [3, 1, 2], group: SPREAD, ...inputs }),
      named("blog", { onNodes: [1, 1, 2], group: { ...ZONE_SPREAD, ...WEB_SERVICE }, job: { Meta: {} }, ...inputs }),
      named("cron", { onNodes: [1], group: { ...ZONE_SPREAD, Count: 1 }, job: { Meta: {} }, ...inputs }),
      named("docs", { onNodes: [1, 3, 4], group: withVolume("pages"), job: KEYED, ...inputs }),
      named("mail", { onNodes: [1, 1, 2], group: withVolume("spool"), job: KEYED, ...inputs }, "ops"),
      named("wiki", { onNodes: [1, 3, 4], group: ZONE_SPREAD, job: { Meta: { ibrl_rebalance: "True" } }, ...inputs }),
    ]);

  test("puts the rows that need a person first, gives each remedy once, and counts groups of one", async () => {
    expect(jobOverviewText(await mixedJobs(), PLAIN).split("\n")).toEqual([
      "JOB       GROUP  RUNS IN                  BALANCE  POLICY  NEARNESS     IBRL",
      "ops/mail  web    east 3, north 0, west 0  uneven   -       -            blocked: local data",
      'wiki      web    east 1, north 1, west 1  even     -       -            turned off; invalid ibrl_rebalance = "True"',
      "blog      web    east 3, north 0, west 0  uneven   -       -            not selected",
      "docs      web    east 1, north 1, west 1  even     -       -            cannot move: local data",
      "api       web    east 2, north 0, west 1  even     fast    2 of 3 near  nothing to do",
      "",
      "local data: ops/mail and docs",
      expect.stringMatching(/^ {2}For example, ops\/mail: The data of the host volume "spool" would stay behind/),
      "",
      'invalid ibrl_rebalance = "True": wiki',
      expect.stringMatching(/^ {2}The key ibrl_rebalance in the job's meta counts as "false"/),
      "",
      "uneven: blog",
      expect.stringMatching(/^ {2}To let IBRL even the group out, add NAMESPACE\/JOB to --rebalance/),
      "",
      "Not listed: 1 group with a count of 1 or 0.",
      "`hypercore cluster explain JOB` has the details.",
    ]);
  });

  test("fits into 80 columns", async () => {
    const [table = ""] = jobOverviewText(await mixedJobs(), { columns: 80, color: false }).split("\n\n");
    expect(table.split("\n").filter(({ length }) => length > 80)).toEqual([]);
    expect(table).not.toContain("…");
  });

  test.each([80, 100])("keeps rows with long names short in %i columns", async (columns) => {
    const zones = ["eu-west-1a", "eu-west-1b", "eu-west-1c"];
    const jobs = (await mixedJobs()).slice(0, 5).map((job) => ({
      ...job,
      job: job.job === "mail" ? "checkout-payment-gateway" : job.job,
      groups: job.groups.map((one) => ({
        ...one,
        places: one.places.map(({ count }, i) => ({ name: zones[i]!, count })),
      })),
    }));
    expect(
      jobOverviewText(jobs, { columns, color: false })
        .split("\n")
        .slice(0, 6)
        .map((line) => line.replace(/ {2,}/g, " | ").replace(/ \| (POLICY|fast|-(?= \| -))/, "")),
    ).toEqual([
      "JOB | RUNS IN eu-west-1* | BALANCE | NEARNESS | IBRL",
      "ops/checkout-payment-gateway",
      " | a 3, b 0, c 0 | uneven | - | blocked: local data",
      "blog | a 3, b 0, c 0 | uneven | - | not selected",
      "docs | a 1, b 1, c 1 | even | - | cannot move: local data",
      "api | a 2, b 0, c 1 | even | 2 of 3 near | nothing to do",
    ]);
  });

  test("before an install, advises selecting only the jobs that would then move", async () => {
    const uneven = { onNodes: [1, 1, 2], group: ZONE_SPREAD, job: { Meta: {} }, nodes: [], isLeaderless: true };
    const jobs = await Promise.all([
      named("blog", { ...uneven, group: { ...ZONE_SPREAD, ...WEB_SERVICE } }),
      named("cache", { ...uneven, group: { ...ZONE_SPREAD, Tasks: [{ Name: "main", Config: { image: "redis:7" } }] } }),
      named("frozen", { ...uneven, job: { Meta: { ibrl_rebalance: "false" } } }),
      named("mail", { ...uneven, group: withVolume("spool"), job: KEYED }),
      named("queue", { ...uneven, group: withVolume("spool") }),
    ]);
    expect(jobOverviewText(jobs, PLAIN).match(/^uneven.*/gm)).toEqual([
      "uneven: blog",
      "uneven, database, queue or cache: cache",
      "uneven, turned off: frozen",
      "uneven, local data: mail and queue",
    ]);
    expect(jobExplanationText(jobs[3], PLAIN)).not.toContain("--rebalance");
  });

  test("puts a group that lacks allocations above those that need nothing", async () => {
    const plain = { group: { ...ZONE_SPREAD, Count: 3 }, job: { Meta: {} } };
    const jobs = await Promise.all([
      named("blog", { ...plain, onNodes: [1, 3, 4] }),
      named("etcd", { ...plain, onNodes: [] }),
    ]);
    expect(jobOverviewText(jobs, PLAIN)).toMatch(
      /\netcd .* incomplete .*\nblog .*\n\nincomplete: etcd\n.*nomad job status/,
    );
  });

  test("finds no fault with the files of IBRL's own jobs", async () => {
    const Spreads = ["${meta.zone}", "${node.datacenter}", "${node.unique.id}"].map((Attribute) => ({ Attribute }));
    const controller = (onNodes: number[]) =>
      named("hypercore-ibrl-controller", {
        onNodes,
        group: { Affinities: null, Spreads, Count: 2 },
        job: { Meta: {} },
      });
    const Meta = { ibrl_cpu_mhz: "100", ibrl_placed: "{}" };
    const spawned = named("ibrl-904ff4cd", { onNodes: [1], group: { ...ZONE_SPREAD, Count: 1 }, job: { Meta } });
    expect(
      jobOverviewText([await controller([1, 3]), await spawned], PLAIN)
        .split("\n")
        .slice(1, 4),
    ).toEqual([
      expect.stringMatching(/^hypercore-ibrl-controller .* even +not selected: IBRL's own$/),
      "",
      "Not listed: 1 group with a count of 1 or 0.",
    ]);
    expect(jobOverviewText([await controller([1, 2])], PLAIN)).toMatch(
      /uneven, IBRL's own.*\n *Both controllers run in zone east/,
    );
  });

  test("leaves out what IBRL does if it is not installed", async () => {
    const [, blog] = await mixedJobs({ nodes: [], isLeaderless: true });
    expect(blog.groups[0]?.state).toBeNull();
    expect(jobOverviewText([blog], PLAIN).split("\n").slice(0, 2)).toEqual([
      "JOB   GROUP  RUNS IN                  BALANCE",
      "blog  web    east 3, north 0, west 0  uneven",
    ]);
  });

  test("says why a group with ranks stays on worse nodes", async () => {
    const jobs = [
      named("blog", { onNodes: [3, 4, 1], job: { Meta: {} } }),
      named("encode", { onNodes: [5, 5, 3], ...ON_WORKERS }),
    ];
    expect(jobOverviewText(await Promise.all(jobs), PLAIN)).toMatch(
      /ranks do not fit: encode\n.*ruled out by the job's constraint.*\n\ndoes not follow the ranks: blog\n.*ibrl_follow_ranks/,
    );
  });

  test("gives the runs of a job one row, also if that job is gone", async () => {
    const batch = (jobId: string, onNodes: number[], more = {}) =>
      explanationOf({ onNodes, job: { Type: "batch", Meta: {}, ...more } }, { namespace: "default", jobId });
    const jobs = await Promise.all([
      batch("backup/periodic-1800000000", [1]),
      batch("encode", [], { ParameterizedJob: {} }),
      ...[[1, 2], [3], [4]].map((onNodes, i) => batch(`encode/dispatch-1800000000-0000000${i}`, onNodes)),
    ]);
    expect(jobOverviewText(jobs, PLAIN).split("\n").slice(1, 4)).toEqual([
      "backup  web    east 1                   -        fast    1 of 1 on best  not selected",
      "encode  web    east 2, north 1, west 1  -        fast    2 of 4 on best  not selected",
      "",
    ]);
  });

  test("says that a token can hide jobs, if there are none", () => {
    expect(jobOverviewText([], PLAIN)).toMatch(/^Nomad has no service job.*NOMAD_TOKEN/);
  });
});
