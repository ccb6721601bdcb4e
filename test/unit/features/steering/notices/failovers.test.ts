import type { GroupAllocation } from "../../../../../src/agents/nomad/steering/allocations.js";
import {
  failoverLines,
  failoversKey,
  readFailovers,
} from "../../../../../src/features/placement/targets/stored-failovers.js";
import { storedRecordsInConsul } from "../../../../../src/features/placement/stored-records.js";
import { nomadReportOf } from "../../../../../src/features/steering/eligibility/nomad-status.js";
import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { type AllocationMove, encodeLedger } from "../../../../../src/features/steering/ledger.js";
import { MovableJobs } from "../../../../../src/features/steering/planner/jobs/movable-jobs.js";
import { MoveLimit } from "../../../../../src/features/steering/moves/move-limit.js";
import type { Stay } from "../../../../../src/features/steering/moves/stay.js";
import type { StayReason } from "../../../../../src/features/steering/moves/stay-reason.js";
import { Failovers } from "../../../../../src/features/steering/notices/failovers.js";
import { healthyAffinity, rankAffinities, sideSpread } from "../../../../../src/features/steering/ranks/blocks.js";
import type { Rank } from "../../../../../src/features/steering/ranks/rank.js";
import { dueNotices, readNotices } from "../../../../../src/features/steering/notices/stored-notices.js";
import { MINUTE_MS, type Scenario } from "../../../../harness/controller-runs/generate.js";
import {
  generateTargetChange,
  playTargetChange,
  type TargetChange,
} from "../../../../harness/controller-runs/target-changes.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { manualClock } from "../../../../harness/manual-clock.js";

interface World {
  moves?: AllocationMove[];
  /** The nodes of each following job. Nodes 1 to 3 are near the target, and nodes 4 to 6 are far. */
  jobs?: Record<string, number[]>;
  /** Further fields of each job's group. */
  more?: object;
  hosts?: string[];
  stays?: Stay[];
  /** The ID of an allocation whose task is restarting. */
  restarting?: string;
  /** The ranks of the six nodes. */
  ranks?: Rank[];
  isNearEligible?: boolean;
  /** True if no client is far. */
  isOneZone?: boolean;
  areRanksShown?: boolean;
}

const { signal } = new AbortController();
const FAILOVER = { atMs: 5 * MINUTE_MS, node: 4 };

/** Two jobs of three allocations begin beside the database, which then moves to node-5 in zone-1. */
async function play(minutes: number, change: Partial<TargetChange>, more: Partial<Scenario> = {}) {
  const base = generateTargetChange(5).scenario;
  const groups = ["till", "stock"].map((id) => ({
    ...base.groups[0]!,
    job: { id, namespace: "default", followsRanks: true, leavesBadHosts: false },
    name: id,
    hasSpread: false,
    checks: "consul" as const,
    startupMs: 5_000,
  }));
  const scenario = { ...base, groups, quietAtMs: FAILOVER.atMs + minutes * MINUTE_MS, ...more };
  const plain = { isDnsName: false, failover: FAILOVER, returnsAfterMs: undefined, leaderDiesAtMs: undefined };
  const { consul, violations } = await playTargetChange({ scenario, ...plain, ...change });
  expect(violations.filter((text) => text.startsWith("outcomes"))).toEqual([]);
  const { failovers } = await readFailovers(consul, "dc1");
  return {
    failovers,
    texts: failovers.map((one) => failoverLines(one).join(" ")),
    notices: dueNotices((await readNotices(consul, "dc1")).notices),
    actions: nomadReportOf(await storedRecordsInConsul(consul).eligibility()).actions,
  };
}

