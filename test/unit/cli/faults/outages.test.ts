/** Tests the wording of outages, and that stale values of an unresponsive node are never shown as current. */
import { metricsDocument } from "../../../../src/cli/listings/documents.js";
import { metricsListing } from "../../../../src/cli/listings/metrics-listing.js";
import { aliveText, nodeFaultLines, outageLines } from "../../../../src/cli/faults/outages.js";
import { metricsTable } from "../../../../src/cli/listings/metrics-table.js";
import { workloadListing } from "../../../../src/cli/listings/workload-listing.js";
import type { NodeView, DependencyOutage } from "../../../../src/beacon/trust/node-view.js";
import { bareView, fullView } from "../../../harness/node-views.js";

const NOW_MS = Date.UTC(2026, 0, 1, 9, 14, 45);
const sinceMs = Date.UTC(2026, 0, 1, 9, 12, 40);
const silent = (
  source: DependencyOutage["source"],
  reason: DependencyOutage["reason"],
  detail?: string,
): DependencyOutage => ({
  source,
  reason,
  sinceMs,
  forMs: 125_000,
  ...(detail === undefined ? {} : { detail }),
});

describe("outageLines", () => {
  test.each([
    [silent("consul-servers", "no-leader"), "No Consul leader has been reachable since 09:12:40 UTC (2 min ago)."],
    [silent("consul-agent", "no-answer"), "The Consul agent has not answered since 09:12:40 UTC (2 min ago)."],
    [silent("consul-servers", "no-answer"), "Consul's servers have not answered since 09:12:40 UTC (2 min ago)."],
  ])("names the unavailable dependency and the start time within 80 columns", (source, line) => {
    const lines = outageLines([source], NOW_MS);
    expect(lines).toEqual([line, "Consul cannot report which nodes are alive. Values below are up to 2 min old.", ""]);
    for (const each of lines) expect(each.length).toBeLessThanOrEqual(80);
  });

  test("names a missing ACL permission, and calls no values stale if the nodes are still readable", () => {
    const refused = silent("consul-agent", "refused", "agent.self: the ACL token lacks agent:read");
    expect(outageLines([refused], NOW_MS)).toEqual([
      "Consul has refused the sidecar's requests since 09:12:40 UTC (2 min ago): the ACL token lacks agent:read.",
      "",
    ]);
    expect(outageLines([], NOW_MS)).toEqual([]);
  });
});

const dead = fullView({ view: { alive: false, fault: { what: "node-down", sinceMs } } });
const unresponsive = (): NodeView => {
  const { alive: _, ...view } = fullView({ view: { fault: { what: "no-answer", sinceMs } } });
  return view;
};

describe("nodeFaultLines", () => {
  test("names up to five faulty nodes with the start time, and says if their values are stale", () => {
    const stopped = fullView({ view: { name: "node-2", fault: { what: "sidecar-down", sinceMs } } });
    const ailing = fullView({ view: { name: "node-3", fault: { what: "unhealthy", sinceMs } } });
    expect(
      nodeFaultLines([fullView(), stopped, bareView("node-4", { trust: "unverified", alive: false }), ailing], NOW_MS),
    ).toEqual([
      "node-2: sidecar down since 09:12:40 UTC (2 min ago). Showing its last known values.",
      "node-4: down.",
      "node-3: unhealthy in Consul since 09:12:40 UTC (2 min ago).",
      "",
    ]);
    expect(nodeFaultLines([fullView()], NOW_MS)).toEqual([]);
    expect(
      nodeFaultLines(
        Array.from({ length: 8 }, () => dead),
        NOW_MS,
      ).slice(5),
    ).toEqual(["3 more nodes with problems are marked below.", ""]);
  });
});

describe("aliveText", () => {
  test("returns yes, no or unknown, followed by the fault", () => {
    expect(aliveText(dead, NOW_MS)).toBe("no, down since 09:12:40 UTC (2 min ago)");
    expect(aliveText(unresponsive(), NOW_MS)).toBe("unknown, no answer to probes since 09:12:40 UTC (2 min ago)");
    expect(aliveText(fullView({ view: { fault: { what: "sidecar-down", sinceMs } } }), NOW_MS)).toBe(
      "yes, but sidecar down since 09:12:40 UTC (2 min ago)",
    );
    expect(aliveText(fullView(), NOW_MS)).toBe("yes");
  });
});

describe("metricsDocument and the node listings, for an unresponsive node", () => {
  test("treat its values as current if it still signs records while probes fail", () => {
    const { beacon } = fullView();
    const at = (atMs: number) => fullView({ view: { fault: { what: "no-answer", sinceMs: atMs } } });
    expect(
      metricsDocument([at((beacon?.record.issuedAtMs ?? 0) - 1), at(beacon?.record.issuedAtMs ?? 0)]).nodes.map(
        ({ current }) => current,
      ),
    ).toEqual([true, false]);
  });

  test.each([
    ["dead", dead],
    ["unresponsive", unresponsive()],
  ])("mark the stale values of a node that is %s in every format", (_, view) => {
    expect(metricsListing([view])).toContain("  Packet Loss:     0.00% (last, 0 s ago)\n");
    expect(workloadListing([view], NOW_MS)).toContain("  Workloads:       2 (last, 0 s ago)");
    const [, row] = metricsTable([view], { columns: 80, color: false }, NOW_MS).split("\n");
    expect(row).toMatch(/^node-1( {2}down 2 min {2}| no answer 2 min )\(12\.35 ms\) .* \$0\.0100 +1\.0 +pinned/);
    expect(metricsTable([view], { columns: Infinity, color: false }, NOW_MS)).toMatch(
      /pinned, (down|no answer) 2 min /,
    );
    expect(metricsDocument([view]).nodes).toMatchObject([{ current: false, fault: { sinceMs } }]);
  });
});
