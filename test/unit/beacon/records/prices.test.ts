import { classifyDestination } from "../../../../src/beacon/records/prices.js";

describe("classifyDestination", () => {
  test.each([
    [{ datacenter: "dc2", zone: "a" }, "other-datacenter"],
    [{ datacenter: "dc2" }, "other-datacenter"],
    [{ datacenter: "dc1", zone: "b" }, "other-zone"],
    [{ datacenter: "dc1", zone: "a" }, "same-zone"],
    [{ datacenter: "dc1" }, undefined],
  ])("classifies %j, seen from zone a of dc1, as %s", (to, expected) => {
    expect(classifyDestination({ datacenter: "dc1", zone: "a" }, to)).toBe(expected);
  });
});
