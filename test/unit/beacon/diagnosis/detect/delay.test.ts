import { type Behaviour, JudgingNode } from "../../../../harness/judging-node.js";
import { type Random, seededRandom } from "../../../../harness/seeded-random.js";

/** Returns a node whose one link has been `before` for two minutes, and is `after` from now on. */
function changed(before: Behaviour, after: Behaviour): JudgingNode {
  const node = new JudgingNode({ b: (second) => (second < 120 ? before : after)(second) });
  node.everyS = 5;
  return node.pass(120);
}

const throttled = (stopMs: number, cycleMs: number) => (random: Random) => Math.max(0, stopMs - cycleMs * random());

describe("judgeDelay", () => {
  test.each<[string, (random: Random) => number, string]>([
    ["85 % of the replies 100 to 500 ms late", (random) => (random() < 0.85 ? 100 + 400 * random() : 0), "slow"],
    ["all replies 0 to 200 ms late", (random) => 200 * random(), "slow"],
    ["two in three replies 100 ms late", (random) => (random() < 2 / 3 ? 100 : 0), "slow"],
    ["four in five replies 42 ms late", (random) => (random() < 0.8 ? 42 : 0), "slow"],
    ["all replies 15 to 40 ms late", (random) => 15 + 25 * random(), "slow"],
    ["three in four replies 15 ms late", (random) => (random() < 0.75 ? 15 : 0), "slight-delay"],
    ["one reply in five 100 ms late", (random) => (random() < 0.2 ? 100 : 0), "late-tail"],
    ["a sidecar that gets 40 % of each 100 ms", throttled(60, 100), "late-tail"],
    ["a sidecar that gets 25 % of each 100 ms", throttled(75, 100), "late-tail"],
    ["a sidecar that gets 20 % of each 125 ms", throttled(100, 125), "late-tail"],
  ])("reports one steady fault for %s", (_name, extraMs, expected) => {
    for (const random of [1, 2].map(seededRandom)) {
      const node = changed(
        () => 0.3,
        () => 0.3 + extraMs(random),
      );
      const early = node.states(300);
      if (expected !== "slow") expect(early).not.toContain("slow");
      expect(node.states(1_800)).toEqual([expected]);
    }
  });

  test("never gives a milder level to more or longer delays", () => {
    const [shares, delaysMs] = [
      [0.2, 0.4, 0.6, 0.8, 1],
      [5, 15, 30, 60, 200],
    ];
    const levels = shares.map((share) =>
      delaysMs.map((ms) => {
        const random = seededRandom(3);
        const node = changed(
          () => 0.3,
          () => 0.3 + (random() < share ? ms : 0),
        );
        const [fault] = node.pass(600).open();
        return fault === undefined ? 0 : fault.what === "slow" ? 2 : 1;
      }),
    );
    expect(levels).toEqual([
      [0, 0, 1, 1, 1],
      [0, 0, 1, 1, 1],
      [0, 1, 1, 1, 2],
      [0, 1, 1, 2, 2],
      [1, 2, 2, 2, 2],
    ]);
  });

  test.each([
    [80, 120, 2, ["", "slight-delay"]],
    [80, 120, 25, ["", "slight-delay"]],
    [200, 240, 10, ["", "slight-delay"]],
    [150, 250, 10, ["", "slow"]],
    [80, 85, 2, [""]],
    [80, 80, 40, [""]],
    [57, 57, 34, [""]],
  ])("judges a long link that goes from %i to %i ms, with %i ms of jitter", (fromMs, toMs, jitterMs, expected) => {
    const random = seededRandom(1);
    const around = (ms: number) => () => ms + jitterMs * (random() - random());
    expect(changed(around(fromMs), around(toMs)).states(1_800)).toEqual(expected);
  });

  test("has one fault at a time, and no gap, while a delay grows and fades", () => {
    const node = changed(
      () => 0.3,
      (s) => (s < 300 ? 4 : s < 500 ? 30 : s < 700 ? 4 : 0.3),
    );
    expect(node.states(800)).toEqual(["", "slight-delay", "slow", "slight-delay", ""]);
    expect(node.faults()).toMatchObject([
      { what: "slight-delay", sinceS: 120, untilS: 700, usualUs: 300 },
      { what: "slow", sinceS: 300, untilS: 500, usualUs: 300 },
    ]);
  });
});
