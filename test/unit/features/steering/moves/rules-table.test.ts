/** Tries every way to ask for a move against every rule of docs/explain/moves.md, with the real leader in virtual time. */
import { leaderLockKey } from "../../../../../src/features/placement/leader/leader-lock.js";
import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { leaderStateOf } from "../../../../../src/features/steering/explain/leader-state.js";
import { encodeLedger } from "../../../../../src/features/steering/ledger.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

type Job = ReturnType<EligibilityModel["addJobOnNodes"]>;

interface Way {
  way: string;
  key?: "ibrl_follow_ranks" | "ibrl_leave_bad_hosts" | "ibrl_rebalance";
  /** What is wrong with node 3, which runs two of the group's four allocations. */
  cause: "fault" | "rank" | "crowding";
  /** The seconds from the cause to the stop, with --nomad-follow-after=1m. */
  waitS: number;
}

const WAYS: Way[] = [
  { way: "following, off a faulty node", key: "ibrl_follow_ranks", cause: "fault", waitS: 60 },
  { way: "ibrl_leave_bad_hosts", key: "ibrl_leave_bad_hosts", cause: "fault", waitS: 120 },
  { way: "ibrl_rebalance, off a faulty node", key: "ibrl_rebalance", cause: "fault", waitS: 120 },
  { way: "the selection, off a faulty node", cause: "fault", waitS: 120 },
  { way: "following, to a better rank", key: "ibrl_follow_ranks", cause: "rank", waitS: 60 },
  { way: "ibrl_rebalance, off a crowded node", key: "ibrl_rebalance", cause: "crowding", waitS: 60 },
  { way: "the selection, off a crowded node", cause: "crowding", waitS: 60 },
];

const isFault = ({ cause }: Way) => cause === "fault";
const isFaultWithOwnKey = (way: Way) => isFault(way) && way.key !== undefined;

const WEB = { Name: "web", Checks: [{ Name: "http", Type: "http" }] };
const LISTS_WEB = { EmbeddedTmpl: '{{ range service "web" }}{{ end }}', ChangeMode: "restart" };
const withMeta = (Meta: object) => ({ group: { Meta } });
const withVolume = (data: object) => ({ group: { Volumes: { data }, Meta: { ibrl_leave_data: "true" } } });
const onNode3 = ({ allocations }: Job) => allocations.slice(0, 2);

interface Setup {
  group?: object;
  onNodes?: number[];
  arrange?: (model: EligibilityModel, job: Job, way: Way) => unknown;
}

interface Rule extends Setup {
  rule: string;
  /** The ways that move the group in spite of the rule. */
  except?: (way: Way) => boolean;
}

