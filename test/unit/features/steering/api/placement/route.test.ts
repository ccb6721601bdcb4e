import type { PagePlacement } from "../../../../../../src/features/steering/api/placement/fields.js";
import { PlacementReader } from "../../../../../../src/features/steering/api/placement/route.js";
import { actionOf } from "../../../../../../src/features/steering/moves/move-step.js";
import {
  guardSpread,
  healthyAffinity,
  rankConstraint,
  sideSpread,
} from "../../../../../../src/features/steering/ranks/blocks.js";
import { manualClock } from "../../../../../harness/manual-clock.js";
import { NOW_MS } from "../../../../../harness/records.js";
import { type ShownCluster, viewsOf } from "../../../../../harness/shown-cluster.js";
import {
  allocationId,
  databaseOn,
  firstMove,
  placementSources,
  type ShownPlacement,
} from "../../../../../harness/shown-placement.js";

const API = { id: "api", hosts: [1, 2, 3] };
const REPLACED = { ...API, hosts: [1, 2, 3, 4], count: 3 };
const SPREAD = {
  Affinities: [healthyAffinity("near-db")],
  Spreads: [sideSpread("near-db"), guardSpread("near-db", { spread: true })],
};
const MOVE = firstMove(API);
const STAY = { stays: [{ allocationId: allocationId(0, 1), reason: "No better node has room for it." }] };

/** Nodes 1 and 2 are in the zone `east`. The database and the other two are in `west`, 36 ms away. */
function setUp(
  given: Partial<ShownPlacement> = {},
  scope: "all" | "following" = "following",
  more?: Partial<ShownCluster>,
) {
  const placement: ShownPlacement = { jobs: [API], ranks: [3, 3, 1, 1], statuses: [databaseOn(4, "west")], ...given };
  const views = viewsOf({ hosts: 4, zoneOf: (host) => (host < 3 ? "east" : "west"), placement, ...more });
  const sources = placementSources(() => placement);
  const clock = manualClock(NOW_MS);
  const reader = new PlacementReader({ ...sources, scope, clock, nodes: async () => views });
  return { placement, clock, calls: sources.calls, read: (policy = "") => reader.read(policy) };
}

const nodesOf = ({ picture }: PagePlacement) => picture?.zones.flatMap(({ nodes }) => nodes) ?? [];
const statesOf = (result: PagePlacement) =>
  nodesOf(result).map(({ allocations }) => allocations.map(({ state }) => state).join());

