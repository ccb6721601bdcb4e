import { isInService, type NodeFault } from "../../../../src/beacon/trust/node-view.js";
import { bareView } from "../../../harness/node-views.js";

describe("isInService", () => {
  test.each<[NodeFault["what"], boolean, boolean]>([
    ["no-answer", true, true],
    ["no-answer", false, false],
    ["unhealthy", true, false],
    ["sidecar-down", true, false],
  ])("with the fault %s and alive=%s returns %s", (what, alive, expected) => {
    expect(isInService(bareView("n1", { alive, fault: { what } }))).toBe(expected);
  });
});
