import { TargetMoves } from "../../../../../src/features/steering/ranks/target-moves.js";

const MINUTE_MS = 60_000;
const on = (nodes: string) => new Map([["db", nodes.split(" ").map((node) => ({ node }))]]);

describe("TargetMoves", () => {
  test.each([
    { history: ["a", "a", "b"], expected: [2] },
    { history: ["a", "a b", "b"], expected: [2] },
    { history: ["a b", "b", "a"], expected: [2] },
    { history: ["a b", "b", "b c"], expected: [] },
  ])("finds that a service on $history moves at the observations $expected", ({ history, expected }) => {
    const moves = new TargetMoves();
    expect(history.flatMap((nodes, i) => (moves.observe(on(nodes), i) ? i : []))).toEqual(expected);
  });

  test("counts another zone of an external instance as a move", () => {
    const moves = new TargetMoves();
    const observe = (zone: string) => moves.observe(new Map([["db", [{ node: "managed", zone }]]]), 0);
    expect(["x", "x", "y"].map(observe)).toEqual([false, false, true]);
  });

  test("follows quickly at most twice in half an hour, and for ten minutes", () => {
    const moves = new TargetMoves();
    const quick = [0, 1, 5, 9, 33, 62].map((minute, i) => moves.observe(on(`node-${i}`), minute * MINUTE_MS));
    expect(quick).toEqual([false, true, true, false, false, true]);
    expect([71, 73].map((minute) => moves.state(minute * MINUTE_MS).isFollowedQuickly)).toEqual([true, false]);
  });

  test("gives each leader the same ID for the same place, and none without a service", () => {
    const idAfter = (...history: string[]) => {
      const moves = new TargetMoves();
      for (const nodes of history) moves.observe(nodes ? on(nodes) : new Map(), 0);
      return moves.state(0).id;
    };
    expect(idAfter("a", "b")).toEqual(idAfter("b"));
    expect(idAfter("b", "b c")).toEqual(idAfter("b"));
    expect(idAfter("")).toEqual(undefined);
    expect(idAfter("a")).not.toBe(idAfter("b"));
  });
});
