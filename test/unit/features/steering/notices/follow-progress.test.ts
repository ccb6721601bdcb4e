import type { Stay } from "../../../../../src/features/steering/moves/stay.js";
import { isMisplaced } from "../../../../../src/features/steering/notices/follow-progress.js";

describe("isMisplaced", () => {
  test.each<[boolean, string, Partial<Stay>, boolean]>([
    [true, "far from a target", { goal: "near" }, true],
    [true, "on a faulty client under a price policy", { goal: "faulty", isOnFaultyNode: true }, false],
    [false, "on an expensive client", { goal: "rank" }, false],
    [false, "on a client that breaks a price limit", { goal: "faulty" }, false],
    [false, "in an uneven spread", { goal: "far" }, true],
    [false, "far by design", { goal: "near", reason: { code: "far-by-design" } }, true],
    [false, "whose blocks prefer no other rank", { goal: "rank", reason: { code: "ranks-not-preferred" } }, true],
  ])("is %s for an allocation %s", (expected, _, fields, isNear) => {
    const stay: Stay = {
      namespace: "shop",
      jobId: "till",
      allocationId: "1",
      group: "web",
      goal: "near",
      reason: { code: "no-room", obstacles: [] },
      ...fields,
    };
    expect(isMisplaced(stay, { id: undefined, isFollowedQuickly: false, isNear })).toBe(expected);
  });
});
