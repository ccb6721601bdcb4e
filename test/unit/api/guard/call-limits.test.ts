import { CALL_BUDGET, CallLimits } from "../../../../src/api/guard/call-limits.js";
import { manualClock } from "../../../harness/manual-clock.js";

describe("CallLimits", () => {
  test("admits a unary call at the total limit by evicting the oldest stream of the client with the most", () => {
    const limits = new CallLimits({ ...CALL_BUDGET, open: 3 }, manualClock());
    const evicted: string[] = [];
    for (const [client, stream] of [
      ["a", "a1"],
      ["b", "b1"],
      ["b", "b2"],
    ] as const)
      limits.begin(client, () => evicted.push(stream));
    expect(limits.begin("c")).toBeDefined();
    expect(evicted).toEqual(["b1"]);
  });
});
