import { rankingTable } from "../../../../../src/cli/placement/decisions/ranking.js";
import { candidate, decideOver, evaluator } from "../../../../harness/candidates.js";

const options = { columns: Infinity, color: false };
const scoring = { latency_weight: 1, ranges: { latency_ms: { best: 0, worst: 100 } } };
const rowsOf = (text: string) =>
  text
    .split("\n")
    .slice(3)
    .map((line) => line.trim().split(/ {2,}/).slice(0, 4));

describe("rankingTable", () => {
  test("shows the true scores, and ranks nodes with negligible differences by free capacity", async () => {
    const decision = await decideOver(
      [
        candidate(1, { latencyUs: 300, freeCpuPpm: 400_000, freeMemoryPpm: 900_000, workloadCount: 3 }),
        candidate(2, { latencyUs: 500, freeCpuPpm: 900_000, freeMemoryPpm: 900_000, workloadCount: 1 }),
        candidate(3, { latencyUs: 400, freeCpuPpm: 900_000, freeMemoryPpm: 900_000, workloadCount: 1 }),
        candidate(4, { latencyUs: 50_000, freeCpuPpm: 1_000_000, freeMemoryPpm: 1_000_000, workloadCount: 0 }),
      ],
      { spawn: evaluator({ scoring }) },
      { leftOut: [{ node: "node-5", reason: "loses packets" }] },
    );
    const text = rankingTable(decision, options);
    const [first, second, ...others] = rowsOf(text);
    expect([first, second]).toEqual(
      expect.arrayContaining([
        ["=1", "node-2", "eligible", "0.995"],
        ["=1", "node-3", "eligible", "0.996"],
      ]),
    );
    expect(others).toEqual([
      ["3", "node-1", "eligible", "0.997"],
      ["4", "node-4", "eligible", "0.500"],
      ["-", "node-5", "left out", "-"],
    ]);
    expect(text).toContain("free: 40% CPU, 90% memory; 3 workloads");
    expect(text).toContain("4 eligible, 0 violating, 0 excluded, 1 left out\n");
  });

  test.each([60, 80, 120])("says in full what each node lacks, in a terminal of %i columns", async (columns) => {
    const decision = await decideOver(
      [1_000, 20_000, 70_000].map((latencyUs, i) => candidate(i + 1, { latencyUs })),
      { spawn: evaluator({ scoring, rules: { max_latency_ms: 60 } }) },
    );
    const lines = rankingTable(decision, { columns, color: false }).split("\n").slice(2);
    expect(lines.filter(({ length }) => length > columns)).toEqual([]);
    expect(lines.join(" ").replace(/ +/g, " ")).toBe(
      "PLACE NODE STATUS SCORE WHAT IT LACKS 1 node-1 eligible 0.990 " +
        "2 node-2 eligible 0.800 latency 20 ms instead of 1 ms " +
        "- node-3 excluded - latency is 70 ms, at most 60 ms is allowed",
    );
  });
});
