import * as fc from "fast-check";
import type { LinkIssue } from "../../../../../src/beacon/diagnosis/link-issue.js";
import type { Incident } from "../../../../../src/beacon/incidents/incident.js";
import { incidentMessage, summaryMessage } from "../../../../../src/features/incidents/notify/messages.js";
import { at, down } from "../some-faults.js";

const SINCE_MS = Date.UTC(2026, 0, 2, 3, 4, 5);

function messageAbout(node: string, more: Partial<Incident> = {}) {
  const end = (name: string) => ({ name, publicKey: "" });
  const worst: LinkIssue = {
    kind: "loss",
    what: "loss",
    level: "bad",
    from: end("node-1"),
    to: end(node),
    signers: [],
    lossRatio: 0.095,
  };
  const incident: Incident = {
    id: "3f9a1c07",
    level: "bad",
    finding: { kind: "loss", scope: "host", level: "bad", nodes: [node], links: 3, worst },
    sinceMs: SINCE_MS,
    lastSinceMs: SINCE_MS + 60_000,
    occurrences: 2,
    actions: [],
    ...more,
  };
  const status = incident.untilMs === undefined ? "firing" : "resolved";
  return incidentMessage({ incident, status }, { node: "node-1", datacenter: "dc1" }, SINCE_MS + 80_000);
}

describe("incidentMessage", () => {
  test("has the ID, the status, the finding, and a text without markup for an ordinary name", () => {
    expect(messageAbout("node-3")).toMatchObject({
      id: "3f9a1c07",
      status: "firing",
      datacenter: "dc1",
      sender: "node-1",
      finding: { kind: "loss", nodes: ["node-3"], untilMs: null, figures: { lossPercent: 9.5 } },
      text:
        "FIRING in dc1: node-3 loses packets. Measured: 9.5 % loss.\n" +
        "Check node-3 first.\n" +
        "It began at 03:04:05 UTC (2 times, the last 20 s ago). Details: hypercore cluster faults --id 3f9a1c07",
    });
  });

  test("does not call it a recovery if the node has stopped being probed", () => {
    const ended = { untilMs: SINCE_MS + 70_000 };
    expect(messageAbout("node-3", ended).text).toMatch(/^RESOLVED in dc1: node-3 lost packets .*\nIt began/);
    expect(messageAbout("node-3", { ...ended, isCutShort: true }).text).toContain("No recovery was seen");
  });

  test.each([
    ["db.example.com", "`db.example.com`"],
    ["a_b_c", "`a_b_c`"],
    ["<!channel>", "`\\u003c!channel\\u003e`"],
    ["@all", "`\\u0040all`"],
    ["[x](http://y)", "`[x](http\\u003a//y`)"],
    ["a`\n# b", "`a\\u0060\\u000a#` b"],
  ])("shows the name %j as text", (name, shown) => {
    expect(messageAbout(name).text).toContain(`: ${shown} loses packets.`);
  });

  test("lets no name add a line, a mention, or markup outside of inline code", async () => {
    const unit = fc.constantFrom(..."ab1 .:/@<>!&`*_~[]()#|\\\n\u202e".split(""));
    await fc.assert(
      fc.property(fc.string({ unit }), (name) => {
        const { text } = messageAbout(name);
        expect(text.split("\n")).toHaveLength(3);
        expect(text).not.toMatch(/[<>&@\u202e]|:\/\//);
        expect(text.replace(/`[^`\n]+`/g, "")).not.toMatch(/[`*_~[\]#|\\/]|[a-z]\.[a-z]/);
      }),
      { seed: 1, numRuns: 300 },
    );
  });
});

describe("summaryMessage", () => {
  /** Returns the lines about the ended outages of the nodes. Those whose names begin with "gone" have not returned. */
  function linesAbout(...nodes: string[]): string[] {
    const times = { sinceMs: at(0), lastSinceMs: at(0), untilMs: at(480), occurrences: 1 };
    const due = nodes.map((node, i) => {
      const incident: Incident = { id: String(i), level: "bad", actions: [], ...down(node, 0), ...times };
      if (node.startsWith("gone")) incident.isCutShort = true;
      return { incident, status: "resolved" as const };
    });
    return summaryMessage(due, { node: "writer" }).text.split("\n").slice(1, -1);
  }

  test("says of each incident if no recovery was seen", () => {
    expect(linesAbout("gone", "back")).toEqual([
      expect.stringContaining(
        "gone was down for at least 8 min. No recovery was seen: the node is no longer monitored",
      ),
      "RESOLVED 1: back was down for 8 min.",
    ]);
  });

  test.each([
    [["e", "f"], "e, f."],
    [["gone-1", "gone-2"], "gone-1, gone-2. No recovery was seen for gone-1, gone-2."],
  ])("names only the nodes without a recovery if %j share a line with others", (nodes, end) => {
    expect(linesAbout("a", "b", "c", "d", ...nodes)).toEqual([
      `RESOLVED: 6 nodes were unresponsive: a, b, c, d, ${end}`,
    ]);
  });
});
