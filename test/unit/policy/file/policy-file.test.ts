/**
 * Tests which policy files load, the messages for those that do not, and that the JSON Schema agrees with the parser.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import * as fc from "fast-check";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { readPolicy } from "../../../../src/policy/file/policy-file.js";
import { openPolicy } from "../../../../src/policy/open-policy.js";
import { policySchema } from "../../../../src/policy/file/policy-schema.js";

const V1 = { name: "mine", mode: "enforce" };
const V2 = { version: 2, ...V1 };
const read = (content: unknown) =>
  readPolicy(Buffer.from(typeof content === "string" ? content : JSON.stringify(content)));
const problems = (content: unknown): string[] => {
  const result = read(content);
  return result.ok ? [] : result.problems.map(({ path, message }) => `${path}: ${message}`);
};
const validate = new Ajv2020({ strict: true, strictRequired: false, allowUnionTypes: true, allErrors: true }).compile(
  policySchema(),
);

describe("readPolicy with an invalid file", () => {
  const wrong: [string, unknown, RegExp][] = [
    ["no object", [], /^: must contain an object with name,/],
    ["nothing", {}, /^name: is missing\. Use a text/],
    ["no mode", { name: "a" }, /^mode: is missing\. Use "enforce" or "permissive"$/],
    ["another mode", { ...V1, mode: "strict" }, /^mode: "strict" is not valid\. Use "enforce" or "permissive"$/],
    [
      "text for a number",
      { ...V1, rules: { max_latency_ms: "NaN" } },
      /^rules\.max_latency_ms: "NaN" is not valid\. Use a number \(milliseconds\), 0 or more$/,
    ],
    ["negative", { ...V1, rules: { max_price_per_gb: -1 } }, /^rules\.max_price_per_gb: -1 is not valid/],
    [
      "over 100 percent",
      { ...V1, rules: { max_packet_loss: 101 } },
      /^rules\.max_packet_loss: 101 is not valid\. Use a number \(percent\), from 0 to 100$/,
    ],
    [
      "reputation of 50",
      { ...V1, rules: { min_reputation_score: 50 } },
      /^rules\.min_reputation_score: 50 is not valid.* from 0 to 1$/,
    ],
    [
      "half a queue",
      { ...V1, rules: { max_queue_depth: 1.5 } },
      /^rules\.max_queue_depth: 1\.5 is not valid\. Use a whole number/,
    ],
    [
      "no list",
      { ...V1, rules: { required_capabilities: "vm" } },
      /^rules\.required_capabilities: "vm" is not valid\. Use a list/,
    ],
    [
      "a wrong entry",
      { ...V1, rules: { required_capabilities: ["vm", 7] } },
      /^rules\.required_capabilities\[1\]: 7 is not valid/,
    ],
    ["rules no object", { ...V1, rules: 3 }, /^rules: 3 is not valid\. Use an object/],
    ["weight below 0", { ...V1, scoring: { price_weight: -0.1 } }, /^scoring\.price_weight: -0\.1 is not valid/],
    ["version 3", { ...V1, version: 3 }, /^version: 3 is not valid\. Use 2/],
    ["version null", { ...V1, version: null }, /^version: null is not valid/],
    [
      "v2 unknown field",
      { ...V2, rules: { maxLatencyMs: 1 } },
      /^rules\.maxLatencyMs: unknown field\. Did you mean max_latency_ms\?$/,
    ],
    [
      "v2 unknown, nothing near",
      { ...V2, zzzzzzzz: 1 },
      /^zzzzzzzz: unknown field\. Use one of \$schema, version, name,/,
    ],
    ["v2 name with a slash", { ...V2, name: "a/b" }, /^name: "a\/b" is not valid\. Use a name of 1 to 64 letters/],
    ["v2 null", { ...V2, rules: { max_jitter_ms: null } }, /^rules\.max_jitter_ms: null is not valid/],
    [
      "v2 budget without a sum",
      { ...V2, rules: { budget: { expected_gb: 5 } } },
      /^rules\.budget\.max_usd: is missing/,
    ],
    [
      "v2 budget for nothing",
      { ...V2, rules: { budget: { expected_gb: 0, max_usd: 1 } } },
      /^rules\.budget\.expected_gb: 0 is not valid.* more than 0 and at most/,
    ],
    [
      "v2 link to both",
      { ...V2, rules: { links: [{ node: "a", service: "b" }] } },
      /^rules\.links\[0\]: must have exactly one of node, service$/,
    ],
    [
      "v2 link to nothing",
      { ...V2, rules: { links: [{ max_latency_ms: 1 }] } },
      /^rules\.links\[0\]: must have exactly one of node, service$/,
    ],
    [
      "v2 capability in capitals",
      { ...V2, rules: { required_capabilities: ["VM"] } },
      /^rules\.required_capabilities\[0\]: "VM" is not valid\. Use a capability's name/,
    ],
    [
      "v2 capability twice",
      { ...V2, rules: { required_capabilities: ["vm", "vm"] } },
      /^rules\.required_capabilities\[1\]: "vm" is listed twice$/,
    ],
    [
      "v2 preference",
      { ...V2, scoring: { prefer: ["cheap"] } },
      /^scoring\.prefer\[0\]: "cheap" is not valid\. Use "low_latency" or/,
    ],
    ["v2 rebalance without a gain", { ...V2, rebalance: {} }, /^rebalance\.min_gain: is missing/],
    [
      "v2 unknown handling",
      { ...V2, unknown: { latency: "ignore" } },
      /^unknown\.latency: "ignore" is not valid\. Use "reject" or "neutral"$/,
    ],
    [
      "v2 range half said",
      { ...V2, scoring: { ranges: { latency_ms: { best: 0 } } } },
      /^scoring\.ranges\.latency_ms\.worst: is missing/,
    ],
  ];
  test.each(wrong)("names the field and its valid values: %s", (_, content, said) => {
    expect(problems(content)).toContainEqual(expect.stringMatching(said));
    expect({ content, schema: validate(content) }).toEqual({ content, schema: false });
  });

  test.each([
    [
      "range of one value",
      { ...V2, scoring: { ranges: { latency_ms: { best: 5, worst: 5 } } } },
      "scoring.ranges.latency_ms: best and worst must differ",
    ],
    [
      "weight of links that nobody names",
      { ...V2, scoring: { link_weight: 1 } },
      "scoring.link_weight: has no effect without rules.links",
    ],
    [
      "weight of spread without a group",
      { ...V2, scoring: { spread_weight: 1 } },
      "scoring.spread_weight: has no effect without rules.spread",
    ],
    [
      "preference of a link",
      { ...V2, scoring: { prefer: ["near_link"] } },
      "scoring.prefer: near_link has no effect without rules.links",
    ],
    [
      "group by link without a distance",
      { ...V2, rules: { spread: { by: "link" } } },
      'rules.spread.nearer_than_ms: is missing. It is required with by: "link"',
    ],
    [
      "distance without link",
      { ...V2, rules: { spread: { by: "node", nearer_than_ms: 1 } } },
      'rules.spread.nearer_than_ms: can only be used with by: "link"',
    ],
    [
      "tag of a node",
      { ...V2, rules: { links: [{ node: "a", tag: "rw" }] } },
      "rules.links[0]: tag and provider need a service",
    ],
    [
      "namespace in Consul",
      { ...V2, traffic: [{ service: "pg", namespace: "shop", share: 1 }] },
      'traffic[0].namespace: needs provider: "nomad"',
    ],
  ])("reports a conflict between fields: %s", (_, content, said) => {
    expect(problems(content)).toEqual([said]);
  });

  test("reports all problems at once", () => {
    expect(problems({ version: 2, mode: 1, rules: { max_latency_ms: -1, oops_a_daisy: 1 } })).toHaveLength(4);
  });

  test.each([
    ['{"name":"a","mode":"enforce","rules":{"max_latency_ms":NaN}}', /^line 1: write true, false, null, a number/],
    ['{"name":"a","mode":"enforce","rules":{"max_latency_ms":Infinity}}', /^line 1: write true, false, null, a number/],
    ['{"name":"a","mode":"enforce","rules":{"max_latency_ms":1e999}}', /^rules\.max_latency_ms: Infinity is not valid/],
    [
      '{"name":"a","mode":"enforce","scoring":{"price_weight":-1e999}}',
      /^scoring\.price_weight: -Infinity is not valid/,
    ],
    ["{", /^line 1: the text ends too early/],
    ["", /^: is empty$/],
    [`"${"a".repeat(70_000)}"`, /^: is too large: 70002 bytes, limit 65536$/],
  ])("reports invalid JSON, a non-finite number or an oversized file (%#)", (text, said) => {
    expect(problems(text)).toEqual([expect.stringMatching(said)]);
  });
});

describe("readPolicy", () => {
  test("rejects negative, non-finite and non-numeric values in every limit and weight", () => {
    const fields = {
      rules: [
        "max_latency_ms",
        "max_jitter_ms",
        "max_packet_loss",
        "max_queue_depth",
        "max_price_per_gb",
        "min_reputation_score",
      ],
      scoring: ["latency_weight", "price_weight", "reputation_weight", "queue_weight"],
    };
    for (const [section, names] of Object.entries(fields)) {
      for (const name of names) {
        for (const literal of ["1e999", "-1e999", "-1", "-1e-300", '"NaN"', '"1"', "[]", "{}", "true"]) {
          for (const version of ["", '"version":2,']) {
            const text = `{${version}"name":"a","mode":"permissive","${section}":{"${name}":${literal}}}`;
            expect({ text, ok: readPolicy(Buffer.from(text)).ok }).toEqual({ text, ok: false });
          }
        }
      }
    }
  });

  test("warns of unknown fields in version 1 with a suggestion, and treats null as absent", () => {
    const result = read({
      ...V1,
      rules: { required_capabilities: null, max_latency: 5, max_price_per_gb: 1 },
      owner: "me",
    });
    expect(result).toMatchObject({
      ok: true,
      file: { policy: { version: 1, requiredCapabilities: [], limits: { priceMicroUsdPerGb: 1_000_000 } } },
    });
    expect(result.ok && result.file.warnings).toEqual([
      { path: "rules.max_latency", message: "unknown field. Did you mean max_latency_ms?" },
      { path: "owner", message: "unknown field. Use one of name, description, mode, rules, scoring" },
    ]);
  });

  test("merges duplicate and mixed-case names in version 1 as Go does, and warns of duplicates", () => {
    const said = (rules: string) => {
      const result = read(`{"name": "a", "mode": "enforce", ${rules}}`);
      if (!result.ok) return result.problems;
      const { limits, requiredCapabilities } = result.file.policy;
      return { limits, requiredCapabilities, warnings: result.file.warnings.map(({ path }) => path) };
    };
    // The expected values are what encoding/json of Go 1.25 reads.
    expect(
      said('"rules": {"max_latency_ms": 5, "required_capabilities": ["vm"]}, "rules": {"max_packet_loss": 1}'),
    ).toMatchObject({
      limits: { latencyUs: 5_000, lossPpm: 10_000 },
      requiredCapabilities: ["vm"],
      warnings: ["rules"],
    });
    expect(said('"Rules": {"Max_Latency_Ms": 5}, "rules": {"MAX_LATENCY_MS": 7}')).toMatchObject({
      limits: { latencyUs: 7_000 },
    });
    expect(said('"rules": {"required_capabilities": ["vm", "gpu"]}, "rules": null')).toMatchObject({
      requiredCapabilities: ["vm", "gpu"],
    });
    expect(said('"rules": {"required_capabilities": ["vm"], "required_capabilities": null}')).toMatchObject({
      requiredCapabilities: [],
    });
  });

  test("warns of a version 2 field in a version 1 file, and lists only the first 20 problems", () => {
    const result = read({ ...V1, rules: { min_bandwidth_mbit: 100 } });
    expect(result.ok && result.file.warnings).toEqual([
      { path: "rules.min_bandwidth_mbit", message: 'has no effect without "version": 2 in the file' },
    ]);
    const many = Object.fromEntries(Array.from({ length: 3_000 }, (_, i) => [`a${String(i)}`, 1]));
    expect(problems({ ...V2, ...many })).toHaveLength(21);
    expect(problems({ ...V2, ...many }).at(-1)).toBe(": has 2980 more problems");
  });

  test("rejects a duplicate name in version 2, which openPolicy still accepts for a policy in use", () => {
    const text =
      '{"version": 2, "name": "a", "mode": "enforce", "rules": {"max_latency_ms": 5}, "rules": {"max_jitter_ms": 7}}';
    expect(problems(text)).toEqual(['line 1: "rules" is there twice. Join the two, or delete one']);
    expect(openPolicy(Buffer.from(text), "a", {}, true)).toMatchObject({
      ok: true,
      evaluator: { policy: { limits: { latencyUs: undefined, jitterUs: 7_000 } } },
    });
  });

  test("converts a full version 2 file to the units of the records", () => {
    const full = {
      ...V2,
      $schema: "../../../../schemas/policy.schema.json",
      description: "d",
      tags: ["edge"],
      verified_only: false,
      disputed: "accept",
      reputation: "declared",
      unknown: { latency: "neutral" },
      rules: {
        required_capabilities: ["vm"],
        max_latency_ms: 0.1,
        max_jitter_ms: 1.001,
        max_packet_loss: 0.5,
        max_queue_depth: 3,
        max_price_per_gb: 0.01,
        min_reputation_score: 0.7,
        max_disputed_links: 0,
        budget: { expected_gb: 50, max_usd: 0.5 },
        links: [
          { node: "db-1", max_latency_ms: 5 },
          { service: "postgres", max_packet_loss: 1 },
        ],
        anti_affinity: { jobs: ["web-*"] },
        spread: { by: "link", nearer_than_ms: 2, max: 1 },
      },
      scoring: {
        link_weight: 2,
        spread_weight: 1,
        ranges: { latency_ms: { best: 1, worst: 100 }, packet_loss: { best: 0, worst: 5 } },
        prefer: ["near_link", "low_price"],
        decimals: 2,
      },
      rebalance: { min_gain: 0.1 },
    };
    expect(problems(full)).toEqual([]);
    expect(validate(full)).toBe(true);
    const result = read(full);
    expect(result.ok && result.file.policy).toMatchObject({
      verifiedOnly: false,
      unknown: { latency: "neutral", price: "reject" },
      limits: {
        latencyUs: 100,
        jitterUs: 1_001,
        lossPpm: 5_000,
        queueDepth: 3,
        priceMicroUsdPerGb: 10_000,
        reputationPpm: 700_000,
        disputedLinks: 0,
      },
      budget: { expectedGb: 50, maxMicroUsd: 500_000 },
      links: [
        { target: { node: "db-1" }, maxLatencyUs: 5_000 },
        { target: { service: "postgres" }, maxLossPpm: 10_000 },
      ],
      antiAffinity: { by: "node", jobs: ["web-*"] },
      spread: { by: "link", nearerThanUs: 2_000, max: 1, jobs: [] },
      scoring: {
        mean: true,
        ranges: { latency: { best: 1_000, worst: 100_000 }, loss: { best: 0, worst: 50_000 } },
        equalWithinPpm: 10_000,
      },
      rebalance: { minGainPpm: 100_000, holdMs: 300_000, cooldownMs: 3_600_000, maxParallel: 1 },
    });
  });

  test("derives the defaults of verified_only and unknown from the mode", () => {
    const defaults = (mode: string) => {
      const result = read({ ...V2, mode });
      return result.ok ? result.file.policy : undefined;
    };
    expect(defaults("enforce")).toMatchObject({ verifiedOnly: true, unknown: { latency: "reject", link: "reject" } });
    expect(defaults("permissive")).toMatchObject({
      verifiedOnly: false,
      unknown: { latency: "neutral", link: "neutral" },
    });
  });

  test("accepts the packaged policies, which are version 2 and named after their files", () => {
    const folder = join(projectRoot(), "nomad/policies");
    const files = readdirSync(folder).filter((name) => name.endsWith(".json"));
    expect(files.sort()).toEqual(
      expect.arrayContaining([
        "balanced.json",
        "cost-optimized.json",
        "high-trust.json",
        "low-latency.json",
        "permissive.json",
      ]),
    );
    for (const name of files) {
      const bytes = readFileSync(join(folder, name));
      const result = readPolicy(bytes);
      expect({ name, result }).toMatchObject({
        name,
        result: {
          ok: true,
          file: {
            warnings: [],
            policy: { version: 2, name: name.slice(0, -5), description: expect.stringMatching(/./) as string },
          },
        },
      });
      expect(validate(JSON.parse(bytes.toString()))).toBe(true);
    }
  });

  test("never throws, and agrees with the JSON Schema on any value of a rule", async () => {
    const value = fc.oneof(
      fc.jsonValue(),
      fc.constantFrom<unknown>(0, 1, 2, 100, "node", "link", true, [], ["vm"], { best: 0, worst: 1 }),
    );
    const field = fc.constantFrom(
      "max_latency_ms",
      "max_packet_loss",
      "required_capabilities",
      "max_queue_depth",
      "budget",
      "links",
      "spread",
      "anti_affinity",
    );
    await fc.assert(
      fc.property(field, value, fc.boolean(), (name, content, two) => {
        const file = { ...(two ? V2 : V1), rules: { [name]: content } };
        // The schema cannot express dependencies between fields.
        const contradiction = problems(file).some((problem) => problem.startsWith("rules.spread.nearer_than_ms"));
        expect({ file, ok: read(file).ok || contradiction }).toEqual({ file, ok: validate(file) });
      }),
      { numRuns: 500 },
    );
    await fc.assert(fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => void readPolicy(bytes)));
  });
});
