import { randomUUID } from "node:crypto";
import { archiveKey, ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { storedRecordsInConsul } from "../../../../../src/features/placement/stored-records.js";
import { nomadReportOf } from "../../../../../src/features/steering/eligibility/nomad-status.js";
import { encodeLedger, type Ledger, type LedgerAction } from "../../../../../src/features/steering/ledger.js";
import { addToArchive, appendToHistory } from "../../../../../src/features/steering/round/history.js";
import { countEndedMoves, NO_MOVES } from "../../../../../src/features/steering/planner/move-counts.js";
import { KvStore } from "../../../../harness/kv-store.js";

const EMPTY: Ledger = { notes: [], moves: [], actions: [] };

function moveAt(atMs: number, more: object = {}): LedgerAction {
  const [allocationId, jobId] = [randomUUID(), `job-${atMs % 200}`];
  const reason = `Allocation ${allocationId.slice(0, 8)} of job shop/${jobId}, group web. Its group was not spread out.`;
  const allocation = { allocationId, namespace: "shop", jobId, group: "web" };
  const move = { node: `node-${atMs % 300}`, goal: "spread", destination: "node-7", outcome: "done" } as const;
  return { atMs, what: "followed", reason, isDryRun: false, ...allocation, ...move, ...more };
}

const movesUntil = (count: number) => Array.from({ length: count }, (_, i) => moveAt(i + 1));

async function listedTimes(consul: KvStore, ledger: Ledger): Promise<number[]> {
  await consul.kvPut(ledgerKey("dc1"), encodeLedger(ledger));
  return nomadReportOf(await storedRecordsInConsul(consul).eligibility()).actions.map(({ atMs }) => atMs);
}

describe("the history", () => {
  test("lists the last 1,100 actions, with few of them in the ledger and few writes of the archive", async () => {
    const consul = new KvStore();
    let ledger = EMPTY;
    for (const move of movesUntil(1_500)) {
      const next = appendToHistory(ledger, [move], move.atMs);
      if (next.due.length > 0) await addToArchive(consul, "dc1", next.due, {});
      ledger = next.ledger;
      expect(ledger.actions.length).toBeLessThan(150);
    }
    expect(consul.writes).toHaveLength(28);
    expect(consul.entries.get(archiveKey("dc1"))?.value.length).toBeLessThan(60_000);
    expect(await listedTimes(consul, ledger)).toEqual(Array.from({ length: 1_100 }, (_, i) => 401 + i));
  });

  test("keeps a move in the ledger until it has its outcome, but at most for two hours", () => {
    const actions = [moveAt(0, { outcome: "moving" }), ...movesUntil(200)];
    const oldestAfter = (hours: number) => appendToHistory(EMPTY, actions, hours * 3_600_000).ledger.actions[0]?.atMs;
    expect([oldestAfter(1.9), oldestAfter(2.1)]).toEqual([0, 101]);
  });

  test("lists an action once if it was archived twice, because the ledger's write failed", async () => {
    const consul = new KvStore();
    const ledger = { notes: [], moves: [], actions: movesUntil(3) };
    for (let tries = 0; tries < 2; tries++) await addToArchive(consul, "dc1", ledger.actions.slice(0, 2), {});
    expect([await listedTimes(consul, ledger), await listedTimes(consul, EMPTY)]).toEqual([
      [1, 2, 3],
      [1, 2],
    ]);
  });

  test("replaces an invalid archive", async () => {
    const consul = new KvStore();
    await consul.kvPut(archiveKey("dc1"), "not gzip");
    expect(await listedTimes(consul, EMPTY)).toEqual([]);
    await addToArchive(consul, "dc1", movesUntil(2), {});
    expect(await listedTimes(consul, EMPTY)).toEqual([1, 2]);
  });
});

describe("countEndedMoves", () => {
  test("counts a move once, when it gets its outcome", () => {
    const [ended, missing, open] = [moveAt(1), moveAt(2, { outcome: "moving" }), moveAt(3, { outcome: "moving" })];
    const added = [moveAt(4, { goal: "faulty" }), moveAt(5, { isDryRun: true })];
    const after = [ended, { ...missing, outcome: "missed" as const }, open, ...added];
    expect(countEndedMoves(NO_MOVES, [ended, missing, open], after).filter(({ count }) => count > 0)).toEqual([
      { goal: "faulty", outcome: "done", count: 1 },
      { goal: "spread", outcome: "missed", count: 1 },
    ]);
  });
});
