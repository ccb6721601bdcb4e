import fc from "fast-check";
import { incidentMessage } from "../../../../../src/features/incidents/notify/messages.js";

const SINCE_MS = Date.UTC(2026, 0, 2, 3, 4, 5);

function messageAbout(node: string, advice?: string) {
  const fault = { text: `${node} loses packets.`, worst: "9.5 % loss (usually 0 %)" };
  const incident = { id: "k3f9a2", level: "bad", isSilenced: false, sinceMs: SINCE_MS, outages: 2, fault, advice };
  return incidentMessage({ incident, status: "firing" }, { node: "node-1", datacenter: "dc1" }, SINCE_MS + 20_000);
}

describe("incidentMessage", () => {
  test("has the ID, the status, the finding, and a text without markup for an ordinary name", () => {
    expect(messageAbout("node-3", "Look at node-3 first.")).toEqual({
      schemaVersion: 1,
      id: "k3f9a2",
      status: "firing",
      datacenter: "dc1",
      sender: "node-1",
      finding: { text: "node-3 loses packets.", worst: "9.5 % loss (usually 0 %)" },
      text:
        "FIRING in dc1: node-3 loses packets. Worst link: 9.5 % loss (usually 0 %).\n" +
        "Look at node-3 first.\n" +
        "Incident k3f9a2, since 03:04:05 UTC, 2 outages. Details: hypercore cluster faults --id k3f9a2",
      parse: "none",
    });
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

  test("lets no name add a line, a mention, or markup outside of inline code", () => {
    const unit = fc.constantFrom(..."ab1 .:/@<>!&`*_~[]()#|\\\n\u202e");
    fc.assert(
      fc.property(fc.string({ unit }), (name) => {
        const { text } = messageAbout(name);
        expect(text.split("\n")).toHaveLength(2);
        expect(text).not.toMatch(/[<>&@\u202e]|:\/\//);
        expect(text.replace(/`[^`\n]+`/g, "")).not.toMatch(/[`*_~[\]#|\\/]|[a-z]\.[a-z]/);
      }),
      { seed: 1, numRuns: 300 },
    );
  });
});
