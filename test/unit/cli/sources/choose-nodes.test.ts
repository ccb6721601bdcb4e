import * as fc from "fast-check";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import {
  parseFilters,
  selectNodes,
  SORT_KEYS,
  sortNodes,
  type SortKey,
} from "../../../../src/cli/sources/choose-nodes.js";
import { type NodeDisplayValues, nodeDisplayValues } from "../../../../src/cli/terminal/figures.js";
import { bareView, fullView, type OptionalBeaconField, unobserved } from "../../../harness/node-views.js";

/** Signing is slow, so the property tests sample from a fixed pool with extremes, ties and these unknown values. */
const UNKNOWN: readonly OptionalBeaconField[] = [
  "latency",
  "jitterUs",
  "lossRatio",
  "queueDepth",
  "priceMicroUsdPerGb",
];
const pool: readonly NodeView[] = [
  ...Array.from({ length: 12 }, (_, i) =>
    fullView({
      name: `node-${String(i)}`,
      key: i + 1,
      beacon: {
        latency: { us: (i % 4) * 10_000, source: i % 2 === 0 ? "measured" : "estimated" },
        zoneLatencyUs: (i % 5) * 10,
        jitterUs: (i % 3) * 1_000,
        lossRatio: (i % 5) / 100,
        queueDepth: i % 4,
        ...(i % 4 === 0 ? {} : { bandwidthLimitKbit: i * 1_000, bandwidthUsedKbit: 500 }),
        priceMicroUsdPerGb: (i % 3) * 10_000,
        capabilities: i % 2 === 0 ? ["vm"] : ["container"],
      },
      view: {
        uptime: { ratio: (1_000 - i) / 1_000, observedMs: 86_400_000, observers: 3 },
        reputation: { score: (i % 6) / 5, observers: 3 },
        trust: i % 3 === 0 ? "first-use" : "pinned",
      },
    }),
  ),
  ...UNKNOWN.map((field, i) =>
    unobserved(fullView({ name: `dim-${String(i)}`, key: 20 + i, without: [field], workloads: null })),
  ),
  bareView("bare-1", { id: "aaaa0000-0000-4000-8000-000000000001" }),
  bareView("bare-2", { id: "aaaa0000-0000-4000-8000-000000000002", trust: "unverified", alive: true }),
];
const someNodes = fc.shuffledSubarray([...pool]);
const RANK: Record<Exclude<SortKey, "name">, (f: NodeDisplayValues) => number | undefined> = {
  latency: (f) => f.latencyMs,
  "zone-latency": (f) => f.zoneLatencyMs,
  jitter: (f) => f.jitterMs,
  loss: (f) => f.lossRatio,
  queue: (f) => f.queueDepth,
  price: (f) => f.pricePerGb,
  reputation: (f) => (f.reputation === undefined ? undefined : -f.reputation),
  uptime: ({ uptime }) => uptime && -uptime.ratio,
  bandwidth: ({ bandwidth: { freeMbit } }) => (freeMbit === undefined ? undefined : -freeMbit),
};

