/** Tests the successes and failures that a sidecar signs for the nodes on which it placed workloads. */
import { decodeState, encodeState } from "../../../../../src/beacon/records/codecs/state-codec.js";
import type { JobAllocation } from "../../../../../src/agents/nomad/api.js";
import type { PlacedJob } from "../../../../../src/features/pinned-workloads/move/job-check.js";
import { STABLE_RUN_MS } from "../../../../../src/features/pinned-workloads/move/move-rules.js";
import type { MoveCause } from "../../../../../src/features/pinned-workloads/metrics.js";
import {
  MoveOutcomes,
  PlacementOutcomes,
} from "../../../../../src/features/pinned-workloads/move/placement-outcomes.js";
import { keyOf } from "../../../../harness/links.js";
import { state } from "../../../../harness/records.js";
import { manualClock } from "../../../../harness/manual-clock.js";

const DAY_MS = 86_400_000;
const sorted = (...seeds: number[]) => seeds.map(keyOf).sort();

describe("PlacementOutcomes", () => {
  const clock = manualClock();
  let outcomes: PlacementOutcomes;
  beforeEach(() => {
    clock.ms = 1_000;
    const keys = new Map([1, 2, 3].map((seed) => [`node-${String(seed)}`, keyOf(seed)]));
    outcomes = new PlacementOutcomes({
      keyOf: (node) => keys.get(node),
      ownKey: () => keyOf(3),
      clock,
    });
  });
  const of = (seed: number) => outcomes.list().find(({ peerKey }) => peerKey === keyOf(seed));

  test("counts a success for the node that ran the workload, and one failure for each node that failed before", () => {
    outcomes.recordRun("node-2", ["node-1", "node-1"]);
    outcomes.recordRun("node-2", []);
    expect(outcomes.list().map(({ peerKey }) => peerKey)).toEqual(sorted(1, 2));
    expect([of(1), of(2)]).toEqual([
      { peerKey: keyOf(1), ran: 0, failed: 1 },
      { peerKey: keyOf(2), ran: 2, failed: 0 },
    ]);
  });

  test("lists neither its own node nor untrusted nodes", () => {
    outcomes.recordRun("node-3", ["node-9"]);
    expect(outcomes.list()).toEqual([]);
  });

  test("forgets outcomes after a day, and keeps 64 per node", () => {
    outcomes.recordRun("node-2", ["node-1"]);
    clock.ms += DAY_MS;
    for (let i = 0; i < 64; i += 1) outcomes.recordRun("node-1", []);
    expect(of(1)).toEqual({ peerKey: keyOf(1), ran: 64, failed: 0 });
    expect(of(2)).toBeDefined();
    clock.ms += 1;
    expect(of(2)).toBeUndefined();
  });
});

describe("MoveOutcomes", () => {
  let recorded: [string, readonly string[]][];
  let moves: MoveOutcomes;
  beforeEach(() => {
    recorded = [];
    moves = new MoveOutcomes({ recordRun: (node, insteadOf) => void recorded.push([node, insteadOf]) });
  });
  const allocation = (clientStatus: string): JobAllocation => ({ clientStatus, createdAtMs: 0 }) as JobAllocation;
  const at = (node: string | undefined, clientStatus = "running") => [
    { id: "web", meta: { placed: { node } }, allocations: [allocation(clientStatus)] } as unknown as PlacedJob,
  ];

  test.each<MoveCause>(["failed", "unplaced", "node-failed"])(
    "records a move with the cause %s once the workload has run stably on the new node",
    (cause) => {
      moves.recordMove("web", cause, "a", "b");
      moves.recordStableMoves(at("b"), STABLE_RUN_MS - 1);
      moves.recordStableMoves(at("b", "pending"), STABLE_RUN_MS);
      expect(recorded).toEqual([]);
      moves.recordStableMoves(at("b"), STABLE_RUN_MS);
      moves.recordStableMoves(at("b"), STABLE_RUN_MS);
      expect(recorded).toEqual([["b", ["a"]]]);
    },
  );

  test("records nothing until the workload is stable, and then blames every node that it failed on", () => {
    moves.recordMove("web", "failed", "a", "b");
    moves.recordStableMoves(at("b"), 1_000);
    moves.recordMove("web", "failed", "b", "c");
    expect(recorded).toEqual([]);
    moves.recordStableMoves(at("c"), STABLE_RUN_MS);
    expect(recorded).toEqual([["c", ["a", "b"]]]);
  });

  test.each<MoveCause>(["stopped", "node-left", "policy", "rebalance"])(
    "does not blame the node for a move with the cause %s",
    (cause) => {
      moves.recordMove("web", cause, "a", "b");
      moves.recordStableMoves(at("b"), STABLE_RUN_MS);
      expect(recorded).toEqual([]);
    },
  );

  test("records nothing for a workload that was stopped or moved by another sidecar", () => {
    for (const node of [undefined, "c"]) {
      moves.recordMove("web", "failed", "a", "b");
      moves.recordStableMoves(at(node), STABLE_RUN_MS);
      moves.recordStableMoves(at("b"), STABLE_RUN_MS);
    }
    expect(recorded).toEqual([]);
  });
});

describe("encodeState with work outcomes", () => {
  const outcome = (seed: number, ran = 1, failed = 2) => ({ peerKey: keyOf(seed), ran, failed });

  test("preserves the outcomes in a round trip", () => {
    const workOutcomes = [outcome(1), outcome(2)].sort((a, b) => (a.peerKey < b.peerKey ? -1 : 1));
    expect(decodeState(encodeState(state({ workOutcomes })))).toEqual(state({ workOutcomes }));
  });

  test.each<[string, { peerKey: string; ran: number; failed: number }[]]>([
    ["an outcome with both counts 0", [outcome(1, 0, 0)]],
    ["a duplicate key", [outcome(1), outcome(1)]],
    ["unsorted keys", [outcome(1), outcome(2)].sort((a, b) => (a.peerKey < b.peerKey ? 1 : -1))],
    ["a truncated key", [{ ...outcome(1), peerKey: keyOf(1).slice(32) }]],
    ["a count over 32 bits", [outcome(1, 2 ** 32)]],
  ])("rejects %s", (_, workOutcomes) => {
    expect(() => encodeState(state({ workOutcomes }))).toThrow(/work_outcomes/);
  });
});
