/** Tests `cluster links --by zone`, from signed records to the table and JSON. */
import { readFileSync } from "node:fs";
import { Ajv2020 } from "ajv/dist/2020.js";
import { linksIncludingDownNodes } from "../../../../src/beacon/diagnosis/summary/unanswered.js";
import { clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import { linksByZone } from "../../../../src/beacon/quality/zones/zone-links.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { zoneLinksDocument, zoneLinksTable } from "../../../../src/cli/listings/zone-links.js";
import { safeJson } from "../../../../src/cli/terminal/printable.js";
import { linkedView, linkReportAbout } from "../../../harness/links.js";
import { NOW_MS } from "../../../harness/records.js";

const link = (peer: number, us: number, sent = 100, received = sent) =>
  linkReportAbout(peer, { sent, received, rtt: { minUs: us, p50Us: us, p95Us: us, p99Us: us } });
const pairsOf = (nodes: readonly NodeView[]) =>
  linksByZone(linksIncludingDownNodes(nodes, clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS }), NOW_MS), nodes);
const terminal = { columns: 80, color: false };

// Two of the links between the zones begin in az-10, and one in az-2. The link from node 3 to node 4 is new.
const nodes = [
  linkedView(1, [link(2, 500), link(3, 20), link(4, 480, 100, 88)], { zone: "az-10" }),
  linkedView(2, [link(3, 2_000), link(4, 30)], { zone: "az-2" }),
  linkedView(3, [link(4, 9_000, 2, 1)], { zone: "az-10" }),
  linkedView(4, [], { zone: "az-2" }),
];

describe("zoneLinksTable", () => {
  test("has each pair of zones once, with the median and the worst of its settled links", () => {
    expect(zoneLinksTable(pairsOf(nodes), terminal).split("\n")).toEqual([
      "ZONE   PEER ZONE  LINKS   LATENCY  WORST LATENCY  LOSS  WORST LOSS",
      "az-2   az-2           1  0.030 ms       0.030 ms    0%          0%",
      "az-2   az-10          3   0.50 ms        2.00 ms    0%         12%",
      "az-10  az-10          1  0.020 ms       0.020 ms    0%          0%",
    ]);
  });

  test("shows a zone that is down as unanswered, and not with its last latency", () => {
    const down = { alive: false, fault: { what: "node-down", sinceMs: NOW_MS - 60_000 } } as const;
    const table = zoneLinksTable(pairsOf(nodes.map((node, i) => (i % 2 ? { ...node, ...down } : node))), terminal);
    expect(table).toMatch(/^az-2 +az-10 +\d +no answer +no answer +100% +100%$/m);
    expect(table).not.toMatch(/^az-2 +az-2/m);
  });

  test("shows a cluster without zones as a whole, and marks inexact times only on a terminal", () => {
    const { isExact: _, ...inexact } = link(2, 700);
    const pairs = pairsOf([linkedView(1, [inexact]), linkedView(2, [])]);
    expect(zoneLinksTable(pairs, terminal)).toMatch(/\n- +- +1 +≤0\.70 ms.+\n≤ includes.+\n- nodes without a zone/);
    expect(zoneLinksTable(pairs, { ...terminal, columns: Infinity })).toMatch(/ 0\.70 ms +0\.00% +0\.00%$/);
  });
});

describe("zoneLinksDocument", () => {
  test("has the table's figures, and matches its schema", () => {
    const schema = JSON.parse(readFileSync("schemas/cluster-links-by-zone.schema.json", "utf8")) as object;
    const validate = new Ajv2020({ strict: true, allowUnionTypes: true }).compile(schema);
    const document = zoneLinksDocument(pairsOf([...nodes, linkedView(5, [linkReportAbout(1, { received: 0 })])]));
    validate(JSON.parse(safeJson(document)));
    expect(validate.errors).toBeNull();
    expect(document.zoneLinks[1]).toEqual({
      zone: "az-2",
      peerZone: "az-10",
      links: 3,
      latency: { ms: 0.5, worstMs: 2, exact: true },
      loss: { ratio: 0, worstRatio: 0.12 },
    });
    expect(document.zoneLinks.at(-1)).toMatchObject({ zone: "az-10", peerZone: null, latency: null });
  });
});
