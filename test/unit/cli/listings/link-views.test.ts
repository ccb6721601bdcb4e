/** Tests the text and JSON output of `cluster links`. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import * as fc from "fast-check";
import stringWidth from "string-width";
import { countPairs, LINK_STATES, linksOf, linksOfNode, measuredLinks } from "../../../../src/beacon/quality/links.js";
import { clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { layOutTable } from "../../../../src/cli/terminal/columns.js";
import { linksDocument } from "../../../../src/cli/listings/link-document.js";
import { LINK_COLUMNS, linkTable, sortLinksWorstFirst } from "../../../../src/cli/listings/link-list.js";
import { linkMatrix } from "../../../../src/cli/listings/link-matrix.js";
import { safeJson } from "../../../../src/cli/terminal/printable.js";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import {
  bothEnds,
  coordinateAt,
  type Fate,
  linkReportAbout,
  linkedView,
  lossyLinkReport,
  recordOf,
  reflectorLinkReport,
} from "../../../harness/links.js";
import { bareView } from "../../../harness/node-views.js";
import { NOW_MS } from "../../../harness/records.js";

const clean = bothEnds(Array.from<Fate>({ length: 64 }).fill("back"));
const [outgoing, incoming] = [recordOf(clean.sender, 64), recordOf(clean.reflector, 64)];
const slow = { minUs: 9_000, p50Us: 30_000, p95Us: 40_000, p99Us: 50_000 };
/** Link 1-2 is agreed, 1-3 has differing round trips, 1-4 gets no reply, 2-3 is estimated, and the rest are unknown. */
const views: NodeView[] = [
  linkedView(1, [
    { ...lossyLinkReport(2, 2, 0, 100), outgoing },
    linkReportAbout(3, { rtt: slow }),
    linkReportAbout(4, { received: 0, longestBurst: 64, faults: [{ what: "no-answer", sinceMs: NOW_MS - 60_000 }] }),
  ]),
  linkedView(2, [reflectorLinkReport(1, incoming)], { coordinate: coordinateAt(1) }),
  linkedView(3, [linkReportAbout(1, { endMs: NOW_MS - 12_000 })], { coordinate: coordinateAt(3.5) }),
  linkedView(4, []),
];
const links = linksOf(views, NOW_MS);
const verdict = clusterHealthOf({ nodes: views, silent: [], nowMs: NOW_MS });
const pipe = { columns: Infinity, color: false, verdict };
/** Lists the column names in the order in which they are dropped. */
const DROP_ORDER = Object.entries(LINK_COLUMNS)
  .filter(([, { dropOrder }]) => dropOrder !== undefined)
  .sort(([, a], [, b]) => (a.dropOrder ?? 0) - (b.dropOrder ?? 0))
  .map(([name]) => name);

describe("a link with an end that lacks kernel timestamps", () => {
  const { isExact: _, ...inexact } = linkReportAbout(1);
  const nodes = [linkedView(1, [linkReportAbout(2), linkReportAbout(3)]), linkedView(2, [inexact]), linkedView(3, [])];
  const mixed = measuredLinks(nodes, NOW_MS);

  test("is marked on a terminal and in JSON, but not in a pipe", () => {
    const table = linkTable(mixed, { columns: 120, color: false, verdict: { bad: [], degraded: [] } });
    expect(table).toMatch(/node-2 +≤10\.00 ms.+\n.+node-3 +10\.00 ms.+\n≤ includes the wait for a CPU/);
    expect(linkTable(mixed, pipe)).not.toContain("≤");
    expect(linksDocument(mixed).links.map(({ latency }) => latency?.exact)).toEqual([false, true]);
  });
});

