import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { holdsOn, type StuckJob } from "../../../../../src/agents/nomad/steering/stuck-job.js";
import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { LEVEL } from "../../../../../src/features/steering/health/health.js";
import { type AllocationMove, encodeLedger } from "../../../../../src/features/steering/ledger.js";
import { MoveTracker } from "../../../../../src/features/steering/moves/move-tracker.js";
import type { StayReason } from "../../../../../src/features/steering/moves/stay-reason.js";
import { NoticeKeeper } from "../../../../../src/features/steering/notices/notice-keeper.js";
import { dueNotices, readNotices } from "../../../../../src/features/steering/notices/stored-notices.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { STUCK_SYSTEM_JOB, stuckServiceOn } from "../../../../harness/stuck-jobs.js";
import { manualClock } from "../../../../harness/manual-clock.js";

const { signal } = new AbortController();
const ALLOCATION = { namespace: "default", jobId: "api", allocationId: "api-0" };
const FAILED_MOVE = {
  ...ALLOCATION,
  allocationId: "collected",
  group: "web",
  node: "node-1",
  atMs: 0,
  isStopped: true,
  phase: "replacing" as const,
  hasFailed: true,
};
const REFUSED: StayReason = { code: "call-failed", namespace: "default", error: "no" };
const UNREADABLE: StayReason = {
  code: "health-unknown",
  allocationId: "api-1",
  node: "node-2",
  problem: { code: "unreadable", error: "no" },
};
const NO_ROOM: StayReason = { code: "no-room", obstacles: [] };
const FROZEN = { ranks: [{ policy: "near", problem: "no instance" }] };
const SPLIT = { ranks: [{ policy: "near", problem: "two hosts", hasSecondPrimary: true }] };

interface World {
  stay?: StayReason;
  /** The allocation of `stay`, if it is not the first. */
  allocationId?: string;
  /** True if the allocation is on a faulty client, or far from its target. */
  isMisplaced?: boolean;
  replacing?: AllocationMove[];
  ranks?: { policy: string; problem?: string; hasSecondPrimary?: boolean; isHeld?: boolean }[];
  lost?: string[];
  stuck?: StuckJob[];
  /** The numbers of the clients with a change that waits. */
  waiting?: number[];
  isNomadDown?: boolean;
}

function cluster() {
  const [consul, clock, model] = [new KvStore(), manualClock(), new EligibilityModel(3)];
  const job = model.addJobOnNodes("api", [1, 2, 3], { group: { Affinities: rankAffinities("near"), Services: [{}] } });
  const unreachable = () => Promise.reject(new NomadError("unreachable", "job", "cannot reach Nomad"));
  /** Lets a new leader work for this long, and returns the notices that are due then. */
  const lead = async (
    minutes: number,
    {
      stay,
      allocationId = "api-0",
      isMisplaced,
      replacing,
      ranks = [{ policy: "near" }],
      lost = [],
      stuck = [],
      waiting = [],
      isNomadDown,
    }: World = {},
  ) => {
    await consul.kvPut(ledgerKey("dc1"), encodeLedger({ notes: [], actions: [], moves: replacing ?? [] }));
    const nomad = isNomadDown ? { job: unreachable, allocations: unreachable, client: unreachable } : model.nomad();
    const stays =
      stay === undefined ? [] : [{ reason: stay, group: "web", goal: "faulty", ...ALLOCATION, allocationId }];
    const keeper = new NoticeKeeper({
      consul,
      nomad,
      clock,
      moveLimit: () => 5,
      tracker: new MoveTracker({ nomad, health: model.health(), clock }),
      lostPolicies: { review: async () => lost.map((policy) => ({ policy, reason: "lost", sinceMs: 0, isDue: true })) },
      guard: {
        holds: () =>
          holdsOn(
            waiting.map((n) => model.client(n)),
            stuck,
          ),
        stuckJobs: isNomadDown ? unreachable : async () => stuck,
      },
      stays: () => stays,
      misplaced: () => (isMisplaced ? stays : []),
      rankStatus: () => ranks.map((one) => ({ warnings: [], ...one })),
      leads: () => "dc1",
      stillLeads: async () => true,
    });
    for (const endMs = clock.ms + minutes * 60_000; clock.ms < endMs; clock.ms += 20_000) await keeper.round(signal);
    return dueNotices((await readNotices(consul, "dc1")).notices).map(
      ({ kind, first, isEarly }) => `${isEarly ? "early " : ""}${kind} ${first.join()}`,
    );
  };
  return { consul, model, allocation: job.allocations[0]!, lead };
}