describe("Failovers in two whole controllers", () => {
  test.each([undefined, FAILOVER.atMs + 100_000])(
    "has one outcome when the moves have ended, if the leader dies at %s",
    async (leaderDiesAtMs) => {
      const { texts, notices, actions } = await play(8, { leaderDiesAtMs });
      expect(texts).toEqual([
        expect.stringMatching(
          /^db has moved from node-1, and is now on node-5, in zone-1\. 2 of 2 jobs followed within [2-5] min/,
        ),
      ]);
      expect(texts[0]).toMatch(/\. Allocations: 6 of 6 near\.$/);
      expect(notices).toEqual([]);
      const [failover, ...moves] = actions;
      expect(failover).toMatchObject({ what: "failover", node: "node-5", reason: texts[0] });
      expect(moves.map(({ reason }) => reason)).toEqual(
        Array(6).fill(expect.stringMatching(/The replacement landed on node-[25], which has rank 1\.$/)),
      );
    },
  );

  test("keeps a switchover and its return during a pause, and lists the pause and its end", async () => {
    const faults = [{ kind: "operator's pause", seed: 1, atMs: 4 * MINUTE_MS, forMs: 6 * MINUTE_MS }] as const;
    const { texts, actions, failovers } = await play(7, { returnsAfterMs: 150_000 }, { faults: [...faults] });
    expect(texts).toEqual([
      "db has moved from node-1, and is now on node-5, in zone-1. " +
        "0 of 2 jobs followed before the next failover. A pause held up the moves.",
      "db has moved 2 times, last from node-5, and is now on node-1, in zone-0. " +
        "No job needed to move. Allocations: 6 of 6 near.",
    ]);
    // Only an outcome with lines is sent as a message.
    expect(failovers.map(({ outcome }) => outcome?.lines.length)).toEqual([0, 1]);
    expect(actions.map(({ what, node }) => `${what} ${node}`)).toEqual([
      "paused *",
      "failover node-5",
      "failover node-1",
      "resumed *",
    ]);
  });

  test("corrects the outcome if the jobs follow after a long pause, under another leader", async () => {
    const faults = [{ kind: "operator's pause", seed: 1, atMs: 4 * MINUTE_MS, forMs: 33 * MINUTE_MS }] as const;
    const { texts, failovers } = await play(43, { leaderDiesAtMs: 36 * MINUTE_MS }, { faults: [...faults] });
    expect(texts).toEqual([
      expect.stringMatching(
        / 2 of 2 jobs followed within [34]\d min\. A pause held up the moves\. Allocations: 6 of 6 near\.$/,
      ),
    ]);
    expect(failovers[0]?.movers).toEqual([]);
  });

  test("names the jobs that find no room, which also cause a notice after half an hour", async () => {
    const { texts, notices } = await play(33, {}, { loads: [0, 100, 0, 0, 100, 0] });
    expect(texts).toEqual([
      expect.stringMatching(/ near\. \w+ did not: .*does not fit on node-2 and node-5.* \w+ did not: /),
    ]);
    expect(texts[0]).toContain("0 of 2 jobs followed. Allocations: 0 of 6 near.");
    expect(notices).toMatchObject([
      { kind: "job-stranded", count: 2, reason: expect.stringContaining("does not fit") },
    ]);
  });
});