describe("linkTable", () => {
  test("prints one line per pair and never shows an unmeasured value as 0", () => {
    expect(linkTable(links, pipe)).toBe(
      [
        "NODE    PEER           P50       P95   JITTER      LOSS  LOSS →  LOSS ←  PROBED BY    STATE         AGE",
        "node-1  node-2    10.00 ms  12.00 ms  0.50 ms    !2.00%   2.00%   0.00%  node-1 only  agreed        1 s",
        "node-1  node-3    30.00 ms  40.00 ms  0.50 ms     0.00%   0.00%   0.00%  both         unconfirmed  12 s",
        "node-1  node-4   no answer         -        -  !100.00%       -       -  node-1 only  unconfirmed   1 s",
        "node-2  node-3    ~2.50 ms         -        -         -       -       -  none         estimated     0 s",
        "node-2  node-4  unmeasured         -        -         -       -       -  none         unknown         -",
        "node-3  node-4  unmeasured         -        -         -       -       -  none         unknown         -",
        "! much slower than usual, or too much loss",
        "~ estimated from Consul's coordinates, not probed",
        "- unmeasured",
      ].join("\n"),
    );
  });

  test("with sortLinksWorstFirst orders faulty links first, then the slowest, then the unprobed", () => {
    const names = (shown: typeof links) => shown.map(({ a, b }) => `${a.name} ${b.name}`);
    expect(names(sortLinksWorstFirst(links, verdict)).slice(0, 4)).toEqual([
      "node-1 node-4",
      "node-1 node-2",
      "node-1 node-3",
      "node-2 node-3",
    ]);
    expect(names(sortLinksWorstFirst(links, { bad: [], degraded: [] }))[0]).toBe("node-1 node-3");
  });

  test("counts the omitted pairs", () => {
    const measured = measuredLinks(views, NOW_MS);
    const unprobed = countPairs(views) - measured.length;
    expect([countPairs(views), countPairs(views, views[0]), measured.length]).toEqual([6, 3, 3]);
    expect(countPairs([...views, bareView("node-9")])).toBe(6);
    expect(
      linkTable(measured, { ...pipe, unprobed })
        .split("\n")
        .at(-1),
    ).toBe("3 other pairs not probed: --all shows all");
    expect(linkTable([], { ...pipe, unprobed: 1 })).toBe(
      "No link is measured yet.\n1 other pair not probed: --all shows all",
    );
    expect(linksDocument(measured, [], unprobed)).toMatchObject({ unprobedPairs: 3 });
    expect(linksDocument(links)).not.toHaveProperty("unprobedPairs");
  });

  test("adds a bandwidth column with both directions if any link was tested", () => {
    const tested = (id: number, peer: string, more: object) => ({
      id,
      peer,
      endedAtMs: NOW_MS - 1_000,
      isSteady: true,
      hasSent: false,
      ...more,
    });
    const [a, b, c] = [
      linkedView(1, [linkReportAbout(2)], {
        bandwidthTests: [
          tested(1, "node-2", { kbit: 310_000, hasSent: false }),
          tested(2, "node-2", { kbit: 940_000, hasSent: true }),
          tested(3, "node-3", {}),
        ],
      }),
      linkedView(2, [], {
        bandwidthTests: [
          tested(1, "node-1", { kbit: 310_000, hasSent: true }),
          tested(2, "node-1", { kbit: 940_000, isSteady: false }),
        ],
      }),
      linkedView(3, [], { bandwidthTests: [tested(4, "node-4", { kbit: 100_000, hasSent: true })] }),
    ];
    const lines = linkTable(linksOf([a, b, c], NOW_MS), pipe).split("\n");
    expect(lines[0]).toContain("BANDWIDTH");
    expect(lines[1]).toContain("→ at least 940 ← 310 Mbit/s");
    expect(lines[2]).toContain("← refused  none");
    expect(lines[3]).toMatch(/ - {2}none/);
    const [link] = linksDocument(linksOf([a, b, c], NOW_MS)).links;
    expect(link?.bandwidth).toEqual({
      aToB: { state: "agreed", mbit: 940, atLeast: true, endedAtMs: NOW_MS - 1_000 },
      bToA: { state: "agreed", mbit: 310, atLeast: false, endedAtMs: NOW_MS - 1_000 },
    });
  });

  test("drops columns in order and fits any width of 40 columns or more", async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 40, max: 130 }), (columns) => {
        const lines = linkTable(links, { columns, color: false, verdict }).split("\n");
        const gone = (lines.at(-1) ?? "").startsWith("too narrow for: ")
          ? (lines.at(-1) ?? "").slice(16).split(", ")
          : [];
        expect(gone).toEqual(DROP_ORDER.filter((column) => gone.includes(column)));
        for (const line of lines.slice(0, 1 + links.length)) expect(stringWidth(line)).toBeLessThanOrEqual(columns);
      }),
    );
  });

  test("prints the same text with and without colour", () => {
    const colored = linkTable(links, { columns: 90, color: true, verdict });
    // oxlint-disable-next-line no-control-regex -- escape sequences are what is looked for
    expect(colored.replace(/\u001b\[\d+m/g, "")).toBe(linkTable(links, { columns: 90, color: false, verdict }));
    expect(colored).toContain("\u001b[32magreed");
  });

  test("like linkMatrix, shows a dispute only if one end signed packets that the other did not see", () => {
    const shifted = clean.sender.map((item) => ({ ...item, answered: item.answered + 1n }));
    const of = (report: Parameters<typeof linkReportAbout>[1]) =>
      linksOf([linkedView(1, [linkReportAbout(2, report)]), linkedView(2, [linkReportAbout(1, { incoming })])], NOW_MS);
    const [forged, apart] = [of({ outgoing: recordOf(shifted, 64) }), of({ outgoing, rtt: slow })];
    expect(linkTable(forged, { ...pipe, color: true })).toContain("\u001b[31mdisputed: hash-mismatch");
    expect(linkMatrix(forged, pipe)).toContain("10.00!");
    expect(apart[0]?.reason).toBe("rtt-apart");
    expect(linkTable(apart, pipe)).toMatch(/both +agreed /);
    expect(linkMatrix(apart, pipe)).not.toContain("30.00!");
  });
});

