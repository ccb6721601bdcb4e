import * as fc from "fast-check";
import stringWidth from "string-width";
import type { Beacon } from "../../../../src/beacon/records/record.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { withNetworkValues } from "../../../../src/beacon/quality/peer-measurements.js";
import { UNLIMITED_WIDTH } from "../../../../src/cli/terminal/columns.js";
import { NODE_COLUMNS, metricsTable } from "../../../../src/cli/listings/metrics-table.js";
import { displayWidth, padTo, truncate } from "../../../../src/cli/terminal/width.js";
import { linkReportAbout, linkedView } from "../../../harness/links.js";
import { bareView, fullView, unobserved } from "../../../harness/node-views.js";
import { NOW_MS } from "../../../harness/records.js";

const nodes = [
  fullView({
    beacon: { bandwidthUsedKbit: 480, bandwidthPromisedKbit: 200_000 },
    view: { capacity: { kbit: 940_000, isAtLeast: false, testers: 3 } },
  }),
  unobserved(
    fullView({
      name: "node-10",
      key: 2,
      beacon: { latency: { us: 420, source: "estimated" }, bandwidthUsedKbit: 4_320 },
      without: ["jitterUs", "lossRatio"],
      view: { alive: false },
    }),
  ),
  bareView("集群-九"),
  bareView("node-4", { trust: "pin-conflict" }),
];
const pipe = { columns: Infinity, color: false };
/** Lists the column names in the order in which they are dropped. */
const DROP_ORDER = Object.entries(NODE_COLUMNS)
  .filter(([, { dropOrder }]) => dropOrder !== undefined)
  .sort(([, a], [, b]) => (a.dropOrder ?? 0) - (b.dropOrder ?? 0))
  .map(([name]) => name);

