/** Tests how the traffic reports of both ends are summed, priced, compared and printed. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { jest } from "@jest/globals";
import { Config } from "@oclif/core";
import { hashChainBreaks, readStatementsFromFile } from "../../../../src/cli/usage/usage-statements.js";
import ClusterUsage from "../../../../src/commands/cluster/usage.js";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { femtoUsdText, usageDocument } from "../../../../src/cli/usage/usage.js";
import { usageCsv } from "../../../../src/cli/usage/usage-csv.js";
import { usageTable } from "../../../../src/cli/usage/usage-table.js";
import { formatBytes } from "../../../../src/cli/terminal/format-values.js";
import type { Signed } from "../../../../src/beacon/records/envelope.js";
import { summarizeUsage } from "../../../../src/beacon/proofs/usage.js";
import type { UsageRow, UsageStatement } from "../../../../src/beacon/proofs/usage-record.js";
import { identity } from "../../../harness/records.js";
import { ALLOCATION, keyOf, PERIOD_MS, row, seenOf, START_MS, statement } from "../../../harness/usage.js";
import { tempDir } from "../../../harness/temp-dir.js";

const [own, peer] = [identity(1), identity(2)];
const MB = 1_000_000;
const withPeer = (bytesIn: number, bytesOut: number, more: Partial<UsageRow> = {}): UsageRow =>
  row({ peers: [{ key: keyOf(peer), node: "node-2", bytesIn, bytesOut }], ...more });
const peerReport = (
  bytesIn: number,
  bytesOut: number,
  more: object = {},
  of: Partial<UsageStatement> = {},
): Signed<UsageStatement> =>
  statement({ node: "node-2", rows: [], seen: [seenOf(own, { bytesIn, bytesOut, ...more })], ...of }, peer);
const verdict = (statements: readonly Signed<UsageStatement>[]) => summarizeUsage(statements)[0]?.peers[0]?.verdict;

describe("summarizeUsage", () => {
  test.each([
    ["the same", 40 * MB, PERIOD_MS, "agreed"],
    ["what headers may make of it", 41.5 * MB, PERIOD_MS, "agreed"],
    ["much less", 20 * MB, PERIOD_MS, "differs"],
    ["much more", 80 * MB, PERIOD_MS, "differs"],
    ["nothing, though it counted", 0, PERIOD_MS, "differs"],
    ["less, and it began to count later", 20 * MB, PERIOD_MS / 2, "unconfirmed"],
    ["more, though it began to count later", 80 * MB, PERIOD_MS / 2, "differs"],
  ] as const)("compares a node's 40 MB with a peer that counted %s: %s", (_, bytesOut, meteredMs, expected) => {
    expect(verdict([statement({ rows: [withPeer(0, 40 * MB)] }), peerReport(0, bytesOut, { meteredMs })])).toBe(
      expected,
    );
  });

  test("confirms nothing without the peer's report, and leaves a period open until both ends have closed it", () => {
    const said = statement({ rows: [withPeer(0, 40 * MB)] });
    expect(summarizeUsage([said])[0]).toMatchObject({
      confirmed: { bytesOut: 0 },
      peers: [{ verdict: "unconfirmed" }],
    });
    expect(verdict([said, peerReport(0, 0, {}, { untilMs: START_MS + 1_000 })])).toBe("open");
    expect(
      verdict([statement({ rows: [withPeer(0, 40 * MB)], untilMs: START_MS + 1_000 }), peerReport(0, 40 * MB)]),
    ).toBe("open");
  });

  test("compares a truncated period once both nodes have reported a later one", () => {
    const [own1, peer1] = [
      statement({ rows: [withPeer(0, 40 * MB)], untilMs: START_MS + 30_000 }),
      peerReport(0, 40 * MB, {}, { untilMs: START_MS + 30_000 }),
    ];
    const later = { periodStartMs: START_MS + 5 * PERIOD_MS, untilMs: START_MS + 5 * PERIOD_MS, rows: [], seen: [] };
    expect(verdict([own1, peer1])).toBe("open");
    expect(verdict([own1, peer1, statement(later)])).toBe("open");
    expect(verdict([own1, peer1, statement(later), statement({ ...later, node: "node-2" }, peer)])).toBe("agreed");
  });

  test("confirms the smaller of the two counts in each direction", () => {
    expect(
      summarizeUsage([statement({ rows: [withPeer(3 * MB, 80 * MB)] }), peerReport(5 * MB, 20 * MB)])[0]?.confirmed,
    ).toEqual({
      bytesIn: 3 * MB,
      bytesOut: 20 * MB,
    });
  });

  test("does not accept a third node's report in place of the peer's", () => {
    const third = statement({ node: "node-3", rows: [], seen: [seenOf(own, { bytesOut: 40 * MB })] }, identity(3));
    expect(verdict([statement({ rows: [withPeer(0, 40 * MB)] }), third])).toBe("unconfirmed");
  });

  test("applies a peer's own price to its traffic and the row's price to the rest", () => {
    const peers = [
      { key: keyOf(peer), node: "node-2", bytesIn: 0, bytesOut: 30 * MB, priceMicroUsdPerGb: 0 },
      { key: keyOf(identity(3)), node: "node-3", bytesIn: 0, bytesOut: 10 * MB },
    ];
    const [usage] = summarizeUsage([
      statement({
        rows: [
          row({
            bytesIn: 0,
            bytesOut: 50 * MB,
            priceMicroUsdPerGb: 90_000,
            peers: peers.sort((a, b) => (a.key < b.key ? -1 : 1)),
          }),
        ],
      }),
    ]);
    expect(usage?.charges[0]?.amountFemtoUsd).toBe(90_000n * 20n * BigInt(MB));
    expect(usage?.charges[0]?.priceMicroUsdPerGb).toBeUndefined();
  });

  test("computes the exact amount at each part's price, and no amount if a part has no price", () => {
    const parts = (prices: (number | undefined)[]) => {
      const rows = prices.map((priceMicroUsdPerGb): UsageRow => {
        const { priceMicroUsdPerGb: _, ...rest } = row({ bytesIn: 1, bytesOut: 999_999_999_999 });
        return priceMicroUsdPerGb === undefined ? rest : { ...rest, priceMicroUsdPerGb };
      });
      return summarizeUsage([
        statement({ rows: rows.sort((a, b) => (a.priceMicroUsdPerGb ?? -1) - (b.priceMicroUsdPerGb ?? -1)) }),
      ])[0]?.charges[0];
    };
    expect(parts([10_000, 25_000])).toMatchObject({
      amountFemtoUsd: 10n ** 12n * 35_000n,
      bytesOut: 2 * 999_999_999_999,
    });
    expect(parts([undefined, 25_000])?.amountFemtoUsd).toBeUndefined();
    expect(femtoUsdText(10n ** 12n * 35_000n)).toBe("35");
    expect(femtoUsdText(1n)).toBe("0.000000000000001");
    expect(femtoUsdText(0n)).toBe("0");
  });

  test("uses the latest report of a period and adds up its parts", () => {
    const early = statement({ untilMs: START_MS + 1_000, rows: [row({ bytesOut: 5, meteredMs: 1_000 })] });
    const late = statement({ rows: [row({ bytesOut: 7 })] });
    const second = statement({ part: 1, rows: [row({ bytesOut: 11, meteredMs: 0 })] });
    for (const order of [
      [early, late, second],
      [second, late, early],
    ])
      expect(summarizeUsage(order)).toMatchObject([
        { bytesOut: 18, meteredMs: PERIOD_MS, statements: [late.hash, second.hash] },
      ]);
  });
});

describe("hashChainBreaks", () => {
  test("names a report whose previous hash does not match the preceding report", () => {
    const first = statement();
    const next = (previousHash: string) =>
      statement({ periodStartMs: START_MS + PERIOD_MS, untilMs: START_MS + 2 * PERIOD_MS, previousHash });
    expect(hashChainBreaks([first, next(first.hash)])).toEqual([]);
    expect(hashChainBreaks([statement({ rows: [row({ bytesOut: 1 })] }), next(first.hash)])).toEqual([
      { node: "node-1", datacenter: "dc1", periodStartMs: START_MS + PERIOD_MS },
    ]);
  });
});

describe("readStatementsFromFile", () => {
  test("rejects the reports of both nodes if one trusted key signs for both", async () => {
    const dir = tempDir("usage-");
    const file = async (...statements: Signed<UsageStatement>[]) => {
      const path = join(dir, "usage.json");
      writeFileSync(
        path,
        JSON.stringify({
          statements: statements.map(({ sealed }) => ({ sealed: Buffer.from(sealed).toString("base64") })),
          rotations: [],
        }),
      );
      const { statements: taken, rejected } = await readStatementsFromFile(path, new Set([keyOf(own), keyOf(peer)]), {
        fromMs: 0,
        toMs: 0,
      });
      return {
        taken: taken.map(({ record }) => record.node),
        rejected: rejected.map(({ reason }) => reason.replace(/key [0-9a-f]+/, "key K")),
      };
    };
    const [honest, others] = [statement(), statement({ node: "node-2" }, peer)];
    expect(await file(honest, others)).toEqual({ taken: ["node-1", "node-2"], rejected: [] });
    // The peer's key signs this report in node-1's name.
    const lie = statement({ periodStartMs: START_MS + PERIOD_MS, untilMs: START_MS + 2 * PERIOD_MS }, peer);
    const said = "signed by key K: this key signs for two nodes, or two keys sign for this node";
    expect(await file(honest, others, lie)).toEqual({ taken: [], rejected: [said, said, said] });
    expect(await file(honest, lie)).toEqual({ taken: [], rejected: [said, said] });
    await expect(file()).resolves.toEqual({ taken: [], rejected: [] });
  });
});

const metered = { uplinkMeteredMs: PERIOD_MS };
const read = (statements: Signed<UsageStatement>[]) => ({ statements, rejected: [], rotations: [] });

describe("usageDocument, usageTable and usageCsv", () => {
  test("group the rows as requested and show the same figures", () => {
    const other = row({ allocation: "1b".repeat(4), job: '=2+5,"x"', bytesIn: 2, bytesOut: 3 });
    const statements = [
      statement({ ...metered, rows: [withPeer(0, 40 * MB), other] }),
      peerReport(0, 40 * MB),
      statement({ ...metered, node: "node-3", rows: [row({ allocation: "c0c0c0c0" })] }, identity(3)),
    ];
    const byNode = usageDocument(read(statements), ["node"], []);
    expect(byNode.rows).toMatchObject([
      { node: "node-1", bytesIn: MB + 2, bytesOut: 50 * MB + 3, peers: { agreed: 1 }, workload: null },
      { node: "node-3", bytesOut: 50 * MB },
    ]);
    expect(
      usageTable(byNode, { columns: Infinity, color: false })
        .split("\n")
        .map((line) => line.trimEnd()),
    ).toEqual([
      "NODE         IN      OUT  PRICE/GB     AMOUNT  CONFIRMED  PEERS",
      "node-1  1.00 MB  50.0 MB     $0.01  $0.000510    40.0 MB  1 agreed",
      "node-3  1.00 MB  50.0 MB     $0.01  $0.000510        0 B  -",
      "total   2.00 MB   100 MB     $0.01   $0.00102    40.0 MB  1 agreed",
      "Downloads were charged from: unknown.",
      "The total is complete.",
    ]);
    const unpriced = usageDocument(
      read([statement({ ...metered, isDefaultPrice: true, rows: [row()] })]),
      ["node"],
      [],
    );
    // The JSON keeps the amount at the default price, although the table hides it.
    expect(unpriced.rows).toMatchObject([{ pricePerGb: 0.01, amountUsd: "0.00051" }]);
    expect(usageTable(unpriced, { columns: Infinity, color: false }).split("\n")[1]?.trimEnd()).toMatch(
      /MB +- +- +0 B +- +price unset$/,
    );
    // A spreadsheet must not run a job name as a formula.
    const csv = usageCsv(usageDocument(read(statements), ["workload", "allocation"], []));
    expect(csv.split("\r\n")).toContainEqual(expect.stringMatching(/^"'=2\+5,""x""",1b1b1b1b,2,3,/));
    expect(usageDocument(read(statements), ["node"], [ALLOCATION.slice(0, 8)]).rows).toHaveLength(1);
    expect(usageTable(usageDocument(read([]), ["node"], []), { columns: 80, color: false })).toMatch(
      /^No traffic was reported/,
    );
  });
});

describe("usageDocument with traffic that was not counted", () => {
  const total = (statements: Signed<UsageStatement>[], nowMs?: number) =>
    usageDocument(read(statements), [], [], nowMs).total;

  test("marks the row in the table, in JSON and in CSV", () => {
    const rows = [row({ name: "shop", bytesIn: 0, bytesOut: 0, portsOnly: true, unmeteredMs: 18_000 })];
    const document = usageDocument(read([statement({ ...metered, rows })]), ["workload"], []);
    expect(document.rows).toMatchObject([{ name: "shop", incomplete: true, pricePerGb: null }]);
    expect(usageTable(document, { columns: Infinity, color: false }).split("\n")).toEqual([
      "WORKLOAD  NAME   IN  OUT  PRICE/GB  AMOUNT  CONFIRMED  PEERS  NOTE",
      "web       shop  0 B  0 B         -  $0.00+        0 B  -      18 s gap, ports only",
      expect.stringMatching(/^18 s gap: incomplete/),
      expect.stringMatching(/^ports only: incomplete/),
    ]);
    expect(usageCsv(document)).toMatch(/,name,incomplete,unmetered_s,ports_only,.+\r\n.*,shop,true,18,true,,/);
  });

  test("counts the end of a report that broke off, and the periods without a report", () => {
    const cut = statement({ untilMs: START_MS + 20_000 });
    const periodStartMs = START_MS + 3 * PERIOD_MS;
    const resumed = statement({ periodStartMs, untilMs: periodStartMs + 9_000, rows: [row({ unmeteredMs: 5_000 })] });
    expect(total([cut], START_MS + PERIOD_MS).unmeteredMs).toBe(0);
    expect(total([cut], periodStartMs).unmeteredMs).toBe(40_000);
    expect(total([cut, statement({ part: 1, rows: [] })], periodStartMs).unmeteredMs).toBe(0);
    expect(total([cut, resumed]).unmeteredMs).toBe(165_000);
  });

  test("does not say that a peer differs if it counted more during a gap", () => {
    const report = statement({ rows: [withPeer(0, 40 * MB, { unmeteredMs: 9_000 })] });
    expect([50, 30].map((mb) => verdict([report, peerReport(0, mb * MB)]))).toEqual(["unconfirmed", "differs"]);
  });

  test("gives the one price that had traffic", () => {
    const rows = [row({ priceMicroUsdPerGb: 2_000 }), row({ bytesIn: 0, bytesOut: 0 })];
    expect(total([statement({ rows })]).pricePerGb).toBe(0.002);
  });
});

describe("formatBytes", () => {
  test.each([
    [0, "0 B"],
    [999, "999 B"],
    [1_000, "1.00 kB"],
    [12_345_678, "12.3 MB"],
    [999_000_000_000, "999 GB"],
  ])("formats %d bytes as %s", (bytes, text) => expect(formatBytes(bytes)).toBe(text));
});

describe("cluster usage --csv", () => {
  test("escapes control characters in the name of a rejected report", async () => {
    const folder = tempDir("ibrl-usage-");
    try {
      const path = join(folder, "\u001b[2J.json");
      writeFileSync(path, JSON.stringify({ statements: [{ sealed: "" }], rotations: [] }));
      const argv = ["--from", path, "--trust", keyOf(own), "--csv", "-o", join(folder, "usage.csv")];
      const command = new ClusterUsage(argv, await Config.load(projectRoot()));
      const logged = jest.spyOn(command, "logToStderr").mockImplementation(() => {});
      await command.run();
      expect(logged.mock.calls).toEqual([[expect.stringMatching(/^not used: [ -~]*\\u001b\[2J\.json: [ -~]*$/)]]);
    } finally {
      process.exitCode = 0;
    }
  });
});
