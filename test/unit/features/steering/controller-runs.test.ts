import { generateScenario } from "../../../harness/controller-runs/generate.js";
import { playScenario } from "../../../harness/controller-runs/play.js";

/** Each run fails without the safeguard for its fault. After a change of the generator, choose such seeds again. */
const RUNS = [
  { seed: 11, fault: "checks fail after a deployment" },
  { seed: 5, fault: "a replacement fails to start" },
  { seed: 35, fault: "the leader's Nomad agent stays dead" },
  { seed: 34, fault: "Consul refuses writes for minutes" },
];

describe("two controllers in generated runs", () => {
  test.each(RUNS)("all properties hold in run $seed, in which $fault", async ({ seed }) => {
    const { violations } = await playScenario(generateScenario(seed));
    expect(violations).toEqual([]);
  });

  test("a seed gives the same run again", async () => {
    const first = await playScenario(generateScenario(5));
    expect(first.stops).toBeGreaterThan(0);
    expect(await playScenario(generateScenario(5))).toEqual(first);
  });
});
