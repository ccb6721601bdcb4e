/** Tests the metrics and log lines that real decisions produce. */
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import type { Evaluator } from "../../../../../src/policy/evaluate/evaluator.js";
import { ruleKindOf, RULE_KINDS, buildRules } from "../../../../../src/policy/evaluate/rules.js";
import { WasmEvaluator } from "../../../../../src/policy/wasm/wasm-evaluator.js";
import { Decisions } from "../../../../../src/features/placement/policies/decisions.js";
import { allMetrics } from "../../../../harness/all-metrics.js";
import { evaluator } from "../../../../harness/candidates.js";
import { bareView, fullView } from "../../../../harness/node-views.js";
import { identity, NOW_MS } from "../../../../harness/records.js";
import { LOOP_FOREVER, singleCandidateModule, OP, wasmModule } from "../../../../harness/wasm-bytes.js";
import { pino } from "pino";
import { partialDeps } from "../../../../harness/selection.js";

function sidecar() {
  const metrics = allMetrics({ defaults: false });
  const lines: { level: number; msg: string; node?: string }[] = [];
  const logger = pino(
    { level: "info" },
    { write: (line: string) => lines.push(JSON.parse(line) as (typeof lines)[number]) },
  );
  let monoMs = 0;
  const decisions = new Decisions(
    partialDeps({
      consul: { kvPut: async () => true, kvDelete: async () => {} },
      self: { identity: identity(1), nodeRef: { node: "node-1", datacenter: "dc1" } },
      stateDir: "", // nothing is kept

      clock: { monoMs: () => (monoMs += 2), nowMs: () => NOW_MS },
      clusterPolicy: undefined,

      metrics,
      logger,
    }),
  );
  const decide = (spawn: Evaluator, nodes: NodeView[] = NODES) => decisions.make({ nodes, spawn });
  const sample = async (name: string) =>
    Object.fromEntries(
      (await metrics.registry.getMetricsAsJSON())
        .filter((metric) => metric.name === `hypercore_ibrl_policy_${name}`)
        .flatMap(({ values }) => values as { labels: object; value: number; metricName?: string }[])
        .filter(({ value, metricName }) => value !== 0 && !String(metricName).endsWith("_bucket"))
        .map(({ labels, value, metricName }) => [
          Object.values(labels).join() || (metricName ?? "_total").split("_").at(-1),
          value,
        ]),
    );
  return { decide, sample, lines, wasm: metrics.wasmObserver };
}
const NODES = [
  fullView({ name: "node-1", key: 1 }),
  fullView({ name: "node-2", key: 2, beacon: { latency: { us: 120_000, source: "measured" } } }),
  bareView("node-3"),
];
const near = (more: object = {}) =>
  evaluator({
    rules: { max_latency_ms: 100, links: [{ node: "node-1", max_latency_ms: 1 }] },
    unknown: { link: "neutral" },
    ...more,
  });

describe("Decisions: metrics and logs", () => {
  test("counts decisions by result and violations by rule, and times each decision", async () => {
    const { decide, sample, lines } = sidecar();
    await decide(near());
    expect(await sample("evaluations_total")).toEqual({ match: 1 });
    expect(await sample("violations_total")).toEqual({ verified_only: 1, max_latency_ms: 2 });
    expect(lines).toEqual([]);
    await decide(near(), [bareView("node-3")]);
    expect(await sample("evaluations_total")).toEqual({ match: 1, "no-match": 1 });
    expect(lines).toMatchObject([
      { level: 40, msg: "no node satisfies the policy: no node was chosen", policies: ["test"], nodes: 1 },
    ]);
    const timed = await sample("decision_seconds");
    expect({ ...timed, sum: Number(timed["sum"]).toFixed(6) }).toEqual({ count: 2, sum: "0.004000" });
  });

  test("counts and logs a violating node that a permissive policy ranks first", async () => {
    const { decide, sample, lines } = sidecar();
    await decide(near({ mode: "permissive" }), [NODES[1] as NodeView]);
    expect(await sample("evaluations_total")).toEqual({ match: 1 });
    expect(await sample("violations_total")).toEqual({ max_latency_ms: 1 });
    expect(lines).toMatchObject([
      { level: 40, node: "node-2", msg: "every node violates the permissive policy: chose the best one anyway" },
    ]);
  });

  test("times each WebAssembly evaluation, and counts faults, killed workers and failed decisions", async () => {
    const { decide, sample, lines, wasm } = sidecar();
    for (const [body, fault, deadlineMs] of [
      [[OP.unreachable], "trap", 60_000],
      [LOOP_FOREVER, "deadline", 200],
    ] as const) {
      const module = new WasmEvaluator(wasmModule(singleCandidateModule([...body])), "m", {
        observer: wasm,
        deadlineMs,
      });
      await expect(decide(module)).rejects.toMatchObject({ fault });
      await module.close();
    }
    const sound = new WasmEvaluator(wasmModule(singleCandidateModule([OP.unreachable])), "m", {
      observer: wasm,
      deadlineMs: 60_000,
    });
    await decide(sound, [NODES[0] as NodeView]);
    await sound.close();
    expect(await sample("wasm_faults_total")).toEqual({ trap: 1, deadline: 1 });
    expect(await sample("wasm_kills_total")).toEqual({ total: 1 });
    expect(await sample("wasm_seconds")).toEqual({ count: 3, sum: expect.any(Number) as number });
    expect(await sample("evaluations_total")).toEqual({ failed: 2, match: 1 });
    expect(lines.map(({ msg }) => msg)).toEqual(Array(2).fill("the policy failed: no node was chosen"));
  });
});

describe("ruleKindOf", () => {
  test("maps every rule that a policy can have to a known kind", () => {
    const all = {
      rules: {
        required_capabilities: ["vm"],
        max_latency_ms: 1,
        max_jitter_ms: 1,
        max_packet_loss: 1,
        max_queue_depth: 1,
        max_price_per_gb: 1,
        min_reputation_score: 1,
        min_bandwidth_mbit: 1,
        max_disputed_links: 1,
        budget: { expected_gb: 1, max_usd: 1 },
        links: [
          { node: "a", max_latency_ms: 1, max_packet_loss: 1 },
          { service: "b", max_latency_ms: 2 },
        ],
        anti_affinity: {},
        spread: { by: "node", max: 1 },
      },
      disputed: "reject",
    };
    const kinds = [true, false].flatMap((verified_only) =>
      buildRules(evaluator({ ...all, verified_only }).policy).map(({ statement }) => ruleKindOf(statement.name)),
    );
    expect(new Set(kinds)).toEqual(new Set(RULE_KINDS.filter((kind) => kind !== "module")));
  });
});
