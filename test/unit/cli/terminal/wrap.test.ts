import * as fc from "fast-check";
import { wrapFor, wrapWords } from "../../../../src/cli/terminal/wrap.js";

describe("wrapWords", () => {
  test("keeps every word, and exceeds the width only for a single word", async () => {
    const words = fc.array(fc.stringMatching(/^[A-Z.,]{1,14}$/), { size: "medium" });
    await fc.assert(
      fc.property(words, fc.integer({ min: 1, max: 90 }), (all, columns) => {
        const lines = wrapWords(all.join(" "), columns);
        expect(lines.join(" ")).toBe(all.join(" "));
        expect(lines.filter((line) => line.length > columns && line.includes(" "))).toEqual([]);
      }),
    );
  });

  test.each([
    [["Then run", "`nomad job status api`,", "and wait."]],
    [["Details:", "hypercore cluster faults --id 3f2a"]],
    [["A lone ` is only a", "character."]],
  ])("never breaks a command: %j", (lines) => {
    expect(wrapWords(lines.join(" "), 20)).toEqual(lines);
  });
});

describe("wrapFor", () => {
  const terminal = { isTTY: true, columns: 24 };

  test("continues a line below its indentation, or after its label", () => {
    expect(wrapFor(terminal, "  The node has no room for the job.\n\nKey ID:  not known to this node")).toBe(
      "  The node has no room\n  for the job.\n\nKey ID:  not known to\n         this node",
    );
  });

  test.each([
    "  nomad job restart -reschedule -group=web api",
    "  CONSUL_HTTP_ADDR=127.0.0.1:8500 bin/hypercore doctor --json",
    "  /tmp/cluster/nomad job run nomad/cheapest.nomad.hcl",
    "  unset CONSUL_HTTP_ADDR NOMAD_ADDR",
    "node-1  0.31 ms  0.02 ms  0.00%  verified",
    "\u001b[31mThe link has 9 % loss.\u001b[39m",
  ])("leaves %j alone", (line) => {
    expect(wrapFor(terminal, line)).toBe(line);
  });

  test("wraps nothing in a pipe, or on a terminal of unknown width", () => {
    const text = "word ".repeat(50);
    expect([wrapFor({}, text), wrapFor({ isTTY: true, columns: 0 }, text)]).toEqual([text, text]);
  });
});