const RULES: Rule[] = [
  { rule: "a sibling is unhealthy", arrange: (_, job) => (job.allocations[3]!.checks = { http: "critical" }) },
  { rule: "the siblings' health cannot be read", arrange: (model) => (model.mayReadServices = false) },
  { rule: "an allocation is missing", arrange: (_, job) => (job.count = 5) },
  { rule: "ibrl_min_healthy is the count", ...withMeta({ ibrl_min_healthy: "4" }) },
  { rule: "ibrl_min_healthy is not a number", ...withMeta({ ibrl_min_healthy: "two" }) },
  { rule: "it is a group of one", onNodes: [3] },
  {
    rule: "it is a group of one with ibrl_min_healthy = 0, which is never crowded",
    onNodes: [3],
    ...withMeta({ ibrl_min_healthy: "0" }),
    except: ({ cause }) => cause !== "crowding",
  },
  { rule: "the job is being deployed", arrange: (_, job) => (job.deployment = "running") },
  { rule: "no node has room", arrange: (_, job) => (job.hasRoom = false) },
  { rule: "moves are paused", arrange: (model) => (model.pause.isPaused = true) },
  { rule: "it has a writable host volume", group: { Volumes: { data: { Type: "host" } } } },
  { rule: "it has such a volume, and ibrl_leave_data", ...withVolume({ Type: "host" }), except: () => true },
  { rule: "it has a sticky volume", ...withVolume({ Type: "host", Sticky: true }) },
  { rule: "it has a per_alloc volume", ...withVolume({ Type: "host", PerAlloc: true }) },
  { rule: "it has an exclusive CSI volume", ...withVolume({ Type: "csi", AccessMode: "single-node-writer" }) },
  { rule: "its ephemeral disk migrates", group: { EphemeralDisk: { Migrate: true } } },
  { rule: "it has disconnect { replace = false }", group: { Disconnect: { Replace: false } } },
  {
    rule: "it opts out",
    arrange: (_, job, { key = "ibrl_rebalance" }) => Object.assign(job.group!, { Meta: { [key]: "false" } }),
  },
  {
    rule: 'it has ibrl_leave_bad_hosts = "false"',
    ...withMeta({ ibrl_leave_bad_hosts: "false" }),
    except: (way) => !isFault(way) || way.key === "ibrl_follow_ranks",
  },
  {
    rule: "the job is excepted from the selection",
    arrange: (model) => (model.selection = { ...model.selection, except: ["default/api"] }),
    except: ({ key }) => key === "ibrl_follow_ranks" || key === "ibrl_leave_bad_hosts",
  },
  { rule: "its service has no check", group: { Services: [{ Name: "web" }] }, except: isFaultWithOwnKey },
  { rule: "its callers would get no notice", group: { ShutdownDelay: null }, except: isFaultWithOwnKey },
  {
    rule: "its mark fails",
    group: { ShutdownDelay: null },
    arrange: ({ marks }) => [(marks.isAllowed = true), marks.failures.set("add", "timeout")],
    except: isFaultWithOwnKey,
  },
  {
    rule: "its own template lists its service",
    group: { Tasks: [{ Name: "main", Templates: [LISTS_WEB] }] },
    except: isFaultWithOwnKey,
  },
  {
    rule: "another job's template lists its service",
    arrange: (model) =>
      model.addJobOnNodes("proxy", [5], {
        hasMeta: false,
        group: { Tasks: [{ Name: "main", Templates: [LISTS_WEB] }] },
      }),
    except: isFaultWithOwnKey,
  },
  {
    rule: "the allocation is a primary",
    arrange: (_, job) => onNode3(job).map((one) => (one.tags = ["primary"])),
    except: isFaultWithOwnKey,
  },
  {
    rule: "an operator has put the allocation into maintenance",
    arrange: ({ marks }) => marks.beginMaintenance("node-3", "_nomad-task-api-0-group-web"),
    except: isFaultWithOwnKey,
  },
  {
    rule: "an operator has put a sibling into maintenance",
    arrange: ({ marks }) => marks.beginMaintenance("node-1", "_nomad-task-api-2-group-web"),
  },
  {
    rule: "the allocation cannot be read, and so could be a primary",
    onNodes: [3, 1, 2, 4],
    arrange: (_, job) => (job.allocations[0]!.services = {}),
    except: isFaultWithOwnKey,
  },
  {
    rule: "its own affinity prefers the node",
    arrange: (model, job) => {
      model.client(3).properties = new Map([["${meta.disk}", "ssd"]]);
      const { Affinities = [] } = job.group as { Affinities?: object[] };
      const own = { LTarget: "${meta.disk}", Operand: "=", RTarget: "ssd", Weight: 100 };
      Object.assign(job.group!, { Affinities: [...Affinities, own] });
    },
    except: isFault,
  },
  {
    rule: "it keeps to its datacenter, whose other node is full",
    ...withMeta({ ibrl_cross_datacenters: "false" }),
    arrange: (model, job) => {
      for (const n of [3, 5]) model.client(n).datacenter = "dc2";
      Object.assign(job, { fields: { Datacenters: ["*"] }, fitsOn: (id: string) => id !== "client-5" });
    },
    except: isFault,
  },
];

