/** Tests in virtual time how failed allocations change the ranks. */
import { RankedCluster } from "../../../../harness/ranked-cluster.js";
import { NOW_MS } from "../../../../harness/records.js";

const POLICY = "cost-optimized";
const nanosAgo = (minutes: number) => (NOW_MS - minutes * 60_000) * 1e6;

function allocation(JobID: string, node: number, ClientStatus: string, fields: object = {}) {
  const place = { NodeID: `node-${node}`, NodeName: `node-${node}`, Namespace: "default", TaskGroup: "web" };
  const times = { CreateTime: nanosAgo(1), ModifyTime: nanosAgo(0) };
  return {
    ID: "id",
    Name: "web[0]",
    JobID,
    JobVersion: 0,
    DesiredStatus: "run",
    ClientStatus,
    ...place,
    ...times,
    ...fields,
  };
}
const WAS_HEALTHY = { DeploymentStatus: { Healthy: true } };
const healthy = (job: string, node: number) => allocation(job, node, "running", WAS_HEALTHY);
const failed = (job: string, nodes: number[], fields?: object) =>
  nodes.map((node) => allocation(job, node, "failed", fields));

/** Nodes 1 and 2 are cheap. */
async function rankedCluster() {
  const cluster = new RankedCluster([0.01, 0.01, 0.09, 0.09].map((usdPerGb) => ({ usdPerGb })));
  const keeper = cluster.lead(POLICY);
  await cluster.time.pass(60_000);
  expect(cluster.ranks(POLICY)).toBe("1133");
  const ranksAfterSeconds = async (seconds: number) => (
    await cluster.time.pass(seconds * 1_000),
    cluster.ranks(POLICY)
  );
  return { cluster, keeper, ranksAfterSeconds };
}

describe("FailingClients", () => {
  test.each([
    { title: "two failures of one job", failures: failed("api", [2, 2]), ranks: "1522" },
    { title: "one failure each of two jobs", failures: [...failed("api", [1]), ...failed("shop", [1])], ranks: "5122" },
    {
      title: "two jobs that fail everywhere",
      failures: [...failed("api", [1, 2, 3, 4]), ...failed("shop", [1, 2, 3, 4])],
      ranks: "5511",
    },
    { title: "one failure", failures: failed("api", [2]), ranks: "1133" },
    { title: "old failures", failures: failed("api", [2, 2], { ModifyTime: nanosAgo(11) }), ranks: "1133" },
    {
      title: "crashes after a healthy day",
      failures: failed("api", [2, 2], { ...WAS_HEALTHY, CreateTime: nanosAgo(1_440) }),
      ranks: "1133",
    },
    { title: "a broken new job", failures: failed("new", [2, 2]), ranks: "1133" },
    { title: "a broken update", failures: failed("api", [2, 2], { JobVersion: 1 }), ranks: "1133" },
    { title: "a job whose image has gone", failures: failed("api", [1, 2, 1, 2]), ranks: "1133" },
    { title: "failed controllers", failures: failed("hypercore-ibrl-controller", [2, 2]), ranks: "1133" },
  ])("gives the ranks $ranks after $title", async ({ failures, ranks }) => {
    const { cluster, ranksAfterSeconds } = await rankedCluster();
    cluster.allocations = [...["api", "shop", "hypercore-ibrl-controller"].map((job) => healthy(job, 4)), ...failures];
    expect(await ranksAfterSeconds(45)).toBe(ranks);
  });

  test("ends a new client's loan for good", async () => {
    const { cluster, ranksAfterSeconds } = await rankedCluster();
    cluster.join({});
    expect(await ranksAfterSeconds(20)).toBe("11331");
    cluster.allocations = [healthy("api", 1), ...failed("api", [5, 5])];
    expect(await ranksAfterSeconds(45)).toBe("11335");
    cluster.allocations = [];
    cluster.lead(POLICY);
    expect([await ranksAfterSeconds(90), cluster.loans()]).toEqual(["11335", []]);
  });

  test("names the client and the job, and lifts the mark after an hour", async () => {
    const { cluster, keeper, ranksAfterSeconds } = await rankedCluster();
    cluster.allocations = [healthy("api", 3), ...failed("api", [2, 2])];
    await ranksAfterSeconds(45);
    expect(keeper.status()).toMatchObject([
      {
        failingClients: [{ id: "node-2", jobId: "api" }],
        warnings: [expect.stringContaining("job api failed to start on node-2")],
      },
    ]);
    cluster.allocations = [];
    expect(await ranksAfterSeconds(3_500)).toBe("1522");
    expect(await ranksAfterSeconds(150)).toBe("1133");
  }, 60_000);

  test("lifts the mark if the job fails on the next client too", async () => {
    const { cluster, ranksAfterSeconds } = await rankedCluster();
    cluster.allocations = [healthy("api", 1), ...failed("api", [2, 2])];
    expect(await ranksAfterSeconds(45)).toBe("1522");
    cluster.allocations.push(...failed("api", [3]));
    expect(await ranksAfterSeconds(45)).toBe("1133");
  });

  test("spares the last good client", async () => {
    const { cluster, ranksAfterSeconds } = await rankedCluster();
    for (const index of [0, 2, 3]) cluster.change(index, { isDrained: true });
    cluster.allocations = [healthy("api", 3), ...failed("api", [2, 2])];
    expect((await ranksAfterSeconds(45))[1]).toBe("1");
  });
});