describe("metricsTable", () => {
  test.each([
    [11, 3, /0\.011 ms +0\.003 ms/],
    [99, 1, /0\.099 ms +0\.001 ms/],
    [100, 450, / 0\.10 ms +0\.45 ms/],
  ])("shows a latency of %i µs and a jitter of %i µs", (us, jitterUs, row) => {
    const view = fullView({ beacon: { latency: { us, source: "measured" }, jitterUs } });
    expect(metricsTable([view], pipe)).toMatch(row);
  });

  test("shows the zone and the latency within it if there are several zones, but not in a pipe", () => {
    const zoned = ["eu-1a", "eu-1b"].map((zone, i) =>
      linkedView(i + 1, [], { zone }, { network: { latencyUs: 480, zoneLatencyUs: 20 + i } }),
    );
    const terminal = { columns: 80, color: false };
    expect(metricsTable(zoned, terminal)).toMatch(
      /ZONE +IN ZONE +LATENCY.*\n.* eu-1a +0\.020 ms +0\.48 ms.*\n.* eu-1b +0\.021 ms/,
    );
    expect(metricsTable(zoned, pipe)).not.toContain("ZONE");
    expect(metricsTable(zoned.slice(1), terminal)).not.toMatch(/zone/i);
  });

  test("shows all columns in a pipe, aligned by display width", () => {
    expect(metricsTable(nodes, pipe)).toBe(
      [
        "NODE        LATENCY   JITTER   LOSS  QUEUE               BANDWIDTH  PRICE/GB  REPUTATION  CAPABILITIES  WORKLOADS  TRUST         AGE",
        "node-1     12.35 ms  1.00 ms  0.00%      3  free 740 of 940 Mbit/s   $0.0100         1.0  container vm          2  pinned        0 s",
        "node-10  (~0.42 ms)        -      -    (3)         uses 4.3 Mbit/s   $0.0100           -  container vm        (2)  pinned, down  0 s",
        "集群-九           -        -      -      -                       -         -           -  -                     -  no-sidecar      -",
        "node-4            -        -      -      -                       -         -           -  -                     -  pin-conflict    -",
        "~ estimated from Consul's coordinates",
        "( ) last value, not the present one",
      ].join("\n"),
    );
  });

  test("shows a default price as unknown", () => {
    const set = fullView({ name: "node-2", key: 2, beacon: { priceMicroUsdPerGb: 20_000 } });
    const rows = metricsTable([fullView({ beacon: { isDefaultPrice: true } }), set], pipe).split("\n");
    const at = rows[0]?.indexOf("PRICE/GB") ?? 0;
    expect(rows.map((row) => row.slice(at, at + 8))).toEqual(["PRICE/GB", "       -", " $0.0200"]);
  });

  test("distinguishes measured bandwidth, a lower bound and a declared limit", () => {
    const shown = (beacon: Partial<Beacon>, capacity?: NodeView["capacity"]) =>
      metricsTable(
        [
          fullView({
            beacon: { bandwidthUsedKbit: 60_000, ...beacon },
            view: capacity === undefined ? {} : { capacity },
          }),
        ],
        pipe,
      );
    const capacity = { kbit: 310_000, isAtLeast: true, testers: 3 };
    expect(shown({}, capacity)).toContain("  free 250 of at least 310 Mbit/s  ");
    expect(shown({ bandwidthLimitKbit: 200_000 }, capacity)).toContain("  free 140 of 200 Mbit/s  ");
    expect(shown({ bandwidthLimitKbit: 1_000_000 })).toMatch(
      / {2}free 940 of 1000 Mbit\/s\* {2}.*\n\* declared, not measured$/,
    );
    // A self-reported measurement is not shown as the limit.
    expect(shown({ bandwidthMeasuredKbit: 9_000_000 })).toContain("  uses 60 Mbit/s  ");
  });

  test('marks high loss with "!" and colours it on a terminal', () => {
    const lossy = [
      fullView({ beacon: { lossRatio: 0.12 } }),
      fullView({ name: "node-2", key: 2, beacon: { lossRatio: 0.007 } }),
    ];
    expect(metricsTable(lossy, pipe)).toMatch(/ !12\.00% .*\n.* 0\.70% .*\n! too much loss/);
    expect(metricsTable(lossy, { columns: Infinity, color: true })).toContain("\u001b[31m!12.00%\u001b[39m");
  });

  test.each([0.0075, 0.01, 0.019])("marks a loss of %d, at which a link is bad", (lossRatio) => {
    expect(metricsTable([fullView({ beacon: { lossRatio } })], pipe)).toContain(`!${(lossRatio * 100).toFixed(2)}%`);
  });

  test("gives the loss the digits of a sentence on a terminal, and two decimals in a pipe", () => {
    const lossy = [fullView({ beacon: { lossRatio: 0.0932 } })];
    expect(metricsTable(lossy, { columns: 100, color: false })).toContain("!9.3%");
    expect(metricsTable(lossy, pipe)).toContain("!9.32%");
  });

  const links = [1, 2, 3].map((seed) => [1, 2, 3].filter((peer) => peer !== seed).map((peer) => linkReportAbout(peer)));
  /** These three nodes have measured each other. */
  const measured = withNetworkValues(
    links.map((reports, i) => linkedView(i + 1, reports, { version: "0.2.0" })),
    NOW_MS,
  );
  const at = (columns: number) => ({ columns, color: false });

  test("on a terminal shows name and state first, then as many columns as fit", () => {
    expect(metricsTable(measured, at(80), NOW_MS)).toBe(
      [
        "NODE    STATE   LATENCY   JITTER  LOSS  QUEUE  PRICE/GB  REPUTATION  TRUST   AGE",
        "node-1  good   10.00 ms  0.50 ms    0%      3   $0.0100         1.0  pinned  0 s",
        "node-2  good   10.00 ms  0.50 ms    0%      3   $0.0100         1.0  pinned  0 s",
        "node-3  good   10.00 ms  0.50 ms    0%      3   $0.0100         1.0  pinned  0 s",
        "too narrow for: bandwidth, capabilities, workloads (see --format wide)",
      ].join("\n"),
    );
  });

  test.each(["db-1", "worker-01", "ip-10-20-130-140", "web-eu-central-1-0042"])(
    "keeps the beacon and its trust at 80 columns for %s",
    (name) => {
      const renamed = measured.map((view) => ({ ...view, name }));
      expect(metricsTable(renamed, at(80), NOW_MS)).toMatch(
        /^NODE +STATE +LATENCY +JITTER +LOSS +QUEUE +PRICE\/GB +REP\S+ +TRUST/,
      );
    },
  );

  test("marks self-reported values on a terminal until other nodes have measured them", () => {
    const alone = [fullView()];
    const lines = metricsTable(alone, at(100)).split("\n");
    expect(lines[1]).toMatch(/^node-1 {2}not measured {2}12\.35 ms\* {2}1\.00 ms\* {3}0%\* /);
    expect(lines[2]).toBe("* declared, not measured by others");
    expect(metricsTable(alone, pipe)).not.toContain("*");
    expect(metricsTable(measured, at(240), NOW_MS)).not.toContain("*");
  });

  test("shows the uptime, rounded down, and the observed time only in the wide format", () => {
    const nodes = [linkedView(1, [], {}, { uptime: { ratio: 0.999_99, observedMs: 864_000_000, observers: 3 } })];
    expect(metricsTable(nodes, at(UNLIMITED_WIDTH), NOW_MS)).toMatch(/ UPTIME +OBSERVED\n.* 99\.99% +10 d$/m);
    for (const options of [at(240), pipe]) expect(metricsTable(nodes, options, NOW_MS)).not.toContain("UPTIME");
  });

  test("shows the version column only if versions differ or the format is wide", () => {
    const [first, ...others] = measured as [NodeView, ...NodeView[]];
    const earlier = linkedView(4, [], { version: "0.1.9" });
    expect(metricsTable([first, ...others], at(240), NOW_MS)).not.toContain("VERSION");
    expect(metricsTable([first, ...others], at(UNLIMITED_WIDTH), NOW_MS)).toMatch(/ VERSION .*\n.* 0\.2\.0 /);
    expect(metricsTable([first, earlier], at(240), NOW_MS)).toMatch(/ VERSION\n.* 0\.2\.0\n.* 0\.1\.9\n/);
    expect(metricsTable([first, earlier], pipe, NOW_MS)).not.toContain("VERSION");
  });

  describe.each([60, 80, 100, 160, 240])("at %i columns", (columns) => {
    test.each([
      ["one letter", "a"],
      ["30 letters", "web-frontend-eu-central-1-0042"],
      ["wide characters", "集群的第九个节点"],
    ])("with names of %s fits the width, keeps name and state, and drops columns in order", (_, name) => {
      const all = [...nodes, fullView({ key: 3, view: { name, fault: { what: "sidecar-down", sinceMs: 0 } } })];
      const lines = metricsTable(all, at(columns), 720_000).split("\n");
      const rows = lines.slice(0, all.length + 1);
      for (const row of rows) expect(stringWidth(row)).toBeLessThanOrEqual(columns);
      expect(rows[0]).toMatch(/^NODE +STATE /);
      expect(rows.at(-1)).toContain(" sidecar down 12 min");
      expect(rows.at(-1)?.startsWith(`${name} `)).toBe(true);

      const gone = /^too narrow for: (.*) \(see --format wide\)$/.exec(lines.at(-1) ?? "")?.[1]?.split(", ") ?? [];
      expect(gone).toEqual(DROP_ORDER.filter((column) => gone.includes(column)));
    });
  });

  test("never exceeds a terminal width of 36 columns or more", async () => {
    await fc.assert(
      fc.property(
        fc.integer({ min: 36, max: 140 }),
        fc.array(fc.string({ unit: "grapheme", minLength: 1, maxLength: 40 }), { maxLength: 4 }),
        (columns, names) => {
          const shown = [...nodes, ...names.map((name) => bareView(name))];
          const rows = metricsTable(shown, at(columns))
            .split("\n")
            .slice(0, shown.length + 1);
          for (const row of rows) expect(stringWidth(row)).toBeLessThanOrEqual(columns);
        },
      ),
    );
  });

  test("prints the same text with and without colour", () => {
    const colored = metricsTable(nodes, { columns: 80, color: true });
    // oxlint-disable-next-line no-control-regex -- escape sequences are what is looked for
    expect(colored.replace(/\u001b\[\d+m/g, "")).toBe(metricsTable(nodes, at(80)));
    expect(colored).toContain("\u001b[31mpin-conflict");
    expect(metricsTable(nodes, pipe)).not.toContain("\u001b");
  });
});

describe("displayWidth, truncate and padTo", () => {
  const text = fc.string({ unit: "grapheme", maxLength: 30 });

  test("agree with string-width on the symbols of the fast path", () => {
    for (const sign of "µ·…←→↔") expect([sign, displayWidth(sign)]).toEqual([sign, stringWidth(sign)]);
  });

  test.each([
    ["box drawing and arrows", "▏↑↓─│×"],
    ["accents, composed and combining", "Zürich e\u0301"],
    ["East Asian text", "東京ノード ｶﾞ Ａ"],
    ["Hangul, composed and as jamo", "서울 \u1112\u1161\u11ab"],
    ["Devanagari and Thai", "दिल्ली กรุงเทพ"],
    ["emoji", "🚀 👍🏽 ☝🏽 ❤️ ❤ 1️⃣ 🇩🇪 👩‍👩‍👧 🏳️‍🌈"],
    ["invisible characters", "a\u200bb\u00adc\u202ed\u0007"],
  ])("agree with string-width on %s", (_, sample) => {
    expect(displayWidth(sample)).toBe(stringWidth(sample));
  });

  test("truncate any text to a prefix that fits", async () => {
    await fc.assert(
      fc.property(text, fc.integer({ min: 0, max: 40 }), (whole, columns) => {
        const cut = truncate(whole, columns);
        expect(displayWidth(cut)).toBeLessThanOrEqual(columns);
        expect(cut === whole || cut === "" || (cut.endsWith("…") && whole.startsWith(cut.slice(0, -1)))).toBe(true);
      }),
    );
  });

  test("count wide characters as two columns", () => {
    expect(padTo("日本", 6)).toBe("日本  ");
    expect(padTo("日本", 6, "right")).toBe("  日本");
    expect(truncate("日本語", 4)).toBe("日…");
  });
});
