import { encodeJobMeta } from "../../../../../src/agents/nomad/job-meta.js";
import { JobOverview, type JobOverviewDeps } from "../../../../../src/features/pinned-workloads/move/job-overview.js";
import { consulRead } from "../../../../harness/consul-reads.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";
import { workloadSource } from "../../../../harness/workload-parts.js";

/** The cluster has 500 nodes, and changes so often that no query blocks. */
function fixture() {
  const time = new VirtualTime(0);
  const nodes = new Set(Array.from({ length: 500 }, (_, i) => `node-${i}`));
  const world = { nodes, failed: [] as string[], pinnedTo: "node-1", isStopped: false };
  const reads = { allocations: 0, nodes: 0 };
  const job = () => {
    const placed = { node: world.pinnedTo, atMs: 0, moves: 0, tried: [], stopAfterMs: 0, killMs: 0 };
    const meta = new Map(Object.entries(encodeJobMeta({ source: workloadSource(), orderHash: "x", placed })));
    return { id: "ibrl-web", modifyIndex: time.monoMs(), stopped: world.isStopped, meta };
  };
  const overview = new JobOverview({
    nomad: {
      jobs: async () => ({ value: [job()], index: "1" }),
      job: async () => job(),
      allocationsOf: async () => (reads.allocations++, { value: [], index: "1" }),
    },
    consul: {
      nodes: async () => (reads.nodes++, consulRead([...nodes].map((node) => ({ node })))),
      failedNodes: async () => consulRead(world.failed),
    },
    clock: time,
    settings: { nomadDownAfterMs: 20_000 },
    onChange: () => {},
  } as unknown as JobOverviewDeps);
  const run = async (seconds: number) => {
    for (let second = 0; second < seconds; second += 1) {
      await time.pass(1_000);
      await overview.read(new AbortController().signal);
    }
  };
  return { world, reads, overview, run };
}

describe("JobOverview", () => {
  test("watches the allocations and the nodes only while a workload exists", async () => {
    const { world, reads, run } = fixture();
    world.isStopped = true;
    await run(60);
    expect(reads).toEqual({ allocations: 0, nodes: 0 });
    world.isStopped = false;
    await run(1);
    world.isStopped = true;
    await run(60);
    expect(reads).toEqual({ allocations: 2, nodes: 1 });
  });

  test("reads a list of 500 nodes four times a minute", async () => {
    const { reads, run } = fixture();
    await run(60);
    expect(reads.nodes).toBe(4);
  });

  test("does not take a node that has just joined for one that has left", async () => {
    const { world, overview, run } = fixture();
    await run(1);
    world.nodes.add("new");
    world.pinnedTo = "new";
    await run(1);
    expect(overview.livenessOf("new")).toBe("alive");
  });

  test("sees a failure at once, and does not take the node's removal for its recovery", async () => {
    const { world, overview, run } = fixture();
    await run(1);
    world.failed = ["node-1"];
    await run(1);
    expect(overview.livenessOf("node-1")).toBe("failed");
    world.failed = [];
    world.nodes.delete("node-1");
    await run(1);
    expect(overview.livenessOf("node-1")).toBe("failed");
  });
});
