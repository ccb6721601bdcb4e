import { randomUUID } from "node:crypto";
import { encodeLedger, type Following, parseLedger } from "../../../../src/features/steering/ledger.js";

function storeAndRead(stays: Following["stays"]) {
  const value = Buffer.from(encodeLedger({ notes: [], moves: [], actions: [], following: { stays } }));
  return { bytes: value.length, stays: parseLedger("ledger", value).following?.stays };
}

const stayFor = (reason: string) => ({ allocationId: randomUUID(), goal: "spread", code: "draining", reason });

describe("encodeLedger", () => {
  test("stores a reason that 1,000 groups share only once", () => {
    const stays = Array.from({ length: 1_000 }, () => ({ ...stayFor("A long reason. ".repeat(20)), untilMs: 5_000 }));
    const read = storeAndRead(stays);
    expect(read.stays).toEqual(stays);
    expect(read.bytes).toBeLessThan(40_000);
  });

  test("keeps the first of 2,000 different reasons, and stays far below Consul's limit of 512 KiB", () => {
    const stays = Array.from({ length: 2_000 }, (_, i) => stayFor(`${i}: ${"A long reason. ".repeat(20)}`));
    const read = storeAndRead(stays);
    expect(read.stays?.slice(0, 300)).toEqual(stays.slice(0, 300));
    expect(read.bytes).toBeLessThan(160_000);
  });
});

describe("the ledger's moves", () => {
  const moveOf = (jobId: string) => ({
    node: "node-3",
    namespace: "shop",
    jobId,
    group: "web",
    allocationId: `${jobId}-0`,
    atMs: 1,
    isStopped: true,
  });
  const planned = { goal: "spread", rankReason: "Its group was uneven." };
  const stored = {
    version: 1,
    move: moveOf("evacuated"),
    marked: [{ ...moveOf("cart"), ...planned }],
    replacing: [{ ...moveOf("till"), ...planned }],
  };
  const ledger = parseLedger("ledger", Buffer.from(JSON.stringify(stored)));

  test("are read from the three fields of release 0.15, whose evacuation has no goal", () => {
    expect(ledger.moves).toMatchObject([
      { jobId: "till", phase: "replacing", goal: "spread" },
      { jobId: "evacuated", phase: "stopping", goal: "faulty", isOffFaultyNode: true },
      { jobId: "cart", phase: "marked", goal: "spread" },
    ]);
  });

  test("are written to the same fields, so that a leader of that release can finish them", () => {
    expect(JSON.parse(encodeLedger(ledger))).toMatchObject(stored);
  });
});