describe("NoticeKeeper", () => {
  test("reports held clients after two minutes, with each job's command, until the job is released", async () => {
    const { consul, lead } = cluster();
    const stuck = [STUCK_SYSTEM_JOB, stuckServiceOn("client-2")];
    expect(await lead(10, { stuck })).toEqual([]);
    expect(await lead(2, { stuck, waiting: [1, 2] })).toEqual([]);
    expect(await lead(1, { stuck, waiting: [1, 2] })).toEqual(["clients-held ops/logs,shop"]);
    expect(dueNotices((await readNotices(consul, "dc1")).notices)[0]?.reason).toBe(
      "To release node-1 and node-2, run `nomad job revert -namespace ops logs 4`. " +
        "To release node-2, run `nomad job revert -namespace default shop 7`.",
    );
    expect(await lead(1, { isNomadDown: true })).toEqual(["clients-held ops/logs,shop"]);
    expect(await lead(1, { stuck: stuck.slice(1) })).toEqual(["clients-held shop"]);
    expect(await lead(1)).toEqual([]);
  });

  test("names a job that has failed a little later together with the first, but not one whose update is starting", async () => {
    const { lead } = cluster();
    const starting = { ...STUCK_SYSTEM_JOB, jobId: "metrics", revertTo: undefined };
    const stuck = [STUCK_SYSTEM_JOB, starting, stuckServiceOn("client-2")];
    expect(await lead(1, { stuck: [STUCK_SYSTEM_JOB], waiting: [1, 2] })).toEqual([]);
    expect(await lead(1, { stuck, waiting: [1, 2] })).toEqual([]);
    expect(await lead(1, { stuck, waiting: [1, 2] })).toEqual(["clients-held ops/logs,shop"]);
  });

  test("does not also report the ranks as frozen if all clients are held", async () => {
    const { lead } = cluster();
    await lead(1);
    expect(await lead(20, { ranks: [{ policy: "near", problem: "held", isHeld: true }] })).toEqual([]);
  });

  test("reports a failed replacement from three minutes until it serves, long after the ledger has dropped it", async () => {
    const { allocation, lead } = cluster();
    allocation.isLive = false;
    expect(await lead(2, { replacing: [FAILED_MOVE] })).toEqual([]);
    expect(await lead(2, { replacing: [FAILED_MOVE] })).toEqual(["replacement-failed api"]);
    expect(await lead(120)).toEqual(["replacement-failed api"]);
    allocation.isLive = true;
    expect(await lead(20, { isNomadDown: true })).toEqual(["replacement-failed api"]);
    expect(await lead(1)).toEqual([]);
  });

  test("reports a healthy replacement until it serves as well as the stopped allocation did", async () => {
    const { model, lead } = cluster();
    model.warningNodes.add("node-1");
    const served = { jobVersion: 0, instances: [{ key: "-group-web", service: "web", level: LEVEL.passing }] };
    expect(await lead(4, { replacing: [{ ...FAILED_MOVE, served }] })).toEqual(["replacement-failed api"]);
    expect(await lead(90)).toEqual(["replacement-failed api"]);
    model.warningNodes.clear();
    expect(await lead(1)).toEqual([]);
  });

  test("names the task or the disconnected client for which a replacement waits, until the allocation has ended", async () => {
    const { consul, model, allocation, lead } = cluster();
    const reason = async () => dueNotices((await readNotices(consul, "dc1")).notices)[0]?.reason;
    const TaskStates = { main: { State: "dead", Restarts: 0 }, archive: { State: "running", Restarts: 0 } };
    Object.assign(allocation, { isLive: false, fields: { ClientStatus: "running", TaskStates } });
    const lingering = { ...FAILED_MOVE, ...ALLOCATION, hasFailed: false, isLingering: true };
    expect(await lead(4, { replacing: [lingering] })).toEqual(["replacement-failed api"]);
    expect(await reason()).toMatch(/on nomad-1, whose task "archive" has not finished.*nomad alloc status api-0/);
    model.client(1).isReady = false;
    expect(await lead(120)).toEqual(["replacement-failed api"]);
    expect(await reason()).toMatch(/nomad-1 is disconnected.* PUT \/v1\/node\/client-1\/purge.* replace = false\.$/);
    allocation.fields = { ClientStatus: "lost" };
    expect(await lead(1)).toEqual([]);
  });

  test.each([{ hasFailed: false }, { group: "removed" }])("reports no replacement with %j", async (change) => {
    const { allocation, lead } = cluster();
    allocation.isLive = false;
    expect(await lead(10, { replacing: [{ ...FAILED_MOVE, ...change }] })).toEqual([]);
  });

  test.each([REFUSED, UNREADABLE])("reports $code from half an hour until the allocation has moved", async (stay) => {
    const { allocation, lead } = cluster();
    expect(await lead(29, { stay })).toEqual([]);
    expect(await lead(2, { stay })).toEqual(["move-blocked api"]);
    const hiding: World[] = [
      { stay: { code: "paused" } },
      { stay: { code: "deploying" } },
      { isNomadDown: true },
      FROZEN,
    ];
    for (const world of hiding) expect(await lead(90, world)).toContain("move-blocked api");
    expect(await lead(4)).toEqual(["move-blocked api"]);
    allocation.isLive = false;
    expect(await lead(1)).toEqual([]);
  });

  test.each<[string, World]>([
    ["is on a best node again", {}],
    ["stays for another lasting reason", { stay: NO_ROOM }],
  ])("ends a blocked move whose allocation %s", async (_, world) => {
    const { lead } = cluster();
    expect(await lead(31, { stay: REFUSED })).toEqual(["move-blocked api"]);
    expect(await lead(4, world)).toEqual(["move-blocked api"]);
    expect(await lead(6, world)).toEqual([]);
  });

  test.each<StayReason>([
    NO_ROOM,
    { code: "too-many-misses", moves: 3 },
    { code: "no-check" },
    { code: "closed-client", nodes: ["web-3"], isContainers: true },
  ])("reports a misplaced allocation with $code after half an hour, and a refusal beside it", async (stay) => {
    const { lead } = cluster();
    expect(await lead(29, { stay, isMisplaced: true })).toEqual([]);
    expect(await lead(2, { stay, isMisplaced: true })).toEqual(["job-stranded api"]);
    expect(await lead(31, { stay: REFUSED, isMisplaced: true })).toEqual(["move-blocked api", "job-stranded api"]);
    // The stays of an uneven spread do not keep the notice alive.
    expect(await lead(6, { stay: { code: "queued" } })).toEqual(["move-blocked api"]);
  });

  test.each<[string, World]>([
    ["a pause", { stay: { code: "paused" } }],
    ["a move of the allocation", { stay: NO_ROOM, allocationId: "api-1" }],
  ])("counts the half hour anew after %s", async (_, between) => {
    const { lead } = cluster();
    for (const world of [{ stay: NO_ROOM }, between, { stay: NO_ROOM }])
      expect(await lead(20, { ...world, isMisplaced: true })).toEqual([]);
  });

  test("does not report a job as stranded beside its failed replacement", async () => {
    const { allocation, lead } = cluster();
    allocation.isLive = false;
    const world = { stay: NO_ROOM, allocationId: "api-1", isMisplaced: true, replacing: [FAILED_MOVE] };
    expect(await lead(45, world)).toEqual(["replacement-failed api"]);
  });

  test("does not report a single refusal that a long pause follows", async () => {
    const { lead } = cluster();
    await lead(1, { stay: REFUSED });
    expect(await lead(60, { stay: { code: "paused" } })).toEqual([]);
  });

  test.each(["near", "*"])(
    "reports ranks that were once current and freeze, until the status of %s is good",
    async (policy) => {
      const { lead } = cluster();
      expect(await lead(30, FROZEN)).toEqual([]);
      await lead(1, { ranks: [{ policy: "near" }, { policy: "*" }] });
      expect(await lead(1, FROZEN)).toEqual([]);
      expect(await lead(2, FROZEN)).toEqual(["early ranks-frozen near"]);
      expect(await lead(6, FROZEN)).toEqual(["early ranks-frozen near"]);
      expect(await lead(2, FROZEN)).toEqual(["ranks-frozen near"]);
      expect(await lead(20, { ranks: [{ policy: "*", problem: "no leader" }] })).toEqual(["ranks-frozen near"]);
      expect(await lead(1, { ranks: [{ policy }] })).toEqual([]);
    },
  );

  test("reports a second primary after two minutes, also across leaders and right after the first put", async () => {
    const { lead } = cluster();
    expect(await lead(1, SPLIT)).toEqual([]);
    expect(await lead(2, SPLIT)).toEqual(["ranks-frozen near"]);
    expect(await lead(1)).toEqual([]);
  });

  test("makes no message due for a short overlap of two primaries after a time without any", async () => {
    const { lead } = cluster();
    await lead(1);
    for (const world of [SPLIT, FROZEN]) expect(await lead(1, world)).toEqual([]);
    for (const world of [FROZEN, FROZEN, SPLIT]) expect(await lead(1, world)).toEqual(["early ranks-frozen near"]);
  });

  test("gives the reason of a second primary, although another policy has been frozen for longer", async () => {
    const { consul, lead } = cluster();
    const other = { policy: "other", problem: "no instance" };
    await lead(1, { ranks: [{ policy: "near" }, { policy: "other" }] });
    await lead(11, { ranks: [{ policy: "near" }, other] });
    await lead(3, { ranks: [...SPLIT.ranks, other] });
    const { notices } = await readNotices(consul, "dc1");
    expect(dueNotices(notices)).toMatchObject([{ reason: "two hosts", first: ["near", "other"] }]);
  });

  test("reports a lost policy that no leader has proven", async () => {
    const { lead } = cluster();
    expect(await lead(1, { lost: ["far"] })).toEqual(["ranks-frozen far"]);
    expect(await lead(1)).toEqual([]);
  });

  test("writes nothing while its problems stay the same", async () => {
    const { consul, lead } = cluster();
    await lead(1);
    await lead(31, { stay: REFUSED, ...FROZEN });
    const before = await readNotices(consul, "dc1");
    await lead(60, { stay: REFUSED, ...FROZEN });
    expect(await readNotices(consul, "dc1")).toEqual(before);
  });
});
