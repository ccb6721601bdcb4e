import { randomUUID } from "node:crypto";
import { isReleasedForHandOver } from "../../../../src/features/steering/eligibility/eligibility-rules.js";
import { encodeLedger, type Following, parseLedger, withRefusals } from "../../../../src/features/steering/ledger.js";
import { actionOf, withReports } from "../../../../src/features/steering/moves/move-step.js";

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

  test("are written to the same fields, so that a leader of release 0.16 can finish them", () => {
    expect(JSON.parse(encodeLedger(ledger))).toMatchObject(stored);
  });
});

describe("a ledger's fields decide, and not its words", () => {
  const read = (stored: object) => parseLedger("ledger", Buffer.from(JSON.stringify({ version: 1, ...stored })));
  const entry = { atMs: 1, node: "node-3", isDryRun: false };
  const name = { namespace: "shop", jobId: "cart", group: "web", allocationId: "0a1b2c3d-1" };
  const ALLOCATION = "Allocation 0a1b2c3d of job shop/cart, group web.";

  test.each([
    ["in other words", { reason: "The leader has gone.", isHandOver: true }, true],
    ["of release 0.16", { reason: "The placement leader stopped." }, true],
    ["of a recovered node", { reason: "It has been good for five minutes." }, undefined],
  ])("whether a release %s is a hand-over", (_, why, isHandOver) => {
    const note = { ...entry, clientId: "client-3", phase: "enabling", clientIndex: 1, lastDrain: "", ...why };
    const { notes, actions } = read({ notes: [note], actions: [{ ...entry, what: "eligible", ...why }] });
    expect([notes[0]?.isHandOver, isReleasedForHandOver(actions[0]!, 2)]).toEqual([isHandOver, isHandOver === true]);
  });

  test.each([
    ["of release 0.16 without a sentence", { goal: "faulty" }, "moved"],
    ["of release 0.16 with one", { goal: "faulty", rankReason: "Its node had rank 6 by policy near." }, "followed"],
    ["off an ineligible node with one", { goal: "faulty", wasIneligible: true, rankReason: "It is bad." }, "moved"],
    ["for another goal without one", { goal: "spread" }, "followed"],
  ])("what a move %s is for", (_, why, what) => {
    const { moves } = read({ move: { ...entry, ...name, isStopped: true, ...why } });
    expect(actionOf(moves[0]!, false)).toMatchObject({ what, goal: why.goal });
  });

  test.each([
    ["in other words", { reason: "It now runs on db.4.", landedOn: "db.4" }],
    ["of release 0.16", { reason: `${ALLOCATION} The replacement landed on db.4, which has rank 1.` }],
  ])("whether a move %s has landed", (_, landing) => {
    const move = { ...entry, ...name, goal: "faulty" };
    const ledger = read({
      move: { ...move, isStopped: true },
      actions: [{ ...move, what: "moved", outcome: "moving", destination: "db.4", ...landing }],
    });
    const { actions } = withReports(ledger, [{ move: ledger.moves[0]!, destination: "db.5", outcome: "done" }]);
    expect(actions).toMatchObject([{ reason: landing.reason, landedOn: "db.4", destination: "db.5" }]);
    // A report without news must not cause a write.
    const stored = parseLedger("ledger", Buffer.from(encodeLedger({ ...ledger, actions })));
    const again = withReports(stored, [{ move: ledger.moves[0]!, destination: "db.5", outcome: "done" }]);
    expect(encodeLedger(again)).toBe(encodeLedger(stored));
  });

  test.each([
    ["in other words", { reason: "It is too large.", shortId: "0a1b2c3d", code: "no-room" }, [1]],
    ["of release 0.16", { reason: `${ALLOCATION} It is too large.` }, [1]],
    ["with another code", { reason: "It does not fit.", shortId: "0a1b2c3d", code: "paused" }, [1, 9]],
    ["of another allocation", { reason: "It does not fit.", shortId: "ffffffff", code: "no-room" }, [1, 9]],
  ])("whether a refusal %s continues", (_, stored, beginnings) => {
    const ledger = read({ refusals: [{ ...entry, what: "stays", ...stored }] });
    const now = { ...entry, atMs: 9, what: "stays", shortId: "0a1b2c3d", code: "no-room", reason: "It does not fit." };
    const { refusals = [] } = withRefusals(ledger, [now], 9);
    expect(refusals.map(({ atMs }) => atMs)).toEqual(beginnings);
    expect(refusals.filter(({ untilMs }) => untilMs === undefined)).toEqual([{ ...now, atMs: beginnings.at(-1) }]);
  });
});
