/** Runs three nodes with Nomad and different prices, on which the tests of one file spawn workloads. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import {
  type SpawnResponse,
  type SpawnRequest,
  WorkloadClient,
} from "../../src/features/pinned-workloads/api/workload-client.js";
import { runCli } from "./built-cli.js";
import { eventually, startTestCluster, stopTestCluster } from "./cluster.js";
import { notRoot } from "./needs.js";
import { storedClientId } from "./observe.js";
import { tempDir } from "./temp-dir.js";

const START_TIMEOUT_MS = 600_000; // The programs may have to be built first.
export const TEST_TIMEOUT_MS = 120_000;
/** node-1 is the cheapest. */
const PRICES = ["0.001", "0.002", "0.003"];
export const CHEAPEST = { version: 2, name: "cheapest", mode: "enforce", scoring: { price_weight: 1 } };
export const policy = Buffer.from(JSON.stringify(CHEAPEST));

/** node-3's Nomad agent reads this configuration at each start, so a test can change it. */
export const node3NomadConfig: Record<string, unknown> = {};

export let cluster: LocalCluster;
export let folder: string;
let clients: WorkloadClient[] = [];

/** Starts the cluster before the tests of the calling file, and stops it after them. */
export function useWorkloadCluster(): void {
  beforeAll(async () => {
    folder = tempDir("ibrl-workloads-");
    writeFileSync(join(folder, "cheapest.json"), policy);
    cluster = await startTestCluster({
      nomad: true,
      nomadConfig: (index) => (index === 2 ? node3NomadConfig : {}),
      // node-3 has placement disabled, so it serves only reads.
      sidecarArgs: (index) => [
        "--measure-interval=1s",
        "--publish-interval-min=2s",
        "--proof-interval=1s",
        `--beacon-price=${PRICES[index] ?? ""}`,
        ...(index === 2 ? ["--no-enable-placement"] : []),
      ],
    });
    clients = cluster.nodes.map(
      (node, index) => new WorkloadClient(environment(index)["IBRL_GRPC_ADDR"] ?? "", { apiToken: apiToken(node) }),
    );
    // Nomad fingerprints drivers one by one, and a beacon shows them at its next tick.
    await eventually(
      async () => {
        const { nodes } = JSON.parse((await cli("cluster", "metrics", "--json")).stdout) as {
          nodes: { capabilities: string[] | null }[];
        };
        expect(
          nodes.filter(
            ({ capabilities }) =>
              capabilities?.includes("raw_exec") && (notRoot !== null || capabilities.includes("exec")),
          ),
        ).toHaveLength(3);
        for (const one of cluster.nodes) expect(await storedClientId(one)).toBe(await nomadIdOf(one.name));
      },
      { timeoutMs: 60_000 },
    );
  }, START_TIMEOUT_MS);

  afterAll(async () => {
    for (const client of clients) client.close();
    await stopTestCluster(cluster);
  }, TEST_TIMEOUT_MS);
}

export const environment = (index = 0): Record<string, string> => cluster.environment(index);
export const cli = (...args: string[]) => runCli(args, environment());
export const node = (index: number): LocalNode => cluster.nodes[index] as LocalNode;
export const nomad = <T>(path: string): Promise<T> => node(0).nomad?.getJson<T>(path) as Promise<T>;
export const apiToken = (of: LocalNode): string => readFileSync(of.sidecar?.apiTokenFile ?? "", "utf8").trim();
export const client = (index: number): WorkloadClient => clients[index] as WorkloadClient;
export const allocations = (jobId: string) =>
  nomad<{ ID: string; ClientStatus: string; DesiredStatus: string }[]>(`/v1/job/${jobId}/allocations`);
const nomadNodes = () => nomad<{ ID: string; Name: string; Status: string }[]>("/v1/nodes");
export const nomadIdOf = async (name: string) => (await nomadNodes()).find(({ Name }) => Name === name)?.ID ?? "";
export const jobs = () => nomad<{ ID: string; Status: string; JobModifyIndex: number }[]>("/v1/jobs?prefix=ibrl-");
export const jobVersions = async () =>
  (await jobs()).map(({ ID, JobModifyIndex }) => `${ID} ${String(JobModifyIndex)}`).sort();

/** Returns an image reference that runs `node -e SOURCE` with this machine's Node.js. */
export const script = (source: string, driver = "raw_exec"): string =>
  `${driver}://${encodeURI(process.execPath)}?arg=-e&arg=${encodeURIComponent(source)}`;
export const shell = (source: string, driver = "raw_exec"): string =>
  `${driver}:///bin/sh?arg=-c&arg=${encodeURIComponent(source)}`;
export const SLEEP = shell("sleep 600");

export function spawn(request: SpawnRequest, at = 0, timeoutMs = 60_000): Promise<SpawnResponse> {
  return client(at).spawn({ image_ref: SLEEP, cores: 1, memory: 32, policy, ...request }, timeoutMs);
}
