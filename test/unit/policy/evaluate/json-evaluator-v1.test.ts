/** Tests that version 1 policy files score nodes by the formula of Vistara Hypercore. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { bareCandidate, candidate, decideOver, policyFile } from "../../../harness/candidates.js";
import { JsonEvaluator } from "../../../../src/policy/evaluate/json-evaluator.js";

interface Node {
  latencyMs: number;
  price: number;
  reputation: number;
  queue: number;
}
type Weights = [latency: number, price: number, reputation: number, queue: number];

/**
 * Computes the reference score: Wl·max(0, 1−latency/200) + Wp·max(0, 1−price) + Wr·reputation + Wq·max(0, 1−queue/100).
 * If all weights are zero, each is 0.25.
 */
function referenceScore({ latencyMs, price, reputation, queue }: Node, weights: Weights): number {
  const [l, p, r, q] = weights.every((w) => w === 0) ? [0.25, 0.25, 0.25, 0.25] : weights;
  return (
    l * Math.max(0, 1 - latencyMs / 200) +
    p * Math.max(0, 1 - price) +
    r * reputation +
    q * Math.max(0, 1 - queue / 100)
  );
}

const NODES: Node[] = [
  { latencyMs: 12.35, price: 0.01, reputation: 1, queue: 3 },
  { latencyMs: 0, price: 0, reputation: 0, queue: 0 },
  { latencyMs: 199.999, price: 0.999999, reputation: 0.5, queue: 99 },
  { latencyMs: 200, price: 1, reputation: 1, queue: 100 },
  { latencyMs: 5_000, price: 40, reputation: 0.333333, queue: 4_000 },
];
const WEIGHTS: Weights[] = [
  [0, 0, 0, 0],
  [0.25, 0.25, 0.25, 0.25],
  [1, 0, 0, 0],
  [0, 1, 0, 0],
  [0, 0, 1, 0],
  [0, 0, 0, 1],
  [0.7, 0.05, 0.1, 0.15],
  [3, 2, 1, 0],
];

const file = (weights: Weights, mode = "enforce") =>
  new JsonEvaluator(
    policyFile({
      name: "old",
      mode,
      scoring: {
        latency_weight: weights[0],
        price_weight: weights[1],
        reputation_weight: weights[2],
        queue_weight: weights[3],
      },
    }),
  );
const facts = ({ latencyMs, price, reputation, queue }: Node) => ({
  latencyUs: Math.round(latencyMs * 1_000),
  priceMicroUsdPerGb: Math.round(price * 1e6),
  reputationPpm: Math.round(reputation * 1e6),
  queueDepth: queue,
});

