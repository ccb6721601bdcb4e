import { countNear, nearClientsOf } from "../../../../../src/features/steering/sites/true-sides.js";

describe("nearClientsOf", () => {
  test.each<[("near" | "far")[], Set<string> | undefined]>([
    [["near", "far", "near"], new Set(["0", "2"])],
    [["near", "near"], undefined],
    [["far"], undefined],
    [[], undefined],
  ])("needs a client on each side: %j", (sides, near) => {
    expect(nearClientsOf(new Map(sides.map((side, i) => [String(i), side])))).toEqual(near);
  });
});

describe("countNear", () => {
  const [near, far] = [true, false].map((isNear) => ({ isNear, isCanary: false }));

  test.each([
    { title: "counts a missing allocation in the total", live: [near!, far!], count: 1, total: 3 },
    { title: "counts a surplus allocation", live: [near!, near!, far!, far!], count: 2, total: 4 },
    { title: "leaves out a canary", live: [near!, far!, far!, { ...near!, isCanary: true }], count: 1, total: 3 },
  ])("$title", ({ live, count, total }) => {
    expect(countNear(live, 3, ({ isNear }) => isNear)).toEqual({ count, total });
  });
});
