import { nearestName } from "../../../../src/base/text/nearest-name.js";

describe("nearestName", () => {
  test.each([
    ["maxLatencyMs", ["max_loss", "max_latency_ms"], "max_latency_ms"],
    ["rule", ["rules", "version"], "rules"],
    ["colour", ["rules", "version"], undefined],
    ["rules", [], undefined],
  ])("for %s among %j returns %s", (name, known, expected) => {
    expect(nearestName(name, known)).toBe(expected);
  });
});
