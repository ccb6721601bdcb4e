import { reasonsRankedLower } from "../../../../src/policy/explain/why.js";
import { candidate, decideOver, evaluator } from "../../../harness/candidates.js";

describe("reasonsRankedLower", () => {
  const MYSQL = { service: "mysql", tag: "rw", provider: "nomad" };
  test.each([
    { targets: [MYSQL], ms: 30, reason: "latency to rw.mysql 30 ms instead of 2 ms" },
    { targets: [MYSQL], ms: 90, reason: "latency to service rw.mysql is 90 ms, at most 50 ms is allowed" },
    {
      targets: [MYSQL, { node: "nas" }],
      ms: 30,
      reason: "latency to the farthest of rw.mysql and nas 30 ms instead of 2 ms",
    },
  ])("names targets as --near does: $reason", async ({ targets, ms, reason }) => {
    const links = targets.map((target) => ({ max_latency_ms: 50, ...target }));
    const at = (n: number, latencyUs: number) =>
      candidate(n, { links: targets.map(() => ({ state: "agreed", latencyUs, lossPpm: 0 })) });
    const spawn = evaluator({ rules: { links }, scoring: { link_weight: 1 } });
    const decision = await decideOver([at(1, 2_000), at(2, ms * 1_000)], { spawn });
    expect(reasonsRankedLower(decision, "node-2", "node-1")).toEqual([reason]);
  });

  const unpriced = (priceMicroUsdPerGb: number, latencyUs: number) => ({
    isDefaultPrice: true as const,
    priceMicroUsdPerGb,
    latencyUs,
  });
  test.each([
    [unpriced(0, 1_000), unpriced(10_000, 9_000), "latency 9 ms instead of 1 ms"],
    [unpriced(0, 1_000), unpriced(10_000, 1_000), "a lower score for price"],
    [
      { freeCpuPpm: 950_000, freeMemoryPpm: 902_000 },
      { freeCpuPpm: 950_000, freeMemoryPpm: 898_000 },
      "equally good, but slightly less of its memory is free",
    ],
  ])("never compares two equal texts: %j", async (first, second, reason) => {
    const spawn = evaluator({ scoring: { price_weight: 2, latency_weight: 1 } });
    const decision = await decideOver([candidate(1, first), candidate(2, second)], { spawn });
    expect(reasonsRankedLower(decision, "node-2", "node-1")).toEqual([reason]);
  });
});
