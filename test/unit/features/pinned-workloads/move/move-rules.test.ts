/** Tests each cause of a move, the wait that keeps a workload from running twice, and the limit on retries. */
import type { PlacementMeta } from "../../../../../src/agents/nomad/job-meta.js";
import type { JobAllocation } from "../../../../../src/agents/nomad/api.js";
import {
  isMoveInProgress,
  STABLE_RUN_MS,
  MAX_CONSECUTIVE_MOVES,
  type MoveInput,
  decideMove,
  describeWait,
  moveTargets,
} from "../../../../../src/features/pinned-workloads/move/move-rules.js";
import { jobAllocation } from "../../../../harness/workload-parts.js";

const NOW_MS = 1_000_000_000;
const placed: PlacementMeta = {
  node: "node-1",
  atMs: NOW_MS - 3_600_000,
  moves: 0,
  tried: [],
  stopAfterMs: 30_000,
  killMs: 5_000,
};
const allocation = (clientStatus: string): JobAllocation =>
  jobAllocation({ clientStatus, createdAtMs: NOW_MS - 60_000, modifiedAtMs: NOW_MS - 1_000 });
const inputWith = (more: Partial<MoveInput>): MoveInput => ({
  placed,
  allowOverlap: false,
  batch: undefined,
  allocations: [allocation("running")],
  consul: "alive",
  wasScheduled: false,
  isReplaced: false,
  violatesPolicy: false,
  rebalanceCooldownMs: undefined,
  disconnect: undefined,
  nowMs: NOW_MS,
  ...more,
});
const decideWith = (more: Partial<MoveInput> = {}) => decideMove(inputWith(more));
const disconnectedFor = (forMs: number, ...stopTimeoutsMs: number[]) => ({
  disconnect: { forMs, version: "1.10.5", stopTimeoutsMs },
});