const LEGEND =
  "median latency in ms, the worse of both nodes' measurements · ~ estimated · ! disputed · x no answer · ? not measured";

describe("linkMatrix", () => {
  test("marks estimated, unanswered and unmeasured links", () => {
    expect(linkMatrix(links, pipe)).toBe(
      [
        "        node-1  node-2  node-3  node-4",
        "node-1           10.00   30.00       x",
        "node-2   10.00           ~2.50       ?",
        "node-3   30.00   ~2.50               ?",
        "node-4       x       ?       ?",
        "",
        LEGEND,
      ].join("\n"),
    );
  });

  test("splits a matrix that is too wide into blocks of columns without losing a node", () => {
    const lines = linkMatrix(links, { columns: 26 }).split("\n");
    expect(lines.slice(0, 3)).toEqual(["        node-1  node-2", "node-1           10.00", "node-2   10.00"]);
    expect(lines[6]).toBe("        node-3  node-4");
    for (const line of lines.slice(0, -2)) expect(stringWidth(line)).toBeLessThanOrEqual(26);
    expect(lines.slice(-2).join(" · ")).toBe(LEGEND);
  });

  test("heads the columns with row numbers if the names are long", () => {
    const long = [1, 2].map((seed) =>
      linkedView(seed, [], { node: `provider-fra1-rack07-${String(seed)}`, coordinate: coordinateAt(seed) }),
    );
    expect(linkMatrix(linksOf(long, NOW_MS), pipe).split("\n").slice(0, 3)).toEqual([
      "                              1      2",
      "1 provider-fra1-rack07-1         ~1.00",
      "2 provider-fra1-rack07-2  ~1.00",
    ]);
  });

  test("prints a single column for one node's links", () => {
    const own = linksOfNode(views[2] as NodeView, views, NOW_MS);
    expect(linkMatrix(own, pipe, views[2]).split("\n").slice(0, 4)).toEqual([
      "        node-3",
      "node-1   30.00",
      "node-2   ~2.50",
      "node-4       ?",
    ]);
  });
});

