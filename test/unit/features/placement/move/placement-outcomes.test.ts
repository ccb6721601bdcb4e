/** What a sidecar signs about the nodes that it placed work on, and which moves count. */
import { decodeState, encodeState } from "../../../../../src/beacon/records/state-codec.js";
import type { JobAllocation } from "../../../../../src/agents/nomad/api.js";
import type { PlacedJob } from "../../../../../src/features/placement/move/job-check.js";
import { STABLE_RUN_MS } from "../../../../../src/features/placement/move/move-rules.js";
import type { MoveCause } from "../../../../../src/features/placement/metrics.js";
import { MoveOutcomes, PlacementOutcomes } from "../../../../../src/features/placement/move/placement-outcomes.js";
import { keyOf } from "../../../../harness/links.js";
import { state } from "../../../../harness/records.js";

const DAY_MS = 86_400_000;
const sorted = (...seeds: number[]) => seeds.map(keyOf).sort();

describe("a sidecar that places", () => {
  let monoMs: number;
  let outcomes: PlacementOutcomes;
  beforeEach(() => {
    monoMs = 1_000;
    const keys = new Map([1, 2, 3].map((seed) => [`node-${String(seed)}`, keyOf(seed)]));
    outcomes = new PlacementOutcomes(
      (node) => keys.get(node),
      () => keyOf(3),
      { monoMs: () => monoMs },
    );
  });
  const of = (seed: number) => outcomes.list().find(({ peerKey }) => peerKey === keyOf(seed));

  test("counts what ran, and what failed before it ran elsewhere, each node once", () => {
    outcomes.recordRun("node-2", ["node-1", "node-1"]);
    outcomes.recordRun("node-2", []);
    expect(outcomes.list().map(({ peerKey }) => peerKey)).toEqual(sorted(1, 2));
    expect([of(1), of(2)]).toEqual([
      { peerKey: keyOf(1), ran: 0, failed: 1 },
      { peerKey: keyOf(2), ran: 2, failed: 0 },
    ]);
  });

  test("says nothing of itself, nor of nodes that it does not believe", () => {
    outcomes.recordRun("node-3", ["node-9"]);
    expect(outcomes.list()).toEqual([]);
  });

  test("forgets after a day, and after 64 of one node", () => {
    outcomes.recordRun("node-2", ["node-1"]);
    monoMs += DAY_MS;
    for (let i = 0; i < 64; i += 1) outcomes.recordRun("node-1", []);
    expect(of(1)).toEqual({ peerKey: keyOf(1), ran: 64, failed: 0 });
    expect(of(2)).toBeDefined();
    monoMs += 1;
    expect(of(2)).toBeUndefined();
  });
});

describe("the placement leader", () => {
  let told: [string, readonly string[]][];
  let moves: MoveOutcomes;
  beforeEach(() => {
    told = [];
    moves = new MoveOutcomes({ recordRun: (node, insteadOf) => void told.push([node, insteadOf]) });
  });
  const copy = (clientStatus: string): JobAllocation => ({ clientStatus, createdAtMs: 0 }) as JobAllocation;
  const at = (node: string | undefined, clientStatus = "running") => [
    { id: "web", meta: { placed: { node } }, allocations: [copy(clientStatus)] } as unknown as PlacedJob,
  ];

  test.each<MoveCause>(["failed", "unplaced", "node-failed"])(
    "%s counts once the copy has lasted elsewhere",
    (cause) => {
      moves.recordMove("web", cause, "a", "b");
      moves.check(at("b"), STABLE_RUN_MS - 1);
      moves.check(at("b", "pending"), STABLE_RUN_MS);
      expect(told).toEqual([]);
      moves.check(at("b"), STABLE_RUN_MS);
      moves.check(at("b"), STABLE_RUN_MS);
      expect(told).toEqual([["b", ["a"]]]);
    },
  );

  test("a workload that lasts nowhere is held against nobody; where it lasts in the end, against all before", () => {
    moves.recordMove("web", "failed", "a", "b");
    moves.check(at("b"), 1_000);
    moves.recordMove("web", "failed", "b", "c");
    expect(told).toEqual([]);
    moves.check(at("c"), STABLE_RUN_MS);
    expect(told).toEqual([["c", ["a", "b"]]]);
  });

  test.each<MoveCause>(["stopped", "node-left", "policy", "rebalance"])("%s says nothing against a node", (cause) => {
    moves.recordMove("web", cause, "a", "b");
    moves.check(at("b"), STABLE_RUN_MS);
    expect(told).toEqual([]);
  });

  test("what was stopped, or moved by another sidecar, is no longer this one's to tell", () => {
    for (const node of [undefined, "c"]) {
      moves.recordMove("web", "failed", "a", "b");
      moves.check(at(node), STABLE_RUN_MS);
      moves.check(at("b"), STABLE_RUN_MS);
    }
    expect(told).toEqual([]);
  });
});

describe("in a state", () => {
  const outcome = (seed: number, ran = 1, failed = 2) => ({ peerKey: keyOf(seed), ran, failed });

  test("they survive encoding", () => {
    const workOutcomes = [outcome(1), outcome(2)].sort((a, b) => (a.peerKey < b.peerKey ? -1 : 1));
    expect(decodeState(encodeState(state({ workOutcomes })))).toEqual(state({ workOutcomes }));
  });

  test.each<[string, { peerKey: string; ran: number; failed: number }[]]>([
    ["nothing said", [outcome(1, 0, 0)]],
    ["one key twice", [outcome(1), outcome(1)]],
    ["another order", [outcome(1), outcome(2)].sort((a, b) => (a.peerKey < b.peerKey ? 1 : -1))],
    ["half a key", [{ ...outcome(1), peerKey: keyOf(1).slice(32) }]],
    ["a count that does not fit", [outcome(1, 2 ** 32)]],
  ])("%s is refused", (_, workOutcomes) => {
    expect(() => encodeState(state({ workOutcomes }))).toThrow(/work_outcomes/);
  });
});
