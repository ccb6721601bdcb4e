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
    expect(history.flatMap((nodes, i) => (moves.observe(on(nodes), i, i) ? i : []))).toEqual(expected);
  });

  test("counts another zone of an external instance as a move", () => {
    const moves = new TargetMoves();
    const observe = (zone: string) => moves.observe(new Map([["db", [{ node: "managed", zone }]]]), 0, 0);
    expect(["x", "x", "y"].map(observe)).toEqual([false, false, true]);
  });

  test("follows quickly at most twice in half an hour, and for ten minutes", () => {
    const moves = new TargetMoves();
    const quick = [0, 1, 5, 9, 33, 62].map((minute, i) => moves.observe(on(`node-${i}`), minute * MINUTE_MS, 0));
    expect(quick).toEqual([false, true, true, false, false, true]);
    expect([71, 73].map((minute) => moves.state(minute * MINUTE_MS).isFollowedQuickly)).toEqual([true, false]);
  });

  test.each([
    { failovers: [1, 8], restedAt: undefined },
    { failovers: [1, 17, 33, 49], restedAt: undefined },
    { failovers: [1, 8, 15], restedAt: 35 },
    { failovers: [1, 15, 29, 48], restedAt: 68 },
    { failovers: [1, 2, 3, 40], restedAt: undefined },
  ])("after failovers in the minutes $failovers, flaps until minute $restedAt", ({ failovers, restedAt }) => {
    const moves = new TargetMoves();
    for (const minute of [0, ...failovers]) moves.observe(on(`node-${minute}`), minute * MINUTE_MS, minute * MINUTE_MS);
    const stateAfter = (minutes: number) => moves.state((failovers.at(-1)! + minutes) * MINUTE_MS);
    expect(stateAfter(19).flapsUntilMs).toBe(restedAt && restedAt * MINUTE_MS);
    expect(stateAfter(20).flapsUntilMs).toBeUndefined();
  });

  test.each([
    { failovers: [1], minute: 10, expected: { isFollowedQuickly: true } },
    { failovers: [1], minute: 11, expected: { isFollowedQuickly: false } },
    { failovers: [1, 2, 3], minute: 22, expected: { isFollowedQuickly: false, flapsUntilMs: 23 * MINUTE_MS } },
    { failovers: [1, 2, 3], minute: 23, expected: { isFollowedQuickly: false } },
    { failovers: [7, 8, 9], minute: 5, expected: { isFollowedQuickly: false } },
  ])("restores the failovers of the minutes $failovers in minute $minute", ({ failovers, minute, expected }) => {
    const [first, next] = [new TargetMoves(), new TargetMoves()];
    for (const at of [0, ...failovers]) first.observe(on(`node-${at}`), at * MINUTE_MS + 777, at * MINUTE_MS);
    next.restore(first.toStored()!, 5, minute * MINUTE_MS);
    const lastMs = Math.max(0, ...failovers.filter((at) => at <= minute)) * MINUTE_MS;
    const from = { node: `node-${failovers.at(-2) ?? 0}` };
    const lastMove = lastMs === 0 ? undefined : { selector: "db", atMs: lastMs, from };
    expect(next.state(5)).toEqual({ id: first.state(0).id, lastMove, ...expected });
  });

  test("stores nothing of a service on many hosts", () => {
    const moves = new TargetMoves();
    moves.observe(on("abcdefghijklmnopq".split("").join(" ")), 0, 0);
    expect(moves.toStored()).toBeUndefined();
  });

  test("gives each leader the same ID for the same place, and none without a service", () => {
    const idAfter = (...history: string[]) => {
      const moves = new TargetMoves();
      for (const nodes of history) moves.observe(nodes ? on(nodes) : new Map(), 0, 0);
      return moves.state(0).id;
    };
    expect(idAfter("a", "b")).toEqual(idAfter("b"));
    expect(idAfter("b", "b c")).toEqual(idAfter("b"));
    expect(idAfter("")).toEqual(undefined);
    expect(idAfter("a")).not.toBe(idAfter("b"));
  });
});
