import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { metricsDocument } from "../../../../src/cli/listings/documents.js";
import { defaultPriceNote, metricsListing } from "../../../../src/cli/listings/metrics-listing.js";
import { nodeWarnings } from "../../../../src/cli/faults/outages.js";
import { linkedView } from "../../../harness/links.js";
import { bareView, fullView, type OptionalBeaconField, unobserved } from "../../../harness/node-views.js";
import { identity } from "../../../harness/records.js";
import { beaconId } from "../../../../src/beacon/records/keys.js";

const BEACON_ID = beaconId(identity(1).publicKey);

/** The `cluster metrics` output of Vistara Hypercore, with the test node's IDs. */
const VISTARA_LISTING = `IBRL Cluster Metrics:
====================

Node: 5f3a2b1c-0000-4000-8000-000000000001
  Beacon ID:       ${BEACON_ID}
  Latency:         12.35 ms
  Jitter:          1.00 ms
  Packet Loss:     0.00%
  Queue Depth:     3
  Price/GB:        $0.0100
  Reputation:      1.0
  Capabilities:    [container vm]
  Workloads:       2

`;

/** Returns the listing as it appears on stdout, without the State lines that IBRL adds. */
function printed(...nodes: NodeView[]): string {
  return `${metricsListing(nodes)}\n`.replaceAll(/^ {2}State: .*\n/gm, "");
}

describe("metricsListing", () => {
  test("ends each block with the node's name and state in a pipe", () => {
    const down = fullView({ name: "node-2", key: 2, view: { alive: false } });
    const blocks = metricsListing([fullView(), down, bareView("node-9")])
      .trimEnd()
      .split("\n\n")
      .slice(1);
    expect(blocks.map((block) => block.split("\n").at(-1))).toEqual([
      "  State:           node-1: not measured",
      "  State:           node-2: down",
      "  State:           node-9: no-sidecar",
    ]);
  });

  test("prints a fully measured node exactly as Vistara Hypercore does", () => {
    expect(printed(fullView())).toBe(VISTARA_LISTING);
  });

  test("prints one line instead of the beacon's values for a node without a sidecar", () => {
    expect(printed(bareView("node-9"))).toBe(`IBRL Cluster Metrics:
====================

Node: 9e8d7c6b-0000-4000-8000-000000000000
  Beacon: Not available
  Workloads:       unknown

`);
  });

  test("prints one block per node, and only the header if there are no nodes", () => {
    const block = VISTARA_LISTING.split("\n\n").slice(1).join("\n\n");
    expect(printed(fullView(), fullView())).toBe(VISTARA_LISTING + block);
    expect(printed()).toBe("IBRL Cluster Metrics:\n====================\n\n");
  });
});

describe("metricsListing, with unknown values", () => {
  const estimated = fullView({ beacon: { latency: { us: 420, source: "estimated" } } });
  const without = (field: OptionalBeaconField): NodeView => fullView({ without: [field] });
  const cases: [what: string, view: NodeView, line: string][] = [
    ["estimated latency", estimated, "  Latency:         0.42 ms (estimated)"],
    ["no latency", without("latency"), "  Latency:         unmeasured"],
    ["no jitter", without("jitterUs"), "  Jitter:          unmeasured"],
    ["no loss", without("lossRatio"), "  Packet Loss:     unmeasured"],
    ["no queue depth", without("queueDepth"), "  Queue Depth:     unmeasured"],
    ["no price", without("priceMicroUsdPerGb"), "  Price/GB:        unknown"],
    ["no reputation, declared", unobserved(fullView()), "  Reputation:      unknown (declared 1.0)"],
    ["no reputation, none declared", unobserved(without("declaredReputation")), "  Reputation:      unknown"],
    ["no capability", fullView({ beacon: { capabilities: [] } }), "  Capabilities:    []"],
    ["no Nomad", fullView({ workloads: null }), "  Workloads:       unknown"],
  ];
  test.each(cases)("changes only the affected line for a node with %s", (_, view, line) => {
    const lines = printed(view).split("\n");
    const label = line.slice(0, 19);
    expect(lines.filter((l) => l.startsWith(label))).toEqual([line]);
    const others = (text: string): string[] => text.split("\n").filter((l) => !l.startsWith(label));
    expect(others(printed(view))).toEqual(others(VISTARA_LISTING));
  });

  test("prints a known zero as 0, not as unknown", () => {
    const zero = fullView({
      workloads: 0,
      beacon: {
        latency: { us: 0, source: "measured" },
        jitterUs: 0,
        lossRatio: 0,
        queueDepth: 0,
        priceMicroUsdPerGb: 0,
      },
      view: { reputation: { score: 0, observers: 3 } },
    });
    expect(printed(zero).split("\n").slice(5, 13)).toEqual([
      "  Latency:         0.00 ms",
      "  Jitter:          0.00 ms",
      "  Packet Loss:     0.00%",
      "  Queue Depth:     0",
      "  Price/GB:        $0.0000",
      "  Reputation:      0.0",
      "  Capabilities:    [container vm]",
      "  Workloads:       0",
    ]);
  });
});

