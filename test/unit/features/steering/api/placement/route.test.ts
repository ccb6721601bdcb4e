import type { Failover } from "../../../../../../src/features/placement/targets/stored-failovers.js";
import type { PagePlacement } from "../../../../../../src/features/steering/api/placement/fields.js";
import { PlacementReader } from "../../../../../../src/features/steering/api/placement/route.js";
import { actionOf } from "../../../../../../src/features/steering/moves/move-step.js";
import { BALANCE_WORDS, placesText, stateText } from "../../../../../../src/features/steering/explain/row/words.js";
import type { Ledger, LedgerAction } from "../../../../../../src/features/steering/ledger.js";
import { healthyAffinity, sideSpread } from "../../../../../../src/features/steering/ranks/blocks.js";
import { manualClock } from "../../../../../harness/manual-clock.js";
import { NOW_MS } from "../../../../../harness/records.js";
import { type ShownCluster, viewsOf } from "../../../../../harness/shown-cluster.js";
import {
  allocationId,
  clientId,
  databaseOn,
  firstMove,
  placementSources,
  type ShownPlacement,
} from "../../../../../harness/shown-placement.js";

const API = { id: "api", hosts: [1, 2, 3] };
const REPLACED = { ...API, hosts: [1, 2, 3, 4], count: 3 };
const MOVE = firstMove(API);
const SPREAD = { Affinities: [healthyAffinity("near-db")], Spreads: [sideSpread("near-db")] };
const RACKS = ["left", "left", "right", "right"];
const rebalanced = (id: string, hosts: number[]) => ({ id, hosts, policy: null });

/** Nodes 1 and 2 are in the zone `east`. The database and the other two are in `west`, 36 ms away. */
function setUp(
  given: Partial<ShownPlacement> = {},
  scope: "all" | "following" = "following",
  more?: Partial<ShownCluster>,
) {
  const placement: ShownPlacement = {
    jobs: [API],
    ranks: [3, 3, 1, 1],
    racks: RACKS,
    statuses: [databaseOn(4, "west")],
    ...given,
  };
  const views = viewsOf({ hosts: 4, zoneOf: (host) => (host < 3 ? "east" : "west"), placement, ...more });
  const sources = placementSources(() => placement);
  const clock = manualClock(NOW_MS);
  const reader = new PlacementReader({ ...sources, scope, clock, nodes: async () => views });
  return { placement, clock, calls: sources.calls, read: (policy = "") => reader.read(policy) };
}

const nodesOf = ({ picture }: PagePlacement) => picture.zones.flatMap(({ nodes }) => nodes);
const rowsOf = ({ rows }: PagePlacement) =>
  rows.map(({ label, places, balance, state }) => [
    label,
    places === null ? "unknown" : placesText(places),
    balance && BALANCE_WORDS[balance],
    state && stateText(state, NOW_MS),
  ]);
const statesOf = (result: PagePlacement) =>
  nodesOf(result).map(({ allocations }) => allocations.map(({ state }) => state).join());

