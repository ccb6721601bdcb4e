/**
 * Measures how long a workload is down, for each cause: the best node refuses it, it fails there, or its node violates
 * the policy, dies or is partitioned. Three nodes run on this machine with the default timings of Consul and Nomad. For
 * the partition, each node has a network namespace. A workload counts as running when Nomad's servers say so. Each
 * round starts new clusters, because a node dies in it.
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { NamespacePlacement } from "../src/dev/cluster-nodes.js";
import { killNode } from "../src/dev/faults/disturb-node.js";
import { type LocalCluster, startLocalCluster } from "../src/dev/local-cluster.js";
import { createProgress } from "../src/dev/progress.js";
import { waitFor } from "../src/dev/agents/readiness.js";
import { RunFolder } from "../src/dev/run-folder.js";
import {
  type SpawnResponse,
  type SpawnRequest,
  WorkloadClient,
} from "../src/features/pinned-workloads/api/workload-client.js";
import { NamespaceNetwork, whyNoNamespaces } from "../test/harness/netns.js";
import { median, type Report, runBench } from "./report.js";

const PORT_SHIFT = 17;
const FOLDER_PREFIX = "hypercore-bench";
const ANCESTOR_FAILOVER_S = 90;
const GRACE_S = 2;
const TIMEOUT_MS = 120_000;
/** A workload asks for this share of a Nomad client's memory, so that one fits and two do not. */
const MEMORY_SHARE = 0.6;
const PRICES = ["0.003", "0.002"];

const CAUSES = {
  none: "no failure: spawn to running",
  refused: "refusal: the best node has no memory left",
  failed: "it fails where it runs",
  policy: `policy: price over its limit, of which grace ${String(GRACE_S)} s`,
  "killed-overlap": "crash, overlap allowed",
  "killed-exclusive": "crash, exclusive",
  "cut-overlap": "partition, overlap allowed",
  "cut-exclusive": "partition, exclusive",
} as const;
type TimesByCause = Record<keyof typeof CAUSES, number[]>;

/**
 * Causes failures in a running cluster and times the failovers. The cheapest node is node-3, and node-2 is next. The
 * servers run on node-1, which places nothing.
 */
class FailoverTrial {
  readonly #client: WorkloadClient;