function start(way: Way, { group, onNodes = [3, 3, 1, 2], arrange }: Setup = {}) {
  const { key, cause } = way;
  const model = new EligibilityModel(5);
  const follows = key === "ibrl_follow_ranks";
  if (follows) model.ranks = [1, 1, cause === "fault" ? 6 : 3, 1, 1];
  if (cause === "fault") model.setNode(3, "bad");
  if (key === undefined) model.selection = { ...model.selection, include: ["default/api"] };
  const job = model.addJobOnNodes("api", onNodes, {
    hasMeta: key === "ibrl_leave_bad_hosts",
    ...(follows && { followsRanks: true }),
    ...(key === "ibrl_rebalance" && { rebalance: "true" }),
    replacesOnNode: 4,
    group: {
      ...(follows && { Affinities: rankAffinities("near") }),
      Services: [WEB],
      ShutdownDelay: 20e9,
      Tasks: [{ Name: "main" }],
      ...group,
    },
  });
  arrange?.(model, job, way);
  model.startFollowingLeader("on", 60_000);
  const stopsAfter = async (seconds: number) => {
    await model.passSeconds(seconds);
    return model.calls.filter((call) => call.startsWith("stop"));
  };
  return { model, job, stopsAfter };
}

/** Lets Nomad put each replacement back on node 3, where it serves. */
function missAlways(model: EligibilityModel, job: Job): void {
  job.replacesOnNode = 3;
  model.afterCall = () => (job.allocations.at(-1)!.isHealthy = true);
}

/** Runs until the replacement in another job has crashed, and only then submits the job "api". */
async function startAfterFailure(way: Way, kind: "urgent" | "optional") {
  const { model, job, stopsAfter } = start(way, { arrange: ({ jobs }) => jobs.delete("api") });
  model.ranks = (model.ranks ?? [1, 1, 3, 1, 1]).with(4, 3);
  const follows = { followsRanks: true, rebalance: "false", group: { Affinities: rankAffinities("near") } };
  const { allocations } = model.addJobOnNodes("broken", kind === "urgent" ? [1, 5] : [1, 1], {
    hasMeta: false,
    replacesOnNode: 2,
    ...(kind === "urgent" ? follows : { rebalance: "true" }),
  });
  for (let seconds = 0; seconds < 900 && allocations.length === 2; seconds++) await model.passSeconds(1);
  const replacement = allocations[2]!;
  Object.assign(replacement, { isLive: false, fields: { DesiredStatus: "run", ClientStatus: "failed" } });
  await model.passSeconds(10);
  model.jobs.set("api", job);
  return {
    repair: () => Object.assign(replacement, { isLive: true, isHealthy: true, fields: {} }),
    stopsAfter: async (seconds: number) => (await stopsAfter(seconds)).filter((call) => call.includes("api")),
  };
}

