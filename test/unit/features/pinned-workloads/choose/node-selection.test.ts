/**
 * Several sidecars place jobs at the same moment, before Nomad shows any of them. Each selection must count the others.
 */
import type {
  NodeSelection,
  NodeSelectionDeps,
  SelectionRequest,
} from "../../../../../src/features/pinned-workloads/choose/node-selection.js";
import type { ReservationStore } from "../../../../../src/features/pinned-workloads/choose/reservations.js";
import { evaluator } from "../../../../harness/candidates.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { fullView } from "../../../../harness/node-views.js";
import { identity, NOW_MS, verifiedState } from "../../../../harness/records.js";
import {
  CAPACITY,
  reservationsIn,
  selectionIn,
  selectionOf as request,
  type DeepPartial,
} from "../../../../harness/selection.js";
import { manualClock } from "../../../../harness/manual-clock.js";
import { workloadSource } from "../../../../harness/workload-parts.js";

const NODES = Array.from({ length: 5 }, (_, i) => {
  const [name, key] = [`node-${String(i + 1)}`, i + 1];
  return fullView({
    name,
    key,
    beacon: { capabilities: ["docker"] },
    view: { state: verifiedState({ node: name, nomadNodeId: `client-${String(key)}`, workloads: [] }, identity(key)) },
  });
});
const deadline = { signal: new AbortController().signal, remainingMs: () => 60_000 };

let kv: KvStore;
const clock = manualClock(NOW_MS);
let down: string[];
beforeEach(() => {
  kv = new KvStore();
  clock.ms = 0;
  down = [];
});

const logger = {
  info: () => {},
  error: () => {},
  warn: ({ reason }: { reason?: string }) => void down.push(reason ?? ""),
};
const world = () => ({ nodes: NODES, kv, clock, logger });
const reservations = (): ReservationStore => reservationsIn(world());
const sidecar = (more: DeepPartial<NodeSelectionDeps> = {}): NodeSelection => selectionIn(world(), more);
const counts = (names: readonly (string | undefined)[]): number[] =>
  NODES.map(({ name }) => names.filter((one) => one === name).length);

describe("NodeSelection with concurrent sidecars", () => {
  test("spreads 50 jobs from three sidecars evenly over five equal nodes", async () => {
    const sidecars = [sidecar(), sidecar(), sidecar()];
    const selected = await Promise.all(
      Array.from({ length: 50 }, (_, i) => sidecars[i % 3]?.select(request(`ibrl-${String(i)}`), deadline)),
    );
    expect(counts(selected.map((one) => one?.node.name))).toEqual([10, 10, 10, 10, 10]);
  }, 30_000);

  test("upholds anti-affinity: five jobs get five nodes, and a sixth gets none until one is stopped", async () => {
    const policy = evaluator({ mode: "enforce", unknown: {}, rules: { anti_affinity: { jobs: ["ibrl-*"] } } });
    const sidecars = [sidecar(), sidecar(), sidecar()];
    const selected = await Promise.allSettled(
      Array.from({ length: 6 }, (_, i) => sidecars[i % 3]?.select(request(`ibrl-${String(i)}`, { policy }), deadline)),
    );
    expect(counts(selected.map((one) => (one.status === "fulfilled" ? one.value?.node.name : undefined)))).toEqual([
      1, 1, 1, 1, 1,
    ]);
    expect(selected.filter(({ status }) => status === "rejected")).toMatchObject([{ reason: { code: "no-match" } }]);
    const [stopped] = selected;
    await reservations().release("ibrl-0");
    expect((await sidecars[1]?.select(request("ibrl-7", { policy }), deadline))?.node.name).toBe(
      stopped?.status === "fulfilled" ? stopped.value?.node.name : "",
    );
  });

  test("treats a host port as taken on all nodes of a local cluster, which share one address", async () => {
    const nomad = {
      capacities: async () => new Map(NODES.map(({ state }) => [state?.record.nomadNodeId ?? "", CAPACITY])),
      reservedWork: async () => [{ jobId: "web", nodeId: "client-1", cpuMhz: 1, memoryMb: 1, loopbackPorts: [8_080] }],
    } as unknown as NodeSelectionDeps["nomad"];
    await expect(sidecar({ nomad }).select(request("ibrl-1", { hostPorts: [8_080] }), deadline)).rejects.toMatchObject({
      code: "no-match",
      message: expect.stringContaining("web has the same host port") as string,
    });
    expect(await sidecar({ nomad }).select(request("ibrl-1", { hostPorts: [8_081] }), deadline)).toBeDefined();
  });
});

