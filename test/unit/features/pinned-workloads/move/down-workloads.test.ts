import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { decodeState, encodeState } from "../../../../../src/beacon/records/codecs/state-codec.js";
import { DownWorkloads, watchDownWorkloads } from "../../../../../src/features/pinned-workloads/move/down-workloads.js";
import type { PlacedJob } from "../../../../../src/features/pinned-workloads/move/job-check.js";
import type { WorkloadStatus } from "../../../../../src/features/pinned-workloads/workload-status.js";
import { allMetrics } from "../../../../harness/all-metrics.js";
import { bareView, fullView } from "../../../../harness/node-views.js";
import { NOW_MS, state } from "../../../../harness/records.js";
import { manualClock } from "../../../../harness/manual-clock.js";

const failed = (id: string, more: Partial<WorkloadStatus> = {}) =>
  ({
    id,
    node: "node-1",
    status: "failed",
    reason: "no disk",
    sinceMs: NOW_MS,
    decisionId: "",
    ...more,
  }) as WorkloadStatus;

function tracker() {
  const metrics = allMetrics({ defaults: false });
  const clock = manualClock(NOW_MS);
  const down = new DownWorkloads({ clock, metrics });
  const reportAt = (seconds: number, ...statuses: WorkloadStatus[]) => {
    clock.ms = seconds * 1_000;
    down.update(statuses);
    return down.report;
  };
  return { reportAt, scrape: () => metrics.registry.metrics() };
}

describe("DownWorkloads", () => {
  test("reports a workload from 15 s after its first failure until it runs, but no finished batch program", async () => {
    const { reportAt, scrape } = tracker();
    const batch = failed("backup", { isFinishedBatch: true });
    for (const seconds of [0, 14]) expect(reportAt(seconds, failed("web"), batch)).toBeUndefined();
    expect(reportAt(20, failed("web", { sinceMs: NOW_MS + 19_000 }), batch)).toMatchObject({
      count: 1,
      oldest: [{ id: "web", sinceMs: NOW_MS }],
    });
    expect(await scrape()).toContain('workload_down_seconds{id="web",workload="web",reason="no disk"} 20');
    expect(reportAt(25, batch)).toBeUndefined();
    expect(await scrape()).not.toContain("workload_down_seconds{");
  });

  test("publishes no artifact's URL", () => {
    const { reportAt } = tracker();
    const web = failed("web", { reason: 'failed to download artifact "https://files.example/app?key=secret": 403' });
    reportAt(0, web);
    expect(reportAt(20, web)?.oldest[0]?.reason).toBe('failed to download artifact "(URL)": 403');
  });

  test("fits many workloads with long reasons into a node's record, the oldest first", () => {
    const { reportAt } = tracker();
    const all = Array.from({ length: 40 }, (_, i) =>
      failed(`w${i}`, { sinceMs: NOW_MS - i, reason: "a\n\u001b".repeat(900) }),
    );
    reportAt(0, ...all);
    const downWorkloads = reportAt(30, ...all)!;
    expect([downWorkloads.count, downWorkloads.oldest.length, downWorkloads.oldest[0]?.id]).toEqual([40, 10, "w39"]);
    expect(decodeState(encodeState(state({ downWorkloads }))).downWorkloads).toEqual(downWorkloads);
  });
});

describe("watchDownWorkloads", () => {
  const running = (id: string, node: string, allowOverlap = false) =>
    ({
      id,
      meta: { source: { name: id, allowOverlap }, placed: { node, stopAfterMs: 40_000 } },
      allocations: [{ clientStatus: "running" }],
    }) as unknown as PlacedJob;

  // node-1 still lists its workloads, and node-2 does not.
  test.each([
    ["unreachable", 35, []],
    ["unreachable", 45, ["api"]],
    ["no-leader", 45, ["web", "api"]],
  ] as const)("if Nomad fails with %s for %i s, takes %j as stopped", async (code, seconds, expected) => {
    const ending = new AbortController();
    let nowMs = 0;
    let stopped: string[] | undefined;
    await watchDownWorkloads({
      down: { update: (all) => void (stopped = all.map(({ id }) => id)) },
      workloads: { status: () => Promise.reject(new Error("failed", { cause: new NomadError(code, "jobs", code) })) },
      lock: { isHeldByOtherPlacer: false },
      leader: {
        seesAllRunning: false,
        lastSeenJobs: [running("web", "node-1"), running("api", "node-2"), running("cache", "node-2", true)],
      },
      nodes: async () => [fullView(), bareView("node-2")],
      clock: {
        nowMs: () => nowMs,
        sleep: async (ms) => {
          nowMs += ms;
          if (nowMs > seconds * 1_000) ending.abort();
        },
      },
      logger: { debug: () => {} },
    })(ending.signal);
    expect(stopped).toEqual(expected);
  });
});
