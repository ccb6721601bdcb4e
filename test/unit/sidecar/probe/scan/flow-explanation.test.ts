import { explainFlows, type FlowProbe } from "../../../../../src/sidecar/probe/scan/flow-explanation.js";
import { seededRandom } from "../../../../harness/seeded-random.js";

interface Flow {
  /** A number between 0 and 1, by which a switch would choose the flow's path. */
  hash: number;
  isAnswered: boolean;
}

/** Returns the probability that the probe with this number is lost. */
type Loss = (flow: Flow, probe: number) => number;

const SEEDS = [1, 2, 3, 4, 5];

/** Returns 600 probes, which take five flows at a time in turn. Every tenth is a regular probe, on a good path. */
function probesWith(loss: Loss, seed: number): FlowProbe[] {
  const random = seededRandom(seed);
  const regular = { hash: 1, isAnswered: true };
  const flows = new Map<number, Flow>();
  return Array.from({ length: 600 }, (_, probe) => {
    const number = 5 * Math.floor(probe / 30) + (probe % 5);
    const flow =
      probe % 10 === 0 ? regular : flows.getOrInsertComputed(number, () => ({ hash: random(), isAnswered: false }));
    const isLost = random() < loss(flow, probe);
    flow.isAnswered ||= !isLost;
    return { flow: flow === regular ? undefined : flow, isLost };
  });
}

const about = (ratio: number) => expect.closeTo(ratio, 0.5) as number;

describe("explainFlows", () => {
  test.each<[string, Loss, object]>([
    ["a good link", () => 0, { what: "no-loss" }],
    ["a cut link", () => 1, { what: "silence" }],
    ...[0.02, 0.3, 0.9].map((ratio): [string, Loss, object] => [`${ratio} loss`, () => ratio, { what: "even-loss" }]),
    ["an outage", (_, probe) => Number(probe >= 210 && probe < 360), { what: "even-loss" }],
    ["a loss that comes and goes", (_, probe) => (probe % 180 < 60 ? 0.6 : 0), { what: "even-loss" }],
    ["dead paths", ({ hash }) => Number(hash < 0.25), { what: "bad-paths", shareRatio: about(0.25), lossRatio: 1 }],
    ["dead paths on a lossy link", ({ hash }) => (hash < 0.25 ? 1 : 0.05), { what: "bad-paths", lossRatio: about(1) }],
    ["a dead regular flow", ({ hash }) => Number(hash === 1), { what: "bad-paths", lossRatio: 1 }],
    [
      "some failing new flows",
      ({ isAnswered }) => (isAnswered ? 0 : 0.4),
      { what: "new-flows", shareRatio: about(0.4) },
    ],
  ])("explains %s", (_, loss, expected) => {
    for (const seed of SEEDS) expect([seed, explainFlows(probesWith(loss, seed))]).toMatchObject([seed, expected]);
  });

  test.each([
    [0, 600],
    [210, 600],
    [0, 390],
  ])("gives no share if all new flows fail from probe %d to probe %d", (from, to) => {
    const loss: Loss = ({ isAnswered }, probe) => Number(!isAnswered && probe >= from && probe < to);
    expect(explainFlows(probesWith(loss, 1))).toEqual({ what: "new-flows" });
  });

  test("finds no loss without probes", () => {
    expect(explainFlows([])).toEqual({ what: "no-loss" });
  });
});
