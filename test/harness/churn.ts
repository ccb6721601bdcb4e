/**
 * A hard life for some nodes of a local cluster, from a seed: they die, are cut off, stand still, restart and fill up,
 * each on its own, so that any number of them is away at once. The same seed gives the same troubles in the same order;
 * when each of them is over depends on how fast the machine is.
 */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { killNode } from "../../src/dev/disturb-node.js";
import type { LocalNode } from "../../src/dev/local-cluster.js";
import { seededRandom } from "./seeded-random.js";
import { eventually, TEST_FOLDER_PREFIX } from "./cluster.js";
import type { Namespace } from "./netns.js";

const KINDS = ["dies", "is cut off", "stands still", "restarts its sidecar", "restarts Nomad", "is full"] as const;

export interface Trouble {
  kind: (typeof KINDS)[number];
  /** Before it begins. */
  restMs: number;
  forMs: number;
}

const REST_MS = { from: 1_000, to: 10_000 };
const TROUBLE_MS = { from: 3_000, to: 40_000 };
/**
 * If Nomad's agent stands still for longer, nothing stops exclusive copies (docs/explain/failover.md).
 */
const STILL_MS = 8_000;

/** The troubles of one node, one after the other, for this long. */
export function troublesOf(seed: number, node: number, lengthMs: number): Trouble[] {
  const random = seededRandom(seed * 31 + node);
  const between = ({ from, to }: { from: number; to: number }) => Math.round(from * (to / from) ** random());
  const troubles: Trouble[] = [];
  for (let atMs = 0; ;) {
    const kind = KINDS[Math.floor(random() * KINDS.length)] ?? "dies";
    const [restMs, forMs] = [
      between(REST_MS),
      Math.min(between(TROUBLE_MS), kind === "stands still" ? STILL_MS : Infinity),
    ];
    atMs += restMs + forMs;
    if (atMs > lengthMs) return troubles;
    troubles.push({ kind, restMs, forMs });
  }
}

export interface ChurnedNode {
  node: LocalNode;
  namespace: Namespace;
  /** Nomad's servers are there. */
  servers: LocalNode;
  /** Of the cluster. */
  folder: string;
}

/** The node has its troubles, and is well again at the end. `tell` is called at the beginning and the end of each. */
export async function suffer(
  churned: ChurnedNode,
  troubles: readonly Trouble[],
  tell: (text: string) => void,
): Promise<void> {
  for (const { kind, restMs, forMs } of troubles) {
    await sleep(restMs);
    tell(`${churned.node.name} ${kind}`);
    const end = await begin(churned, kind);
    await sleep(forMs);
    await end();
    tell(`${churned.node.name} is well`);
  }
}

export function die({ node, folder }: Pick<ChurnedNode, "node" | "folder">): void {
  killNode(join(folder, node.name), TEST_FOLDER_PREFIX);
}

/** Resolves with what ends it. */
async function begin(churned: ChurnedNode, kind: Trouble["kind"]): Promise<() => Promise<void>> {
  const {
    node: { consul, nomad, sidecar },
    namespace,
  } = churned;
  switch (kind) {
    case "dies":
      die(churned);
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
      nomad?.kill(); // its tasks go on, and the next one takes them over
      return async () => nomad?.restart();
    case "is full":
      return fill(churned);
  }
}

/** Somebody else's job takes what is free of the node's CPU. */
async function fill({ node: { name }, servers }: ChurnedNode): Promise<() => Promise<void>> {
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
  const Job = {
    ID,
    Name: ID,
    Type: "service",
    Datacenters: ["*"],
    Constraints: [{ LTarget: "${node.unique.id}", RTarget: nodeId, Operand: "=" }],
    TaskGroups: [
      {
        Name: "all",
        Count: 1,
        Tasks: [
          {
            Name: "main",
            Driver: "raw_exec",
            Config: { command: "/bin/sleep", args: ["3600"] },
            Resources: { CPU, MemoryMB: 10 },
          },
        ],
      },
    ],
  };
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
