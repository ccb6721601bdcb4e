import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { type AllocationMove, encodeLedger, type LedgerAction } from "../../../../../src/features/steering/ledger.js";
import type { StayReason } from "../../../../../src/features/steering/moves/stay-reason.js";
import type { Stay } from "../../../../../src/features/steering/moves/stay.js";
import { RebalancingReports } from "../../../../../src/features/steering/notices/rebalancing-reports.js";
import { readRebalancing } from "../../../../../src/features/steering/notices/stored-rebalancing.js";
import { addToArchive } from "../../../../../src/features/steering/round/history.js";
import { KvStore } from "../../../../harness/kv-store.js";

const START_MS = Date.UTC(2031, 2, 9, 4);
const MINUTE_MS = 60_000;
const DAY_MINUTES = 24 * 60;
const NO_ROOM: StayReason = {
  code: "no-room-to-rebalance",
  nodes: ["node-5"],
  needs: { cores: 0, cpuMhz: 0, memoryMb: 256 },
  obstacles: ["memory exhausted"],
};
const NO_ROOM_TEXT =
  "The allocation does not fit on node-5: memory exhausted. It needs 256 MB of memory. See docs/how-to/troubleshoot.md#make-room.";
const { signal } = new AbortController();

function waits(jobId: string, reason = NO_ROOM): Stay {
  return { namespace: "shop", jobId, allocationId: `${jobId}-0`, group: "web", goal: "spread", reason };
}

class Cluster {
  readonly consul = new KvStore();
  readonly actions: LedgerAction[] = [];
  replacing: AllocationMove[] = [];
  stays: Stay[] = [];
  #nowMs = START_MS;
  #leader = this.#newLeader();

  changeLeader(): void {
    this.#leader = this.#newLeader();
  }