describe("sortNodes", () => {
  test("keeps every node and gives the same order for any input order", async () => {
    await fc.assert(
      fc.property(someNodes, fc.constantFrom(...SORT_KEYS), (nodes, by) => {
        const sorted = sortNodes(nodes, by);
        expect(new Set(sorted)).toEqual(new Set(nodes));
        expect(sortNodes([...nodes].reverse(), by)).toEqual(sorted);
      }),
    );
  });

  test.each(SORT_KEYS.filter((key) => key !== "name"))(
    "by %s puts the best first and unknown last, and breaks ties by name",
    async (by) => {
      await fc.assert(
        fc.property(someNodes, (nodes) => {
          const sorted = sortNodes(nodes, by).map((view) => ({
            rank: RANK[by](nodeDisplayValues(view)),
            name: view.name,
          }));
          const byName = sortNodes(nodes, "name").map(({ name }) => name);
          for (const [i, next] of sorted.slice(1).entries()) {
            const before = sorted[i];
            if (next.rank !== undefined) expect(before?.rank).toBeLessThanOrEqual(next.rank);
            if (before?.rank === next.rank)
              expect(byName.indexOf(before?.name ?? "")).toBeLessThan(byName.indexOf(next.name));
          }
        }),
      );
    },
  );

  test("by name compares numbers in names numerically", () => {
    const names = ["node-10", "node-2", "Node-2", "a"].map((name) => bareView(name));
    expect(sortNodes(names, "name").map(({ name }) => name)).toEqual(["a", "node-2", "Node-2", "node-10"]);
  });

  test("puts a default price after every price that was set, and filters it as unknown", () => {
    const nodes = [
      fullView({ name: "a", without: ["priceMicroUsdPerGb"] }),
      fullView({ name: "b", beacon: { isDefaultPrice: true } }),
      fullView({ name: "c", beacon: { priceMicroUsdPerGb: 120_000 } }),
      fullView({ name: "d", beacon: { priceMicroUsdPerGb: 0 } }),
    ];
    expect(sortNodes(nodes, "price").map(({ name }) => name)).toEqual(["d", "c", "b", "a"]);
    expect(nodes.filter(parseFilters(["price<0.5"])).map(({ name }) => name)).toEqual(["c", "d"]);
    expect(nodes.filter(parseFilters(["price=unknown"])).map(({ name }) => name)).toEqual(["a", "b"]);
  });
});

describe("parseFilters", () => {
  const names = (...expressions: string[]): string[] => pool.filter(parseFilters(expressions)).map(({ name }) => name);

  test("takes an uptime in percent, and includes a node that is exactly at the limit", () => {
    expect(names("uptime>=99.9%")).toEqual(["node-0", "node-1"]);
    expect(() => names("uptime>0.99")).toThrow("percent, such as 99.9%");
  });

  test("fails every numeric comparison for a node whose value is unknown", async () => {
    const fields = ["latency", "jitter", "queue", "price", "reputation", "workloads", "age"] as const;
    const comparison = fc.tuple(
      fc.constantFrom(...fields),
      fc.constantFrom("<=", ">=", "<", ">", "=", "!="),
      fc.nat(50),
    );
    await fc.assert(
      fc.property(comparison, ([field, operator, number]) => {
        const value = field === "reputation" ? number / 50 : number;
        expect(
          pool.filter(parseFilters([`${field}=unknown`])).filter(parseFilters([`${field}${operator}${String(value)}`])),
        ).toEqual([]);
      }),
    );
  });

  test("splits the nodes with a known value between a comparison and its opposite", async () => {
    const opposites = fc.constantFrom(["<=", ">"], ["<", ">="], ["=", "!="]);
    await fc.assert(
      fc.property(
        fc.constantFrom("latency", "jitter", "queue"),
        opposites,
        fc.nat(40),
        (field, [one, other], value) => {
          const both = [
            ...names(`${field}${String(one)}${String(value)}`),
            ...names(`${field}${String(other)}${String(value)}`),
          ];
          expect(both.sort()).toEqual(names(`${field}!=unknown`).sort());
        },
      ),
    );
  });

  test("requires all expressions to match", () => {
    const both = names("latency<=10", "capability=vm");
    expect(both).toEqual(names("latency<=10").filter((name) => names("capability=vm").includes(name)));
    expect(both).toContain("node-0");
  });

  test("uses the listing's units by default and accepts explicit units", () => {
    expect(names("latency<=20")).toEqual(names("latency <= 20ms"));
    expect(names("latency<=0.02s")).toEqual(names("latency<=20000us"));
    expect(names("price<0.02")).toEqual(names("price<$0.02"));
    expect(names("loss<=1%")).toEqual(
      pool.filter((view) => (nodeDisplayValues(view).lossRatio ?? 1) <= 0.01).map(({ name }) => name),
    );
  });

  test("filters by node, trust, alive, verified and capability", () => {
    expect(names("node=node-3")).toEqual(["node-3"]);
    expect(names("trust=unverified")).toEqual(["bare-2"]);
    expect(names("alive=false")).toEqual([]);
    expect(names("verified=false")).toEqual(["bare-1", "bare-2"]);
    expect(names("capability!=vm")).not.toContain("bare-1");
    expect(names("capability=VM")).toEqual(names("capability=vm"));
    expect(names("loss <= 1 %")).toEqual(names("loss<=1%"));
  });

  test("hints at the existing values if no node has the requested one", () => {
    const hints = (expression: string) => parseFilters([expression]).hints?.(pool);
    expect(hints("capability=gpu")).toEqual([
      expect.stringMatching(/^--filter "capability=gpu": no node has this value. There are: .*\bvm\b/),
    ]);
    expect(hints("node=nodde-1")).toEqual([expect.stringContaining("There are: bare-1, ")]);
    for (const expression of ["capability=vm", "capability!=gpu", "latency<=0"]) expect(hints(expression)).toEqual([]);
  });

  test.each([
    ["latancy<=20", /unknown field latancy. Fields: latency, /],
    ["latency", /write FIELD/],
    ["latency<=", /write FIELD/],
    ["latency<=fast", /the value must be milliseconds, such as 20/],
    ["latency<unknown", /latency=unknown/],
    ["loss<1", /percent, such as 0.5%/],
    ["reputation>90", /from 0 to 1/],
    ["price<-1", /dollars/],
    ["trust=good", /one of pinned, first-use/],
    ["capability<vm", /capability=vm or capability!=vm/],
    ["__proto__=1", /unknown field __proto__/],
    ["constructor=1", /unknown field constructor/],
  ])("rejects %s with exit code 2 and says what is valid", (expression, message) => {
    expect(() => parseFilters([expression])).toThrow(message);
    expect(() => parseFilters([expression])).toThrow(
      expect.objectContaining({ oclif: expect.objectContaining({ exit: 2 }) as unknown }),
    );
  });

  test("reports all invalid expressions in one error", () => {
    expect(() => parseFilters(["a=1", "latency<=5", "b=2"])).toThrow(/a=1.*\n.*b=2/);
  });
});