describe("metricsListing, with defaults and untrusted input", () => {
  test("prints a default price and reputation in a pipe, but shows them as unknown on a terminal", () => {
    const view = unobserved(fullView({ beacon: { isDefaultPrice: true } }));
    const priceAndReputationLines = (columns: number) =>
      metricsListing([view], { columns })
        .split("\n")
        .filter((line) => /Price|Reputation/.test(line));
    expect(priceAndReputationLines(Infinity)).toEqual([
      "  Price/GB:        $0.0100",
      "  Reputation:      unknown (declared 1.0)",
    ]);
    expect(priceAndReputationLines(80)).toEqual(["  Price/GB:        unknown", "  Reputation:      unknown"]);
    const set = metricsListing([unobserved(fullView({ beacon: { declaredReputation: 0.8 } }))], { columns: 80 });
    expect(set).toContain("  Price/GB:        $0.0100\n  Reputation:      unknown (declared 0.8)\n");
  });

  test("on a terminal adds the node's name and version and marks self-reported values", () => {
    const [block] = metricsListing([linkedView(1, [], { version: "0.14.0" })], { columns: 80 })
      .split("\n\n")
      .slice(1);
    expect(block).toMatch(/^Node: node-1 \(5f3a2b1c-/);
    expect(block).toContain(
      "  Latency:         12.35 ms (declared)\n  Jitter:          1.00 ms (declared)\n  Packet Loss:     0.00% (declared)\n  Queue Depth:     3\n",
    );
    expect(block).toMatch(/\n {2}Version: {9}0\.14\.0\n$/);
  });

  test("prints the reputation's second decimal if it is not 0", () => {
    expect(printed(fullView({ view: { reputation: { score: 0.874, observers: 5 } } }))).toContain(
      "  Reputation:      0.87\n",
    );
  });

  const REJECTED = ["expired", "pin-conflict", "id-collision", "equivocation", "unlisted"] as const;
  test.each(REJECTED)(
    "hides the beacon and workloads of a node in the state %s, even if its records are present",
    (trust) => {
      const text = printed(fullView({ view: { trust, detail: "because" } }));
      expect(text).toContain("  Beacon: Not available\n  Workloads:       unknown\n");
      expect(text).not.toContain(BEACON_ID);
    },
  );

  test("shows a node in open mode and marks its key ID as unverified", () => {
    const open = fullView({ view: { trust: "unverified", detail: "open mode" } });
    expect(printed(open)).toBe(VISTARA_LISTING.replace(BEACON_ID, `${BEACON_ID} (unverified)`));
    expect(nodeWarnings([open])).toEqual(["warning: node-1: unverified: open mode"]);
    expect(metricsDocument([open]).nodes).toMatchObject([
      { verified: false, trust: "unverified", latency: { ms: 12.35 } },
    ]);
  });

  test("uses the name of a node that has no ID", () => {
    expect(printed(bareView("by-hand", { id: "" }))).toContain("Node: by-hand\n");
  });

  test("escapes control and bidi characters in remote names", () => {
    const text = printed(bareView("x", { id: "a\u001b[2Jb\u009bc\u202ed\ne" }));
    expect(text).toContain("Node: a\\u001b[2Jb\\u009bc\\u202ed\\u000ae\n");
  });
});

describe("nodeWarnings", () => {
  test("gives the reason for every untrusted node and for a rejected record", () => {
    const nodes = [
      fullView(),
      bareView("node-9"),
      bareView("node-2", { trust: "expired", detail: "last heard\u0007 310 s ago", alive: true }),
      bareView("node-3", { trust: "unverified", alive: false }),
      bareView("node-6", { trust: "expired", detail: "expired: 600000 ms old" }),
      fullView({ view: { name: "node-4", alive: false } }),
      fullView({
        view: { name: "node-5", detail: "its newest record in Consul's catalog is refused: expired: 600000 ms old" },
      }),
    ];
    expect(nodeWarnings(nodes)).toEqual([
      "warning: node-2: expired: last heard\\u0007 310 s ago",
      "warning: node-3: unverified",
      "warning: node-6: expired: 600000 ms old",
      "warning: node-5: its newest record in Consul's catalog is refused: expired: 600000 ms old",
    ]);
  });
});

describe("defaultPriceNote", () => {
  const [priced, unpriced] = [fullView(), fullView({ beacon: { isDefaultPrice: true } })];

  test("counts the default prices among the nodes that show a price", () => {
    expect(defaultPriceNote([priced, unpriced, unpriced, bareView("bare")], false)).toContain("on 2 of 3 nodes");
    expect(defaultPriceNote([priced, bareView("bare")], true)).toBeUndefined();
  });

  test("is only for a person if no node has a price", () => {
    expect(defaultPriceNote([unpriced, unpriced], true)).toContain("on 2 of 2 nodes");
    expect(defaultPriceNote([unpriced, unpriced], false)).toBeUndefined();
  });
});

describe("metricsListing with a jitter of 3 µs", () => {
  const view = fullView({ beacon: { jitterUs: 3 } });

  test("keeps two decimals in a pipe, and shows the microseconds on a terminal", () => {
    expect(metricsListing([view])).toContain("Jitter:          0.00 ms\n");
    expect(metricsListing([view], { columns: 80 })).toContain("Jitter:          0.003 ms");
  });
});

describe("the host's delay", () => {
  const view = linkedView(1, [], { hostDelay: { p50Us: 85, p95Us: 55_000 } });

  test("is in the details on a terminal and in JSON, but not in a pipe", () => {
    expect(metricsListing([view], { columns: 80 })).toContain("Host Delay:      0.085 ms, 95 % below 55.00 ms");
    expect(metricsListing([view])).not.toContain("Host Delay");
    expect(metricsDocument([view, fullView()]).nodes.map(({ hostDelay }) => hostDelay)).toEqual([
      { ms: 0.085, p95Ms: 55 },
      null,
    ]);
  });
});
