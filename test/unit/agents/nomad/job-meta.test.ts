import { parsePassedOver } from "../../../../src/agents/nomad/job-meta.js";

describe("parsePassedOver", () => {
  test("drops malformed entries and keeps the others", () => {
    const valid = { node: "node-1", reason: "memory exhausted" };
    const entries = [null, 7, { node: "node-2" }, { node: "", reason: "full" }, valid];
    expect(parsePassedOver(entries)).toEqual({ passedOver: [valid] });
  });
});
