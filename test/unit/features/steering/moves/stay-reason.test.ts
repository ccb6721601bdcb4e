import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { failedCall } from "../../../../../src/features/steering/moves/stay.js";
import { classOf, stayText } from "../../../../../src/features/steering/moves/stay-reason.js";

describe("classOf", () => {
  test.each(["added-in-a-later-release", "constructor"])("counts the unknown code %s as an obstacle", (code) => {
    expect(classOf(code)).toBe("obstacle");
  });
});

describe("stayText", () => {
  test.each([
    [{ needed: 2, nodes: ["a", "b"] }, /runs on a and b, which are faulty .* needs 2 other healthy allocations/],
    [{ needed: 1 }, /runs on a node, which is faulty .* needs another healthy allocation/],
  ])("words too-few-healthy with the stored details %j", (details, text) => {
    expect(stayText({ code: "too-few-healthy", ...details }, 0)).toMatch(text);
  });

  test.each([
    { permission: "namespace:alloc-lifecycle", text: /lacks alloc-lifecycle there.*--follow-namespace shop/ },
    { permission: "node:read", text: /cannot move the allocation: refused$/ },
  ])("takes the missing $permission from the error's field", ({ permission, text }) => {
    const error = new NomadError("permission", "stop", "refused", { permission });
    expect(stayText(failedCall({ namespace: "shop", jobId: "api" }, error), 0)).toMatch(text);
  });
});
