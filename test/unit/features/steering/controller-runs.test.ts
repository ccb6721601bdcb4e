import { generateScenario, type Scenario } from "../../../harness/controller-runs/generate.js";
import { generatePinned } from "../../../harness/controller-runs/pinned-groups.js";
import { playScenario } from "../../../harness/controller-runs/play.js";
import { generateFaulty, generateRebalanced } from "../../../harness/controller-runs/rebalanced-jobs.js";
import { generateZones } from "../../../harness/controller-runs/zones.js";

/** Each run fails without the safeguard for its fault. After a change of the generator, choose such seeds again. */
const RUNS = [
  { seed: 94_494, fault: "readiness checks and proxies fail" },
  { seed: 6_813, fault: "a deployment is paused" },
  { seed: 24, fault: "a replacement fails" },
  { seed: 5_203, fault: "the leader's Nomad agent stays dead" },
  { seed: 2, fault: "an operator pauses the moves" },
  { seed: 610_028, fault: "the leader freezes just before it makes a node ineligible" },
  { seed: 743_001, fault: "a best node is out until a group has used up its tries" },
  { seed: 158_545, fault: "replacements fail an ignored check, and the leader dies in a move" },
  { seed: 5_512_547, fault: "the near nodes have a warning, and the leader dies in a move" },
];

/** The seeds were chosen with these blocks. */
function withoutGuard(scenario: Scenario): Scenario {
  return { ...scenario, groups: scenario.groups.map((group) => ({ ...group, hasGuard: false })) };
}

describe("two controllers in generated runs", () => {
  test.each(RUNS)("all properties hold in run $seed, in which $fault", async ({ seed }) => {
    const { violations, stops } = await playScenario(withoutGuard(generateScenario(seed)));
    expect(violations).toEqual([]);
    expect(stops).toBeGreaterThan(1);
  });

  test("an outward move waits while the rank of the most crowded client changes", async () => {
    expect((await playScenario(generateZones(921_140))).violations).toEqual([]);
  });

  test("all properties hold in a run whose groups move inwards and outwards", async () => {
    const { violations, crossings } = await playScenario(generateZones(4));
    expect(violations).toEqual([]);
    expect(new Set(crossings.map(({ isOutward }) => isOutward)).size).toBe(2);
  });

  test("jobs follow although one of their groups is pinned to a dead client", async () => {
    const { violations, stops } = await playScenario(generatePinned(3));
    expect(violations).toEqual([]);
    expect(stops).toBeGreaterThan(1);
  });

  test("all properties hold in a run whose groups are rebalanced after an outage and a round of drains", async () => {
    const { violations, rebalancingStops, evenGroups } = await playScenario(generateRebalanced(2));
    expect([violations, evenGroups]).toEqual([[], [true, true, true]]);
    expect(rebalancingStops.length).toBeGreaterThan(0);
  });

  test("selected jobs leave a client that loses packets, and are even again after its repair", async () => {
    const { violations, stops, rebalancingStops, evenGroups } = await playScenario(generateFaulty(2));
    expect([violations, evenGroups.every(Boolean)]).toEqual([[], true]);
    expect(rebalancingStops.length).toBeGreaterThan(0);
    expect(stops).toBeGreaterThan(rebalancingStops.length);
  });

  test("a seed gives the same run again", async () => {
    const first = await playScenario(generateScenario(5_203));
    expect(first.stops).toBeGreaterThan(0);
    expect(await playScenario(generateScenario(5_203))).toEqual(first);
  });
});