  constructor(
    readonly cluster: LocalCluster,
    address: string,
    private readonly times: TimesByCause,
    private readonly signal: AbortSignal,
  ) {
    this.#client = new WorkloadClient(address, {
      apiToken: readFileSync(this.#sidecar(1).apiTokenFile, "utf8").trim(),
    });
  }

  close(): void {
    this.#client.close();
  }

  async ready(): Promise<void> {
    await waitFor(
      "three candidates, node-3 the best",
      async () => {
        const { node, decision } = await this.#spawn({ dry_run: true });
        return node === "node-3" &&
          (JSON.parse(Buffer.from(decision ?? []).toString()) as { order: unknown[] }).order.length === 3
          ? true
          : undefined;
      },
      { timeoutMs: TIMEOUT_MS, everyMs: 500, signal: this.signal },
    );
  }

  /** Spawns two workloads. The first takes node-3's memory, so that node-3 refuses the second. */
  async timeRefusal(): Promise<void> {
    const clients =
      (await this.cluster.nodes[0]?.nomad?.getJson<{ NodeResources: { Memory: { MemoryMB: number } } }[]>(
        "/v1/nodes?resources=true",
      )) ?? [];
    const memory = Math.floor(
      MEMORY_SHARE * Math.min(...clients.map(({ NodeResources }) => NodeResources.Memory.MemoryMB)),
    );
    for (const [cause, wanted] of [
      ["none", "node-3"],
      ["refused", "node-2"],
    ] as const) {
      const startedAt = performance.now();
      const { node, status } = await this.#spawn({ memory });
      if (node !== wanted || status !== "running")
        throw new Error(`${cause}: ${String(status)} on ${String(node)}, not on ${wanted}`);
      this.times[cause].push(performance.now() - startedAt);
    }
  }

  async timeTaskFailure(): Promise<void> {
    const flag = join(this.cluster.folder, "fail");
    const spawned = await this.#spawnOnNode3({
      image_ref: shell(`while [ "$(cat ${flag})" != "$NOMAD_ALLOC_ID" ]; do sleep 0.05; done; exit 3`),
    });
    writeFileSync(flag, spawned.allocation_id ?? "");
    await this.#timeFailover({ failed: spawned });
  }

  async timePolicyViolation(priceScript: string): Promise<void> {
    const policy = policyOf({ rules: { max_price_per_gb: 0.0025 }, grace_s: GRACE_S });
    const spawned = await this.#spawnOnNode3({ policy });
    const sidecar = this.#sidecar(2);
    await sidecar.stop();
    writePrice(priceScript, "0.5");
    await sidecar.start();
    await sidecar.waitReady();
    await this.#timeFailover({ policy: spawned });
  }

  async timeNodeLoss(cause: "killed" | "cut", lose: () => Promise<void> | void): Promise<void> {
    const overlap = await this.#spawnOnNode3({ allow_overlap: true });
    const exclusive = await this.#spawnOnNode3({});
    await lose();
    await this.#timeFailover({ [`${cause}-overlap`]: overlap, [`${cause}-exclusive`]: exclusive });
  }

  /** Records the time from now until each workload runs in a new allocation. */
  async #timeFailover(spawned: Partial<Record<keyof TimesByCause, SpawnResponse>>): Promise<void> {
    const startedAt = performance.now();
    await Promise.all(
      Object.entries(spawned).map(async ([cause, { id, allocation_id: old }]) => {
        await waitFor(
          `${cause}: ${id ?? ""} running elsewhere`,
          async () => {
            const all = await this.cluster.nodes[0]?.nomad?.getJson<{ ID: string; ClientStatus: string }[]>(
              `/v1/job/${id ?? ""}/allocations`,
            );
            return all?.some(({ ID, ClientStatus }) => ID !== old && ClientStatus === "running") === true
              ? true
              : undefined;
          },
          { timeoutMs: TIMEOUT_MS, everyMs: 50, signal: this.signal },
        );
        this.times[cause as keyof TimesByCause].push(performance.now() - startedAt);
      }),
    );
  }

  async #spawnOnNode3(request: SpawnRequest): Promise<SpawnResponse> {
    const spawned = await this.#spawn(request);
    if (spawned.node !== "node-3" || spawned.status !== "running")
      throw new Error(`${String(spawned.status)} on ${String(spawned.node)}, not running on node-3`);
    return spawned;
  }

  #spawn(request: SpawnRequest): Promise<SpawnResponse> {
    return this.#client.spawn(
      { image_ref: shell("sleep 600"), cores: 1, memory: 32, policy: policyOf({}), ...request },
      TIMEOUT_MS,
    );
  }

  #sidecar(index: number) {
    const sidecar = this.cluster.nodes[index]?.sidecar;
    if (sidecar === undefined || sidecar === null) throw new Error(`node-${String(index + 1)} has no sidecar`);
    return sidecar;
  }
}

function shell(source: string): string {
  return `raw_exec:///bin/sh?arg=-c&arg=${encodeURIComponent(source)}`;
}

function policyOf(more: object): Buffer {
  return Buffer.from(
    JSON.stringify({ version: 2, name: "cheapest", mode: "enforce", scoring: { price_weight: 1 }, ...more }),
  );
}

function writePrice(path: string, dollars: string): void {
  writeFileSync(path, `#!/bin/sh\necho ${dollars}\n`, { mode: 0o755 });
}

