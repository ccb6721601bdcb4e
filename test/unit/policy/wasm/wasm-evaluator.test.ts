/**
 * Tests WebAssembly modules as policies. Each example must decide like the JSON file beside it, and its decisions must
 * be recorded and replayed.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { TRUST_STATES } from "../../../../src/beacon/trust/trust-state.js";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import type { Decision } from "../../../../src/policy/decide.js";
import { DECISION } from "../../../../src/policy/decision/decision-codec.js";
import { verifyDecision, signDecision } from "../../../../src/policy/decision/decision-document.js";
import type { Evaluator } from "../../../../src/policy/evaluate/evaluator.js";
import { requireMatch } from "../../../../src/policy/explain/no-match.js";
import { openPolicy } from "../../../../src/policy/open-policy.js";
import { replay } from "../../../../src/policy/decision/replay.js";
import { bareCandidate, candidate, decideOver, evaluator } from "../../../harness/candidates.js";
import { identity } from "../../../harness/records.js";
import { singleCandidateModule, OP, wasmModule } from "../../../harness/wasm-bytes.js";

const opened: Evaluator[] = [];
afterEach(async () => {
  for (const policy of opened.splice(0)) await policy.close?.();
});
function example(file: string): Evaluator {
  const policy = openPolicy(readFileSync(join(projectRoot(), "nomad/policies/wasm", file)), file.replace(".wasm", ""), {
    deadlineMs: 60_000,
  });
  if (!policy.ok) throw new Error(JSON.stringify(policy.problems));
  opened.push(policy.evaluator);
  return policy.evaluator;
}

const decider = { node: "node-1", datacenter: "dc1" };
/** Generates values below, at and above the limit, and sometimes an unknown value. */
const around = (limit: number, max: number) =>
  fc.oneof(
    { weight: 8, arbitrary: fc.integer({ min: 0, max: limit }) },
    { weight: 2, arbitrary: fc.constantFrom(0, limit - 1, limit, limit + 1) },
    { weight: 1, arbitrary: fc.integer({ min: limit, max }) },
    { weight: 1, arbitrary: fc.constant(undefined) },
  );
const anyCandidates = fc
  .array(
    fc
      .record({
        n: fc.integer({ min: 1, max: 250 }),
        trust: fc.oneof(
          { weight: 6, arbitrary: fc.constant("pinned" as const) },
          { weight: 1, arbitrary: fc.constantFrom(...TRUST_STATES) },
        ),
        alive: fc.constantFrom(true, true, true, undefined, false),
        latencyUs: around(50_000, 1e9),
        jitterUs: around(10_000, 1e9),
        lossPpm: around(5_000, 1_000_000),
        queueDepth: around(20, 0xffff_ffff),
        priceMicroUsdPerGb: around(50_000, 1e12),
        reputationPpm: around(200_000, 1_000_000).map((value) => (value === undefined ? undefined : 1_000_000 - value)),
        workloads: around(3, 100),
        capabilities: fc.option(
          fc.uniqueArray(fc.constantFrom("container", "vm", "gpu-h100", "kvm"), { maxLength: 4 }),
          { nil: undefined },
        ),
      })
      .map(({ n, ...facts }) => candidate(n, facts)),
    { minLength: 3, maxLength: 40 },
  )
  .map((all) => [...new Map([bareCandidate(251), ...all].map((one) => [one.node, one])).values()]);

/** Extracts the results to compare. The scores of excluded nodes are ignored, because they have no effect. */
const standings = (decision: Decision) =>
  decision.all().map(({ place, candidate: { node }, status, scorePpm }) => ({
    place,
    node,
    status,
    scorePpm: status === "excluded" ? null : scorePpm,
  }));

