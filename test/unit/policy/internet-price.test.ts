/** Tests which price the policies and the table use on nodes that have the tariffs of the manual. */
import { readFileSync } from "node:fs";
import { UNLIMITED_WIDTH } from "../../../src/cli/terminal/columns.js";
import { metricsTable } from "../../../src/cli/listings/metrics-table.js";
import { shippedPolicies } from "../../../src/features/placement/packaged-files.js";
import { decide, type DecideInput, type Decision, type Policies } from "../../../src/policy/decide.js";
import { DECISION } from "../../../src/policy/decision/decision-codec.js";
import { buildDecisionRecord } from "../../../src/policy/decision/decision-record.js";
import { replay } from "../../../src/policy/decision/replay.js";
import { whyNot } from "../../../src/policy/explain/why-not.js";
import { reasonsRankedLower } from "../../../src/policy/explain/why.js";
import { parsePrice } from "../../../src/sidecar/measure/price.js";
import { parseTariff } from "../../../src/sidecar/measure/tariff.js";
import { evaluator } from "../../harness/candidates.js";
import { fullView } from "../../harness/node-views.js";
import { identity, NOW_MS, verifiedState } from "../../harness/records.js";
import { tariffFlags } from "../../harness/tariffs.js";

function pricedNode(name: string, key: number, flags: string[], zone = "a") {
  const valueOf = (flag: string) => flags.find((one) => one.startsWith(`${flag}=`))?.slice(flag.length + 1) ?? "";
  const base = valueOf("--beacon-price");
  const beaconPriceTo = valueOf("--beacon-price-to");
  const { prices } = parseTariff({ beaconPriceTo, beaconPriceFrom: valueOf("--beacon-price-from"), beaconRanges: "" });
  const state = verifiedState({ node: name, zone, ...(beaconPriceTo !== "" && { prices }) }, identity(key));
  const beacon = base === "" ? { isDefaultPrice: true as const } : { priceMicroUsdPerGb: parsePrice(name, base) };
  return fullView({ name, key, beacon, view: { state } });
}

const flat = pricedNode("flat", 4, ["--beacon-price=0.03"]);
const nodes = [
  pricedNode("google", 1, tariffFlags("Google Cloud")),
  pricedNode("aws", 2, tariffFlags("AWS")),
  pricedNode("hetzner", 3, tariffFlags("Hetzner")),
  flat,
];
const shipped = (name: string) =>
  evaluator(JSON.parse(readFileSync(shippedPolicies().get(name) ?? "", "utf8")) as object);
const rank = (policies: Policies, more: Partial<DecideInput> = {}) =>
  decide({ nodes, policies, nowMs: NOW_MS, ...more });
const orderOf = (decision: Decision) => decision.usable().map(({ node }) => node);
const scoredOn = (decision: Decision, node: string) =>
  decision
    .reasonsFor(node)
    .at(-1)
    ?.reasons.terms.find(({ term }) => term.name === "price")?.value;

describe("decide", () => {
  const untargeted = [...shippedPolicies().keys()].filter((name) => name !== "near-db");
  test.each(["default", ...untargeted])(
    "orders the tariffs by their internet price with the policy %s",
    async (name) => {
      const decision = await rank(name === "default" ? {} : { spawn: shipped(name) });
      expect(orderOf(decision)).toEqual(["hetzner", "flat", "aws", "google"]);
      expect(orderOf(decision).map((node) => scoredOn(decision, node))).toEqual([1_091, 30_000, 83_819, 111_759]);
      expect(decision.priceWarning).toBeUndefined();
      const record = buildDecisionRecord(decision, { node: "aws", datacenter: "dc1" });
      expect([record.rules, await replay(DECISION.decode(DECISION.encode(record)))]).toMatchObject([5, { same: true }]);
    },
  );

  test.each([
    ["AWS", 9_313],
    ["Google Cloud", 9_313],
    ["Hetzner", 0],
  ] as const)("scores the price to the database with near-db on %s", async (provider, betweenZones) => {
    const zoned = ["a", "a", "b"].map((zone, i) => pricedNode(`node-${i}`, i + 1, tariffFlags(provider), zone));
    const decision = await rank(
      { spawn: shipped("near-db") },
      { nodes: zoned, services: new Map([["db", [{ node: "node-0" }]]]) },
    );
    expect([scoredOn(decision, "node-1"), scoredOn(decision, "node-2")]).toEqual([0, betweenZones]);
  });

  test("applies a cluster policy's cap to the base price", async () => {
    const cluster = evaluator({ rules: { max_price_per_gb: 0.02 } });
    expect(orderOf(await rank({ cluster, spawn: shipped("cost-optimized") }))).toEqual(["hetzner", "aws", "google"]);
  });

  test("scores the base price with a user's policy, and names the tag that changes that", async () => {
    const decision = await rank({ cluster: shipped("balanced"), spawn: evaluator() });
    expect([scoredOn(decision, "aws"), decision.priceWarning]).toEqual([
      9_313,
      expect.stringContaining("ibrl:internet-price"),
    ]);
    expect(scoredOn(await rank({ spawn: evaluator({ tags: ["ibrl:internet-price"] }) }), "aws")).toBe(83_819);
  });

  test("prefers a workload's measured traffic to the tag", async () => {
    const request = { traffic: [{ to: { node: "google" }, share: 1 }] };
    expect(scoredOn(await rank({ spawn: shipped("cost-optimized") }, { request }), "aws")).toBe(0);
  });

  test("compares base prices with another cluster, which shares no others", async () => {
    const both = [...nodes, fullView({ name: "far", key: 5, view: { trust: "federated" } })];
    expect(scoredOn(await rank({}, { nodes: both, acceptsFederated: true }), "aws")).toBe(9_313);
  });

  test("counts and explains an internet price on a node without a base price", async () => {
    const pair = [flat, pricedNode("edge", 5, ["--beacon-price-to=internet=0.07"])];
    const decision = await rank({ spawn: shipped("cost-optimized") }, { nodes: pair });
    expect(decision.priceWarning).toBeUndefined();
    expect(reasonsRankedLower(decision, "edge", "flat")).toEqual(["price $0.07/GB instead of $0.03/GB"]);
    expect((await whyNot(decision, "edge"))?.changes).toMatchObject([{ fact: "price", from: 70_000 }]);
  });
});

test("metricsTable: shows prices by destination on a terminal and in the wide format, but not in a pipe", () => {
  const table = (columns: number) => metricsTable(nodes, { columns, color: false }, NOW_MS);
  expect(table(100).match(/^\w+(?= .*\d\+ )/gm)).toEqual(["google", "aws", "hetzner"]);
  expect(table(100)).toMatch(/^\+ has prices by destination: the internet costs \$0\.0011 to \$0\.11\d*$/m);
  expect(table(UNLIMITED_WIDTH)).toMatch(/INTERNET\/GB\ngoogle .* \$0\.11\d*\n/);
  expect(table(Infinity)).not.toMatch(/\+|internet/i);
});
