/** Tests the content of decision records, that they replay to the same bytes, and that tampering is detected. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { verifyStatement, signRecord } from "../../../../src/beacon/records/envelope.js";
import { TRUST_STATES } from "../../../../src/beacon/trust/trust-state.js";
import { type Candidate, CANDIDATE_LINK_STATES } from "../../../../src/policy/evaluate/candidate.js";
import { decide } from "../../../../src/policy/decide.js";
import { DECISION, shortenRecordToFit } from "../../../../src/policy/decision/decision-codec.js";
import { verifyDecision, signDecision } from "../../../../src/policy/decision/decision-document.js";
import {
  type DecisionRecord,
  buildDecisionRecord,
  DECISION_RULES_VERSION,
} from "../../../../src/policy/decision/decision-record.js";
import type { Evaluator } from "../../../../src/policy/evaluate/evaluator.js";
import { replay } from "../../../../src/policy/decision/replay.js";
import { bareCandidate, candidate, decideOver, evaluator } from "../../../harness/candidates.js";
import { bareView, fullView } from "../../../harness/node-views.js";
import { identity, NOW_MS } from "../../../harness/records.js";

const decider = { node: "node-1", datacenter: "dc1" };
const STRICT = {
  rules: {
    max_latency_ms: 50,
    max_jitter_ms: 4,
    min_bandwidth_mbit: 100,
    links: [{ node: "db-1", max_latency_ms: 5 }],
    spread: { by: "node", max: 1, jobs: ["web"] },
  },
  scoring: {
    latency_weight: 1 / 3,
    price_weight: 2,
    jitter_weight: 0.1,
    bandwidth_weight: 0.5,
    link_weight: 1,
    prefer: ["low_price"],
  },
};
const facts = (): fc.Arbitrary<Candidate> =>
  fc
    .record({
      n: fc.integer({ min: 1, max: 250 }),
      latencyUs: unknownOr(90_000),
      jitterUs: unknownOr(9_000),
      lossPpm: unknownOr(1_000_000),
      queueDepth: unknownOr(300),
      priceMicroUsdPerGb: unknownOr(1e12),
      reputationPpm: unknownOr(1_000_000),
      declaredReputationPpm: unknownOr(1_000_000),
      internetPriceMicroUsdPerGb: unknownOr(1_000_000),
      dependabilityPpm: unknownOr(1_000_000),
      workloads: unknownOr(10),
      workloadCount: unknownOr(4),
      freeCpuPpm: unknownOr(1_000_000),
      freeMemoryPpm: unknownOr(1_000_000),
      freeBandwidthKbit: unknownOr(1_000_000),
      freeBandwidthPpm: unknownOr(1_000_000),
      disputedLinks: unknownOr(4),
      trust: fc.constantFrom(...TRUST_STATES),
      alive: fc.option(fc.boolean(), { nil: undefined }),
      capabilities: fc.option(
        fc.uniqueArray(fc.constantFrom("vm", "container", "tpu", "zz"), { maxLength: 3 }).map((names) => names.sort()),
        { nil: undefined },
      ),
      link: fc.record({
        state: fc.constantFrom(...CANDIDATE_LINK_STATES),
        latencyUs: unknownOr(9_000),
        lossPpm: unknownOr(1_000_000),
      }),
      copies: unknownOr(3),
      datacenter: fc.constantFrom("dc1", "dc2"),
    })
    .map(({ n, link, copies, ...rest }) => candidate(n, { ...rest, links: [link], copies: [copies] }));
const unknownOr = (max: number) => fc.option(fc.integer({ min: 0, max }), { nil: undefined });
const distinct = (all: Candidate[]) => [...new Map(all.map((one) => [one.node, one])).values()];

async function record(candidates: Candidate[], content: object = STRICT): Promise<DecisionRecord> {
  return buildDecisionRecord(
    await decideOver(
      candidates,
      { cluster: evaluator({ name: "base", rules: { max_queue_depth: 250 } }), spawn: evaluator(content) },
      { job: "web" },
    ),
    decider,
  );
}

describe("buildDecisionRecord", () => {
  test("makes a record that decodes unchanged and replays to the same bytes, for any candidates", async () => {
    await fc.assert(
      fc.property(
        fc.array(facts(), { maxLength: 12 }),
        fc.constantFrom("enforce", "permissive"),
        async (candidates, mode) => {
          const made = await record(distinct(candidates), { ...STRICT, mode });
          const bytes = DECISION.encode(made);
          const read = DECISION.decode(bytes);
          expect(Buffer.compare(DECISION.encode(read), bytes)).toBe(0);
          expect(read.candidates).toEqual(made.candidates);
          expect(await replay(read)).toMatchObject({ ok: true, same: true, differences: [] });
        },
      ),
      { numRuns: 60 },
    );
  });

  test("records the policies, rule outcomes, term scores, order, and hashes of the signed inputs", async () => {
    const nodes = [
      fullView({ name: "node-1", key: 1 }),
      fullView({ name: "node-2", key: 2, beacon: { latency: { us: 120_000, source: "measured" } } }),
      bareView("node-3"),
    ];
    const spawn = evaluator({ name: "near", rules: { max_latency_ms: 100 }, scoring: { latency_weight: 1 } });
    const made = buildDecisionRecord(
      await decide({ nodes, policies: { spawn }, nowMs: NOW_MS, request: { job: "web" } }),
      decider,
    );
    expect(made).toMatchObject({
      node: "node-1",
      datacenter: "dc1",
      decidedAtMs: NOW_MS,
      job: "web",
      counts: { eligible: 1, violating: 0, excluded: 2 },
    });
    expect(made.policies).toEqual([
      {
        role: "spawn",
        name: "near",
        mode: "enforce",
        hash: spawn.identity.hash,
        file: spawn.file.bytes,
        rules: [
          { name: "alive", unit: "yes-no", sense: "min", limit: 1, unknown: "neutral" },
          { name: "verified_only", unit: "yes-no", sense: "min", limit: 1, unknown: "reject" },
          { name: "max_latency_ms", unit: "us", sense: "max", limit: 100_000, unknown: "reject" },
        ],
        terms: [{ name: "latency", unit: "us", weight: 1, best: 12_350, worst: 37_350, unknown: "reject" }],
      },
    ]);
    expect(
      made.candidates.map(({ facts: { node }, status, verdicts, termScoresPpm, scorePpm }) => ({
        node,
        status,
        verdicts,
        termScoresPpm,
        scorePpm,
      })),
    ).toEqual(
      expect.arrayContaining([
        {
          node: "node-1",
          status: "eligible",
          verdicts: ["pass", "pass", "pass"],
          termScoresPpm: [1_000_000],
          scorePpm: 1_000_000,
        },
        {
          node: "node-3",
          status: "excluded",
          verdicts: ["unknown-passes", "fail", "unknown-fails"],
          termScoresPpm: [0],
          scorePpm: 0,
        },
      ]),
    );
    expect(made.candidates[0]?.facts).toMatchObject({
      node: "node-1",
      beaconHash: nodes[0]?.beacon?.hash,
      stateHash: nodes[0]?.state?.hash,
    });
  });

  test("records the reason for a move, which does not affect the decision or its replay", async () => {
    const move = { from: "node-9", cause: "policy", broken: ["max_latency_ms: 120 ms > 100 ms"], brokenForMs: 61_000 };
    for (const reason of [move, { from: "node-9", cause: "failed", broken: [] }]) {
      const made = await decideOver([candidate(1), candidate(2)], { spawn: evaluator() }, { job: "web", move: reason });
      const { id, document, signed } = signDecision(made, decider, identity(1));
      expect(verifyDecision(id, Buffer.from(document))).toMatchObject({
        ok: true,
        signed: { record: { move: reason } },
      });
      expect(await replay(signed.record)).toMatchObject({ ok: true, same: true });
      const { move: kept, ...rest } = signed.record;
      expect(kept).toEqual(reason);
      const without = await decideOver([candidate(1), candidate(2)], { spawn: evaluator() }, { job: "web" });
      expect(buildDecisionRecord(without, decider)).toEqual(rest);
    }
  });
});

describe("signDecision and verifyDecision", () => {
  const sealed = async () =>
    signDecision(await decideOver([candidate(1), bareCandidate(2)], { spawn: evaluator() }), decider, identity(1));
  const bytes = (text: string) => Buffer.from(text);

  test("verify to the same record, whose ID is the hash of the signed bytes", async () => {
    const { id, key, document, signed } = await sealed();
    expect(key).toBe(`ibrl/v1/decisions/${id}`);
    expect(signed.hash.startsWith(id)).toBe(true);
    expect(verifyDecision(id, bytes(document))).toMatchObject({
      ok: true,
      id,
      signed: { record: { counts: { eligible: 1, excluded: 1 } } },
    });
    expect(JSON.parse(document)).toMatchObject({
      v: 1,
      decision: { id, chosen: "node-1", node: "node-1", policies: [{ name: "test" }] },
    });
  });
  test("reject a swapped decision, an edited readable copy and corrupt bytes, each with its reason", async () => {
    const { id, document } = await sealed();
    const other = signDecision(await decideOver([candidate(5)], { spawn: evaluator() }), decider, identity(1));
    expect(verifyDecision(id, bytes(other.document))).toMatchObject({ ok: false, reason: "wrong-node" });
    expect(verifyDecision(id, bytes(document.replace('"chosen": "node-1"', '"chosen": "node-2"')))).toMatchObject({
      ok: false,
      reason: "readable-mismatch",
    });
    expect(verifyDecision(id, bytes(document.replace(/"sealed": "(....)/, '"sealed": "AAAA')))).toMatchObject({
      ok: false,
    });
    expect(verifyDecision(id, bytes("{}"))).toMatchObject({ ok: false, reason: "malformed-envelope" });
    expect(verifyDecision(id, bytes("{"))).toMatchObject({ ok: false, reason: "malformed-envelope" });
  });
});

describe("replay of a tampered record", () => {
  const changes: [string, (made: DecisionRecord) => DecisionRecord][] = [
    [
      "a score",
      (made) => ({
        ...made,
        candidates: made.candidates.map((one, i) => (i === 1 ? { ...one, scorePpm: one.scorePpm + 1 } : one)),
      }),
    ],
    ["the order", (made) => ({ ...made, candidates: [...made.candidates].reverse() })],
    [
      "a fact",
      (made) => ({
        ...made,
        candidates: made.candidates.map((one, i) =>
          i === 1 ? { ...one, facts: { ...one.facts, latencyUs: 1 } } : one,
        ),
      }),
    ],
    [
      "a verdict",
      (made) => ({
        ...made,
        candidates: made.candidates.map((one, i) =>
          i === 2 ? { ...one, verdicts: one.verdicts.map(() => "pass" as const) } : one,
        ),
      }),
    ],
    [
      "a limit",
      (made) => ({
        ...made,
        policies: made.policies.map((policy) => ({
          ...policy,
          rules: policy.rules.map((rule) => ({ ...rule, limit: rule.limit + 1 })),
        })),
      }),
    ],
  ];
  test.each(changes)("reports a difference if %s was changed", async (_, change) => {
    const made = await record(
      [1, 2, 3].map((n) =>
        candidate(n, { latencyUs: n * 20_000, links: [{ state: "agreed", latencyUs: 1, lossPpm: 0 }], copies: [0] }),
      ),
    );
    expect(await replay(made)).toMatchObject({ ok: true, same: true });
    const result = await replay(change(made));
    expect(result).toMatchObject({ ok: true, same: false });
    expect(result.ok && result.differences.length).toBeGreaterThan(0);
  });
  test("fails if a policy file does not match its hash, or a module is missing", async () => {
    const made = await record([]);
    const swapped = {
      ...made,
      policies: made.policies.map((policy) => ({ ...policy, file: evaluator({ name: "other" }).file.bytes })),
    };
    expect(await replay(swapped)).toMatchObject({
      ok: false,
      reason: expect.stringContaining("but the record has") as string,
    });
    const without = {
      ...made,
      policies: made.policies.map(({ role, name, mode, hash, rules, terms }) => ({
        role,
        name,
        mode,
        hash,
        rules,
        terms,
      })),
    };
    expect(await replay(without)).toMatchObject({ ok: false, reason: expect.stringContaining("is missing") as string });
    const brought: Record<string, Evaluator> = {
      base: evaluator({ name: "base", rules: { max_queue_depth: 250 } }),
      test: evaluator(STRICT),
    };
    expect(await replay(without, async ({ name }) => brought[name])).toMatchObject({ ok: true });
  });
});

describe("replay by version of the decision algorithm", () => {
  const vectors = join(projectRoot(), "test/vectors/decisions");
  test.each(readdirSync(vectors).filter((file) => file.endsWith(".json")))(
    "replays %s of release 0.1, and signs it again to the same bytes",
    async (file) => {
      const document = readFileSync(join(vectors, file));
      const { decision } = JSON.parse(document.toString()) as { decision: { id: string } };
      const opened = verifyDecision(decision.id, document);
      if (!opened.ok) throw new Error(opened.detail);
      const { record: kept, sealed } = opened.signed;
      expect(kept.rules).toBe(1);
      const replayed = await replay(kept);
      expect(replayed).toMatchObject({ ok: true, same: true });
      const again = replayed.ok ? { ...buildDecisionRecord(replayed.decision, decider), rules: 1 } : kept;
      expect(Buffer.from(signRecord(DECISION, again, identity(1)))).toEqual(Buffer.from(sealed));
    },
  );
  test("a new record with linear prices has version 2, and a later version asks for a newer program", async () => {
    const made = DECISION.decode(DECISION.encode(await record([])));
    expect(made.rules).toBe(2);
    expect(await replay({ ...made, rules: DECISION_RULES_VERSION + 1 })).toMatchObject({
      ok: false,
      reason: expect.stringContaining("Use a newer release") as string,
    });
  });
});

describe("shortenRecordToFit", () => {
  const many = (count: number) =>
    Array.from({ length: count }, (_, i) =>
      candidate(1, {
        node: `node-${String(i)}`,
        publicKey: i.toString(16).padStart(64, "0"),
        latencyUs: (i * 7_919) % 60_000,
        priceMicroUsdPerGb: i * 13,
        links: [{ state: "agreed", latencyUs: 1_000, lossPpm: 0 }],
        copies: [0],
      }),
    );

  test("keeps the best candidates in full, summarizes the rest, and the record still replays", async () => {
    const whole = await record(many(3_000));
    const fitted = shortenRecordToFit(whole);
    const sealedBytes = signRecord(DECISION, fitted, identity(1));
    expect(sealedBytes.length).toBeLessThanOrEqual(320 * 1024);
    expect(Math.ceil((sealedBytes.length * 4) / 3)).toBeLessThan(512 * 1024 - 4_096);
    const complete = fitted.candidates.length;
    expect(complete).toBeGreaterThan(1_000);
    expect(fitted.rest?.brief).toHaveLength(3_000 - complete);
    expect(fitted.candidates).toEqual(whole.candidates.slice(0, complete));
    const last = whole.candidates.at(-1);
    expect(fitted.rest?.brief.at(-1)).toEqual({
      beaconId: last?.facts.publicKey?.slice(0, 16),
      status: "excluded",
      broken: "max_latency_ms",
    });
    const opened = verifyStatement(DECISION, sealedBytes);
    expect(opened.ok && (await replay(opened.signed.record))).toMatchObject({ ok: true, same: true, differences: [] });
  });
  test("returns a record that fits unchanged", async () => {
    const whole = await record(many(50));
    expect(shortenRecordToFit(whole)).toBe(whole);
  });
});
