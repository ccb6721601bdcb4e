import { oneSideAdvice } from "../../../../../src/cli/placement/policies/one-side-advice.js";
import { parseRankStatus } from "../../../../../src/features/steering/ranks/rank-status.js";
import { evaluator } from "../../../../harness/candidates.js";

describe("oneSideAdvice", () => {
  const near = { rules: { links: [{ service: "pg" }] }, scoring: { link_weight: 1 } };

  test.each([
    [near, { hasBothSides: false }, true],
    [near, { hasBothSides: true }, false],
    [near, { hasBothSides: false, problem: "no token" }, false],
    [near, { hasBothSides: false, pendingClients: 2 }, false],
    [near, { policy: "other" }, false],
    [{ scoring: { price_weight: 1 } }, { hasBothSides: false }, false],
  ])("for the policy %j with the status %j, suggests --no-spread: %s", (fields, reported, suggests) => {
    const { policy } = evaluator({ version: 2, name: "own", ...fields });
    const status = parseRankStatus(Buffer.from(JSON.stringify({ ranks: [{ policy: "own", ...reported }] })), "own");
    expect(oneSideAdvice(policy, status)).toEqual(suggests ? expect.stringContaining("--no-spread") : undefined);
  });
});