describe("linkTable and linkMatrix", () => {
  test("show a link with replies but no timings as unmeasured, not lost", () => {
    const { rtt: _, jitterUs: __, pdv: ___, ...untimed } = linkReportAbout(2);
    const nodes = [linkedView(1, [untimed]), linkedView(2, [])];
    const link = linksOf(nodes, NOW_MS);
    expect(linkMatrix(link, pipe).split("\n")[1]).toBe("node-1               ?");
    const options = { ...pipe, verdict: clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS }) };
    expect(linkTable(link, options)).toMatch(/node-2 +unmeasured +- +- +0\.00%/);
  });

  test("explain an empty result if fewer than two nodes are trusted", () => {
    for (const text of [linkTable([], pipe), linkMatrix([], pipe)])
      expect(text).toBe("No links to show: a link needs two nodes with a trusted sidecar.");
  });

  test("explain that the requested node is untrusted or is the only trusted one", () => {
    const refused = bareView("node-9", { trust: "pin-conflict" });
    for (const show of [linkTable, linkMatrix]) {
      expect(show(linksOfNode(refused, [...views, refused], NOW_MS), pipe, refused)).toBe(
        "No links to show: node-9 is not trusted (pin-conflict).",
      );
      const only = views[0] as NodeView;
      expect(show(linksOfNode(only, [only, refused], NOW_MS), pipe, only)).toBe(
        "No links to show: no node other than node-1 is trusted.",
      );
    }
  });
});

describe("layOutTable", () => {
  test("handles more rows than a function call can have arguments", () => {
    const rows = Array.from({ length: 200_000 }, () => ({ only: "x" }));
    expect(layOutTable({ only: { cell: ({ only }) => only } }, rows, pipe).lines).toHaveLength(200_001);
  });
});

describe("linksDocument", () => {
  interface Schema {
    properties: {
      links: { items: { properties: Record<string, { enum?: unknown[]; anyOf?: { properties?: object }[] }> } };
    };
  }
  const schema = JSON.parse(readFileSync(join(projectRoot(), "schemas/cluster-links.schema.json"), "utf8")) as Schema;
  const validate = new Ajv2020({ strict: true, allowUnionTypes: true, allErrors: true }).compile(schema);
  const parsed = JSON.parse(safeJson(linksDocument(links), 2)) as { links: Record<string, unknown>[] };
  const { properties } = schema.properties.links.items;

  test("produces JSON with exactly the fields of the schema", () => {
    validate(parsed);
    expect(validate.errors).toBeNull();
    expect(validate(JSON.parse(safeJson(linksDocument(links, [], 7))))).toBe(true);
    for (const link of parsed.links) {
      expect(Object.keys(link).sort()).toEqual(Object.keys(properties).sort());
      for (const end of [link["fromA"], link["fromB"]]) {
        if (end !== null)
          expect(Object.keys(end as object).sort()).toEqual(
            Object.keys(properties["fromA"]?.anyOf?.[0]?.properties ?? {}).sort(),
          );
      }
    }
    expect(properties["state"]?.enum).toEqual(LINK_STATES);
  });

  test("has a schema that rejects a missing field, an invalid state and a wrong version", () => {
    const [first] = parsed.links;
    const { state: _, ...missing } = first ?? {};
    expect(validate({ schemaVersion: 1, links: [missing] })).toBe(false);
    expect(validate({ schemaVersion: 1, links: [{ ...first, state: "good" }] })).toBe(false);
    expect(validate({ schemaVersion: 2, links: [] })).toBe(false);
  });

  test("uses milliseconds and ratios, and null for unknown values", () => {
    const [agreed, disputed, unanswered, estimated, unknown] = parsed.links;
    expect(agreed).toMatchObject({
      a: { node: "node-1" },
      b: { node: "node-2" },
      state: "agreed",
      reason: null,
      probedBy: "a",
      ageMs: 1_000,
      latency: { ms: 10, p95Ms: 12, source: "measured" },
      jitter: { ms: 0.5 },
      loss: { ratio: 0.02, aToBRatio: 0.02, bToARatio: 0 },
      fromA: { sent: 100, rtt: { p99Ms: 15 }, joined: { sent: 64, compared: 64 } },
      fromB: { sent: 0, rtt: null, loss: null, joined: null },
    });
    expect(disputed).toMatchObject({ state: "disputed", reason: "rtt-apart" });
    expect(unanswered).toMatchObject({ latency: null, loss: { ratio: 1, aToBRatio: null }, fromB: null });
    expect(estimated).toMatchObject({
      state: "estimated",
      latency: { ms: 2.5, p95Ms: null, source: "estimated" },
      jitter: null,
      loss: null,
    });
    expect(unknown).toMatchObject({ state: "unknown", latency: null, loss: null, estimate: null, ageMs: null });
  });
});
