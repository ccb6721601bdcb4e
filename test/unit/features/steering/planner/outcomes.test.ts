/** Tests in virtual time what the history says about a move, and whom a failed one holds up. */
import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { actionsOf, encodeLedger } from "../../../../../src/features/steering/ledger.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const FOLLOWS = { hasMeta: false, followsRanks: true, rebalance: "false" };
const Affinities = rankAffinities("near");

/** The database is beside nodes 1 and 2. */
function cluster() {
  const model = new EligibilityModel(4);
  model.ranks = [1, 1, 3, 3];
  const addCrowdedJob = (id: string, replacesOnNode = 2) =>
    model.addJobOnNodes(id, [1, 1, 1], { hasMeta: false, rebalance: "true", replacesOnNode });
  const failOver = () =>
    Object.assign(model, { ranks: [3, 3, 1, 1], target: { id: "second", isFollowedQuickly: true } });
  /** Returns the seconds until the job's next stop, which are 900 if there is none. */
  const secondsUntilStop = async (jobId: string) => {
    const stops = () => model.calls.filter((call) => call.startsWith(`stop ${jobId}-`)).length;
    let seconds = 0;
    for (const before = stops(); stops() === before && seconds < 900; seconds += 5) await model.passSeconds(5);
    return seconds;
  };
  const replacementIn = (jobId: string) => model.jobs.get(jobId)!.allocations.at(-1)!;
  const crash = async (jobId: string) => {
    Object.assign(replacementIn(jobId), { isLive: false, fields: { ClientStatus: "failed" } });
    await model.passSeconds(20);
  };
  const history = async () => actionsOf(await model.ledger());
  model.startFollowingLeader();
  return { model, addCrowdedJob, failOver, secondsUntilStop, replacementIn, crash, history };
}

describe("a move in the history", () => {
  test.each([
    { goal: "crowding", landsOn: 2, outcome: "done" },
    { goal: "crowding", landsOn: 1, outcome: "missed" },
    { goal: "rank", landsOn: 2, outcome: "done" },
    { goal: "rank", landsOn: 4, outcome: "missed" },
  ])("for $goal is $outcome once its replacement on node $landsOn is healthy", async ({ goal, landsOn, outcome }) => {
    const { model, addCrowdedJob, secondsUntilStop, replacementIn, history } = cluster();
    if (goal === "crowding") addCrowdedJob("api", landsOn);
    else model.addJobOnNodes("api", [3, 1, 2], { ...FOLLOWS, group: { Affinities }, replacesOnNode: landsOn });
    await secondsUntilStop("api");
    await model.passSeconds(30);
    const fields = { namespace: "default", jobId: "api", group: "web", goal, destination: `node-${landsOn}` };
    expect(await history()).toMatchObject([{ ...fields, outcome: "moving" }]);
    replacementIn("api").isHealthy = true;
    await model.passSeconds(15);
    const [move] = await history();
    expect(move).toMatchObject({ ...fields, outcome });
    expect(move?.reason.endsWith(" The move did not help.")).toBe(outcome === "missed");
  });

  test("has failed if its replacement crashes, even if the next one serves", async () => {
    const { model, addCrowdedJob, secondsUntilStop, replacementIn, crash, history } = cluster();
    const job = addCrowdedJob("api");
    await secondsUntilStop("api");
    const rescheduled = { ...replacementIn("api"), id: "again", clientId: "client-3", isHealthy: true };
    await crash("api");
    job.allocations.push(rescheduled);
    await model.passSeconds(30);
    const reason = expect.stringMatching(/ on node-2\. The replacement has failed\.$/) as string;
    expect(await history()).toMatchObject([{ destination: "node-2", outcome: "failed", reason }]);
  });

  test("has missed if its replacement is on the same client, although that has a better rank by now", async () => {
    const { model, secondsUntilStop, replacementIn, history } = cluster();
    model.addJobOnNodes("api", [3, 1, 2], { ...FOLLOWS, group: { Affinities }, replacesOnNode: 3 });
    await secondsUntilStop("api");
    model.ranks = [1, 1, 1, 3];
    await model.passSeconds(30);
    replacementIn("api").isHealthy = true;
    await model.passSeconds(15);
    expect(await history()).toMatchObject([{ node: "node-3", destination: "node-3", outcome: "missed" }]);
  });

  test("has the goal faulty if it leaves an ineligible node", async () => {
    const { model, secondsUntilStop, replacementIn, history } = cluster();
    model.addJobOnNodes("api", [3, 1, 2], { replacesOnNode: 4 });
    model.setNode(3, "bad");
    model.startFollowingLeader("on");
    await secondsUntilStop("api");
    replacementIn("api").isHealthy = true;
    await model.passSeconds(30);
    const move = (await history()).find(({ what }) => what === "moved");
    expect([move?.goal, move?.destination, move?.outcome]).toEqual(["faulty", "node-4", "done"]);
  });

  test("gets its fields and its outcome if release 0.14 stored it without them, and without an attempt", async () => {
    const { model, addCrowdedJob, secondsUntilStop, replacementIn, history } = cluster();
    addCrowdedJob("api", 1);
    await secondsUntilStop("api");
    await model.passSeconds(30);
    const { moves, actions } = await model.ledger();
    const kept = actions.map(({ atMs, node, what, reason, isDryRun, allocationId = "" }) => {
      return { atMs, node, what, reason, isDryRun, allocationId };
    });
    await model.kv.kvPut(ledgerKey("dc1"), encodeLedger({ notes: [], actions: kept, moves }));
    model.startFollowingLeader();
    replacementIn("api").isHealthy = true;
    await model.passSeconds(30);
    const reason = `${kept[0]?.reason} The move did not help.`;
    expect(await history()).toMatchObject([{ ...kept[0], reason, jobId: "api", goal: "crowding", outcome: "missed" }]);
  });
});

