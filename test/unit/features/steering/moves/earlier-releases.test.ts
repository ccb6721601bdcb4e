// The literals in this file are stored in the ledgers of released leaders. Do not update them with a rewording.
import { isNamedInReason, permissionInRefusal } from "../../../../../src/features/steering/moves/earlier-releases.js";

describe("isNamedInReason", () => {
  test.each([
    ["default", "Allocation 5d1c09aa of job api, group web."],
    ["shop", "Allocation 5d1c09aa of job shop/api, group web. Its node had rank 3 by policy near."],
  ])("finds an allocation of the namespace %s in the sentence that release 0.10 stores", (namespace, reason) => {
    const action = { atMs: 0, node: "node-1", what: "followed", reason, isDryRun: false };
    const group = { namespace, jobId: "api", group: "web" };
    expect(isNamedInReason({ ...group, allocationId: "5d1c09aa-0001" }, action)).toBe(true);
    expect(isNamedInReason({ ...group, allocationId: "c47e21b3-0001" }, action)).toBe(false);
  });
});

describe("permissionInRefusal", () => {
  test("finds the permission in the sentence that release 0.10 stores", () => {
    expect(permissionInRefusal("plan: the Nomad ACL token lacks namespace:submit-job")).toBe("submit-job");
  });
});
