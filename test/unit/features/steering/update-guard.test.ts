/** Tests in virtual time that the leader changes no held client, neither its ranks nor its eligibility. */
import { NomadError } from "../../../../src/agents/nomad/api.js";
import type { RankKeeper } from "../../../../src/features/steering/ranks/rank-keeper.js";
import { EligibilityModel } from "../../../harness/eligibility-model.js";
import { RankedCluster } from "../../../harness/ranked-cluster.js";
import { STUCK_SYSTEM_JOB, stuckServiceOn } from "../../../harness/stuck-jobs.js";

const COST = "cost-optimized";
const SETTLE_MS = 90_000;
const REFUSED = new NomadError("permission", "jobs", "Permission denied");
/** The ranks of pricedCluster() without a hold, one digit for each client. */
const BY_PRICE = "11333";
const UNWRITTEN = "-";

function pricedCluster() {
  const cluster = new RankedCluster([0.01, 0.01, 0.09, 0.09, 0.09].map((usdPerGb) => ({ usdPerGb })));
  const ranksAfterMs = async (ms = SETTLE_MS) => {
    await cluster.time.pass(ms);
    return cluster.ranks(COST);
  };
  return { cluster, ranksAfterMs };
}

const statusOf = (keeper: RankKeeper) => keeper.status()[0];

describe("UpdateGuard: ranks", () => {
  test("writes no first rank while a system job is stuck, and all of them soon after its revert", async () => {
    const { cluster, ranksAfterMs } = pricedCluster();
    cluster.stuckJobs = [STUCK_SYSTEM_JOB];
    const keeper = cluster.lead(COST);
    expect([await ranksAfterMs(2 * 3_600_000), cluster.writes]).toEqual([UNWRITTEN.repeat(5), 0]);
    expect(statusOf(keeper)).toMatchObject({
      isHeld: true,
      problem:
        "IBRL does not change held clients, because Nomad could then resume the unfinished update of the " +
        "job logs. To release node-1, node-2, node-3, node-4 and node-5, run `nomad job revert -namespace ops logs 4`.",
    });
    cluster.stuckJobs = [];
    expect(await ranksAfterMs(20_000)).toBe(BY_PRICE);
    expect(statusOf(keeper)?.problem).toBeUndefined();
  });

  test("writes no fault, loan or removal either, also under a new leader", async () => {
    const { cluster, ranksAfterMs } = pricedCluster();
    cluster.lead(COST);
    expect(await ranksAfterMs()).toBe(BY_PRICE);
    cluster.stuckJobs = [STUCK_SYSTEM_JOB];
    cluster.change(3, { isLossy: true });
    cluster.join({ usdPerGb: 0.01 });
    for (const policies of [[COST], []]) {
      cluster.lead(...policies);
      expect([await ranksAfterMs(), cluster.writes]).toEqual([BY_PRICE + UNWRITTEN, 5]);
    }
  });

  test("writes the other clients, and warns without waiting for the held ones", async () => {
    const { cluster, ranksAfterMs } = pricedCluster();
    cluster.stuckJobs = [stuckServiceOn("node-2", "node-5")];
    const keeper = cluster.lead(COST);
    expect(await ranksAfterMs()).toBe([1, UNWRITTEN, 3, 3, UNWRITTEN].join(""));
    expect(statusOf(keeper)?.problem).toBeUndefined();
    expect(statusOf(keeper)).toMatchObject({
      pendingClients: 0,
      warnings: expect.arrayContaining([
        expect.stringContaining("To release node-2 and node-5, run `nomad job revert -namespace default shop 7`."),
      ]),
    });
    expect(keeper.areWritesBehind()).toBe(false);
  });

  test("gives moves a held client's true rank, beside the one that Nomad shows", async () => {
    const { cluster, ranksAfterMs } = pricedCluster();
    const keeper = cluster.lead(COST);
    await ranksAfterMs();
    cluster.stuckJobs = [stuckServiceOn("node-1", "node-4")];
    cluster.change(3, { isLossy: true });
    expect(await ranksAfterMs()).toBe(BY_PRICE);
    const ranks = keeper.current()?.map((client) => [client.ranks.get(COST), client.held?.ranks.get(COST)]);
    expect([ranks?.[0], ranks?.[3]]).toEqual([
      [1, undefined],
      [9, 3],
    ]);
  });

  test("writes nothing while the check fails, and reports that without a break", async () => {
    const { cluster, ranksAfterMs } = pricedCluster();
    cluster.lead(COST);
    await ranksAfterMs();
    cluster.stuckJobs = REFUSED;
    cluster.change(3, { isLossy: true });
    const keeper = cluster.lead(COST);
    for (const ms of [SETTLE_MS, 20_000, 20_000]) {
      expect(await ranksAfterMs(ms)).toBe(BY_PRICE);
      expect(statusOf(keeper)?.problem).toContain("Cannot check the jobs of all namespaces");
    }
  });
});

describe("UpdateGuard: eligibility", () => {
  test("leaves a bad held client eligible, and gives its place to the next bad one", async () => {
    const model = new EligibilityModel(4);
    model.stuckJobs = [stuckServiceOn("client-3")];
    model.startLeader();
    model.setNode(3, "bad");
    await model.passSeconds(130);
    expect((await model.ledger()).refusals).toMatchObject([
      { node: "node-3", what: "stays-eligible", reason: expect.stringContaining("nomad job revert") },
    ]);
    model.setNode(2, "bad");
    await model.passSeconds(130);
    expect(model.calls).toEqual(["client-2 ineligible"]);
  });

  test("makes a held client eligible neither after its recovery nor at shutdown, but after the revert", async () => {
    const model = new EligibilityModel(4);
    const stop = model.startLeader();
    model.setNode(3, "bad");
    await model.passSeconds(130);
    model.stuckJobs = [STUCK_SYSTEM_JOB];
    model.setNode(3, "good");
    await model.passSeconds(600);
    expect(model.guard.holds()).toMatchObject([{ job: { jobId: "logs" }, clients: [{ name: "node-3" }] }]);
    await stop();
    model.startLeader();
    await model.passSeconds(600);
    expect(model.calls).toEqual(["client-3 ineligible"]);
    model.stuckJobs = [];
    await model.passSeconds(10);
    expect([model.ineligibleNodes, model.guard.holds()]).toEqual([[], []]);
  });

  test("changes nothing while Nomad refuses the check", async () => {
    const model = new EligibilityModel(4);
    model.stuckJobs = REFUSED;
    model.startLeader();
    model.setNode(3, "bad");
    await model.passSeconds(130);
    expect([model.calls, model.errors.at(-1)]).toEqual([[], REFUSED]);
  });
});