describe("PlacementReader", () => {
  test("marks the database's zone, with each zone's round trip", async () => {
    const result = await setUp({ far: [1, 2] }).read();
    expect(result).toMatchObject({
      gaps: [],
      rows: [{ label: "api", nearness: { to: "target", count: 1, total: 3 } }],
      picture: {
        target: "primary.postgres",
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
    ["a move without a replacement", API, { moves: [MOVE] }, ["leaving", "running", "running", ""]],
    ["a replacement that starts", REPLACED, { moves: [MOVE] }, ["leaving", "running", "running", "arriving"]],
    ["a failed replacement", REPLACED, { moves: [{ ...MOVE, hasFailed: true }] }, ["", "running", "running", "failed"]],
    [
      "a finished move whose old node lags",
      REPLACED,
      { actions: [actionOf(MOVE, false)] },
      ["", "running", "running", "running"],
    ],
    ["a dry run", API, { actions: [actionOf(MOVE, true)] }, ["running", "running", "running", ""]],
  ])("counts three allocations with %s", async (_, job, ledger, states) => {
    const result = await setUp({ jobs: [job], ledger }).read();
    expect([result.rows[0]?.nearness?.total, statesOf(result)]).toEqual([3, states]);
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
    const jobs = [{ ...API, id: "private", meta: {} }];
    expect(JSON.stringify(await setUp({ jobs }).read())).not.toContain("private");
    expect(rowsOf(await setUp({ jobs }, "all").read())).toEqual([
      ["private", "east 2, west 1", "no spread", "not selected"],
    ]);
  });

  test("draws and judges the rebalanced jobs without any policy, and puts those first that need a person", async () => {
    const jobs = [
      rebalanced("cart", [1, 3]),
      rebalanced("mail", [1, 2]),
      { ...rebalanced("search", [1, 2]), group: { EphemeralDisk: { Sticky: true } } },
      { ...rebalanced("web", [1, 3]), isDeploying: true },
      { ...rebalanced("yard", [1, 2]), meta: { ibrl_rebalance: "dry-run" } },
    ];
    const stays = [{ allocationId: allocationId(1, 0), goal: "spread", code: "draining", reason: "It waits." }];
    const result = await setUp({ jobs, statuses: [], ledger: { following: { stays } } }).read();
    expect(rowsOf(result)).toEqual([
      ["search", "left 2, right 0", "uneven", "blocked: sticky disk"],
      ["yard", "left 2, right 0", "uneven", "dry run"],
      ["mail", "left 2, right 0", "uneven", "waits: drain"],
      ["web", "left 1, right 1", "deploying", "waits: deployment"],
      ["cart", "left 1, right 1", "even", "nothing to do"],
    ]);
    expect(result.picture.policy).toBeUndefined();
    expect(nodesOf(result).map(({ allocations }) => allocations.length)).toEqual([5, 3, 2, 0]);
  });

  test("keeps an uneven job above the even ones during a pause", async () => {
    const jobs = [rebalanced("cart", [1, 3]), rebalanced("web", [1, 2])];
    expect(rowsOf(await setUp({ jobs, pausedUntilMs: NOW_MS + 60_000 }).read())).toEqual([
      ["web", "left 2, right 0", "uneven", "paused"],
      ["cart", "left 1, right 1", "even", "paused"],
    ]);
  });

  test("counts as blocked only a job that needs a move, and gives each blocked one its remedy", async () => {
    const group = { EphemeralDisk: { Sticky: true } };
    const jobs = [
      { ...rebalanced("archive", [1, 3]), group },
      rebalanced("cart", [1, 3]),
      rebalanced("mail", [1, 2]),
      { ...rebalanced("search", [1, 2]), group },
    ];
    const result = await setUp({ jobs }).read();
    expect(rowsOf(result).map(([label, , , state]) => `${label} ${state}`)).toEqual([
      "search blocked: sticky disk",
      "mail waits: no move planned",
      "archive cannot move: sticky disk",
      "cart nothing to do",
    ]);
    const remedy = expect.stringContaining("remove `sticky`") as string;
    expect(result.rows.map(({ state }) => state?.reason?.text)).toEqual([remedy, "", remedy, undefined]);
  });

  test.each<[string, Partial<Ledger>]>([
    ["during the move", { moves: [{ ...MOVE, hasFailed: true }] }],
    ["until its repair", { repairs: [{ ...MOVE, failedAtMs: NOW_MS - 7_200_000, holds: "job" }] }],
  ])("puts a job with a failed move first, %s", async (_, ledger) => {
    const jobs = [REPLACED, { ...rebalanced("search", [1, 2]), group: { EphemeralDisk: { Sticky: true } } }];
    const result = await setUp({ jobs, ledger }).read();
    expect(rowsOf(result).map((row) => row[3])).toEqual(["blocked: its move failed", "blocked: sticky disk"]);
  });

  test.each<[string, Partial<ShownPlacement>, number, string]>([
    ["half of a spread group is near", { jobs: [{ ...API, hosts: [1, 3, 4], group: SPREAD }] }, 2, "nothing to do"],
    [
      "one of its allocations is on a client with rank 5",
      { jobs: [{ ...API, group: SPREAD }], ranks: [3, 5, 1, 1], far: [1] },
      1,
      "waits: a client has no rank",
    ],
    ["the ranks tie", { ranks: [1, 1, 1, 1] }, 1, "waits: no move planned"],
    ["Nomad still has the sides of the old zone", { ranks: [1, 1, 3, 3], far: [3, 4] }, 1, "waits: no move planned"],
    ["the near clients are faulty", { ranks: [1, 1, 6, 6] }, 1, "waits: no client near"],
  ])("says how near a job is, and what holds it, if %s", async (_, given, count, state) => {
    const result = await setUp(given).read();
    expect([result.rows[0]?.nearness, rowsOf(result)[0]?.[3]]).toEqual([{ to: "target", count, total: 3 }, state]);
  });

  test("shows a resume within two seconds, although the snapshot of many jobs and the leader's reasons last longer", async () => {
    const jobs = [API, ...Array.from({ length: 400 }, (_, i) => rebalanced(`job-${i}`, [1, 3]))];
    const stays = [{ allocationId: allocationId(0, 0), goal: "rank", code: "paused", reason: "It is paused." }];
    const { placement, clock, read } = setUp({
      jobs,
      ledger: { following: { stays } },
      pausedUntilMs: NOW_MS + 60_000,
    });
    const stateOfApi = async () => rowsOf(await read()).find(([label]) => label === "api")?.[3];
    expect(await stateOfApi()).toBe("paused");
    delete placement.pausedUntilMs;
    clock.ms += 2_000;
    expect(await stateOfApi()).toBe("waits: its turn");
  });

  test("shows a job that a wildcard matches but skips, with the reason", async () => {
    const jobs = [{ ...rebalanced("web", [1, 2]), meta: {} }];
    const result = await setUp({ jobs, selected: ["default"] }).read();
    expect(rowsOf(result)[0]?.slice(2)).toEqual(["uneven", expect.stringMatching(/^not selected: no .*check$/)]);
    expect(result.rows[0]?.isUneven).toBe(true);
  });

  const WEB = rebalanced("web", [1, 3]);
  const QUEUED = { allocationId: allocationId(0, 0), goal: "faulty", code: "queued", reason: "It waits." };
  test.each<[string, Partial<ShownPlacement>, string]>([
    ["eligibility is on", {}, "waits: leaves once its faulty node is ineligible"],
    ["the node is ineligible", { ledger: { following: { stays: [QUEUED] } } }, "waits: its turn"],
    ["eligibility is in its dry run", { eligibility: "dry-run" }, "nothing to do"],
    ["the job runs elsewhere", { jobs: [rebalanced("web", [2, 3])] }, "nothing to do"],
    [
      "the job has opted out",
      { jobs: [{ ...WEB, group: { Meta: { ibrl_leave_bad_hosts: "false" } } }] },
      "nothing to do",
    ],
  ])("says whether a job will leave a faulty node if %s", async (_, given, state) => {
    const loss = { what: "loss", sinceMs: NOW_MS - 60_000, lossRatio: 0.3 } as const;
    const faultOf = (a: number, b: number) => (a === 1 || b === 1 ? loss : undefined);
    const { read } = setUp({ jobs: [WEB], statuses: [], eligibility: "on", ...given }, "following", { faultOf });
    expect(rowsOf(await read())[0]?.[3]).toBe(state);
  });

  test("shows a job without a key once the owner has selected it", async () => {
    const { placement, clock, read } = setUp({ jobs: [{ ...rebalanced("web", [1, 3]), meta: {} }] });
    expect(JSON.stringify(await read())).not.toContain("web");
    placement.selected = ["default/web"];
    clock.ms += 15_000;
    expect(rowsOf(await read())).toEqual([["web", "left 1, right 1", "even", "nothing to do"]]);
  });

  test("names a template of another job as an obstacle, but not that job", async () => {
    const Services = [{ Name: "web", Provider: "consul", Checks: [{ Type: "tcp" }] }];
    const Templates = [{ EmbeddedTmpl: '{{ range service "web" }}{{ end }}', ChangeMode: "restart" }];
    const jobs = [
      { ...rebalanced("web", [1, 3]), group: { Services, ShutdownDelay: 20e9 } },
      { ...rebalanced("private", [1]), meta: {}, group: { Tasks: [{ Name: "t", Driver: "raw_exec", Templates }] } },
    ];
    const result = await setUp({ jobs }).read();
    expect(rowsOf(result)).toEqual([["web", "left 1, right 1", "even", "cannot move: would restart others"]]);
    expect(JSON.stringify(result)).not.toContain("private");
  });

  test.each([
    { ranks: [1, 1, 1, 1], row: ["web", "left 2, right 0", "incomplete", "waits: health"] },
    { ranks: [1, 1, 1, 1, 1], row: ["web", "unknown", "unknown", "unknown"] },
  ])(
    "calls a group with two of four known allocations $row.2, if four of $ranks.length clients have a sidecar",
    async ({ ranks, row }) => {
      expect(rowsOf(await setUp({ jobs: [{ ...rebalanced("web", [1, 2]), count: 4 }], ranks }).read())).toEqual([row]);
    },
  );

  test("quotes nothing from a job file, not even through the leader's reasons", async () => {
    const group = { Meta: { password: "secret" }, Volumes: { secret: { Type: "host" } } };
    const spread = { Spreads: [{ Attribute: "${meta.secret}", Weight: 100 }] };
    const jobs = [
      { ...API, group },
      { ...API, id: "cart" },
      { ...rebalanced("web", [1, 3]), group: spread },
    ];
    const stays = [
      { allocationId: allocationId(1, 0), code: "no-room", reason: "The constraint secret filtered 2 nodes." },
    ];
    const result = await setUp({ jobs, ledger: { following: { stays } } }).read();
    expect(rowsOf(result).map((row) => row.slice(2))).toEqual([
      ["no spread", "blocked: local data"],
      ["no spread", "blocked: no room"],
      ["spread label missing", "nothing to do"],
    ]);
    expect(JSON.stringify(result)).not.toContain("secret");
  });

  test("lists moves and failovers, the newest first, also the moves in a history of release 0.14", async () => {
    const move = { node: "node-1", what: "followed", reason: "", isDryRun: false };
    const ofApi = { ...move, namespace: "default", jobId: "api", group: "g", destination: "node-3" };
    const ofOldLeader = "Allocation 0a1b2c3d of job shop/cart.v2, group g.";
    const actions: LedgerAction[] = [
      { ...move, atMs: 1, what: "moved", reason: ofOldLeader },
      {
        ...move,
        atMs: 2,
        reason: `${ofOldLeader} Its node had rank 3 by policy near-db. The replacement landed on node-4, which has rank 1.`,
      },
      { ...move, atMs: 3, what: "ineligible" },
      { ...ofApi, atMs: 5, goal: "near", outcome: "done" },
      { ...ofApi, atMs: 7, goal: "spread", outcome: "failed", namespace: "shop" },
    ];
    const failover = {
      selector: "postgres[tag=primary]",
      policies: [],
      sinceMs: 4,
      count: 1,
      place: "in west",
      movers: [],
    };
    const near = { count: 2, total: 5 };
    const outcome = { atMs: 5, lines: ["1 of 2 jobs followed within 50 s.", "cart did not: secret"], near };
    const failovers = [
      { ...failover, movedAtMs: 4, node: "node-4", outcome },
      { ...failover, movedAtMs: 6, node: "node-2" },
    ];
    const { moves } = await setUp({ ledger: { actions }, failovers }).read();
    expect(moves.map(({ label, from, to, reason, outcome: result }) => [label, from, to, reason, result])).toEqual([
      ["shop/api", "node-1", "node-3", "uneven spread", "replacement failed"],
      ["primary.postgres", "node-4", "node-2", "failover", "Not settled yet."],
      ["api", "node-1", "node-3", "too few near the database", "done"],
      [
        "primary.postgres",
        undefined,
        "node-4",
        "failover",
        "1 of 2 jobs followed within 50 s. Allocations: 2 of 5 near.",
      ],
      ["shop/cart.v2", "node-1", "node-4", "Its node had rank 3 by policy near-db", "unknown"],
      ["shop/cart.v2", "node-1", undefined, "network fault", "unknown"],
    ]);
  });

  test("keeps the history without a leader, and says what it cannot know", async () => {
    const actions = [{ ...actionOf(MOVE, false), atMs: 1, outcome: "done" as const }, actionOf(MOVE, false)];
    const result = await setUp({ isLeaderless: true, refused: /./, ledger: { actions, moves: [MOVE] } }).read(
      "near-db",
    );
    expect(result.moves.map(({ label, outcome }) => `${label} ${outcome}`)).toEqual(["api unknown", "api done"]);
    expect(result).toMatchObject({
      isLeaderless: true,
      gaps: [expect.stringMatching(/^Without a leader/), expect.stringMatching(/^To show the jobs/)],
    });
  });

  test.each<[string, Partial<Failover>, unknown[]]>([
    ["two hosts", { from: "db-1", fromZone: "east", toZone: "west" }, ["db-1, in east", "db-2, in west", "Done."]],
    ["a managed database", { from: "db-2", fromZone: "east", toZone: "west" }, ["east", "west", "Done."]],
    ["one without zones", { from: "db-2" }, [undefined, "db-2", "Done."]],
    [
      "jobs that stay behind",
      { behind: { count: 4, first: ["api", "shop/cart"] } },
      [undefined, "db-2", "Done. api, shop/cart and 2 more did not follow."],
    ],
  ])("names the places and the jobs of a failover with %s", async (_, given, cells) => {
    const times = { sinceMs: 4, movedAtMs: 4, count: 1, outcome: { atMs: 5, lines: ["Done."] } };
    const failover = {
      selector: "orders",
      policies: [],
      node: "db-2",
      place: "on db-2",
      movers: [],
      ...times,
      ...given,
    };
    const { moves } = await setUp({ failovers: [failover] }).read();
    expect(moves.map(({ from, to, outcome }) => [from, to, outcome])).toEqual([cells]);
  });

  test("counts an allocation that is being moved, for as long as it runs without a replacement", async () => {
    const web = rebalanced("web", [1, 2]);
    const moves = [{ ...firstMove(web), phase: "marked" as const, isStopped: false }];
    expect(rowsOf(await setUp({ jobs: [web], ledger: { moves } }).read())).toEqual([
      ["web", "left 2, right 0", "uneven", "moving"],
    ]);
  });

  test("gives remedies the names to type", async () => {
    const stay = (job: number, code: string) => ({ allocationId: allocationId(job, 0), code, reason: code });
    const jobs = [
      { ...API, id: "my $& api" },
      { ...API, id: "cart" },
      { ...rebalanced("cache", [1, 2]), meta: {} },
    ];
    const ledger = { following: { stays: [stay(0, "unhealthy"), stay(1, "poor-node-chosen")] } };
    const { rows } = await setUp({ jobs, ledger, selected: ["default"] }).read();
    expect(Object.fromEntries(rows.map(({ label, state }) => [label, state?.reason?.text]))).toEqual({
      "my $& api": expect.stringContaining("`nomad job status 'my $& api'`"),
      cart: expect.stringContaining("`hypercore policy render near-db`"),
      cache: expect.stringContaining("default/cache"),
    });
  });

  test("blames failed starts, and not eligibility, if they have cost the near clients their ranks", async () => {
    const failingClients = [3, 4].map((host) => ({ id: clientId(host), jobId: "api" }));
    const { rows } = await setUp({
      ranks: [1, 1, 5, 5],
      statuses: [{ ...databaseOn(4, "west"), failingClients }],
    }).read();
    expect(rows[0]?.state?.reason).toEqual({
      code: "failed-starts",
      text: expect.stringMatching(/^Allocations have failed to start .* `nomad job status api`/),
    });
  });

  test("still shows the database, a move and the leader's reasons if Nomad refuses the token", async () => {
    const stays = [{ allocationId: allocationId(1, 0), code: "no-room", reason: "No node has room." }];
    const jobs = [API, { id: "cart", hosts: [2] }];
    const result = await setUp({ jobs, refused: /./, ledger: { moves: [MOVE], following: { stays } } }).read();
    expect(result).toMatchObject({
      scope: "none",
      gaps: [
        "To show the jobs, NOMAD_TOKEN needs list-jobs and read-job.",
        "To show the ranks, NOMAD_TOKEN needs node:read.",
      ],
      picture: { target: "primary.postgres" },
    });
    expect(rowsOf(result)).toEqual([
      ["cart", "unknown", "unknown", "blocked: no room"],
      ["api", "unknown", "unknown", "moving"],
    ]);
    expect(statesOf(result)[0]).toBe("leaving");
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
    expect((await read()).rows[0]?.nearness?.total).toBe(5);
  });

  test("asks Nomad at most 60 times a minute, while visitors watch three policies and all jobs keep changing", async () => {
    const policies = ["near-db", "cost-optimized", "balanced"];
    const jobs = Array.from({ length: 20 }, (_, i) => ({
      id: `job-${i}`,
      hosts: [1, 3],
      policy: policies[i % 4] ?? null,
    }));
    const { placement, clock, calls, read } = setUp({ jobs });
    const visit = () => Promise.all([...policies, ...policies, `invented-${clock.ms}`].map((policy) => read(policy)));
    expect((await visit())[0]?.rows).toHaveLength(20);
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
