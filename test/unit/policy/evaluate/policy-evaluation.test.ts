/** Filter, score, order: what each rule of version 2 does, what unknown means, and that nothing depends on chance. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import fc from "fast-check";
import { projectRoot } from "../../../../src/dev/project-root.js";
import type { Candidate, LinkFact } from "../../../../src/policy/evaluate/candidate.js";
import { decide, type Decision, type Policies } from "../../../../src/policy/decide.js";
import { DECISION } from "../../../../src/policy/decision/decision-codec.js";
import { buildDecisionRecord } from "../../../../src/policy/decision/decision-record.js";
import { replay } from "../../../../src/policy/decision/replay.js";
import { JsonEvaluator } from "../../../../src/policy/evaluate/json-evaluator.js";
import { NoMatchError, requireMatch } from "../../../../src/policy/no-match.js";
import { bareCandidate, candidate, decideOver, evaluator, policyFile } from "../../../harness/candidates.js";
import { fullView, unobserved } from "../../../harness/node-views.js";
import { NOW_MS } from "../../../harness/records.js";

const names = (decision: Decision) => decision.best(100).map(({ candidate: { node } }) => node);
const standing = (decision: Decision) =>
  Object.fromEntries(decision.all().map(({ candidate: { node }, status }) => [node, status]));
const verdict = (decision: Decision, node: string, rule: string) =>
  decision
    .reasonsFor(node)
    ?.flatMap(({ reasons }) => reasons.rules)
    .find((result) => result.rule.name === rule)?.verdict;
const link = (facts: Partial<LinkFact>): LinkFact => ({
  state: "agreed",
  latencyUs: undefined,
  lossPpm: undefined,
  ...facts,
});

describe("rules", () => {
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
    "%s is inclusive, and excludes, ranks last or rejects the unknown by mode",
    async (rule, content, passing, failing) => {
      const unknown = Object.fromEntries(
        Object.keys(passing).map((key) => [
          key,
          key === "links" ? [link({})] : key === "copies" ? [undefined] : undefined,
        ]),
      );
      const candidates = [candidate(1, unknown), candidate(2, failing), candidate(3, passing)];
      const enforced = await decideOver(candidates, { spawn: evaluator({ rules: content }) });
      expect(standing(enforced)).toEqual({ "node-1": "excluded", "node-2": "excluded", "node-3": "eligible" });
      expect(["node-1", "node-2", "node-3"].map((node) => verdict(enforced, node, rule))).toEqual([
        "unknown-fails",
        "fail",
        "pass",
      ]);
      const permitted = await decideOver(candidates, { spawn: evaluator({ mode: "permissive", rules: content }) });
      expect(standing(permitted)).toEqual({ "node-1": "eligible", "node-2": "violating", "node-3": "eligible" });
      expect(names(permitted).at(-1)).toBe("node-2");
      expect(verdict(permitted, "node-1", rule)).toBe("unknown-passes");
      expect(permitted.applied[0]?.evaluation.violations.get(rule)).toBe(1);
      expect(enforced.applied[0]?.evaluation.violations.get(rule)).toBe(2);
    },
  );

  test("unknown is handled by subject", async () => {
    const spawn = evaluator({ rules: { max_latency_ms: 10, max_jitter_ms: 10 }, unknown: { latency: "neutral" } });
    const decision = await decideOver([candidate(1, { latencyUs: undefined }), candidate(2, { jitterUs: undefined })], {
      spawn,
    });
    expect(standing(decision)).toEqual({ "node-1": "eligible", "node-2": "excluded" });
  });

  test("an unknown value without a rule about it excludes nobody", async () => {
    const decision = await decideOver(
      [candidate(1, { latencyUs: undefined, jitterUs: undefined, reputationPpm: undefined })],
      { spawn: evaluator() },
    );
    expect(standing(decision)).toEqual({ "node-1": "eligible" });
  });

  test("enforce takes verified records only unless told otherwise, permissive the other way round", async () => {
    const candidates = [candidate(1), bareCandidate(2)];
    expect(standing(await decideOver(candidates, { spawn: evaluator() }))["node-2"]).toBe("excluded");
    expect(standing(await decideOver(candidates, { spawn: evaluator({ verified_only: false }) }))["node-2"]).toBe(
      "eligible",
    );
    expect(standing(await decideOver(candidates, { spawn: evaluator({ mode: "permissive" }) }))["node-2"]).toBe(
      "eligible",
    );
    expect(
      standing(await decideOver(candidates, { spawn: evaluator({ mode: "permissive", verified_only: true }) }))[
        "node-2"
      ],
    ).toBe("violating");
  });

  test("a node that was caught lying is no candidate like others in any mode, and a dead one is none at all", async () => {
    const candidates = [candidate(1, { trust: "pin-conflict" }), candidate(2, { alive: false }), candidate(3)];
    const decision = await decideOver(candidates, { spawn: evaluator({ mode: "permissive" }) });
    expect(standing(decision)).toEqual({ "node-1": "violating", "node-2": "excluded", "node-3": "eligible" });
  });

  test("a disputed link is unknown, refused or believed, as the policy says", async () => {
    const disputed = [
      candidate(1, { links: [link({ state: "disputed", latencyUs: 1_000 })] }),
      candidate(2, { links: [link({ latencyUs: 2_000 })] }),
    ];
    const links = [{ node: "db", max_latency_ms: 5 }];
    const of = async (content: object) =>
      standing(await decideOver(disputed, { spawn: evaluator({ rules: { links }, ...content }) }))["node-1"];
    expect(await of({})).toBe("excluded");
    expect(await of({ unknown: { link: "neutral" } })).toBe("eligible");
    expect(await of({ unknown: { link: "neutral" }, disputed: "reject" })).toBe("excluded");
    expect(await of({ disputed: "accept" })).toBe("eligible");
  });

  test("the declared reputation counts only where the policy asks for it", async () => {
    const claims = [candidate(1, { reputationPpm: undefined, declaredReputationPpm: 1_000_000 })];
    const rules = { min_reputation_score: 0.9 };
    expect(names(await decideOver(claims, { spawn: evaluator({ rules }) }))).toEqual([]);
    expect(names(await decideOver(claims, { spawn: evaluator({ rules, reputation: "declared" }) }))).toEqual([
      "node-1",
    ]);
  });
});

describe("scores", () => {
  const scores = async (candidates: Candidate[], scoring: object, more: object = {}) =>
    Object.fromEntries(
      (await decideOver(candidates, { spawn: evaluator({ scoring, ...more }) }))
        .all()
        .map((r) => [r.candidate.node, r.scorePpm]),
    );

  test("prices of half a cent and two cents are far apart where they are the best and the worst", async () => {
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
  test("scales are made over those that pass: an outlier that was excluded squeezes nobody", async () => {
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
  test("no workload feels a difference of 0.03 ms: a scale has a least width", async () => {
    const near = [candidate(1, { latencyUs: 344 }), candidate(2, { latencyUs: 373 })];
    expect(await scores(near, { latency_weight: 1 })).toEqual({ "node-1": 1_000_000, "node-2": 998_840 });
    const rated = [candidate(1, { reputationPpm: 110_000 }), candidate(2, { reputationPpm: 100_000 })];
    expect(await scores(rated, { reputation_weight: 1 })).toEqual({ "node-1": 220_000, "node-2": 200_000 });
  });
  test("a given range is fixed, clamped, and may point the other way", async () => {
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
  test("the unknown scores 0 where it is rejected and 0.5 where it is neutral", async () => {
    const candidates = [candidate(1), candidate(2, { latencyUs: undefined })];
    expect(await scores(candidates, { latency_weight: 1 })).toEqual({ "node-1": 1_000_000, "node-2": 0 });
    expect(await scores(candidates, { latency_weight: 1 }, { unknown: { latency: "neutral" } })).toEqual({
      "node-1": 1_000_000,
      "node-2": 500_000,
    });
  });
  test("jitter, loss, links and spread have weights", async () => {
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
    expect(first?.reasons.terms).toMatchObject([{ value: 2_000 }]); // the farther of the two
  });
  test("preferences decide between equal scores in their order, and fewer decimals make more of them", async () => {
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

describe("two policies", () => {
  test("the candidates satisfy both, and the score is the spawn's", async () => {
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

  test("a spawn's policy never loosens the cluster's, whatever either says", async () => {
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
      fc.asyncProperty(content, content, fc.array(someFacts(), { maxLength: 8 }), async (cluster, spawn, facts) => {
        const candidates = facts.map((own, i) => candidate(i + 1, own));
        const alone = standing(await decideOver(candidates, { cluster: evaluator(cluster) }));
        const both = standing(await decideOver(candidates, { cluster: evaluator(cluster), spawn: evaluator(spawn) }));
        for (const node of Object.keys(alone)) {
          expect(rank[both[node] ?? "eligible"]).toBeGreaterThanOrEqual(rank[alone[node] ?? "excluded"]);
        }
      }),
    );
  });
});

test("no match under enforce is an error that lists each node's broken rules with value and limit", async () => {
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

test("the order is the same whatever order the nodes came in, and the best few are its beginning", async () => {
  await fc.assert(
    fc.asyncProperty(
      fc.array(someFacts(), { minLength: 1, maxLength: 12 }),
      fc.infiniteStream(fc.nat()),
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

describe("as long as not every node can have a reputation", () => {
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

  test("a minimum excludes nobody, and the first that have one are not better for it; from then on it counts", async () => {
    const among = async (sequence: number, content: object) =>
      decide({ nodes: nodes(1, 4, sequence), policies: { spawn: evaluator(content) }, nowMs: NOW_MS });
    const minimum = {
      rules: { min_reputation_score: 0.9 },
      scoring: { reputation_weight: 1, prefer: ["high_reputation"] },
    };
    const scores = (decision: Decision) => decision.all().map(({ scorePpm }) => scorePpm);
    expect((await among(60, minimum)).count("eligible")).toBe(4);
    expect(new Set(scores(await among(60, minimum))).size).toBe(1);
    expect(standing(await among(61, minimum))).toEqual({
      "node-1": "eligible",
      "node-2": "excluded",
      "node-3": "excluded",
      "node-4": "excluded",
    });
    expect(new Set(scores(await among(61, { mode: "permissive", ...minimum }))).size).toBe(2);
  });
  test("that is so with fewer than four nodes, or if all have just started: a group that withholds its observations opens nothing", async () => {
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
    // With more nodes it takes longer until all have observed each other.
    expect([await eligible(nodes(0, 50, 150)), await eligible(nodes(0, 50, 151))]).toEqual([50, 0]);
  });
  test("it does if the policy says so, and then the number of nodes that it needs is named", async () => {
    const decision = await of(0, { unknown: { reputation: "reject" } });
    expect(() => requireMatch(decision)).toThrow(
      "min_reputation_score: unknown (at least 0.9; it has no reputation yet, which takes at least 4 nodes and a few minutes)",
    );
  });
  test("every packaged policy accepts three nodes that have just started", async () => {
    const folder = join(projectRoot(), "nomad/policies");
    for (const name of readdirSync(folder).filter((file) => file.endsWith(".json"))) {
      const spawn = new JsonEvaluator(policyFile(JSON.parse(readFileSync(join(folder, name), "utf8")) as object));
      expect({
        name,
        eligible: (await decide({ nodes: nodes(0), policies: { spawn }, nowMs: NOW_MS })).count("eligible"),
      }).toEqual({ name, eligible: 3 });
    }
  });
  test("the record says so, and replays", async () => {
    const record = buildDecisionRecord(await of(0), { node: "node-1", datacenter: "dc1" });
    expect(await replay(DECISION.decode(DECISION.encode(record)))).toMatchObject({ ok: true, same: true });
  });
});

describe("after a failure", () => {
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

  test("limits only order the nodes: first those that break none, then those that break the fewest", async () => {
    expect(await order({})).toEqual(["node-2", "node-1"]);
    expect(await order({}, [candidate(6, { latencyUs: 5_000 })])).toEqual(["node-6", "node-2", "node-1"]);
  });
  test("but not those that the policy names in move", async () => {
    expect(await order({ move: ["max_price_per_gb"] })).toEqual(["node-2"]);
    expect(await order({ move: ["max_latency_ms"] })).toEqual([]);
  });
  test("the record says so, and replays", async () => {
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

describe("among equal nodes", () => {
  /** All differences are within what is measured wrongly, or what no workload feels. */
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

  test("what is free decides, by the scarcer of CPU and memory in steps of 10 %, then the number of workloads", async () => {
    const free = (n: number, freeCpuPpm: number, freeMemoryPpm: number, workloadCount = 9) =>
      noisy(n, { freeCpuPpm, freeMemoryPpm, workloadCount });
    expect(await first([free(1, 900_000, 200_000), free(2, 310_000, 350_000), free(3, 290_000, 900_000)])).toBe(
      "node-2",
    );
    expect(
      await first([free(1, 390_000, 390_000, 2), free(2, 310_000, 310_000, 1), free(3, 310_000, 310_000, 3)]),
    ).toBe("node-2");
  });
  test("a node whose load is unknown is not taken for an empty one", async () => {
    expect(await first([noisy(1), noisy(2, { freeCpuPpm: 0, workloadCount: 50 }), noisy(3)])).toBe("node-2");
    expect(await first([noisy(1), noisy(2, { workloadCount: 50 }), noisy(3)])).toBe("node-2");
  });
  test("otherwise each job has an order of its own, so that no node is always the first", async () => {
    const all = [1, 2, 3, 4, 5].map((n) => noisy(n));
    const firsts = await Promise.all(Array.from({ length: 500 }, (_, i) => first(all, `ibrl-${String(i)}`)));
    for (const { node } of all) expect(firsts.filter((name) => name === node).length).toBeGreaterThan(70);
  });
  test("a preference counts only if the nodes clearly differ in it", async () => {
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
  test("the decision names what put one node before another", async () => {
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
