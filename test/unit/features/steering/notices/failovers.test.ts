import { failoverLines, readFailovers } from "../../../../../src/features/placement/targets/stored-failovers.js";
import { storedRecordsInConsul } from "../../../../../src/features/placement/stored-records.js";
import { nomadReportOf } from "../../../../../src/features/steering/eligibility/nomad-status.js";
import { MovableJobs } from "../../../../../src/features/steering/planner/jobs/movable-jobs.js";
import { MoveLimit } from "../../../../../src/features/steering/moves/move-limit.js";
import type { Stay } from "../../../../../src/features/steering/moves/stay.js";
import type { StayReason } from "../../../../../src/features/steering/moves/stay-reason.js";
import { Failovers } from "../../../../../src/features/steering/notices/failovers.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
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
  stays?: Stay[];
  /** The stays of the first round. */
  firstStays?: Stay[];
  /** The count of each following job. */
  jobs?: Record<string, number>;
  /** Further fields of each job's group. */
  more?: object;
  hosts?: string[];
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
  const { consul } = await playTargetChange({ scenario, ...plain, ...change });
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
        expect.stringMatching(/^db has moved, and is now on node-5, in zone-1\. 2 of 2 jobs followed within [2-5] min/),
      ]);
      expect(notices).toEqual([]);
      const [failover, ...moves] = actions;
      expect(failover).toMatchObject({ what: "failover", node: "node-5", reason: texts[0] });
      expect(moves.map(({ reason }) => reason)).toEqual(
        Array(6).fill(expect.stringMatching(/The replacement landed on node-[25], which has rank 1\.$/)),
      );
    },
  );

  test("joins a further failover, and lists it with the time of the last move", async () => {
    const { texts, actions, failovers } = await play(6, { returnsAfterMs: 45_000 });
    expect(texts).toEqual([
      expect.stringMatching(/^db has moved 2 times, and is now on node-1, in zone-0\. 2 of 2 jobs followed/),
    ]);
    const listed = actions.find(({ what }) => what === "failover")!;
    expect(listed.node).toBe("node-1");
    expect(listed.atMs - failovers[0]!.sinceMs).toBeGreaterThan(30_000);
  });

  test("names the jobs that find no room, which also cause a notice after half an hour", async () => {
    const { texts, notices } = await play(33, {}, { loads: [0, 100, 0, 0, 100, 0] });
    expect(texts).toEqual([
      expect.stringMatching(/0 of 2 jobs followed\. \w+ did not: .*does not fit on node-2 and node-5.* \w+ did not: /),
    ]);
    expect(notices).toMatchObject([
      { kind: "job-stranded", count: 2, reason: expect.stringContaining("does not fit") },
    ]);
  });
});

describe("Failovers with given stays", () => {
  const SELECTOR = "ledger[tag=rw]";
  const lagging = (reason: StayReason): Stay[] => [
    { namespace: "default", jobId: "till", allocationId: "till-0", group: "web", goal: "near", policy: "near", reason },
  ];

  /** Two policies share the target, which has just moved. Returns the stored lines after these minutes. */
  async function linesAfter(minutes: number, world: World = {}) {
    const { stays = [], jobs = { till: 3 }, more, hosts = ["sql-9"], areRanksShown = true } = world;
    const [consul, clock, model] = [new KvStore(), manualClock(), new EligibilityModel(3)];
    const group = { Affinities: rankAffinities("near"), ...more };
    for (const [id, count] of Object.entries(jobs))
      model.addJobOnNodes(id, [1, 2, 3].slice(0, count), { followsRanks: true, group });
    const following = new MovableJobs({ nomad: model.nomad(), clock });
    await following.list(false, signal);
    clock.ms += 1_000;
    const lastMove = { selector: SELECTOR, atMs: clock.nowMs() };
    const places = hosts.map((node) => ({ node, zone: "west", how: "sidecar" as const, standIns: [] }));
    const targets = [{ selector: SELECTOR, places, warnings: [] }];
    const failovers = new Failovers({
      consul,
      clock,
      planner: {
        jobs: following,
        stays: () => (clock.nowMs() === lastMove.atMs && world.firstStays) || stays,
        limit: new MoveLimit(),
      },
      rankStatus: () => ["near", "near-compute", "frozen"].map((policy) => ({ policy, warnings: [] })),
      targetOf: (policy) => (policy === "frozen" ? undefined : { id: "1", isFollowedQuickly: true, lastMove, targets }),
      areRanksShown: () => areRanksShown,
      leads: () => "dc1",
      stillLeads: async () => true,
    });
    for (const endMs = clock.ms + minutes * MINUTE_MS; clock.ms < endMs; clock.ms += 20_000)
      await failovers.round(signal);
    return (await readFailovers(consul, "dc1")).failovers.map(({ outcome }) => outcome?.lines ?? "open");
  }

  test.each<[string, number, World, unknown[]]>([
    ["no job has to move", 1, {}, ["1 of 1 job followed, without a move by IBRL."]],
    ["no job follows", 1, { jobs: {} }, []],
    [
      "a job file ties a job down",
      5,
      { jobs: { till: 3, cron: 1 } },
      ["1 of 2 jobs followed, without a move by IBRL.", expect.stringMatching(/^cron did not: A single allocation/)],
    ],
    [
      "a job's data would stay behind",
      5,
      { more: { Volumes: { receipts: { Type: "host" } } } },
      ["0 of 1 job followed.", expect.stringMatching(/^till did not: The data of the host volume "receipts"/)],
    ],
    [
      "the moves are paused",
      30,
      { stays: lagging({ code: "paused" }) },
      ["0 of 1 job followed.", "till did not: An operator has paused all moves."],
    ],
    ["the ranks are not written", 30, { areRanksShown: false }, [expect.stringContaining("not up to date")]],
  ])("if %s, has one outcome after %i min", async (_, minutes, world, lines) => {
    expect(await linesAfter(minutes, world)).toEqual(["open"]);
    expect(await linesAfter(minutes + 1, world)).toEqual([lines]);
  });

  test("does not say how soon a job followed that only waited for the new ranks", async () => {
    const after = (code: "ranks-changing" | "queued") => linesAfter(3, { firstStays: lagging({ code }) });
    expect(await after("ranks-changing")).toEqual([["1 of 1 job followed, without a move by IBRL."]]);
    expect(await after("queued")).toEqual([["1 of 1 job followed within 20 s."]]);
  });

  test("records nothing for a service on several hosts", async () => {
    expect(await linesAfter(2, { hosts: ["sql-8", "sql-9"] })).toEqual([]);
  });
});
