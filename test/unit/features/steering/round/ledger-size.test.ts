import { ConsulError } from "../../../../../src/agents/consul/api.js";
import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { type Attempt, encodeLedger, type Ledger } from "../../../../../src/features/steering/ledger.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { fitLedger, MAX_LEDGER_BYTES } from "../../../../../src/features/steering/round/ledger-size.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const CONSUL_LIMIT_BYTES = 512 * 1_024;
const many = <T>(length: number, make: (n: number) => T) => Array.from({ length }, (_, n) => make(n));
const nameOf = (n: number) => ({ namespace: "default", jobId: `job-${n}`, group: "web" });
const actionOf = (n: number) => ({
  atMs: n,
  node: "node-1",
  what: "followed",
  reason: "x".repeat(300),
  isDryRun: false,
});
const bytesOf = (ledger: Ledger) => Buffer.byteLength(encodeLedger(ledger));

/** The attempts of odd numbers have a miss. Each of the `moved` names takes 100 bytes, but only 50 characters. */
function attemptOf(n: number, moved: number): Attempt {
  return {
    ...nameOf(n),
    jobVersion: 0,
    rulesHash: "0",
    goal: "rank",
    atMs: n,
    allocationId: `moved-${n}`,
    clientId: "client-4",
    rank: 4,
    target: "client-1",
    result: n % 2 === 0 ? "gain" : "miss",
    misses: n % 2,
    moved: many(moved, () => "é".repeat(50)),
    shortOfGoal: 1,
    choices: 1,
    poorClients: [],
  };
}

/** The move of job-0 is open. */
function ledgerWith(moved: number): Ledger {
  const move = { ...nameOf(0), node: "node-4", allocationId: "moved-0", atMs: 0, isStopped: true };
  return {
    notes: [],
    moves: [{ ...move, phase: "replacing" }],
    repairs: [{ ...move, failedAtMs: 1, holds: "all" }],
    actions: many(149, actionOf),
    refusals: many(100, (n) => ({ ...actionOf(n), ...(n < 50 && { untilMs: n }) })),
    following: {
      groupAttempts: many(500, (n) => attemptOf(n, moved)),
      stays: many(500, (n) => ({ allocationId: `stays-${n}`, reason: `${n}`.padEnd(150) })),
      dryRuns: many(100, (n) => ({ ...actionOf(n), ...nameOf(n), waiting: n < 50 ? [] : [`waits-${n}`] })),
    },
  };
}

describe("fitLedger", () => {
  test("leaves a ledger alone that fits", () => {
    const ledger = ledgerWith(0);
    expect(fitLedger(ledger)).toBe(ledger);
  });

  const SOME = "some";
  test.each([
    { moved: 3, kept: { refusals: 50, dryRuns: 50, gains: SOME, stays: 500, misses: 250 } },
    { moved: 11, kept: { refusals: 50, dryRuns: 50, gains: 1, stays: SOME, misses: 250 } },
    { moved: 100, kept: { refusals: 0, dryRuns: 0, gains: 1, stays: 0, misses: SOME } },
  ])("drops the least useful entries, and no more, if each attempt names $moved moves", ({ moved, kept }) => {
    const ledger = ledgerWith(moved);
    const fitted = fitLedger(ledger);
    const { groupAttempts = [], stays = [], dryRuns = [] } = fitted.following ?? {};
    const countOf = ({ length }: readonly object[], all: number) => (length > 1 && length < all ? SOME : length);
    const withMisses = (misses: number) => groupAttempts.filter((one) => one.misses === misses);
    expect({
      refusals: fitted.refusals?.filter(({ untilMs }) => untilMs === undefined).length,
      dryRuns: dryRuns.filter(({ waiting }) => waiting.length > 0).length,
      gains: countOf(withMisses(0), 250),
      stays: countOf(stays, 500),
      misses: countOf(withMisses(1), 250),
    }).toEqual(kept);
    expect(fitted).toMatchObject({ moves: ledger.moves, repairs: ledger.repairs, actions: ledger.actions });
    expect([groupAttempts[0]?.jobId, groupAttempts.at(-1)?.jobId]).toEqual(["job-0", "job-499"]);
    expect(stays).toEqual(ledger.following?.stays.slice(0, stays.length));
    expect(bytesOf(fitted)).toBeLessThanOrEqual(MAX_LEDGER_BYTES);
    expect(bytesOf(fitted)).toBeGreaterThan(MAX_LEDGER_BYTES - JSON.stringify(attemptOf(1, moved)).length * 2);
  });

  test("lets a leader that finds a full ledger act on a bad node, move a job, and then write nothing more", async () => {
    const model = new EligibilityModel(12);
    const put = model.kv.kvPut.bind(model.kv);
    model.kv.kvPut = async (key, value, options) => {
      if (Buffer.byteLength(value) > CONSUL_LIMIT_BYTES) throw new ConsulError("rejected", "kv.put", "too large");
      return put(key, value, options);
    };
    const ended = { ...actionOf(0), what: "stays", untilMs: 1 };
    const full = (reason: string): Ledger => ({ notes: [], moves: [], actions: [], refusals: [{ ...ended, reason }] });
    await put(ledgerKey("dc1"), encodeLedger(full("x".repeat(CONSUL_LIMIT_BYTES - bytesOf(full(""))))));
    model.ranks = [1, 1, 1, 4];
    const group = { Affinities: rankAffinities("near") };
    const job = model.addJobOnNodes("api", [1, 2, 4], { hasMeta: false, followsRanks: true, replacesOnNode: 3, group });
    model.afterCall = () => void (job.allocations.at(-1)!.isHealthy = true);
    model.setNode(9, "bad");
    model.startFollowingLeader("on");
    await model.passSeconds(420);
    expect([model.calls, model.errors]).toEqual([["client-9 ineligible", "stop api-2"], []]);
    const { length } = model.kv.writes;
    await model.passSeconds(120);
    expect(model.kv.writes).toHaveLength(length);
  });
});
