import { generateScenario } from "../../../harness/controller-runs/generate.js";
import { playScenario } from "../../../harness/controller-runs/play.js";

describe("two controllers in generated runs", () => {
  test("a seed gives the same run again, and all properties hold in it", async () => {
    const first = await playScenario(generateScenario(1));
    expect(first.violations).toEqual([]);
    expect(first.stops).toBeGreaterThan(0);
    expect(await playScenario(generateScenario(1))).toEqual(first);
  });
});
