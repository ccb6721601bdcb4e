import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import { TRUST_STATES } from "../../../../src/beacon/trust/trust-state.js";
import { metricsDocument, listDocument } from "../../../../src/cli/listings/documents.js";
import { safeJson } from "../../../../src/cli/terminal/printable.js";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { withNetworkValues } from "../../../../src/beacon/quality/peer-measurements.js";
import { linkReportAbout, linkedView } from "../../../harness/links.js";
import { bareView, fullView, type OptionalBeaconField, unobserved } from "../../../harness/node-views.js";
import { NOW_MS, placedWorkloads, workload } from "../../../harness/records.js";

type Properties = Record<string, { enum?: string[] }>;
interface Schema {
  properties: { nodes: { items: { properties: Properties } } };
}

const OPTIONAL_FIELDS: readonly OptionalBeaconField[] = [
  "latency",
  "jitterUs",
  "lossRatio",
  "queueDepth",
  "priceMicroUsdPerGb",
  "declaredReputation",
];
const views = [
  fullView({ beacon: { bandwidthLimitKbit: 940_000, bandwidthUsedKbit: 500 } }),
  unobserved(fullView({ name: "node-2", key: 2, without: OPTIONAL_FIELDS, workloads: null })),
  bareView("node-9"),
  ...TRUST_STATES.map((trust) => fullView({ view: { trust, detail: "why\u009b" } })),
];

describe.each([
  ["cluster-metrics", metricsDocument],
  ["cluster-list", listDocument],
] as const)("metricsDocument and listDocument against the schema %s", (name, documentOf) => {
  const schema = JSON.parse(readFileSync(join(projectRoot(), "schemas", `${name}.schema.json`), "utf8")) as Schema;
  const validate = new Ajv2020({ strict: true, allowUnionTypes: true, allErrors: true }).compile(schema);
  const parsed = (): { nodes: Record<string, unknown>[] } => JSON.parse(safeJson(documentOf(views), 2)) as never;

  test("produce JSON that the schema accepts", () => {
    validate(parsed());
    expect(validate.errors).toBeNull();
  });

  test("produce exactly the fields of the schema", () => {
    for (const node of parsed().nodes)
      expect(Object.keys(node).sort()).toEqual(Object.keys(schema.properties.nodes.items.properties).sort());
    expect(schema.properties.nodes.items.properties["trust"]?.enum).toEqual(TRUST_STATES);
  });

  test("have a schema that rejects a missing field, an invalid trust state and a wrong version", () => {
    const [first] = parsed().nodes;
    const { trust: _, ...missing } = first ?? {};
    expect(validate({ schemaVersion: 1, nodes: [missing] })).toBe(false);
    expect(validate({ schemaVersion: 1, nodes: [{ ...first, trust: "sure" }] })).toBe(false);
    expect(validate({ schemaVersion: 2, nodes: [] })).toBe(false);
  });
});

describe("metricsDocument", () => {
  test("uses milliseconds, ratios and dollars, and null for unknown values", () => {
    const [full, unknown, bare] = metricsDocument(views).nodes;
    expect(full).toMatchObject({
      node: "node-1",
      verified: true,
      trust: "pinned",
      ageMs: 0,
      latency: { ms: 12.35, source: "measured" },
      jitter: { ms: 1 },
      loss: { ratio: 0 },
      queueDepth: 3,
      pricePerGb: 0.01,
      reputation: { score: 1, observers: 3 },
      declaredReputation: 1,
      bandwidth: { limitMbit: 940, usedMbit: 0.5, promisedMbit: null, freeMbit: 939.5 },
      capabilities: ["container", "vm"],
      workloads: 2,
      signed: { latency: { us: 12_350, source: "measured" }, jitterUs: 1_000, queueDepth: 3, bandwidthUsedKbit: 500 },
    });
    expect(full?.signed).not.toHaveProperty("sequence"); // Fields that every record has are omitted.
    const nothing = {
      latency: null,
      jitter: null,
      loss: null,
      queueDepth: null,
      pricePerGb: null,
      reputation: null,
      declaredReputation: null,
      bandwidth: null,
      workloads: null,
    };
    expect(unknown).toMatchObject({ ...nothing, verified: true, capabilities: ["container", "vm"] });
    expect(bare).toMatchObject({
      ...nothing,
      verified: false,
      beaconId: null,
      publicKey: null,
      capabilities: null,
      alive: null,
      signed: null,
    });
  });

  test("reports who measured the values, whether the price is the default, and the version", () => {
    const linked = [1, 2].map((seed) => linkedView(seed, [linkReportAbout(3 - seed)], { version: "0.2.0" }));
    const [measured] = metricsDocument(withNetworkValues(linked, NOW_MS)).nodes;
    expect(measured).toMatchObject({
      latency: { ms: 10 },
      measuredBy: "others",
      priceIsDefault: false,
      version: "0.2.0",
    });
    const alone = fullView({ beacon: { isDefaultPrice: true } });
    expect(metricsDocument([alone]).nodes).toMatchObject([
      { latency: { ms: 12.35 }, measuredBy: "itself", pricePerGb: 0.01, priceIsDefault: true, version: null },
    ]);
    const nothing = { measuredBy: null, priceIsDefault: false, version: null };
    expect(metricsDocument([bareView("node-9")]).nodes).toMatchObject([nothing]);
  });
});

describe("listDocument", () => {
  test("gives each workload its display name", () => {
    const placed = linkedView(1, [], { workloads: [...placedWorkloads(1, 1), workload(2)] });
    const [node] = listDocument([placed]).nodes;
    expect(node?.workloads?.map(({ name, job }) => [name, job])).toEqual([
      ["app:1.27", "ibrl-00000000000000000001"],
      ["web-2", "web-2"],
    ]);
  });
});

describe("metricsDocument, for a rejected node", () => {
  test("reports it as unverified, without key or measurements", () => {
    const [node] = metricsDocument([fullView({ view: { trust: "equivocation", detail: "two records" } })]).nodes;
    expect(node).toMatchObject({
      verified: false,
      beaconId: null,
      publicKey: null,
      latency: null,
      workloads: null,
      detail: "two records",
    });
  });
});