describe("WasmEvaluator", () => {
  test.each(["low-latency", "low-price", "high-trust", "short-queue"])(
    "%s.wasm gives exactly the statuses, order and scores of the JSON policy of that name",
    async (name) => {
      const [module, file] = [example(`${name}.wasm`), example(`${name}.json`)];
      const seen = { eligible: 0, excluded: 0 };
      await fc.assert(
        fc.property(anyCandidates, async (candidates) => {
          const [byModule, byFile] = await Promise.all(
            [module, file].map((spawn) => decideOver(candidates, { spawn })),
          );
          expect(standings(byModule as Decision)).toEqual(standings(byFile as Decision));
          seen.eligible += byFile?.count("eligible") ?? 0;
          seen.excluded += byFile?.count("excluded") ?? 0;
        }),
        { numRuns: 150 },
      );
      expect(Math.min(seen.eligible, seen.excluded)).toBeGreaterThan(100);
    },
    120_000,
  );

  const NODES = [
    candidate(1),
    candidate(2, { latencyUs: 60_000 }),
    candidate(3, { alive: false }),
    bareCandidate(4),
    candidate(5, { latencyUs: 2_000 }),
  ];

  test("excludes dead and unverified nodes whatever the module returns, and keeps the module's reasons", async () => {
    const decision = await decideOver(NODES, { spawn: example("low-latency.wasm") });
    expect(
      requireMatch(decision)
        .best(9)
        .map(({ candidate: { node }, scorePpm }) => [node, scorePpm]),
    ).toEqual([
      ["node-5", 945_000],
      ["node-1", 825_000],
    ]);
    const failed = (node: string) =>
      decision
        .reasonsFor(node)?.[0]
        ?.reasons.rules.filter(({ verdict }) => verdict.endsWith("fail") || verdict.endsWith("fails"))
        .map(({ rule, note }) => [rule.name, note]);
    expect(failed("node-2")).toEqual([["module", "latency 60000 us > 50000 us"]]);
    expect(failed("node-3")).toEqual([["alive", undefined]]);
    expect(failed("node-4")).toEqual([
      ["verified_only", "no-sidecar"],
      ["module", "not verified"],
    ]);
    expect(decision.applied[0]?.evaluation.violations).toEqual(
      new Map([
        ["alive", 1],
        ["verified_only", 1],
        ["module", 2],
      ]),
    );
  });

  test("as the cluster policy, cannot be loosened by a spawn policy, which gives the score", async () => {
    const decision = await decideOver(NODES, {
      cluster: example("low-latency.wasm"),
      spawn: evaluator({
        mode: "permissive",
        scoring: { price_weight: 1, ranges: { price_per_gb: { best: 0, worst: 0.04 } } },
      }),
    });
    expect(decision.best(9).map(({ candidate: { node }, scorePpm }) => [node, scorePpm])).toEqual([
      ["node-5", 750_000],
      ["node-1", 750_000],
    ]);
  });

  test("records the module's hash, scores and reasons, and a replay runs the module again", async () => {
    const module = example("low-latency.wasm");
    const { id, document } = signDecision(await decideOver(NODES, { spawn: module }), decider, identity(1));
    const read = verifyDecision(id, Buffer.from(document));
    if (!read.ok) throw new Error(read.detail);
    const { record } = read.signed;
    expect(record.policies).toEqual([
      expect.objectContaining({ name: "low-latency", mode: "enforce", hash: module.identity.hash }),
    ]);
    expect(record.policies[0]?.file).toBeUndefined();
    expect(
      record.candidates.map(({ facts: { node }, scorePpm, termScoresPpm, said }) => [
        node,
        scorePpm,
        termScoresPpm,
        said,
      ]),
    ).toEqual([
      ["node-5", 945_000, [945_000], []],
      ["node-1", 825_000, [825_000], []],
      ["node-2", 0, [0], ["latency 60000 us > 50000 us"]],
      ["node-3", 825_000, [825_000], []],
      ["node-4", 0, [0], ["not verified"]],
    ]);
    expect(await replay(record, async () => module)).toMatchObject({ ok: true, same: true });
    expect(await replay(record)).toEqual({
      ok: false,
      reason: expect.stringContaining(`${module.identity.hash}) is missing`),
    });
    expect(await replay(record, async () => example("low-price.wasm"))).toEqual({
      ok: false,
      reason: expect.stringContaining("but the record has"),
    });
    const tampered = {
      ...record,
      candidates: record.candidates.map((one) =>
        one.facts.node === "node-2" ? { ...one, said: ["it was Tuesday"] } : one,
      ),
    };
    expect(await replay(DECISION.decode(DECISION.encode(tampered)), async () => module)).toMatchObject({
      ok: true,
      same: false,
      differences: [expect.stringContaining("it was Tuesday")],
    });
  });

  test("replaces control characters and invalid UTF-8 in a module's reason", async () => {
    const rude = Buffer.from([0x1b, 0x5b, 0x32, 0x4a, 0x67, 0xff, 0x0a]);
    const policy = openPolicy(wasmModule(singleCandidateModule([OP.unreachable], rude)), "rude", {
      deadlineMs: 60_000,
    });
    if (!policy.ok) throw new Error("it was refused");
    opened.push(policy.evaluator);
    const decision = await decideOver([candidate(1)], { spawn: policy.evaluator });
    expect(decision.reasonsFor("node-1")?.[0]?.reasons.said).toEqual(["\ufffd[2Jg\ufffd\ufffd"]);
    expect(() => signDecision(decision, decider, identity(1))).not.toThrow();
  });
});

describe("openPolicy", () => {
  test("recognizes a module by its magic number, and refuses a disallowed one without running it", () => {
    expect(openPolicy(wasmModule({ memory: { min: 1 } }), "m")).toEqual({
      ok: false,
      problems: [
        {
          path: "",
          message: expect.stringMatching(
            /^is a WebAssembly module that cannot be a policy: the module has a memory without a maximum/,
          ),
        },
      ],
    });
    expect(openPolicy(Buffer.from("\0as"), "m")).toEqual({
      ok: false,
      problems: [{ path: "", message: expect.stringContaining("is not a text in UTF-8") }],
    });
    expect(openPolicy(wasmModule(), "m")).toMatchObject({
      ok: true,
      evaluator: { identity: { name: "m", mode: "enforce" } },
    });
  });
});