describe("PlacementReader", () => {
  test("marks the database's zone, with each zone's round trip and the leader's reasons", async () => {
    const result = await setUp({ ledger: { following: STAY } }).read();
    expect(result).toMatchObject({
      gaps: [],
      picture: {
        target: "primary.postgres",
        total: 3,
        stays: [{ labels: ["api"], reason: "No better node has room for it." }],
        zones: [
          { name: "east", targetHosts: [], rttUs: expect.closeTo(36_400, -3) as number },
          { name: "west", targetHosts: ["node-4"], rttUs: 344 },
        ],
      },
    });
    expect(nodesOf(result).map(({ rank, value }) => value ?? rank)).toEqual([3, 3, 1, 1]);
  });

  test.each([
    ["no move", API, {}, ["running", "running", "running", ""]],
    ["a move without a replacement", API, { move: MOVE }, ["leaving", "running", "running", ""]],
    ["a replacement that starts", REPLACED, { replacing: [MOVE] }, ["leaving", "running", "running", "arriving"]],
    [
      "a failed replacement",
      REPLACED,
      { replacing: [{ ...MOVE, hasFailed: true }] },
      ["", "running", "running", "failed"],
    ],
    [
      "a finished move whose old node lags",
      REPLACED,
      { actions: [actionOf(MOVE, false)] },
      ["", "running", "running", "running"],
    ],
    ["a dry run", API, { actions: [actionOf(MOVE, true)] }, ["running", "running", "running", ""]],
  ])("counts three allocations with %s", async (_, job, ledger, states) => {
    const result = await setUp({ jobs: [job], ledger }).read();
    expect([result.picture?.total, statesOf(result)]).toEqual([3, states]);
  });

  test("does not call the allocation of a dead node running", async () => {
    const result = await setUp({}, "following", { isDown: (host) => host === 2 }).read();
    expect(nodesOf(result)[1]).toMatchObject({ fault: "does not answer", allocations: [{ state: "unknown" }] });
  });

  test("shows the price for a policy without a database, and prefers the policy that has jobs", async () => {
    const statuses = [databaseOn(4, "west"), { policy: "cost-optimized", warnings: [] }, { policy: "*", warnings: [] }];
    const result = await setUp({ jobs: [{ ...API, policy: "cost-optimized" }], statuses }).read();
    expect(result.policies).toEqual(["cost-optimized", "near-db"]);
    expect(nodesOf(result)[0]?.value).toMatch(/^price \$[\d.]+\/GB$/);
  });

  test("shows a job that has not opted in only with the scope all", async () => {
    const jobs = [{ ...API, id: "private", follows: false }];
    expect(JSON.stringify(await setUp({ jobs }).read())).not.toContain("private");
    expect((await setUp({ jobs }, "all").read()).picture?.stays).toEqual([
      {
        labels: ["private"],
        reason: `Running allocations are not moved. The job's meta does not set ibrl_follow_ranks = "true".`,
      },
    ]);
  });

  test.each([
    { hosts: [3, 1, 4], reasons: 0 },
    { hosts: [3, 1, 2], reasons: 1 },
    { hosts: [3, 3, 4], reasons: 1 },
  ])("gives $reasons reasons for a job with the spread on the hosts $hosts", async ({ hosts, reasons }) => {
    const jobs = [{ id: "api", hosts, group: SPREAD }];
    const { picture } = await setUp({ jobs, far: [1, 2], ledger: { following: STAY } }).read();
    expect(picture?.stays).toHaveLength(reasons);
  });

  test("names the groups with outdated blocks in one line, with the flags that they had", async () => {
    const group = {
      Spreads: [{ ...sideSpread("near-db"), SpreadTarget: null }],
      Constraints: [rankConstraint("near-db")],
    };
    const jobs = [
      { ...API, group },
      { ...API, id: "blog" },
      { ...API, id: "cart", group },
    ];
    expect((await setUp({ jobs, far: [1, 2] }).read()).picture?.advice).toContainEqual({
      labels: ["api", "cart"],
      reason: expect.stringMatching(/are outdated.*`hypercore policy render near-db --spread --hard`\.$/) as string,
    });
  });

  test("advises a group with the spread if no client is far", async () => {
    const { picture } = await setUp({ jobs: [{ id: "api", hosts: [3, 4, 1], group: SPREAD }], far: [] }).read();
    const says = "with the output of `hypercore policy render near-db --no-spread`";
    expect(picture?.advice).toContainEqual({ labels: ["api"], reason: expect.stringContaining(says) as string });
  });

  test("lists the jobs that have asked to be rebalanced, and the following ones that are uneven", async () => {
    const jobs = [
      { id: "api", hosts: [3, 3, 3] },
      { id: "cart", hosts: [3, 4, 4] },
      { id: "web", hosts: [1, 2, 3, 4], follows: false, rebalance: "true", group: { Affinities: null, Spreads: null } },
    ];
    jobs.push({
      id: "racked",
      hosts: [1, 3],
      follows: false,
      rebalance: "true",
      group: { Affinities: null, Spreads: null },
    });
    const stays = [
      { allocationId: allocationId(0, 0), goal: "crowding", reason: "It waits for node-4." },
      { allocationId: allocationId(3, 0), goal: "spread", reason: "It waits for node-2." },
    ] as const;
    const { rebalanced, picture } = await setUp({ jobs, ledger: { following: { stays } } }).read();
    expect(rebalanced).toEqual([
      { labels: ["api"], reason: "3 in west. It waits for node-4." },
      { labels: ["web"], reason: "2 in east and 2 in west. No move is planned." },
      {
        labels: ["racked"],
        reason: "1 in east and 1 in west. One of its spread blocks is not met. It waits for node-2.",
      },
    ]);
    expect(picture).toMatchObject({ groups: 2, stays: [], advice: [] });
  });

  test("warns a group with the spread of the clients in another region", async () => {
    const status = databaseOn(4, "west");
    const statuses = [{ ...status, targets: (status.targets ?? []).map((target) => ({ ...target, selector: "db" })) }];
    const { picture } = await setUp({
      jobs: [{ id: "api", hosts: [3, 4, 1], group: SPREAD }],
      far: [1, 2],
      statuses,
    }).read();
    expect(picture?.advice.map(({ reason }) => reason)).toEqual([
      expect.stringMatching(/^Warning: node-1, node-2 are up to 36/),
    ]);
  });

  test("advises no other blocks while a zone within the only Nomad datacenter is down", async () => {
    const jobs = [{ id: "api", hosts: [3, 4, 4], group: SPREAD }];
    const adviceIf = async (isDown: (host: number) => boolean) =>
      (await setUp({ jobs, ranks: [1, 1, 1, 1] }, "following", { isDown }).read()).picture?.advice;
    expect(await adviceIf((host) => host === 1)).toHaveLength(1);
    expect(await adviceIf((host) => host < 3)).toEqual([]);
  });

  test("names no client that a constraint might rule out", async () => {
    const group = { ...SPREAD, Constraints: [{ LTarget: "${node.class}", Operand: "=", RTarget: "secret" }] };
    const result = await setUp({ jobs: [{ id: "api", hosts: [3, 3, 1, 2], group }], far: [1, 2] }).read();
    expect(result.picture?.advice).toEqual([]);
    expect(JSON.stringify(result)).not.toContain("secret");
  });

  test("quotes nothing from a job file", async () => {
    const group = { Meta: { password: "secret" }, Volumes: { secret: { Type: "host" } } };
    const result = await setUp({ jobs: [{ ...API, group }] }).read();
    expect(result.picture?.stays[0]?.reason).toContain("Run `hypercore cluster explain` for details");
    expect(JSON.stringify(result)).not.toContain("secret");
  });

  test("still shows the database, a move and the reasons if Nomad refuses the token", async () => {
    const result = await setUp({ refused: /./, ledger: { move: MOVE, following: STAY } }).read();
    expect(result).toMatchObject({
      scope: "none",
      gaps: [
        "To show the jobs, NOMAD_TOKEN needs list-jobs and read-job.",
        "To show the ranks, NOMAD_TOKEN needs node:read.",
      ],
      picture: { target: "primary.postgres", stays: [{ labels: ["api"] }] },
    });
    expect(statesOf(result)).toEqual(["leaving", "", "", ""]);
  });

  test.each<[Partial<ShownPlacement>, string]>([
    [{ refused: /job\/api/ }, "To show 1 job, NOMAD_TOKEN needs list-jobs and read-job."],
    [{ ranks: [3, 3, 1, 1, 5] }, "No sidecar reports the allocations on node-5."],
  ])("names what it cannot read: %j", async (given, gap) => {
    expect((await setUp(given).read()).gaps).toEqual([gap]);
  });

  test("calls a marked client's rank borrowed, unless the policy has lent it nothing", async () => {
    const nodes = nodesOf(await setUp({ ranks: [3, 3, 1, 1, 1, 5], borrowers: [2, 5, 6] }).read());
    expect(nodes.filter(({ isBorrowed }) => isBorrowed).map(({ name }) => name)).toEqual(["node-5", "node-2"]);
  });

  test("reads a job again only after it has changed", async () => {
    const { placement, clock, calls, read } = setUp();
    for (; clock.ms < 200_000; clock.ms += 10_000) await read();
    expect(calls.filter((path) => path === "/v1/job/api")).toHaveLength(1);
    placement.jobs = [{ ...API, count: 5, index: 2 }];
    expect((await read()).picture?.total).toBe(5);
  });

  test("asks Nomad at most 60 times a minute, while visitors watch three policies and all jobs keep changing", async () => {
    const policies = ["near-db", "cost-optimized", "balanced"];
    const jobs = Array.from({ length: 100 }, (_, i) => ({ id: `job-${i}`, hosts: [], policy: policies[i % 3] ?? "" }));
    const { placement, clock, calls, read } = setUp({ jobs });
    const visit = () => Promise.all([...policies, ...policies, `invented-${clock.ms}`].map((policy) => read(policy)));
    expect((await visit())[0]?.picture?.groups).toBe(34);
    placement.ranks = [1, 1, 3, 3];
    const totals: number[] = [];
    for (; clock.ms < 180_000; clock.ms += 1_000) {
      placement.jobs = jobs.map((job) => ({ ...job, index: clock.ms }));
      await visit();
      totals.push(calls.length);
    }
    const perMinute = totals.slice(60).map((total, second) => total - (totals[second] ?? 0));
    expect(Math.max(...perMinute)).toBe(60);
    for (const result of await visit()) expect(nodesOf(result).map(({ rank }) => rank)).toEqual([1, 1, 3, 3]);
  });
});