  move(jobId: string, more: Partial<LedgerAction> = {}) {
    const allocation = { namespace: "shop", jobId, group: "web", allocationId: `moved-${this.actions.length}` };
    const move = { atMs: this.#nowMs, node: "node-1", goal: "spread" as const, ...allocation };
    this.actions.push({ ...move, what: "followed", reason: "", isDryRun: false, outcome: "done", ...more });
    return { ...move, phase: "replacing" as const, isStopped: true, rankReason: "" };
  }

  /** Runs a round each minute, and returns the lines of each new report. */
  async reportsWithin(minutes: number): Promise<string[][]> {
    const { actions, replacing, consul } = this;
    await consul.kvPut(ledgerKey("dc1"), encodeLedger({ notes: [], actions, moves: replacing }));
    const reports: string[][] = [];
    for (let minute = 0; minute < minutes; minute++) {
      this.#nowMs += MINUTE_MS;
      await this.#leader.round(signal);
      const { report } = (await readRebalancing(consul, "dc1")).rebalancing;
      if (report?.atMs === this.#nowMs) reports.push([...report.lines]);
    }
    // No move begins in the very millisecond of a report.
    this.#nowMs++;
    return reports;
  }

  #newLeader(): RebalancingReports {
    return new RebalancingReports({
      consul: this.consul,
      stays: () => this.stays,
      leads: () => "dc1",
      stillLeads: async () => true,
      clock: { nowMs: () => this.#nowMs, monoMs: () => this.#nowMs },
    });
  }
}

async function settledCluster(): Promise<Cluster> {
  const cluster = new Cluster();
  await cluster.reportsWithin(10);
  return cluster;
}

describe("RebalancingReports", () => {
  test("reports a round once, a minute after its last replacement is healthy", async () => {
    const cluster = await settledCluster();
    cluster.move("cart");
    cluster.move("web");
    cluster.replacing = [cluster.move("web")];
    expect(await cluster.reportsWithin(15)).toEqual([]);
    cluster.replacing = [];
    expect(await cluster.reportsWithin(1)).toEqual([
      ["IBRL has moved 3 allocations to rebalance 2 jobs: shop/web (2) and shop/cart (1)."],
    ]);
    expect(await cluster.reportsWithin(180)).toEqual([]);
  });

  test("waits ten minutes if jobs stay uneven, and gives their reasons and the moves that went wrong", async () => {
    const cluster = await settledCluster();
    cluster.move("web", { outcome: "missed" });
    cluster.replacing = [{ ...cluster.move("mail", { outcome: "failed" }), hasFailed: true }];
    cluster.stays = [waits("web", { code: "paused" }), waits("stock"), waits("cart"), waits("cart")];
    expect(await cluster.reportsWithin(9)).toEqual([]);
    expect(await cluster.reportsWithin(1)).toEqual([
      [
        "IBRL has tried to rebalance 2 jobs, without success.",
        "Nomad placed 1 replacement on a client that did not help: shop/web (1).",
        "1 replacement failed: shop/mail (1).",
        "3 jobs are still uneven.",
        `shop/cart and shop/stock: ${NO_ROOM_TEXT}`,
        "shop/web: An operator has paused all moves.",
      ],
    ]);
  });

  test("stores the times of the round's first and last move", async () => {
    const cluster = await settledCluster();
    cluster.stays = [waits("cart")];
    const first = cluster.move("web");
    await cluster.reportsWithin(4);
    const last = cluster.move("web");
    await cluster.reportsWithin(15);
    const { report } = (await readRebalancing(cluster.consul, "dc1")).rebalancing;
    expect(report).toMatchObject({ sinceMs: first.atMs, untilMs: last.atMs });
  });

  test("counts only the moves that have helped", async () => {
    const cluster = await settledCluster();
    cluster.move("web");
    cluster.move("cart", { outcome: "missed" });
    expect((await cluster.reportsWithin(1))[0]).toEqual([
      "IBRL has moved 1 allocation to rebalance 1 job: shop/web (1).",
      "Nomad placed 1 replacement on a client that did not help: shop/cart (1).",
    ]);
  });

  test("names a job that its job file keeps uneven, and does not wait for it", async () => {
    const cluster = await settledCluster();
    cluster.move("web");
    cluster.stays = [waits("queue", { code: "sticky-disk" })];
    expect((await cluster.reportsWithin(1))[0]?.slice(1)).toEqual([
      "1 job is still uneven.",
      "shop/queue: The group's ephemeral disk is sticky or migrates. If its data may be lost, remove those two settings.",
    ]);
  });

  test("makes at most one report an hour, also under a new leader, and loses no move by that", async () => {
    const cluster = await settledCluster();
    cluster.move("web");
    expect(await cluster.reportsWithin(1)).toHaveLength(1);
    cluster.move("cart");
    expect(await cluster.reportsWithin(20)).toEqual([]);
    cluster.changeLeader();
    cluster.move("cart");
    expect(await cluster.reportsWithin(39)).toEqual([]);
    expect(await cluster.reportsWithin(1)).toEqual([
      ["IBRL has moved 2 allocations to rebalance 1 job: shop/cart (2)."],
    ]);
  });

  test("counts the archived moves of 200 jobs, and names only a few jobs and reasons", async () => {
    const cluster = await settledCluster();
    for (let i = 0; i < 400; i++) cluster.move(`job-${i % 200}`);
    await addToArchive(cluster.consul, "dc1", cluster.actions.splice(0, 300), {});
    cluster.stays = Array.from({ length: 30 }, (_, i) => waits(`late-${i}`, { code: "draining", node: `node-${i}` }));
    const [lines = []] = await cluster.reportsWithin(10);
    expect(lines).toHaveLength(8);
    expect(lines[0]).toMatch(
      /^IBRL has moved 400 allocations to rebalance 200 jobs: shop\/job-0 \(2\), .* 195 more\.$/,
    );
    expect(lines[7]).toMatch(/^The leader has other reasons for .* and 20 more\.$/);
  });

  test("reports once for each job that it has waited for a day, also if the leader has changed meanwhile", async () => {
    const cluster = await settledCluster();
    cluster.stays = [waits("cart")];
    expect(await cluster.reportsWithin(600)).toEqual([]);
    cluster.changeLeader();
    cluster.stays = [];
    await cluster.reportsWithin(2);
    cluster.stays = [waits("cart"), waits("stock")];
    expect(await cluster.reportsWithin(DAY_MINUTES - 603)).toEqual([]);
    expect(await cluster.reportsWithin(2)).toEqual([
      [
        "Rebalancing has been held up for a day.",
        "2 jobs are still uneven.",
        `shop/cart and shop/stock: ${NO_ROOM_TEXT}`,
      ],
    ]);
    expect(await cluster.reportsWithin(590)).toEqual([]);
    expect(await cluster.reportsWithin(2 * DAY_MINUTES)).toHaveLength(1);
  });

  test("begins the day again after the job has been even", async () => {
    const cluster = await settledCluster();
    for (const stays of [[waits("cart")], [], [waits("cart")]]) {
      cluster.stays = stays;
      expect(await cluster.reportsWithin(DAY_MINUTES * 0.75)).toEqual([]);
    }
  });

  test("writes nothing for other moves and stays, or for dry runs", async () => {
    const cluster = await settledCluster();
    cluster.move("web", { goal: "near" });
    cluster.move("cart", { isDryRun: true });
    cluster.stays = [{ ...waits("stock"), goal: "rank" }];
    expect(await cluster.reportsWithin(2 * DAY_MINUTES)).toEqual([]);
    expect([...cluster.consul.entries.keys()]).toEqual([ledgerKey("dc1")]);
  });
});
