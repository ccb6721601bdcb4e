import type { FailedUpdate } from "../../../../../src/agents/nomad/user-jobs.js";
import { RankedCluster } from "../../../../harness/ranked-cluster.js";

const COST = "cost-optimized";
const SETTLE_MS = 90_000;

/** The ranks are 11335 when the update fails. The third node then becomes as cheap as the first two. */
async function changedDuring(update: Partial<FailedUpdate> = {}) {
  const cluster = new RankedCluster(
    [0.01, 0.01, 0.09, 0.09, 0.09].map((usdPerGb, i) => ({ usdPerGb, lacksSidecar: i === 4 })),
  );
  cluster.failedUpdates = [{ namespace: "ops", jobId: "logs", pool: "default", datacenters: ["*"], ...update }];
  const keeper = cluster.lead(COST);
  const ranksAfterMs = async (ms = SETTLE_MS) => {
    await cluster.time.pass(ms);
    return cluster.ranks(COST);
  };
  expect(await ranksAfterMs()).toBe("11335");
  cluster.change(2, { usdPerGb: 0.01 });
  return { cluster, keeper, ranksAfterMs };
}

describe("UpdateGuard", () => {
  test("holds a routine change for an hour, and names the job", async () => {
    const { keeper, ranksAfterMs } = await changedDuring();
    expect(await ranksAfterMs(3_600_000)).toBe("11335");
    expect(keeper.status()[0]?.warnings).toEqual([expect.stringContaining("system job logs (namespace ops)")]);
    expect(await ranksAfterMs()).toEqual("11135");
    expect(keeper.status()[0]?.warnings).toEqual([]);
  });

  test("writes first ranks, faults and recoveries meanwhile, and the rest once the job is corrected", async () => {
    const { cluster, ranksAfterMs } = await changedDuring();
    cluster.change(4, { lacksSidecar: false });
    cluster.change(3, { isLossy: true });
    expect(await ranksAfterMs()).toBe("11393");
    cluster.change(3, { isLossy: false });
    expect(await ranksAfterMs()).toBe("11333");
    cluster.failedUpdates = [];
    expect(await ranksAfterMs(20_000)).toBe("11133");
  });

  test("begins and ends a loan meanwhile, because an install waits for that end", async () => {
    const { cluster, ranksAfterMs } = await changedDuring();
    cluster.join({ usdPerGb: 0.01 });
    expect([await ranksAfterMs(), cluster.loans().length]).toEqual(["113351", 1]);
    cluster.change(5, { lacksSidecar: false });
    expect([await ranksAfterMs(), cluster.loans().length]).toEqual(["113351", 0]);
  });

  test.each([
    { update: { pool: "gpu" }, expected: "11135" },
    { update: { datacenters: ["eu-*"] }, expected: "11135" },
    { update: { pool: "all", datacenters: ["eu", "dc*"] }, expected: "11335" },
  ])("holds a change only if the job reaches the client: $update", async ({ update, expected }) => {
    expect(await (await changedDuring(update)).ranksAfterMs()).toBe(expected);
  });
});
