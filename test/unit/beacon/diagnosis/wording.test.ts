import type { Finding } from "../../../../src/beacon/diagnosis/findings.js";
import { adviceText, findingText, linkIssueText } from "../../../../src/beacon/diagnosis/wording.js";

const stall: Finding = { kind: "host-stalled", level: "degraded", scope: "link", nodes: ["a", "b"], links: 1 };

describe("findingText", () => {
  test("names the node that reports its own stall instead of the link", () => {
    expect(findingText({ ...stall, hint: { type: "stalled", node: "a" } })).toBe("a stalls.");
  });
});

describe("adviceText", () => {
  test("points to the machine under the hosts if the whole cluster stalls", () => {
    expect(adviceText({ ...stall, scope: "cluster", nodes: [] })).toContain("the machine that hosts them");
  });
});

describe("linkIssueText", () => {
  test("explains a disputed link without figures", () => {
    expect(linkIssueText({ kind: "disputed", lossRatio: 0 })).toBe(
      "the two nodes report different results for the same probes",
    );
  });
});
