/** Tests that a node keeps publishing, whatever job or metadata a real Nomad accepts from its users. */
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { pageOf } from "../harness/lab-outputs.js";
import { nomadJob } from "../harness/nomad-job.js";

const WITHIN = { timeoutMs: 60_000, everyMs: 1_000 };

let cluster: LocalCluster;
let node: LocalNode;

beforeAll(async () => {
  cluster = await startTestCluster({
    nodes: 1,
    nomad: true,
    sidecarArgs: () => ["--measure-interval=500ms", "--publish-interval-min=2s", "--proof-interval=1s"],
  });
  [node] = cluster.nodes as [LocalNode];
}, 600_000);
afterAll(() => stopTestCluster(cluster), 60_000);

async function postToNomad(path: string, body: object): Promise<void> {
  const response = await fetch(`${node.nomad?.httpUrl}${path}`, { method: "POST", body: JSON.stringify(body) });
  expect([response.status, await response.text()]).toEqual([200, expect.any(String)]);
}

function run(ID: string, group: object, Meta = {}): Promise<void> {
  const task = { Name: "sleep", Resources: { CPU: 20, MemoryMB: 20 } };
  const Job = nomadJob(ID, ["sleep", "600"], {
    job: { Type: "batch", Meta },
    group: { Name: "sleepers", ...group },
    task,
  });
  return postToNomad("/v1/jobs", { Job });
}

function expectListing(command: "list" | "metrics", expected: object): Promise<void> {
  return eventually(async () => {
    const { stdout } = await runCli(["cluster", command, "--json"], cluster.environment(0));
    expect(JSON.parse(stdout)).toMatchObject({ nodes: [expected] });
  }, WITHIN);
}

test("job names: control characters are replaced and long names are cut, in listings and run records", async () => {
  await run("a\u202eb", { Name: "two\nlines" });
  await run("long", { Name: "g".repeat(2_000) });
  await expectListing("list", {
    workloads: expect.arrayContaining([
      expect.objectContaining({ job: "a\ufffdb", taskGroup: "two\ufffdlines" }),
      expect.objectContaining({ job: "long", taskGroup: "g".repeat(1_024) }),
    ]),
  });
  await eventually(async () => {
    const { stdout } = await runCli(["proof", "list", "--json", "--state-dir", node.sidecar!.stateFolder]);
    for (const job of ["a\ufffdb", "long"]) expect(stdout).toContain(`"job": "${job}"`);
  }, WITHIN);
});

test("bandwidth reservations: a total beyond a record's range is capped, and leaves no free bandwidth", async () => {
  await run("greedy", { Count: 5 }, { ibrl_bandwidth_mbit: "1000000" });
  await expectListing("metrics", { bandwidth: { promisedMbit: 4_294_967.295, freeMbit: 0 } });
});

test("zone metadata: a trailing line break is replaced", async () => {
  await postToNomad("/v1/client/metadata", { Meta: { zone: "eu-west-1a\n" } });
  await eventually(
    async () => expect((await pageOf({ sidecar: node.sidecar! })).nodes).toMatchObject([{ zone: "eu-west-1a\ufffd" }]),
    WITHIN,
  );
});
