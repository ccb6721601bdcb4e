/**
 * Whether a workload has to move: each cause, the waiting that keeps an exclusive one single, and the end of trying.
 */
import type { Placed } from "../../../../../src/agents/nomad/job-meta.js";
import type { JobAllocation } from "../../../../../src/agents/nomad/api.js";
import {
  isMoveInProgress,
  STABLE_RUN_MS,
  MAX_CONSECUTIVE_MOVES,
  type MoveInput,
  decideMove,
} from "../../../../../src/features/placement/move/move-rules.js";

const NOW_MS = 1_000_000_000;
const placed: Placed = {
  node: "node-1",
  atMs: NOW_MS - 3_600_000,
  moves: 0,
  tried: [],
  stopAfterMs: 30_000,
  killMs: 5_000,
};
const allocation = (clientStatus: string): JobAllocation => ({
  id: "a",
  jobId: "j",
  namespace: "default",
  nodeId: "n",
  nodeName: "n",
  taskGroup: "work",
  jobVersion: 0,
  clientStatus,
  desiredStatus: "run",
  createdAtMs: NOW_MS - 60_000,
  modifiedAtMs: NOW_MS - 1_000,
  tasks: new Map(),
});
const verdict = (more: Partial<MoveInput> = {}) =>
  decideMove({
    placed,
    allowOverlap: false,
    batch: undefined,
    allocations: [allocation("running")],
    consul: "alive",
    isReplaced: false,
    violatesPolicy: false,
    rebalanceCooldownMs: undefined,
    disconnect: undefined,
    nowMs: NOW_MS,
    ...more,
  });
const silent = (forMs: number, ...stopTimeoutsMs: number[]) => ({
  disconnect: { forMs, version: "1.10.5", stopTimeoutsMs },
});

test.each<[string, Partial<MoveInput>]>([
  ["it runs", {}],
  ["it is on its way", { allocations: [allocation("pending")] }],
  ["Nomad has made no allocation yet", { allocations: [], placed: { ...placed, atMs: NOW_MS - 2_000 } }],
  ["a dead Nomad agent is not a dead workload", silent(3_600_000)],
  [
    "nor is what Nomad calls lost, while Consul calls the node alive: Nomad starts it there again",
    { allocations: [allocation("lost")], ...silent(3_600_000) },
  ],
])("fine: %s", (_, more) => {
  expect(verdict(more)).toEqual({ state: "fine" });
  expect(verdict({ ...more, allowOverlap: true })).toEqual({ state: "fine" });
});

test.each<[string, Partial<MoveInput>, string, string[]]>([
  [
    "its client says that it failed",
    { allocations: [allocation("failed"), allocation("running")] },
    "failed",
    ["node-1"],
  ],
  ["it ended there by itself", { allocations: [allocation("complete")] }, "stopped", ["node-1"]],
  [
    "it was stopped there, as by a drain",
    { allocations: [{ ...allocation("complete"), desiredStatus: "stop" }] },
    "stopped",
    [],
  ],
  [
    "the node has another Nomad client than the one that lost it",
    { allocations: [allocation("lost")], isReplaced: true },
    "stopped",
    [],
  ],
  ["Nomad makes no allocation", { allocations: [] }, "unplaced", ["node-1"]],
  ["its node breaks its policy", { violatesPolicy: true }, "policy", []],
  ["its node left Consul, and Nomad can end the old copy", { consul: "left" }, "node-left", []],
])("now, and after the old copy, if there is one: %s", (_, more, cause, tried) => {
  expect(verdict(more)).toEqual({ state: "move", cause, atOnce: false, moves: 1, tried });
  expect(verdict({ ...more, allowOverlap: true })).toEqual({ state: "move", cause, atOnce: true, moves: 1, tried });
});

test("a batch program has run once it ended, and does not leave a node that is alive; if its node fails or cannot start it, it begins anew", () => {
  for (const status of ["failed", "complete"])
    expect(verdict({ batch: { hasRun: true }, allocations: [allocation(status)], consul: "failed" })).toEqual({
      state: "fine",
    });
  const batch = { hasRun: false };
  expect(verdict({ batch, violatesPolicy: true })).toEqual({ state: "fine" });
  expect(verdict({ batch, allocations: [{ ...allocation("complete"), desiredStatus: "stop" }] })).toMatchObject({
    state: "move",
    cause: "stopped",
  });
  expect(verdict({ batch, allocations: [allocation("failed")] })).toMatchObject({ state: "move", cause: "failed" });
  expect(verdict({ batch, consul: "failed", allowOverlap: true })).toMatchObject({
    state: "move",
    cause: "node-failed",
  });
});

