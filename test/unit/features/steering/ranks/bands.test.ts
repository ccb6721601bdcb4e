import * as fc from "fast-check";
import { type Contender, rankByBands } from "../../../../../src/features/steering/ranks/bands.js";
import { RANK } from "../../../../../src/features/steering/ranks/rank.js";

const TOLERANCE = 10;

/** A number stands for a good node with that score. */
function ranksOfScores(nodes: readonly (number | Partial<Contender>)[]): number[] {
  const contenders = nodes.map((node, i): Contender => {
    const given = typeof node === "number" ? { scorePpm: node } : node;
    return { id: String(i), state: "good", scorePpm: 100, isSchedulable: true, rank: undefined, ...given };
  });
  return [...rankByBands(contenders, TOLERANCE).values()];
}

describe("rankByBands", () => {
  test.each<{ title: string; nodes: (number | Partial<Contender>)[]; expected: number[] }>([
    { title: "ties the nodes of a zone", nodes: [100, 95, 50, 45, 20], expected: [1, 1, 3, 3, 4] },
    { title: "gives a lone best node a runner-up", nodes: [100, 80, 60, 40, 20], expected: [1, 2, 3, 4, 4] },
    {
      title: "gives rank 2 to each band nearer to the best than to the worst",
      nodes: [100, 100, 85, 70, 45, 0],
      expected: [1, 1, 2, 2, 3, 4],
    },
    {
      title: "keeps rank 2 a little beyond half of the way",
      nodes: [100, 100, { scorePpm: 45, rank: 2 }, 0],
      expected: [1, 1, 2, 3],
    },
    {
      title: "takes rank 1 from nodes that are overtaken",
      nodes: [{ rank: 3 }, { rank: 3 }, { scorePpm: 85, rank: 1 }],
      expected: [1, 1, 3],
    },
    {
      title: "forms a band anew if it becomes the best",
      nodes: [{ rank: 3 }, { rank: 3 }, { scorePpm: 85, rank: 3 }],
      expected: [1, 1, 3],
    },
    { title: "ties far nodes despite more noise", nodes: [1_000, 1_000, 300, 270, 250], expected: [1, 1, 3, 3, 4] },
    { title: "does not chain small differences", nodes: [100, 93, 86, 79], expected: [1, 1, 3, 3] },
    {
      title: "keeps a node in its band within the hysteresis",
      nodes: [100, { scorePpm: 85, rank: 1 }, 84],
      expected: [1, 1, 3],
    },
    { title: "has a best node beside a drained one", nodes: [{ isSchedulable: false }, 60, 20], expected: [1, 1, 2] },
    {
      title: "ignores the scores of other states",
      nodes: [1, { state: "noData" }, { state: "poor" }, { state: "refused" }],
      expected: [1, 5, 6, 9],
    },
    {
      title: "orders poor nodes if none is good",
      nodes: [{ state: "poor" }, { state: "poor", scorePpm: 1 }],
      expected: [1, 2],
    },
  ])("$title", ({ nodes, expected }) => {
    expect(ranksOfScores(nodes)).toEqual(expected);
  });

  test("prefers 5 % of 300 nodes although only two score well, so that Nomad's sample has some", () => {
    const ranks = ranksOfScores(Array.from({ length: 300 }, (_, i) => (i < 2 ? 100_000 : 0) - i * 4 * TOLERANCE));
    expect(ranks.slice(0, 17)).toEqual([1, ...Array<number>(14).fill(2), 3, 4]);
  });

  test("ties equal nodes and keeps clearly worse ones out of the best band, whatever their past", async () => {
    const node = fc.record({ scorePpm: fc.nat(60), rank: fc.constantFrom(undefined, ...Object.values(RANK)) });
    const property = fc.property(fc.array(node, { minLength: 1 }), (nodes) => {
      const ranked = ranksOfScores(nodes).map((rank, i) => ({ rank, score: nodes[i]?.scorePpm ?? NaN }));
      for (const a of ranked)
        for (const b of ranked) {
          if (a.score >= b.score) expect(a.rank).toBeLessThanOrEqual(b.rank);
          if (a.score - b.score >= 2 * TOLERANCE) expect(b.rank).not.toBe(RANK.best);
        }
    });
    await fc.assert(property, { seed: 1 });
  });
});
