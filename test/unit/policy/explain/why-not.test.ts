/** Tests that every reported threshold is exact: the node ranks first at that value, and not one unit beyond it. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { WasmEvaluator } from "../../../../src/policy/wasm/wasm-evaluator.js";
import { whyNot } from "../../../../src/policy/explain/why-not.js";
import { whyNotDocument, whyNotText } from "../../../../src/cli/placement/decisions/ranking.js";
import type { Candidate } from "../../../../src/policy/evaluate/candidate.js";
import { bareCandidate, candidate, decideOver, evaluator } from "../../../harness/candidates.js";

const near = () =>
  evaluator({
    rules: { max_latency_ms: 100 },
    scoring: { latency_weight: 1, ranges: { latency_ms: { best: 0, worst: 200 } } },
  });

describe("whyNot", () => {
  test("reports the broken rule with value and limit, and the threshold at which the node would be first", async () => {
    const decision = await decideOver(
      [candidate(1, { latencyUs: 96_500 }), candidate(2, { latencyUs: 120_000 }), candidate(3, { latencyUs: 99_000 })],
      { spawn: near() },
    );
    const answer = await whyNot(decision, "node-2");
    // Scores within 0.02 are tied, and the tie-breaker puts node-1 before node-2.
    expect(answer).toMatchObject({
      standing: { status: "excluded" },
      first: { candidate: { node: "node-1" } },
      placeIfMet: 3,
      changes: [{ fact: "latency", from: 120_000, to: 92_500 }],
    });
    expect(answer && whyNotText(answer, decision)).toBe(
      "node-2 is excluded. node-1 is first.\n  latency is 120 ms, at most 100 ms is allowed\nIf the node's values were exactly at these limits, it would be number 3.\n  latency is 120 ms; at 92.5 ms or less it would be first.",
    );
  });

  test("suggests no change for the first node, and returns undefined for a node that is not a candidate", async () => {
    const decision = await decideOver([candidate(1)], { spawn: near() });
    expect(await whyNot(decision, "node-1")).toMatchObject({ placeIfMet: 1, changes: [], failures: [] });
    expect(await whyNot(decision, "node-9")).toBeUndefined();
  });

  test("assumes that non-numeric rules are satisfied, and finds a threshold for an unknown value", async () => {
    const spawn = evaluator({
      rules: { required_capabilities: ["gpu"] },
      scoring: { price_weight: 1, ranges: { price_per_gb: { best: 0, worst: 0.1 } } },
    });
    const decision = await decideOver(
      [candidate(1, { priceMicroUsdPerGb: 8_000, capabilities: ["gpu"] }), bareCandidate(2)],
      { spawn },
    );
    const answer = await whyNot(decision, "node-2");
    expect(answer?.failures.map(({ result }) => result.rule.name)).toEqual(["verified_only", "required_capabilities"]);
    // At about the same price the nodes are tied, and the tie-breaker puts node-1 before node-2.
    expect(answer).toMatchObject({ placeIfMet: 2, changes: [{ fact: "price", from: undefined, to: 6_000 }] });
    expect(whyNotDocument(answer as NonNullable<typeof answer>)).toMatchObject({
      publicKey: null,
      place: null,
      scorePpm: null,
      first: "node-1",
      changes: [{ from: null }],
    });
  });

  test("satisfies the stricter limit if two policies limit the same value", async () => {
    const upTo = (ms: number) => evaluator({ rules: { max_latency_ms: ms } });
    for (const [cluster, spawn] of [
      [upTo(50), upTo(100)],
      [upTo(100), upTo(50)],
    ]) {
      const decision = await decideOver([candidate(1), candidate(2, { latencyUs: 120_000 })], { cluster, spawn });
      const answer = await whyNot(decision, "node-2");
      expect(answer?.failures.map(({ role }) => role)).toEqual(["cluster", "spawn"]);
      expect(answer?.placeIfMet).toBe(2);
    }
  });

  test.each([
    ["a link", (max: number) => ({ links: [{ node: "db", max_latency_ms: max }] }), "links"],
    ["copies", (max: number) => ({ spread: { by: "node", max } }), "copies"],
  ] as const)("satisfies the stricter limit if two policies limit %s", async (_, rules, of) => {
    const facts = (value: number): Partial<Candidate> =>
      of === "copies" ? { copies: [value] } : { links: [{ state: "agreed", latencyUs: value * 1_000, lossPpm: 0 }] };
    for (const [cluster, spawn] of [
      [1, 5],
      [5, 1],
    ] as const) {
      const policies = { cluster: evaluator({ rules: rules(cluster) }), spawn: evaluator({ rules: rules(spawn) }) };
      const far = candidate(2, { latencyUs: 90_000, ...facts(9) });
      const decision = await decideOver([candidate(1, facts(0)), far], policies, { job: "web" });
      const answer = await whyNot(decision, "node-2");
      expect(answer?.failures).toHaveLength(2);
      expect(answer?.placeIfMet).toBe(2);
    }
  });

  test("never quotes a default price in a reason or a suggestion", async () => {
    const spawn = () => evaluator({ scoring: { price_weight: 1, ranges: { price_per_gb: { best: 0, worst: 0.1 } } } });
    const answerFor = async (first: Partial<Candidate>, second: Partial<Candidate>) => {
      const decision = await decideOver(
        [
          candidate(1, { priceMicroUsdPerGb: 10_000, ...first }),
          candidate(2, { priceMicroUsdPerGb: 50_000, ...second }),
        ],
        { spawn: spawn() },
      );
      const answer = await whyNot(decision, "node-2");
      return answer && whyNotText(answer, decision);
    };
    expect(await answerFor({}, {})).toMatch(
      / {2}price \$0\.05\/GB instead of \$0\.01\/GB\n {2}price is \$0\.05\/GB; at .* it would be first\./,
    );
    expect(await answerFor({ isDefaultPrice: true }, {})).toBe(
      "node-2 is number 2. node-1 is first.\n  price $0.05/GB instead of not set\nImproving any one measurement would not be enough to rank the node first.",
    );
    expect(await answerFor({}, { isDefaultPrice: true })).toContain("\n  price not set instead of $0.01/GB\n");
  });

  test("explains that a price limit excludes a node because it has only the default price", async () => {
    const spawn = evaluator({ rules: { max_price_per_gb: 0.005 } });
    const decision = await decideOver(
      [candidate(1, { priceMicroUsdPerGb: 1_000 }), candidate(2, { isDefaultPrice: true })],
      { spawn },
    );
    const answer = await whyNot(decision, "node-2");
    expect(answer && whyNotText(answer, decision)).toContain("\n  nobody set a price, at most $0.005/GB is allowed\n");
  });

  test("finds a threshold for a WebAssembly policy, without claiming that better values work too", async () => {
    const spawn = new WasmEvaluator(
      readFileSync(join(projectRoot(), "nomad/policies/wasm/low-latency.wasm")),
      "low-latency",
      { deadlineMs: 60_000 },
    );
    try {
      const decision = await decideOver(
        [candidate(1), candidate(2, { latencyUs: 20_000 }), candidate(3, { latencyUs: 1, alive: false })],
        { spawn },
      );
      const answer = await whyNot(decision, "node-2");
      expect(answer && whyNotText(answer, decision)).toBe(
        "node-2 is number 2. node-1 is first.\n  the module's score 0.675 instead of 0.825\n  latency is 20 ms; at 8.666 ms it would be first.",
      );
    } finally {
      await spawn.close();
    }
  });

  test("finds exact thresholds for any set of candidates", async () => {
    const facts = fc.record({
      latencyUs: fc.integer({ min: 0, max: 200_000 }),
      priceMicroUsdPerGb: fc.integer({ min: 0, max: 50_000 }),
      reputationPpm: fc.integer({ min: 0, max: 1_000_000 }),
    });
    const spawn = () =>
      evaluator({
        rules: { max_latency_ms: 100, max_price_per_gb: 0.03 },
        scoring: { latency_weight: 2, price_weight: 1, reputation_weight: 1 },
      });
    await fc.assert(
      fc.property(fc.array(facts, { minLength: 2, maxLength: 6 }), async (all) => {
        const candidates = all.map((own, i) => candidate(i + 1, own));
        const answer = await whyNot(await decideOver(candidates, { spawn: spawn() }), "node-2");
        if (answer === undefined || answer.failures.length > 0) return;
        for (const { fact, to, higherIsBetter } of answer.changes) {
          const key = (
            { latency: "latencyUs", price: "priceMicroUsdPerGb", reputation: "reputationPpm" } as Record<string, string>
          )[fact];
          if (key === undefined) throw new Error(`${fact} is in no term`);
          const firstAt = async (value: number) =>
            (
              await decideOver(
                candidates.map((one) => (one.node === "node-2" ? { ...one, [key]: value } : one)),
                { spawn: spawn() },
              )
            ).placeOf("node-2") === 1;
          expect(await firstAt(to)).toBe(true);
          expect(await firstAt(to + (higherIsBetter ? -1 : 1))).toBe(false);
        }
      }),
      { numRuns: 40 },
    );
  });
});
