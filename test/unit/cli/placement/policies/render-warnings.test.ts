import { chooseBlocks } from "../../../../../src/cli/placement/policies/render-warnings.js";

describe("chooseBlocks", () => {
  test.each([
    { hasTarget: true, spreads: true },
    { hasTarget: true, count: 2, spreads: true },
    { hasTarget: true, count: 1, spreads: false },
    { hasTarget: true, flag: false, spreads: false },
    { hasTarget: false, spreads: false },
    { hasTarget: false, flag: true, spreads: false, warning: "the policy has no target" },
    { hasTarget: undefined, flag: true, spreads: true },
    { hasTarget: true, flag: true, count: 1, spreads: false, warning: "a single allocation" },
  ])("chooses for %j", ({ hasTarget, flag, count, spreads, warning }) => {
    expect(chooseBlocks({ name: "own", hard: false, count, spread: flag }, hasTarget)).toMatchObject({
      spread: spreads,
      warnings: warning === undefined ? [] : [expect.stringContaining(warning)],
    });
  });
});