test("a failed node: overlap moves at Consul's word, exclusive when its client must have ended the old copy", () => {
  const failed = (more: Partial<MoveInput>) => verdict({ consul: "failed", ...more });
  expect(failed({ allowOverlap: true })).toEqual({
    state: "move",
    cause: "node-failed",
    atOnce: true,
    moves: 1,
    tried: [],
  });
  // Nomad still hears its client: Consul's agent alone is dead, and the workload is not.
  expect(failed({})).toEqual({ state: "wait", cause: "node-failed" });
  // 30 s until the client ends it, 5 s for the kill, 2 s under way.
  const wait = (forMs: number) => ({ state: "wait", cause: "node-failed", forMs });
  const move = { state: "move", cause: "node-failed", atOnce: true, moves: 1, tried: [] };
  expect(failed(silent(20_000))).toEqual(wait(17_000));
  expect(failed(silent(36_999))).toEqual(wait(1));
  expect(failed(silent(37_000))).toEqual(move);
  expect(failed(silent(37_000, 30_000))).toEqual(move);
  expect(failed({ ...silent(37_000), placed: { ...placed, stopAfterMs: 31_000 } })).toEqual(wait(1_000));
  expect(failed({ ...silent(37_000), placed: { ...placed, killMs: 30_000 } })).toEqual(wait(25_000));
  // Another's shorter time makes the client late with ours.
  expect(failed(silent(66_999, 29_000))).toEqual(wait(1));
  expect(failed(silent(67_000, 29_000))).toEqual(move);
  expect(verdict({ consul: "left", ...silent(36_999) })).toEqual({ state: "wait", cause: "node-left", forMs: 1 });
  // Before Nomad 1.10.2 a client looks every 5 s, and may never end two that are due at once.
  const old = (...stopTimeoutsMs: number[]) => ({ disconnect: { forMs: 37_000, version: "1.6.1", stopTimeoutsMs } });
  expect(failed(old(30_000, 36_000))).toEqual(wait(5_000));
  expect(failed(old(30_000, 30_000))).toEqual(wait(Infinity));
});

test("before Nomad 1.10.2, a copy that Nomad may start again on its node gets a stop time of its own, once for each copy that is lost", () => {
  const lost = (jobVersion: number, again?: Placed["again"], version = "1.6.1") =>
    verdict({
      consul: "failed",
      allocations: [{ ...allocation("lost"), jobVersion }],
      placed: { ...placed, ...(again && { again }) },
      disconnect: { forMs: 20_000, version, stopTimeoutsMs: [30_000] },
    });
  const wait = { state: "wait", cause: "node-failed" };
  expect(lost(0)).toEqual({ ...wait, forMs: 22_000, needsNewStopTimeout: true });
  expect(lost(0, { version: 1, stopAfterMs: 36_000 })).toEqual({ ...wait, forMs: 22_000 });
  expect(lost(1, { version: 1, stopAfterMs: 36_000 })).toEqual({ ...wait, forMs: 28_000, needsNewStopTimeout: true });
  expect(lost(0, undefined, "1.10.2")).toEqual({ ...wait, forMs: 17_000 });
  expect(
    verdict({ consul: "failed", disconnect: { forMs: 20_000, version: "1.6.1", stopTimeoutsMs: [30_000] } }),
  ).toEqual({
    ...wait,
    forMs: 22_000,
  });
});

