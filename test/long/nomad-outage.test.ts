/** Stops Nomad's only server until the clients have stopped their workloads. node-1 runs it, and node-2 is the cheapest. */
import { setTimeout as delay } from "node:timers/promises";
import type { SpawnDocument } from "../../src/cli/placement/spawn/spawn-view.js";
import { pidsWithVariable } from "../../src/dev/agents/process-identity.js";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { allocationsOf, runningOn } from "../harness/ranked-jobs.js";

const TIMEOUT_MS = 420_000;
const WITHIN = { timeoutMs: 180_000, everyMs: 2_000 };
const INTERNET_PRICES = ["0.12", "0.004", "0.05"];
const SPAWN = ["cluster", "spawn", "--image-ref=raw_exec:///bin/sleep?arg=3000", "--cpu=0.05", "--mem=32"];
const jobs: string[] = [];
let cluster: LocalCluster;

const hypercore = async (...args: string[]) => (await runCli(args, cluster.environment(0))).stdout;
const spawn = (flag: string) => hypercore(...SPAWN, "--policy=cost-optimized", flag);
const areRunning = () => jobs.map((job) => pidsWithVariable("NOMAD_JOB_ID", job).length > 0);

beforeAll(async () => {
  cluster = await startTestCluster({
    nomad: true,
    sidecarArgs: (index) => [
      "--beacon-price=0.01",
      `--beacon-price-to=internet=${INTERNET_PRICES[index] ?? ""}`,
      ...(index === 0 ? [] : ["--no-enable-placement"]),
    ],
  });
  await eventually(async () => expect(await spawn("--dry-run")).toMatch(/1 +node-2.*2 +node-3.*3 +node-1/s), WITHIN);
  while (jobs.length < 2) jobs.push((JSON.parse(await spawn("--json")) as SpawnDocument).id);
  for (const job of jobs) expect(await runningOn(cluster, job, 1)).toEqual(["node-2"]);
}, TIMEOUT_MS);

afterAll(() => stopTestCluster(cluster), TIMEOUT_MS);

test.each([40, 5])(
  "an outage of Nomad's servers that outlasts the workloads by %i s: they return to the best node",
  async (seconds) => {
    const server = cluster.nodes[0]!.nomad!;
    await server.stop();
    await eventually(async () => expect(areRunning()).toEqual([false, false]), WITHIN);
    await delay(seconds * 1_000);
    await server.start();
    await server.waitReady();
    await eventually(async () => expect(areRunning()).toEqual([true, true]), WITHIN);
    // Nomad and the placement leader can both react, and the later one decides.
    await delay(15_000);
    for (const job of jobs) {
      const explanation = await hypercore("cluster", "explain", job);
      expect(explanation).not.toContain("failed there");
      expect(explanation).toContain("runs on node-2");
      expect(await runningOn(cluster, job, 1)).toEqual(["node-2"]);
      expect((await allocationsOf(cluster, job)).filter(({ NodeName }) => NodeName !== "node-2")).toEqual([]);
    }
  },
  TIMEOUT_MS,
);