async function round(times: TimesByCause, signal: AbortSignal): Promise<void> {
  const folder = mkdtempSync(join(tmpdir(), "ibrl-bench-failover-"));
  const priceScript = join(folder, "price");
  writePrice(priceScript, "0.001");
  const sidecarArgs = (index: number): string[] => [
    index === 2 ? `--beacon-price-script=${priceScript}` : `--beacon-price=${PRICES[index] ?? ""}`,
    "--stop-on-client-after=25s",
    ...(index === 0 ? ["--no-enable-placement"] : []),
  ];
  const common = {
    nodes: 3,
    nomad: true,
    firstShift: PORT_SHIFT,
    folderPrefix: FOLDER_PREFIX,
    env: process.env,
    progress: createProgress(),
    signal,
  };
  try {
    const cluster = await startLocalCluster({ ...common, sidecarArgs });
    const trial = new FailoverTrial(cluster, cluster.nodes[1]?.sidecar?.grpcAddr ?? "", times, signal);
    try {
      await trial.ready();
      await trial.timeRefusal();
      await trial.timeTaskFailure();
      await trial.timePolicyViolation(priceScript);
      writePrice(priceScript, "0.001");
      await cluster.nodes[2]?.sidecar?.restart();
      await trial.ready();
      await trial.timeNodeLoss("killed", () => void killNode(join(cluster.folder, "node-3"), FOLDER_PREFIX));
    } finally {
      trial.close();
      await cluster.stop();
    }
    await timePartition(times, common, sidecarArgs, signal);
  } finally {
    rmSync(folder, { recursive: true });
  }
}

async function timePartition(
  times: TimesByCause,
  common: Omit<Parameters<typeof startLocalCluster>[0], "placement">,
  sidecarArgs: (index: number) => string[],
  signal: AbortSignal,
): Promise<void> {
  const run = RunFolder.create(FOLDER_PREFIX);
  const network = await NamespaceNetwork.create(3, run);
  const at = (index: number) => {
    const namespace = network.nodes[index];
    if (namespace === undefined) throw new RangeError(`no namespace ${String(index)}`);
    return namespace;
  };
  const placement = (index: number): NamespacePlacement => at(index).placement;
  try {
    const cluster = await startLocalCluster({
      ...common,
      placement,
      sidecarArgs: (index) => [...sidecarArgs(index), "--insecure-bind"],
    });
    try {
      const trial = new FailoverTrial(
        cluster,
        await at(1).forward(Number(cluster.nodes[1]?.sidecar?.grpcAddr.split(":")[1])),
        times,
        signal,
      );
      try {
        await trial.ready();
        await trial.timeNodeLoss("cut", () => at(2).cut());
      } finally {
        trial.close();
      }
    } finally {
      await cluster.stop();
    }
  } finally {
    await network.remove();
  }
}

await runBench({ rounds: 3 }, async ({ rounds }, signal): Promise<Report> => {
  const skipReason = await whyNoNamespaces();
  if (skipReason !== null) throw new Error(skipReason);
  const times = Object.fromEntries(Object.keys(CAUSES).map((cause) => [cause, []])) as unknown as TimesByCause;
  for (let i = 0; i < rounds; i++) await round(times, signal);
  return {
    title: "Failover by cause",
    method:
      `Method: ${String(rounds)} rounds, each with clusters of three nodes of its own, default timings of Consul, Nomad and the sidecar, --stop-on-client-after=25s.\n` +
      "From the cause (the spawn call; the exit; the sidecar with the new price being ready; the kill; the cut) to Nomad's servers calling a copy on\n" +
      `another node running. The ratio is to the ${String(ANCESTOR_FAILOVER_S)} s that one refusing candidate cost the ancestor (measured).`,
    columns: [
      { key: "cause", heading: "Cause" },
      { key: "medianS", heading: "Median s", digits: 1 },
      { key: "minS", heading: "Min", digits: 1 },
      { key: "maxS", heading: "Max", digits: 1 },
      { key: "ratio", heading: "Ratio", digits: 3 },
    ],
    rows: Object.entries(times).map(([cause, all]) => {
      const seconds = all.map((ms) => ms / 1_000);
      const medianS = median(seconds);
      return {
        cause: CAUSES[cause as keyof TimesByCause],
        medianS,
        minS: Math.min(...seconds),
        maxS: Math.max(...seconds),
        ratio: medianS / ANCESTOR_FAILOVER_S,
      };
    }),
  };
});