describe("selectNodes", () => {
  const names = (...wanted: string[]): string[] => selectNodes(pool, wanted).map(({ name }) => name);

  test("accepts names and full or shortened node IDs and key IDs, and keeps the node order", () => {
    const three = pool[3] as NodeView;
    expect(names("node-3", "node-1")).toEqual(["node-1", "node-3"]);
    expect(names(three.id.toUpperCase())).toEqual(["node-3"]);
    expect(names((nodeDisplayValues(three).beaconId ?? "").slice(0, 6))).toEqual(["node-3"]);
    expect(names()).toHaveLength(pool.length);
  });

  test("rejects an unknown name and suggests the closest known ones", () => {
    expect(() => names("bare-3")).toThrow(/no node "bare-3"\. Known: bare-1, bare-2, .* and 9 more\./);
    expect(() => names("node-1", "x", "y")).toThrow(/"x".*\n.*"y"/);
    expect(() => selectNodes([], ["x"])).toThrow(/The sidecar is still starting/);
  });

  test("rejects an ID prefix that matches several nodes", () => {
    expect(() => names("aaaa0000")).toThrow(/matches bare-1, bare-2/);
  });
});

describe("node names in another case", () => {
  const nodes = ["host-4", "Web", "web"].map((name, i) => fullView({ name, key: i + 1 }));
  const namesOf = (views: readonly NodeView[]) => views.map(({ name }) => name);

  test.each([
    ["HOST-4", "host-4"],
    ["Web", "Web"],
    ["web", "web"],
  ])("selectNodes finds %s as %s", (given, name) => expect(namesOf(selectNodes(nodes, [given]))).toEqual([name]));

  test("parseFilters ignores the case of a node's name", () => {
    expect(namesOf(nodes.filter(parseFilters(["node=Host-4"])))).toEqual(["host-4"]);
  });
});
