/** Tests --nomad-policies and `policy render` on real agents. test/long/ranks.test.ts has the outages and takeovers. */
import { join } from "node:path";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import { rankBlocks } from "../../src/features/steering/ranks/blocks.js";
import { runCli } from "../harness/built-cli.js";
import { eventually, runsSecured, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { preferringNewerNomad } from "../harness/job-lab.js";
import { groupBlock, runJobFile, runningOn, submitJobFile, waitForRanks } from "../harness/ranked-jobs.js";

const TIMEOUT_MS = 300_000;
let cluster: LocalCluster;
const hypercore = (...args: string[]) => runCli(args, cluster.environment());

beforeAll(async () => {
  cluster = await startTestCluster({
    env: await preferringNewerNomad(),
    nomad: true,
    sidecarArgs: (index) => ["--nomad-policies=cost-optimized,near-db", `--beacon-price=${index === 0 ? 0.09 : 0.01}`],
  });
}, TIMEOUT_MS);
afterAll(() => stopTestCluster(cluster), TIMEOUT_MS);

describe("policy render", () => {
  test(
    "prints blocks that put a job's copies on both cheap nodes",
    async () => {
      await waitForRanks(cluster, "cost-optimized", "311");
      const { code, stdout, stderr } = await hypercore("policy", "render", "cost-optimized", "--count=3", "--hard");
      expect([code, stderr]).toEqual([0, expect.not.stringContaining("being written")]);
      runJobFile(cluster, "api", 3, stdout);
      expect(new Set(await runningOn(cluster, "api", 3))).toEqual(new Set(["node-2", "node-3"]));
    },
    TIMEOUT_MS,
  );

  test(
    "warns of a policy whose ranks are not written, and prints no constraint unasked",
    async () => {
      const { code, stdout, stderr } = await hypercore("policy", "render", "balanced");
      expect([code, stdout.match(/^\w+/gm)]).toEqual([0, ["affinity", "affinity", "spread"]]);
      expect(stderr).toContain("The ranks of balanced are not being written.");
    },
    TIMEOUT_MS,
  );

  test(
    "prints the plain blocks for --spread if the policy has no target, and says why",
    async () => {
      const { stdout, stderr } = await hypercore("policy", "render", "cost-optimized", "--spread");
      expect(stdout).toContain(rankBlocks("cost-optimized"));
      expect(stderr).toContain("--spread was ignored, because the policy has no target");
    },
    TIMEOUT_MS,
  );

  test(
    "has a spread that blocks nothing while no client has a side",
    async () => {
      runJobFile(cluster, "spread", 2, rankBlocks("cost-optimized", { spread: true }));
      await runningOn(cluster, "spread", 2);
    },
    TIMEOUT_MS,
  );

  test(
    "refuses an unknown policy",
    async () => {
      const stderr = expect.stringContaining("neither stored nor shipped");
      expect(await hypercore("policy", "render", "cheap")).toEqual({ code: 2, stdout: "", stderr });
    },
    TIMEOUT_MS,
  );
});

test.each([
  ["policy render near-db"],
  ["policy rank near-db"],
  ["cluster spawn --dry-run --policy near-db --image-ref raw_exec:///bin/true"],
])(
  "%s reports that Consul does not know the policy's service",
  async (command) => {
    // The shipped ACL policies do not let a sidecar read the service.
    const expected = runsSecured ? '"db"' : 'targets the service "db", but it has no healthy instance in Consul';
    await eventually(async () => expect((await hypercore(...command.split(" "))).stderr).toContain(expected));
  },
  TIMEOUT_MS,
);

test(
  "cluster explain names the group that keeps a deployment from ending, until its count is 0",
  async () => {
    const nowhere = 'constraint {\nattribute = "${node.unique.name}"\nvalue = "retired"\n}';
    const submit = (count: number) => {
      const groups = [groupBlock("web", 3), groupBlock("archive", count, nowhere)];
      const blocks = [rankBlocks("cost-optimized"), 'meta { ibrl_follow_ranks = "true" }', ...groups];
      submitJobFile(cluster, `job "gallery" {\n${blocks.join("\n")}\n}`);
    };
    const explained = async () => (await hypercore("cluster", "explain", "gallery")).stdout.replaceAll(/\s+/g, " ");
    submit(1);
    await runningOn(cluster, "gallery", 3);
    const blocked = await explained();
    expect(blocked).toContain("cannot end, because Nomad finds no node for the group archive.");
    expect(blocked).not.toContain("ibrl_min_healthy");
    submit(0);
    await eventually(async () => expect(await explained()).toMatch(/^(?!.*cannot end).*group web: 3 of 3/));
  },
  TIMEOUT_MS,
);

test(
  "policy remove: refuses a policy of a job that is scaled to zero, and removes an unused one and an override",
  async () => {
    const file = join(projectRoot(), "nomad/policies/cost-optimized.json");
    runJobFile(cluster, "idle", 0, rankBlocks("cheap", {}));
    const [used, unused, override] = await Promise.all(
      ["cheap", "cost", "cost-optimized"].map(async (name) => {
        await hypercore("policy", "put", file, "--name", name);
        return hypercore("policy", "remove", name, "--json");
      }),
    );
    expect(used).toMatchObject({ code: 1, stdout: expect.stringContaining("is used by idle (namespace default)") });
    expect([unused, override]).toMatchObject([{ code: 0 }, { code: 0 }]);
  },
  TIMEOUT_MS,
);
