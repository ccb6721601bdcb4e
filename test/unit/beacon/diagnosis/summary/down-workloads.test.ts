import { downWorkloadsOf } from "../../../../../src/beacon/diagnosis/summary/down-workloads.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { fullView } from "../../../../harness/node-views.js";
import { NOW_MS, verifiedState } from "../../../../harness/records.js";

function reporter(node: string, count: number, ageMs: number, view: Partial<NodeView> = {}): NodeView {
  const state = verifiedState({ node, issuedAtMs: NOW_MS - ageMs, downWorkloads: { count, oldest: [] } });
  return fullView({ name: node, view: { state, ...view } });
}

describe("downWorkloadsOf", () => {
  test("takes the newest report, and names its node", () => {
    const nodes = [fullView(), reporter("a", 5, 9_000), reporter("b", 2, 1_000)];
    expect(downWorkloadsOf(nodes)).toMatchObject({ reporter: "b", count: 2 });
  });

  test.each<Partial<NodeView>>([
    { alive: false },
    { trust: "pin-conflict" },
    { trust: "federated" },
    { fault: { what: "sidecar-down" } },
  ])("ignores the report of a node with %j", (view) => {
    expect(downWorkloadsOf([reporter("a", 1, 0, view)])).toBeUndefined();
  });
});
