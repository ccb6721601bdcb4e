/**
 * Injects random disruptions into nodes of a local cluster: crashes, partitions, pauses, restarts and exhausted CPU.
 * Each node is disrupted independently, so any number of them can be down at once. The same seed gives the same
 * disruptions in the same order, but their exact timing depends on the machine's speed.
 */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import type { LocalNode } from "../../src/dev/local-cluster.js";
import { seededRandom } from "./seeded-random.js";
import { eventually, TEST_FOLDER_PREFIX } from "./cluster.js";
import type { Namespace } from "./netns.js";
import { nomadJob } from "./nomad-job.js";

const KINDS = ["dies", "is cut off", "stands still", "restarts its sidecar", "restarts Nomad", "is full"] as const;

export interface Disruption {
  kind: (typeof KINDS)[number];
  /** The node runs undisturbed for this long before the disruption begins. */
  restMs: number;
  forMs: number;
}

const REST_MS = { from: 1_000, to: 10_000 };
const DISRUPTION_MS = { from: 3_000, to: 40_000 };
/**
 * Pauses are limited because nothing stops an exclusive allocation if Nomad's agent is paused for longer
 * (docs/explain/failover.md).
 */
const MAX_PAUSE_MS = 8_000;

/** Returns a sequence of disruptions for one node that lasts at most `lengthMs`. */
export function disruptionsOf(seed: number, node: number, lengthMs: number): Disruption[] {
  const random = seededRandom(seed * 31 + node);
  const between = ({ from, to }: { from: number; to: number }) => Math.round(from * (to / from) ** random());
  const troubles: Disruption[] = [];
  for (let atMs = 0; ;) {
    const kind = KINDS[Math.floor(random() * KINDS.length)] ?? "dies";
    const [restMs, forMs] = [
      between(REST_MS),
      Math.min(between(DISRUPTION_MS), kind === "stands still" ? MAX_PAUSE_MS : Infinity),
    ];
    atMs += restMs + forMs;
    if (atMs > lengthMs) return troubles;
    troubles.push({ kind, restMs, forMs });
  }
}

export interface ChurnedNode {
  node: LocalNode;
  namespace: Namespace;
  /** This node runs the Nomad server. */
  servers: LocalNode;
  /** The cluster's run directory. */
  folder: string;
}

/** Applies the disruptions in order and leaves the node healthy. `log` is called when each one begins and ends. */
export async function applyDisruptions(
  churned: ChurnedNode,
  disruptions: readonly Disruption[],
  log: (text: string) => void,
): Promise<void> {
  for (const { kind, restMs, forMs } of disruptions) {
    await sleep(restMs);
    log(`${churned.node.name} ${kind}`);
    const end = await startDisruption(churned, kind);
    await sleep(forMs);
    await end();
    log(`${churned.node.name} is well`);
  }
}

export function killChurnedNode({ node, folder }: Pick<ChurnedNode, "node" | "folder">): void {
  killNode(join(folder, node.name), TEST_FOLDER_PREFIX);
}

/** Starts a disruption, and resolves with a function that ends it. */
async function startDisruption(churned: ChurnedNode, kind: Disruption["kind"]): Promise<() => Promise<void>> {
  const {
    node: { consul, nomad, sidecar },
    namespace,
  } = churned;
  switch (kind) {
    case "dies":
      killChurnedNode(churned);
      return async () => {
        await consul.restart();
        await Promise.all([nomad?.restart(), sidecar?.restart()]);
      };
    case "is cut off":
      await namespace.cut();
      return () => namespace.heal();
    case "stands still":
      for (const agent of [consul, nomad]) agent?.pause();
      return async () => {
        for (const agent of [consul, nomad]) agent?.resume();
      };
    case "restarts its sidecar":
      await sidecar?.stop();
      return async () => sidecar?.restart();
    case "restarts Nomad":
      nomad?.kill(); // Its tasks keep running, and the restarted agent reattaches to them.
      return async () => nomad?.restart();
    case "is full":
      return exhaustCpu(churned);
  }
}

/** Starts an unrelated Nomad job that uses up the node's free CPU. Resolves with a function that removes the job. */
async function exhaustCpu({ node: { name }, servers }: ChurnedNode): Promise<() => Promise<void>> {
  const { nomad } = servers;
  if (nomad === null) throw new Error("the cluster has no Nomad");
  const ID = `fills-${name}`;
  const [{ ID: nodeId = "" } = {}] = (await nomad.getJson<{ ID: string; Name: string }[]>("/v1/nodes")).filter(
    ({ Name }) => Name === name,
  );
  const [{ NodeResources }, allocations] = await Promise.all([
    nomad.getJson<{ NodeResources: { Cpu: { CpuShares: number } } }>(`/v1/node/${nodeId}`),
    nomad.getJson<
      { ClientStatus: string; AllocatedResources: { Tasks: Record<string, { Cpu: { CpuShares: number } }> } }[]
    >(`/v1/node/${nodeId}/allocations`),
  ]);
  const taken = allocations
    .filter(({ ClientStatus }) => ClientStatus === "running")
    .flatMap(({ AllocatedResources }) => Object.values(AllocatedResources.Tasks))
    .reduce((sum, { Cpu }) => sum + Cpu.CpuShares, 0);
  const CPU = NodeResources.Cpu.CpuShares - taken - 20;
  const Job = nomadJob(ID, ["/bin/sleep", "3600"], {
    job: { Constraints: [{ LTarget: "${node.unique.id}", RTarget: nodeId, Operand: "=" }] },
    task: { Resources: { CPU, MemoryMB: 10 } },
  });
  const send = async (path: string, method: string, body?: object) =>
    eventually(async () => {
      const { ok, status } = await nomad.request(path, {
        method,
        ...(body === undefined ? {} : { body: JSON.stringify(body) }),
      });
      if (!ok) throw new Error(`Nomad answers ${String(status)} to ${method} ${path}`);
    });
  await send("/v1/jobs", "POST", { Job });
  return () => send(`/v1/job/${ID}?purge=true`, "DELETE");
}