describe("a ledger of release 0.14", () => {
  test("keeps its history, and its move holds up the group until the replacement is healthy", async () => {
    const { model, secondsUntilStop, replacementIn, history } = cluster();
    model.killLeader();
    model.addJobOnNodes("api", [3, 4, 1, 1], { ...FOLLOWS, group: { Affinities }, replacesOnNode: 2 });
    await model.nomad().stopAllocation("default", "api-0");
    const atMs = model.time.nowMs();
    const name = { namespace: "default", jobId: "api", group: "web", allocationId: "api-0" };
    const rankReason = "Its node had rank 3 by policy near.";
    const reason = `Allocation api-0 of job api, group web. ${rankReason}`;
    const actions = [
      { atMs: atMs - 60_000, node: "node-4", what: "eligible", reason: "It is good again.", isDryRun: false },
      { atMs, node: "node-3", what: "followed", reason, isDryRun: false, allocationId: "api-0" },
    ];
    const streak = { atMs, rulesHash: "89d68afe", target: "client-1", worseCopies: 2, moves: 1, misses: 1 };
    const stored = {
      version: 1,
      notes: [],
      replacing: [{ ...name, node: "node-3", atMs, isStopped: true, rankReason, goal: "rank", kind: "rank" }],
      actions,
      following: {
        attempts: [{ ...name, jobVersion: 0, allocationName: "api-0", rank: 3, streak }],
        stays: [{ allocationId: "api-0", goal: "rank", code: "moving", reason: "The allocation is being moved." }],
        rebalancing: [{ namespace: "default", jobId: "shop", group: "web", rulesHash: "afd31e99", missesAtMs: [atMs] }],
      },
    };
    await model.kv.kvPut(ledgerKey("dc1"), JSON.stringify(stored));
    model.startFollowingLeader();
    await model.passSeconds(240);
    expect((await model.ledger()).moves).toMatchObject([name]);
    replacementIn("api").isHealthy = true;
    await secondsUntilStop("api");
    expect(model.calls).toEqual(["stop api-0", "stop api-1"]);
    const landed = `${reason} The replacement landed on node-2, which has rank 1.`;
    const ended = { ...actions[1], ...name, reason: landed, goal: "rank", destination: "node-2", outcome: "done" };
    expect((await history()).slice(0, 2)).toEqual([actions[0], ended]);
  });
});

describe("a failed replacement of rebalancing", () => {
  test.each([
    { title: "a group of three", onNodes: [1, 1, 2], withinSeconds: 100 },
    // A single allocation waits for the usual five minutes, even after a failover.
    { title: "a group of one", onNodes: [1], withinSeconds: 340 },
  ])("does not keep $title from following a failover", async ({ onNodes, withinSeconds }) => {
    const { model, addCrowdedJob, failOver, secondsUntilStop, crash } = cluster();
    addCrowdedJob("batch");
    model.addJobOnNodes("api", onNodes, { ...FOLLOWS, group: { Affinities, Meta: { ibrl_min_healthy: "0" } } });
    await secondsUntilStop("batch");
    await crash("batch");
    failOver();
    expect(await secondsUntilStop("api")).toBeLessThanOrEqual(withinSeconds);
  });

  test("pauses the rebalancing of other jobs for five minutes, even if it recovers", async () => {
    const { model, addCrowdedJob, secondsUntilStop, replacementIn, crash } = cluster();
    addCrowdedJob("batch");
    await model.passSeconds(60);
    addCrowdedJob("api");
    await secondsUntilStop("batch");
    await crash("batch");
    Object.assign(replacementIn("batch"), { isLive: true, isHealthy: true, fields: {} });
    await model.passSeconds(120);
    expect(await model.stayCodes()).toContain("replacement-failed");
    expect(await secondsUntilStop("api")).toBeGreaterThanOrEqual(160);
  });

  test("does not end the pause after the failure of an urgent move", async () => {
    const { model, addCrowdedJob, secondsUntilStop, crash } = cluster();
    addCrowdedJob("batch");
    await secondsUntilStop("batch");
    model.addJobOnNodes("api", [3, 1, 2], { ...FOLLOWS, group: { Affinities } });
    model.target = { id: "second", isFollowedQuickly: true };
    await secondsUntilStop("api");
    await crash("api");
    await crash("batch");
    expect(await model.ledger()).toMatchObject({
      lastFailure: { jobId: "api" },
      lastOptionalFailure: { jobId: "batch" },
    });
  });
});