describe.each(WAYS)("a move by $way", (way) => {
  test(`comes after ${way.waitS} s, and the next one waits for a healthy replacement`, async () => {
    const { model, stopsAfter } = start(way);
    expect(await stopsAfter(way.waitS - 1)).toEqual([]);
    expect(await stopsAfter(35)).toEqual(["stop api-0"]);
    expect(await stopsAfter(700)).toEqual(["stop api-0"]);
    const { actions, moves } = await model.ledger();
    const goal = way.cause === "fault" ? "faulty" : way.cause;
    expect(actions.filter(({ jobId }) => jobId)).toMatchObject([{ goal, destination: "node-4", outcome: "failed" }]);
    expect([moves.length, model.errors]).toEqual([1, []]);
  });

  test("takes the instance out of rotation 20 s before the stop", async () => {
    const arrange = (model: EligibilityModel) => (model.marks.isAllowed = true);
    const { model, stopsAfter } = start(way, { group: { ShutdownDelay: null }, arrange });
    for (let seconds = 0; seconds < 200 && model.marks.present.length === 0; seconds++) await model.passSeconds(1);
    expect(await stopsAfter(18)).toEqual([]);
    expect(await stopsAfter(8)).toEqual(["stop api-0"]);
  });

  const tries = isFault(way) ? 5 : 3;
  test(`gets ${tries} tries if Nomad's choice does not help, and more with new placement rules`, async () => {
    const { job, stopsAfter } = start(way, { arrange: missAlways });
    const isHourly = way.cause === "crowding";
    expect(await stopsAfter(3_500)).toHaveLength(isHourly ? 1 : tries);
    expect(await stopsAfter(isHourly ? tries * 3_600 : 3_600)).toHaveLength(tries);
    Object.assign(job.group!, { Constraints: [{ LTarget: "${attr.kernel.name}", Operand: "=", RTarget: "linux" }] });
    expect(await stopsAfter(100)).toHaveLength(tries + 1);
  });

  test.each([
    { kind: "urgent", heldS: { fault: 0, rank: 300, crowding: 3_600 }[way.cause] },
    { kind: "optional", heldS: { fault: 0, rank: 0, crowding: 3_600 }[way.cause] },
  ] as const)("is held back for $heldS s after another job's $kind move has failed", async ({ kind, heldS }) => {
    const { stopsAfter } = await startAfterFailure(way, kind);
    if (heldS > 0) expect(await stopsAfter(heldS - 20)).toEqual([]);
    expect(await stopsAfter(130)).toEqual(["stop api-0"]);
  });

  test("comes once another job's failed replacement is repaired, and five minutes have passed", async () => {
    const { repair, stopsAfter } = await startAfterFailure(way, "optional");
    expect(await stopsAfter(600)).toHaveLength(way.cause === "crowding" ? 0 : 1);
    repair();
    expect(await stopsAfter(70)).toEqual(["stop api-0"]);
  });

  test.each(RULES.map((rule) => ({ ...rule, verb: rule.except?.(way) ? "is made" : "is not made" })))(
    "$verb if $rule",
    async (rule) => {
      const stops = await start(way, rule).stopsAfter(way.waitS + 40);
      expect(stops).toHaveLength(rule.except?.(way) ? 1 : 0);
    },
  );
});

test.each(WAYS.filter(({ cause }) => cause !== "crowding"))("a group of one gets a single try by $way", async (way) => {
  const { stopsAfter } = start(way, { onNodes: [3], ...withMeta({ ibrl_min_healthy: "0" }), arrange: missAlways });
  expect(await stopsAfter(4_500)).toEqual(["stop api-0"]);
});

describe.each(WAYS.filter((way) => isFault(way) && way.key !== "ibrl_follow_ranks"))("a move by $way", (way) => {
  test("is not made while the node stays eligible, or only its sidecar is dead", async () => {
    const { model, stopsAfter } = start(way, { onNodes: [3, 1, 2], arrange: (one) => one.setNode(3, "unresponsive") });
    expect(await stopsAfter(200)).toEqual([]);
    model.setNode(3, "bad");
    model.startLeader("off");
    expect(await stopsAfter(200)).toEqual([]);
  });

  test("is only recorded in eligibility's dry run", async () => {
    const { model, stopsAfter } = start(way);
    model.startLeader("dry-run");
    expect(await stopsAfter(400)).toEqual([]);
    expect((await model.ledger()).following?.dryRuns).toMatchObject([{ what: "moved", jobId: "api", goal: "faulty" }]);
  });

  test("has its obstacle among the reasons that `cluster explain` reads", async () => {
    const { model, stopsAfter } = start(way, { arrange: (_, job) => (job.hasRoom = false) });
    await stopsAfter(way.waitS + 40);
    const documents = [
      { name: leaderLockKey("dc1"), value: Buffer.from('{"node":"node-1"}') },
      { name: ledgerKey("dc1"), value: Buffer.from(encodeLedger(await model.ledger())) },
    ];
    const { stays } = leaderStateOf(documents, [], model.time.nowMs()).inputs;
    expect(stays[0]).toMatchObject({ allocationId: "api-0", code: "no-room-on-better-nodes" });
  });

  test("does not wait for a calm cluster", async () => {
    const { stopsAfter } = start(way, { arrange: (model) => (model.client(5).isDraining = true) });
    expect(await stopsAfter(way.waitS + 40)).toEqual(["stop api-0"]);
  });
});
