import { markUnresponsiveNodeLinks } from "../../../../../src/beacon/diagnosis/summary/unanswered.js";
import { clusterHealthOf } from "../../../../../src/beacon/diagnosis/verdict.js";
import type { LinkView } from "../../../../../src/beacon/quality/links.js";
import { linkedView } from "../../../../harness/links.js";
import { NOW_MS } from "../../../../harness/records.js";

describe("markUnresponsiveNodeLinks", () => {
  test("does not show a link to a dead node as estimated", () => {
    const nodes = [linkedView(1, []), linkedView(2, [], {}, { alive: false, fault: { what: "node-down" } })];
    const link: LinkView = {
      a: { name: "node-1", publicKey: "" },
      b: { name: "node-2", publicKey: "" },
      state: "estimated",
    };
    const health = clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS });
    expect(markUnresponsiveNodeLinks([link], nodes, health)).toMatchObject([
      { state: "unknown", isUnanswered: true, lossRatio: 1 },
    ]);
  });

  test("gives no loss to a link between two missing nodes", () => {
    const gone = { alive: false, fault: { what: "node-down" } } as const;
    const nodes = [linkedView(1, []), linkedView(2, [], {}, gone), linkedView(3, [], {}, gone)];
    const ends = { a: { name: "node-2", publicKey: "" }, b: { name: "node-3", publicKey: "" } };
    const health = clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS });
    expect(markUnresponsiveNodeLinks([{ ...ends, state: "agreed", lossRatio: 0 }], nodes, health)).toEqual([
      { ...ends, state: "unknown" },
    ]);
  });
});
