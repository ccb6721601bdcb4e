/** Tests `cluster top` without a terminal. test/e2e/top.test.ts runs it in tmux. */
import stringWidth from "string-width";
import { clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { INITIAL_TOP_STATE, handleKey, type TopState, topFrame } from "../../../../src/cli/listings/top.js";
import { linkReportAbout, linkedView, lossyLinkReport } from "../../../harness/links.js";
import { NOW_MS, workload } from "../../../harness/records.js";
import type { ClusterSnapshot } from "../../../../src/cli/faults/status-line.js";

const bad = lossyLinkReport(3, 14);
const clusterOf = (nodes: NodeView[]): ClusterSnapshot => ({
  nodes,
  silent: [],
  verdict: clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS }),
  nowMs: NOW_MS,
});
const cluster = clusterOf([
  linkedView(1, [linkReportAbout(2), bad], { workloads: [workload(1)] }),
  linkedView(2, [linkReportAbout(1)]),
  linkedView(3, [linkReportAbout(1)]),
]);
const size = { columns: 80, rows: 24, color: false };
const after = (...keys: string[]): TopState =>
  keys.reduce((top, key) => handleKey(top, key, cluster), INITIAL_TOP_STATE);
const frame = (...keys: string[]): string[] => topFrame(after(...keys), cluster, size).split("\n");

describe("topFrame and handleKey", () => {
  test("show the status line first and fit every view into 80 columns and 24 lines", () => {
    expect(frame()[0]).toMatch(/^node-1 → node-3 loses packets\. 22 % loss since 11:05:40 UTC\. The other link is$/);
    for (const keys of [[], ["l"], ["w"], ["\r"], ["l", "\r"]]) {
      const lines = frame(...keys);
      expect(lines.length).toBeLessThanOrEqual(24);
      for (const line of lines) expect(stringWidth(line)).toBeLessThanOrEqual(80);
    }
  });

  test("replace the status line by the reason if the last read has failed", () => {
    const text = topFrame(INITIAL_TOP_STATE, cluster, size, "Consul has no leader.\nStart it.");
    expect(text).toMatch(/^Consul has no leader\.\nStart it\.\nShowing the last known values\.[^]*\nnode-2 /);
    expect(text).not.toContain("is good");
  });

  test("select, sort, filter, switch tabs, and open and close the detail view", () => {
    expect(after("j", "j", "j", "j").selected).toBe(2);
    expect(after("j", "k", "k").selected).toBe(0);
    expect(after("s").sort).toBe("latency");
    expect(after("\t").tab).toBe("links");
    expect(after("l", "\t").tab).toBe("workloads");
    const filtered = frame("/", "node-2", "\r").join("\n");
    expect(filtered).toMatch(/^node-2 /m);
    expect(filtered).not.toMatch(/^node-1  /m);
    expect(frame("/", "node-2", "\u007f", "3").join("\n")).toMatch(/^node-3 /m);
    expect(after("/", "q", "\u001b").filter).toBe("");
    expect(after("j", "\r").detail).toEqual({ of: "node-2" });
    expect(frame("j", "\r").join("\n")).toContain("Packet Loss:");
    expect(after("\r", "\u001b").detail).toBeUndefined();
  });

  test.each([
    ["all in one direction", 14, 0, "node-1 → node-3 loses packets. 22 % loss since"],
    ["all on the way back", 0, 14, "node-3 → node-1 loses packets. 22 % loss since"],
    ["nearly all in one direction", 29, 1, "node-1 → node-3 loses packets. 45 % loss since"],
    ["in both directions", 5, 9, "node-1 ↔ node-3 loses packets. 22 % loss since"],
    ["too few to show a direction", 0, 4, "node-1 ↔ node-3 loses packets. 6.3 % loss since"],
  ])("give an arrow only a one-way figure, if the lost probes are %s", (_, forwardLost, backwardLost, line) => {
    const lossy = clusterOf([
      linkedView(1, [linkReportAbout(2), lossyLinkReport(3, forwardLost, backwardLost)]),
      linkedView(2, [linkReportAbout(1)]),
      linkedView(3, [linkReportAbout(1)]),
    ]);
    expect(topFrame(INITIAL_TOP_STATE, lossy, size)).toContain(line);
  });

  test("refer neither to `cluster top` nor to a flag that it lacks", () => {
    const text = topFrame(INITIAL_TOP_STATE, cluster, { ...size, columns: 60 });
    expect(text).toContain("too narrow for: ");
    expect(text).not.toMatch(/--format|cluster top/);
  });

  test("show a node's links first, count the lines that do not fit, and scroll to them", () => {
    const short = (...keys: string[]): string => topFrame(after(...keys), cluster, { ...size, rows: 12 });
    expect(short("\r")).toMatch(/^NODE +PEER .* LOSS ↔ .*\nnode-1 +node-2 .*\nnode-1 +node-3 [^]*^↓ \d+ more lines$/m);
    expect(short("\r", "\u001b[6~", "j", "j")).toContain("Workloads:");
    expect(after("\r", "j").selected).toBe(0);
  });

  test("list the bad link first and keep the selected row visible", () => {
    expect(frame("l").find((line) => /^node-1 +node-/.test(line))).toMatch(/^node-1 +node-3/);
    const many = clusterOf(Array.from({ length: 60 }, (_, i) => linkedView(i + 1, [])));
    const top = { ...INITIAL_TOP_STATE, selected: 59 };
    expect(topFrame(top, many, size)).toMatch(/^node-60 /m);
    expect(topFrame(top, many, size)).not.toMatch(/^node-1 /m);
  });

  test("handle an empty cluster and the detail view of a node that is gone", () => {
    const empty = clusterOf([]);
    expect(topFrame(handleKey(INITIAL_TOP_STATE, "\r", empty), empty, size)).toContain("Nothing to show.");
    expect(topFrame({ ...INITIAL_TOP_STATE, detail: { of: "node-9" } }, cluster, size)).toContain("Asking why …");
  });
});