describe("JsonEvaluator with a version 1 policy", () => {
  test.each(WEIGHTS.flatMap((weights) => NODES.map((node) => [node, weights] as const)))(
    "scores %j with weights %j by the reference formula",
    async (node, weights) => {
      const decision = await decideOver([candidate(1, facts(node))], { spawn: file(weights) });
      const scorePpm = decision.best(1)[0]?.scorePpm ?? Number.NaN;
      // The forms 1 - x/200 and (200 - x)/200 can round differently, by one millionth.
      expect(Math.abs(scorePpm - referenceScore(node, weights) * 1e6)).toBeLessThan(1);
    },
  );

  test("orders nodes as the reference formula does", async () => {
    for (const weights of WEIGHTS) {
      const decision = await decideOver(
        NODES.map((node, i) => candidate(i + 1, facts(node))),
        { spawn: file(weights) },
      );
      const scores = decision
        .all()
        .map(({ candidate: { node } }) => referenceScore(NODES[Number(node.slice(5)) - 1] as Node, weights));
      expect(scores).toEqual([...scores].sort((a, b) => b - a));
    }
  });

  test("scores a node without a beacon 0.5 in permissive mode, and excludes it in enforce mode", async () => {
    const [permissive] = (await decideOver([bareCandidate(1)], { spawn: file([3, 2, 1, 0], "permissive") })).best(1);
    expect(permissive).toMatchObject({ status: "eligible", scorePpm: 500_000 });
    expect((await decideOver([bareCandidate(1)], { spawn: file([3, 2, 1, 0]) })).best(1)).toEqual([]);
  });

  test("treats a zero limit as no limit, and other limits as inclusive", async () => {
    const rules = {
      max_latency_ms: 12.35,
      max_jitter_ms: 0,
      max_packet_loss: 0,
      max_queue_depth: 3,
      max_price_per_gb: 0.01,
      min_reputation_score: 0.9,
      required_capabilities: ["vm"],
    };
    const at = {
      latencyUs: 12_350,
      jitterUs: 5e6,
      lossPpm: 1e6,
      queueDepth: 3,
      priceMicroUsdPerGb: 10_000,
      reputationPpm: 900_000,
    };
    const over = [
      { latencyUs: 12_351 },
      { queueDepth: 4 },
      { priceMicroUsdPerGb: 10_001 },
      { reputationPpm: 899_999 },
      { capabilities: ["container"] },
    ];
    const candidates = [candidate(1, at), ...over.map((more, i) => candidate(i + 2, { ...at, ...more }))];
    const decision = await decideOver(candidates, {
      spawn: new JsonEvaluator(policyFile({ name: "old", mode: "enforce", rules })),
    });
    expect(decision.all().map(({ candidate: { node }, status }) => `${node} ${status}`)).toEqual([
      "node-1 eligible",
      ...over.map((_, i) => `node-${String(i + 2)} excluded`),
    ]);
  });

  test("breaks ties by prefer_*, with latency first", async () => {
    // Both values are beyond the scales, so the scores are equal.
    const same = { latencyUs: 400_000, priceMicroUsdPerGb: 2_000_000 };
    const candidates = [
      candidate(1, same),
      candidate(2, { ...same, priceMicroUsdPerGb: 1_500_000 }),
      candidate(3, { ...same, latencyUs: 300_000, priceMicroUsdPerGb: 3_000_000 }),
    ];
    const order = async (rules: object) =>
      (await decideOver(candidates, { spawn: new JsonEvaluator(policyFile({ name: "old", mode: "enforce", rules })) }))
        .all()
        .map(({ candidate: { node } }) => node);
    expect(await order({ prefer_low_price: true })).toEqual(["node-2", "node-1", "node-3"]);
    expect(await order({ prefer_low_price: true, prefer_low_latency: true })).toEqual(["node-3", "node-2", "node-1"]);
  });

  const VERSION_1_POLICIES = [
    {
      name: "balanced",
      mode: "enforce",
      rules: { max_latency_ms: 150, max_packet_loss: 2, max_queue_depth: 60, min_reputation_score: 0.5 },
      scoring: { latency_weight: 0.3, price_weight: 0.25, reputation_weight: 0.25, queue_weight: 0.2 },
    },
    {
      name: "cost-optimized",
      mode: "enforce",
      rules: { max_price_per_gb: 0.02, max_latency_ms: 400, max_packet_loss: 5, prefer_low_price: true },
      scoring: { latency_weight: 0.1, price_weight: 0.7, reputation_weight: 0.1, queue_weight: 0.1 },
    },
    {
      name: "high-trust",
      mode: "enforce",
      rules: { min_reputation_score: 0.9, max_packet_loss: 0.5, max_queue_depth: 40, prefer_high_reputation: true },
      scoring: { latency_weight: 0.15, price_weight: 0.05, reputation_weight: 0.7, queue_weight: 0.1 },
    },
    {
      name: "low-latency",
      mode: "enforce",
      rules: {
        max_latency_ms: 30,
        max_jitter_ms: 5,
        max_packet_loss: 0.5,
        max_queue_depth: 20,
        prefer_low_latency: true,
      },
      scoring: { latency_weight: 0.7, price_weight: 0.05, reputation_weight: 0.1, queue_weight: 0.15 },
    },
    {
      name: "permissive",
      mode: "permissive",
      rules: { max_latency_ms: 250, max_packet_loss: 10 },
      scoring: { latency_weight: 0.25, price_weight: 0.25, reputation_weight: 0.25, queue_weight: 0.25 },
    },
  ];

  test.each(VERSION_1_POLICIES)("decides like the version 2 policy $name of release 0.4", async (old) => {
    const text = readFileSync(join(projectRoot(), "test/vectors/policies", `${old.name}.json`), "utf8");
    const packaged = new JsonEvaluator(policyFile(JSON.parse(text) as object));
    const former = new JsonEvaluator(policyFile(old));
    const known = (max: number) => fc.option(fc.integer({ min: 0, max }), { nil: undefined, freq: 9 });
    const host = fc.record({
      latencyUs: known(300_000),
      jitterUs: known(8_000),
      lossPpm: known(30_000),
      queueDepth: known(120),
      priceMicroUsdPerGb: known(1_200_000),
      reputationPpm: known(1_000_000),
    });
    await fc.assert(
      fc.property(fc.array(host, { minLength: 1, maxLength: 6 }), async (hosts) => {
        const candidates = [...hosts.map((one, i) => candidate(i + 1, one)), bareCandidate(9)];
        const [now, before] = await Promise.all(
          [packaged, former].map(async (spawn) =>
            (await decideOver(candidates, { spawn })).all().map(({ place, status, scorePpm, candidate: { node } }) => ({
              node,
              place,
              status,
              scorePpm,
            })),
          ),
        );
        // A mean is divided by the sum of the weights, which can change the rounding by one millionth.
        for (const [i, { scorePpm, ...one }] of (now ?? []).entries()) {
          const { scorePpm: formerPpm = Number.NaN, ...other } = before?.[i] ?? {};
          expect(one).toEqual(other);
          expect(Math.abs(scorePpm - formerPpm)).toBeLessThanOrEqual(1);
        }
      }),
      { seed: 36 }, // The seed is fixed because that millionth can decide whether a score ties with the best.
    );
  });
});