describe("decideMove", () => {
  test.each<[string, Partial<MoveInput>]>([
    ["it runs", {}],
    ["it is starting", { allocations: [allocation("pending")] }],
    ["Nomad has made no allocation yet", { allocations: [], placed: { ...placed, atMs: NOW_MS - 2_000 } }],
    ["only its Nomad agent is dead", disconnectedFor(3_600_000)],
    [
      "Nomad reports it as lost but Consul reports its node as alive",
      { allocations: [allocation("lost")], ...disconnectedFor(3_600_000) },
    ],
  ])("leaves the workload in place if %s", (_, more) => {
    expect(decideWith(more)).toEqual({ state: "fine" });
    expect(decideWith({ ...more, allowOverlap: true })).toEqual({ state: "fine" });
  });

  test.each<[string, Partial<MoveInput>, string, string[]]>([
    [
      "its client says that it failed",
      { allocations: [allocation("failed"), allocation("running")] },
      "failed",
      ["node-1"],
    ],
    [
      "it ended there by itself",
      { allocations: [{ ...allocation("complete"), createdAtMs: NOW_MS - 9_000 }] },
      "stopped",
      ["node-1"],
    ],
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
    ["its node violates its policy", { violatesPolicy: true }, "policy", []],
    ["its node left Consul but is still connected to Nomad", { consul: "left" }, "node-left", []],
  ])("moves now, and waits for the old allocation unless overlap is allowed, if %s", (_, more, cause, tried) => {
    expect(decideWith(more)).toEqual({ state: "move", cause, atOnce: false, moves: 1, tried });
    expect(decideWith({ ...more, allowOverlap: true })).toEqual({
      state: "move",
      cause,
      atOnce: true,
      moves: 1,
      tried,
    });
  });

  test("blames no node after an outage of Nomad's servers, and gives the old one time to report its client", () => {
    const stopped = inputWith({
      allocations: [allocation("complete")],
      placed: { ...placed, moves: MAX_CONSECUTIVE_MOVES },
    });
    expect(decideMove(stopped)).toMatchObject({ state: "move", cause: "stopped", tried: [] });
    expect(moveTargets(stopped)).toBe("same-node");
    expect(moveTargets({ ...stopped, nowMs: NOW_MS + 45_000 })).toBe("any-node");
    expect(moveTargets({ ...stopped, consul: "failed" })).toBe("other-nodes");
    expect(moveTargets({ ...stopped, allowOverlap: true })).toBe("other-nodes");
  });

  test("moves a batch program only if it has not finished, and never because of a policy", () => {
    for (const status of ["failed", "complete"])
      expect(decideWith({ batch: { hasRun: true }, allocations: [allocation(status)], consul: "failed" })).toEqual({
        state: "fine",
      });
    const batch = { hasRun: false };
    expect(decideWith({ batch, violatesPolicy: true })).toEqual({ state: "fine" });
    expect(decideWith({ batch, allocations: [{ ...allocation("complete"), desiredStatus: "stop" }] })).toMatchObject({
      state: "move",
      cause: "stopped",
    });
    expect(decideWith({ batch, allocations: [allocation("failed")] })).toMatchObject({
      state: "move",
      cause: "failed",
    });
    expect(decideWith({ batch, consul: "failed", allowOverlap: true })).toMatchObject({
      state: "move",
      cause: "node-failed",
    });
  });

  test("moves off a failed node at once with overlap, and otherwise after the client must have stopped the allocation", () => {
    const failed = (more: Partial<MoveInput>) => decideWith({ consul: "failed", ...more });
    expect(failed({ allowOverlap: true })).toEqual({
      state: "move",
      cause: "node-failed",
      atOnce: true,
      moves: 1,
      tried: [],
    });
    // The Nomad client is still connected, so only Consul's agent is dead and the workload is not.
    expect(failed({})).toEqual({ state: "wait", cause: "node-failed" });
    // The wait is 30 s of stop timeout, 5 s of kill timeout and 2 s of margin.
    const wait = (forMs: number) => ({ state: "wait", cause: "node-failed", forMs });
    const move = { state: "move", cause: "node-failed", atOnce: true, moves: 1, tried: [] };
    expect(failed(disconnectedFor(20_000))).toEqual(wait(17_000));
    expect(failed(disconnectedFor(36_999))).toEqual(wait(1));
    expect(failed(disconnectedFor(37_000))).toEqual(move);
    expect(failed(disconnectedFor(37_000, 30_000))).toEqual(move);
    expect(failed({ ...disconnectedFor(37_000), placed: { ...placed, stopAfterMs: 31_000 } })).toEqual(wait(1_000));
    expect(failed({ ...disconnectedFor(37_000), placed: { ...placed, killMs: 30_000 } })).toEqual(wait(25_000));
    // Another workload's shorter timeout delays the stop of this one.
    expect(failed(disconnectedFor(66_999, 29_000))).toEqual(wait(1));
    expect(failed(disconnectedFor(67_000, 29_000))).toEqual(move);
    expect(decideWith({ consul: "left", ...disconnectedFor(36_999) })).toEqual({
      state: "wait",
      cause: "node-left",
      forMs: 1,
    });
    // Before Nomad 1.10.2 a client checks every 5 s, and may never stop two allocations that are due together.
    const old = (...stopTimeoutsMs: number[]) => ({ disconnect: { forMs: 37_000, version: "1.6.1", stopTimeoutsMs } });
    expect(failed(old(30_000, 36_000))).toEqual(wait(5_000));
    expect(failed(old(30_000, 30_000))).toEqual(wait(Infinity));
  });

  test("before Nomad 1.10.2, asks for a new stop timeout once for each lost allocation", () => {
    const lost = (jobVersion: number, again?: PlacementMeta["again"], version = "1.6.1") =>
      decideWith({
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
      decideWith({ consul: "failed", disconnect: { forMs: 20_000, version: "1.6.1", stopTimeoutsMs: [30_000] } }),
    ).toEqual({
      ...wait,
      forMs: 22_000,
    });
  });

  test("asks for a new stop timeout, but moves nothing, if only Nomad has lost the node", () => {
    const away = (version: string) => ({
      consul: "alive" as const,
      allocations: [allocation("lost")],
      disconnect: { forMs: 3_600_000, version, stopTimeoutsMs: [30_000] },
    });
    expect(decideWith(away("1.9.3"))).toEqual({ state: "wait", cause: "node-failed", needsNewStopTimeout: true });
    for (const input of [
      away("1.10.2"),
      { ...away("1.9.3"), allowOverlap: true },
      { ...away("1.9.3"), disconnect: undefined },
      { ...away("1.9.3"), placed: { ...placed, again: { version: 1, stopAfterMs: 36_000 } } },
    ])
      expect(decideWith(input)).toEqual({ state: "fine" });
  });

  test("backs off between moves, gives up after a few, and restarts the count after a stable run", () => {
    const after = (moves: number, ms: number, lastedMs = 2_000) => {
      const newest = {
        ...allocation("failed"),
        createdAtMs: NOW_MS - 3_600_000,
        modifiedAtMs: NOW_MS - 3_600_000 + lastedMs,
      };
      return decideWith({ allocations: [newest], placed: { ...placed, moves, atMs: NOW_MS - ms } });
    };
    expect(after(0, 2_999).state).toBe("wait"); // The sidecar that spawned it still watches the start.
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

  test("does not limit moves off failed or drained nodes, and still avoids the nodes on which the workload failed", () => {
    const streak = { ...placed, moves: MAX_CONSECUTIVE_MOVES, tried: ["node-2"] };
    expect(decideWith({ consul: "failed", allowOverlap: true, placed: streak })).toMatchObject({
      state: "move",
      moves: MAX_CONSECUTIVE_MOVES,
      tried: ["node-2"],
    });
    expect(
      decideWith({ allocations: [{ ...allocation("complete"), desiredStatus: "stop" }], placed: streak }),
    ).toMatchObject({
      state: "move",
      tried: ["node-2"],
    });
  });

  test("moves for a policy violation only a running workload on a live node, at most once in five minutes", () => {
    const broken = (more: Partial<MoveInput>) => decideWith({ violatesPolicy: true, ...more });
    expect(broken({ allocations: [allocation("pending")] })).toEqual({ state: "fine" });
    expect(broken({ allocations: [allocation("failed")] })).toMatchObject({ cause: "failed" });
    expect(broken({ consul: "failed" })).toEqual({ state: "wait", cause: "node-failed" });
    const moved = (msAgo: number) =>
      broken({
        allocations: [{ ...allocation("running"), createdAtMs: NOW_MS - msAgo }],
        placed: { ...placed, moves: 1, atMs: NOW_MS - msAgo },
      });
    expect(moved(STABLE_RUN_MS - 1)).toEqual({ state: "wait", cause: "policy", forMs: 1 });
    expect(moved(STABLE_RUN_MS)).toEqual({ state: "move", cause: "policy", atOnce: false, moves: 1, tried: [] });
  });

  test("rebalances only a running workload, after the cool-down and at most once in five minutes, and never gives up", () => {
    const at = (msAgo: number, more: Partial<MoveInput> = {}, moves = 0) =>
      decideWith({ rebalanceCooldownMs: 600_000, placed: { ...placed, moves, atMs: NOW_MS - msAgo }, ...more });
    expect(at(600_000)).toEqual({ state: "move", cause: "rebalance", atOnce: false, moves: 1, tried: [] });
    expect(at(600_000, { allowOverlap: true })).toMatchObject({ atOnce: true });
    expect(at(599_999)).toEqual({ state: "wait", cause: "rebalance", forMs: 1 });
    expect(at(STABLE_RUN_MS - 1, { rebalanceCooldownMs: 0 }, MAX_CONSECUTIVE_MOVES)).toEqual({
      state: "wait",
      cause: "rebalance",
      forMs: 1,
    });
    expect(at(STABLE_RUN_MS, { rebalanceCooldownMs: 0 }, MAX_CONSECUTIVE_MOVES)).toMatchObject({
      state: "move",
      moves: 1,
    });
    expect(at(600_000, { violatesPolicy: true })).toMatchObject({ cause: "policy" });
    expect(at(600_000, { allocations: [allocation("pending")] })).toEqual({ state: "fine" });
  });
});

describe("isMoveInProgress", () => {
  test("is true until the new allocation runs, but for at most a minute", () => {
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
});

describe("describeWait", () => {
  const justMoved = { ...placed, atMs: NOW_MS - 60_000, moves: 1 };
  test.each<[string | undefined, Partial<MoveInput>]>([
    [
      "another node is better, but it stays until 14:46:40 UTC, 2 h after it was placed (rebalance.cooldown_s)",
      { rebalanceCooldownMs: 7_200_000 },
    ],
    [
      "another node is better, but it stays until 13:50:40 UTC, 5 min after it was placed",
      { rebalanceCooldownMs: 0, placed: justMoved },
    ],
    [
      "node-1 breaks the policy, but it stays until 13:50:40 UTC, 5 min after it was placed",
      { violatesPolicy: true, placed: justMoved },
    ],
    [
      "the old allocation may still be running on node-1 until 13:46:57 UTC",
      { consul: "failed", ...disconnectedFor(20_000) },
    ],
    [undefined, { violatesPolicy: true }],
  ])("at 13:46:40 UTC, returns %s", (text, more) => {
    expect(describeWait(decideWith(more), inputWith(more))).toBe(text);
  });
});