describe("Failovers with given places", () => {
  const SELECTOR = "ledger[tag=rw]";
  const [NEAR, FAR] = [
    [1, 2, 3],
    [4, 5, 6],
  ];
  const SPREAD = { Affinities: [healthyAffinity("near")], Spreads: [sideSpread("near")] };
  const staying = (reason: StayReason, allocationId = "till-0"): Stay[] => [
    { namespace: "default", jobId: "till", group: "web", allocationId, goal: "near", policy: "near", reason },
  ];

  /** Two policies share the target, which has just moved. The test can change the `world` between two passes. */
  async function failOver(world: World) {
    const { jobs = { till: NEAR }, more, hosts = ["sql-9"] } = world;
    const [consul, clock, model] = [new KvStore(), manualClock(), new EligibilityModel(6)];
    const group = { Affinities: rankAffinities("near"), ...more };
    for (const [id, nodes] of Object.entries(jobs)) model.addJobOnNodes(id, nodes, { followsRanks: true, group });
    const following = new MovableJobs({ nomad: model.nomad(), clock });
    await following.list(false, signal);
    clock.ms += 1_000;
    const lastMove = { selector: SELECTOR, atMs: clock.nowMs(), from: { node: "client-6" } };
    const places = hosts.map((node) => ({ node, zone: "west", how: "sidecar" as const, standIns: [] }));
    const targets = [{ selector: SELECTOR, places, warnings: [] }];
    const sides = new Map(
      [...NEAR, ...(world.isOneZone ? [] : FAR)].map((node) => [`client-${node}`, node < 4 ? "near" : "far"] as const),
    );
    const allocationOn = (jobId: string) => (node: number, i: number) =>
      ({
        id: `${jobId}-${i}`,
        group: "web",
        clientId: `client-${node}`,
        isLive: true,
        status: world.restarting === `${jobId}-${i}` ? "pending" : "running",
      }) as GroupAllocation;
    const failovers = new Failovers({
      consul,
      clock,
      nomad: { allocations: async ({ jobId }) => (world.jobs ?? jobs)[jobId]!.map(allocationOn(jobId)) },
      planner: { jobs: following, stays: () => world.stays ?? [], limit: new MoveLimit() },
      clients: () =>
        (world.ranks ?? ([1, 1, 1, 3, 3, 3] as const)).map((rank, i) => ({
          id: `client-${i + 1}`,
          node: undefined,
          name: `worker-${i + 1}`,
          pool: "default",
          datacenter: "dc1",
          isSchedulable: i >= NEAR.length || world.isNearEligible !== false,
          ranks: new Map([["near", rank]]),
        })),
      rankStatus: () => ["near", "near-compute", "frozen"].map((policy) => ({ policy, warnings: [] })),
      targetOf: (policy) =>
        policy === "frozen" ? undefined : { id: "1", isFollowedQuickly: true, lastMove, targets, sides },
      areRanksShown: () => world.areRanksShown !== false,
      leads: () => "dc1",
      stillLeads: async () => true,
    });
    /** Returns the stored failover after these further minutes. `stored` first replaces it. */
    return async (minutes: number, stored?: object) => {
      if (stored) await consul.kvPut(failoversKey("dc1"), JSON.stringify({ failovers: [stored] }));
      await consul.kvPut(ledgerKey("dc1"), encodeLedger({ notes: [], actions: [], moves: world.moves ?? [] }));
      for (const endMs = clock.ms + minutes * MINUTE_MS; clock.ms < endMs; clock.ms += 20_000)
        await failovers.round(signal);
      return (await readFailovers(consul, "dc1")).failovers[0];
    };
  }

  const behind = (reason: RegExp) => ["0 of 1 job followed.", expect.stringMatching(reason)];

  test.each<[string, number, World, unknown[]]>([
    ["the job runs near already", 1, {}, ["No job needed to move."]],
    ["half of a spread job does", 1, { jobs: { till: [1, 2, 4, 5] }, more: SPREAD }, ["No job needed to move."]],
    ["a job that cannot move does", 1, { jobs: { till: [1] } }, ["No job needed to move."]],
    [
      "the job's own rules keep one allocation far",
      1,
      { jobs: { till: [4, 1, 2] }, stays: staying({ code: "better-nodes-taken" }) },
      ["No job needed to move."],
    ],
    [
      "only a stopped allocation still has a stay",
      1,
      { stays: staying({ code: "moving" }, "till-9") },
      ["No job needed to move."],
    ],
    ["no job follows", 1, { jobs: {} }, []],
    ["the ranks tie", 5, { jobs: { till: FAR }, ranks: [1, 1, 1, 1, 1, 1] }, behind(/planned no move/)],
    [
      "the near clients are ineligible",
      5,
      { jobs: { till: FAR }, ranks: [1, 1, 1, 1, 1, 1], isNearEligible: false },
      behind(/^till did not: No healthy client near/),
    ],
    [
      "a spread job has an allocation on a client with rank 5",
      5,
      { jobs: { till: [4, 5, 1] }, more: SPREAD, ranks: [1, 1, 1, 3, 5, 3], stays: staying({ code: "far-by-design" }) },
      behind(/rank 5/),
    ],
    [
      "a job file ties a job down",
      5,
      { jobs: { till: NEAR, cron: [4] } },
      ["0 of 1 job followed. 1 more needed no move.", expect.stringMatching(/^cron did not: A single allocation/)],
    ],
    [
      "a job's data would stay behind",
      5,
      { jobs: { till: FAR }, more: { Volumes: { receipts: { Type: "host" } } } },
      behind(/^till did not: The data of the host volume "receipts"/),
    ],
    [
      "the moves are paused",
      30,
      { jobs: { till: FAR }, stays: staying({ code: "paused" }) },
      ["0 of 1 job followed. A pause held up the moves.", "till did not: An operator has paused all moves."],
    ],
    ["the ranks are not written", 30, { areRanksShown: false }, [expect.stringContaining("not up to date")]],
  ])("if %s, has an outcome after %i min", async (_, minutes, world, lines) => {
    const pass = await failOver(world);
    expect(await pass(minutes)).not.toHaveProperty("outcome");
    expect((await pass(1))?.outcome?.lines).toEqual(lines);
  });

  test.each([
    [NEAR, NEAR, "No job needed to move."],
    [FAR, NEAR, "1 of 1 job followed within 1 min."],
    [FAR, FAR, "0 of 1 job followed."],
  ])("judges a job that ran on %j and then on %j by its places, once its wait has ended", async (first, last, line) => {
    const world: World = { jobs: { till: first }, stays: staying({ code: "queued" }) };
    const pass = await failOver(world);
    await pass(1);
    Object.assign(world, { jobs: { till: last }, stays: [] });
    expect((await pass(6))?.outcome?.lines[0]).toBe(line);
  });

  test("does not say that a job has followed if only one of its tasks has restarted", async () => {
    const world: World = { restarting: "till-1" };
    const pass = await failOver(world);
    await pass(1);
    delete world.restarting;
    expect((await pass(2))?.outcome?.lines).toEqual(["No job needed to move."]);
  });

  test("does not say that a job needed no move if it has left its clients and returned", async () => {
    const world: World = { jobs: { till: NEAR }, stays: staying({ code: "queued" }) };
    const pass = await failOver(world);
    await pass(1);
    world.jobs = { till: FAR };
    await pass(1);
    Object.assign(world, { jobs: { till: NEAR }, stays: [] });
    expect((await pass(2))?.outcome?.lines).toEqual(["1 of 1 job followed within 2 min."]);
  });

  test("corrects the outcome for each job that follows late, and sends it again when no job is moving", async () => {
    const world: World = { jobs: { cart: FAR, till: FAR } };
    const pass = await failOver(world);
    const first = (await pass(10))?.outcome;
    Object.assign(world, { jobs: { cart: NEAR, till: FAR }, stays: staying({ code: "queued" }) });
    expect((await pass(2))?.outcome).toEqual({
      atMs: first?.atMs,
      lines: ["1 of 2 jobs followed within 10 min.", expect.stringMatching(/^till did not/)],
      near: { count: 3, total: 6 },
    });
    Object.assign(world, { jobs: { cart: NEAR, till: NEAR }, stays: [] });
    const last = await pass(2);
    expect(last).toMatchObject({ movers: [], outcome: { lines: ["2 of 2 jobs followed within 12 min."] } });
    expect(last?.outcome?.near).toEqual({ count: 6, total: 6 });
    expect(last?.outcome?.atMs).toBeGreaterThan(first!.atMs);
  });

  test.each<[string, World, string]>([
    ["a spread job", { jobs: { till: [1, 2, 4] }, more: SPREAD }, " Allocations: 2 of 3 near."],
    ["near clients of any rank", { ranks: [1, 5, 6, 3, 3, 3] }, " Allocations: 3 of 3 near."],
    ["a task that restarts", { restarting: "till-1", more: SPREAD }, " Allocations: 3 of 3 near."],
    ["a single zone", { isOneZone: true }, ""],
  ])("counts the near allocations with %s", async (_, world, count) => {
    const failover = await (await failOver(world))(2);
    expect(failoverLines(failover!).slice(1)).toEqual([`No job needed to move.${count}`]);
  });

  test("does not correct an outcome if only its count has changed", async () => {
    const world: World = { jobs: { till: FAR } };
    const pass = await failOver(world);
    const first = await pass(10);
    world.jobs = { till: [1, 5, 6] };
    expect(await pass(5)).toEqual(first);
  });

  test("words an outcome of release 0.16 without a count, and does not send it again", async () => {
    const pass = await failOver({ jobs: { till: FAR } });
    const first = await pass(10);
    const { atMs, lines } = first!.outcome!;
    const stored = await pass(5, { ...first, outcome: { atMs, lines } });
    expect([stored?.outcome?.atMs, failoverLines(stored!)[1]]).toEqual([atMs, "0 of 1 job followed."]);
  });

  test("does not send an outcome again that another release has stored in other words", async () => {
    const pass = await failOver({ jobs: { till: FAR } });
    const first = await pass(10);
    const reworded = { ...first, outcome: { atMs: first?.outcome?.atMs, lines: ["The only job is behind."] } };
    expect(await pass(5, reworded)).toEqual(reworded);
  });

  test.each([
    ["in other words", { lines: ["Nothing is known."], isUnknown: true }],
    [
      "of release 0.16",
      { lines: ["The ranks are not up to date, so jobs may not have followed. `hypercore policy list` shows why."] },
    ],
  ])("corrects an unknown outcome %s, once the ranks are written", async (_, unknown) => {
    const world: World = { jobs: { till: FAR }, areRanksShown: false };
    const pass = await failOver(world);
    const first = await pass(31);
    world.areRanksShown = true;
    const corrected = await pass(2, { ...first, outcome: { atMs: first?.outcome?.atMs, ...unknown } });
    expect(corrected?.outcome?.lines).toEqual(behind(/^till did not/));
    expect(await pass(5)).toEqual(corrected);
  });

  test("does not count a job whose move has failed, and keeps the names of those that are behind", async () => {
    const move = {
      namespace: "default",
      jobId: "till",
      group: "web",
      allocationId: "till-0",
      node: "worker-4",
      atMs: 1,
    };
    const failed = {
      ...move,
      phase: "replacing",
      goal: "near",
      rankReason: "",
      isStopped: true,
      hasFailed: true,
    } as const;
    const world: World = { jobs: { cart: FAR, till: FAR }, moves: [failed] };
    const pass = await failOver(world);
    await pass(1);
    Object.assign(world, { jobs: { cart: FAR, till: NEAR }, moves: [] });
    const first = await pass(7);
    expect(first).toMatchObject({ toZone: "west", behind: { count: 1, first: ["cart"] } });
    expect(first?.outcome?.lines[0]).toBe("0 of 2 jobs followed. till arrived only after a failed move.");
    world.jobs = { cart: NEAR, till: NEAR };
    expect(await pass(2)).not.toHaveProperty("behind");
  });

  test("names the clients of a service in Nomad's registry, which knows only their IDs", async () => {
    expect(await (await failOver({ hosts: ["client-2"] }))(1)).toMatchObject({ from: "worker-6", node: "worker-2" });
  });

  test("records nothing for a service on several hosts", async () => {
    expect(await (await failOver({ hosts: ["sql-8", "sql-9"] }))(2)).toBeUndefined();
  });
});
