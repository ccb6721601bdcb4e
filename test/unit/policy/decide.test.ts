/** Tests that equal workloads spread evenly over equal nodes if each decision sees the earlier placements. */
import { decide } from "../../../src/policy/decide.js";
import type { NodeLoad } from "../../../src/policy/evaluate/candidates.js";
import { requireMatch } from "../../../src/policy/explain/no-match.js";
import { evaluator } from "../../harness/candidates.js";
import { fullView } from "../../harness/node-views.js";
import { NOW_MS } from "../../harness/records.js";

const NOISE_LEVELS = 3;
/** The values have the noise of measurements within one rack: they vary between nodes and between decisions. */
const VIEWS = Array.from({ length: 10 }, (_, i) =>
  Array.from({ length: NOISE_LEVELS }, (_, noise) =>
    fullView({
      name: `node-${String(i + 1)}`,
      key: i + 1,
      beacon: { latency: { us: 300 + noise * 100, source: "measured" }, jitterUs: 50 + noise * 150, queueDepth: noise },
    }),
  ),
);
const nodes = (count: number, at: number) =>
  VIEWS.slice(0, count).flatMap((views, i) => views[(i * 7 + at * 5) % NOISE_LEVELS] ?? []);

/** Places `count` workloads on `over` nodes, and returns the number on each node, largest first. */
async function spread(
  count: number,
  over: number,
  content: object,
  load: (jobs: readonly string[]) => NodeLoad,
): Promise<number[]> {
  const spawn = evaluator(content);
  const placed = new Map<string, readonly string[]>(nodes(over, 0).map(({ name }) => [name, []]));
  for (let i = 0; i < count; i++) {
    const job = `ibrl-${String(i)}`;
    const loads = new Map([...placed].map(([node, jobs]) => [node, load(jobs)]));
    const [first] = requireMatch(
      await decide({ nodes: nodes(over, i), loads, policies: { spawn }, nowMs: NOW_MS, request: { job } }),
    ).best(1);
    const node = first?.candidate.node ?? "";
    placed.set(node, [...(placed.get(node) ?? []), job]);
  }
  return [...placed.values()].map(({ length }) => length).sort((a, b) => b - a);
}

const counted = (jobs: readonly string[]): NodeLoad => ({ jobs });
const reserved = (jobs: readonly string[]): NodeLoad => ({
  jobs,
  freeCpuPpm: 1_000_000 - jobs.length * 30_000,
  freeMemoryPpm: 1_000_000 - jobs.length * 10_000,
});

describe("decide among equal nodes", () => {
  test.each([
    ["without a policy", { mode: "permissive" }],
    ["by low latency", { scoring: { latency_weight: 3, jitter_weight: 1, prefer: ["low_latency"] } }],
  ])("spreads 12 workloads evenly over 5 nodes %s", async (_, content) => {
    expect(await spread(12, 5, content, counted)).toEqual([3, 3, 2, 2, 2]);
    expect(await spread(12, 5, content, reserved)).toEqual([3, 3, 2, 2, 2]);
  });

  test("spreads 2,000 workloads evenly over 10 nodes", async () => {
    expect(await spread(2_000, 10, { mode: "permissive" }, counted)).toEqual(Array(10).fill(200));
  }, 60_000);

  test("counts workloads that were just placed for anti_affinity, although no signed record has them", async () => {
    expect(await spread(5, 5, { rules: { anti_affinity: { jobs: ["ibrl-*"] } } }, counted)).toEqual([1, 1, 1, 1, 1]);
    await expect(spread(6, 5, { rules: { anti_affinity: { jobs: ["ibrl-*"] } } }, counted)).rejects.toThrow(
      /all 5 nodes: anti_affinity: conflicts with 1 running workload[^]*Another allocation needs 6 nodes/,
    );
  });
});
