/**
 * Tests how version 2 policies filter, score and order nodes, how they treat unknown values, and that the order is
 * deterministic.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import type { Candidate, CandidateLink } from "../../../../src/policy/evaluate/candidate.js";
import { decide, type Decision, type Policies } from "../../../../src/policy/decide.js";
import { DECISION } from "../../../../src/policy/decision/decision-codec.js";
import { buildDecisionRecord } from "../../../../src/policy/decision/decision-record.js";
import { replay } from "../../../../src/policy/decision/replay.js";
import { JsonEvaluator } from "../../../../src/policy/evaluate/json-evaluator.js";
import { NoMatchError, requireMatch } from "../../../../src/policy/explain/no-match.js";
import { bareCandidate, candidate, decideOver, evaluator, policyFile } from "../../../harness/candidates.js";
import { fullView, unobserved } from "../../../harness/node-views.js";
import { NOW_MS } from "../../../harness/records.js";

const names = (decision: Decision) => decision.best(100).map(({ candidate: { node } }) => node);
const statusByNode = (decision: Decision) =>
  Object.fromEntries(decision.all().map(({ candidate: { node }, status }) => [node, status]));
const outcomeOf = (decision: Decision, node: string, rule: string) =>
  decision
    .reasonsFor(node)
    ?.flatMap(({ reasons }) => reasons.rules)
    .find((result) => result.rule.name === rule)?.verdict;
const link = (facts: Partial<CandidateLink>): CandidateLink => ({
  state: "agreed",
  latencyUs: undefined,
  lossPpm: undefined,
  ...facts,
});

describe("JsonEvaluator rules", () => {
  const rules: [string, object, Partial<Candidate>, Partial<Candidate>][] = [
    ["max_latency_ms", { max_latency_ms: 10 }, { latencyUs: 10_000 }, { latencyUs: 10_001 }],
    ["max_jitter_ms", { max_jitter_ms: 0 }, { jitterUs: 0 }, { jitterUs: 1 }],
    ["max_packet_loss", { max_packet_loss: 0 }, { lossPpm: 0 }, { lossPpm: 1 }],
    ["max_queue_depth", { max_queue_depth: 0 }, { queueDepth: 0 }, { queueDepth: 1 }],
    ["max_price_per_gb", { max_price_per_gb: 0 }, { priceMicroUsdPerGb: 0 }, { priceMicroUsdPerGb: 1 }],
    ["min_reputation_score", { min_reputation_score: 0.7 }, { reputationPpm: 700_000 }, { reputationPpm: 699_999 }],
    ["min_bandwidth_mbit", { min_bandwidth_mbit: 0.5 }, { freeBandwidthKbit: 500 }, { freeBandwidthKbit: 499 }],
    [
      "required_capabilities",
      { required_capabilities: ["vm", "kvm"] },
      { capabilities: ["kvm", "vm"] },
      { capabilities: ["vm"] },
    ],
    ["max_disputed_links", { max_disputed_links: 1 }, { disputedLinks: 1 }, { disputedLinks: 2 }],
    [
      "budget",
      { budget: { expected_gb: 50, max_usd: 0.5 } },
      { priceMicroUsdPerGb: 10_000 },
      { priceMicroUsdPerGb: 10_001 },
    ],
    [
      "links[0].max_latency_ms",
      { links: [{ node: "db", max_latency_ms: 5 }] },
      { links: [link({ latencyUs: 5_000 })] },
      { links: [link({ latencyUs: 5_001 })] },
    ],
    [
      "links[0].max_packet_loss",
      { links: [{ service: "db", max_packet_loss: 1 }] },
      { links: [link({ lossPpm: 10_000 })] },
      { links: [link({ lossPpm: 10_001 })] },
    ],
    ["anti_affinity", { anti_affinity: { jobs: ["web"] } }, { copies: [0] }, { copies: [1] }],
    ["spread", { spread: { by: "datacenter", max: 2, jobs: ["web"] } }, { copies: [2] }, { copies: [3] }],
  ];
  test.each(rules)(
    "%s has an inclusive limit, and the mode decides what happens to violations and unknown values",
    async (rule, content, passing, failing) => {
      const unknown = Object.fromEntries(
        Object.keys(passing).map((key) => [
          key,
          key === "links" ? [link({})] : key === "copies" ? [undefined] : undefined,
        ]),
      );
      const candidates = [candidate(1, unknown), candidate(2, failing), candidate(3, passing)];
      const enforced = await decideOver(candidates, { spawn: evaluator({ rules: content }) });
      expect(statusByNode(enforced)).toEqual({ "node-1": "excluded", "node-2": "excluded", "node-3": "eligible" });
      expect(["node-1", "node-2", "node-3"].map((node) => outcomeOf(enforced, node, rule))).toEqual([
        "unknown-fails",
        "fail",
        "pass",
      ]);
      const permitted = await decideOver(candidates, { spawn: evaluator({ mode: "permissive", rules: content }) });
      expect(statusByNode(permitted)).toEqual({ "node-1": "eligible", "node-2": "violating", "node-3": "eligible" });
      expect(names(permitted).at(-1)).toBe("node-2");
      expect(outcomeOf(permitted, "node-1", rule)).toBe("unknown-passes");
      expect(permitted.applied[0]?.evaluation.violations.get(rule)).toBe(1);
      expect(enforced.applied[0]?.evaluation.violations.get(rule)).toBe(2);
    },
  );

  test("the setting `unknown` applies to each kind of value separately", async () => {
    const spawn = evaluator({ rules: { max_latency_ms: 10, max_jitter_ms: 10 }, unknown: { latency: "neutral" } });
    const decision = await decideOver([candidate(1, { latencyUs: undefined }), candidate(2, { jitterUs: undefined })], {
      spawn,
    });
    expect(statusByNode(decision)).toEqual({ "node-1": "eligible", "node-2": "excluded" });
  });

  test("an unknown value excludes no node if no rule limits it", async () => {
    const decision = await decideOver(
      [candidate(1, { latencyUs: undefined, jitterUs: undefined, reputationPpm: undefined })],
      { spawn: evaluator() },
    );
    expect(statusByNode(decision)).toEqual({ "node-1": "eligible" });
  });

  test("verified_only defaults to true in enforce mode and to false in permissive mode", async () => {
    const candidates = [candidate(1), bareCandidate(2)];
    expect(statusByNode(await decideOver(candidates, { spawn: evaluator() }))["node-2"]).toBe("excluded");
    expect(statusByNode(await decideOver(candidates, { spawn: evaluator({ verified_only: false }) }))["node-2"]).toBe(
      "eligible",
    );
    expect(statusByNode(await decideOver(candidates, { spawn: evaluator({ mode: "permissive" }) }))["node-2"]).toBe(
      "eligible",
    );
    expect(
      statusByNode(await decideOver(candidates, { spawn: evaluator({ mode: "permissive", verified_only: true }) }))[
        "node-2"
      ],
    ).toBe("violating");
  });

  test("in permissive mode, a node with a rejected key is violating and a dead node is excluded", async () => {
    const candidates = [candidate(1, { trust: "pin-conflict" }), candidate(2, { alive: false }), candidate(3)];
    const decision = await decideOver(candidates, { spawn: evaluator({ mode: "permissive" }) });
    expect(statusByNode(decision)).toEqual({ "node-1": "violating", "node-2": "excluded", "node-3": "eligible" });
  });

  test("a disputed link is unknown, rejected or accepted, as the setting `disputed` says", async () => {
    const disputed = [
      candidate(1, { links: [link({ state: "disputed", latencyUs: 1_000 })] }),
      candidate(2, { links: [link({ latencyUs: 2_000 })] }),
    ];
    const links = [{ node: "db", max_latency_ms: 5 }];
    const of = async (content: object) =>
      statusByNode(await decideOver(disputed, { spawn: evaluator({ rules: { links }, ...content }) }))["node-1"];
    expect(await of({})).toBe("excluded");
    expect(await of({ unknown: { link: "neutral" } })).toBe("eligible");
    expect(await of({ unknown: { link: "neutral" }, disputed: "reject" })).toBe("excluded");
    expect(await of({ disputed: "accept" })).toBe("eligible");
  });

  test("the self-reported reputation counts only if the policy asks for it", async () => {
    const claims = [candidate(1, { reputationPpm: undefined, declaredReputationPpm: 1_000_000 })];
    const rules = { min_reputation_score: 0.9 };
    expect(names(await decideOver(claims, { spawn: evaluator({ rules }) }))).toEqual([]);
    expect(names(await decideOver(claims, { spawn: evaluator({ rules, reputation: "declared" }) }))).toEqual([
      "node-1",
    ]);
  });
});

describe("JsonEvaluator scores", () => {
  const scores = async (candidates: Candidate[], scoring: object, more: object = {}) =>
    Object.fromEntries(
      (await decideOver(candidates, { spawn: evaluator({ scoring, ...more }) }))
        .all()
        .map((r) => [r.candidate.node, r.scorePpm]),
    );

  test("scales prices between the cheapest and the most expensive candidate", async () => {
    const candidates = [
      candidate(1, { priceMicroUsdPerGb: 5_000 }),
      candidate(2, { priceMicroUsdPerGb: 20_000 }),
      candidate(3, { priceMicroUsdPerGb: 8_000 }),
    ];
    expect(await scores(candidates, { price_weight: 3 })).toEqual({
      "node-1": 1_000_000,
      "node-2": 0,
      "node-3": 800_000,
    });
  });
  test("scales over the nodes that pass the rules, so an outlier does not compress the scale", async () => {
    const candidates = [
      candidate(1, { latencyUs: 10_000 }),
      candidate(2, { latencyUs: 40_000 }),
      candidate(3, { latencyUs: 10_000_000 }),
    ];
    expect(await scores(candidates, { latency_weight: 1 }, { rules: { max_latency_ms: 100 } })).toMatchObject({
      "node-1": 1_000_000,
      "node-2": 0,
    });
    expect(
      await scores(candidates, { latency_weight: 1 }, { rules: { max_latency_ms: 100 }, mode: "permissive" }),
    ).toMatchObject({ "node-1": 1_000_000, "node-2": 0, "node-3": 0 });
  });
  test("gives a scale a minimum width, so 0.03 ms hardly changes the score", async () => {
    const near = [candidate(1, { latencyUs: 344 }), candidate(2, { latencyUs: 373 })];
    expect(await scores(near, { latency_weight: 1 })).toEqual({ "node-1": 1_000_000, "node-2": 998_840 });
    const rated = [candidate(1, { reputationPpm: 110_000 }), candidate(2, { reputationPpm: 100_000 })];
    expect(await scores(rated, { reputation_weight: 1 })).toEqual({ "node-1": 220_000, "node-2": 200_000 });
  });
  test("uses a configured range as a fixed, clamped scale, which can be reversed", async () => {
    const candidates = [
      candidate(1, { queueDepth: 5 }),
      candidate(2, { queueDepth: 15 }),
      candidate(3, { queueDepth: 90 }),
    ];
    expect(await scores(candidates, { queue_weight: 1, ranges: { queue_depth: { best: 10, worst: 20 } } })).toEqual({
      "node-1": 1_000_000,
      "node-2": 500_000,
      "node-3": 0,
    });
    expect(await scores(candidates, { queue_weight: 1, ranges: { queue_depth: { best: 20, worst: 10 } } })).toEqual({
      "node-1": 0,
      "node-2": 500_000,
      "node-3": 1_000_000,
    });
  });
  test("scores an unknown value 0 with `reject` and 0.5 with `neutral`", async () => {
    const candidates = [candidate(1), candidate(2, { latencyUs: undefined })];
    expect(await scores(candidates, { latency_weight: 1 })).toEqual({ "node-1": 1_000_000, "node-2": 0 });
    expect(await scores(candidates, { latency_weight: 1 }, { unknown: { latency: "neutral" } })).toEqual({
      "node-1": 1_000_000,
      "node-2": 500_000,
    });
  });
  test("applies the weights of jitter, loss, links and spread", async () => {
    const near = {
      jitterUs: 0,
      lossPpm: 0,
      links: [link({ latencyUs: 0, state: "here" }), link({ latencyUs: 2_000 })],
      copies: [0],
    };
    const far = {
      jitterUs: 30_000,
      lossPpm: 90_000,
      links: [link({ latencyUs: 9_000 }), link({ latencyUs: 0, state: "here" })],
      copies: [3],
    };
    const rules = { links: [{ node: "a" }, { service: "b" }], spread: { by: "node", jobs: ["web"] } };
    for (const weight of ["jitter_weight", "loss_weight", "link_weight", "spread_weight"]) {
      expect({
        weight,
        ...(await scores([candidate(1, near), candidate(2, far)], { [weight]: 1 }, { rules })),
      }).toEqual({ weight, "node-1": 1_000_000, "node-2": 0 });
    }
    const [first] =
      (await decideOver([candidate(1, near)], { spawn: evaluator({ rules, scoring: { link_weight: 1 } }) })).reasonsFor(
        "node-1",
      ) ?? [];
    expect(first?.reasons.terms).toMatchObject([{ value: 2_000 }]); // The farther of the two targets counts.
  });
  test("breaks ties by the preferences in order, and `decimals` sets which scores are tied", async () => {
    const candidates = [
      candidate(1, { priceMicroUsdPerGb: 10_100, jitterUs: 5_000 }),
      candidate(2, { priceMicroUsdPerGb: 10_000, jitterUs: 9_000 }),
      candidate(3, { priceMicroUsdPerGb: 10_000, jitterUs: undefined }),
      candidate(4, { priceMicroUsdPerGb: 90_000 }),
    ];
    const order = async (scoring: object) =>
      names(await decideOver(candidates, { spawn: evaluator({ scoring: { price_weight: 1, ...scoring } }) }));
    expect(await order({ prefer: ["low_jitter"] })).toEqual(["node-1", "node-2", "node-3", "node-4"]);
    expect(await order({ prefer: ["low_jitter"], decimals: 6 })).toEqual(["node-2", "node-3", "node-1", "node-4"]);
    expect(await order({ prefer: ["low_price", "low_jitter"] })).toEqual(["node-2", "node-3", "node-1", "node-4"]);
  });
});

describe("decide with two policies", () => {
  test("applies the rules of both, and takes the score from the spawn policy", async () => {
    const candidates = [
      candidate(1, { latencyUs: 5_000, priceMicroUsdPerGb: 30_000 }),
      candidate(2, { latencyUs: 9_000, priceMicroUsdPerGb: 20_000 }),
      candidate(3, { latencyUs: 50_000, priceMicroUsdPerGb: 1 }),
    ];
    const policies: Policies = {
      cluster: evaluator({ rules: { max_latency_ms: 10 }, scoring: { latency_weight: 1 } }),
      spawn: evaluator({ scoring: { price_weight: 1 } }),
    };
    const decision = await decideOver(candidates, policies);
    expect(decision.best(3).map(({ candidate: { node }, scorePpm }) => [node, scorePpm])).toEqual([
      ["node-2", 1_000_000],
      ["node-1", 0],
    ]);
  });

  test("never lets the spawn policy improve a status from the cluster policy", async () => {
    const content = fc.record({
      mode: fc.constantFrom("enforce", "permissive"),
      rules: fc.record(
        { max_latency_ms: fc.integer({ min: 0, max: 30 }), max_price_per_gb: fc.constantFrom(0.005, 0.02) },
        { requiredKeys: [] },
      ),
      scoring: fc.record({
        price_weight: fc.integer({ min: 0, max: 2 }),
        latency_weight: fc.integer({ min: 0, max: 2 }),
      }),
      verified_only: fc.boolean(),
    });
    const rank = { eligible: 0, violating: 1, excluded: 2 };
    await fc.assert(
      fc.property(content, content, fc.array(someFacts(), { maxLength: 8 }), async (cluster, spawn, facts) => {
        const candidates = facts.map((own, i) => candidate(i + 1, own));
        const alone = statusByNode(await decideOver(candidates, { cluster: evaluator(cluster) }));
        const both = statusByNode(
          await decideOver(candidates, { cluster: evaluator(cluster), spawn: evaluator(spawn) }),
        );
        for (const node of Object.keys(alone)) {
          expect(rank[both[node] ?? "eligible"]).toBeGreaterThanOrEqual(rank[alone[node] ?? "excluded"]);
        }
      }),
    );
  });
});

describe("requireMatch", () => {
  test("throws an error that lists each node's broken rules with value and limit", async () => {
    const spawn = evaluator({
      name: "strict",
      rules: { max_latency_ms: 100, max_price_per_gb: 0.01, required_capabilities: ["gpu"] },
    });
    const decision = await decideOver(
      [
        candidate(1, { latencyUs: 120_000, capabilities: ["gpu"] }),
        candidate(2, { latencyUs: undefined, priceMicroUsdPerGb: 25_000, capabilities: ["vm"] }),
      ],
      { spawn },
    );
    expect(decision.best(1)).toEqual([]);
    expect(() => requireMatch(decision)).toThrow(NoMatchError);
    expect(() => requireMatch(decision)).toThrow(
      "no node satisfies policy strict; nothing is placed\n" +
        "node-1: max_latency_ms: 120 ms > 100 ms\n" +
        "node-2: required_capabilities: missing gpu; max_latency_ms: unknown (at most 100 ms); max_price_per_gb: $0.025/GB > $0.01/GB",
    );
  });
});

describe("Decision", () => {
  test("orders nodes independently of the input order, and best() returns the start of all()", async () => {
    await fc.assert(
      fc.property(
        fc.array(someFacts(), { minLength: 1, maxLength: 12 }),
        fc.iterator(fc.nat(), { minLength: Infinity }),
        fc.nat({ max: 5 }),
        async (facts, random, count) => {
          const candidates = facts.map((own, i) => candidate(i + 1, own));
          const shuffled = candidates
            .map((own) => ({ own, at: random.next().value as number }))
            .sort((a, b) => a.at - b.at)
            .map(({ own }) => own);
          const spawn = () =>
            evaluator({
              mode: "permissive",
              rules: { max_latency_ms: 15 },
              scoring: { latency_weight: 1, price_weight: 1, decimals: 1, prefer: ["high_reputation"] },
            });
          const [one, other] = [
            await decideOver(candidates, { spawn: spawn() }),
            await decideOver(shuffled, { spawn: spawn() }),
          ];
          expect(other.all()).toEqual(one.all());
          expect(other.best(count)).toEqual(
            one
              .all()
              .slice(0, count)
              .filter(({ status }) => status !== "excluded"),
          );
        },
      ),
    );
  });
});

describe("decide while the cluster is too small or too young for reputations", () => {
  const nodes = (scored: number, count = 3, sequence = 61) =>
    Array.from({ length: count }, (_, i) =>
      fullView({ name: `node-${String(i + 1)}`, key: i + 1, beacon: { sequence } }),
    ).map((view, i) => (i < scored ? view : unobserved(view)));
  const of = async (scored: number, content: object = {}) =>
    decide({
      nodes: nodes(scored),
      policies: { spawn: evaluator({ rules: { min_reputation_score: 0.9 }, ...content }) },
      nowMs: NOW_MS,
    });

  test("ignores reputations in rules and scores until the warm-up is over", async () => {
    const among = async (sequence: number, content: object) =>
      decide({ nodes: nodes(1, 4, sequence), policies: { spawn: evaluator(content) }, nowMs: NOW_MS });
    const minimum = {
      rules: { min_reputation_score: 0.9 },
      scoring: { reputation_weight: 1, prefer: ["high_reputation"] },
    };
    const scores = (decision: Decision) => decision.all().map(({ scorePpm }) => scorePpm);
    expect((await among(60, minimum)).count("eligible")).toBe(4);
    expect(new Set(scores(await among(60, minimum))).size).toBe(1);
    expect(statusByNode(await among(61, minimum))).toEqual({
      "node-1": "eligible",
      "node-2": "excluded",
      "node-3": "excluded",
      "node-4": "excluded",
    });
    expect(new Set(scores(await among(61, { mode: "permissive", ...minimum }))).size).toBe(2);
  });
  test("ignores them only with under four nodes or during the warm-up, not if observations are withheld", async () => {
    const eligible = async (all: ReturnType<typeof nodes>) =>
      (
        await decide({
          nodes: all,
          policies: { spawn: evaluator({ rules: { min_reputation_score: 0.9 } }) },
          nowMs: NOW_MS,
        })
      ).count("eligible");
    expect([
      await eligible(nodes(0, 4)),
      await eligible(nodes(0, 4, 60)),
      await eligible([...nodes(0, 4, 60).slice(1), ...nodes(0, 1)]),
    ]).toEqual([0, 4, 0]);
    // A larger cluster needs longer until all nodes have observed each other.
    expect([await eligible(nodes(0, 50, 150)), await eligible(nodes(0, 50, 151))]).toEqual([50, 0]);
  });
  test("excludes nodes if unknown.reputation is `reject`, and says how many nodes a reputation needs", async () => {
    const decision = await of(0, { unknown: { reputation: "reject" } });
    expect(() => requireMatch(decision)).toThrow(
      "min_reputation_score: unknown (at least 0.9; it has no reputation yet, which takes at least 4 nodes and a few minutes)",
    );
  });
  test("accepts three new nodes under every packaged policy", async () => {
    const folder = join(projectRoot(), "nomad/policies");
    const services = new Map([["db", [{ node: "node-1" }, { node: "node-2" }, { node: "node-3" }]]]);
    for (const name of readdirSync(folder).filter((file) => file.endsWith(".json"))) {
      const spawn = new JsonEvaluator(policyFile(JSON.parse(readFileSync(join(folder, name), "utf8")) as object));
      expect({
        name,
        eligible: (await decide({ nodes: nodes(0), policies: { spawn }, services, nowMs: NOW_MS })).count("eligible"),
      }).toEqual({ name, eligible: 3 });
    }
  });
  test("makes a record that replays", async () => {
    const record = buildDecisionRecord(await of(0), { node: "node-1", datacenter: "dc1" });
    expect(await replay(DECISION.decode(DECISION.encode(record)))).toMatchObject({ ok: true, same: true });
  });
});

describe("decide during failover", () => {
  const rules = { max_latency_ms: 5, max_price_per_gb: 0.01, required_capabilities: ["vm"] };
  const candidates = [
    candidate(1, { latencyUs: 6_000, priceMicroUsdPerGb: 20_000 }),
    candidate(2, { latencyUs: 900_000 }),
    candidate(3, { capabilities: [] }),
    bareCandidate(4),
    candidate(5, { alive: false }),
  ];
  const order = async (content: object, more: Candidate[] = []) =>
    names(
      await decideOver(
        [...candidates, ...more],
        { spawn: evaluator({ rules, ...content }) },
        { job: "web", limits: "rank" },
      ),
    );

  test("uses limits only to order the nodes, by the number of broken rules", async () => {
    expect(await order({})).toEqual(["node-2", "node-1"]);
    expect(await order({}, [candidate(6, { latencyUs: 5_000 })])).toEqual(["node-6", "node-2", "node-1"]);
  });
  test("still excludes nodes by the rules that `move` lists", async () => {
    expect(await order({ move: ["max_price_per_gb"] })).toEqual(["node-2"]);
    expect(await order({ move: ["max_latency_ms"] })).toEqual([]);
  });
  test("makes a record that counts the violating nodes and replays", async () => {
    const decision = await decideOver(
      candidates,
      { cluster: evaluator(), spawn: evaluator({ rules }) },
      { job: "web", limits: "rank", move: { from: "node-9", cause: "failed", broken: [] } },
    );
    const record = buildDecisionRecord(decision, { node: "node-1", datacenter: "dc1" });
    expect(record.counts).toEqual({ eligible: 0, violating: 2, excluded: 3 });
    expect(await replay(DECISION.decode(DECISION.encode(record)))).toMatchObject({ ok: true, same: true });
  });
});

describe("Ranking of tied nodes", () => {
  /** The candidates differ only by amounts that are too small to count. */
  const noisy = (n: number, more: Partial<Candidate> = {}) =>
    candidate(n, {
      latencyUs: 300 + n * 50,
      jitterUs: 100 * n,
      queueDepth: n % 2,
      reputationPpm: 1_000_000 - n * 3_000,
      ...more,
    });
  const first = async (candidates: Candidate[], job = "web", content: object = {}) =>
    (await decideOver(candidates, { spawn: evaluator(content) }, { job })).best(1)[0]?.candidate.node;

  test("prefers more free CPU or memory, whichever is scarcer, in steps of 10 %, and then fewer workloads", async () => {
    const free = (n: number, freeCpuPpm: number, freeMemoryPpm: number, workloadCount = 9) =>
      noisy(n, { freeCpuPpm, freeMemoryPpm, workloadCount });
    expect(await first([free(1, 900_000, 200_000), free(2, 310_000, 350_000), free(3, 290_000, 900_000)])).toBe(
      "node-2",
    );
    expect(
      await first([free(1, 390_000, 390_000, 2), free(2, 310_000, 310_000, 1), free(3, 310_000, 310_000, 3)]),
    ).toBe("node-2");
  });
  test("does not treat a node with unknown load as empty", async () => {
    expect(await first([noisy(1), noisy(2, { freeCpuPpm: 0, workloadCount: 50 }), noisy(3)])).toBe("node-2");
    expect(await first([noisy(1), noisy(2, { workloadCount: 50 }), noisy(3)])).toBe("node-2");
  });
  test("orders fully tied nodes differently for each job, so that no node is always first", async () => {
    const all = [1, 2, 3, 4, 5].map((n) => noisy(n));
    const firsts = await Promise.all(Array.from({ length: 500 }, (_, i) => first(all, `ibrl-${String(i)}`)));
    for (const { node } of all) expect(firsts.filter((name) => name === node).length).toBeGreaterThan(70);
  });
  test("applies a preference only if the nodes clearly differ in it", async () => {
    const scoring = { price_weight: 1, prefer: ["low_latency"] };
    expect(await first([noisy(1, { workloadCount: 1 }), noisy(2, { workloadCount: 0 })], "web", { scoring })).toBe(
      "node-2",
    );
    expect(
      await first([noisy(1, { workloadCount: 1 }), noisy(2, { workloadCount: 0, latencyUs: 1_350 })], "web", {
        scoring,
      }),
    ).toBe("node-1");
  });
  test("decidedBy names the key that orders two nodes", async () => {
    const { ranking } = await decideOver(
      [
        noisy(1, { workloadCount: 1 }),
        noisy(2, { workloadCount: 0 }),
        noisy(3, { latencyUs: 9_000 }),
        noisy(4, { alive: false }),
        noisy(5, { workloadCount: 0 }),
      ],
      { spawn: evaluator() },
    );
    expect([0, 2, 3, 4].map((other) => ranking.decidedBy(1, other))).toEqual(["workloads", "score", "status", "hash"]);
  });
});

function someFacts(): fc.Arbitrary<Partial<Candidate>> {
  return fc.record({
    latencyUs: fc.option(fc.integer({ min: 0, max: 30_000 }), { nil: undefined }),
    priceMicroUsdPerGb: fc.option(fc.constantFrom(0, 10_000, 30_000), { nil: undefined }),
    reputationPpm: fc.option(fc.constantFrom(0, 500_000, 1_000_000), { nil: undefined }),
    trust: fc.constantFrom("pinned", "first-use", "no-sidecar", "equivocation"),
    alive: fc.constantFrom(true, false, undefined),
  });
}
