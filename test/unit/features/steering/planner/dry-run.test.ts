/** Tests in virtual time what the placement leader records for the groups with ibrl_follow_ranks = "dry-run". */
import { nomadReportOf } from "../../../../../src/features/steering/eligibility/nomad-status.js";
import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { actionsOf, encodeLedger } from "../../../../../src/features/steering/ledger.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import type { Rank } from "../../../../../src/features/steering/ranks/rank.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const Affinities = rankAffinities("near");
const Meta = { ibrl_follow_ranks: "dry-run" };

/** Starts a leader in a cluster in which node 1 has the first of these ranks, node 2 the second, and so on. */
function clusterWithRanks(ranks: Rank[]) {
  const model = new EligibilityModel(ranks.length);
  model.ranks = ranks;
  model.startFollowingLeader();
  const addOnNodes = (name: string, onNodes: number[], more: object = { fields: { Meta } }) =>
    model.addJobOnNodes(name, onNodes, {
      hasMeta: false,
      followsRanks: true,
      rebalance: "false",
      group: { Affinities },
      ...more,
    });
  const records = async () => (await model.ledger()).following?.dryRuns ?? [];
  const recorded = async () => (await records()).map(({ allocationId }) => allocationId);
  const failOver = (id: string, newRanks: Rank[]) => {
    Object.assign(model, { target: { id, isFollowedQuickly: true }, ranks: newRanks });
    return model.passSeconds(120);
  };
  return { model, addOnNodes, records, recorded, failOver };
}

describe("a dry run", () => {
  test.each([
    { level: "job", more: { fields: { Meta } } },
    { level: "group", more: { group: { Affinities, Meta } } },
  ])("of a $level stops nothing, and records the first move of a following twin", async ({ more }) => {
    const { model, addOnNodes, records } = clusterWithRanks([1, 1, 3, 4]);
    addOnNodes("dry", [2, 3, 4], more);
    addOnNodes("twin", [2, 3, 4], {});
    await model.passSeconds(400);
    expect(model.calls).toEqual(["stop twin-2"]);
    const { actions, following } = await model.ledger();
    const [{ node, what, reason }] = actions as [(typeof actions)[0]];
    expect(await records()).toMatchObject([
      { node, what, reason: reason.replaceAll("twin", "dry").replace(/ The replacement landed.*/, ""), isDryRun: true },
    ]);
    expect(following?.groupAttempts?.map(({ jobId }) => jobId)).toEqual(["twin"]);
  });

  test("records and plans only once, also under a new leader that does not know the target at first", async () => {
    const { model, addOnNodes, recorded } = clusterWithRanks([1, 1, 3, 4]);
    addOnNodes("api", [2, 3, 4]);
    await model.passSeconds(1_000);
    const { target, ranks } = model;
    Object.assign(model, { target: undefined, ranks: [5, 5, 5, 5] });
    model.startFollowingLeader();
    await model.passSeconds(60);
    Object.assign(model, { target, ranks });
    await model.passSeconds(1_000);
    expect(await recorded()).toEqual(["api-2"]);
    expect(model.plannedOn).toHaveLength(1);
    expect(await model.stayCodes()).toEqual(["dry-run", "dry-run-queued"]);
  });

  test("records each failover, also one to a place where the database has been before", async () => {
    const { model, addOnNodes, recorded, failOver } = clusterWithRanks([1, 1, 3, 3, 3]);
    addOnNodes("api", [1, 1, 2]);
    await failOver("second", [3, 3, 1, 1, 3]);
    await failOver("first", [1, 1, 3, 3, 3]);
    await failOver("second", [3, 3, 1, 1, 3]);
    await failOver("third", [3, 3, 3, 3, 1]);
    expect(await recorded()).toEqual(["api-0", "api-0", "api-0"]);
    expect(model.calls).toEqual([]);
  });

  test("records again if another node gets worse, or the same one turns poor", async () => {
    const { model, addOnNodes, recorded } = clusterWithRanks([1, 1, 3]);
    addOnNodes("api", [1, 2, 3]);
    const phases: Rank[][] = [
      [1, 1, 3],
      [1, 1, 4],
      [1, 3, 4],
      [1, 3, 6],
    ];
    for (const ranks of phases) {
      model.ranks = ranks;
      await model.passSeconds(400);
    }
    expect(await recorded()).toEqual(["api-2", "api-1", "api-2"]);
  });

  test("records nothing if the real move would not begin, and says why", async () => {
    const { model, addOnNodes, recorded } = clusterWithRanks([1, 1, 3]);
    addOnNodes("api", [1, 2, 3]).hasRoom = false;
    await model.passSeconds(400);
    expect(await recorded()).toEqual([]);
    expect(await model.stayCodes()).toEqual(["no-room-on-better-nodes"]);
  });

  test("keeps a refused plan out of the metrics and the notices", async () => {
    const { model, addOnNodes } = clusterWithRanks([1, 1, 3]);
    addOnNodes("api", [1, 2, 3]);
    model.failures.set("plan api", "permission");
    await model.passSeconds(400);
    expect(await model.stayCodes()).toEqual(["call-failed"]);
    expect(await model.registry.metrics()).not.toContain("call-failed");
    addOnNodes("twin", [1, 2, 3], {});
    model.failures.set("plan twin", "permission");
    await model.passSeconds(400);
    expect(await model.registry.metrics()).toContain('reason="call-failed"} 1');
  });

  test("is listed beside the real moves, but is no action of an incident", async () => {
    const { model, addOnNodes } = clusterWithRanks([1, 1, 3]);
    addOnNodes("dry", [1, 2, 3]);
    addOnNodes("twin", [1, 2, 3], {});
    await model.passSeconds(400);
    const ledger = await model.ledger();
    const { actions } = nomadReportOf([{ name: ledgerKey("dc1"), value: Buffer.from(encodeLedger(ledger)) }]);
    expect(actions.map(({ isDryRun }) => String(isDryRun)).sort()).toEqual(["false", "true"]);
    expect(actionsOf(ledger).map(({ isDryRun }) => isDryRun)).toEqual([false]);
  });

  test("keeps 200 records, and drops only those whose allocations no longer wait", async () => {
    const { model, addOnNodes, records, failOver } = clusterWithRanks([1, 1, 3]);
    for (let i = 0; i < 205; i++) addOnNodes(`job${i}`, [1, 2, 3]);
    await failOver("second", [1, 1, 3]);
    const full = await records();
    await model.passSeconds(70);
    expect(full).toHaveLength(200);
    expect(await records()).toEqual(full);
    model.jobs.get("job0")!.followsRanks = false;
    await model.passSeconds(70);
    expect((await records()).slice(0, -1)).toEqual(full.slice(1));
    expect(await records()).toHaveLength(200);
  });
});
