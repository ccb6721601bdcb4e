/**
 * Takes the ranks of --nomad-policies through a leader of the last release, outages and their removal, on real agents. The
 * tests continue from one another.
 */
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { writeNomadCommand } from "../../src/dev/agents/nomad-command.js";
import type { SidecarProcess } from "../../src/dev/agents/sidecar-process.js";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import { rankBlocks } from "../../src/features/steering/ranks/blocks.js";
import { rankKey } from "../../src/features/steering/ranks/rank.js";
import { plainEnvironment, runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster, testRunFolder } from "../harness/cluster.js";
import { printedCommands } from "../harness/how-to-pages.js";
import { allocationsOf, runJobFile, runningOn, shownRanks, waitForRanks } from "../harness/ranked-jobs.js";
import { builtRelease, LAST_RELEASE } from "../harness/released.js";

const TIMEOUT_MS = 600_000;
const WAIT = { timeoutMs: 120_000, everyMs: 1_000 };
const COST = "cost-optimized";
/** The name of this policy, which refuses every node, needs escaping in a key. */
const FREE_ONLY = "0.free";

const folder = testRunFolder();
const configOf = (index: number) => join(folder.path, `sidecar-${index}.json`);
let cluster: LocalCluster;
let released: string;
const sidecar = (index: number) => cluster.nodes[index]?.sidecar as SidecarProcess;
const hypercore = (...args: string[]) => runCli(args, cluster.environment());

function configure(index: number, policies: string[]): void {
  writeFileSync(configOf(index), JSON.stringify(policies.length === 0 ? {} : { "nomad-policies": policies }));
}

function waitForMetric(index: number, sample: string): Promise<boolean> {
  return eventually(
    async () => (await sidecar(index).getText("/metrics")).includes(`\nhypercore_ibrl_${sample}\n`),
    WAIT,
  );
}

/** Stops the other sidecar until this one leads. */
async function handOverTo(index: number): Promise<void> {
  await sidecar(1 - index).stop();
  await waitForMetric(index, "placement_leader 1");
  await sidecar(1 - index).restart();
}

beforeAll(async () => {
  released = await builtRelease(folder, LAST_RELEASE);
  for (const index of [0, 1]) configure(index, [COST, "low-price", FREE_ONLY]);
  cluster = await startTestCluster({
    nodes: 2,
    nomad: true,
    sidecarArgs: (index) => [
      "--capability=container",
      `--config=${configOf(index)}`,
      `--beacon-price=${index === 0 ? 0.045 : 0.001}`,
    ],
  });
}, TIMEOUT_MS);

afterAll(async () => {
  await stopTestCluster(cluster);
  await folder.remove();
}, TIMEOUT_MS);

describe("--nomad-policies", () => {
  test(
    "ranks by a shipped policy, a stored file and a stored WebAssembly module",
    async () => {
      const file = join(folder.path, "free.json");
      writeFileSync(
        file,
        JSON.stringify({ version: 2, name: FREE_ONLY, mode: "enforce", rules: { max_price_per_gb: 0 } }),
      );
      for (const path of [file, join(projectRoot(), "nomad/policies/wasm/low-price.wasm")])
        expect(await hypercore("policy", "put", path)).toMatchObject({ code: 0 });
      await waitForRanks(cluster, COST, "21");
      await waitForRanks(cluster, "low-price", "21");
      await waitForRanks(cluster, FREE_ONLY, "99");
      expect((await hypercore("policy", "render", FREE_ONLY)).stderr).toContain("No node has a good rank");
    },
    TIMEOUT_MS,
  );

  test(
    "a leader of the last release takes over and hands back, and neither ranks nor jobs change",
    async () => {
      sidecar(1).project = released;
      await sidecar(1).restart();
      await handOverTo(1);
      await waitForMetric(1, `ranks_current{policy="${COST}"} 1`);
      runJobFile(cluster, "api", 1, rankBlocks(COST));
      expect(await runningOn(cluster, "api", 1)).toEqual(["node-2"]);

      await handOverTo(0);
      await waitForMetric(0, `ranks_current{policy="${COST}"} 1`);
      await waitForMetric(0, "rank_writes_total 0");
      expect(await shownRanks(cluster, COST)).toBe("21");
      expect(await allocationsOf(cluster, "api")).toMatchObject([{ ClientStatus: "running" }]);
      expect(await runCli(["cluster", "metrics"], cluster.environment(), released)).toMatchObject({ code: 0 });
    },
    TIMEOUT_MS,
  );

  test(
    "removes the keys of a policy that is turned off",
    async () => {
      configure(0, [COST, FREE_ONLY]);
      await sidecar(0).restart();
      await handOverTo(0);
      await waitForRanks(cluster, "low-price", "--");
      expect(await shownRanks(cluster, COST)).toBe("21");
    },
    TIMEOUT_MS,
  );

  test(
    "stops ranking while Consul is down",
    async () => {
      for (const { consul } of cluster.nodes) consul.kill();
      await eventually(async () => !/ranks_current\{.*\} 1/.test(await sidecar(0).getText("/metrics")), WAIT);
      expect(await shownRanks(cluster, COST)).toBe("21");
    },
    TIMEOUT_MS,
  );

  test.each([
    ["stale", COST],
    ["refused", FREE_ONLY],
    ["absent", "low-price"],
  ])(
    "without sidecars and Consul, a job deploys and is rescheduled if all ranks are %s",
    async (job, policy) => {
      for (const index of [0, 1]) sidecar(index).kill();
      const failOnce = `mkdir ${join(folder.path, job)} && exit 1; exec sleep 3600`;
      runJobFile(cluster, job, 1, rankBlocks(policy), failOnce);
      await eventually(async () => {
        const statuses = (await allocationsOf(cluster, job)).map(({ ClientStatus }) => ClientStatus);
        expect(statuses.sort()).toEqual(["failed", "running"]);
      }, WAIT);
    },
    TIMEOUT_MS,
  );

  test(
    "the manual's command removes the keys after a crash, which frees a job with the hard constraint",
    async () => {
      runJobFile(cluster, "hard", 1, rankBlocks(FREE_ONLY, { hard: true }));
      const evaluations = async () => (await cluster.nodes[0]?.nomad?.getText("/v1/job/hard/evaluations")) ?? "";
      await eventually(async () => (await evaluations()).includes('"Status":"blocked"'), WAIT);

      const [unset = ""] = printedCommands("place-jobs.md", "-unset=unique.ibrl.rank.cost-optimized");
      const command = unset.replace(rankKey(COST), rankKey(FREE_ONLY));
      writeNomadCommand(folder.path, cluster.nomadBinary?.path ?? "", cluster.environment()["NOMAD_ADDR"] ?? "");
      execFileSync("sh", ["-c", `PATH=${folder.path}:$PATH; ${command}`], { env: plainEnvironment() });
      await waitForRanks(cluster, FREE_ONLY, "--");
      await runningOn(cluster, "hard", 1);
    },
    TIMEOUT_MS,
  );
});
