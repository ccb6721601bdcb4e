import { Registry } from "prom-client";
import { leaderGauges } from "../../../../../src/features/placement/leader/leader-gauges.js";

describe("leaderGauges", () => {
  test("with --private-reads, exports the longest outage of a workload without any name", async () => {
    const registry = new Registry();
    const down = [20_000, 10_000, 30_000].map((sinceMs) => ({
      id: "secret",
      name: "secret",
      reason: "secret",
      sinceMs,
    }));
    leaderGauges(registry, { hasPrivateReads: true }).setDown(down, 100_000);
    expect((await registry.metrics()).match(/^hypercore.*/gm)).toEqual([
      'hypercore_ibrl_workload_down_seconds{id="",workload="(hidden)",reason="run `hypercore cluster list`"} 90',
    ]);
  });
});