test("moves are further and further apart, and end after a few, for good; a copy that lasted makes them count anew", () => {
  const after = (moves: number, ms: number, lastedMs = 2_000) => {
    const newest = {
      ...allocation("failed"),
      createdAtMs: NOW_MS - 3_600_000,
      modifiedAtMs: NOW_MS - 3_600_000 + lastedMs,
    };
    return verdict({ allocations: [newest], placed: { ...placed, moves, atMs: NOW_MS - ms } });
  };
  expect(after(0, 2_999).state).toBe("wait"); // who spawned it is at it
  expect(after(0, 3_000).state).toBe("move");
  for (let moves = 1; moves < MAX_CONSECUTIVE_MOVES; moves += 1) {
    expect([after(moves, 1_000 * 2 ** moves - 1).state, after(moves, 1_000 * 2 ** moves)]).toEqual([
      "wait",
      { state: "move", cause: "failed", atOnce: false, moves: moves + 1, tried: ["node-1"] },
    ]);
  }
  expect(after(MAX_CONSECUTIVE_MOVES, 365 * 24 * 3_600_000)).toEqual({ state: "stuck", cause: "failed" });
  expect(after(MAX_CONSECUTIVE_MOVES, 3_600_000, STABLE_RUN_MS)).toMatchObject({ state: "move", moves: 1 });
});

test("if its nodes fail or are drained one after the other, it moves as often as they do, also back; where it failed by itself, it does not", () => {
  const row = { ...placed, moves: MAX_CONSECUTIVE_MOVES, tried: ["node-2"] };
  expect(verdict({ consul: "failed", allowOverlap: true, placed: row })).toMatchObject({
    state: "move",
    moves: MAX_CONSECUTIVE_MOVES,
    tried: ["node-2"],
  });
  expect(verdict({ allocations: [{ ...allocation("complete"), desiredStatus: "stop" }], placed: row })).toMatchObject({
    state: "move",
    tried: ["node-2"],
  });
});

test("for a policy's sake only what runs is moved, on a node that is alive, and once in five minutes", () => {
  const broken = (more: Partial<MoveInput>) => verdict({ violatesPolicy: true, ...more });
  expect(broken({ allocations: [allocation("pending")] })).toEqual({ state: "fine" });
  expect(broken({ allocations: [allocation("failed")] })).toMatchObject({ cause: "failed" });
  expect(broken({ consul: "failed" })).toEqual({ state: "wait", cause: "node-failed" });
  const moved = (msAgo: number) =>
    broken({
      allocations: [{ ...allocation("running"), createdAtMs: NOW_MS - msAgo }],
      placed: { ...placed, moves: 1, atMs: NOW_MS - msAgo },
    });
  expect(moved(STABLE_RUN_MS - 1)).toEqual({ state: "wait", cause: "policy" });
  expect(moved(STABLE_RUN_MS)).toEqual({ state: "move", cause: "policy", atOnce: false, moves: 1, tried: [] });
});

test("for a better node: what runs, on a node that keeps the policy, after the cool-down, and once in five minutes; it is never stuck for it", () => {
  const at = (msAgo: number, more: Partial<MoveInput> = {}, moves = 0) =>
    verdict({ rebalanceCooldownMs: 600_000, placed: { ...placed, moves, atMs: NOW_MS - msAgo }, ...more });
  expect(at(600_000)).toEqual({ state: "move", cause: "rebalance", atOnce: false, moves: 1, tried: [] });
  expect(at(600_000, { allowOverlap: true })).toMatchObject({ atOnce: true });
  expect(at(599_999)).toEqual({ state: "wait", cause: "rebalance" });
  expect(at(STABLE_RUN_MS - 1, { rebalanceCooldownMs: 0 }, MAX_CONSECUTIVE_MOVES)).toEqual({
    state: "wait",
    cause: "rebalance",
  });
  expect(at(STABLE_RUN_MS, { rebalanceCooldownMs: 0 }, MAX_CONSECUTIVE_MOVES)).toMatchObject({
    state: "move",
    moves: 1,
  });
  expect(at(600_000, { violatesPolicy: true })).toMatchObject({ cause: "policy" });
  expect(at(600_000, { allocations: [allocation("pending")] })).toEqual({ state: "fine" });
});

test("a move is under way until the new copy runs, or for a minute", () => {
  const moved = { ...placed, moves: 1, atMs: NOW_MS - 59_999 };
  const underWay = (more: Partial<MoveInput>) =>
    isMoveInProgress({ placed: moved, allocations: [allocation("pending")], nowMs: NOW_MS, ...more });
  expect([underWay({}), underWay({ allocations: [] })]).toEqual([true, true]);
  expect([
    underWay({ allocations: [allocation("running")] }),
    underWay({ placed: { ...moved, atMs: NOW_MS - 60_000 } }),
    underWay({ placed: { ...moved, moves: 0 } }),
  ]).toEqual([false, false, false]);
});