describe("NodeSelection with bandwidth reservations", () => {
  const limits = { bandwidthLimitKbit: 500_000, bandwidthUsedKbit: 100_000 };
  const limited = NODES.slice(0, 2).map(({ name, state }, i) =>
    fullView({
      name,
      key: i + 1,
      beacon: { capabilities: ["docker"], ...(i === 0 ? limits : {}) },
      view: state === undefined ? {} : { state },
    }),
  );
  const nodes = async () => limited;
  const asks = (job: string, mbit: number, more: Partial<SelectionRequest> = {}) =>
    request(job, { promisedKbit: mbit * 1_000, ...more });

  test("reserves the last 200 Mbit/s only once if two sidecars want them at the same time", async () => {
    await sidecar({ nodes }).select(asks("ibrl-1", 200), deadline);
    const both = await Promise.allSettled(
      [2, 3].map((n) => sidecar({ nodes }).select(asks(`ibrl-${String(n)}`, 200), deadline)),
    );
    expect(both.map(({ status }) => status).sort()).toEqual(["fulfilled", "rejected"]);
    expect(both.find(({ status }) => status === "rejected")).toMatchObject({
      reason: {
        code: "no-match",
        message:
          "no node can run it: node-1: has 0 Mbit/s of bandwidth left, and the workload requests 200 Mbit/s; node-2: its free bandwidth is unknown, and the workload requests 200 Mbit/s",
      },
    });
  });

  test("counts other jobs' reservations, never refuses a job that needs no bandwidth, and waives the need in a failover", async () => {
    const nomad = {
      capacities: async () => new Map(NODES.map(({ state }) => [state?.record.nomadNodeId ?? "", CAPACITY])),
      reservedWork: async () => [
        { jobId: "others", nodeId: "client-1", cpuMhz: 1, memoryMb: 1, promisedKbit: 390_000, loopbackPorts: [] },
      ],
    } as unknown as NodeSelectionDeps["nomad"];
    const at = (asked: SelectionRequest) => sidecar({ nodes, nomad }).select(asked, deadline);
    expect(await at(asks("ibrl-1", 0))).toBeDefined();
    expect((await at(asks("ibrl-2", 10)))?.node.name).toBe("node-1");
    await expect(at(asks("ibrl-3", 10))).rejects.toMatchObject({ code: "no-match" });
    expect(
      await at(asks("ibrl-3", 10, { limits: "rank", move: { from: "node-3", cause: "node-failed", broken: [] } })),
    ).toBeDefined();
  });
});

describe("NodeSelection", () => {
  test("reserves nothing in a dry run, ignores the job's own reservation, and drops reservations after 15 s", async () => {
    await sidecar().select(request("ibrl-plan", { dryRun: true }), deadline);
    expect(kv.writes).toEqual([]);
    const first = await sidecar().select(request("ibrl-1"), deadline);
    expect((await sidecar().select(request("ibrl-1"), deadline))?.node.name).toBe(first?.node.name);
    clock.ms += 16_000;
    await sidecar().select(request("ibrl-2"), deadline);
    expect(JSON.parse(Buffer.from([...kv.entries.values()][0]?.value ?? []).toString())).toMatchObject([
      { job: "ibrl-2" },
    ]);
  });

  test("still selects a node if it may not write reservations, and logs that", async () => {
    kv.kvPut = () => Promise.reject(new Error("no key:write"));
    expect(await sidecar().select(request("ibrl-1"), deadline)).toBeDefined();
    expect(down).toEqual(["no key:write"]);
  });

  test("does not count a stopped IBRL workload that is still in its node's signed record", async () => {
    const workload = { id: "a", taskGroup: "a", namespace: "default", status: "running", createdAtMs: NOW_MS } as const;
    const source = workloadSource({ allowOverlap: true });
    const nodes = NODES.slice(0, 2).map((view, i) => {
      const workloads = ["web-1", "web-2"].map((job) => ({ ...workload, job, ...(i === 0 ? { source } : {}) }));
      return { ...view, state: { ...view.state, record: { ...view.state?.record, workloads } } } as typeof view;
    });
    const own = sidecar({ nodes: async () => nodes });
    const free = { cpuMhz: 0, memoryMb: 0 };
    for (const job of ["ibrl-1", "ibrl-2"])
      expect((await own.select(request(job, free), deadline))?.node.name).toBe("node-1");
  });

  test("keeps at most one policy worker open, and none afterwards, even if many requests wait", async () => {
    const open = new Set<object>();
    let maxOpen = 0;
    const module = () => {
      const policy = evaluator();
      const evaluate = policy.evaluate.bind(policy);
      return Object.assign(policy, {
        evaluate: (batch: Parameters<typeof evaluate>[0]) => {
          maxOpen = Math.max(maxOpen, open.add(policy).size);
          return evaluate(batch);
        },
        close: async () => void open.delete(policy),
      });
    };
    const one = sidecar();
    await Promise.all([1, 2, 3].map((n) => one.select(request(`ibrl-${String(n)}`, { policy: module() }), deadline)));
    expect([maxOpen, open.size]).toEqual([1, 0]);
  });
});
